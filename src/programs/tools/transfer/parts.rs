//! Writes a value that is too large for one command, or for the memory.
//!
//! The elements are added to a temporary key in the same hash slot, which is then renamed: other clients see the old
//! value or the complete new one. `RPUSH` and `XADD` cannot be repeated, so the key begins again if a reply is missing.

use std::time::Instant;

use super::link::{Batch, Link};
use super::modules;
use super::pages::{id_text, length_command};
use crate::slot;
use crate::tools::connection::RETRY_TIME;
use crate::tools::failure::Failure;
use crate::tools::unix_ms;
use crate::wire::decode::Value as Reply;
use crate::wire::rdb::long::LongValue;
use crate::wire::rdb::value::{ELEMENT_BYTES, Stream, Value};
use crate::wire::rdb::write::{Dialect, payload_in};
use crate::wire::request::{Args, OwnedArgs};

/// Bytes of elements in one command, or one element more.
pub(super) const PART_BYTES: usize = 128 * 1024;
/// A field that expires within this time may have expired by the clock of the target.
const CLOCK_SKEW_MS: u64 = 600_000;
/// The longest tag of a temporary key, which stays below the limit of keys.
const TAG_BYTES_MAX: usize = 65_000;

/// `RENAMENX`, which also replaces a stream that has never had an entry.
const RENAME_OVER_UNUSED: &[u8] = br"
local info = redis.pcall('XINFO', 'STREAM', KEYS[2])
for i = 1, #info, 2 do
  if info[i] == 'entries-added' and info[i + 1] == 0 and redis.call('EXISTS', KEYS[1]) == 1 then
    return redis.call('RENAME', KEYS[1], KEYS[2])
  end
end
return redis.pcall('RENAMENX', KEYS[1], KEYS[2])";

/// What becomes of a key that exists in the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Replace,
    Keep,
    /// It is kept, unless it is a stream that has never had an entry.
    KeepUsed,
}

/// Writes a collection or a long value. Returns the reply that `SET` would have: nil if the key exists and is kept.
pub(super) fn write(
    link: &mut Link<'_>,
    (db, key): (u8, &[u8]),
    (value, dialect): (&Value, Dialect),
    expires_ms: Option<&[u8]>,
    existing: Existing,
) -> Result<Reply, Failure> {
    // The target may have no memory for a second copy of a key that it keeps.
    if existing == Existing::Keep && link.call(db, &[b"EXISTS", key])? == Reply::Int(1) {
        return Ok(Reply::Nil);
    }
    let temporary = temporary_name(key);
    let mut first_loss = None;
    let reply = loop {
        link.call(db, &[b"UNLINK", &temporary])?;
        let mut parts = Parts {
            link,
            db,
            key: &temporary,
            dialect,
            batch: Batch::default(),
        };
        match parts.write(value, expires_ms, key, existing) {
            Ok(reply) => break reply,
            Err(Stop::Rejected(text)) => break Reply::Error(text),
            Err(Stop::Failed(failure)) => return Err(failure),
            Err(Stop::Lost)
                if first_loss.get_or_insert_with(Instant::now).elapsed() < 10 * RETRY_TIME => {}
            Err(Stop::Lost) => {
                break Reply::Error(b"its parts were interrupted repeatedly".to_vec());
            }
        }
    };
    link.call(db, &[b"UNLINK", &temporary])?;
    Ok(reply)
}

/// A name in the slot of `key`, and if possible in its range: a large value cannot be renamed across shards. It is the
/// same for each attempt, so that the next one removes what an earlier one left.
fn temporary_name(key: &[u8]) -> Vec<u8> {
    let hash = siphasher::sip::SipHasher13::new().hash(key);
    let name = slot::hash_tag(key);
    if (1..=TAG_BYTES_MAX).contains(&name.len()) && !name.contains(&b'}') {
        return [b"marline:part:{", name, format!("}}{hash:016x}").as_bytes()].concat();
    }
    let wanted = slot::of_key(key);
    let mut tags = (0u32..).map(|number| number.to_string());
    let tag = tags.find(|tag| slot::of_key(tag.as_bytes()) == wanted);
    format!("marline:part:{{{}}}{hash:016x}", tag.unwrap_or_default()).into_bytes()
}

/// Why an attempt has ended early.
pub(super) enum Stop {
    /// A reply is missing.
    Lost,
    Rejected(Vec<u8>),
    Failed(Failure),
}

/// One attempt.
pub(super) struct Parts<'p, 'o> {
    link: &'p mut Link<'o>,
    db: u8,
    /// The temporary key.
    key: &'p [u8],
    dialect: Dialect,
    batch: Batch,
}

impl Parts<'_, '_> {
    fn write(
        &mut self,
        value: &Value,
        expires_ms: Option<&[u8]>,
        name: &[u8],
        existing: Existing,
    ) -> Result<Reply, Stop> {
        if let Value::Stream(stream) = value.outline() {
            self.begin_stream(stream)?;
        }
        match (value, value.outline()) {
            (Value::Long(long), Value::Module(outline)) => modules::add(self, long, outline)?,
            (Value::Long(long), _) => self.add_parts(long)?,
            (whole, _) => self.add_elements(whole, 0)?,
        }
        if let Value::Stream(stream) = value.outline() {
            self.end_stream(stream)?;
        }
        self.check_length(value)?;
        if let Some(time) = expires_ms {
            self.add(b"PEXPIREAT", [time])?;
        }
        self.send()?;
        let rename: &[&[u8]] = match existing {
            Existing::Replace => &[b"RENAME"],
            Existing::Keep => &[b"RENAMENX"],
            Existing::KeepUsed => &[b"EVAL", RENAME_OVER_UNUSED, b"2"],
        };
        self.batch
            .push(self.db, &[rename, &[self.key, name]].concat());
        let mut result = self.send();
        let may_expire = expires_ms.is_some() || matches!(value.outline(), Value::ExpiringHash(..));
        if may_expire && matches!(&result, Err(Stop::Rejected(text)) if text == b"ERR no such key")
        {
            if existing == Existing::Replace {
                self.batch.push(self.db, &[b"UNLINK", name]);
            }
            result = self.send().map(|_| Reply::Int(1));
        }
        result.map(|reply| {
            if reply == Reply::Int(0) {
                Reply::Nil
            } else {
                reply
            }
        })
    }

    fn add_parts(&mut self, long: &LongValue) -> Result<(), Stop> {
        let unreadable = |reason| Stop::Failed(Failure::error(reason));
        let mut end = long.totals.elements;
        // The last part of a string comes first, so the server allocates it once, and no later part restores the length
        // of a key that was evicted.
        if matches!(long.outline, Value::String(_))
            && let Some(last) = long.parts().last()
        {
            let last = last.map_err(unreadable)?;
            end -= last.element_count();
            self.add_elements(&last, end)?;
        }
        let mut position = 0;
        for part in long.parts() {
            if position == end {
                break;
            }
            let part = part.map_err(unreadable)?;
            self.add_elements(&part, position)?;
            position += part.element_count();
        }
        Ok(())
    }

    /// Rejects a temporary key that lacks elements: a cache has evicted it, and later parts have created it again.
    fn check_length(&mut self, value: &Value) -> Result<(), Stop> {
        let first_expiry_ms = match value {
            Value::Long(long) => long.totals.earliest_ms,
            Value::ExpiringHash(_, times) => times.iter().flatten().copied().min(),
            _ => None,
        };
        // The later commands of a filter or a document fail without the key.
        let Some(command) = length_command(value.outline()) else {
            return Ok(());
        };
        self.batch.push(self.db, &[command.as_bytes(), self.key]);
        let length = self.send()?;
        let may_have_lost_fields =
            first_expiry_ms.is_some_and(|it| it < unix_ms().cast_unsigned() + CLOCK_SKEW_MS);
        if length == Reply::Int(value.element_count() as i64) || may_have_lost_fields {
            return Ok(());
        }
        Err(Stop::Rejected(
            b"the target has evicted it while its parts were written".to_vec(),
        ))
    }

    /// Adds the elements of a value, or of a part that follows `position` elements.
    fn add_elements(&mut self, part: &Value, position: usize) -> Result<(), Stop> {
        match part {
            Value::String(text) => self.add(b"SETRANGE", [position.to_string().as_bytes(), text]),
            Value::List(all) => self.add_all(b"RPUSH", 1, all.args().iter()),
            Value::Set(all) => self.add_all(b"SADD", 1, all.args().iter()),
            Value::Hash(all) => self.add_all(b"HSET", 2, all.args().iter()),
            Value::ExpiringHash(all, times) => self.add_expiring(all.args(), times),
            Value::SortedSet(members, scores) => {
                let pairs = scores.iter().zip(members.args().iter());
                let words = pairs.flat_map(|(score, member)| {
                    [format!("{score:e}").into_bytes(), member.to_vec()]
                });
                self.add_all(b"ZADD", 2, words)
            }
            Value::Stream(stream) => stream.entries.iter().try_for_each(|(id, fields)| {
                let id = id_text(*id);
                self.add(
                    b"XADD",
                    [id.as_bytes()].into_iter().chain(fields.args().iter()),
                )
            }),
            Value::Module(_) | Value::Long(_) | Value::Other(_) => {
                unreachable!("such a value is no part")
            }
        }
    }

    /// Adds elements that consist of `width` words each.
    fn add_all<W: AsRef<[u8]>>(
        &mut self,
        command: &[u8],
        width: usize,
        words: impl Iterator<Item = W>,
    ) -> Result<(), Stop> {
        let (mut part, mut bytes, mut words) = (OwnedArgs::default(), 0, words.peekable());
        while let Some(word) = words.next() {
            part.push(word.as_ref());
            bytes += word.as_ref().len() + ELEMENT_BYTES;
            let is_full = bytes >= PART_BYTES && part.args().len().is_multiple_of(width);
            if is_full || words.peek().is_none() {
                self.add(command, part.args().iter())?;
                part.clear();
                bytes = 0;
            }
        }
        Ok(())
    }

    fn add_expiring(&mut self, words: Args<'_>, times: &[Option<u64>]) -> Result<(), Stop> {
        self.add_all(b"HSET", 2, words.iter())?;
        for (field, time) in words.iter().step_by(2).zip(times) {
            if let Some(time) = time.map(|time| time.to_string()) {
                self.add(b"HPEXPIREAT", [time.as_bytes(), b"FIELDS", b"1", field])?;
            }
        }
        Ok(())
    }

    /// Only `RESTORE` creates pending entries that were deleted from their stream, so the groups come first.
    fn begin_stream(&mut self, stream: &Stream) -> Result<(), Stop> {
        let groups = payload_in(
            &Value::Stream(Box::new(Stream {
                producers: stream.producers.clone(),
                groups: stream.groups.clone(),
                added: stream.added,
                ..Stream::default()
            })),
            self.dialect,
        );
        self.add(b"RESTORE", [b"0".as_slice(), &groups])
    }

    /// Sets the ids and the count that the entries have not determined.
    fn end_stream(&mut self, stream: &Stream) -> Result<(), Stop> {
        let last = id_text(stream.last);
        let added = stream.added.to_string();
        let deleted = id_text(stream.max_deleted);
        let words = [&last, "ENTRIESADDED", &added, "MAXDELETEDID", &deleted];
        self.add(b"XSETID", words.map(str::as_bytes))
    }

    /// Sends a command on the temporary key, now or with later ones.
    pub(super) fn add<'w>(
        &mut self,
        command: &[u8],
        args: impl IntoIterator<Item = &'w [u8]>,
    ) -> Result<(), Stop> {
        let mut words = vec![command, self.key];
        for arg in args {
            words.push(arg);
        }
        self.batch.push(self.db, &words);
        if self.batch.is_full() {
            self.send()?;
        }
        Ok(())
    }

    /// Sends the batch. Returns its last reply.
    fn send(&mut self) -> Result<Reply, Stop> {
        let replies = self.link.try_all(&std::mem::take(&mut self.batch));
        let mut last = Reply::Nil;
        for reply in replies.map_err(Stop::Failed)?.ok_or(Stop::Lost)? {
            match reply {
                Reply::Error(text) => return Err(Stop::Rejected(text)),
                reply => last = reply,
            }
        }
        Ok(last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_key_is_in_the_slot_of_its_key() {
        for key in ["", "list", "a{tag}b", "{}x", "}{", "{open"] {
            let name = temporary_name(key.as_bytes());
            assert_eq!(slot::of_key(&name), slot::of_key(key.as_bytes()), "{key}");
        }
    }
}
