//! The expiry of keys and hash fields while an import follows its source.
//!
//! Commands arrive late, by hours if the snapshot is large. A session that the application has extended meanwhile would
//! have expired in the target before the command that extends it arrives, and would be lost. So the source alone
//! decides: it sends `DEL` for each expired key, and `HDEL` for each expired field.
//!
//! Until the end of the import, every time before the year 3084 is postponed by 2^45 ms, about 1,115 years. This keeps
//! their order, on which `GT` and `LT` depend, and needs no memory: a postponed time is recognized by its size. At the
//! end, a scan of the target sets the exact times.
//!
//! A relative time, as Redis 6.2 sends it, counts from the arrival of its command. The source corrects it at the end.

use std::collections::BTreeSet;

use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::transfer::conflicts::DELAY_MS;
use crate::tools::transfer::link::{Batch, Link};
use crate::tools::transfer::reader::{self, Name, Scan, Stored};
use crate::tools::transfer::slots::Slots;
use crate::tools::unix_ms;
use crate::wire::decode::Value as Reply;
use crate::wire::rdb::value::Value;

/// What the end of the import has to restore.
#[derive(Debug, Default)]
pub(super) struct Expiries {
    has_keys: bool,
    has_fields: bool,
    /// Whether some times may be too late.
    pub(super) has_estimates: bool,
    /// Times of the source that look as if they were postponed.
    exact: BTreeSet<i64>,
}

impl Expiries {
    /// Those of an import that was killed: any key or field may be postponed.
    pub(super) fn unknown() -> Expiries {
        Expiries {
            has_keys: true,
            has_fields: true,
            ..Expiries::default()
        }
    }

    /// The expiry to send for a key.
    pub(super) fn of_key(&mut self, at_ms: i64) -> i64 {
        self.has_keys = true;
        self.postpone(at_ms)
    }

    /// The expiry to send for a field.
    pub(super) fn of_field(&mut self, at_ms: i64) -> i64 {
        self.has_fields = true;
        self.postpone(at_ms)
    }

    /// Postpones the expiry of a key and of its fields.
    pub(super) fn postpone_all(&mut self, value: &mut Value, expires_ms: &mut Option<i64>) {
        *expires_ms = expires_ms.map(|at_ms| self.of_key(at_ms));
        if let Value::ExpiringHash(_, times) = value {
            for time in times.iter_mut().flatten() {
                *time = self.of_field(time.cast_signed()).cast_unsigned();
            }
        }
    }

    fn postpone(&mut self, at_ms: i64) -> i64 {
        if (DELAY_MS..2 * DELAY_MS).contains(&at_ms) {
            self.exact.insert(at_ms);
        }
        match (0..DELAY_MS).contains(&at_ms) {
            true => at_ms + DELAY_MS,
            false => at_ms,
        }
    }

    /// The exact time, if `at_ms` is a postponed one.
    fn restored(&self, at_ms: i64) -> Option<i64> {
        let is_postponed =
            (DELAY_MS..2 * DELAY_MS).contains(&at_ms) && !self.exact.contains(&at_ms);
        is_postponed.then(|| at_ms - DELAY_MS)
    }

    /// Sets the exact expiry of all keys and fields in `slots` that have a postponed one.
    pub(super) fn restore(
        &self,
        source: Option<&Target<'_>>,
        target: &mut Link<'_>,
        slots: &Slots,
    ) -> Result<(), Failure> {
        let source = source.filter(|_| self.has_estimates);
        let mut source = source.and_then(|it| Link::open(it).ok());
        let mut scan = Scan::of_type("hash");
        while self.has_fields
            && let Some(keys) = slots.next_keys(&mut scan, target)?
        {
            let mut batch = Batch::default();
            reader::read(target, &keys, &mut |keys, values| {
                for (name, stored) in keys.iter().zip(&values) {
                    self.restore_fields(name, stored.as_ref(), &mut batch);
                }
                Ok(())
            })?;
            execute(target, "HPEXPIREAT", &batch)?;
        }
        let mut scan = Scan::default();
        while self.has_keys
            && let Some(keys) = slots.next_keys(&mut scan, target)?
        {
            let mut batch = Batch::default();
            let times = reader::for_each_key(target, "PEXPIRETIME", &keys)?;
            let limits = source
                .as_mut()
                .and_then(|source| latest_times(source, &keys));
            source = source.filter(|_| limits.is_some());
            for (nth, ((db, key), time)) in keys.iter().zip(times).enumerate() {
                if let Reply::Int(at_ms) = time
                    && let Some(time) = self.restored(at_ms)
                {
                    let time = limits.as_ref().map_or(time, |limits| time.min(limits[nth]));
                    batch.push(*db, &[b"PEXPIREAT", key, time.to_string().as_bytes()]);
                }
            }
            execute(target, "PEXPIREAT", &batch)?;
        }
        Ok(())
    }

    fn restore_fields(&self, (db, key): &Name, stored: Option<&Stored>, batch: &mut Batch) {
        let Some(Value::ExpiringHash(words, times)) = stored.map(|stored| &stored.value) else {
            return;
        };
        for (field, time) in words.args().iter().step_by(2).zip(times) {
            if let Some(time) = time.and_then(|time| self.restored(time.cast_signed())) {
                batch.push(
                    *db,
                    &[
                        b"HPEXPIREAT",
                        key,
                        time.to_string().as_bytes(),
                        b"FIELDS",
                        b"1",
                        field,
                    ],
                );
            }
        }
    }
}

/// By when each key expires on the source; `None` if that does not answer.
fn latest_times(source: &mut Link<'_>, keys: &[Name]) -> Option<Vec<i64>> {
    let mut batch = Batch::default();
    keys.iter()
        .for_each(|(db, key)| batch.push(*db, &[b"PTTL", key]));
    let (replies, now_ms) = (source.try_all(&batch).ok()??, unix_ms());
    let time = |reply| match reply {
        Reply::Int(left_ms @ 0..) => now_ms.saturating_add(left_ms),
        _ => i64::MAX,
    };
    Some(replies.into_iter().map(time).collect())
}

fn execute(target: &mut Link<'_>, command: &'static str, batch: &Batch) -> Result<(), Failure> {
    let mut replies = target.exchange(batch)?.into_iter();
    replies.try_for_each(|reply| target.checked(command, reply).map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_is_restored_exactly() {
        let mut expiries = Expiries::default();
        for at_ms in [
            1,
            1_800_000_000_000,
            DELAY_MS - 1,
            DELAY_MS + 5,
            2 * DELAY_MS,
            i64::MAX,
        ] {
            let sent = expiries.of_key(at_ms);
            assert!(sent >= DELAY_MS, "{at_ms}");
            assert_eq!(expiries.restored(sent).unwrap_or(sent), at_ms);
        }
        assert_eq!(
            expiries.restored(1_800_000_000_000),
            None,
            "restoring can be repeated"
        );
    }
}
