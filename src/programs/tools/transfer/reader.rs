//! Lists the keys of a server with `SCAN`, and reads their values with `DUMP`.

use super::link::{Batch, Link};
use super::{elements, pages};
use crate::command::modules::ModuleType;
use crate::config::DATABASES;
use crate::tools::failure::Failure;
use crate::tools::{resp, unix_ms};
use crate::wire::decode::Value as Reply;
use crate::wire::rdb::value::Value;
use crate::wire::rdb::write::{read_libraries, read_payload_with};

/// Keys that are listed or read together.
pub(in crate::tools) const BATCH_KEYS: usize = 1000;
/// Memory of the values that are read together. A larger collection is read in pages.
pub(in crate::tools) const BATCH_BYTES: usize = 8 << 20;

/// The database and the name of a key.
pub(in crate::tools) type Name = (u8, Vec<u8>);

/// The value of a key, and its expiry in Unix milliseconds.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::tools) struct Stored {
    pub(in crate::tools) value: Value,
    pub(in crate::tools) expires_ms: Option<i64>,
}

/// Lists the keys of all databases. A key that exists all the time is listed at least once.
#[derive(Debug, Default)]
pub(in crate::tools) struct Scan {
    db: u8,
    /// The cursor, and the number of connections that were lost before it was returned.
    cursor: Option<(Vec<u8>, u64)>,
    /// An option of `SCAN` that selects keys, and its value.
    filter: Option<[String; 2]>,
}

impl Scan {
    /// A scan of the keys of one type.
    pub(in crate::tools) fn of_type(kind: &'static str) -> Scan {
        Scan {
            filter: Some(["TYPE".to_owned(), kind.to_owned()]),
            ..Scan::default()
        }
    }

    /// A scan of the keys with a prefix that has no wildcards, in `db` and the databases after it.
    pub(in crate::tools) fn of_prefix(db: u8, prefix: &str) -> Scan {
        Scan {
            db,
            cursor: None,
            filter: Some(["MATCH".to_owned(), format!("{prefix}*")]),
        }
    }

    /// The next keys, which may be none; `None` at the end.
    pub(in crate::tools) fn next(
        &mut self,
        link: &mut Link<'_>,
    ) -> Result<Option<Vec<Name>>, Failure> {
        if self.db == DATABASES || !link.has_database(self.db)? {
            return Ok(None);
        }
        let (db, count, before) = (self.db, BATCH_KEYS.to_string(), self.cursor.take());
        let cursor = before
            .as_ref()
            .map_or(b"0".as_slice(), |(cursor, _)| cursor);
        let mut args = vec![cursor, b"COUNT", count.as_bytes()];
        args.extend(self.filter.iter().flatten().map(String::as_bytes));
        let reply = link.execute(db, "SCAN", &args)?;
        let (cursor, keys) =
            resp::cursor_and_strings(reply).ok_or_else(|| link.unexpected("SCAN"))?;
        match before {
            // A server that has restarted has its keys in another order, so the database is listed again.
            Some((_, losses)) if losses != link.losses() => {}
            _ if cursor == b"0" => self.db += 1,
            _ => self.cursor = Some((cursor, link.losses())),
        }
        Ok(Some(keys.into_iter().map(|key| (db, key)).collect()))
    }
}

/// Executes `command key` for each key, and returns the replies. An error reply is a failure.
pub(in crate::tools) fn for_each_key(
    link: &mut Link<'_>,
    command: &'static str,
    keys: &[Name],
) -> Result<Vec<Reply>, Failure> {
    let mut batch = Batch::default();
    for (db, key) in keys {
        let words = command
            .split(' ')
            .map(str::as_bytes)
            .chain([key.as_slice()]);
        batch.push(*db, &words.collect::<Vec<_>>());
    }
    let replies = link.exchange(&batch)?.into_iter();
    replies.map(|reply| link.checked(command, reply)).collect()
}

/// Those of the keys that the server does not have.
pub(in crate::tools) fn absent(
    link: &mut Link<'_>,
    mut keys: Vec<Name>,
) -> Result<Vec<Name>, Failure> {
    if let Some((db, _)) = keys.first()
        && link.has_database(*db)?
    {
        let mut counts = for_each_key(link, "EXISTS", &keys)?.into_iter();
        keys.retain(|_| counts.next() == Some(Reply::Int(0)));
    }
    Ok(keys)
}

/// Receives keys, and the value of each one that exists.
type Handler<'h> = &'h mut dyn FnMut(&[Name], Vec<Option<Stored>>) -> Result<(), Failure>;

/// Reads keys in batches of bounded size, and passes each batch to `handle`.
/// A key that changes meanwhile may have a mixture of its states.
pub(in crate::tools) fn read(
    link: &mut Link<'_>,
    keys: &[Name],
    handle: Handler<'_>,
) -> Result<(), Failure> {
    read_from(Origin::Payloads, link, keys, handle)
}

/// Where the elements of values come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Payloads,
    /// The [commands of applications](elements), which takes twice as long.
    Commands,
}

/// As [`read_from`], for a comparison with the `expected` value of each key. If that is long, the server's value may
/// not fit the memory either. It is compared here, and `handle` gets the expected value or a placeholder for another.
pub(super) fn read_to_compare<'v>(
    origin: Origin,
    link: &mut Link<'_>,
    keys: &[Name],
    expected: impl Iterator<Item = Option<&'v Stored>>,
    handle: Handler<'_>,
) -> Result<(), Failure> {
    let mut begin = 0;
    for (at, stored_key) in expected.enumerate() {
        let Some(Value::Long(long)) = stored_key.map(|it| &it.value) else {
            continue;
        };
        read_from(origin, link, &keys[begin..at], handle)?;
        begin = at + 1;
        let (db, key) = &keys[at];
        let value = match pages::equals(link, *db, key, long)? {
            true => Value::Long(long.clone()),
            false => Value::Other("another value".into()),
        };
        pass_with_expiry(link, &keys[at..=at], vec![Some(value)], handle)?;
    }
    read_from(origin, link, &keys[begin..], handle)
}

/// As [`read`], with the origin of the elements.
pub(super) fn read_from(
    origin: Origin,
    link: &mut Link<'_>,
    keys: &[Name],
    handle: Handler<'_>,
) -> Result<(), Failure> {
    for keys in keys.chunks(BATCH_KEYS) {
        let sizes = for_each_key(link, "MEMORY USAGE", keys)?;
        let size = |at: usize| match sizes.get(at) {
            Some(Reply::Int(bytes)) => bytes.unsigned_abs() as usize,
            _ => 0,
        };
        let (mut begin, mut bytes) = (0, 0);
        for end in 1..=keys.len() {
            bytes += size(end - 1);
            if end < keys.len() && bytes + size(end) <= BATCH_BYTES {
                continue;
            }
            let keys = &keys[begin..end];
            let values = match bytes > BATCH_BYTES {
                true => vec![pages::read(link, keys[0].0, &keys[0].1)?],
                false => {
                    let payloads = for_each_key(link, "DUMP", keys)?;
                    let mut values = Vec::from_iter(payloads.into_iter().map(dumped));
                    if origin == Origin::Commands {
                        elements::read_again(link, keys, &mut values)?;
                    }
                    values
                }
            };
            pass_with_expiry(link, keys, values, handle)?;
            (begin, bytes) = (end, 0);
        }
    }
    Ok(())
}

/// Reads the expiry of keys, and passes them to `handle` with these values.
fn pass_with_expiry(
    link: &mut Link<'_>,
    keys: &[Name],
    values: Vec<Option<Value>>,
    handle: Handler<'_>,
) -> Result<(), Failure> {
    let times = match link.has_relative_times {
        true => estimated_times(link, keys)?,
        false => for_each_key(link, "PEXPIRETIME", keys)?,
    };
    let pairs = values.into_iter().zip(&times);
    handle(
        keys,
        pairs.map(|(value, time)| stored(value, time)).collect(),
    )
}

/// The replies that `PEXPIRETIME` would have, by the clock of this machine.
fn estimated_times(link: &mut Link<'_>, keys: &[Name]) -> Result<Vec<Reply>, Failure> {
    let (replies, now_ms) = (for_each_key(link, "PTTL", keys)?, unix_ms());
    let time = |reply| match reply {
        Reply::Int(left_ms @ 0..) => Reply::Int(now_ms.saturating_add(left_ms)),
        reply => reply,
    };
    Ok(replies.into_iter().map(time).collect())
}

/// Whether a server lacks the command that has this reply.
pub(in crate::tools) fn is_unknown(reply: &Reply) -> bool {
    resp::is_error(reply, b"ERR unknown command")
}

/// The value in a reply to `DUMP`.
pub(in crate::tools) fn dumped(reply: Reply) -> Option<Value> {
    let value = read_payload_with(&resp::string(reply)?, ModuleType::exists);
    Some(value.unwrap_or(Value::Other("value of an unknown format".into())))
}

/// A value with the reply to `PEXPIRETIME`; `None` if the key was absent for one of them.
pub(in crate::tools) fn stored(value: Option<Value>, time: &Reply) -> Option<Stored> {
    let expires_ms = match time {
        Reply::Int(-1) => None,
        Reply::Int(at_ms @ 0..) => Some(*at_ms),
        _ => return None,
    };
    value.map(|value| Stored { value, expires_ms })
}

/// The code of the function libraries, sorted. A server before Redis 7.0 has none.
pub(in crate::tools) fn libraries(link: &mut Link<'_>) -> Result<Vec<Vec<u8>>, Failure> {
    let reply = link.call(0, &[b"FUNCTION", b"DUMP"])?;
    if is_unknown(&reply) {
        return Ok(Vec::new());
    }
    let Reply::Bulk(payload) = link.checked("FUNCTION DUMP", reply)? else {
        return Err(link.unexpected("FUNCTION DUMP"));
    };
    let mut libraries =
        read_libraries(&payload, |_| true).map_err(|_| link.unexpected("FUNCTION DUMP"))?;
    libraries.sort();
    Ok(libraries)
}
