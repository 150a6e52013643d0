//! Commands on several strings, or on keys of any type.

use bytes::Bytes;

use crate::command::data::{BitOperator, Counted, LcsAnswer};
use crate::command::encode::{Change, Transfer, TransferKind};
use crate::command::op::{Action, Encoding, Event, Op, Set, SetAnswer, SetCondition, SetExpiry};
use crate::store::Source;
use crate::store::types::{hyperloglog_ops, lcs};
use crate::store::{WRONG_TYPE, serialized, working};
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use super::{Failure, Interpreter};

impl Interpreter<'_> {
    /// MGET.
    pub(super) fn get(&mut self, keys: Args<'_>, reply: &mut Reply<'_>) {
        reply.array(keys.len());
        for key in keys.iter() {
            let (db, action) = (self.db, Action::GetIfString);
            self.operate(&Op { db, key, action }, reply);
        }
    }

    /// MSET, MSETNX.
    pub(super) fn set(
        &mut self,
        pairs: Args<'_>,
        only_if_none_exists: bool,
        reply: &mut Reply<'_>,
    ) {
        let condition = only_if_none_exists.then_some(SetCondition::Absent);
        let is_set = self.set_all(pairs, condition, SetExpiry::Clear);
        match only_if_none_exists {
            true => reply.int(is_set.into()),
            false => reply.ok(),
        }
    }

    /// Sets all keys if all meet the condition. Returns whether they do.
    pub(super) fn set_all(
        &mut self,
        pairs: Args<'_>,
        condition: Option<SetCondition>,
        expiry: SetExpiry,
    ) -> bool {
        let keys = || pairs.iter().step_by(2);
        let must_exist = condition.map(|condition| condition == SetCondition::Present);
        if must_exist.is_some_and(|must| keys().any(|key| self.outline(key).is_some() != must)) {
            return false;
        }
        for (key, value) in keys().zip(pairs.iter().skip(1).step_by(2)) {
            let set = Set {
                value,
                expiry,
                condition: None,
                answer: SetAnswer::Silent,
            };
            self.change(key, Action::Set(set));
            if let (SetExpiry::At(_), Some((_, effect))) = (expiry, self.changes.keys.last_mut()) {
                effect.set_expire_first();
            }
        }
        true
    }

    /// DEL, EXISTS, TOUCH: the number of keys that existed.
    pub(super) fn count(&mut self, what: Counted, keys: Args<'_>) -> usize {
        let existed = |key: &&[u8]| match what {
            Counted::Del => self.change(key, Action::Del).has(Event::Del),
            Counted::Exists => !self.change(key, Action::Exists).has(Event::KeyMiss),
            Counted::Touch => !self.change(key, Action::Touch).has(Event::KeyMiss),
        };
        keys.iter().filter(existed).count()
    }

    /// RENAME, RENAMENX.
    pub(super) fn rename(
        &mut self,
        from: &[u8],
        to: &[u8],
        only_if_absent: bool,
        reply: &mut Reply<'_>,
    ) -> Result<(), Failure> {
        self.outline(from).ok_or("ERR no such key")?;
        let is_done =
            from != to && self.transfer(TransferKind::Rename, from, (self.db, to), !only_if_absent);
        match only_if_absent {
            true => reply.int(is_done.into()),
            false => reply.ok(),
        }
        Ok(())
    }

    /// Gives a key the value and the expiry of `from`. Returns false if that does not exist, or if the destination does
    /// and is not to be replaced.
    pub(super) fn transfer(
        &mut self,
        kind: TransferKind,
        from: &[u8],
        to: (u8, &[u8]),
        replace: bool,
    ) -> bool {
        let (db, at_ms) = (self.db, self.time.at_ms);
        let is_free = || replace || !self.keyspace.exists(to.0, to.1, at_ms);
        let source = self.outline(from).filter(|_| is_free());
        let Some(stored) = source.and_then(|_| self.lookup(from)) else {
            return false;
        };
        let (expire_at_ms, encoding) = (stored.expire_at_ms, stored.encoding);
        let shard = self.keyspace.shard_of(from);
        if shard == self.keyspace.shard_of(to.1) {
            let change = Change::Transfer(Transfer {
                kind,
                from: (db, from),
                to,
            });
            self.keyspace.change(shard, &change, at_ms, self.changes);
            if let Some(mut remote) = self.keyspace.remote() {
                remote.replace(to.0, to.1);
            }
            return true;
        }
        // The log of the destination cannot refer to the source: it gets the value.
        let Some(value) = &self.keyspace.share(db, from, at_ms) else {
            return false;
        };
        let (removed, event) = kind.events();
        if let Some(event) = removed {
            self.change(from, Action::Remove { event });
        }
        self.operate_in(
            to.0,
            to.1,
            Action::Put {
                value,
                expire_at_ms,
                encoding,
                event,
            },
        );
        true
    }

    /// RESTORE of a serialized value; see [`serialized::restored`].
    pub(super) fn restore(
        &mut self,
        key: &[u8],
        (payload, ahead_ms): (&[u8], u64),
        expire_at_ms: Option<u64>,
        replace: bool,
    ) -> Result<(), Failure> {
        if !replace && self.outline(key).is_some() {
            return Err("BUSYKEY Target key name already exists.");
        }
        let restored = serialized::restored(payload, self.time.at_ms, ahead_ms)?;
        let is_expired = expire_at_ms.is_some_and(|at_ms| at_ms <= self.time.at_ms);
        let action = match &restored {
            Some((encoding, value)) if !is_expired => Action::Put {
                event: Event::Restore,
                encoding: *encoding,
                value,
                expire_at_ms,
            },
            _ => Action::Del,
        };
        self.change(key, action);
        Ok(())
    }

    /// BITOP: the length of the result.
    pub(super) fn bit_op(
        &mut self,
        operator: BitOperator,
        to: &[u8],
        sources: Args<'_>,
    ) -> Result<usize, Failure> {
        let values = self.entries(sources).into_iter();
        let values = values.map(|entry| entry.map_or(Some(&[][..]), |entry| entry.string()));
        let values = values.collect::<Option<Vec<_>>>().ok_or(WRONG_TYPE)?;
        // The result, the stored value, and its copies for the log.
        working::ask(4 * values.iter().map(|value| value.len()).max().unwrap_or(0))?;
        let value = combine(operator, &values);
        let (allocated, value) = (value.capacity(), &Bytes::from(value));
        let action = match value.is_empty() {
            true => Action::Del,
            false => Action::Put {
                value,
                expire_at_ms: None,
                encoding: Encoding::Raw,
                event: Event::Set,
            },
        };
        let op = Op {
            db: self.db,
            key: to,
            action,
        };
        let source = Source {
            buffer: value,
            allocated,
        };
        self.apply_from(&op, Some(source), &mut Reply::discarded(&mut Vec::new()));
        Ok(value.len())
    }

    pub(super) fn lcs(&mut self, keys: [&[u8]; 2], answer: LcsAnswer, reply: &mut Reply<'_>) {
        self.prepare(keys);
        lcs::reply_to(keys.map(|key| self.entry(key)), answer, reply);
    }

    /// PFCOUNT of several keys.
    pub(super) fn count_elements(&mut self, keys: Args<'_>, reply: &mut Reply<'_>) {
        hyperloglog_ops::reply_to_count(&self.entries(keys), reply);
    }

    /// PFMERGE.
    pub(super) fn merge_elements(&mut self, keys: Args<'_>) -> Result<(), Failure> {
        let entries = self.entries(keys);
        let expire_at_ms = entries[0].and_then(|entry| entry.expire_at_ms);
        let value = &hyperloglog_ops::merged(&entries)?;
        self.change(
            keys.at(0),
            Action::Put {
                event: Event::PfAdd,
                encoding: Encoding::Raw,
                value,
                expire_at_ms,
            },
        );
        Ok(())
    }
}

/// The bytes of `values` combined; shorter values are padded with zero bytes.
fn combine(operator: BitOperator, values: &[&[u8]]) -> Vec<u8> {
    let len = values.iter().map(|value| value.len()).max().unwrap_or(0);
    let (first, others) = (values[0], &values[1..]);
    let or = |values| fold(values, len, |a, b| a | b);
    match operator {
        BitOperator::And => fold(values, len, |a, b| a & b),
        BitOperator::Or => or(values),
        BitOperator::Xor => fold(values, len, |a, b| a ^ b),
        BitOperator::Not => first.iter().map(|byte| !byte).collect(),
        BitOperator::Diff => fold(&[first, &or(others)], len, |first, others| first & !others),
        BitOperator::Diff1 => fold(&[first, &or(others)], len, |first, others| !first & others),
        BitOperator::AndOr => fold(&[first, &or(others)], len, |first, others| first & others),
        BitOperator::One => {
            let (mut once, mut twice) = (vec![0; len], vec![0; len]);
            for value in values {
                for ((once, twice), byte) in once.iter_mut().zip(&mut twice).zip(*value) {
                    *twice |= *once & byte;
                    *once |= byte;
                }
            }
            fold(&[&once, &twice], len, |once, twice| once & !twice)
        }
    }
}

/// Combines values byte by byte from the first to the last, each padded to `len` bytes.
fn fold(values: &[&[u8]], len: usize, operate: impl Fn(u8, u8) -> u8) -> Vec<u8> {
    let mut combined = Vec::with_capacity(len);
    if let [one, other, ..] = *values {
        combined.extend(one.iter().zip(other).map(|(a, b)| operate(*a, *b)));
        let common = combined.len();
        combined.extend(one[common..].iter().map(|a| operate(*a, 0)));
        combined.extend(other[common..].iter().map(|b| operate(0, *b)));
    } else {
        combined.extend_from_slice(values[0]);
    }
    combined.resize(len, 0);
    for value in values.iter().skip(2) {
        let (overlap, rest) = combined.split_at_mut(value.len());
        let pairs = overlap.iter_mut().zip(*value);
        pairs.for_each(|(byte, other)| *byte = operate(*byte, *other));
        rest.iter_mut().for_each(|byte| *byte = operate(*byte, 0));
    }
    combined
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_different_lengths_are_padded_with_zeros() {
        let (long, short): (&[u8], &[u8]) = (b"\xff\x0f\x01", b"\x0f");
        for (operator, pair, expected) in [
            (BitOperator::And, [long, short], &[0x0f, 0, 0][..]),
            (BitOperator::And, [short, long], &[0x0f, 0, 0]),
            (BitOperator::Or, [short, long], &[0xff, 0x0f, 1]),
            (BitOperator::Xor, [long, short], &[0xf0, 0x0f, 1]),
            (BitOperator::Xor, [short, b"\x11"], &[0x1e]),
            (BitOperator::Or, [b"", b""], b""),
        ] {
            assert_eq!(combine(operator, &pair), expected);
        }
        assert_eq!(combine(BitOperator::Not, &[short]), [0xf0]);
    }
}
