//! The effects of the [toy](crate::command::modules::toy). In a dump, an integer precedes bytes, and none words.

use super::key::{Content, ModuleKey, RecordsMut, Stored};
use super::{Effects, Rejection};
use crate::command::modules::{ModuleCall, toy};
use crate::wire::number::parse_u64;
use crate::wire::rdb::value::Part;
use crate::wire::reply::Reply;

pub(super) const EFFECTS: Effects = Effects {
    of: &toy::TYPE,
    apply,
    bytes_after,
    ignores_other_types: &[],
    plan: None,
    merge: None,
    text: None,
    save,
    load,
};

/// The positions of the events.
const ON_PUT: u8 = 0;
const ON_ADD: u8 = 1;
const ON_REM: u8 = 2;
const VERSION: u16 = 1;

fn bytes_after(_: Option<&[u8]>, call: ModuleCall<'_>) -> Option<usize> {
    let offset = parse_u64(call.args.iter().next()?)?;
    (call.operation == toy::PUT).then_some(offset as usize)
}

fn apply(
    key: ModuleKey<'_, '_, '_>,
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    let mut args = call.args.iter();
    match (call.operation, key.value()) {
        (toy::PUT, _) => {
            let offset = args
                .next()
                .and_then(parse_u64)
                .ok_or("ERR offset is out of range")?;
            key.patch(
                &[(offset as usize, args.next().unwrap_or_default())],
                ON_PUT,
            )?;
            reply.ok();
        }
        (toy::ADD, _) => {
            reply.count(key.edit(ON_ADD, |all| args.filter(|word| add(all, word)).count())?)
        }
        (toy::REM, _) => {
            reply.count(key.edit(ON_REM, |all| args.filter(|word| remove(all, word)).count())?)
        }
        (_, None) => reply.nil(),
        (_, Some(Stored::Bytes(bytes))) => reply.bulk(bytes),
        (_, Some(Stored::Records(words))) => {
            reply.array(words.count());
            words.iter(0..usize::MAX).for_each(|word| reply.bulk(word));
        }
    }
    Ok(())
}

/// The position of a word, or the one at which it would be inserted.
fn find(all: &RecordsMut<'_>, word: &[u8]) -> Result<usize, usize> {
    let words = all.records().ok_or(0_usize)?;
    let at = words.partition_point(|other| other < word);
    if words.get(at) == Some(word) {
        Ok(at)
    } else {
        Err(at)
    }
}

fn add(all: &mut RecordsMut<'_>, word: &[u8]) -> bool {
    find(all, word)
        .inspect_err(|&at| all.insert(at, word))
        .is_err()
}

fn remove(all: &mut RecordsMut<'_>, word: &[u8]) -> bool {
    find(all, word)
        .inspect(|&at| all.remove(at..at + 1))
        .is_ok()
}

fn save(value: Stored<'_>) -> (u16, Vec<Part>) {
    let parts = match value {
        Stored::Bytes(bytes) => vec![Part::Integer(0), Part::String(bytes.to_vec())],
        Stored::Records(words) => words
            .iter(0..usize::MAX)
            .map(|it| Part::String(it.to_vec()))
            .collect(),
    };
    (VERSION, parts)
}

fn load(version: u16, parts: &[Part]) -> Option<Content> {
    let word = |part: &Part| match part {
        Part::String(word) => Some(word.clone()),
        _ => None,
    };
    match parts {
        _ if version != VERSION => None,
        [Part::Integer(0), bytes] => word(bytes).map(Content::Bytes),
        words => {
            let words: Vec<_> = words.iter().map(word).collect::<Option<_>>()?;
            words
                .is_sorted_by(|one, next| one < next)
                .then_some(Content::Records(words))
        }
    }
}
