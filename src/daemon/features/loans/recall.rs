//! A node takes back a pipeline whose keys have left the shard to which it was sent.
//!
//! That shard would [refer](super::gate) the units to `main` one at a time, with three commits for each.
//!
//! ```text
//!   node of the client                        leader of the former shard
//!   RECALL client, ids ─────────────────────▶ removes those that wait behind the client's first unit
//!   defers them, by their keys ◀───────────── recalled, for each
//! ```
//!
//! Only a request that no leader may have executed is recalled. It is then as if this node had not routed it yet.

use std::collections::BTreeMap;

use super::declared;
use crate::cluster::forwarding::{forward, sessions};
use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::command::route::Owners;
use crate::command::table;
use crate::node::Node;
use crate::node::clients::spread::Rank;
use crate::node::peers::frames::{ACK_ON_LEADER, REPEATED};
use crate::node::peers::messages::{self, Message};
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::routes::Sent;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;

/// Fewer units are referred in about the time that a recall takes.
const UNITS_MIN: usize = 4;
/// The time between two recalls of a client. Its leader may be stalled.
const INTERVAL_NANOS: Nanos = 500_000_000;

/// Where a unit belongs now.
struct Home {
    /// The owner of all its keys, if they have one.
    shard: Option<u16>,
    /// Whether it is a command on one key.
    is_single: bool,
}

/// `None`: the unit has to stay in its shard.
fn home(owners: &Owners, request: &ForwardedRequest) -> Option<Home> {
    let ReplyTo::Client(ticket) = &request.reply_to else {
        return None;
    };
    // WAIT knows the leader of a write that may be acknowledged before its commit.
    if request.flags & (ACK_ON_LEADER | REPEATED) != 0 || ticket.command == CommandId::Migrate {
        return None;
    }
    let (declared, _) =
        declared::of_message(messages::arguments(&request.args)?.args(), request.flags)?;
    let mut shards = declared.keys.iter().map(|key| owners.of_key(key));
    let first = shards.next()?;
    Some(Home {
        shard: shards.all(|it| it == first).then_some(first),
        is_single: declared.keys.len() == 1
            && Rank::of(table::spec(ticket.command)) != Rank::Compound,
    })
}

/// Gives a deferred unit the shard that has its keys now. Returns true if it may run beside units of other shards.
pub(super) fn reroute(owners: &Owners, request: &mut ForwardedRequest) -> bool {
    let home = home(owners, request);
    if let Some(shard) = home.as_ref().and_then(|it| it.shard)
        && let ReplyTo::Client(ticket) = &mut request.reply_to
    {
        (request.shard, ticket.shard) = (shard, shard);
    }
    home.is_some_and(|it| it.is_single) && owners.layout().is_some_and(|it| !it.may_split_tags())
}

/// At every tick: recalls the pipelines whose first pending unit is in the wrong lender.
pub(crate) fn tick(node: &mut Node, now: Nanos) {
    for ((shard, conn), ids) in misplaced(node, now) {
        if let Some(client) = node.clients.get_mut(conn) {
            client.pending.spread.recalled_at = Some(now);
            let message = Message::Recall(client.id, &ids);
            forward::send_own(
                &mut node.clients,
                &mut node.cluster,
                now,
                shard,
                false,
                &message,
            );
        }
    }
}

/// By shard and client: the encoded ids of the requests to recall.
fn misplaced(node: &Node, now: Nanos) -> BTreeMap<(u16, ConnId), Vec<u8>> {
    let owners = node.engine.owners();
    let has_moved = (owners.layout()).is_some_and(|it| it.is_recent(node.engine.at_ms()));
    let Some(peers) = node.cluster.peers().filter(|_| has_moved) else {
        return BTreeMap::new();
    };
    // A deferred unit waits for all others of its client, and these two may wait for it.
    let may_recall = |conn: &ConnId| {
        let spread = node.clients.get(*conn).map(|it| &it.pending.spread);
        let spread = spread.filter(|it| it.recalled_at.is_none_or(|at| now >= at + INTERVAL_NANOS));
        spread.is_some_and(|it| it.steps != owners.steps() && !it.has_atomic_reads)
            && !node.waiting.blocked.commands.contains_key(conn)
    };
    let mut pipelines = BTreeMap::<_, Vec<Sent<'_, ForwardedRequest>>>::new();
    // The units in `main` share a loan.
    for sent in (peers.requests.all_sent()).filter(|it| it.request.shard != MAIN) {
        let conn = sent.request.reply_to.client(&peers.gatherings);
        if let Some(conn) = conn.filter(may_recall) {
            let key = (sent.request.shard, conn);
            pipelines.entry(key).or_default().push(sent);
        }
    }
    let recalls = pipelines.into_iter().filter_map(|(key, mut sent)| {
        sent.sort_unstable_by_key(|it| it.position);
        let (first, later) = sent.split_first()?;
        home(owners, first.request).filter(|it| it.shard != Some(key.0))?;
        let (mut ids, mut has_other_shard) = (Vec::new(), false);
        for it in later.iter().rev().take_while(|it| !it.is_repeated) {
            let Some(home) = home(owners, it.request) else {
                break;
            };
            has_other_shard |= home.shard.is_some_and(|shard| shard != key.0);
            ids.push(it.id.to_le_bytes());
        }
        (ids.len() >= UNITS_MIN && has_other_shard).then(|| (key, ids.into_flattened()))
    });
    recalls.collect()
}

/// The leader has given up the request with this id. Returns its shard.
pub(crate) fn on_recalled(node: &mut Node, now: Nanos, id: u64) -> Option<u16> {
    let (shard, request) = node.cluster.peers_mut()?.requests.on_reply(id)?;
    if let Some(mut request) = request
        && let ReplyTo::Client(ticket) = request.reply_to
    {
        // The numbers of this node belong to a shard.
        sessions::on_finished(&mut node.clients, &mut node.cluster, &request, 0);
        request.id.take_if(|id| !id.is_of_client());
        request.is_unnumbered_read = false;
        node.metrics.stats.loans.recalled += 1;
        let deferred = node.loans.deferred.entry(ticket.conn).or_default();
        deferred.since = now;
        deferred.insert(request, Rank::of(table::spec(ticket.command)));
    }
    Some(shard)
}
