//! The hash slots whose keys a source has: all of them, or those of one master of a Redis Cluster.

use std::ops::RangeInclusive;

use super::link::Link;
use super::reader::{self, Name, Scan};
use crate::slot;
use crate::tools::failure::Failure;

/// Begins the names of the keys that mark an unfinished import. They belong to no source.
pub(in crate::tools) const MARKER_PREFIX: &str = "marline:unfinished-import:";

/// A set of hash slots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::tools) enum Slots {
    /// The source is not a cluster.
    All,
    /// The ranges of a master, sorted.
    Only(Vec<RangeInclusive<u16>>),
}

impl Slots {
    /// Whether a key belongs to the source.
    pub(in crate::tools) fn contains(&self, key: &[u8]) -> bool {
        let is_inside = match self {
            Slots::All => true,
            Slots::Only(ranges) => {
                let slot = slot::of_key(key);
                let at = ranges.partition_point(|range| *range.end() < slot);
                ranges.get(at).is_some_and(|range| range.contains(&slot))
            }
        };
        is_inside && !key.starts_with(MARKER_PREFIX.as_bytes())
    }

    /// The next keys of a scan that are in these slots; `None` at the end.
    pub(in crate::tools) fn next_keys(
        &self,
        scan: &mut Scan,
        link: &mut Link<'_>,
    ) -> Result<Option<Vec<Name>>, Failure> {
        let mut keys = scan.next(link)?;
        keys.iter_mut()
            .for_each(|keys| keys.retain(|(_, key)| self.contains(key)));
        Ok(keys)
    }

    /// Whether a server has a key in these slots.
    pub(in crate::tools) fn has_keys(&self, link: &mut Link<'_>) -> Result<bool, Failure> {
        let mut scan = Scan::default();
        while let Some(keys) = self.next_keys(&mut scan, link)? {
            if !keys.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Deletes the keys in these slots, of one database or of all.
    pub(in crate::tools) fn flush(
        &self,
        link: &mut Link<'_>,
        db: Option<u8>,
    ) -> Result<(), Failure> {
        if *self == Slots::All {
            let command = db.map_or("FLUSHALL", |_| "FLUSHDB");
            return link.execute(db.unwrap_or(0), command, &[]).map(drop);
        }
        let mut scan = Scan::default();
        while let Some(mut keys) = self.next_keys(&mut scan, link)? {
            keys.retain(|(of, _)| db.is_none_or(|db| db == *of));
            reader::for_each_key(link, "UNLINK", &keys)?;
        }
        Ok(())
    }
}
