//! Spreads the prefixes in a target cluster that the source spreads. In one shard, their keys may not fit its nodes.
//!
//! A target keeps its further shards, and the prefixes that only it spreads: its operator has chosen them.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use crate::compact::CollectMap;
use crate::config::shell::quoted;
use crate::tools::failure::Failure;
use crate::tools::members;
use crate::tools::output::{print_error_line, print_warning};
use crate::tools::spread::report;
use crate::tools::transfer::link::{Link, RETRY_PAUSE, info_field};

/// Time in which a cluster without keys completes a move.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);

/// The owners of the keys after all pending moves.
struct Layout {
    shards: u16,
    /// Whether each listed prefix is spread.
    prefixes: BTreeMap<Vec<u8>, bool>,
}

impl Layout {
    fn read(link: &mut Link<'_>) -> Result<Layout, Failure> {
        let map = link.with_connection(members::map)?;
        let rows = link.with_connection(|it| report::read(it, "CLUSTER RANGES"))?;
        let ranges = rows.iter().filter(|it| it.text("placement") != "pinned");
        Ok(Layout {
            shards: map.used_shards(),
            prefixes: ranges
                .map(|it| (it.prefix().to_vec(), it.text("placement") == "spread"))
                .collect_map(),
        })
    }

    fn spreads(&self, name: &[u8]) -> bool {
        let longest = self
            .prefixes
            .iter()
            .rfind(|(prefix, _)| name.starts_with(prefix));
        longest.is_some_and(|(_, &is_spread)| is_spread)
    }
}

/// Copies the layout of a source cluster with several shards.
#[derive(Default)]
pub(super) struct LayoutCopy {
    has_warned: bool,
}

impl LayoutCopy {
    /// Requests the moves that the target lacks, and waits for them if it `is_empty`. A failure is only a warning.
    pub(super) fn update(&mut self, source: &mut Link<'_>, target: &mut Link<'_>, is_empty: bool) {
        let id = target.target().cluster().expected().id();
        if id.is_some_and(|it| !it.is_standalone())
            && let Err(Failure::Exit(_, reason)) = copy(source, target, is_empty)
            && !std::mem::replace(&mut self.has_warned, true)
        {
            print_warning(&format!(
                "cannot copy the layout of the source: {reason}. The target may run out of memory unless you spread \
                 the same prefixes there, with marline spread"
            ));
        }
    }
}

fn copy(source: &mut Link<'_>, target: &mut Link<'_>, is_empty: bool) -> Result<(), Failure> {
    let wanted = Layout::read(source)?;
    if !wanted.prefixes.values().any(|&it| it) || !is_empty && has_moves(target)? {
        return Ok(());
    }
    let mut found = Layout::read(target)?;
    if found.shards < wanted.shards {
        request(
            target,
            "CLUSTER RESHARD",
            wanted.shards.to_string().as_bytes(),
            is_empty,
        )?;
    }
    // Shorter prefixes come first, because GATHER includes longer ones.
    for (prefix, &is_spread) in &wanted.prefixes {
        if found.spreads(prefix) == is_spread || prefix.is_empty() && !is_spread {
            continue;
        }
        if is_spread {
            request(target, "CLUSTER SPREAD", prefix, is_empty)?;
            print_error_line(format!("spread {} in the target", quoted(prefix)).as_bytes());
        } else {
            request(target, "CLUSTER GATHER", prefix, is_empty)?;
            found.prefixes.retain(|it, _| !it.starts_with(prefix));
        }
        found.prefixes.insert(prefix.clone(), is_spread);
    }
    Ok(())
}

fn request(
    target: &mut Link<'_>,
    command: &'static str,
    argument: &[u8],
    waits: bool,
) -> Result<(), Failure> {
    // The transactions of the export itself cross shards.
    target.execute(0, command, &[argument, b"FORCE"])?;
    let begun = Instant::now();
    while waits && has_moves(target)? {
        if begun.elapsed() > MOVE_TIMEOUT {
            return Err(Failure::error(format!("{command} does not end")));
        }
        thread::sleep(RETRY_PAUSE);
    }
    Ok(())
}

fn has_moves(target: &mut Link<'_>) -> Result<bool, Failure> {
    let info = target.execute(0, "CLUSTER INFO", &[])?;
    Ok(info_field(info.text().unwrap_or_default(), "marline_moves_pending") != Some("0"))
}
