//! Count-min sketches (Cormode and Muthukrishnan, 2005), with the hashes of Redis.
//!
//! ```text
//! stored:  width (4 bytes), depth (4), total count (8), the counters row by row (4 each); little-endian
//! dump 0:  width, depth, total count, the counters as one string
//! ```

use std::f64::consts::LN_10;

use super::key::{Content, ModuleKey, NO_EVENT, Stored, checked_len};
use super::sketch::{Checked, Grid, MALFORMED, Steps, ln, long_word, word, write_fields};
use super::{Effects, Keep, Rejection, Source};
use crate::command::modules::{ModuleCall, cms};
use crate::command::parse::double;
use crate::store::working;
use crate::wire::number::parse_i64;
use crate::wire::rdb::value::Part;
use crate::wire::reply::Reply;

pub(super) const EFFECTS: Effects = Effects {
    of: &cms::TYPE,
    apply,
    plan: None,
    merge: Some(merge),
    bytes_after,
    ignores_other_types: &[],
    text: None,
    save,
    load,
};

const HEAD_BYTES: usize = 16;
/// The counters that a merge sums at a time, and in one step.
const BLOCK_COUNTERS: usize = 1024;
const STEP_COUNTERS: usize = 32;
/// The result of a merge, and its copies in the log, in messages and in the store.
const MERGE_COPIES: usize = 4;
const MERGE_OVERFLOW: &str = "CMS: MERGE overflow";
const INVALID_SIZE: &str = "CMS: invalid init arguments";

struct Sketch<'a> {
    grid: Grid,
    total: u64,
    counters: &'a [u8],
}

impl<'a> Sketch<'a> {
    fn of(bytes: Option<&'a [u8]>) -> Checked<Self> {
        let (head, counters) = bytes
            .ok_or(cms::NO_KEY)?
            .split_at_checked(HEAD_BYTES)
            .ok_or(MALFORMED)?;
        let (grid, total) = (
            Grid::new(word(head, 0).into(), word(head, 1).into())?,
            long_word(head, 1),
        );
        (counters.len() == 4 * grid.size())
            .then_some(Sketch {
                grid,
                total,
                counters,
            })
            .ok_or(MALFORMED)
    }
}

fn head(grid: Grid, total: u64) -> [u8; HEAD_BYTES] {
    (u128::from(grid.width) | u128::from(grid.depth) << 32 | u128::from(total) << 64).to_le_bytes()
}

fn stored_len(grid: Grid) -> Checked<usize> {
    checked_len((HEAD_BYTES + 4 * grid.size()) as u128)
}

/// The dimensions of the sketch that a call creates.
fn requested(call: ModuleCall<'_>) -> Checked<Grid> {
    let (first, second) = call.args.pairs().next().unwrap_or_default();
    let (width, depth) = if call.operation == cms::INITBYDIM {
        let positive = |text| parse_i64(text).filter(|it| *it > 0);
        (
            positive(first).ok_or("CMS: invalid width")?,
            positive(second).ok_or("CMS: invalid depth")?,
        )
    } else {
        let fraction = |text| double(text).filter(|it| 0.0 < *it && *it < 1.0);
        let error = fraction(first).ok_or("CMS: invalid overestimation value")?;
        // Redis computes the depth in single precision.
        let probability = fraction(second).ok_or("CMS: invalid prob value")? as f32;
        if probability == 0.0 || probability == 1.0 {
            return Err(INVALID_SIZE);
        }
        let log10 = |value: f32| (ln(value.into()) / LN_10) as f32;
        (
            (2.0 / error).ceil() as i64,
            (log10(probability) / log10(0.5)).ceil() as i64,
        )
    };
    width.checked_mul(depth).ok_or(INVALID_SIZE)?;
    Grid::new(width as u64, depth as u64)
}

fn bytes_after(stored: Option<&[u8]>, call: ModuleCall<'_>) -> Option<usize> {
    match (stored, call.operation) {
        (None, cms::INITBYDIM | cms::INITBYPROB) => requested(call).and_then(stored_len).ok(),
        _ => None,
    }
}

fn apply(
    mut key: ModuleKey<'_, '_, '_>,
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    match call.operation {
        cms::INITBYDIM | cms::INITBYPROB => {
            if key.value().is_some() {
                return Err("CMS: key already exists".into());
            }
            let grid = requested(call)?;
            key.overwrite(stored_len(grid)?, [], |bytes| {
                bytes[..HEAD_BYTES].copy_from_slice(&head(grid, 0));
            });
            reply.ok();
        }
        cms::INCRBY => increment(key, call, reply)?,
        cms::MERGE => {
            let merged = call.args.iter().next().unwrap_or_default();
            Sketch::of(Some(merged))?;
            key.patch(&[(0, merged)], NO_EVENT)?;
            reply.ok();
        }
        cms::QUERY => {
            let (sketch, steps, mut counts) =
                (Sketch::of(key.bytes())?, Steps::default(), Vec::new());
            for item in call.args.iter() {
                counts.extend(
                    sketch
                        .grid
                        .cells(&steps, item)?
                        .map(|at| word(sketch.counters, at))
                        .min(),
                );
            }
            reply.array(counts.len());
            counts.into_iter().for_each(|it| reply.int(it.into()));
        }
        _ => {
            let Sketch { grid, total, .. } = Sketch::of(key.bytes())?;
            reply.map(3);
            write_fields(
                &[
                    ("width", grid.width.into()),
                    ("depth", grid.depth.into()),
                    ("count", total),
                ],
                reply,
            );
        }
    }
    Ok(())
}

fn increment(
    mut key: ModuleKey<'_, '_, '_>,
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Checked<()> {
    let Sketch {
        grid, mut total, ..
    } = Sketch::of(key.bytes())?;
    let (steps, mut amounts, mut words) = (Steps::default(), Vec::new(), Vec::new());
    for (item, amount) in call.args.pairs() {
        let amount = parse_i64(amount).ok_or("CMS: Cannot parse number")?;
        total = total.wrapping_add(
            amount
                .try_into()
                .or(Err("CMS: Number cannot be negative"))?,
        );
        amounts.push(u32::try_from(amount).unwrap_or(u32::MAX));
        words.extend(
            grid.cells(&steps, item)?
                .map(|at| (HEAD_BYTES / 4 + at) as u32),
        );
    }
    let (len, range) = (stored_len(grid)?, |&at: &u32| {
        4 * at as usize..4 * at as usize + 4
    });
    // The undo record is never much larger than the sketch.
    let (start, saved) = match words.len() < grid.size() / 2 {
        true => (0..HEAD_BYTES, &words[..]),
        false => (0..len, &[][..]),
    };
    reply.array(amounts.len());
    key.overwrite(
        len,
        std::iter::once(start).chain(saved.iter().map(range)),
        |bytes| {
            bytes[..HEAD_BYTES].copy_from_slice(&head(grid, total));
            for (words, amount) in words.chunks(grid.depth as usize).zip(amounts) {
                crate::pulse::tick(words.len());
                let mut least = u32::MAX;
                for at in words {
                    let count = word(bytes, *at as usize).saturating_add(amount);
                    bytes[range(at)].copy_from_slice(&count.to_le_bytes());
                    least = least.min(count);
                }
                match least {
                    u32::MAX => reply.error("CMS: INCRBY overflow"),
                    _ => reply.int(least.into()),
                }
            }
        },
    );
    Ok(())
}

fn merge(
    destination: Option<&[u8]>,
    sources: &[Source<'_>],
    call: ModuleCall<'_>,
) -> Checked<Vec<u8>> {
    let grid = Sketch::of(destination)?.grid;
    let (mut weights, mut weighted) = (call.args.iter().skip(1), Vec::new());
    for &source in sources {
        let weight = weights
            .next()
            .map_or(Some(1), parse_i64)
            .ok_or("CMS: invalid weight value")?;
        let sketch = Sketch::of(source?)?;
        if sketch.grid != grid {
            return Err("CMS: width/depth is not equal");
        }
        weighted.push((sketch, weight));
    }
    Steps::default().spend(
        sources
            .len()
            .saturating_mul(grid.size().div_ceil(STEP_COUNTERS)),
    )?;
    let total = weighted.iter().try_fold(0_i64, |sum, (sketch, weight)| {
        sum.checked_add(
            (i128::from(sketch.total) * i128::from(*weight))
                .try_into()
                .ok()?,
        )
    });
    let (total, len) = (
        total.filter(|it| *it >= 0).ok_or(MERGE_OVERFLOW)?,
        stored_len(grid)?,
    );
    working::ask(MERGE_COPIES * len)?;
    let mut merged = Vec::with_capacity(len);
    merged.extend(head(grid, total as u64));
    for start in (0..grid.size()).step_by(BLOCK_COUNTERS) {
        let sums = &mut [0_i64; BLOCK_COUNTERS][..BLOCK_COUNTERS.min(grid.size() - start)];
        for (sketch, weight) in &weighted {
            crate::pulse::tick(BLOCK_COUNTERS / STEP_COUNTERS);
            for (sum, count) in sums.iter_mut().zip(&sketch.counters.as_chunks().0[start..]) {
                let term = weight.checked_mul(u32::from_le_bytes(*count).into());
                *sum = term
                    .and_then(|it| sum.checked_add(it))
                    .ok_or(MERGE_OVERFLOW)?;
            }
        }
        for sum in sums {
            merged.extend(u32::try_from(*sum).or(Err(MERGE_OVERFLOW))?.to_le_bytes());
        }
    }
    Ok(merged)
}

fn save(stored: Stored<'_>, keep: Keep<'_>) -> (u16, Vec<Part>) {
    let Ok(Sketch {
        grid,
        total,
        counters,
    }) = Sketch::of(stored.as_bytes())
    else {
        return (0, Vec::new());
    };
    let mut parts = [grid.width.into(), grid.depth.into(), total]
        .map(Part::Integer)
        .to_vec();
    parts.push(keep(counters));
    (0, parts)
}

fn load(version: u16, parts: &[Part]) -> Option<Content> {
    use Part::{Integer, String};
    let (
        0,
        [
            Integer(width),
            Integer(depth),
            Integer(total),
            String(counters),
        ],
    ) = (version, parts)
    else {
        return None;
    };
    let grid = Grid::new(*width, *depth).ok()?;
    (stored_len(grid) == Ok(HEAD_BYTES + counters.len()))
        .then(|| Content::Bytes([&head(grid, *total)[..], counters].concat()))
}
