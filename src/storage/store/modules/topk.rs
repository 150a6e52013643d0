//! Top-k sketches, with the hashes of Redis. `keeper` has the algorithm, and `layout` the stored form.
//!
//! ```text
//! dump 0:  k, width, depth, decay, the buckets as one string, the heap as one string, k items with a final zero byte
//! heap:    k times: fingerprint (4 bytes), length of the item (4), unused (8), count (4), unused (4)
//! ```

mod keeper;
mod layout;

use std::cmp::Reverse;

use super::key::{Content, ModuleKey, Stored, checked_len};
use super::sketch::{Checked, Steps, word, write_fields};
use super::{Effects, Keep, Rejection};
use crate::command::modules::{ModuleCall, topk};
use crate::command::parse::double;
use crate::store::working;
use crate::wire::number::parse_i64;
use crate::wire::rdb::value::Part;
use crate::wire::reply::Reply;
use layout::{Draft, HEAD_WORDS, Listed, Shape};

pub(super) const EFFECTS: Effects = Effects {
    of: &topk::TYPE,
    apply,
    plan: None,
    merge: None,
    bytes_after,
    ignores_other_types: &[],
    text: None,
    save,
    load,
};

/// The bytes of a position of the heap in a dump.
const DUMPED_BYTES: usize = 24;
const INCREMENT_MAX: i64 = 100_000;
const INVALID_INCREMENT: &str = "TopK: increment must be an integer greater or equal to 0                            and smaller or equal to 100,000";

/// The parameters of TOPK.RESERVE.
fn requested(call: ModuleCall<'_>) -> Checked<Shape> {
    let mut args = call.args.iter();
    let mut size = |default, error| {
        let size = args.next().map_or(Some(default), parse_i64);
        size.filter(|it| (1..=u32::MAX.into()).contains(it))
            .map(i64::unsigned_abs)
            .ok_or(error)
    };
    let sizes = [
        size(0, "TopK: invalid k")?,
        size(8, "TopK: invalid width")?,
        size(7, "TopK: invalid depth")?,
    ];
    Shape::new(sizes, args.next().map_or(Some(0.9), double).unwrap_or(0.0))
}

fn bytes_after(stored: Option<&[u8]>, call: ModuleCall<'_>) -> Option<usize> {
    match (stored, call.operation) {
        (None, topk::RESERVE) => requested(call).ok().map(Shape::empty_bytes),
        (Some(stored), topk::ADD | topk::INCRBY) => Some(
            call.args
                .iter()
                .fold(stored.len(), |sum, it| sum + it.len()),
        ),
        _ => None,
    }
}

fn apply(
    mut key: ModuleKey<'_, '_, '_>,
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    match call.operation {
        topk::RESERVE if key.value().is_some() => return Err("TopK: key already exists".into()),
        topk::RESERVE => {
            let shape = requested(call)?;
            key.overwrite(shape.empty_bytes(), [], |bytes| shape.write_head(bytes));
            reply.ok();
        }
        topk::ADD | topk::INCRBY => add(key, call, reply)?,
        _ => read(&Draft::of(key.bytes())?, call, reply)?,
    }
    Ok(())
}

/// As in Redis, the items before an invalid increment are counted.
fn add(key: ModuleKey<'_, '_, '_>, call: ModuleCall<'_>, reply: &mut Reply<'_>) -> Checked<()> {
    let (mut sketch, steps, mut expelled) = (Draft::of(key.bytes())?, Steps::default(), Vec::new());
    let (mut args, has_amounts) = (call.args.iter(), call.operation == topk::INCRBY);
    while let Some(item) = args.next() {
        let amount = match has_amounts {
            true => args.next().and_then(parse_i64),
            false => Some(1),
        };
        let Some(amount @ 0..=INCREMENT_MAX) = amount else {
            break;
        };
        expelled.push(keeper::add(&steps, &mut sketch, item, amount as u32)?);
    }
    sketch.finish()?.store(key)?;
    let items = call.args.len() / (1 + usize::from(has_amounts));
    reply.array(items);
    expelled
        .iter()
        .for_each(|it| reply.bulk_or_nil(it.as_deref()));
    (expelled.len()..items).for_each(|_| reply.error(INVALID_INCREMENT));
    Ok(())
}

fn read(sketch: &Draft<'_>, call: ModuleCall<'_>, reply: &mut Reply<'_>) -> Checked<()> {
    let (steps, items) = (Steps::default(), call.args.iter());
    match call.operation {
        topk::QUERY => {
            let entries: Vec<_> = items
                .map(|it| keeper::find(&steps, sketch, it))
                .collect::<Checked<_>>()?;
            reply.array(entries.len());
            entries.iter().for_each(|it| reply.boolean(it.is_some()));
        }
        topk::COUNT => {
            let counts: Vec<_> = items
                .map(|it| keeper::count(&steps, sketch, it))
                .collect::<Checked<_>>()?;
            reply.array(counts.len());
            counts.into_iter().for_each(|it| reply.int(it.into()));
        }
        topk::LIST => {
            let mut all = working::collect(sketch.heap().flatten().filter(|it| it.count > 0))?;
            all.sort_by_key(|it| Reverse(it.count));
            let has_counts = !call.args.is_empty();
            reply.array(all.len() * (1 + usize::from(has_counts)));
            for listed in all {
                reply.bulk(listed.item);
                if has_counts {
                    reply.int(listed.count.into());
                }
            }
        }
        _ => {
            let Shape { k, grid, decay } = sketch.shape;
            reply.map(4);
            write_fields(
                &[
                    ("k", k as u64),
                    ("width", grid.width.into()),
                    ("depth", grid.depth.into()),
                ],
                reply,
            );
            reply.simple("decay");
            reply.double(decay);
        }
    }
    Ok(())
}

fn save(stored: Stored<'_>, keep: Keep<'_>) -> (u16, Vec<Part>) {
    let Ok(sketch) = Draft::of(stored.as_bytes()) else {
        return (0, Vec::new());
    };
    let (Shape { k, grid, decay }, mut heap) = (sketch.shape, Vec::new());
    let mut parts = [k as u64, grid.width.into(), grid.depth.into()]
        .map(Part::Integer)
        .to_vec();
    parts.extend([Part::Double(decay), keep(sketch.buckets())]);
    let before_items = parts.len();
    for listed in sketch.heap() {
        // Redis reads a single zero byte as no item, so the empty item has two.
        let zeros = 1 + usize::from(listed.as_ref().is_some_and(|it| it.item.is_empty()));
        let Listed {
            item,
            fingerprint,
            count,
        } = listed.unwrap_or_default();
        heap.extend(
            [fingerprint, item.len() as u32, 0, 0, count, 0]
                .map(u32::to_le_bytes)
                .as_flattened(),
        );
        parts.push(Part::String([item, &[0, 0][..zeros]].concat()));
    }
    parts.insert(before_items, Part::String(heap));
    (0, parts)
}

fn load(version: u16, parts: &[Part]) -> Option<Content> {
    use Part::{Double, Integer, String};
    let [
        Integer(k),
        Integer(width),
        Integer(depth),
        Double(decay),
        String(buckets),
        String(heap),
        items @ ..,
    ] = parts
    else {
        return None;
    };
    let shape = Shape::new([*k, *width, *depth], *decay).ok()?;
    if (version, buckets.len(), heap.len(), items.len())
        != (0, 8 * shape.grid.size(), DUMPED_BYTES * shape.k, shape.k)
    {
        return None;
    }
    let mut bytes = vec![0; shape.empty_bytes()];
    shape.write_head(&mut bytes);
    bytes[4 * HEAD_WORDS..][..buckets.len()].copy_from_slice(buckets);
    for (position, (dumped, item)) in heap.chunks(DUMPED_BYTES).zip(items).enumerate() {
        let String(item) = item else {
            return None;
        };
        let (item, [fingerprint, len, count]) = (
            item.strip_suffix(&[0])?,
            [0, 1, 4].map(|at| word(dumped, at)),
        );
        if !item.is_empty() || count > 0 || fingerprint > 0 {
            // Redis saves an item only up to its first zero byte.
            let item = item.get(..len as usize).unwrap_or(item);
            checked_len((bytes.len() + item.len()) as u128).ok()?;
            shape.push(
                &mut bytes,
                position,
                &Listed {
                    item,
                    fingerprint,
                    count,
                },
            );
        }
    }
    Some(Content::Bytes(bytes))
}
