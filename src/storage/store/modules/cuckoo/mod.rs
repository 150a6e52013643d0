//! The effects of the commands on [cuckoo filters](cuckoo).

mod draft;
mod editor;
pub(super) mod layout;

use super::filters::{self, BAD_DATA, EXISTS, NOT_FOUND};
use super::key::ModuleKey;
use super::{Effects, Rejection};
use crate::command::modules::ModuleCall;
use crate::command::modules::cuckoo::{self, Options};
use crate::pulse;
use crate::wire::reply::{Reply, ReplyFormat};
use draft::Changes;
use editor::{Editor, TOO_MANY};
use layout::{FIRST_SLOT, HEADER_BYTES, Header, Item, SubFilter};

pub(super) const EFFECTS: Effects = Effects {
    of: &cuckoo::TYPE,
    apply,
    bytes_after,
    ignores_other_types: &[
        cuckoo::EXISTS,
        cuckoo::MEXISTS,
        cuckoo::COUNT,
        cuckoo::DEL,
        cuckoo::COMPACT,
    ],
    plan: None,
    merge: None,
    text: None,
    save: layout::save,
    load: layout::load,
};

/// A filter with so many sub-filters rejects additions: Redis's `cf-max-expansions`.
const EXPANSIONS_MAX: u64 = 32;

/// The header and all bytes of a stored filter.
type Filter<'a> = (Header, &'a [u8]);

fn open(bytes: Option<&[u8]>) -> Result<Option<Filter<'_>>, &'static str> {
    bytes
        .map(|it| Ok((Header::of(it).ok_or(BAD_DATA)?, it)))
        .transpose()
}

fn apply(
    mut key: ModuleKey<'_, '_, '_>,
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Rejection> {
    let first = call.args.iter().next().unwrap_or_default();
    match (call.operation, open(key.bytes())?) {
        (cuckoo::LOADCHUNK, Some((header, _))) if cuckoo::position(call)? != 1 => {
            let chunk = call.args.iter().nth(1).unwrap_or_default();
            let start = cuckoo::position(call)?.saturating_sub(chunk.len() as i64);
            let rest = filters::rest_at(header.sub_filters().map(SubFilter::range), start)
                .filter(|rest| (1..=rest.len()).contains(&chunk.len()))
                .ok_or("Couldn't load chunk!")?;
            filters::put(&mut key, 0, rest.start, chunk);
            reply.ok();
        }
        (..=cuckoo::LOADCHUNK, filter) => write(filter, call, reply)?.apply(&mut key),
        (cuckoo::EXISTS, filter) => reply.boolean(count(filter, first) > 0),
        (cuckoo::COUNT, filter) => reply.count(count(filter, first)),
        (cuckoo::MEXISTS, filter) => {
            reply.array(call.args.len());
            for item in call.args.iter() {
                pulse::tick(1);
                reply.boolean(count(filter, item) > 0);
            }
        }
        (_, None) => return Err(NOT_FOUND.into()),
        (cuckoo::INFO, Some(filter)) => info(filter, reply),
        (cuckoo::DEBUG, Some((it, _))) => {
            let line = format!(
                "bktsize:{} buckets:{} items:{} deletes:{} filters:{} max_iterations:{} expansion:{}",
                it.bucket_size,
                it.buckets,
                it.items,
                it.deletions,
                it.count,
                it.iterations,
                it.expansion
            );
            reply.bulk(line.as_bytes());
        }
        (_, Some(filter)) => scan(filter, cuckoo::position(call)?, reply),
    }
    Ok(())
}

/// Only a trial shows whether an addition expands the filter.
fn bytes_after(bytes: Option<&[u8]>, call: ModuleCall<'_>) -> Option<usize> {
    if let cuckoo::DEL | cuckoo::COMPACT = call.operation {
        return None;
    }
    let changes = write(
        open(bytes).ok()?,
        call,
        &mut Reply::discarded(&mut Vec::new()),
    );
    changes.ok().map(|it| it.len)
}

/// Replies to a write other than a later chunk, and returns its changes.
fn write(
    filter: Option<Filter<'_>>,
    call: ModuleCall<'_>,
    reply: &mut Reply<'_>,
) -> Result<Changes, &'static str> {
    let options = Options::of(call)?;
    let mut editor = match (call.operation, filter) {
        (cuckoo::RESERVE | cuckoo::LOADCHUNK, Some(_)) => return Err(EXISTS),
        (_, Some((header, bytes))) => Editor::new(header, bytes)?,
        (cuckoo::DEL, None) => return Err("Not found"),
        (cuckoo::COMPACT, None) => return Err("Cuckoo filter was not found"),
        (cuckoo::LOADCHUNK, None) if cuckoo::position(call)? == 1 => {
            let chunk = call.args.iter().nth(1).and_then(|it| it.try_into().ok());
            Editor::new(Header::read(chunk.ok_or("Invalid header")?), &[])?
        }
        (..cuckoo::LOADCHUNK, None) if options.creates => Editor::new(Header::new(options), &[])?,
        (_, None) => return Err(NOT_FOUND),
    };
    let mut items = call.args.iter().skip(options.first_item).map(Item::of);
    let only_new = matches!(call.operation, cuckoo::ADDNX | cuckoo::INSERTNX);
    let add = |editor: &mut Editor<'_>, item| match only_new && editor.contains(item) {
        true => Ok(false),
        false => editor.add(item).map(|()| true),
    };
    match call.operation {
        cuckoo::RESERVE | cuckoo::LOADCHUNK => reply.ok(),
        cuckoo::DEL => reply.boolean(editor.remove(items.next().ok_or(BAD_DATA)?)),
        cuckoo::COMPACT => {
            editor.compact(true);
            reply.ok();
        }
        _ if editor.header.count >= EXPANSIONS_MAX => return Err(TOO_MANY),
        cuckoo::ADD | cuckoo::ADDNX => {
            reply.boolean(add(&mut editor, items.next().ok_or(BAD_DATA)?)?);
        }
        _ => {
            let has_booleans = matches!(reply.format(), ReplyFormat::Resp3 | ReplyFormat::Json);
            reply.array(call.args.len() - options.first_item);
            for outcome in items.map(|it| add(&mut editor, it)) {
                match has_booleans && !only_new {
                    true => reply.boolean(outcome.is_ok()),
                    false => reply.int(outcome.map_or(-1, i64::from)),
                }
            }
        }
    }
    Ok(editor.finish())
}

/// The number of an item's fingerprints in its buckets. As in Redis, they count twice if both buckets are the same.
fn count(filter: Option<Filter<'_>>, item: &[u8]) -> usize {
    let Some((header, bytes)) = filter else {
        return 0;
    };
    let item = Item::of(item);
    let buckets = header.sub_filters().flat_map(|it| it.buckets_of(item));
    buckets
        .flat_map(|it| &bytes[it])
        .filter(|&&it| it == item.fingerprint)
        .count()
}

/// CF.INFO. The size has the overhead of Redis's structures.
fn info((header, bytes): Filter<'_>, reply: &mut Reply<'_>) {
    let size = 40 + 16 * header.count + (bytes.len() - FIRST_SLOT) as u64;
    let fields = [
        ("Size", size),
        ("Number of buckets", header.buckets),
        ("Number of filters", header.count),
        ("Number of items inserted", header.items),
        ("Number of items deleted", header.deletions),
        ("Bucket size", header.bucket_size.into()),
        ("Expansion rate", header.expansion.into()),
        ("Max iterations", header.iterations.into()),
    ];
    reply.map(fields.len());
    for (label, value) in fields {
        reply.simple(label);
        reply.int(value as i64);
    }
}

/// CF.SCANDUMP. As in Redis, an empty filter has no chunks.
fn scan((header, bytes): Filter<'_>, position: i64, reply: &mut Reply<'_>) {
    let rest = filters::rest_at(header.sub_filters().map(SubFilter::range), position);
    match (header.items, position, rest) {
        (1.., 0, _) => filters::reply_pair(1, Some(&bytes[..HEADER_BYTES]), reply),
        (1.., _, Some(rest)) => filters::reply_chunk(position, &bytes[rest], reply),
        _ => filters::reply_pair(0, None, reply),
    }
}
