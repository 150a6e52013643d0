//! Lists of suggestions. The records are sorted by the bytes of their texts, so no stored order depends on a version of
//! Unicode.
//!
//! ```text
//! record   length of the text (2 bytes), text, score (a float of 4 bytes), payload
//! dump     count; for each: the text and a zero byte, the score, from version 1 on the payload and a zero byte, and
//!          from version 2 on a number without use
//! ```

mod completion;
mod entry;

use std::collections::BTreeMap;

use super::key::{Content, ModuleKey, NO_EVENT, Records, Stored};
use super::{Effects, Keep, Rejection};
use crate::command::modules::{ModuleCall, suggestions};
use crate::command::parse::{double, is};
use crate::wire::rdb::value::Part;
use crate::wire::reply::Reply;
use entry::Suggestion;

pub(super) const EFFECTS: Effects = Effects {
    of: &suggestions::TYPE,
    apply,
    plan: None,
    merge: None,
    bytes_after: |_, _| None,
    ignores_other_types: &[],
    text: None,
    save,
    load,
};

/// These limits belong to the format: replicas repeat the commands.
const TEXT_BYTES_MAX: usize = 1 << 10;
const PAYLOAD_BYTES_MAX: usize = 64 << 10;
const COUNT_MAX: usize = 10_000_000;

fn records(stored: Option<Stored<'_>>) -> Option<Records<'_>> {
    match stored? {
        Stored::Records(all) => Some(all),
        // A unit that has read a placeholder runs again.
        Stored::Bytes(_) => None,
    }
}

/// The position that a text has or would have, and its suggestion.
fn find<'r>(all: Option<Records<'r>>, text: &[u8]) -> (usize, Option<Suggestion<'r>>) {
    let at = all.map_or(0, |all| {
        all.partition_point(|it| Suggestion::of(it).text < text)
    });
    let found = all.and_then(|it| it.get(at)).map(Suggestion::of);
    (at, found.filter(|it| it.text == text))
}

fn apply(
    key: ModuleKey<'_, '_, '_>,
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    let (args, all) = (Vec::from_iter(call.args.iter()), records(key.value()));
    let count = all.map_or(0, Records::count);
    match (call.operation, &args[..]) {
        (suggestions::ADD, [text, score, options @ ..]) => {
            let (at, old) = find(all, text);
            let (record, is_new) = (added(text, score, options, old)?.record(), old.is_none());
            if is_new && count >= COUNT_MAX {
                return Err(format!("ERR a key has at most {COUNT_MAX} suggestions").into());
            }
            key.edit(NO_EVENT, |all| match is_new {
                true => all.insert(at, &record),
                false => all.replace(at, &record),
            })?;
            reply.int((count + usize::from(is_new)) as i64);
        }
        (suggestions::DEL, [text]) => {
            let (at, old) = find(all, text);
            let is_found = old.is_some();
            if is_found {
                key.edit(NO_EVENT, |all| all.remove(at..at + 1))?;
            }
            reply.int(is_found.into());
        }
        (suggestions::GET, [prefix, options @ ..]) => {
            completion::reply(all, prefix, options, reply)?;
        }
        (_, []) => reply.int(count as i64),
        _ => return Err("ERR syntax error".into()),
    }
    Ok(())
}

/// The suggestion after FT.SUGADD.
fn added<'a>(
    text: &'a [u8],
    score: &[u8],
    mut options: &[&'a [u8]],
    old: Option<Suggestion<'a>>,
) -> Result<Suggestion<'a>, &'static str> {
    let (mut base, mut payload) = (0.0, old.map_or(&[][..], |it| it.payload));
    while let Some(option) = options.split_off_first() {
        match () {
            () if is(option, "INCR") => base = old.map_or(0.0, |it| it.score),
            () if is(option, "PAYLOAD") => {
                let new = *options.split_off_first().ok_or("ERR syntax error")?;
                // As in Redis, an empty one changes nothing.
                payload = if new.is_empty() { payload } else { new };
            }
            () => return Err("ERR syntax error"),
        }
    }
    let score = double(score).map(|it| base + it as f32);
    let score = score.filter(|it| !it.is_nan()).ok_or("ERR invalid score")?;
    if !(1..=TEXT_BYTES_MAX).contains(&text.len()) || str::from_utf8(text).is_err() {
        return Err("ERR a suggestion is a text of 1 to 1024 bytes in UTF-8");
    }
    match payload.len() <= PAYLOAD_BYTES_MAX {
        true => Ok(Suggestion {
            text,
            score,
            payload,
        }),
        false => Err("ERR the payload of a suggestion has at most 64 KiB"),
    }
}

/// Each release of Redis reads version 1.
fn save(stored: Stored<'_>, _: Keep<'_>) -> (u16, Vec<Part>) {
    let all = records(Some(stored));
    let count = all.map_or(0, Records::count);
    let mut parts = vec![Part::Integer(count as u64)];
    let terminated = |text: &[u8]| Part::String([text, &[0]].concat());
    for it in all
        .iter()
        .flat_map(|it| it.iter(0..count))
        .map(Suggestion::of)
    {
        parts.extend([
            terminated(it.text),
            Part::Double(it.score.into()),
            terminated(it.payload),
        ]);
    }
    (1, parts)
}

fn load(version: u16, parts: &[Part]) -> Option<Content> {
    let width = *[2, 3, 4].get(usize::from(version))?;
    let [Part::Integer(count), parts @ ..] = parts else {
        return None;
    };
    if count.checked_mul(width)? != parts.len() as u64 {
        return None;
    }
    let mut all = BTreeMap::new();
    for own in parts.chunks(width as usize) {
        let (text, score, payload) = match own {
            [Part::String(text), Part::Double(score)] => (text, score, &[][..]),
            [
                Part::String(text),
                Part::Double(score),
                Part::String(payload),
                ..,
            ] => (text, score, payload.strip_suffix(&[0])?),
            _ => return None,
        };
        // Redis keeps 16 bits of each character, which may be no character.
        let text = String::from_utf8_lossy(text.strip_suffix(&[0])?);
        if !(1..=TEXT_BYTES_MAX).contains(&text.len()) || score.is_nan() {
            return None;
        }
        let suggestion = Suggestion {
            text: text.as_bytes(),
            score: *score as f32,
            payload,
        };
        let record = suggestion.record();
        all.insert(text, record);
    }
    Some(Content::Records(all.into_values().collect()))
}
