//! Notes about acknowledged lines whose results may still be in a [buffer](super::buffering).
//!
//! A silent program can hold a result for any number of lines, and these cannot all stay pending. Before a worker
//! acknowledges them, it notes where they begin. If the program or the worker fails, the group is rewound to that
//! place.
//!
//! A note is a consumer of the group that never reads, `OWNER unflushed NUMBER after ID`. So it needs no further key,
//! and is deleted with the stream.

use std::collections::{BTreeMap, VecDeque};

use super::Failure;
use super::program::OutputMark;
use super::replies::{fields, lossy, number};
use super::retry::RetryingClient;
use crate::client::error::Error;
use crate::compact::CollectMap;
use crate::wire::decode::Value;

const SEPARATOR: &str = " unflushed ";

/// Delivers the entries after a note again, and removes it, unless that is done. The pending entries of its owner are
/// among them, so the lines keep their order. KEYS: stream. ARGV: group, note, owner, id.
const REWIND: &str = r"
local key, group, note, owner, after = KEYS[1], ARGV[1], ARGV[2], ARGV[3], '(' .. ARGV[4]
local exists = redis.call('XGROUP', 'CREATECONSUMER', key, group, note) == 0
for _, info in ipairs(exists and redis.call('XINFO', 'GROUPS', key) or {}) do
  local fields = {}
  for i = 1, #info, 2 do fields[info[i]] = info[i + 1] end
  if fields.name == group then
    if redis.call('XRANGE', key, after, fields['last-delivered-id'], 'COUNT', 1)[1] then
      redis.call('XGROUP', 'SETID', key, group, ARGV[4])
    end
    repeat
      local ids = {}
      for i, it in ipairs(redis.call('XPENDING', key, group, after, '+', 1000, owner)) do ids[i] = it[1] end
    until #ids == 0 or redis.call('XACK', key, group, unpack(ids)) == 0
  end
end
redis.call('XGROUP', 'DELCONSUMER', key, group, note)
return exists and 1 or 0";

/// Acknowledges entries together with creating their notes, which another worker removes if this one is silent for a
/// while. KEYS: stream. ARGV: group, number of notes, notes, ids.
const ACKNOWLEDGE: &str = r"
for i = 3, ARGV[2] + 2 do redis.call('XGROUP', 'CREATECONSUMER', KEYS[1], ARGV[1], ARGV[i]) end
return redis.call('XACK', KEYS[1], ARGV[1], unpack(ARGV, ARGV[2] + 3))";
/// Returns a command of the scripts above that the user may not run. KEYS: stream. ARGV: group.
const FORBIDDEN: &str = r"
local key, group = KEYS[1], ARGV[1]
for _, words in ipairs({
  {'XGROUP', 'CREATECONSUMER', key, group, 'note'}, {'XGROUP', 'DELCONSUMER', key, group, 'note'},
  {'XGROUP', 'SETID', key, group, '0'}, {'XINFO', 'CONSUMERS', key, group}, {'XINFO', 'GROUPS', key},
  {'XRANGE', key, '-', '+'},
}) do
  if not redis.acl_check_cmd(unpack(words)) then return table.concat(words, ' ') end
end";
/// Entries that are acknowledged at once.
const IDS_MAX: usize = 1000;

/// The key of a stream, a group, and a consumer.
pub(super) type Names = [String; 3];

/// Fails if the user may not store notes, or rewind the group to them.
pub(super) fn require_permissions(
    client: &mut RetryingClient,
    [key, group, _]: &Names,
) -> Result<(), Failure> {
    match client.eval(FORBIDDEN, &[key], &[group.as_bytes()])?.text() {
        None => Ok(()),
        Some(command) => Err(Failure::error(format!(
            "the user may not run {command}, so a failure could lose the results that the program buffers: \
             --into needs the permissions +xgroup +xinfo +xrange"
        ))),
    }
}

#[derive(Debug)]
struct Note {
    name: String,
    /// The id before its first line, as one number.
    after: u128,
    /// The round of output in which it was made.
    round: u64,
    /// Bytes of input up to the end of its last line.
    until: u64,
    /// The output at the time when all its results were written.
    flushed: Option<OutputMark>,
}

/// The notes of one run of a program.
#[derive(Debug, Default)]
pub(super) struct Notes {
    open: VecDeque<Note>,
    count: u64,
    has_warned: bool,
}

impl Notes {
    /// Lets a note cover these entries, each of which has the bytes of input up to its end. `round` changes with each
    /// round of output: a new note begins then, so that the earlier one can end.
    pub(super) fn cover<'e>(
        &mut self,
        owner: &str,
        round: u64,
        entries: impl Iterator<Item = &'e (u64, String)> + Clone,
    ) {
        let first = entries.clone().filter_map(|it| parse_id(&it.1)).min();
        let Some((first, &(until, _))) = first.zip(entries.last()) else {
            return;
        };
        let after = first.saturating_sub(1);
        if let Some(note) = self.open.back_mut()
            && (note.round == round && note.after <= after && note.flushed.is_none())
        {
            note.until = until;
            return;
        }
        self.count += 1;
        let (ms, sequence) = (after >> u64::BITS, after as u64);
        let name = format!("{owner}{SEPARATOR}{} after {ms}-{sequence}", self.count);
        self.open.push_back(Note {
            name,
            after,
            round,
            until,
            flushed: None,
        });
    }

    /// Acknowledges entries, and stores the open notes.
    pub(super) fn acknowledge(
        &mut self,
        client: &mut RetryingClient,
        [key, group, _]: &Names,
        ids: &[String],
    ) -> Result<(), Error> {
        for ids in ids.chunks(IDS_MAX) {
            let ids = ids.iter().map(String::as_bytes);
            if !self.open.is_empty() {
                let count = self.open.len().to_string();
                let mut args = vec![group.as_bytes(), count.as_bytes()];
                args.extend(
                    self.open
                        .iter()
                        .map(|it| it.name.as_bytes())
                        .chain(ids.clone()),
                );
                // If this fails, the entries stay pending.
                client.eval(ACKNOWLEDGE, &[key], &args)?;
                continue;
            }
            let words = ["XACK", key, group].map(str::as_bytes);
            client.call(&words.into_iter().chain(ids).collect::<Vec<_>>())?;
        }
        Ok(())
    }

    /// The program has written the results of so many bytes of input. `mark` returns the end of its output.
    pub(super) fn on_flushed(&mut self, bytes: u64, mark: impl Fn() -> OutputMark) {
        for note in self.open.iter_mut().take_while(|it| it.until <= bytes) {
            note.flushed.get_or_insert_with(&mark);
        }
    }

    /// Removes the notes whose results are stored; with `has_succeeded`, that holds for all.
    pub(super) fn remove_stored(
        &mut self,
        client: &mut RetryingClient,
        [key, group, _]: &Names,
        has_succeeded: bool,
    ) -> Result<(), Error> {
        while let Some(note) = self.open.front()
            && (has_succeeded || note.flushed.as_ref().is_some_and(OutputMark::is_delivered))
        {
            client.call(&["XGROUP", "DELCONSUMER", key, group, &note.name])?;
            self.open.pop_front();
        }
        Ok(())
    }

    /// Rewinds the group to the notes of consumers that have been silent for `silence_ms`, and to those of earlier runs
    /// of this consumer. The first failure is logged; the notes stay for the next attempt.
    pub(super) fn rewind(&mut self, client: &mut RetryingClient, names: &Names, silence_ms: u64) {
        if let Err(error) = self.try_rewind(client, names, silence_ms)
            && !std::mem::replace(&mut self.has_warned, true)
        {
            log::warn!(
                "cannot yet repeat the lines whose results a failed program may have buffered: {error}"
            );
        }
    }

    fn try_rewind(
        &self,
        client: &mut RetryingClient,
        [key, group, own]: &Names,
        silence_ms: u64,
    ) -> Result<(), Error> {
        let Value::Array(consumers) = client.call(&["XINFO", "CONSUMERS", key, group])? else {
            return Ok(());
        };
        let idle_ms: BTreeMap<String, u64> = (consumers.into_iter().map(fields))
            .filter_map(|it| Some((lossy(it.get("name")?), number(&it, "idle")?)))
            .collect_map();
        for name in idle_ms.keys() {
            let Some((owner, id)) = parse_name(name) else {
                continue;
            };
            let is_abandoned = match owner == own {
                true => self.count == 0,
                false => idle_ms.get(owner).is_none_or(|&it| it >= silence_ms),
            };
            let args = [group.as_str(), name, owner, id].map(str::as_bytes);
            if is_abandoned && client.eval(REWIND, &[key], &args)? == Value::Int(1) {
                log::warn!(
                    "repeating the lines after {id}: {owner} may have buffered their results"
                );
            }
        }
        Ok(())
    }
}

/// The owner and the id in the name of a note.
fn parse_name(name: &str) -> Option<(&str, &str)> {
    let (owner, rest) = name.rsplit_once(SEPARATOR)?;
    let (_, id) = rest.split_once(" after ")?;
    parse_id(id).map(|_| (owner, id))
}

/// An id as one number, which keeps its order.
fn parse_id(id: &str) -> Option<u128> {
    let (ms, sequence) = id.split_once('-')?;
    let [ms, sequence] = [ms, sequence].map(|it| it.parse::<u64>().ok().map(u128::from));
    Some(ms? << u64::BITS | sequence?)
}
