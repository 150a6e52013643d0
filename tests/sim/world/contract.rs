//! The errors, disconnects and silences that docs/reference/guarantees.md and balancer.md allow. Any other one on a
//! connection of [`World::open`] fails the run.
//!
//! | a client gets | allowed if |
//! |---|---|
//! | anything | its node or balancer has died |
//! | `LOADING` | its node was loading |
//! | `OOM`, `NOSPACE` | a node lacked memory or space |
//! | `IOERR` | a disk has failed a read, lost power in a call, or corrupted a file, while values were spilled |
//! | `TRYAGAIN` | its node was deposed, or the balancer lost an error that no leader keeps |
//! | `CLUSTERDOWN` | the command has waited for ten seconds, two nodes were lost, or its node is no member |
//! | the same, for a locked key | the cluster has had trouble just before |
//! | `UNKNOWN`, a disconnect | the same; its node was deposed; a write was repeated while a disk was full |
//! | errors that announce a disconnect | that disconnect is allowed |
//! | a disconnect while it blocks | also if a majority was lost |
//! | a disconnect by the balancer | also after a failover, if it blocks after a half-close |
//! | the same, after `CLUSTERDOWN` | a transaction was open, or its `EXEC` has got that error |
//! | no reply for [`PROGRESS_NS`] | more than a minority, or its own node, had trouble meanwhile |
//! | the same | it waits in a queue that moves: a command that was queued earlier has just got its result, or `OOM` |
//! | the same | the seed's small messages have let commits take more than a second |
//! | no reply at all | a forced move holds the clients of one of its keys; its time counts from the end of that |
//! | no reply for [`SILENCE_NS`] | its own node stood still, or a disk had trouble |
//! | the same | it waits in a queue that moves, its links work, and a node is at the limit of uncommitted bytes |
//! | the same | a command that was sent earlier has got a late result meanwhile, and there is trouble again |

use std::collections::{BTreeSet, VecDeque};

use marline::order::closing;
use marline::reactor::timer::Nanos;
use marline::testing::buggify::{self, Size};

use super::super::order::imitations;
use super::connection::Format;
use super::troubles::{BALANCER, Period, Trouble, Troubles};
use super::{Entrance, World};

const SECOND: Nanos = 1_000_000_000;
/// How long a command waits for a leader before it fails: ten seconds, by a clock that drifts.
const NO_LEADER_NS: Nanos = 9_700_000_000;
/// The same for the keys of other shards.
const NO_LOAN_NS: Nanos = NO_LEADER_NS - SECOND / 2;
/// How long a trouble has effects after its end: retransmissions, reconnects, elections.
const AFTERMATH_NS: Nanos = 5 * SECOND;
/// How long a node may reject writes after its disk has space again.
const SPACE_AFTERMATH_NS: Nanos = 10 * SECOND;
/// Longest time for a reply while a majority is healthy, including the aftermath of earlier troubles.
const PROGRESS_NS: Nanos = 9 * SECOND;
/// Longest time until an error: the lease on the catalog, a deposed leader and the search for the next one may each
/// time out. The balancer tries other nodes for ten more seconds.
const SILENCE_NS: Nanos = 27 * SECOND;

/// Whether a reply is one of the errors that precede a disconnect.
pub fn announces_disconnect(reply: &str) -> bool {
    let text = reply.strip_prefix('-');
    text == Some(closing::UNKNOWN.text) || text == Some(closing::NOT_EXECUTED.text)
}

/// The commands of all clients that have waited long for a result: when each was sent and answered.
#[derive(Default)]
pub(super) struct LateResults(Vec<(Nanos, Nanos)>);

impl LateResults {
    /// Whether a command that was sent by the time `sent_at` has been answered since another time.
    fn has_moved(&self, sent_at: Nanos, since: Nanos) -> bool {
        let recent = self.0.iter().rev();
        let mut recent = recent.take_while(|(_, answered_at)| *answered_at >= since);
        recent.any(|(earlier, _)| *earlier <= sent_at)
    }
}

/// A command without a reply.
struct Pending {
    sent_at: Nanos,
    /// Its words, each followed by a blank. Those of `EXEC` continue with the commands of its transaction.
    text: String,
}

impl Pending {
    fn is_blocking(&self) -> bool {
        ["BL", "BZ", "XREAD"]
            .iter()
            .any(|name| self.text.starts_with(name))
    }

    fn describe(&self) -> String {
        let beginning = format!("{:.24}", self.text);
        format!(
            "`{}` of {:.3} s",
            beginning.trim_end(),
            seconds(self.sent_at)
        )
    }
}

/// The state of a connection that is checked.
pub(super) struct Contract {
    /// The machine of its entrance.
    machine: usize,
    format: Format,
    /// Whether a shard has no majority without any one of its replicas.
    needs_all: bool,
    opened_at: Nanos,
    pending: VecDeque<Pending>,
    /// When the last reply arrived.
    answered_at: Nanos,
    /// When the last error arrived, and the last one after a wait for a leader.
    failed_at: Option<Nanos>,
    timed_out_at: Option<Nanos>,
    /// The commands since MULTI, if the client has sent no EXEC after it.
    transaction: Option<String>,
    /// When the last EXEC has got an error.
    exec_failed_at: Option<Nanos>,
    /// Whether the client has sent QUIT or closed its sending side.
    pub(super) has_ended: bool,
    /// Whether an error has announced the end of the connection, whose cause was checked then.
    is_closing: bool,
}

impl Contract {
    pub(super) fn new(entrance: Entrance, format: Format, needs_all: bool, now: Nanos) -> Contract {
        Contract {
            machine: entrance.machine(),
            format,
            needs_all,
            opened_at: now,
            pending: VecDeque::new(),
            answered_at: now,
            failed_at: None,
            timed_out_at: None,
            transaction: None,
            exec_failed_at: None,
            has_ended: false,
            is_closing: false,
        }
    }

    pub(super) fn on_sent(&mut self, command: &str, now: Nanos) {
        self.has_ended |= command == "QUIT";
        let mut text = format!("{command} ");
        match (command, &mut self.transaction) {
            ("MULTI", None) => self.transaction = Some(String::new()),
            ("EXEC", _) => text.extend(self.transaction.take()),
            (_, Some(queued)) => queued.push_str(&text),
            (_, None) => {}
        }
        self.pending.push_back(Pending { sent_at: now, text });
    }

    /// Checks a reply.
    pub(super) fn on_reply(
        &mut self,
        reply: &str,
        troubles: &Troubles,
        late: &mut LateResults,
        now: Nanos,
    ) {
        let Some(command) = self.pending.pop_front() else {
            panic!("{}: a reply without a command: {reply}", self.name());
        };
        self.answered_at = now;
        let is_imitation = command.text.starts_with(imitations::BEGINNING);
        let is_result = !reply.starts_with('-')
            || reply.as_bytes().get(1).is_some_and(u8::is_ascii_digit)
            || is_imitation && imitations::result(reply).is_some();
        // A write gets OOM when its turn has come, and never by a timeout.
        let had_turn = is_result || reply.starts_with("-OOM");
        if had_turn && now - command.sent_at > SECOND && !command.is_blocking() {
            late.0.push((command.sent_at, now));
        }
        if is_result || announces_disconnect(reply) {
            return;
        }
        let (machine, sent_at) = (self.machine, command.sent_at);
        let had = |trouble| troubles.any_since(sent_at, |it| it == trouble);
        // The report of a full follower may be late, and its withdrawal lost.
        let reported_at = sent_at.saturating_sub(AFTERMATH_NS);
        let lacks_memory =
            || troubles.any_since(reported_at, |it| matches!(it, Trouble::Memory(_)));
        let lacks_space = || has_lacked_space(troubles, sent_at);
        let had_loading = || troubles.any_since(sent_at, |it| matches!(it, Trouble::Unready(_)));
        let is_allowed = match reply.split(' ').next().unwrap_or_default() {
            _ if is_imitation && imitations::is_ambiguous(reply) => true,
            "-LOADING" => had(Trouble::Unready(machine)),
            "-OOM" => lacks_memory(),
            "-NOSPACE" => lacks_space(),
            "-IOERR" => troubles.any_since(0, |it| it == Trouble::Unreadable),
            "-EXECABORT" => self.failed_at.is_some() || lacks_memory() || lacks_space(),
            // Meant for the balancer: the command may have been executed.
            "-TRYAGAIN" if reply.contains("repeat the request") => false,
            "-TRYAGAIN" if reply.contains("later ones have run") => {
                machine == BALANCER && (lacks_memory() || lacks_space() || had_loading())
            }
            "-TRYAGAIN" => self.is_deposed(sent_at, troubles),
            // The ten seconds count from the beginning of the lock.
            "-CLUSTERDOWN" if reply.contains("a key is locked") => {
                let since = sent_at.saturating_sub(AFTERMATH_NS);
                troubles.any_since(since, |it| it != Trouble::SlowCommits)
            }
            "-CLUSTERDOWN"
                if reply.contains("keys of another shard") && now - sent_at >= NO_LOAN_NS =>
            {
                true
            }
            "-CLUSTERDOWN" => self.may_fail(sent_at, troubles, now),
            "-UNKNOWN" => {
                self.may_fail(sent_at, troubles, now)
                    || self.is_deposed(sent_at, troubles)
                    || self.is_repeated_without_space(sent_at, troubles)
            }
            // About the command or its keys: the client checks these.
            _ => true,
        };
        assert!(
            is_allowed,
            "{}: an error without a cause, for {}: {reply}",
            self.name(),
            command.describe()
        );
        self.failed_at = Some(now);
        if command.text.starts_with("EXEC ") {
            self.exec_failed_at = Some(now);
        }
        if now - sent_at >= NO_LEADER_NS
            || self.timed_out_at.is_some_and(|at| now <= at + SECOND / 5)
        {
            self.timed_out_at = Some(now);
        }
    }

    /// Before a reply that [announces a disconnect](announces_disconnect): checks the cause of that.
    pub(super) fn on_closing(&mut self, troubles: &Troubles, survives_loss: bool, now: Nanos) {
        self.on_closed(troubles, survives_loss, now);
        self.is_closing = true;
    }

    /// Checks the end of the connection. `survives_loss`: whether a majority remains if one node is lost.
    pub(super) fn on_closed(&self, troubles: &Troubles, survives_loss: bool, now: Nanos) {
        let first = self.pending.front();
        if self.is_closing || self.has_ended && first.is_none() || self.has_lost_entrance(troubles)
        {
            return;
        }
        let sent_at = first.map_or(now, |it| it.sent_at);
        let recently = sent_at.saturating_sub(AFTERMATH_NS);
        let is_blocked = self.pending.iter().any(Pending::is_blocking);
        let is_deposed = self.is_deposed(sent_at, troubles);
        let has_loss = self.losses(troubles, sent_at) > 0;
        // The node that this fault kills has no links until its end, even if it is started earlier.
        let lacks_names = troubles.any_since(sent_at, |it| it == Trouble::Names);
        let has_failover =
            has_loss || troubles.any_since(recently, |it| matches!(it, Trouble::Deposed(_)));
        let is_recent = |at: Option<Nanos>| at.is_some_and(|at| now <= at + SECOND / 5);
        let has_transaction = self.transaction.is_some() || is_recent(self.exec_failed_at);
        let is_allowed = first.is_some() && (is_deposed || self.may_fail(sent_at, troubles, now))
            || first.is_some() && self.is_repeated_without_space(sent_at, troubles)
            || troubles.any_since(recently, |it| it == Trouble::Unready(self.machine))
            || is_blocked && (has_loss || lacks_names) && !survives_loss
            // A blocking command that has to wait closes a half-closed connection.
            || is_blocked && self.has_ended && (has_failover || self.failed_at.is_some())
            // The balancer has found no node, and cannot keep the state of a transaction that it was repeating.
            || self.machine == BALANCER && has_transaction && is_recent(self.timed_out_at);
        assert!(
            is_allowed,
            "{}: a disconnect without a cause, with {} pending commands from {} on; blocking: {is_blocked}, ended: {}",
            self.name(),
            self.pending.len(),
            first.map_or_else(String::new, Pending::describe),
            self.has_ended
        );
    }

    /// Whether the process that has accepted the connection has died.
    pub(super) fn has_lost_entrance(&self, troubles: &Troubles) -> bool {
        troubles.any_since(self.opened_at, |it| it == Trouble::Down(self.machine))
    }

    /// Whether the node of the client may have been deposed.
    fn is_deposed(&self, since: Nanos, troubles: &Troubles) -> bool {
        troubles.any_since(since, |it| it == Trouble::Deposed(self.machine))
    }

    /// Whether a command may have been repeated while no majority could store its reply.
    fn is_repeated_without_space(&self, sent_at: Nanos, troubles: &Troubles) -> bool {
        has_lacked_space(troubles, sent_at)
            && (self.losses(troubles, sent_at) > 0
                || troubles.any_since(sent_at, |it| matches!(it, Trouble::Deposed(_))))
    }

    /// Whether a command may fail with `CLUSTERDOWN` or an unknown outcome.
    fn may_fail(&self, sent_at: Nanos, troubles: &Troubles, now: Nanos) -> bool {
        let is_long_down = |it: &Period| {
            matches!(it.trouble, Trouble::Down(node) if node != BALANCER)
                && now - it.from >= NO_LEADER_NS
        };
        let needs_all = self.needs_all || troubles.any_since(0, |it| it == Trouble::Wipe);
        now - sent_at >= NO_LEADER_NS
            // It may have joined the commands of another client, which have waited that long.
            || needs_all && troubles.since(sent_at).any(is_long_down)
            // The commands of a pipeline fail together, and so do those that follow within a tick.
            || self.timed_out_at.is_some_and(|at| sent_at <= at + SECOND / 5)
            || troubles.any_since(sent_at, |it| it == Trouble::Unready(self.machine))
            || self.losses(troubles, sent_at) >= 2
    }

    /// How often the entrance may have lost a node while it had a command; 2 if there is no limit.
    fn losses(&self, troubles: &Troubles, sent_at: Nanos) -> usize {
        let mut losses = BTreeSet::new();
        for period in troubles.since(sent_at.saturating_sub(AFTERMATH_NS)) {
            let lost = match period.trouble {
                Trouble::Flaky(_) | Trouble::SlowLinks => return 2,
                Trouble::Paused(machine) if machine == self.machine => return 2,
                // The connections that another trouble has closed cannot be opened again.
                Trouble::Names if !is_calm_around(troubles, period) => return 2,
                Trouble::Down(BALANCER) | Trouble::Paused(BALANCER) => continue,
                Trouble::Down(node) | Trouble::Paused(node) => node,
                Trouble::Link(BALANCER, _) if self.machine != BALANCER => continue,
                Trouble::Link(own, other) | Trouble::Link(other, own) if own == self.machine => {
                    other
                }
                // The balancer leaves a node that is cut off or no member.
                Trouble::Link(..) | Trouble::Unready(_) if self.machine == BALANCER => BALANCER,
                _ => continue,
            };
            losses.insert((period.from, lost));
        }
        losses.len()
    }

    /// Checks that the first pending command has not waited for too long.
    fn check_silence(&self, world: &World) {
        let (troubles, now) = (&world.troubles, world.net.now());
        let Some(first) = self.pending.front() else {
            return;
        };
        let since = first.sent_at.max(self.answered_at);
        if now - since < PROGRESS_NS {
            return;
        }
        let since = since.max(world.delays.held_until(&first.text));
        if now - since < PROGRESS_NS || self.has_lost_entrance(troubles) {
            return;
        }
        let (name, at) = (self.name(), first.describe());
        // A unit across shards, and the command after it, are queued only after the reply before them.
        let queued_at = if world.plan.has_loans {
            since
        } else {
            first.sent_at
        };
        // A trouble may have kept it from reaching the queue.
        let delays = troubles.since(since).map(|it| it.until);
        let delays = delays.filter(|&until| {
            until < now - PROGRESS_NS
                && !is_healthy(troubles, self.machine, world.survives_loss, until)
        });
        let queued_at = delays.fold(queued_at, |at, until| at.max(until + AFTERMATH_NS));
        let is_moving = (world.late_results).has_moved(queued_at, now - PROGRESS_NS / 2);
        // At the limit of uncommitted bytes, writes wait without a timeout, and so do the commands after them.
        let is_overloaded = || {
            let limit = buggify::size(Size::Uncommitted, usize::MAX);
            let mut nodes = world.nodes().filter_map(|it| world.node(it));
            nodes.any(|it| it.engine.uncommitted_bytes() > limit)
        };
        // Their order is random then, so later ones show the progress too.
        let is_passed =
            is_overloaded() && (world.late_results).has_moved(now, now - PROGRESS_NS / 2);
        assert!(
            !is_healthy(
                troubles,
                self.machine,
                world.survives_loss,
                now - PROGRESS_NS
            ) || is_moving
                || is_passed,
            "{name}: no reply to {at}, although a majority is healthy"
        );
        let delays = |trouble| match trouble {
            Trouble::Paused(machine) => machine == self.machine,
            _ => matches!(trouble, Trouble::Disk(_) | Trouble::Space(_)),
        };
        let longest = SILENCE_NS + NO_LEADER_NS * u64::from(self.machine == BALANCER);
        let cuts_off = |trouble| matches!(trouble, Trouble::Link(one, other) if [one, other].contains(&self.machine));
        // Each outage of less than ten seconds is a pause, however many follow each other.
        let has_resumed = (world.late_results)
            .has_moved(first.sent_at, now.saturating_sub(longest))
            && !is_healthy(
                troubles,
                self.machine,
                world.survives_loss,
                now - PROGRESS_NS,
            );
        assert!(
            first.is_blocking()
                || has_resumed
                || now - since < longest
                || is_moving && is_overloaded() && !troubles.any_since(now, cuts_off)
                || troubles.any_since(now - longest, delays),
            "{name}: neither a reply nor an error for {at}"
        );
    }

    fn name(&self) -> String {
        match self.machine {
            BALANCER => format!("a client of the balancer ({:?})", self.format),
            node => format!("a client of node {node} ({:?})", self.format),
        }
    }
}

/// Whether a command may have met a full disk, or a node that still took one for full.
fn has_lacked_space(troubles: &Troubles, sent_at: Nanos) -> bool {
    let since = sent_at.saturating_sub(SPACE_AFTERMATH_NS);
    troubles.any_since(since, |it| matches!(it, Trouble::Space(_)))
}

/// Whether at most one node other than `machine` has failed since a time, and nothing else.
fn is_healthy(troubles: &Troubles, machine: usize, survives_loss: bool, since: Nanos) -> bool {
    // Without a name server, connections that an earlier trouble has closed are not opened again.
    let names = troubles
        .since(since)
        .find(|it| it.trouble == Trouble::Names);
    let since = names.map_or(since, |it| since.min(it.from.saturating_sub(AFTERMATH_NS)));
    let mut failed = BTreeSet::new();
    for period in troubles.since(since) {
        match period.trouble {
            Trouble::Down(BALANCER) | Trouble::Paused(BALANCER) | Trouble::Link(BALANCER, _)
                if machine != BALANCER => {}
            Trouble::Down(it) | Trouble::Paused(it) | Trouble::Unready(it) => {
                failed.insert(it);
            }
            Trouble::Flaky(_)
            | Trouble::SlowLinks
            | Trouble::SlowCommits
            | Trouble::Link(..)
            | Trouble::Disk(_)
            | Trouble::Space(_) => {
                return false;
            }
            Trouble::Memory(_)
            | Trouble::Deposed(_)
            | Trouble::PowerFailure
            | Trouble::Wipe
            | Trouble::Unreadable
            | Trouble::Names => {}
        }
    }
    failed.len() <= usize::from(survives_loss) && !failed.contains(&machine)
}

/// Whether no trouble has closed connections just before a period or during it, other than one that began with it.
fn is_calm_around(troubles: &Troubles, period: &Period) -> bool {
    let recent = troubles.since(period.from.saturating_sub(AFTERMATH_NS));
    let is_other = |it: &&Period| it.from != period.from && it.from < period.until;
    !recent.filter(is_other).any(|it| {
        matches!(
            it.trouble,
            Trouble::Down(_)
                | Trouble::Paused(_)
                | Trouble::Flaky(_)
                | Trouble::SlowLinks
                | Trouble::Link(..)
        )
    })
}

fn seconds(time: Nanos) -> f64 {
    time as f64 / 1e9
}

impl World {
    /// Checks that no client has waited for too long.
    pub fn check_silences(&mut self) {
        self.observe_delays();
        let open = self.connections.values().filter(|it| !it.is_closed);
        for contract in open.filter_map(|it| it.contract.as_ref()) {
            contract.check_silence(self);
        }
    }
}
