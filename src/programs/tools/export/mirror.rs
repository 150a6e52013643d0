//! Makes a server equal to a running node or cluster, and with `--follow` keeps it so.
//!
//! ```text
//!   log of each shard ─▶ names of changed keys ─┬─▶ DUMP on the source ─▶ RESTORE or UNLINK on the target
//!   a pass: SCAN of the target and the source ──┘
//! ```
//!
//! The export copies the current value of a key, not the commands that have changed it. So every step can be repeated
//! after a lost connection, and the target needs none of the source's commands. The price: a changed collection is
//! copied completely. After the first pass, each round takes the target to a later [moment](super::moment).
//!
//! Invariant: a key differs only if it has changed since it was read, or if the current pass has yet to reach it.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use super::changes::Changes;
use super::definitions::Definitions;
use super::keeper::{Keeper, Round};
use super::layout::LayoutCopy;
use super::moment::Marks;
use super::replica::Replica;
use crate::tools::connection::Target;
use crate::tools::failure::Failure;
use crate::tools::options::Copying;
use crate::tools::output::{Progress, counted, progress_bar};
use crate::tools::transfer::data_id::DataId;
use crate::tools::transfer::guards;
use crate::tools::transfer::link::{Link, info_field};
use crate::tools::transfer::losses::Losses;
use crate::tools::transfer::reader::{self, Name, Scan};
use crate::tools::transfer::slots::Slots;
use crate::tools::transfer::verify::Verifier;
use crate::tools::transfer::writer::Writer;
use crate::tools::{Tool, interrupt_flag};
use crate::wire::rdb::write::libraries_payload;

/// Pause between two rounds, in which further changes of a key need no further copy.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
/// How often the lag is measured.
const REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a cut as a multiple of its duration, and its limit.
const REST_FACTOR: u32 = 10;
const REST_MAX: Duration = Duration::from_secs(15);
/// The pause between two rounds of a standby. Each is a change of its catalog.
const STANDBY_REST: Duration = Duration::from_millis(100);
/// How often a standby gets the later spreads of its source.
const LAYOUT_INTERVAL: Duration = Duration::from_secs(15);
const STANDBY_CAUGHT_UP: &str = "the target has all data, and follows the source";
const CAUGHT_UP: &str = "the target has all data. To move the application: stop it, press Ctrl-C here, wait for the end of \
    the export, and start the application with the address of the target";
const START_AGAIN: &str =
    "The export is incomplete. If the source is intact, start again with --replace.";
const LOST_KEYS: &str =
    "the target has restarted or has lost keys. Starting again with a copy of all keys";

/// Exports to the server of `target`. Returns whether nothing was left out.
pub(super) fn run(
    source: &Target<'_>,
    mut target: Link<'_>,
    copying: Copying,
) -> Result<bool, Failure> {
    let changes = Changes::new(source)?;
    let mut link = Link::open(source)?;
    link.add_nodes(changes.nodes.iter().cloned());
    link.require_data(changes.data_id.clone());
    // Old values would overwrite new ones.
    if is_same(&mut link, &mut target)? {
        return Err(Failure::error(
            "the target is the source itself, or a member of its cluster",
        ));
    }
    if copying.replace && !copying.force && !Slots::All.has_keys(&mut link)? {
        guards::refuse_emptying(&mut target, &Slots::All)?;
    }
    if !copying.replace {
        refuse_own_libraries(&mut link, &mut target)?;
    }
    let bar = progress_bar(None, "{spinner} {msg}");
    let mut mirror = Mirror::new(None, &changes, link, target, copying, &bar)?;
    let interrupt = interrupt_flag();
    let result = thread::scope(|scope| {
        let changes = &changes;
        scope.spawn(|| changes.collect_all());
        let result = mirror.follow(changes, &interrupt, copying.follow);
        changes.stop();
        result
    });
    bar.suspend(|| mirror.target.writer.tally.print("exported"))?;
    let result = result.and_then(|()| mirror.losses.finish(&mut mirror.target.writer.link));
    result.map_err(|failure| failure.followed_by(START_AGAIN))?;
    let mut is_complete = mirror.target.writer.tally.is_complete();
    if copying.verify {
        let mut verifier = Verifier::new(&mut mirror.target.writer.link, &bar);
        verifier.compare_server(&mut mirror.source, &Slots::All, &interrupt)?;
        is_complete &= verifier.finish()?;
    }
    bar.finish_and_clear();
    Ok(is_complete)
}

/// Fails if the target has a function library that the export would delete or change.
fn refuse_own_libraries(source: &mut Link<'_>, target: &mut Link<'_>) -> Result<(), Failure> {
    let exported = reader::libraries(source)?;
    let existing = reader::libraries(target)?;
    let Some(own) = existing.iter().find(|it| !exported.contains(it)) else {
        return Ok(());
    };
    // The first line of a library has its name.
    let own = String::from_utf8_lossy(own);
    let name = own.lines().next().unwrap_or_default();
    Err(Failure::error(format!(
        "the export would delete or change the function library '{name}' of the target; --replace allows that"
    )))
}

/// Keeps a standby equal to its source until a failure. The caller collects the `changes`.
pub(in crate::tools) fn keep<'t>(
    keeper: &'t dyn Keeper,
    changes: &Changes<'_>,
    mut source: Link<'_>,
    target: Link<'t>,
    allows_loss: bool,
) -> Result<Infallible, Failure> {
    // The gate of the link checks the positions, which must precede every change of the target.
    source.execute(0, "DBSIZE", &[])?;
    let copying = Copying {
        replace: true,
        follow: true,
        allows_loss,
        ..Copying::default()
    };
    let mut mirror = Mirror::new(
        Some(keeper),
        changes,
        source,
        target,
        copying,
        &ProgressBar::hidden(),
    )?;
    mirror.definitions = Definitions::of_standby(&mut mirror.target.writer.link)?;
    mirror.follow(changes, &AtomicBool::new(false), true)?;
    unreachable!("only an interrupt ends a mirror that follows")
}

/// Whether both are one node, or members of one cluster.
fn is_same(source: &mut Link<'_>, target: &mut Link<'_>) -> Result<bool, Failure> {
    let identity = |link: &mut Link<'_>| -> Result<_, Failure> {
        let run = info_field(&link.info()?, "run_id").map(str::to_owned);
        Ok((link.with_connection(DataId::read)?, run))
    };
    Ok(match (identity(source)?, identity(target)?) {
        ((Some(DataId::Cluster(one)), _), (Some(DataId::Cluster(other)), _)) => one == other,
        ((_, Some(one)), (_, Some(other))) => one == other,
        ((one, _), (other, _)) => one.is_some() && one == other,
    })
}

/// A pass over all keys: those that only the target has, and those of the source.
#[derive(Default)]
struct Pass {
    target: Scan,
    source: Scan,
}

struct Mirror<'s, 't> {
    source: Link<'s>,
    target: Replica<'t>,
    progress: Progress,
    losses: Losses,
    allows_loss: bool,
    /// Those of the current round, or why it has none.
    marks: Result<Marks, String>,
    /// The earliest beginning of the next round.
    next_round: Instant,
    /// Whether no key was read since the last round. The earlier values then form a state of the source.
    is_quiet: bool,
    pass: Option<Pass>,
    /// The function libraries that were copied last.
    libraries: Option<Vec<Vec<u8>>>,
    definitions: Definitions,
    layout: LayoutCopy,
    layout_copied_at: Instant,
}

impl<'s, 't> Mirror<'s, 't> {
    /// Prepares the target for the first key.
    fn new(
        keeper: Option<&'t dyn Keeper>,
        changes: &Changes<'_>,
        mut source: Link<'s>,
        mut target: Link<'t>,
        copying: Copying,
        bar: &ProgressBar,
    ) -> Result<Self, Failure> {
        let mut layout = LayoutCopy::default();
        if copying.follow && changes.needs_cuts() {
            let is_empty = !Slots::All.has_keys(&mut target)?;
            if is_empty || keeper.is_some() {
                layout.update(&mut source, &mut target, is_empty);
            }
        }
        Ok(Mirror {
            source,
            losses: Losses::begin(&mut target, copying.allows_loss)?,
            allows_loss: copying.allows_loss,
            target: Replica::new(Writer::new(target, copying, bar), keeper),
            progress: Progress::new(keeper.map_or(Tool::Export, |_| Tool::Standby), bar),
            marks: Ok(Marks::default()),
            next_round: Instant::now(),
            is_quiet: false,
            pass: None,
            libraries: None,
            definitions: Definitions::default(),
            layout,
            layout_copied_at: Instant::now(),
        })
    }

    /// Copies until the target has all writes before Ctrl-C; without `follows`, those before the end of the first pass.
    fn follow(
        &mut self,
        changes: &Changes<'_>,
        interrupt: &AtomicBool,
        follows: bool,
    ) -> Result<(), Failure> {
        let (mut has_started, mut has_caught_up, mut is_ending) = (false, false, false);
        let mut is_announced = false;
        let caught_up = self.target.keeper.map_or(CAUGHT_UP, |_| STANDBY_CAUGHT_UP);
        // When the unconfirmed request was made, and the last one that the target has reached.
        let (mut requested, mut reached) = (Some(Instant::now()), Instant::now());
        changes.request();
        loop {
            let (changed, is_confirmed) = changes.take()?;
            if changed.is_all {
                self.begin_pass(true);
            }
            // A pass is complete only if every shard is followed before it begins.
            has_started |= is_confirmed;
            self.definitions.is_stale |= changed.has_definitions;
            if has_started {
                // Also during a pass: a withdrawn password must not wait for the copy of all keys.
                self.copy_catalog(false)?;
                self.definitions.copy(
                    self.target.keeper,
                    &mut self.source,
                    &mut self.target.writer,
                )?;
            }
            let count = changed.keys.len() as u64;
            self.updating(|it| it.copy(&Vec::from_iter(changed.keys)))?;
            let mut is_due = false;
            if has_started && self.pass.is_some() {
                self.advance()?;
                is_due = self.pass.is_none();
            } else if is_confirmed && requested.is_some() && self.has_target_lost_keys()? {
                is_announced = false;
                self.begin_pass(false);
            } else if let Some(since) = requested.take_if(|_| is_confirmed) {
                is_due = !self.updating(|it| it.end_round(changes))?;
                if !is_due {
                    self.copy_libraries(changes)?;
                    self.copy_catalog(true)?;
                    if is_ending || !follows {
                        return Ok(());
                    }
                    reached = since;
                    self.report_round(changes, since)?;
                    if self.target.writer.tally.has_all_keys()
                        && !std::mem::replace(&mut is_announced, true)
                    {
                        has_caught_up = true;
                        self.progress.print(caught_up);
                    }
                }
            } else {
                thread::sleep(ROUND_PAUSE);
            }
            if interrupt.swap(false, Ordering::Relaxed) {
                if is_ending || !has_caught_up {
                    return Err(Failure::error("interrupted before the last writes"));
                }
                (is_ending, is_due) = (true, true);
            }
            // Clients wait during a cut.
            let is_early = self.target.is_holding() && !changes.needs_cuts();
            if is_due || requested.is_none() && (is_early || reached.elapsed() >= REQUEST_INTERVAL)
            {
                requested = Some(self.begin_round(changes));
            }
            self.show(count, reached.elapsed().as_secs() + 1);
        }
    }

    /// A standby has all writes before `begun`.
    fn report_round(&mut self, changes: &Changes<'_>, begun: Instant) -> Result<(), Failure> {
        let Some(keeper) = self.target.keeper else {
            return Ok(());
        };
        if !self.allows_loss {
            // The writes of this round may have caused evictions.
            let checked = self.losses.check_evictions(&mut self.target.writer.link);
            self.note_evictions()?;
            checked?;
        }
        keeper.on_round(Round {
            begun,
            is_whole: self.target.is_whole(),
            has_indexes: self.target.writer.tally.is_complete(),
        })?;
        if changes.needs_cuts() && self.layout_copied_at.elapsed() >= LAYOUT_INTERVAL {
            self.layout
                .update(&mut self.source, &mut self.target.writer.link, false);
            self.layout_copied_at = Instant::now();
        }
        Ok(())
    }

    fn show(&mut self, changed: u64, lag_s: u64) {
        let tally = &self.target.writer.tally;
        let copied = counted(tally.written + tally.updated, "key");
        self.progress.show(match self.pass {
            Some(_) => format!("copying all keys: {copied} written"),
            None => {
                format!("{copied} written, {changed} in the last round, at most {lag_s} s behind")
            }
        });
    }

    /// Whether the target may lack keys that were copied.
    fn has_target_lost_keys(&mut self) -> Result<bool, Failure> {
        let has_restarted = self.losses.poll(&mut self.target.writer.link);
        self.note_evictions()?;
        let link = &mut self.target.writer.link;
        // A key that the target has rejected or may evict would be missing after each pass.
        let has_all = self.target.writer.tally.has_all_keys() && !self.allows_loss;
        let has_lost = has_restarted? || has_all && self.target.witnesses.is_one_missing(link)?;
        if has_lost {
            self.progress.print(LOST_KEYS);
        }
        Ok(has_lost)
    }

    /// Stores that a standby which has evicted keys has no state of the source any more.
    fn note_evictions(&self) -> Result<(), Failure> {
        match self.target.keeper {
            Some(keeper) if self.losses.has_evicted() && !self.allows_loss => {
                keeper.on_rejected();
                keeper.before_mixing()
            }
            _ => Ok(()),
        }
    }

    fn begin_pass(&mut self, is_intact: bool) {
        (self.pass, self.libraries) = (Some(Pass::default()), None);
        self.definitions.is_stale = true;
        self.definitions.may_be_lost |= !is_intact;
        self.target.reset(is_intact);
    }

    /// Sets the marks, and asks for the names of all keys that have changed before them. Returns the time.
    fn begin_round(&mut self, changes: &Changes<'_>) -> Instant {
        thread::sleep(self.next_round.saturating_duration_since(Instant::now()));
        let (now, marks) = (Instant::now(), self.marks.as_mut().map(std::mem::take));
        self.marks = marks
            .unwrap_or_default()
            .renew(changes)
            .map_err(|it| it.message(&"the source"));
        changes.request();
        now
    }

    /// Adds the keys that have changed after the marks. Returns whether the target has all writes before the round.
    fn end_round(&mut self, changes: &Changes<'_>) -> Result<bool, Failure> {
        if self.target.is_settled() {
            return Ok(true);
        }
        let marks = self.marks.as_mut().map_err(|reason| reason.clone());
        let begun = Instant::now();
        let values =
            marks.and_then(|it| it.values(changes).map_err(|it| it.message(&"the source")));
        if changes.needs_cuts() {
            self.next_round = Instant::now() + REST_MAX.min(REST_FACTOR * begun.elapsed());
        }
        if self.target.keeper.is_some() {
            self.next_round = self.next_round.max(Instant::now() + STANDBY_REST);
        }
        let is_quiet = std::mem::replace(&mut self.is_quiet, true);
        match values {
            Ok(values) => {
                self.target.put(values)?;
                self.target.commit()
            }
            Err(reason) => {
                self.marks = Ok(Marks::default());
                match is_quiet && self.target.keeper.is_some() {
                    true => self.target.commit(),
                    false => self.target.fail(&reason),
                }
            }
        }
    }

    /// Copies the next keys of the pass.
    fn advance(&mut self) -> Result<(), Failure> {
        let Some(pass) = &mut self.pass else {
            return Ok(());
        };
        self.is_quiet = false;
        let mut keys = None;
        if !self.target.deletes_first() {
            keys = pass.source.next(&mut self.source)?;
        }
        if keys.is_none() {
            keys = match pass.target.next(&mut self.target.writer.link)? {
                Some(keys) => Some(reader::absent(&mut self.source, keys)?),
                None => pass.source.next(&mut self.source)?,
            };
        }
        if keys.is_none() {
            self.pass = None;
        }
        reader::read(
            &mut self.source,
            &keys.unwrap_or_default(),
            &mut |keys, values| self.target.put_differing(keys, values),
        )?;
        self.report_unread_state();
        Ok(())
    }

    fn report_unread_state(&mut self) {
        for what in std::mem::take(&mut self.source.unread_state) {
            self.target.writer.lose_at_once(what);
        }
    }

    /// Counts the keys that `step` writes apart from those of the pass.
    fn updating<T>(&mut self, step: impl FnOnce(&mut Self) -> T) -> T {
        if self.target.holds_all() {
            return step(self);
        }
        let before = self.target.writer.tally.written;
        let result = step(self);
        let tally = &mut self.target.writer.tally;
        tally.updated += std::mem::replace(&mut tally.written, before) - before;
        result
    }

    fn copy(&mut self, keys: &[Name]) -> Result<(), Failure> {
        self.is_quiet &= keys.is_empty();
        reader::read(&mut self.source, keys, &mut |keys, values| {
            self.target.put(keys.iter().cloned().zip(values))
        })?;
        self.report_unread_state();
        Ok(())
    }

    fn copy_catalog(&mut self, ends_round: bool) -> Result<(), Failure> {
        let Some(keeper) = self.target.keeper else {
            return Ok(());
        };
        keeper.copy_catalog(&mut self.source, &mut self.target.writer.link, ends_round)
    }

    fn copy_libraries(&mut self, changes: &Changes<'_>) -> Result<(), Failure> {
        let libraries = reader::libraries(&mut self.source)?;
        if self.libraries.as_ref() != Some(&libraries)
            && reader::libraries(&mut self.target.writer.link)? != libraries
        {
            if let Some((keeper, mark)) = self.target.keeper.zip(changes.mark.as_ref()) {
                mark.on_catalog_change();
                keeper.before_writing(&mut std::iter::empty())?;
            }
            let payload = libraries_payload(libraries.iter().map(Vec::as_slice));
            self.target
                .writer
                .link
                .execute(0, "FUNCTION RESTORE", &[&payload, b"FLUSH"])?;
        }
        self.libraries = Some(libraries);
        Ok(())
    }
}
