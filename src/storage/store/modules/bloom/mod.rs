//! The effects of the commands on [Bloom filters](bloom). An addition changes bits in place, and saves only their
//! bytes for the undo.

pub(super) mod dump;
mod layout;

use super::filters::{self, BAD_DATA, EXISTS, NOT_FOUND};
use super::key::ModuleKey;
use super::{Effects, Rejection};
use crate::command::modules::ModuleCall;
use crate::command::modules::bloom::{self, Options};
use crate::pulse;
use crate::wire::number::general;
use crate::wire::reply::{Reply, ReplyFormat};
use layout::{FULL, Hash, Settings, SubFilter, contains, sub_filters};

pub(super) const EFFECTS: Effects = Effects {
    of: &bloom::TYPE,
    apply,
    bytes_after,
    ignores_other_types: &[bloom::EXISTS, bloom::MEXISTS],
    plan: None,
    merge: None,
    text: None,
    save: dump::save,
    load: dump::load,
};

/// About the bytes of an undo record for one changed byte.
const UNDO_BYTES: usize = 6;

/// Whether an item was new, or why it was not added.
type Outcome = Result<bool, &'static str>;

fn apply(
    mut key: ModuleKey<'_, '_, '_>,
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    let first = call.args.iter().next();
    match call.operation {
        bloom::RESERVE if key.value().is_some() => return Err(EXISTS.into()),
        bloom::RESERVE => open(&mut key, Options::of(call)?).map(|_| reply.ok())?,
        bloom::ADD => {
            let hash = open(&mut key, Options::of(call)?)?.hash(first.unwrap_or_default());
            add(&mut key, &[hash], &mut |it| reply_outcome(it, reply));
        }
        bloom::MADD | bloom::INSERT => {
            let options = Options::of(call)?;
            let settings = open(&mut key, options)?;
            let items = call.args.iter().skip(options.first_item);
            let hashes: Vec<_> = items.map(|it| settings.hash(it)).collect();
            let mut outcomes = Vec::with_capacity(hashes.len());
            add(&mut key, &hashes, &mut |it| {
                pulse::tick(1);
                outcomes.push(it);
            });
            reply.array(outcomes.len());
            outcomes.into_iter().for_each(|it| reply_outcome(it, reply));
        }
        bloom::LOADCHUNK => dump::load_chunk(&mut key, call).map(|()| reply.ok())?,
        bloom::EXISTS => reply.boolean(has(key.bytes(), first.unwrap_or_default())),
        bloom::MEXISTS => {
            let filter = key.bytes();
            reply.array(call.args.len());
            for item in call.args.iter() {
                pulse::tick(1);
                reply.boolean(has(filter, item));
            }
        }
        bloom::CARD => reply.int(key.bytes().map_or(0, dump::items) as i64),
        operation => {
            let filter = key.bytes().ok_or(NOT_FOUND)?;
            let settings = Settings::read(filter).ok_or(BAD_DATA)?;
            match operation {
                bloom::INFO => info(filter, settings, first, reply)?,
                bloom::DEBUG => debug(filter, settings, reply),
                _ => dump::scan(filter, bloom::position(call)?, reply),
            }
        }
    }
    Ok(())
}

fn reply_outcome(outcome: Outcome, reply: &mut Reply<'_>) {
    match outcome {
        Ok(is_new) => reply.boolean(is_new),
        Err(text) => reply.error(text),
    }
}

fn has(filter: Option<&[u8]>, item: &[u8]) -> bool {
    let filter = filter.unwrap_or_default();
    Settings::read(filter).is_some_and(|it| contains(filter, it.hash(item)))
}

/// The settings of the filter, which is created if it is missing.
#[inline]
fn open(key: &mut ModuleKey<'_, '_, '_>, options: Options) -> Result<Settings, &'static str> {
    if let Some(filter) = key.bytes() {
        return Settings::read(filter).ok_or(BAD_DATA);
    }
    if !options.creates {
        return Err(NOT_FOUND);
    }
    let (settings, first) = Settings::create(options)?;
    let heads = [&settings.encode()[..], &first.encode()].concat();
    filters::put(key, first.range().end, 0, &heads);
    Ok(settings)
}

/// Adds items, and reports the outcome of each. It ends at the first item for which a non-scaling filter is full.
fn add(key: &mut ModuleKey<'_, '_, '_>, mut hashes: &[Hash], report: &mut dyn FnMut(Outcome)) {
    while let [first, others @ ..] = hashes {
        let filter = key.bytes().unwrap_or_default();
        if contains(filter, *first) {
            report(Ok(false));
            hashes = others;
            continue;
        }
        let Some((settings, last, count)) = end_of(filter) else {
            return report(Err(BAD_DATA));
        };
        if last.vacancies() > 0 {
            let (batch, rest) = hashes.split_at(last.vacancies().min(hashes.len()));
            fill(key, last, batch, report);
            hashes = rest;
            continue;
        }
        match settings.next(last, count) {
            Ok(next) => filters::put(key, next.range().end, next.at, &next.encode()),
            Err(FULL) => return report(Err(FULL)),
            Err(text) => {
                report(Err(text));
                hashes = others;
            }
        }
    }
}

/// The settings of a filter, its last sub-filter, and the number of sub-filters.
#[inline]
fn end_of(filter: &[u8]) -> Option<(Settings, SubFilter, usize)> {
    let (last, count) = sub_filters(filter).zip(1..).last()?;
    Some((Settings::read(filter)?, last, count))
}

/// Adds items that all fit into the last sub-filter. The first one is known to be new.
#[inline]
fn fill(
    key: &mut ModuleKey<'_, '_, '_>,
    last: SubFilter,
    batch: &[Hash],
    report: &mut dyn FnMut(Outcome),
) {
    let (saved, probed) = match batch.len() * last.hashes as usize * UNDO_BYTES > last.bytes {
        true => (last.at..last.range().end, &[][..]),
        false => (last.counter(), batch),
    };
    let probes = probed.iter().flat_map(|&hash| last.probes(hash));
    let ranges = std::iter::once(saved).chain(probes.map(|(at, _)| at..at + 1));
    key.overwrite(0, ranges, |filter| {
        let mut items = last.items;
        for (nth, &hash) in batch.iter().enumerate() {
            let mut is_new = false;
            if nth == 0 || !contains(&filter[..last.at], hash) {
                for (at, mask) in last.probes(hash) {
                    is_new |= filter[at] & mask == 0;
                    filter[at] |= mask;
                }
            }
            items += u64::from(is_new);
            report(Ok(is_new));
        }
        filter[last.counter()].copy_from_slice(&items.to_le_bytes());
    });
}

/// An upper bound: it counts a new item as often as the call has it.
fn bytes_after(filter: Option<&[u8]>, call: ModuleCall<'_>) -> Option<usize> {
    let options = Options::of(call).ok()?;
    let (settings, mut last, mut count) = match (filter, call.operation) {
        (None, bloom::LOADCHUNK) => return dump::Outline::of_chunk(call).ok().map(|it| it.len),
        (Some(_), bloom::LOADCHUNK) => return None,
        (Some(filter), _) => end_of(filter)?,
        (None, _) => {
            let (settings, first) = Settings::create(options).ok().filter(|_| options.creates)?;
            (settings, first, 1)
        }
    };
    if call.args.len() > last.vacancies() {
        let items = call.args.iter().skip(options.first_item);
        let mut new = items.filter(|it| !has(filter, it)).count();
        while new > last.vacancies()
            && let Ok(next) = settings.next(last, count)
        {
            (new, last, count) = (new - last.vacancies(), next, count + 1);
        }
    }
    Some(last.range().end)
}

/// BF.INFO. The size has the overhead of Redis's structures.
fn info(
    filter: &[u8],
    settings: Settings,
    only: Option<&[u8]>,
    reply: &mut Reply<'_>,
) -> Result<(), &'static str> {
    let sum = |of: fn(SubFilter) -> u64| sub_filters(filter).map(of).fold(0, u64::saturating_add);
    let expansion = settings.is_scaling().then_some(settings.expansion.into());
    let mut fields = vec![
        ("capacity", "Capacity", Some(sum(|it| it.capacity))),
        ("size", "Size", Some(32 + sum(|it| 64 + it.bytes as u64))),
        ("filters", "Number of filters", Some(sum(|_| 1))),
        (
            "items",
            "Number of items inserted",
            Some(dump::items(filter)),
        ),
        ("expansion", "Expansion rate", expansion),
    ];
    fields.retain(|it| only.is_none_or(|name| name.eq_ignore_ascii_case(it.0.as_bytes())));
    let has_labels = only.is_none() || reply.format() != ReplyFormat::Resp2;
    match fields.len() {
        0 => return Err("Invalid information value"),
        count if has_labels => reply.map(count),
        count => reply.array(count),
    }
    for (_, label, value) in fields {
        if has_labels {
            reply.simple(label);
        }
        match value {
            Some(value) => reply.int(value as i64),
            None => reply.nil(),
        }
    }
    Ok(())
}

/// BF.DEBUG.
fn debug(filter: &[u8], settings: Settings, reply: &mut Reply<'_>) {
    let width = if settings.has_wide_hashes() { 64 } else { 32 };
    reply.array(1 + sub_filters(filter).count());
    reply.bulk(format!("size:{}", dump::items(filter)).as_bytes());
    for it in sub_filters(filter) {
        let rate = general(it.error_rate, 6);
        let line = format!(
            "bytes:{} bits:{} hashes:{} hashwidth:{width} capacity:{} size:{} ratio:{rate}",
            it.bytes, it.bits, it.hashes, it.capacity, it.items
        );
        reply.bulk(line.as_bytes());
    }
}
