//! What a client may do while its node has no [lease](super::lease) on the catalog.
//!
//! | the node | commands for a leader | other commands, and reads after `READONLY` |
//! |---|---|---|
//! | has just lost the lease, or is fetching a later map | wait | wait |
//! | is cut off | wait | run with the catalog that the node has |
//! | loads its data, or runs a long script | are rejected anyway | run, but `AUTH` waits during the first seconds |
//!
//! A node that is cut off cannot know whether the others are down or have changed the catalog. It answers operators and
//! stale readers, but nothing that it admits without a lease may change data when the partition ends.

use crate::command::id::CommandId;
use crate::command::resolve;
use crate::command::spec::{CommandSpec, Keys, flag};
use crate::node::catalog::state::CatalogState;
use crate::node::clients::client::Client;
use crate::node::context::{Context, Flow};
use crate::node::waits::Reason;
use crate::node::{Node, Waiting};
use crate::reactor::net::Net;
use crate::wire::request::Args;

/// Ticks without a lease after which a node is cut off, if silent members have not shown that before.
const CUT_OFF_TICKS: u64 = 20;
/// Ticks for which a command waits, as long as for a leader.
const WAIT_TICKS_MAX: u64 = 100;

/// The error of a command that has waited too long.
const NO_LEADER: &str =
    "CLUSTERDOWN the shard has no reachable leader: the command was not executed";

/// Why a command does not run now.
pub enum Refusal {
    /// Its session continues like this, without a reply.
    Flow(Flow),
    /// It gets this error.
    Error(&'static str),
}

impl Node {
    /// Whether the catalog has every change that was acknowledged before the current request arrived.
    #[inline]
    pub fn has_current_catalog(&self) -> bool {
        self.metrics.clock() < self.catalog.validity.until
    }
}

/// Decides on a request while the node has no lease. Returns `None` if it may run.
#[cold]
pub fn refusal(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Option<Refusal> {
    let node = &*ctx.node;
    let (client, validity) = (node.clients.get(ctx.conn)?, &node.catalog.validity);
    let needs_no_user = client.peer.is_some()
        || spec.is_between_nodes()
        || spec.is_of_balancer()
        || spec.id == CommandId::Quit;
    let is_login = spec.id == CommandId::Auth || spec.id == CommandId::Hello && args.len() > 3;
    let is_overdue = validity.expired_ticks >= CUT_OFF_TICKS;
    let may_run = match node.cluster.peers() {
        _ if needs_no_user || node.waiting.script.is_some() => true,
        Some(peers)
            if !node.engine.is_loading() && (peers.map.is_none() || peers.own.is_removed) =>
        {
            true
        }
        Some(peers) if !node.engine.is_loading() => {
            let is_cut_off = is_overdue || peers.membership.health.is_isolated;
            is_cut_off && validity.source.is_none() && is_local(client, spec)
        }
        _ => is_overdue || !is_login,
    };
    if !may_run {
        return Some(wait(ctx));
    }
    let admitted_at = ctx.node.metrics.clock();
    ctx.client().connection.unleased_at = Some(admitted_at);
    None
}

/// Whether a command of this client is answered without a leader. Changes of the catalog [`wait`] in their handlers.
fn is_local(client: &Client, spec: &CommandSpec) -> bool {
    match &client.transaction {
        Some(transaction) if spec.id == CommandId::Exec => {
            let queued = transaction.queued.iter();
            let mut queued = queued.filter_map(|command| resolve::command(command.args()));
            !queued.any(needs_leader)
        }
        Some(_) => true,
        None => {
            !needs_leader(spec)
                || client.allows_stale_reads() && spec.is(flag::READONLY) && !spec.is_script()
        }
    }
}

fn needs_leader(spec: &CommandSpec) -> bool {
    let has_keys = spec.keys != Keys::NONE || spec.is_on_all_keys();
    spec.is(flag::WRITE | flag::READONLY) && has_keys
        || spec.is_script()
        || matches!(
            spec.id,
            CommandId::Watch
                | CommandId::Failover
                | CommandId::ClusterFailover
                | CommandId::ClusterForget
                | CommandId::ClusterLeave
                | CommandId::ClusterSpread
                | CommandId::ClusterGather
                | CommandId::ClusterReshard
                | CommandId::ClusterCountkeysinslot
                | CommandId::ClusterGetkeysinslot
        )
}

/// Lets the current command wait for the lease, or rejects it if it has waited too long. The requests of a pipeline
/// share their timeout.
pub fn wait(ctx: &mut Context<'_, '_, '_>) -> Refusal {
    let has_pending = ctx.client().pending.count > 0;
    let waiting = &mut ctx.node.catalog.validity.waiting;
    match *waiting.entry(ctx.conn).or_insert(WAIT_TICKS_MAX) {
        1.. => Refusal::Flow(Flow::Waits(Reason::Catalog)),
        0 if has_pending => Refusal::Flow(Flow::Drain),
        // An earlier attempt may have been executed.
        0 if ctx.request.is_repeated => Refusal::Flow(Flow::Close),
        0 => Refusal::Error(NO_LEADER),
    }
}

/// A command has ended without a lease. Unless it has timed out, its wait does not shorten that of the next one.
#[cold]
pub fn on_finished(ctx: &mut Context<'_, '_, '_>) {
    let waiting = &mut ctx.node.catalog.validity.waiting;
    if waiting.get(&ctx.conn).is_some_and(|&ticks| ticks > 0) {
        waiting.remove(&ctx.conn);
    }
}

/// At every tick: retries the commands that wait. They do not time out while a member is busy.
pub fn tick(node: &mut Node, net: &mut Net<'_, Node>) {
    let (validity, clients) = (&mut node.catalog.validity, &node.clients);
    if net.now() < validity.until {
        return;
    }
    validity.expired_ticks += 1;
    let is_excused = node.cluster.peers().is_some_and(|it| !it.busy.is_empty());
    validity.waiting.retain(|&conn, ticks_left| {
        *ticks_left = ticks_left.saturating_sub(u64::from(!is_excused));
        // The timeout lasts as long as the client has unprocessed requests.
        (clients.get(conn)).is_some_and(|client| client.connection.input_bytes > 0)
    });
    node.waiting.requests.wake_all(net, Reason::Catalog);
}

/// The node has a lease: retries the commands that wait.
pub fn resume(waiting: &mut Waiting, catalog: &mut CatalogState, net: &mut Net<'_, Node>) {
    let validity = &mut catalog.validity;
    validity.expired_ticks = 0;
    validity.waiting.clear();
    waiting.requests.wake_all(net, Reason::Catalog);
}
