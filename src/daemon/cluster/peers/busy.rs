//! Nodes that are busy with a long command, or with many, and therefore silent.
//!
//! While a turn lasts, the reactor sends `REPL BUSY` on every link, ten times a second and up to `keepalive-limit`. The
//! other nodes then suspend their timeouts for the sender: election timers, check-quorum, links and forwarded requests.
//! This ends with the sender's next Raft message, with the loss of a link, or [`SILENT_TICKS_MAX`] after the last
//! keep-alive. The busy node counts ticks, not time, so its own timeouts stand still as well.
//!
//! A keep-alive only delays the detection of a failure. It is no Raft message and extends no lease.
//!
//! A node that runs a [long script](crate::node::long_script) adds its kind and id. It reads no link from another node
//! meanwhile, so a node that wants to kill the script sends the id back on the connection that announced it.

use crate::node::Node;
use crate::node::context::{Context, Flow};
use crate::node::peers::{BusyNode, Cluster, RemoteScript, ScriptKind};
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::wire::number;
use crate::wire::request::Args;

use super::inbound;

/// Ticks for which a keep-alive is valid. Some steps of a command cannot be interrupted for one.
const SILENT_TICKS_MAX: u64 = 30;

/// Ticks after which a script that is not announced again is taken to have ended.
const SCRIPT_TICKS_MAX: u64 = 10;

/// REPL BUSY [kind id]: a keep-alive.
pub fn receive(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if let Some(node) = inbound::sender(ctx)
        && let Some(peers) = ctx.node.cluster.peers_mut()
        && node != peers.own.node
    {
        let (conn, received) = (ctx.conn, peers.ticks);
        let earlier = || peers.busy.get(&node)?.script;
        let script = parse_script(args, received).or_else(earlier);
        peers.busy.insert(
            node,
            BusyNode {
                conn,
                received,
                script,
            },
        );
    }
    Flow::Continue
}

fn parse_script(args: Args<'_>, announced: u64) -> Option<RemoteScript> {
    let (word, id) = (args.get(2)?, number::parse_u64(args.get(3)?)?);
    let mut kinds = [ScriptKind::Script, ScriptKind::Function].into_iter();
    let kind = kinds.find(|kind| kind.word().as_bytes() == word)?;
    Some(RemoteScript {
        kind,
        id,
        announced,
    })
}

/// Kills the scripts of this kind that other nodes are running. Returns `kind` if there is one, otherwise the kind of
/// any other script.
pub fn kill_scripts(
    cluster: &Cluster,
    net: &mut Net<'_, Node>,
    kind: ScriptKind,
) -> Option<ScriptKind> {
    let (peers, mut found) = (cluster.peers()?, None);
    let is_running = |script: &RemoteScript| peers.ticks - script.announced <= SCRIPT_TICKS_MAX;
    for busy in peers.busy.values() {
        let Some(script) = busy.script.filter(is_running) else {
            continue;
        };
        if script.kind != kind {
            found = found.or(Some(script.kind));
        } else if net.write_to(busy.conn, format!(":{}\r\n", script.id).as_bytes()) {
            found = Some(kind);
        }
    }
    found
}

/// At every tick, before any timeout is checked: excuses the silence of busy nodes. Raft does so at its
/// [own ticks](crate::cluster::replicas::election).
pub fn tick(cx: &mut Cx<'_, Node>) {
    cx.net
        .set_keepalive_limit(cx.app.config.options.busy.keepalive_limit);
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let (ticks, clients) = (peers.ticks, &cx.app.clients);
    peers.busy.retain(|_, busy| {
        ticks - busy.received <= SILENT_TICKS_MAX && clients.get(busy.conn).is_some()
    });
    for &node in peers.busy.keys() {
        if let Some(link) = peers.links.to_mut(node) {
            link.ticks.received = ticks;
        }
        peers.requests.restart_timeouts(node, cx.net.now());
    }
}
