//! `marline export`: writes the keys of a node, a cluster, a backup or a data directory into an RDB file or a server.
//!
//! - `file`: writes an RDB file.
//! - `mirror`: keeps a server equal to a running node or cluster, whose changed keys `changes` collects.
//! - `definitions`: copies its search indexes, and `layout` its spread prefixes.
//! - `position`, `mark`: detect that the source has lost entries of its log.
//! - `keeper`, `equality`: let `marline standby` use the mirror, and write only the keys that differ.
//! - `moment` and `replica`: let it copy whole transactions.
//! - `witnesses`: detects that another client has flushed that server.

pub(super) mod changes;
mod definitions;
mod equality;
mod file;
pub(super) mod keeper;
mod layout;
pub(super) mod mark;
pub(super) mod mirror;
mod moment;
pub(super) mod position;
pub(super) mod replica;
mod witnesses;

use super::connection::Target;
use super::exit_code;
use super::failure::Failure;
use super::import::source::Source;
use super::import::{importer, marker};
use super::options::{Copying, Destination, Export, Options};
use super::output::progress_bar;
use super::transfer::guards;
use super::transfer::link::Link;
use super::transfer::slots::Slots;

/// Exports. The exit code is 1 if anything was left out.
pub(super) fn run(options: &Options, export: &Export, copying: Copying) -> Result<i32, Failure> {
    if export.stored.is_none() {
        require_no_import(options)?;
    }
    let server = match &export.destination {
        Destination::File(path, dialect) => {
            return file::run(options, export, path, *dialect, copying.allows_loss).map(exit_code);
        }
        Destination::Server(server) => Target::new(server)?,
    };
    let link = Link::open(&server);
    let mut link =
        link.map_err(|error| Failure::Exit(error.exit_code(), error.message(&server)))?;
    guards::refuse_standby(&mut link)?;
    link.fence()?;
    if !copying.replace && Slots::All.has_keys(&mut link)? {
        let hint = "--replace overwrites them, and deletes those that the source does not have";
        return Err(Failure::error(format!("{server} has keys; {hint}")));
    }
    let Some(stored) = &export.stored else {
        return mirror::run(&Target::new(options)?, link, copying).map(exit_code);
    };
    let bar = progress_bar(None, "{msg} {wide_bar} {percent}%, {eta}");
    importer::copy(
        &Source::open(stored, &bar)?,
        link,
        copying,
        "exported",
        &bar,
    )
    .map(exit_code)
}

/// Fails if the keys of the source may have the postponed expiries of an import.
fn require_no_import(source: &Options) -> Result<(), Failure> {
    match marker::first_source(&mut Link::open(&Target::new(source)?)?)? {
        Some(server) => Err(Failure::error(format!(
            "the import from {server} into {source} has not ended, so keys may expire 1,115 years late. End it, or \
             run marline import --finish {source}"
        ))),
        None => Ok(()),
    }
}
