//! Files that are replaced as a whole, snapshot files, value files and the keyring, on disks in memory that can fail.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod keyring;
mod memory;
mod snapshot;
mod values;

use marline_storage::disk::encryption::Entropy;

/// Reproducible random bytes.
fn entropy(seed: u64) -> Entropy {
    let mut random = fastrand::Rng::with_seed(seed);
    Box::new(move |bytes| random.fill(bytes))
}
