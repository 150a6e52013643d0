//! T-digests. `digest` has the stored form and its compression, and `estimates` the queries.
//!
//! Unlike in Redis, a read compresses a copy, and leaves the key as it is.
//!
//! ```text
//! dump 0:  compression, minimum, maximum (doubles); capacity, merged and other centroids, compressions (integers);
//!          weight of the merged and of the other centroids, the merged means, the merged weights (doubles)
//! ```

mod digest;
mod estimates;

use super::key::{Content, ModuleKey, NO_EVENT, Stored};
use super::sketch::{Checked, Steps, write_fields};
use super::{Effects, Keep, Rejection, Source};
use crate::command::modules::{ModuleCall, tdigest};
use crate::command::parse::double;
use crate::store::working;
use crate::wire::number::parse_i64;
use crate::wire::rdb::value::Part;
use crate::wire::reply::Reply;
use digest::{CENTROID_BYTES, Centroid, Digest, HEAD_BYTES, Head};
use estimates::Curve;

pub(super) const EFFECTS: Effects = Effects {
    of: &tdigest::TYPE,
    apply,
    plan: None,
    merge: Some(merge),
    bytes_after: |_, _| None,
    ignores_other_types: &[],
    text: None,
    save,
    load,
};

const DEFAULT_COMPRESSION: u64 = 100;
/// What Redis adds to the bytes of the centroids in `Memory usage`.
const REPORTED_HEAD_BYTES: usize = 80;
/// A query takes up to so many times the bytes of its digest.
const COPIES: usize = 3;
const WRONG_KEYWORD: &str = "ERR T-Digest: wrong keyword";

fn compression(text: &[u8]) -> Checked<u64> {
    match parse_i64(text).ok_or("ERR T-Digest: error parsing compression parameter")? {
        ..=0 => Err("ERR T-Digest: compression parameter needs to be a positive integer"),
        compression => Ok(compression as u64),
    }
}

fn apply(
    key: ModuleKey<'_, '_, '_>,
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    let empty = |compression| Digest::new(compression).map(|it| Content::Bytes(it.encode()));
    match call.operation {
        tdigest::CREATE => {
            let compression = match call.args.pairs().next() {
                _ if key.value().is_some() => Err("ERR T-Digest: key already exists"),
                None => Ok(DEFAULT_COMPRESSION),
                Some((name, value)) if name.eq_ignore_ascii_case(b"compression") => {
                    compression(value)
                }
                Some(_) => Err(WRONG_KEYWORD),
            };
            key.replace(&empty(compression?)?, NO_EVENT)?;
        }
        tdigest::RESET => {
            let compression = Head::of(key.bytes())?.0.compression;
            key.replace(&empty(compression)?, NO_EVENT)?;
        }
        tdigest::ADD => add(key, call)?,
        // As in Redis, the destination loses its expiry.
        tdigest::MERGE => key.recreate(&Digest::of(call.args.iter().next())?.encode()),
        _ => return Ok(read(key.bytes(), call, reply)?),
    }
    reply.ok();
    Ok(())
}

/// Appends the values, and decodes the digest only if it becomes full.
fn add(key: ModuleKey<'_, '_, '_>, call: ModuleCall<'_>) -> Checked<()> {
    let (mut head, centroids) = Head::of(key.bytes())?;
    let values = call.args.iter().map(|text| match double(text) {
        None => Err("ERR T-Digest: error parsing val parameter"),
        Some(mean) if mean.is_finite() => Ok(Centroid { mean, weight: 1 }),
        Some(_) => Err("ERR T-Digest: val parameter needs to be a finite number"),
    });
    if centroids.len() + call.args.len() < head.capacity() {
        let (end, mut appended) = (
            HEAD_BYTES + size_of_val(centroids),
            Vec::with_capacity(CENTROID_BYTES * call.args.len()),
        );
        for value in values {
            head.count(value?)?;
            value?.encode(&mut appended);
        }
        return key.patch(
            &[(0, head.encode().as_flattened()), (end, &appended)],
            NO_EVENT,
        );
    }
    let (mut digest, steps) = (Digest::of(key.bytes())?, Steps::default());
    for value in values {
        digest.add(&steps, value?)?;
    }
    key.replace(&Content::Bytes(digest.encode()), NO_EVENT)
}

fn merge(
    destination: Option<&[u8]>,
    sources: &[Source<'_>],
    call: ModuleCall<'_>,
) -> Checked<Vec<u8>> {
    let find = |name: &[u8]| {
        call.args
            .iter()
            .position(|it| it.eq_ignore_ascii_case(name))
    };
    let is_override = find(b"override").is_some();
    let stated = match find(b"compression").map(|at| call.args.iter().nth(at + 1)) {
        Some(None) => return Err("ERR wrong number of arguments for 'tdigest.merge' command"),
        Some(Some(text)) => Some(compression(text)?),
        None if is_override || call.args.is_empty() => None,
        None => return Err(WRONG_KEYWORD),
    };
    let (kept, mut default) = (destination.filter(|_| !is_override), 0);
    for &source in sources {
        default = default.max(Head::of(source?)?.0.compression);
    }
    if kept.is_some() {
        default = Head::of(kept)?.0.compression;
    }
    let (mut merged, steps) = (Digest::new(stated.unwrap_or(default))?, Steps::default());
    for source in kept
        .into_iter()
        .chain(sources.iter().flatten().flatten().copied())
    {
        working::ask(COPIES * (source.len() + size_of_val(&merged.centroids[..])))?;
        let source = Digest::compressed(&steps, Some(source))?;
        merged.compress(&steps)?;
        merged.head.cover(source.head.min, source.head.max);
        source
            .centroids
            .iter()
            .try_for_each(|it| merged.add(&steps, *it))?;
    }
    Ok(merged.encode())
}

fn read(stored: Option<&[u8]>, call: ModuleCall<'_>, reply: &mut Reply<'_>) -> Checked<()> {
    let (head, centroids) = Head::of(stored)?;
    let compressed = || {
        working::ask(COPIES * size_of_val(centroids))?;
        Digest::compressed(&Steps::default(), stored)
    };
    match call.operation {
        tdigest::MIN | tdigest::MAX if head.weight == 0 => reply.double(f64::NAN),
        tdigest::MIN => reply.double(head.min),
        tdigest::MAX => reply.double(head.max),
        tdigest::INFO => {
            let fields = [
                ("Compression", head.compression),
                ("Capacity", head.capacity() as u64),
                ("Merged nodes", head.merged as u64),
                ("Unmerged nodes", (centroids.len() - head.merged) as u64),
                ("Merged weight", head.merged_weight),
                ("Unmerged weight", head.weight - head.merged_weight),
                ("Observations", head.weight),
                ("Total compressions", head.compressions),
                (
                    "Memory usage",
                    (REPORTED_HEAD_BYTES + CENTROID_BYTES * head.capacity()) as u64,
                ),
            ];
            reply.map(fields.len());
            write_fields(&fields, reply);
        }
        tdigest::TRIMMED_MEAN => {
            let (low, high) = call.args.pairs().next().unwrap_or_default();
            let low = double(low).ok_or("ERR T-Digest: error parsing low_cut_percentile")?;
            let high = double(high).ok_or("ERR T-Digest: error parsing high_cut_percentile")?;
            if low.min(high) < 0.0 || low.max(high) > 1.0 {
                return Err(
                    "ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]",
                );
            }
            if low >= high {
                return Err(
                    "ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile",
                );
            }
            reply.double(estimates::trimmed_mean(&compressed()?, low, high));
        }
        operation => {
            let points: Vec<_> = call
                .args
                .iter()
                .map(|it| point(operation, it))
                .collect::<Checked<_>>()?;
            let curve = Curve::of(&compressed()?);
            reply.array(points.len());
            points
                .into_iter()
                .for_each(|it| estimate(&head, &curve, operation, it, reply));
        }
    }
    Ok(())
}

/// Parses a quantile, a rank or a value.
fn point(operation: u8, text: &[u8]) -> Checked<f64> {
    match operation {
        tdigest::QUANTILE => match double(text).ok_or("ERR T-Digest: error parsing quantile")? {
            fraction @ 0.0..=1.0 => Ok(fraction),
            _ => Err("ERR T-Digest: quantile should be in [0,1]"),
        },
        tdigest::BYRANK | tdigest::BYREVRANK => {
            match parse_i64(text).ok_or("ERR T-Digest: error parsing rank")? {
                ..0 => Err("ERR T-Digest: rank needs to be non negative"),
                rank => Ok(rank as f64),
            }
        }
        tdigest::CDF => double(text).ok_or("ERR T-Digest: error parsing cdf"),
        _ => double(text).ok_or("ERR T-Digest: error parsing value"),
    }
}

/// Writes the reply for one [`point`].
fn estimate(head: &Head, curve: &Curve, operation: u8, point: f64, reply: &mut Reply<'_>) {
    use tdigest::{BYRANK, BYREVRANK, CDF, RANK, REVRANK};
    crate::pulse::tick(1);
    let total = head.weight as f64;
    let below = || curve.fraction_below(point) * total;
    match operation {
        RANK | REVRANK if head.weight == 0 => reply.int(-2),
        _ if head.weight == 0 => reply.double(f64::NAN),
        RANK if point < head.min => reply.int(-1),
        REVRANK if point > head.max => reply.int(-1),
        RANK => reply.int((below() - 0.5).ceil() as i64),
        REVRANK => reply.int((total - below().round()) as i64),
        BYRANK if point >= total => reply.double(f64::INFINITY),
        BYREVRANK if point >= total => reply.double(f64::NEG_INFINITY),
        BYRANK if point == 0.0 => reply.double(head.min),
        BYREVRANK if point == 0.0 => reply.double(head.max),
        BYRANK => reply.double(curve.quantile(point / total)),
        BYREVRANK => reply.double(curve.quantile((total - point - 1.0) / total)),
        CDF => reply.double(curve.fraction_below(point)),
        _ => reply.double(curve.quantile(point)),
    }
}

fn save(stored: Stored<'_>, _: Keep<'_>) -> (u16, Vec<Part>) {
    let Ok(Digest { head, centroids }) = Digest::compressed(&Steps::default(), stored.as_bytes())
    else {
        return (0, Vec::new());
    };
    let mut parts = [head.compression as f64, head.min, head.max]
        .map(Part::Double)
        .to_vec();
    parts.extend(
        [
            head.capacity() as u64,
            head.merged as u64,
            0,
            head.compressions,
        ]
        .map(Part::Integer),
    );
    parts.extend([head.weight as f64, 0.0].map(Part::Double));
    parts.extend(centroids.iter().map(|it| Part::Double(it.mean)));
    parts.extend(centroids.iter().map(|it| Part::Double(it.weight as f64)));
    (0, parts)
}

fn load(version: u16, parts: &[Part]) -> Option<Content> {
    let number = |at: usize| match parts.get(at)? {
        Part::Double(value) if value.is_finite() => Some(*value),
        _ => None,
    };
    let whole = |at| {
        number(at)
            .filter(|it| *it >= 0.0 && it.fract() == 0.0)
            .map(|it| it as u64)
    };
    let (mut digest, min, max) = (Digest::new(whole(0)?).ok()?, number(1)?, number(2)?);
    let &[
        Part::Integer(count),
        Part::Integer(_),
        Part::Integer(compressions),
    ] = parts.get(4..7)?
    else {
        return None;
    };
    let count = count as usize;
    if version != 0 || count >= digest.head.capacity() - 1 || parts.len() != 9 + 2 * count {
        return None;
    }
    let steps = Steps::default();
    for at in 9..9 + count {
        let (mean, weight) = (number(at)?, whole(at + count)?);
        if weight > 0 {
            digest.add(&steps, Centroid { mean, weight }).ok()?;
        }
    }
    // Redis saves no centroid for a single observation.
    if count == 0 && whole(8)? == 1 {
        digest
            .add(
                &steps,
                Centroid {
                    mean: min,
                    weight: 1,
                },
            )
            .ok()?;
    }
    if digest.head.weight > 0 {
        digest.head.cover(min, max);
    }
    digest.head.compressions = compressions;
    digest.sort();
    Some(Content::Bytes(digest.encode()))
}
