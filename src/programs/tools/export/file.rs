//! Writes an RDB file.
//!
//! A running node or cluster is first fetched as a backup, so that each shard is saved as of one moment. The file is
//! written under a temporary name, and renamed when it is durable. An existing file is never replaced.
//!
//! The definitions of search indexes go into a second file, as commands.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::Ordering;

use indicatif::ProgressBar;

use crate::command::modules::{json, suggestions};
use crate::config::shell::word;
use crate::tools::backup::{fetch, source};
use crate::tools::connection::Target;
use crate::tools::failure::ConnectionError;
use crate::tools::failure::Failure;
use crate::tools::import::source::Source;
use crate::tools::offline::open_keyrings;
use crate::tools::options::{Export, Options};
use crate::tools::output::{print_error, print_error_line, progress_bar};
use crate::tools::streams::{Output, is_standard, print_summary};
use crate::tools::transfer::indexes;
use crate::tools::transfer::writer::{REDUCED_STREAMS, Tally, foreign_suggestions, is_reduced};
use crate::tools::{Tool, interrupt_flag, unix_ms};
use crate::wire::rdb::Event;
use crate::wire::rdb::file::Encoder;
use crate::wire::rdb::index::Index;
use crate::wire::rdb::value::Value;
use crate::wire::rdb::write::Dialect;

const WRITE_BYTES: usize = 256 * 1024;
const FIELD_EXPIRY: &str = "hash fields with an expiry have no common format: Redis 7.4 and later load this file; \
    --format valkey writes one for Valkey 9";
const NEW_STREAMS: &str = "streams have idempotent producers or released entries: Redis 8.8 and later load this file; \
    --format redis7 and --format valkey leave that state out";
const SHORT_LENGTHS: &str = "servers store streams with a value of 16,378 or 2,097,146 bytes in two ways: Redis 8.8 \
    and later load this file; --format redis7 and --format valkey write one for other servers";
const PADDED_LENGTHS: &str = "streams have a value of 16,378 or 2,097,146 bytes, which Valkey 8.0.8 and 9.1.0 to 9.1.2 \
    and the first releases of Redis 8.8 and 8.10 misread in this file: export to those while they run";
const DOCUMENTS: &str = "JSON documents need Redis 8, or the JSON module of Redis Stack or Valkey";
const SUGGESTIONS: &str = "suggestions need Redis 8 or Redis Stack: Valkey does not load this file";
const FOREIGN_SUGGESTIONS: &str =
    "Redis drops or alters suggestions with the score 0, 256 characters or more, or emoji";
const FILTERS: &str =
    "filters and sketches need Redis 8 or Redis Stack: Valkey does not load this file";

/// The note about a value that not all servers load in this format.
fn version_note(value: &Value, dialect: Dialect) -> Option<&'static str> {
    match (value.outline(), dialect) {
        (Value::ExpiringHash(..), Dialect::Redis | Dialect::Redis7) => Some(FIELD_EXPIRY),
        (Value::Stream(stream), Dialect::Redis) if stream.needs_redis_8_8() => Some(NEW_STREAMS),
        (Value::Module(it), _) if it.name == json::TYPE.name => Some(DOCUMENTS),
        _ if value.has_foreign_suggestions() => Some(FOREIGN_SUGGESTIONS),
        (Value::Module(it), _) if it.name == suggestions::TYPE.name => Some(SUGGESTIONS),
        (Value::Module(_), _) => Some(FILTERS),
        _ => None,
    }
}

/// What a server that loads this format does not get of a value.
fn lost_state(key: &[u8], value: &Value, dialect: Dialect) -> Option<String> {
    match value.outline() {
        Value::Stream(stream) if is_reduced(stream, dialect) => Some(REDUCED_STREAMS.to_owned()),
        _ if value.has_foreign_suggestions() => Some(foreign_suggestions(key)),
        _ => None,
    }
}

/// Writes the file. Returns whether nothing was left out.
pub(super) fn run(
    options: &Options,
    export: &Export,
    path: &Path,
    dialect: Dialect,
    allows_loss: bool,
) -> Result<bool, Failure> {
    let output = Output::begin(path)?;
    let (interrupt, bar) = (
        interrupt_flag(),
        progress_bar(None, "{msg} {wide_bar} {percent}%, {eta}"),
    );
    let source = match &export.stored {
        Some(stored) => Source::open(stored, &bar)?,
        None => {
            let keyrings = open_keyrings(&export.keyrings).map_err(Failure::error)?;
            // It is never finished.
            let backup = Output::begin(path)?;
            let node = source::Source::find(&Target::new(options)?, None, &interrupt)?;
            fetch::fetch(&node, &backup, &[])?;
            let mut input = backup.written;
            input.name = format!("the backup of {options}");
            Source::of_file(input, keyrings, &bar)?
        }
    };
    let mut encoder = match dialect == Dialect::Redis && has_disputed_length(&source, &bar)? {
        true => Encoder::for_disputed_lengths(),
        false => Encoder::new(dialect),
    };
    let mut tally = Tally::default();
    let (now_ms, mut notes, mut indexes) = (unix_ms(), BTreeSet::new(), Vec::new());
    let mut lost = BTreeSet::new();
    let write_if_due = |encoder: &mut Encoder| -> Result<(), Failure> {
        if encoder.pending_bytes() >= WRITE_BYTES {
            output.write(&encoder.take())?;
        }
        match interrupt.load(Ordering::Relaxed) {
            true => Err(ConnectionError::Interrupted.into()),
            false => Ok(()),
        }
    };
    source.read(&bar, &mut |event| {
        match event {
            Event::Key(key) if key.expires_ms.is_some_and(|at| at <= now_ms) => tally.expired += 1,
            Event::Key(key) if key.value.is_empty_collection() => {}
            Event::Module(name) => _ = lost.insert(format!("data of module {name}")),
            Event::Key(key) => match &key.value {
                Value::Other(kind) => tally.skip_key(&bar, &key.name, kind),
                value => {
                    lost.extend(lost_state(&key.name, value, dialect));
                    notes.extend(version_note(value, dialect));
                    notes.extend(value.has_disputed_length().then_some(match dialect {
                        Dialect::Redis => SHORT_LENGTHS,
                        _ => PADDED_LENGTHS,
                    }));
                    if let Value::Long(long) = value {
                        let mut open = encoder.begin_long(&key, long);
                        for part in long.parts() {
                            encoder.part(&mut open, part.map_err(Failure::error)?);
                            write_if_due(&mut encoder)?;
                        }
                    } else {
                        encoder.key(&key);
                    }
                    tally.written += 1;
                }
            },
            Event::Index(index) => indexes.push(index),
            Event::UnknownIndexes(what) => _ = lost.insert(what),
            Event::Protection => _ = lost.insert("the protection of keys from eviction".to_owned()),
            Event::Library(code) => encoder.library(&code),
            Event::Skipped(what) => tally.skip(what.into_owned()),
        }
        write_if_due(&mut encoder)
    })?;
    output.write(&encoder.finish())?;
    write_indexes(path, &indexes)?;
    output.finish()?;
    for note in notes {
        print_error(Tool::Export, note);
    }
    for what in lost {
        tally.lose(&bar, allows_loss, what);
    }
    print_summary(path, &tally.summary("exported"));
    Ok(tally.is_complete())
}

/// Reads the whole source: such a value decides the version of the file, which precedes all keys.
fn has_disputed_length(source: &Source, bar: &ProgressBar) -> Result<bool, Failure> {
    let mut is_found = false;
    source.examine(bar, &mut |event| {
        is_found |= matches!(event, Event::Key(key) if key.value.has_disputed_length());
        Ok(())
    })?;
    Ok(is_found)
}

/// Writes the commands that create these indexes beside the dump at `path`; to stderr, if that is stdout.
fn write_indexes(path: &Path, all: &[Index]) -> Result<(), Failure> {
    if all.is_empty() {
        return Ok(());
    }
    let (mut text, mut db) = (Vec::new(), 0);
    for index in all {
        if std::mem::replace(&mut db, index.db) != index.db {
            text.extend(format!("SELECT {db}\n").bytes());
        }
        text.extend(indexes::script(index));
    }
    for option in &indexes::OWN_OPTIONS {
        let mut commands = all
            .iter()
            .filter(|it| !it.is_dictionary())
            .flat_map(|it| &it.commands);
        if commands.any(|it| option.removed_from(it).is_some()) {
            let advice = "for it, remove that option from the commands of the indexes";
            print_error(
                Tool::Export,
                &format!("Redis has no {}: {advice}", option.name),
            );
        }
    }
    let note = "the dump has no search indexes; create them with";
    if is_standard(path) {
        print_error(Tool::Export, &format!("{note} these commands:"));
        print_error_line(text.trim_ascii_end());
        return Ok(());
    }
    let mut name = path.as_os_str().to_owned();
    name.push(".indexes");
    let output = Output::begin(Path::new(&name))?;
    output.write(&text)?;
    output.finish()?;
    print_error(
        Tool::Export,
        &format!("{note}: redis-cli < {}", word(&name.to_string_lossy())),
    );
    Ok(())
}
