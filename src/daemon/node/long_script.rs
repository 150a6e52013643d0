//! A script that runs for long: what the node does meanwhile, and when the script is stopped.
//!
//! | after | |
//! |---|---|
//! | [`LONG_NANOS`] | other nodes receive `REPL BUSY kind id`, and can answer with the id to kill the script |
//! | `busy-reply-threshold` | clients are served: most commands get the error `BUSY`, and `SCRIPT KILL` works |
//! | `script-time-limit` | the script is stopped |
//!
//! Clients are served in nested turns of the reactor. The script's changes are in the store by then, so no command
//! that reads or changes a key may run. Links from other nodes are not read: Raft is never re-entered.

pub mod state;

use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::script::{Program, Scripts};

use super::peers::ScriptKind;
use super::{Node, Waiting};
use state::LongScript;

/// Run time from which a script is announced to other nodes, and the time between two announcements.
const LONG_NANOS: Nanos = 100_000_000;
/// Time between two nested turns.
const TURN_NANOS: Nanos = 2_000_000;
/// Checks after which a script is stopped if the clock stands still, as it does within a turn of a simulation.
const STANDSTILL_CHECKS_MAX: u32 = 100_000;

/// The error of a script that has reached a limit.
const TOO_LONG: &str = "ERR the script was stopped because it ran too long: nothing was changed";
/// The error of a script that was killed.
/// The error of a script that a client has killed.
pub const KILLED: &str = "ERR Script killed by user with SCRIPT KILL...";

/// Times one run of a script. Short scripts never reach a check, and read no clock.
pub struct ScriptTimer<'s> {
    scripts: &'s Scripts,
    program: &'s Program,
    /// The time of the first check.
    started: Option<Nanos>,
    /// The time of the last nested turn.
    served: Nanos,
    standstill_checks: u32,
}

impl<'s> ScriptTimer<'s> {
    /// The timer of a run that begins.
    pub fn new(scripts: &'s Scripts, program: &'s Program) -> Self {
        ScriptTimer {
            scripts,
            program,
            started: None,
            served: 0,
            standstill_checks: 0,
        }
    }

    /// Does what is due while the script runs. Returns whether it must stop.
    pub fn check(&mut self, node: &mut Node, net: &mut Net<'_, Node>) -> bool {
        let now = net.clock();
        let started = *self.started.get_or_insert(now);
        let elapsed = now - started;
        if elapsed == 0 {
            self.standstill_checks += 1;
            return self.standstill_checks > STANDSTILL_CHECKS_MAX;
        }
        if now - self.served.max(started) < TURN_NANOS {
            return false;
        }
        self.served = now;
        net.keep_alive();
        let options = node.config.options.busy;
        let limit = options.script_limit.as_nanos() as Nanos;
        let threshold = options.reply_threshold;
        let serves_clients = threshold.is_some_and(|it| u128::from(elapsed) >= it.as_nanos());
        if serves_clients || elapsed >= LONG_NANOS {
            publish(&mut node.waiting, self, started, serves_clients);
            announce(node, net, now);
            // The counts of those clients stand, also if the script is undone.
            node.metrics.end_run(now);
            let journal = std::mem::take(&mut node.metrics.stats.journal);
            if let Err(error) = net.run_nested_turn(node, is_served) {
                log::warn!("cannot serve clients during a script: {error}");
            }
            node.metrics.end_run(net.clock());
            node.metrics.stats.journal = journal;
        }
        elapsed >= limit || node.waiting.script.as_ref().is_some_and(|it| it.is_killed)
    }

    /// Ends the run. Returns the error for its client in case it was stopped.
    pub fn finish(self, node: &mut Node) -> &'static str {
        match node.waiting.script.take() {
            Some(script) if script.is_killed => KILLED,
            _ => TOO_LONG,
        }
    }
}

/// Makes the script visible to nested turns.
fn publish(waiting: &mut Waiting, timer: &ScriptTimer<'_>, started: Nanos, serves_clients: bool) {
    let (kind, name) = match timer.program {
        Program::Script(hash) => (ScriptKind::Script, hash),
        Program::Function(name) => (ScriptKind::Function, name),
    };
    let functions = &timer.scripts.functions;
    let script = waiting.script.get_or_insert_with(|| LongScript {
        started,
        kind,
        name: name.clone(),
        function_counts: [functions.libraries().len(), functions.usage().0],
        is_killed: false,
        serves_clients: false,
        announced: started,
    });
    if serves_clients && !script.serves_clients {
        script.serves_clients = true;
        let kind = kind.word();
        log::warn!(
            "{name} has run for longer than busy-reply-threshold: clients get BUSY; {kind} KILL stops it"
        );
    }
}

/// Sends the kind and the id of the script to the other nodes, if that is due.
fn announce(node: &mut Node, net: &mut Net<'_, Node>, now: Nanos) {
    let (Some(script), Some(peers)) = (&mut node.waiting.script, node.cluster.peers_mut()) else {
        return;
    };
    let is_in_time =
        now - script.started <= node.config.options.busy.keepalive_limit.as_nanos() as Nanos;
    if now - script.announced >= LONG_NANOS && is_in_time {
        script.announced = now;
        let line = format!("REPL BUSY {} {}", script.kind.word(), script.started);
        for (_, link) in peers.other_links() {
            link.send_line(net, &line);
        }
    }
}

/// Whether a nested turn serves a connection: a link that this node opened, whose responses are only queued, or a
/// client. HTTP clients, the SQL engine and clients with pending replies wait: they need further phases of a turn.
fn is_served(node: &Node, conn: ConnId) -> bool {
    let Some(client) = node.clients.get(conn) else {
        let mut links = node
            .cluster
            .peers()
            .into_iter()
            .flat_map(|peers| peers.links.iter());
        return links.any(|(_, link)| link.conn == Some(conn));
    };
    node.waiting
        .script
        .as_ref()
        .is_some_and(|it| it.serves_clients)
        && client.peer.is_none()
        && client.pending.count == 0
        && !client.is_blocked()
        && client.pending.unconverted.is_none()
        && !node.waiting.queries.is_engine(conn)
}

/// Kills the script with this id, if it is still running.
pub fn kill(waiting: &mut Waiting, id: Nanos) {
    if let Some(script) = waiting.script.as_mut().filter(|it| it.started == id) {
        script.is_killed = true;
    }
}
