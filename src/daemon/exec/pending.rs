//! Commands that change many pending entries of a consumer group. They are [refused](super::sizes) without the memory.
//!
//! Each such entry has the names of its group and its consumer, in several records and in their undo records.

use super::sizes::{LONG_BYTES, Limits, REPLICAS_LACK_MEMORY};
use crate::command::op::{Action, Op};
use crate::command::stream_id::GroupRead;
use crate::store::types::stream_groups::{count_pending, count_undelivered};
use crate::store::{Entry, working};

/// The memory for a change of one pending entry, in bytes.
fn bytes_of_one(group: &[u8], consumer: &[u8]) -> usize {
    const RECORD_BYTES: usize = 400;
    const NAME_COPIES: usize = 8;
    RECORD_BYTES + NAME_COPIES * (group.len() + consumer.len())
}

/// The error of an XREADGROUP.
pub(super) fn read_error(limits: Limits<'_>, db: u8, read: &GroupRead<'_>) -> Option<&'static str> {
    let each = bytes_of_one(read.group, read.consumer);
    let count_max = read.count.unwrap_or(usize::MAX);
    if count_max.saturating_mul(each * read.keys.len()) <= LONG_BYTES {
        return None;
    }
    let count = |entry: Entry<'_>, is_new: bool| {
        if !is_new {
            return count_pending(entry, read.group, Some(read.consumer));
        }
        let new = Some(count_undelivered(entry, read.group));
        let new = new.filter(|&it| it < usize::MAX && !read.no_ack);
        let claimed = read
            .claim_ms
            .map(|_| count_pending(entry, read.group, None));
        new.unwrap_or(0) + claimed.unwrap_or(0)
    };
    let streams = read.keys.iter().zip(&read.after);
    let counts = streams.filter_map(|(key, after)| {
        Some(count(own_entry(limits, db, key)?, after.is_none()).min(count_max))
    });
    error(limits, each * counts.sum::<usize>())
}

/// The error of a command that acknowledges, releases or claims entries, or deletes their consumer.
pub(super) fn change_error(limits: Limits<'_>, op: &Op<'_>) -> Option<&'static str> {
    let stored = |group, consumer| {
        own_entry(limits, op.db, op.key).map_or(0, |it| count_pending(it, group, consumer))
    };
    let action = match &op.action {
        Action::XRevised { action, .. } => action,
        action => action,
    };
    let bytes = match *action {
        Action::XAck { group, ref ids } => ids.len() * bytes_of_one(group, &[]),
        Action::XAckDel { group, ref ids, .. } | Action::XNack { group, ref ids, .. } => {
            ids.0.len() * bytes_of_one(group, &[])
        }
        Action::XClaim {
            group,
            consumer,
            ref ids,
            ..
        } => ids.len() * bytes_of_one(group, consumer),
        Action::XAutoClaim {
            group,
            consumer,
            count,
            ..
        } => {
            let count = usize::try_from(count.0?).unwrap_or(usize::MAX);
            count.min(stored(group, None)) * bytes_of_one(group, consumer)
        }
        Action::XGroupDelConsumer {
            group, consumer, ..
        } => stored(group, Some(consumer)) * bytes_of_one(group, consumer),
        _ => return None,
    };
    error(limits, bytes)
}

/// The value of a key, unless the unit has borrowed keys: reading one of them would request it.
fn own_entry<'n>(limits: Limits<'n>, db: u8, key: &[u8]) -> Option<Entry<'n>> {
    if limits.keyspace.borrowed().is_some() {
        return None;
    }
    Some(limits.keyspace.lookup(db, key, limits.at_ms)?.read())
}

fn error(limits: Limits<'_>, bytes: usize) -> Option<&'static str> {
    if bytes <= LONG_BYTES {
        return None;
    }
    let of_others = (bytes > limits.spare_of_others()).then_some(REPLICAS_LACK_MEMORY);
    working::ask(bytes).err().or(of_others)
}
