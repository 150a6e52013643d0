//! CLIENT PAUSE and UNPAUSE hold on all nodes.
//!
//! ```text
//!   CLIENT PAUSE ─▶ PAUSE to every node ─▶ PAUSE to the leader of each shard ─▶ OK
//!                   (half a second at most)  (it answers when its earlier writes are committed)
//! ```
//!
//! So after `OK`, no key changes, even if a node has missed the pause: the leaders hold back what it forwards. UNPAUSE
//! takes only the first step.
//!
//! Every node also sends its [state](crate::node::pause) on each link, whenever that state or the link is new. So the
//! pause reaches nodes that were away or have restarted, and it holds on a new leader.

use crate::command::id::CommandId;
use crate::exec::run;
use crate::node::clients::ticket::Ticket;
use crate::node::context::{Context, Flow};
use crate::node::pause::Stamps;
use crate::node::peers::frames::{self, Head};
use crate::node::peers::gathering::Purpose;
use crate::node::peers::messages::{Message, PAUSE};
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::{Cluster, Peers, merge};
use crate::node::{Node, Waiting};
use crate::reactor::timer::Nanos;
use crate::wire::reply::{ReplyFormat, encoded};

use super::forwarding::forward;
use super::pubsub::broadcast;
use super::route;

/// Whether a pause of this node would stop all writes of the cluster. During an upgrade, it stays on this node.
pub fn reaches_all_shards(node: &Node) -> bool {
    node.cluster.is_cluster_upgraded() || node.leads_all_shards()
}

/// Passes the state of this node, which the present `command` has changed, to the other nodes. Replies with `OK`.
pub fn spread(ctx: &mut Context<'_, '_, '_>, command: CommandId) -> Flow {
    let can_ask = !route::has_no_map(&ctx.node.cluster)
        && !ctx.node.engine.is_loading()
        && ctx.node.cluster.is_cluster_upgraded();
    if ctx.in_transaction || !can_ask {
        ctx.reply.ok();
        return Flow::Continue;
    }
    let is_alone =
        (ctx.node.cluster.peers_mut()).is_some_and(|peers| peers.other_links().next().is_none());
    if is_alone && command == CommandId::ClientPause {
        let ticket = ctx.reserve_reply(command, 0);
        ask_leaders(ctx.node, ctx.net.now(), ticket);
        return Flow::Barrier;
    }
    let request = frames::command(&[PAUSE, &ctx.node.waiting.pause_state(ctx.net.now())]);
    let ok = encoded(ctx.reply.format(), |reply| reply.simple("OK"));
    match broadcast::send_to_all(ctx, command, request.args(), (0, Vec::new()), Some(ok)) {
        Flow::Pending => Flow::Barrier,
        flow => flow,
    }
}

/// Answers a client's CLIENT PAUSE as soon as the leaders of all shards have confirmed it.
pub fn ask_leaders(node: &mut Node, now: Nanos, ticket: Ticket) {
    let shards = node.engine.owners().shards();
    let message = Message::Pause(&node.waiting.pause_state(now)).encode();
    let peers = node
        .cluster
        .peers_mut()
        .expect("only a cluster has leaders");
    let purpose = Purpose::Split {
        ticket,
        is_write: false,
        merge: merge::ok(),
    };
    let token = peers.gatherings.begin(purpose, shards.into());
    for shard in 0..shards {
        let reply_to = ReplyTo::Part(token, shard.into());
        let request =
            ForwardedRequest::encoded(reply_to, 0, ReplyFormat::Resp2, 0, message.clone());
        forward::send(
            &mut node.clients,
            &mut node.cluster,
            now,
            shard,
            false,
            request,
        );
    }
}

/// PAUSE, on the leader of a shard. Like the reply to a write, its reply shows that this node still leads.
pub fn serve(ctx: &mut Context<'_, '_, '_>, shard: u16, state: &[u8]) -> Flow {
    ctx.node.waiting.merge_pause_state(ctx.net, state);
    run::effect(ctx, CommandId::Repl, shard, |ctx| {
        ctx.node.engine.keyspace.see_all();
        ctx.reply.ok();
    })
}

/// At the end of a turn: sends the state of this node on the links that lack it.
pub fn announce(waiting: &Waiting, cluster: &mut Cluster, now: Nanos) {
    let stamps = waiting.pause_stamps;
    if stamps == Stamps::default() {
        return;
    }
    let is_announced = (cluster.peers_mut()).is_none_or(|it| {
        it.other_links()
            .all(|(_, link)| link.announced.pause == stamps)
    });
    if is_announced || !cluster.is_cluster_upgraded() {
        return;
    }
    let request = frames::command(&[PAUSE, &waiting.pause_state(now)]);
    for (_, link) in cluster.peers_mut().into_iter().flat_map(Peers::other_links) {
        if std::mem::replace(&mut link.announced.pause, stamps) != stamps {
            frames::put_request(&mut link.requests, Head::of_node(0), request.args());
        }
    }
}
