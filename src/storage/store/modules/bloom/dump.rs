//! A Bloom filter in the formats of Redis: the parts of a dump, and [chunks](filters).
//!
//! ```text
//! the first chunk: items (8), sub-filters (4), flags (4), expansion (4), the head of each sub-filter
//! ```

use super::layout::{HALVINGS_MAX, HEAD_BYTES, SETTINGS_BYTES, Settings, SubFilter, sub_filters};
use crate::command::modules::{ModuleCall, bloom};
use crate::store::modules::Keep;
use crate::store::modules::filters::{self, BAD_DATA, NOT_FOUND, number, take_integer};
use crate::store::modules::key::{Content, ModuleKey, Stored, checked_len};
use crate::wire::rdb::value::Part::{self, Double, Integer};
use crate::wire::reply::Reply;

/// The version of a dump. Version 2 has added the flags, and 4 the expansion.
const VERSION: u16 = 4;
/// The bytes of the two counts in the first chunk.
const COUNTS_BYTES: usize = 12;

/// The number of items in a filter.
pub(super) fn items(filter: &[u8]) -> u64 {
    sub_filters(filter)
        .map(|it| it.items)
        .fold(0, u64::saturating_add)
}

/// A valid filter without its bits.
pub(super) struct Outline {
    settings: Settings,
    heads: Vec<SubFilter>,
    /// The bytes of the whole filter.
    pub(super) len: usize,
}

impl Outline {
    /// Checks the heads against the stated counts, and gives them their positions.
    fn new(
        settings: Settings,
        mut heads: Vec<SubFilter>,
        (items, count): (u64, u64),
    ) -> Result<Outline, &'static str> {
        let is_valid = settings.is_valid()
            && heads.len() as u64 == count
            && (1..=HALVINGS_MAX).contains(&heads.len())
            && heads.iter().all(|it| it.is_valid())
            && heads.iter().map(|it| it.items).sum::<u64>() == items;
        if !is_valid {
            return Err(BAD_DATA);
        }
        let mut len = SETTINGS_BYTES;
        for head in &mut heads {
            head.at = len;
            len = checked_len(head.range().end as u128)?;
        }
        Ok(Outline {
            settings,
            heads,
            len,
        })
    }

    /// The outline in a call of BF.LOADCHUNK for a missing key.
    pub(super) fn of_chunk(call: ModuleCall<'_>) -> Result<Outline, &'static str> {
        if bloom::position(call)? != 1 {
            return Err(NOT_FOUND);
        }
        let chunk = call.args.iter().nth(1).unwrap_or_default();
        let (counts, rest) = chunk.split_at_checked(COUNTS_BYTES).ok_or(BAD_DATA)?;
        let settings = Settings::read(rest).ok_or(BAD_DATA)?;
        let (heads, []) = rest[SETTINGS_BYTES..].as_chunks() else {
            return Err(BAD_DATA);
        };
        let heads = heads
            .iter()
            .take(HALVINGS_MAX + 1)
            .map(|it| SubFilter::read(0, it));
        Outline::new(
            settings,
            heads.collect(),
            (number(&counts[..8]), number(&counts[8..])),
        )
    }

    fn write(&self, filter: &mut [u8]) {
        filter[..SETTINGS_BYTES].copy_from_slice(&self.settings.encode());
        for head in &self.heads {
            filter[head.at..][..HEAD_BYTES].copy_from_slice(&head.encode());
        }
    }
}

/// The first chunk of BF.SCANDUMP.
pub(in crate::store::modules) fn first_chunk(filter: &[u8]) -> Vec<u8> {
    let mut chunk = items(filter).to_le_bytes().to_vec();
    chunk.extend((sub_filters(filter).count() as u32).to_le_bytes());
    chunk.extend(&filter[..SETTINGS_BYTES]);
    chunk.extend(sub_filters(filter).flat_map(SubFilter::encode));
    chunk
}

/// BF.SCANDUMP.
pub(super) fn scan(filter: &[u8], position: i64, reply: &mut Reply<'_>) {
    if position == 0 {
        return filters::reply_pair(1, Some(&first_chunk(filter)), reply);
    }
    match filters::rest_at(sub_filters(filter).map(SubFilter::range), position) {
        Some(rest) => filters::reply_chunk(position, &filter[rest], reply),
        None => filters::reply_pair(0, Some(b""), reply),
    }
}

/// BF.LOADCHUNK.
pub(super) fn load_chunk(
    key: &mut ModuleKey<'_, '_, '_>,
    call: ModuleCall<'_>,
) -> Result<(), &'static str> {
    let Some(filter) = key.bytes() else {
        let outline = Outline::of_chunk(call)?;
        key.overwrite(outline.len, None, |filter| outline.write(filter));
        return Ok(());
    };
    let (end, chunk) = (
        bloom::position(call)?,
        call.args.iter().nth(1).unwrap_or_default(),
    );
    if end < chunk.len().max(1) as i64 {
        return Err(BAD_DATA);
    }
    let rest = filters::rest_at(
        sub_filters(filter).map(SubFilter::range),
        end - chunk.len() as i64,
    )
    .ok_or("ERR invalid offset - no link found")?;
    if chunk.len() > rest.len() {
        return Err("ERR invalid chunk - Too big for current filter");
    }
    filters::put(key, 0, rest.start, chunk);
    Ok(())
}

pub(super) fn save(value: Stored<'_>, keep: Keep<'_>) -> (u16, Vec<Part>) {
    let filter = value.as_bytes().unwrap_or_default();
    let mut parts = vec![
        Integer(items(filter)),
        Integer(sub_filters(filter).count() as u64),
    ];
    if let Some(settings) = Settings::read(filter) {
        parts.extend([settings.flags, settings.expansion].map(|it| Integer(it.into())));
    }
    for it in sub_filters(filter) {
        parts.extend([
            Integer(it.capacity),
            Double(it.error_rate),
            Integer(it.hashes.into()),
            Double(it.bits_per_item),
            Integer(it.bits),
            Integer(it.exponent.into()),
            keep(&filter[it.range()]),
            Integer(it.items),
        ]);
    }
    (VERSION, parts)
}

pub(super) fn load(version: u16, mut parts: &[Part]) -> Option<Content> {
    let counts = (take_integer(&mut parts)?, take_integer(&mut parts)?);
    let mut setting = || u32::try_from(take_integer(&mut parts)?).ok();
    let (flags, expansion) = match version {
        1 => (0, 2),
        2 | 3 => (setting()?, 2),
        VERSION => (setting()?, setting()?),
        _ => return None,
    };
    let (heads, contents): (Vec<_>, Vec<_>) = parts
        .chunks(8)
        .map(load_sub_filter)
        .collect::<Option<_>>()?;
    let outline = Outline::new(Settings { flags, expansion }, heads, counts).ok()?;
    let mut filter = vec![0; outline.len];
    outline.write(&mut filter);
    for (head, content) in outline.heads.iter().zip(contents) {
        filter[head.range()].copy_from_slice(content);
    }
    Some(Content::Bytes(filter))
}

fn load_sub_filter(parts: &[Part]) -> Option<(SubFilter, &[u8])> {
    let [
        Integer(capacity),
        Double(error_rate),
        Integer(hashes),
        Double(bits_per_item),
        Integer(bits),
        Integer(exponent),
        Part::String(ref content),
        Integer(items),
    ] = *parts
    else {
        return None;
    };
    let head = SubFilter {
        at: 0,
        bytes: content.len(),
        bits,
        items,
        error_rate,
        bits_per_item,
        hashes: hashes.try_into().ok()?,
        capacity,
        exponent: exponent.try_into().ok()?,
    };
    Some((head, content))
}
