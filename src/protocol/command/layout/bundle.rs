//! Bundles: the keys that change their owner in the same step of a move, and the state of a large one that is copied.
//!
//! ```text
//!   a step finds it ─▶ Sending ── last piece ──▶ it has moved ─▶ Purging the source, if it has many keys
//!                         └── given up ─▶ Purging the target ─▶ it stays, or is copied again
//! ```

use crate::command::binary::{Malformed, Reader};
use crate::command::codec::{Encoded, Key, encoded, unknown};
use crate::slot;

/// Keys of all databases that have one owner.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Bundle {
    /// Those with this `{tag}`, and the key that has it as its whole name.
    Tag(Key),
    /// This key alone: in a move of an earlier release, and while a split tag is united.
    Key(Key),
}

impl Bundle {
    /// The tag or the key.
    pub fn name(&self) -> &[u8] {
        let (Bundle::Tag(name) | Bundle::Key(name)) = self;
        name
    }

    /// Whether a key belongs to it.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Bundle::Tag(name) => **name == *slot::hash_tag(key),
            Bundle::Key(name) => **name == *key,
        }
    }
}

/// The progress of a [`Copying`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Stage {
    /// The token of the source's copier, 0 before the first piece; and the bytes of the pieces so far.
    Sending(u64, u64),
    /// The shard that removes the keys which it does not own, and the position that it has reached.
    Purging(u16, u64),
}

/// A bundle that is too large for one step.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Copying {
    /// Its keys.
    pub bundle: Bundle,
    /// Their owner before the move.
    pub source: u16,
    /// Their owner after it.
    pub target: u16,
    /// The progress.
    pub stage: Stage,
}

impl Copying {
    /// How a shard treats the keys.
    pub fn marking(&self, shard: u16) -> Option<Marking> {
        let is_hidden = match self.stage {
            Stage::Sending(..) if shard == self.source => false,
            Stage::Sending(..) if shard == self.target => true,
            Stage::Purging(of, _) if shard == of => true,
            Stage::Sending(..) | Stage::Purging(..) => return None,
        };
        Some(Marking {
            bundle: self.bundle.clone(),
            is_hidden,
        })
    }

    /// The state after the copy is given up.
    pub fn abandoned(&self) -> Copying {
        let stage = match self.stage {
            Stage::Sending(..) => Stage::Purging(self.target, 0),
            purging @ Stage::Purging(..) => purging,
        };
        Copying {
            stage,
            ..self.clone()
        }
    }
}

/// The bundle that a shard sends, receives or purges. Its keys change only by the log: no sweep or read removes them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Marking {
    /// The keys.
    pub bundle: Bundle,
    /// Whether another shard owns them. They are then absent for reads, scans, counts, eviction and backups.
    pub is_hidden: bool,
}

/// Why a tag has stayed in its shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Hindrance {
    /// Its clients have written faster than it was copied.
    Writes,
    /// A node has lacked the memory or the disk space for the copy.
    Space,
}

impl Hindrance {
    /// The cause and the remedy.
    pub fn text(self) -> &'static str {
        match self {
            Hindrance::Writes => {
                "they change faster than they are copied; repeat the command with a higher move-rate, or with FORCE"
            }
            Hindrance::Space => {
                "a node lacks the memory or the disk space for their copy; provide it, and repeat the command"
            }
        }
    }
}

encoded! { enum Bundle, "a bundle" { 0 => Tag(name), 1 => Key(name) } }
encoded! { enum Stage, "the stage of a copy" { 0 => Sending(token, bytes), 1 => Purging(shard, position) } }
encoded! { struct Copying { bundle, source, target, stage } }
encoded! { struct Marking { bundle, is_hidden } }
encoded! { enum Hindrance, "a hindrance" { 0 => Writes, 1 => Space } }
