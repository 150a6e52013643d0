//! The cursor of SCAN once keys can move: a position in the order of hashes, in all shards at once.
//!
//! A scan that has begun before the first move names a shard. It continues with the slots that this shard has had then,
//! wherever their keys are now, and then with those of the next one.

use super::keyspace::{CURSOR_SHARD_BITS, cursor_shard, put_keys};
use crate::command::layout::POSITIONS;
use crate::slot::{self, SLOTS};
use crate::store::databases::Databases;
use crate::wire::reply::Reply;

/// In place of a shard in a cursor: all slots.
pub const ALL_SLOTS: u16 = SLOTS - 1;

/// A cursor. Later ones are greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    part: u16,
    /// The position of the next key.
    pub position: u64,
}

impl Cursor {
    /// The end of a scan.
    pub const END: Cursor = Cursor {
        part: SLOTS,
        position: 0,
    };
    /// The beginning of a scan of all shards.
    pub const FIRST: Cursor = Cursor {
        part: ALL_SLOTS,
        position: 0,
    };

    /// The cursor with this number, or `zero`.
    pub fn parse(number: u64, zero: Option<Cursor>) -> Cursor {
        let (part, position) = (
            cursor_shard(number),
            (number >> CURSOR_SHARD_BITS) % POSITIONS,
        );
        zero.filter(|_| number == 0)
            .unwrap_or(Cursor { part, position })
    }

    /// Its number.
    pub fn number(self) -> u64 {
        self.position << CURSOR_SHARD_BITS | u64::from(self.part % SLOTS)
    }

    /// Whether a key has one of the slots that are scanned now.
    pub fn has_slot(self, key: &[u8], first_shards: u16) -> bool {
        self.part == ALL_SLOTS || self.part == slot::shard_of(slot::of_key(key), first_shards)
    }

    /// The cursor after a store has returned this position.
    pub fn advanced(self, position: u64, first_shards: u16) -> Cursor {
        match position {
            0 if self.part + 1 >= first_shards => Cursor::END,
            _ => Cursor {
                part: self.part + u16::from(position == 0),
                position,
            },
        }
    }

    /// Replies with the keys before `next`, up to which all shards were scanned. Any store has the `order` of keys.
    pub fn reply(
        self,
        next: Cursor,
        mut keys: Vec<&[u8]>,
        order: &Databases,
        reply: &mut Reply<'_>,
    ) {
        keys.retain(|key| {
            Cursor {
                position: order.hash(key).position(),
                ..self
            } < next
        });
        reply.array(2);
        reply.bulk(next.number().to_string().as_bytes());
        put_keys(&keys, reply);
    }
}
