//! The options of `marline unflush`.

use std::path::PathBuf;

use getopts::Matches;

use super::values::{keyrings, parsed, reject};
use crate::tools::history::time;
use crate::tools::unix_ms;

/// Which flush to undo.
#[derive(Debug)]
pub(in crate::tools) struct Unflush {
    /// Its time; `None`: it is the latest one.
    pub(in crate::tools) at_ms: Option<u64>,
    /// The flushes are only printed.
    pub(in crate::tools) only_lists: bool,
    /// Keys that the nodes evict, and indexes that they refuse, cause only a warning.
    pub(in crate::tools) allows_loss: bool,
    /// Keys return to their database numbers also after a `SWAPDB`.
    pub(in crate::tools) ignores_swaps: bool,
    /// Keyring files that open the backups of the nodes.
    pub(in crate::tools) keyrings: Vec<PathBuf>,
}

pub(super) fn parse(matches: &Matches) -> Result<Unflush, String> {
    let only_lists = matches.opt_present("list");
    if only_lists {
        reject(
            matches,
            "at allow-loss ignore-swaps",
            "cannot be combined with --list",
        )?;
    }
    Ok(Unflush {
        at_ms: parsed(matches, "at", "a time as --list prints it", |text| {
            time::parse(text, unix_ms().cast_unsigned()).ok()
        })?,
        only_lists,
        allows_loss: matches.opt_present("allow-loss"),
        ignores_swaps: matches.opt_present("ignore-swaps"),
        keyrings: keyrings(matches),
    })
}
