//! The memory of an index, and that which its jobs may take.

use super::build_bound::{CHANGE_BYTES, build_bytes};
use super::definition::Definition;
use super::part::Part;
use super::revisions::REVISION_BYTES;
use super::tail::Change;

/// A merge takes up to so many times the bytes of its segments.
const MERGE_COPIES: usize = 4;

/// The bytes that further jobs may take.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    /// The bytes that the process can spare.
    pub spare: usize,
    /// The size of a job that could be smaller.
    pub job_max: usize,
    /// The bytes of the builds that have not ended, and of the merges.
    pub taken: [usize; 2],
}

impl Default for Room {
    fn default() -> Room {
        Room {
            spare: usize::MAX,
            job_max: usize::MAX,
            taken: [0; 2],
        }
    }
}

impl Room {
    pub(super) fn left(&self) -> usize {
        self.spare.saturating_sub(self.taken[0] + self.taken[1])
    }

    /// Merges that wait for their thread leave room for builds.
    pub(super) fn left_for_merge(&self) -> usize {
        match self.taken[1] {
            0 => self.left(),
            taken => self.left().min(self.job_max.saturating_sub(taken)),
        }
    }
}

/// The bytes of an index, without the values that it shares with the store.
#[derive(Debug, Clone, Copy, Default)]
pub struct Footprint {
    /// The bytes that the deletion of all its keys would free.
    pub living: usize,
    /// The share of one document in those.
    pub per_document: usize,
    /// The bytes that builds and merges will free: dead documents, and their postings.
    pub dead: usize,
}

/// Sums over some changes.
#[derive(Clone, Copy, Default)]
pub(super) struct Load {
    pub(super) deletions: usize,
    /// The bytes of the other changes.
    pub(super) bytes: usize,
    pub(super) build_bytes: usize,
}

impl Load {
    pub(super) fn of(definition: &Definition, key: &[u8], change: &Change) -> Load {
        let document = change.document.as_ref();
        Load {
            deletions: document.is_none().into(),
            bytes: document.map_or(0, |it| it.own_bytes() + key.len() + CHANGE_BYTES),
            build_bytes: match change.is_relocation {
                true => REVISION_BYTES,
                false => document.map_or(0, |it| build_bytes(definition, key, &**it)),
            },
        }
    }

    pub(super) fn add(&mut self, other: Load) {
        self.deletions += other.deletions;
        self.bytes += other.bytes;
        self.build_bytes += other.build_bytes;
    }

    pub(super) fn remove(&mut self, other: Load) {
        self.deletions -= other.deletions;
        self.bytes -= other.bytes;
        self.build_bytes -= other.build_bytes;
    }
}

impl Part {
    fn living_share(&self, bytes: usize) -> usize {
        bytes * self.alive / self.segment.documents.len().max(1)
    }

    /// The most bytes that a merge takes for it.
    pub(super) fn merge_bytes(&self) -> usize {
        MERGE_COPIES * self.living_share(self.segment.bytes) + CHANGE_BYTES * self.alive
    }
}

impl Footprint {
    /// That of parts with a backlog of so many changes. A deletion counts at once, so that eviction sees its effect.
    /// `graphs` has their living and their dead bytes.
    pub(super) fn of(
        parts: &[Part],
        graphs: [usize; 2],
        changes: usize,
        backlog: Load,
    ) -> Footprint {
        let ([mut living, mut dead], mut values, mut count) = (graphs, 0, 0);
        for part in parts {
            let all = part.segment.bytes + part.own_bytes;
            living += part.living_share(all);
            dead += all - part.living_share(all) + part.value_bytes[1] + part.revisions.bytes();
            (values, count) = (values + part.value_bytes[0], count + part.alive);
        }
        let per_document = living / count.max(1);
        let deleted = per_document * backlog.deletions.min(count);
        let replaced = values / count.max(1) * changes.min(count);
        Footprint {
            living: living - deleted + backlog.bytes,
            per_document,
            dead: dead + deleted + replaced + CHANGE_BYTES * backlog.deletions,
        }
    }
}
