//! Writes the keys of a Redis dump, a backup or a data directory into a server.
//!
//! The source is verified completely before anything is sent. Deliberately absent: standard input, which cannot be read
//! twice.

use std::path::Path;

use indicatif::ProgressBar;

use super::catalog::CatalogImport;
use super::marker;
use super::source::Source;
use crate::catalog::Catalog;
use crate::config::DATABASES;
use crate::directory::recover::lost_keys::LostKeys;
use crate::directory::recover::plan::Plan;
use crate::directory::recover::report;
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::offline::open_keyrings;
use crate::tools::options::{Copying, Import, Options};
use crate::tools::output::progress_bar;
use crate::tools::streams::Input;
use crate::tools::transfer::link::Link;
use crate::tools::transfer::losses::Losses;
use crate::tools::transfer::reader::{self, BATCH_BYTES, BATCH_KEYS, Stored};
use crate::tools::transfer::slots::Slots;
use crate::tools::transfer::verify::Verifier;
use crate::tools::transfer::writer::Writer;
use crate::tools::transfer::{conflicts, guards};
use crate::tools::{EXIT_ERROR, exit_code, unix_ms};
use crate::wire::rdb::value::Value;
use crate::wire::rdb::{Event, Key};

/// Imports a source. The exit code is 1 if any of its keys is not in the node afterwards, except expired ones.
pub(in crate::tools) fn run(
    options: &Options,
    import: &Import,
    copying: Copying,
) -> Result<i32, Failure> {
    let bar = progress_bar(None, "{msg} {wide_bar} {percent}%, {eta}");
    let lost = import.reports.as_deref().map(|it| lost_keys(it, import));
    let lost = lost.transpose().map_err(Failure::error)?;
    let mut source = Source::open(import, &bar)?;
    // Every node has the catalog, so a recovery does not lose it.
    if lost.is_some() && !import.has_catalog {
        source.catalog = Catalog::default();
    }
    source.only_lost = lost;
    let target = Target::new(options)?;
    let mut link = Link::open(&target)?;
    if !copying.force && !copying.keep_existing {
        guards::require_marline(&mut link)?;
    }
    // The steps of a recovery also apply to a standby. They give it only keys that it has had.
    if !copying.keep_existing && source.only_lost.is_none() {
        guards::refuse_standby(&mut link)?;
    } else if guards::is_standby(&mut link)? {
        // A standby accepts their writes by the name of the connection.
        link.fence()?;
    }
    if let Some(lost) = &source.only_lost {
        require_recovered(&mut link, lost.cluster)?;
    }
    let is_recovery = copying.keep_existing || source.only_lost.is_some();
    if !is_recovery && !copying.replace && !copying.force {
        marker::require_none(&mut link)?;
    }
    let catalog = CatalogImport::begin(&mut link, &source.catalog, import.has_catalog)?;
    if copying.refuses_conflicts {
        let checked = catalog.require_no_conflict(&mut link);
        let checked = checked.and_then(|()| require_no_conflict(&source, &mut link, &bar));
        checked.map_err(|it| it.followed_by("Nothing was changed."))?;
    }
    catalog.enable_tiering(&mut link)?;
    let has_keys = copy(&source, link, copying, "imported", &bar)?;
    let keeps_tables = copying.keep_existing || copying.refuses_conflicts;
    let has_catalog =
        catalog.is_empty() || catalog.finish(&mut Link::open(&target)?, keeps_tables)?;
    let is_complete = has_catalog && has_keys;
    Ok(exit_code(is_complete))
}

/// Fails if the import would overwrite a key or a function library with another value.
fn require_no_conflict(
    source: &Source,
    target: &mut Link<'_>,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    // The user may lack the permissions for these questions. Each key is compared again when it is written.
    let has_keys = unless_rejected(Slots::All.has_keys(target))?;
    let has_libraries = unless_rejected(reader::libraries(target).map(|it| !it.is_empty()))?;
    if !has_keys && !has_libraries {
        return Ok(());
    }
    let now_ms = unix_ms();
    let is_written = |key: &Key| {
        key.db < DATABASES.into()
            && key.expires_ms.is_none_or(|at_ms| at_ms > now_ms)
            && !matches!(key.value, Value::Other(_))
            && !key.value.is_empty_collection()
    };
    let mut keys = Vec::new();
    let mut bytes = 0;
    source.examine(bar, &mut |event| {
        match event {
            Event::Key(key) if is_written(&key) => {
                let (value, expires_ms) = (key.value, key.expires_ms);
                bytes += value.bytes();
                keys.push(((key.db as u8, key.name), Stored { value, expires_ms }));
            }
            Event::Library(code) if has_libraries => conflicts::check_library(target, &code)?,
            _ => {}
        }
        if keys.len() >= BATCH_KEYS || bytes >= BATCH_BYTES {
            conflicts::check_keys(target, &keys, false)?;
            keys.clear();
            bytes = 0;
        }
        Ok(())
    })?;
    conflicts::check_keys(target, &keys, false).map(drop)
}

/// The answer to a question; false if the server has replied with an error.
fn unless_rejected(answer: Result<bool, Failure>) -> Result<bool, Failure> {
    match answer {
        Err(Failure::Exit(EXIT_ERROR, _)) => Ok(false),
        answer => answer,
    }
}

/// The keys that the recovery with the reports in this file has lost.
fn lost_keys(reports: &Path, import: &Import) -> Result<LostKeys, String> {
    let input = Input::open(reports)?;
    let reports = report::read(
        &input.disk(),
        &input.name,
        &open_keyrings(&import.keyrings)?,
    )?;
    LostKeys::of(&Plan::of(reports)?)
}

/// Checks that the target is this cluster, or has replaced it. By other reports, intact shards would count as lost.
fn require_recovered(link: &mut Link<'_>, cluster: u64) -> Result<(), Failure> {
    let id = format!("{cluster:016x}");
    let details = link.call(0, &[b"CLUSTER", b"ID", b"DETAILS"])?;
    let mut facts = details
        .text()
        .unwrap_or_default()
        .lines()
        .filter_map(|it| it.split_once(' '));
    if facts.any(|(name, value)| matches!(name, "id" | "replaces") && value == id) {
        return Ok(());
    }
    Err(Failure::error(format!(
        "the target was not recovered with these reports, whose plan creates the cluster {id}; nothing was changed. \
         Concatenate all reports that marline recover --apply has used into one file"
    )))
}

/// Writes the keys of a source, and prints a summary that begins with `verb`. Returns whether nothing was left out.
pub(in crate::tools) fn copy(
    source: &Source,
    link: Link<'_>,
    copying: Copying,
    verb: &str,
    bar: &ProgressBar,
) -> Result<bool, Failure> {
    let mut writer = Writer::new(link, copying, bar);
    if copying.replace && !copying.force && !source.has_keys {
        guards::refuse_emptying(&mut writer.link, &Slots::All)?;
    }
    let mut losses = Losses::begin(&mut writer.link, copying.allows_loss)?;
    if copying.replace {
        writer.delete_libraries()?;
        writer.link.execute(0, "FLUSHALL", &[])?;
    }
    let read = source.read(bar, &mut |event| writer.handle(event));
    let result = read.and_then(|()| writer.flush());
    writer.tally.print(verb)?;
    result?;
    losses.check(&mut writer.link)?;
    losses.finish(&mut writer.link)?;
    let is_equal = !copying.verify || verify(source, &mut writer.link, copying, bar)?;
    Ok(is_equal && writer.tally.is_complete())
}

/// Reads the source again. Returns whether the target has all of it; other keys of the target are not searched.
fn verify(
    source: &Source,
    target: &mut Link<'_>,
    copying: Copying,
    bar: &ProgressBar,
) -> Result<bool, Failure> {
    let mut verifier = Verifier::new(target, bar);
    let (mut keys, mut values, mut libraries) = (Vec::new(), Vec::new(), Vec::new());
    let mut bytes = 0;
    source.read(bar, &mut |event| {
        match event {
            Event::Key(key) if key.db < DATABASES.into() => {
                let (value, expires_ms) = (key.value, key.expires_ms);
                bytes += value.bytes();
                keys.push((key.db as u8, key.name));
                values.push(Some(Stored { value, expires_ms }));
            }
            Event::Library(code) => libraries.push(code),
            Event::Key(_)
            | Event::Skipped(_)
            | Event::Module(_)
            | Event::Protection
            | Event::Index(_)
            | Event::UnknownIndexes(_) => {}
        }
        if keys.len() >= BATCH_KEYS || bytes >= BATCH_BYTES {
            bytes = 0;
            verifier.compare(&std::mem::take(&mut keys), &std::mem::take(&mut values))?;
        }
        Ok(())
    })?;
    verifier.compare(&keys, &values)?;
    if copying.replace || !libraries.is_empty() {
        verifier.compare_libraries(&libraries, copying.replace)?;
    }
    verifier.finish()
}
