//! A key that marks the target while an import follows its source.
//!
//! After an interrupted import, the target may have keys that the source has deleted since. Another snapshot would not
//! remove them, so the next import requires `--replace` if it finds the marker. A marker that
//! disappears shows that the target has lost data.
//!
//! An import without `--follow` into an empty target has a marker of another kind. It lets a repetition of that import
//! overwrite the keys, which may have changed on the source. It expires, because applications may use them later.
//!
//! The key is in the last database, which applications rarely use. A user without the permission for it gets no marker.

use std::fmt::Display;

use crate::config::DATABASES;
use crate::tools::EXIT_ERROR;
use crate::tools::failure::Failure;
use crate::tools::transfer::link::Link;
use crate::tools::transfer::losses;
use crate::tools::transfer::reader::Scan;
use crate::tools::transfer::slots::MARKER_PREFIX;
use crate::wire::decode::Value;

const DB: u8 = DATABASES - 1;
/// Precedes the address in the marker of an import that does not follow.
const OF_SNAPSHOT: &str = "snapshot:";
/// The life of such a marker: a day.
const SNAPSHOT_SECONDS: &[u8] = b"86400";

/// The addresses of the sources that an unfinished import has followed.
pub(in crate::tools) fn sources(target: &mut Link<'_>) -> Result<Vec<String>, Failure> {
    let mut all = names(target)?;
    all.retain(|it| !it.starts_with(OF_SNAPSHOT));
    Ok(all)
}

/// The keys of all markers, without their prefix.
fn names(target: &mut Link<'_>) -> Result<Vec<String>, Failure> {
    let (mut scan, mut sources) = (Scan::of_prefix(DB, MARKER_PREFIX), Vec::new());
    while let Some(keys) = scan.next(target)? {
        let address =
            |key: &[u8]| String::from_utf8_lossy(&key[MARKER_PREFIX.len()..]).into_owned();
        sources.extend(keys.iter().map(|(_, key)| address(key)));
    }
    Ok(sources)
}

/// Removes the markers of all sources, including masters that a cluster no longer has.
pub(super) fn remove_all(target: &mut Link<'_>) -> Result<(), Failure> {
    // A user without the permission for the database has no markers.
    for source in names(target).unwrap_or_default() {
        target.call(DB, &[b"DEL", format!("{MARKER_PREFIX}{source}").as_bytes()])?;
    }
    Ok(())
}

/// Fails if the target has the marker of an import that has followed its source.
pub(super) fn require_none(target: &mut Link<'_>) -> Result<(), Failure> {
    match first_source(target)? {
        Some(source) => Err(unfinished(&source)),
        None => Ok(()),
    }
}

/// The address in one such marker. A user without the permission for their database sees none.
pub(in crate::tools) fn first_source(target: &mut Link<'_>) -> Result<Option<String>, Failure> {
    match sources(target) {
        Err(Failure::Exit(EXIT_ERROR, _)) => Ok(None),
        sources => Ok(sources?.into_iter().next()),
    }
}

/// The failure of an import that finds the marker of `source`.
pub(super) fn unfinished(source: &dyn Display) -> Failure {
    Failure::error(format!(
        "an earlier import from {source} has not ended, and the target may have keys that were deleted since.\n\
         Start again with --replace, which deletes the keys of the target. To keep them, first run marline import \
         --finish. If that import is still running and has another source, --force adds this one to it."
    ))
}

/// The marker of one source.
pub(super) struct Marker {
    /// `None`: the user may not select its database.
    key: Option<Vec<u8>>,
    is_set: bool,
    allows_loss: bool,
}

impl Marker {
    pub(super) fn new(source: &dyn Display, target: &mut Link<'_>, allows_loss: bool) -> Marker {
        let key = format!("{MARKER_PREFIX}{source}").into_bytes();
        Marker {
            key: matches!(target.has_database(DB), Ok(true)).then_some(key),
            is_set: false,
            allows_loss,
        }
    }

    /// The marker of an import that does not follow this source.
    pub(super) fn of_snapshot(source: &dyn Display, target: &mut Link<'_>) -> Marker {
        Marker::new(&format!("{OF_SNAPSHOT}{source}"), target, true)
    }

    pub(super) fn exists(&self, target: &mut Link<'_>) -> Result<bool, Failure> {
        Ok(self.call(target, b"EXISTS", &[])? == Value::Int(1))
    }

    pub(super) fn set(&mut self, target: &mut Link<'_>) -> Result<(), Failure> {
        self.is_set = matches!(self.call(target, b"SET", &[b"1"])?, Value::Simple(_));
        Ok(())
    }

    /// Sets a marker [of a snapshot](Marker::of_snapshot).
    pub(super) fn set_for_a_day(&self, target: &mut Link<'_>) -> Result<(), Failure> {
        self.call(target, b"SET", &[b"1", b"EX", SNAPSHOT_SECONDS])
            .map(drop)
    }

    /// Fails if the marker was set and has disappeared.
    pub(super) fn check(&mut self, target: &mut Link<'_>) -> Result<(), Failure> {
        if self.is_set && self.call(target, b"EXISTS", &[])? == Value::Int(0) {
            let message =
                "the target has lost keys during the import: by a restart, a flush or eviction";
            losses::report(self.allows_loss, message)?;
            self.is_set = false;
        }
        Ok(())
    }

    pub(super) fn remove(&self, target: &mut Link<'_>) -> Result<(), Failure> {
        self.call(target, b"DEL", &[]).map(drop)
    }

    fn call(
        &self,
        target: &mut Link<'_>,
        command: &[u8],
        args: &[&[u8]],
    ) -> Result<Value, Failure> {
        let Some(key) = &self.key else {
            return Ok(Value::Nil);
        };
        target.call(DB, &[&[command, key], args].concat())
    }
}
