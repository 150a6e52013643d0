//! The expiry of keys while an import follows its source.
//!
//! Commands arrive late, by hours if the snapshot is large. A session that the application has extended meanwhile would
//! have expired in the target before the command that extends it arrives, and would be lost. So the source alone
//! decides: it sends `DEL` for each expired key. Until the end of the import, keys that expire within a day get their
//! expiry a day later, and the exact times are kept here. Then the tool sets them.
//!
//! Memory: the name and about 50 bytes for each of these keys that exists.

use std::collections::BTreeMap;

use super::importer::REPLY_TIMEOUT;
use crate::tools::connection::{Connection, ConnectionError, Reply, Target};
use crate::tools::unix_time;
use crate::wire::decode::Value;
use crate::wire::encode::encode_request;
use crate::wire::number::{parse_i64, parse_u64};
use crate::wire::request::{Args, OwnedArgs};

const DELAY_MS: i64 = 24 * 3600 * 1000;
const BATCH_KEYS: usize = 1000;

/// The exact expiry of keys, in Unix milliseconds.
#[derive(Debug, Default)]
pub(super) struct Expiries {
    databases: BTreeMap<u8, BTreeMap<Vec<u8>, i64>>,
}

impl Expiries {
    /// Records the expiry of a key. Returns the one to send instead.
    pub(super) fn postpone(&mut self, db: u8, key: &[u8], at_ms: i64) -> i64 {
        let now_ms = i64::try_from(unix_time().as_millis()).unwrap_or(i64::MAX);
        let is_postponed = at_ms.saturating_sub(now_ms) <= DELAY_MS;
        self.set(db, key, is_postponed.then_some(at_ms));
        match is_postponed {
            true => at_ms.saturating_add(DELAY_MS),
            false => at_ms,
        }
    }

    /// Records what a command of the source changes. Returns the command to send instead if that has another expiry.
    pub(super) fn replace(&mut self, db: u8, args: Args<'_>) -> Option<OwnedArgs> {
        let is = |at: usize, word: &str| {
            let found = args.get(at);
            found.is_some_and(|found| found.eq_ignore_ascii_case(word.as_bytes()))
        };
        let time_at = match args.at(0).to_ascii_lowercase().as_slice() {
            b"pexpireat" => 2,
            b"set" => (3..args.len()).find(|&at| is(at, "PXAT"))? + 1,
            b"restore" if (4..args.len()).any(|at| is(at, "ABSTTL")) && !is(2, "0") => 2,
            name => {
                self.move_keys(name, db, args);
                return None;
            }
        };
        let at_ms = self.postpone(db, args.get(1)?, parse_i64(args.get(time_at)?)?);
        let mut replaced = OwnedArgs::default();
        for (at, word) in args.iter().enumerate() {
            match at == time_at {
                true => replaced.push(at_ms.to_string().as_bytes()),
                false => replaced.push(word),
            }
        }
        Some(replaced)
    }

    /// Records that keys are deleted, or that their expiry now belongs to another key.
    fn move_keys(&mut self, name: &[u8], db: u8, args: Args<'_>) {
        let number = |at| args.get(at).and_then(parse_u64);
        let database = |at| number(at).and_then(|db| u8::try_from(db).ok());
        match (name, args.len()) {
            (b"del" | b"unlink", _) => {
                for key in args.skip(1).iter() {
                    self.set(db, key, None);
                }
            }
            (b"rename" | b"renamenx", 3) => {
                let at_ms = self.set(db, args.at(1), None);
                self.set(db, args.at(2), at_ms);
            }
            (b"copy", 3..) => {
                let has_db = args
                    .get(3)
                    .is_some_and(|word| word.eq_ignore_ascii_case(b"DB"));
                let other = database(if has_db { 4 } else { 5 }).unwrap_or(db);
                let keys = self.databases.get(&db);
                let at_ms = keys.and_then(|keys| keys.get(args.at(1)).copied());
                self.set(other, args.at(2), at_ms);
            }
            (b"move", 3) => {
                let at_ms = self.set(db, args.at(1), None);
                self.set(database(2).unwrap_or(db), args.at(1), at_ms);
            }
            (b"swapdb", 3) => {
                if let (Some(one), Some(other)) = (database(1), database(2)) {
                    let keys =
                        [one, other].map(|db| self.databases.remove(&db).unwrap_or_default());
                    self.databases.extend([other, one].into_iter().zip(keys));
                }
            }
            (b"flushdb", _) => drop(self.databases.remove(&db)),
            (b"flushall", _) => self.databases.clear(),
            _ => {}
        }
    }

    /// Records the exact expiry of a key if it has a postponed one. Returns the one before.
    fn set(&mut self, db: u8, key: &[u8], at_ms: Option<i64>) -> Option<i64> {
        let keys = self.databases.entry(db).or_default();
        match (at_ms, keys.get_mut(key)) {
            (None, _) => keys.remove(key),
            (Some(at_ms), Some(known)) => Some(std::mem::replace(known, at_ms)),
            (Some(at_ms), None) => keys.insert(key.to_vec(), at_ms),
        }
    }

    /// Sets the exact expiry of all keys that still have the postponed one.
    pub(super) fn restore(&self, target: &Target<'_>) -> Result<(), ConnectionError> {
        let databases = self.databases.iter().filter(|(_, keys)| !keys.is_empty());
        let mut databases = databases.peekable();
        if databases.peek().is_none() {
            return Ok(());
        }
        let target = &mut Connection::open(&target.with_default_timeout(REPLY_TIMEOUT), None)?;
        for (db, keys) in databases {
            let select = [b"SELECT".to_vec(), db.to_string().into_bytes()];
            target.call(&select)?.checked("SELECT")?;
            let keys: Vec<(&Vec<u8>, i64)> =
                keys.iter().map(|(key, &at_ms)| (key, at_ms)).collect();
            for keys in keys.chunks(BATCH_KEYS) {
                restore_keys(target, keys)?;
            }
        }
        Ok(())
    }
}

fn restore_keys(target: &mut Connection, keys: &[(&Vec<u8>, i64)]) -> Result<(), ConnectionError> {
    let mut requests = Vec::new();
    for (key, _) in keys {
        encode_request(&[b"PEXPIRETIME", key.as_slice()], &mut requests);
    }
    let found = call_all(target, &requests, keys.len())?;
    requests.clear();
    let mut count = 0;
    for (&(key, at_ms), reply) in keys.iter().zip(&found) {
        if *reply == Reply::Value(Value::Int(at_ms.saturating_add(DELAY_MS))) {
            let at_ms = at_ms.to_string();
            let words = [b"PEXPIREAT", key.as_slice(), at_ms.as_bytes()];
            encode_request(&words, &mut requests);
            count += 1;
        }
    }
    for reply in call_all(target, &requests, count)? {
        reply.checked("PEXPIREAT")?;
    }
    Ok(())
}

/// Sends encoded commands, and returns their replies.
fn call_all(
    target: &mut Connection,
    requests: &[u8],
    count: usize,
) -> Result<Vec<Reply>, ConnectionError> {
    target.send_encoded(requests)?;
    (0..count).map(|_| target.receive()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_postponed_and_follows_its_key() {
        let now_ms = i64::try_from(unix_time().as_millis()).expect("a date");
        let (soon, late) = (now_ms + 5000, now_ms + 2 * DELAY_MS);
        let mut expiries = Expiries::default();
        let mut run = |line: String| {
            let mut command = OwnedArgs::default();
            line.split(' ')
                .for_each(|word| command.push(word.as_bytes()));
            let replaced = expiries.replace(0, command.args());
            let words = replaced.as_ref().map(|replaced| replaced.args().iter());
            words.map(|words| {
                String::from_utf8_lossy(&words.collect::<Vec<_>>().join(&b' ')).into_owned()
            })
        };
        let postponed = soon + DELAY_MS;
        assert_eq!(
            run(format!("SET a 1 PXAT {soon}")),
            Some(format!("SET a 1 PXAT {postponed}"))
        );
        assert_eq!(
            run(format!("PEXPIREAT b {soon}")),
            Some(format!("PEXPIREAT b {postponed}"))
        );
        assert_eq!(
            run(format!("PEXPIREAT b {late}")),
            Some(format!("PEXPIREAT b {late}"))
        );
        for line in [
            "SET c 1",
            "COPY a d DB 3 REPLACE",
            "COPY a e REPLACE",
            "RENAME a f",
            "MOVE e 2",
            "DEL x",
        ] {
            assert_eq!(run(line.to_owned()), None, "{line}");
        }
        let found = expiries
            .databases
            .iter()
            .flat_map(|(db, keys)| keys.iter().map(move |key| (*db, key)));
        let found: Vec<_> = found
            .map(|(db, (key, at_ms))| (db, key.as_slice(), *at_ms))
            .collect();
        assert_eq!(
            found,
            [(0, &b"f"[..], soon), (2, b"e", soon), (3, b"d", soon)]
        );
    }
}
