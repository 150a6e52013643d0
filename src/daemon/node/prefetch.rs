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
use crate::wire::request::{Limits, Parser, Progress, parse_short};

use super::context::Context;
use super::peers::frames;
use super::{Config, Engine};

/// This number of keys fits into the processor's cache: parsing twice would only cost time.
const KEYS_IN_CACHE: usize = 10_000;
/// Keys that are prefetched together.
pub const KEYS_MAX: usize = 16;

/// Prefetches for the requests at the start of `input`, if the client's last command was on keys. Returns the number
/// of bytes after which to call it again.
pub fn prefetch_requests(ctx: &mut Context<'_, '_, '_>, input: &[u8]) -> usize {
    let last = ctx.client().connection.last_command.map(table::spec);
    let Some(spec) = last.filter(|spec| spec.keys != Keys::NONE && !spec.is_script()) else {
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
    let (mut keys, mut seen) = (Gathered::new(keyspace), 0);
    for _ in 0..KEYS_MAX {
        let (rest, mut key) = (&input[seen..], 0..0);
        let keep_key = |number, range| {
            if number == 1 {
                key = range;
            }
        };
        if spec.keys == Keys::ONE
            && let Some(consumed) = parse_short(rest, &limits, keep_key)
        {
            keys.add(db, &rest[key]);
            seen += consumed;
        } else if keys.count < KEYS_MAX
            && let Ok(Progress::Request { consumed }) = parser.next(rest, &limits, is_lenient)
        {
            let args = parser.args(rest);
            spec.keys
                .positions(args)
                .take(KEYS_MAX)
                .for_each(|at| keys.add(db, args.at(at)));
            seen += consumed;
        } else {
            break;
        }
    }
    keys.prefetch();
    seen
}

/// Prefetches for the forwarded commands at the start of `frame`. Returns how many of its bytes are left when to call
/// it again.
pub fn prefetch_forwarded(engine: &Engine, frame: &[u8]) -> usize {
    let keyspace = &engine.keyspace;
    if keyspace.len() < KEYS_IN_CACHE {
        return 0;
    }
    let (mut keys, mut rest) = (Gathered::new(keyspace), frame);
    for _ in 0..KEYS_MAX {
        match frames::skim(&mut rest) {
            Ok(Some((db, [_, key]))) => keys.add(db, key),
            Ok(None) => {}
            // The end of the frame, or a malformed one.
            Err(_) => break,
        }
    }
    keys.prefetch();
    rest.len()
}

/// Prefetches for up to [`KEYS_MAX`] requests, if each has a key as its first argument.
pub fn prefetch_texts<'t>(
    engine: &Engine,
    config: &Config,
    db: u8,
    texts: impl ExactSizeIterator<Item = &'t [u8]>,
) {
    let keyspace = &engine.keyspace;
    if texts.len() < 2 || keyspace.len() < KEYS_IN_CACHE {
        return;
    }
    let limits = Limits::trusted(config.options.argument_bytes_max);
    let mut keys = Gathered::new(keyspace);
    for text in texts {
        parse_short(text, &limits, |number, range| {
            if number == 1 {
                keys.add(db, &text[range]);
            }
        });
    }
    keys.prefetch();
}

/// The keys that are prefetched together.
struct Gathered<'k> {
    keyspace: &'k Keyspace,
    locations: [Option<Location>; KEYS_MAX],
    count: usize,
}

impl<'k> Gathered<'k> {
    fn new(keyspace: &'k Keyspace) -> Self {
        Gathered {
            keyspace,
            locations: [None; KEYS_MAX],
            count: 0,
        }
    }

    /// Adds a key if there is space, unless it is the previous one: pipelines often concern one collection.
    #[inline]
    fn add(&mut self, db: u8, key: &[u8]) {
        if self.count < KEYS_MAX && key.len() <= KEY_BYTES_MAX {
            let location = Some(self.keyspace.locate(db, key));
            if self.locations[..self.count].last() != Some(&location) {
                self.locations[self.count] = location;
                self.count += 1;
            }
        }
    }

    fn prefetch(&self) {
        let locations = self.locations[..self.count].iter().flatten();
        Step::take_all(&locations, |&location, step| {
            self.keyspace.prefetch(location, step)
        });
    }
}
