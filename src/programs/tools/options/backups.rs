//! The options of `marline backup`.

use std::path::PathBuf;

use getopts::Matches;

use super::values::parsed;
use crate::config::table::parse_seconds;

/// Where backups are stored, and how often.
#[derive(Debug)]
pub(in crate::tools) struct Backups {
    /// The file; with `every_s` or `keep`, the directory.
    pub(in crate::tools) path: PathBuf,
    /// Keyring files that must open each backup.
    pub(in crate::tools) keyrings: Vec<PathBuf>,
    /// Seconds between two backups; `None`: there is one.
    pub(in crate::tools) every_s: Option<u32>,
    /// Number of backups to keep; `None`: all.
    pub(in crate::tools) keep: Option<usize>,
    /// Whether the backups without a mark are of the cluster that is saved.
    pub(in crate::tools) claims_unmarked: bool,
}

pub(super) fn parse(
    matches: &Matches,
    path: &str,
    keyrings: Vec<PathBuf>,
) -> Result<Backups, String> {
    let claims_unmarked = matches.opt_present("claim-unmarked");
    if claims_unmarked && !matches.opt_present("keep") {
        return Err("--claim-unmarked requires --keep".to_owned());
    }
    Ok(Backups {
        path: PathBuf::from(path),
        keyrings,
        every_s: parsed(matches, "every", "a time such as 30m, 6h or 1d", |text| {
            parse_seconds(text).filter(|&it| it > 0)
        })?,
        keep: parsed(matches, "keep", "a positive number of backups", |text| {
            text.parse().ok().filter(|&it| it > 0)
        })?,
        claims_unmarked,
    })
}
