//! What the cluster map has from the first move on.
//!
//! ```text
//!   growth 1 16 3 4 7     created with 1 shard; 16 are in use; `main` weighs 3; 4 and 7 have their first replicas
//! ```

use std::collections::BTreeSet;
use std::fmt;

/// The shards of a cluster whose keys have moved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Growth {
    /// Number of shards with which it was created.
    pub first_shards: u16,
    /// Number of those that are in use. Later ones are empty, or are being emptied.
    pub used_shards: u16,
    /// The bytes of `main`, in units of those of another shard that is in use.
    pub main_weight: u16,
    /// The added shards that still have their first replicas. A node creates such a replica together with its group.
    pub unchanged: BTreeSet<u16>,
}

impl Growth {
    /// Parses the rest of its line.
    pub(super) fn parse(text: &str, shards: u16) -> Option<Growth> {
        let numbers: Vec<u16> = text
            .split(' ')
            .map(|it| it.parse().ok())
            .collect::<Option<_>>()?;
        let (&[first_shards, used_shards, main_weight], unchanged) = numbers.split_first_chunk()?;
        let is_valid = [first_shards, used_shards]
            .iter()
            .all(|it| (1..=shards).contains(it))
            && unchanged
                .iter()
                .all(|it| (first_shards..shards).contains(it));
        is_valid.then(|| Growth {
            first_shards,
            used_shards,
            main_weight,
            unchanged: unchanged.iter().copied().collect(),
        })
    }
}

impl fmt::Display for Growth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {} {}",
            self.first_shards, self.used_shards, self.main_weight
        )?;
        self.unchanged
            .iter()
            .try_for_each(|shard| write!(f, " {shard}"))
    }
}
