//! What earlier releases wrote and offered keeps working. `tests/faults/upgrade/record.py` has recorded it from their
//! binaries in `tests/golden/releases`: if a test here fails, the code is wrong, not the recording.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "tests of real processes"
)]

mod api_1480b58;
mod catalog;
mod data;
mod formats;
mod hash_seed;
mod interrupted;
mod names;
mod policies;
mod restore;
mod sandbox;
