//! `marline restore FILE --into HOST:PORT`: fills a running cluster, which may be larger than any of its nodes.
//!
//! ```text
//!   layout ─▶ a tenth of the keys ─▶ the replicas settle ─▶ the other keys ─▶ tables, settings and users
//! ```
//!
//! A cluster places its replicas by the size of `main` relative to the other shards. A backup has one shard after the
//! other, so a second reader supplies the keys of `main` in proportion: the placement is right from the first tenth on.

use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use super::catalog::CatalogImport;
use super::source::{Handler, Source};
use crate::command::layout::Layout;
use crate::command::ranges::{MAIN, Ranges, SHARDS_MAX};
use crate::config::shell::quoted;
use crate::directory::backup::Backup;
use crate::disk::encryption::Keyring;
use crate::tools::connection::Target;
use crate::tools::exit_code;
use crate::tools::failure::Failure;
use crate::tools::options::{Copying, Options};
use crate::tools::output::{print_report, print_warning, progress_bar};
use crate::tools::streams::Input;
use crate::tools::transfer::guards;
use crate::tools::transfer::link::{Link, info_field};
use crate::tools::transfer::losses::Losses;
use crate::tools::transfer::slots::Slots;
use crate::tools::transfer::writer::Writer;
use crate::topology::map::Map;
use crate::wire::decode::Value;
use crate::wire::rdb::Event;

/// Time between two queries of the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time in which a cluster without keys completes a move.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);
/// The placement is final if the map stays the same for this time: the shards are weighed every five seconds.
const SETTLED_AFTER: Duration = Duration::from_secs(7);
/// Keys of `main` that are read ahead.
const AHEAD_KEYS: usize = 16;

/// A verified backup, and how it is restored.
pub(in crate::tools) struct Restore {
    pub(in crate::tools) input: Input,
    pub(in crate::tools) keyrings: Vec<Arc<Keyring>>,
    pub(in crate::tools) backup: Backup,
    /// The keys and function libraries of the target are deleted first.
    pub(in crate::tools) is_forced: bool,
    /// Keys that the target evicts cause only a warning.
    pub(in crate::tools) allows_loss: bool,
}

impl Restore {
    /// Restores the backup. The exit code is 1 if the target lacks any of it afterwards, except expired keys.
    pub(in crate::tools) fn run(&self, options: &Options) -> Result<i32, Failure> {
        let (target, bar) = (
            Target::new(options)?,
            progress_bar(None, "{msg} {wide_bar} {percent}%, {eta}"),
        );
        let copying = Copying {
            replace: true,
            allows_loss: self.allows_loss,
            ..Copying::default()
        };
        let mut writer = Writer::new(Link::open(&target)?, copying, &bar);
        let map = self.check_target(&mut writer.link)?;
        // This may refuse the target, which must still have its keys then.
        let mut losses = Losses::begin(&mut writer.link, self.allows_loss)?;
        let can_move = |it: &Map| it.shards <= SHARDS_MAX;
        let ranges = self
            .spread_ranges()
            .filter(|_| map.as_ref().is_some_and(can_move));
        if self.is_forced {
            if let Some(ranges) = &ranges {
                check_moves(&mut writer.link, ranges)?;
            }
            writer.delete_libraries()?;
            writer.link.execute(0, "FLUSHALL", &[])?;
        }
        let catalog = CatalogImport::begin(&mut writer.link, &self.backup.catalog, true)?;
        catalog.enable_tiering(&mut writer.link)?;
        if let Some(ranges) = &ranges {
            set_ranges(&mut writer.link, ranges).map_err(|failure| match self.is_forced {
                true => failure
                    .followed_by("The keys of the target were deleted, and none was restored"),
                false => failure,
            })?;
        }
        let has_choice = map.is_some_and(|it| it.active_nodes().len() > it.replicas.into());
        let copied = match ranges.filter(|_| has_choice) {
            Some(ranges) => self.copy_evenly(&ranges, &mut writer, &bar),
            None => self.source().read(&bar, &mut |event| writer.handle(event)),
        };
        let copied = copied.and_then(|()| writer.flush());
        writer.tally.print("restored")?;
        copied.map_err(|failure| {
            failure.followed_by("The restore is incomplete: repeat it with --force")
        })?;
        losses.check(&mut writer.link)?;
        losses.finish(&mut writer.link)?;
        let has_catalog = catalog.is_empty() || catalog.finish(&mut Link::open(&target)?, false)?;
        Ok(exit_code(has_catalog && writer.tally.is_complete()))
    }

    fn source(&self) -> Source {
        Source::of_backup(self.input.clone(), self.keyrings.clone(), &self.backup)
    }

    /// Returns the map of the target, unless that is a standalone node.
    fn check_target(&self, link: &mut Link<'_>) -> Result<Option<Map>, Failure> {
        guards::refuse_standby(link)?;
        let (info, address) = (link.info()?, link.target().to_string());
        let refusal = |reason: &str| {
            Err(Failure::error(format!(
                "{address} {reason}; nothing was changed"
            )))
        };
        if info_field(&info, "redis_version").is_some()
            && info_field(&info, "marline_version").is_none()
        {
            return refusal("is not Marline: use marline export for other servers");
        } else if !self.is_forced && Slots::All.has_keys(link)? {
            return refusal("has keys: --force deletes them first, and marline import keeps them");
        }
        map_of(link)
    }

    /// The owners of the keys after all moves that the backup has; `None` if all keys are in `main`.
    fn spread_ranges(&self) -> Option<Ranges> {
        let layouts = self.backup.layouts.values();
        let ranges = match layouts.max_by_key(|it| it.boundary.version) {
            Some(layout) => layout.goal(),
            None => Layout::first(self.backup.shards.min(SHARDS_MAX)).goal(),
        };
        (ranges.slots.shards > 1 && ranges.prefixes.values().any(|&it| it)).then_some(ranges)
    }

    /// Writes all keys, and waits after the first tenth until the replicas have settled.
    fn copy_evenly(
        &self,
        ranges: &Ranges,
        writer: &mut Writer<'_>,
        bar: &ProgressBar,
    ) -> Result<(), Failure> {
        let (tenth, mut count) = (self.backup.keys().div_ceil(10), 0);
        self.read_evenly(ranges, bar, &mut |event| {
            let is_key = matches!(event, Event::Key(_));
            count += u64::from(is_key);
            writer.handle(event)?;
            if is_key && count == tenth {
                writer.flush()?;
                wait_for_placement(&mut writer.link)?;
            }
            Ok(())
        })
    }

    /// Passes all keys to `handle`, those of `main` evenly among the others.
    fn read_evenly(
        &self,
        ranges: &Ranges,
        bar: &ProgressBar,
        handle: Handler<'_>,
    ) -> Result<(), Failure> {
        let is_of_main =
            |event: &Event| matches!(event, Event::Key(key) if ranges.owner(&key.name) == MAIN);
        let of_main: u64 = self
            .backup
            .parts()
            .filter(|it| it.shard == MAIN)
            .map(|it| it.keys)
            .sum();
        let (of_others, second) = (self.backup.keys() - of_main, self.source());
        thread::scope(|scope| {
            let (sender, receiver) = sync_channel(AHEAD_KEYS);
            let reader = scope.spawn(move || {
                second.read(
                    &ProgressBar::hidden(),
                    &mut |event| match is_of_main(&event) {
                        true => sender
                            .send(event)
                            .map_err(|_| Failure::error("the restore has ended")),
                        false => Ok(()),
                    },
                )
            });
            let mut credit = 0;
            self.source().read(bar, &mut |event| {
                if is_of_main(&event) {
                    return Ok(());
                }
                credit += of_main * u64::from(matches!(event, Event::Key(_)));
                let due = credit.checked_div(of_others).unwrap_or(0);
                credit -= due * of_others;
                handle(event)?;
                receiver
                    .iter()
                    .take(due as usize)
                    .try_for_each(&mut *handle)
            })?;
            receiver.iter().try_for_each(&mut *handle)?;
            reader.join().expect("the reader does not panic")
        })
    }
}

/// The cluster map; `None` on a standalone node.
fn map_of(link: &mut Link<'_>) -> Result<Option<Map>, Failure> {
    match link.call(0, &[b"CLUSTER", b"MAP"])? {
        Value::Error(text) if text.starts_with(b"ERR") => Ok(None),
        Value::Error(text) => Err(Failure::error(String::from_utf8_lossy(&text))),
        reply => Map::decode(reply.text().unwrap_or_default().as_bytes())
            .map(Some)
            .map_err(Failure::error),
    }
}

/// Checks that the user may send the commands of [`set_ranges`]. The probes then get a syntax error.
fn check_moves(link: &mut Link<'_>, ranges: &Ranges) -> Result<(), Failure> {
    let gathers = ranges.prefixes.values().any(|&is_spread| !is_spread);
    for name in ["RESHARD", "SPREAD"]
        .into_iter()
        .chain(gathers.then_some("GATHER"))
    {
        let probe: [&[u8]; 4] = [b"CLUSTER", name.as_bytes(), b"", b"no option"];
        if let Value::Error(text) = link.call(0, &probe)?
            && text.starts_with(b"NOPERM")
        {
            let reason = String::from_utf8_lossy(&text);
            return Err(Failure::error(format!("{reason}; nothing was changed")));
        }
    }
    Ok(())
}

/// Gives a cluster without keys these ranges. Shorter prefixes come first, because `GATHER` includes longer ones.
fn set_ranges(link: &mut Link<'_>, ranges: &Ranges) -> Result<(), Failure> {
    let shards = ranges.slots.shards;
    run_move(link, "CLUSTER RESHARD", &[shards.to_string().as_bytes()])?;
    for (prefix, &is_spread) in &ranges.prefixes {
        if is_spread {
            run_move(link, "CLUSTER SPREAD", &[prefix, b"FORCE"])?;
            print_report(&format!(
                "spread {} in a cluster of {shards} shards\n",
                quoted(prefix)
            ));
        } else {
            run_move(link, "CLUSTER GATHER", &[prefix])?;
        }
    }
    Ok(())
}

fn run_move(link: &mut Link<'_>, command: &'static str, args: &[&[u8]]) -> Result<(), Failure> {
    link.execute(0, command, args)?;
    let begun = Instant::now();
    loop {
        let info = link.execute(0, "CLUSTER INFO", &[])?;
        if info_field(info.text().unwrap_or_default(), "marline_moves_pending") == Some("0") {
            return Ok(());
        } else if begun.elapsed() > MOVE_TIMEOUT {
            return Err(Failure::error(format!(
                "{command} does not end, and no key was restored: marline spread shows the reason"
            )));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until no replica has moved for [`SETTLED_AFTER`], or one has been moving for [`MOVE_TIMEOUT`].
fn wait_for_placement(link: &mut Link<'_>) -> Result<(), Failure> {
    print_report("waiting for the cluster to place its replicas\n");
    let (mut known, mut since) = (Vec::new(), Instant::now());
    while let Some(map) = map_of(link)? {
        let is_moving = map.placements.iter().any(|it| it.next.is_some());
        if map.placements != known {
            (known, since) = (map.placements, Instant::now());
        } else if is_moving && since.elapsed() > MOVE_TIMEOUT {
            print_warning("a replica is still being moved; the restore continues");
            break;
        } else if !is_moving && since.elapsed() > SETTLED_AFTER {
            break;
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
