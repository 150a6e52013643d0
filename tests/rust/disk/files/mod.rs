//! Files that are replaced as a whole, snapshot files and the keyring, on a disk in memory that can fail and crash.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod keyring;
mod memory;
mod snapshot;

use marline_storage::disk::encryption::Entropy;

/// Reproducible random bytes.
fn entropy(seed: u64) -> Entropy {
    let mut random = fastrand::Rng::with_seed(seed);
    Box::new(move |bytes| random.fill(bytes))
}
