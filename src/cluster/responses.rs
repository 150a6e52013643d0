//! Responses of other nodes to requests, and requests that remain without one.

use crate::command::id::CommandId;
use crate::node::Node;
use crate::node::catalog::is_change;
use crate::node::clients::answer;
use crate::node::peers::broadcast::Broadcast;
use crate::node::peers::frames::{self, Response, WAITS};
use crate::node::peers::links::LinkId;
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::reactor::app::Cx;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{NodeId, ReplicaId};
use crate::wire::reply::Reply;

use super::{
    blocking, broadcast, catalog, forward, scatter_gather, sessions, snapshot_send, transaction,
    wait,
};

/// The reply if no leader was found in time.
const NO_LEADER: &str =
    "CLUSTERDOWN the shard has no reachable leader: the command was not executed";

/// The reply to a read that may crash the nodes which run it.
const LOST_TWICE: &str =
    "CLUSTERDOWN two nodes were lost while they had the command: it is not sent to another one";

/// Processes a frame of responses. A malformed frame closes the link.
pub fn on_frame(cx: &mut Cx<'_, Node>, id: LinkId, frame: &[u8]) {
    let link = cx.app.peers.as_ref().and_then(|peers| peers.links.get(id));
    let node = link.and_then(|link| link.member).unwrap_or(0);
    let mut rest = frame;
    while !rest.is_empty() {
        match frames::take_response(&mut rest) {
            Ok((id, response)) => on_response(cx, node, id, response),
            Err(reason) => {
                let peers = cx.app.peers.as_ref();
                if let Some(link) = peers.and_then(|peers| peers.links.get(id)) {
                    log::warn!("closing the link to {}: {reason}", link.address);
                    link.conn.iter().for_each(|&conn| cx.net.abort(conn));
                }
                return;
            }
        }
    }
}

fn on_response(cx: &mut Cx<'_, Node>, node: NodeId, id: u64, response: Response<'_>) {
    match response {
        Response::Ready => return blocking::on_ready(cx.app, id),
        Response::Served(command, reply) => return blocking::on_served(cx, id, command, reply),
        _ => {}
    }
    if id & snapshot_send::ID_BIT != 0 {
        return snapshot_send::on_response(cx, id, response);
    }
    if Broadcast::is_own_id(id) {
        return broadcast::on_response(cx, id, response);
    }
    let Some(peers) = &mut cx.app.peers else {
        return;
    };
    let shard = match response {
        Response::Reply(reply) => peers.requests.on_reply(id).map(|(shard, request)| {
            failpoint::reach(Point::ForwardedReplyReceived);
            if let Some(request) = request {
                finish(cx, &request, reply);
            }
            shard
        }),
        Response::NotLeader(leader) => {
            failpoint::reach(Point::ForwardRejected);
            let leader = Some(ReplicaId(leader).node()).filter(|&node| node != 0);
            let shard = peers.requests.on_rejected(id, leader);
            // Without a reachable leader the request is sent again at the next tick.
            shard.filter(|_| leader.is_some_and(|node| peers.is_reachable(node)))
        }
        Response::Undecided => {
            peers.requests.on_undecided(id);
            None
        }
        Response::Retry => {
            peers.requests.on_rejected(id, None);
            None
        }
        Response::Waiting => peers.requests.on_reply(id).map(|(shard, request)| {
            if let Some(ReplyTo::Client(reply)) = request.map(|request| request.reply_to) {
                blocking::on_waiting(cx, &reply, node);
            }
            shard
        }),
        Response::Ready | Response::Served(..) => None,
    };
    if let Some(shard) = shard {
        forward::pump(cx.app, shard, false);
    }
}

fn finish(cx: &mut Cx<'_, Node>, request: &ForwardedRequest, reply: &[u8]) {
    sessions::on_finished(cx.app, request, reply.len());
    match request.reply_to {
        ReplyTo::Client(pending) => {
            match pending.command {
                CommandId::Watch => transaction::on_watch_reply(cx, &pending, request, reply),
                CommandId::Exec => transaction::on_exec_reply(cx.app, &pending, reply),
                _ => {}
            }
            match pending.command {
                CommandId::Wait | CommandId::Waitaof => wait::deliver(cx, &pending, reply),
                command if is_change(command) => {
                    catalog::on_response(cx, pending, &request.args, reply);
                }
                _ if request.flags & WAITS != 0 => blocking::on_attempt_reply(cx, &pending, reply),
                _ => forward::deliver(cx, &pending, reply),
            }
        }
        ReplyTo::Part { gathering, part } => {
            if let Some((pending, reply)) = scatter_gather::on_reply(cx, gathering, part, reply) {
                match pending.command {
                    CommandId::Wait | CommandId::Waitaof => wait::deliver(cx, &pending, &reply),
                    _ => forward::deliver(cx, &pending, &reply),
                }
            }
        }
        ReplyTo::None => {}
    }
}

fn fail(cx: &mut Cx<'_, Node>, requests: Vec<ForwardedRequest>, text: &str) {
    for request in requests {
        failpoint::reach(Point::ForwardFailed);
        let mut out = Vec::new();
        Reply::new(&mut out, request.format).error(text);
        finish(cx, &request, &out);
    }
}

/// The link to a node is closed: the outcome of the requests that cannot be sent again is unknown.
pub fn on_link_lost(cx: &mut Cx<'_, Node>, node: NodeId) {
    let Some(peers) = &mut cx.app.peers else {
        return;
    };
    let lost = peers.requests.on_link_lost(node);
    let (writes, reads) = lost.into_iter().partition(|request| request.is_write);
    fail(cx, writes, answer::UNKNOWN);
    fail(cx, reads, LOST_TWICE);
}

/// At every tick: sends requests that have found a leader, and fails those that have waited too long.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let now = cx.net.now();
    forward::pump_all(cx.app, true);
    let peers = cx.app.peers.as_ref();
    let busy = peers.map_or_else(Vec::new, |peers| peers.requests.busy());
    let has_new_leader = busy.into_iter().map(|(shard, node)| {
        let leader = forward::leader_of(cx.app, shard);
        // A former leader with a slow disk answers when it has persisted the write.
        let is_slow = peers.is_some_and(|peers| peers.transfers.is_impaired(node));
        (
            shard,
            !is_slow && leader.is_some_and(|leader| leader != node),
        )
    });
    let has_new_leader: Vec<(u16, bool)> = has_new_leader.collect();
    let Some(peers) = &mut cx.app.peers else {
        return;
    };
    let silent = peers.requests.on_tick(&has_new_leader);
    let expired = peers.requests.expire(now);
    fail(cx, silent, answer::UNKNOWN);
    // A client that waits for an element waits for a leader as well.
    let waits = |request: &ForwardedRequest| request.flags & WAITS != 0;
    let (waiting, undone) = expired.undone.into_iter().partition(waits);
    for request in Vec::into_iter(waiting) {
        if let ReplyTo::Client(reply) = request.reply_to {
            blocking::on_no_leader(cx, &reply);
        }
    }
    fail(cx, undone, NO_LEADER);
    let mut unknown = expired.unknown;
    unknown.retain(|request| !blocking::on_late(cx.app, request));
    fail(cx, unknown, answer::UNKNOWN);
}
