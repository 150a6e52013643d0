//! Prefetching for pipelines.
//!
//! A command waits for memory several times in a row; sixteen commands can wait together. Before the next requests run,
//! they are parsed for their keys, and the memory that these need is fetched into the cache. Whether a request is valid
//! or allowed is decided when it runs.

use crate::command::spec::Keys;
use crate::command::table;
use crate::config::KEY_BYTES_MAX;
use crate::engine::keyspace::{Keyspace, Location};
use crate::store::memory::prefetch::Step;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::{Limits, Parser, Progress};

use super::Node;
use super::context::Context;
use super::peers::frames;

/// This number of keys fits into the processor's cache: parsing twice would only cost time.
const KEYS_IN_CACHE: usize = 10_000;
/// Keys that are prefetched together.
const KEYS_MAX: usize = 16;

/// Prefetches for the requests at the start of `input`, if the client's last command had keys. Returns the number of
/// bytes after which to call it again.
pub fn prefetch_requests(ctx: &mut Context<'_, '_, '_>, input: &[u8]) -> usize {
    let last = ctx.client().connection.last_command.map(table::spec);
    let Some(spec) = last.filter(|spec| spec.keys != Keys::NONE) else {
        return input.len();
    };
    let db = ctx.client().modes.db;
    let keyspace = &ctx.node.engine.keyspace;
    if keyspace.len() < KEYS_IN_CACHE {
        return input.len();
    }
    let limits = Limits::trusted(ctx.node.config.options.argument_bytes_max);
    let is_lenient = matches!(ctx.reply.format(), ReplyFormat::Line | ReplyFormat::Json);
    let mut parser = Parser::default();
    let mut locations = [None; KEYS_MAX];
    let (mut count, mut seen) = (0, 0);
    while count < KEYS_MAX
        && let Ok(Progress::Request { consumed }) = parser.next(&input[seen..], &limits, is_lenient)
    {
        let args = parser.args(&input[seen..]);
        let keys = spec.keys.positions(args).map(|at| args.at(at));
        let keys = keys.filter(|key| key.len() <= KEY_BYTES_MAX);
        for key in keys.take(KEYS_MAX - count) {
            locations[count] = Some(keyspace.locate(db, key));
            count += 1;
        }
        seen += consumed;
    }
    prefetch(keyspace, &locations);
    seen
}

/// Prefetches for the forwarded commands at the start of `frame`. Returns how many of its bytes are left when to call
/// it again.
pub fn prefetch_forwarded(node: &Node, frame: &[u8]) -> usize {
    let keyspace = &node.engine.keyspace;
    if keyspace.len() < KEYS_IN_CACHE {
        return 0;
    }

    let mut locations = [None; KEYS_MAX];
    let mut rest = frame;
    for location in &mut locations {
        match frames::skim(&mut rest) {
            Ok(Some((db, [_, key]))) if key.len() <= KEY_BYTES_MAX => {
                *location = Some(keyspace.locate(db, key));
            }
            Ok(_) => {}
            // The end of the frame, or a malformed one.
            Err(_) => break,
        }
    }
    prefetch(keyspace, &locations);
    rest.len()
}

fn prefetch(keyspace: &Keyspace, locations: &[Option<Location>]) {
    Step::take_all(&locations.iter().flatten(), |&location, step| {
        keyspace.prefetch(location, step)
    });
}
