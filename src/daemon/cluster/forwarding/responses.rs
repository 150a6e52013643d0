//! Responses of other nodes to requests, and requests that remain without one.

use std::collections::BTreeSet;

use crate::command::id::CommandId;
use crate::command::session::RequestId;
use crate::command::spec::flag;
use crate::command::{resolve, table};
use crate::exec::once::{self, FENCED};
use crate::features::loans::recall;
use crate::features::moves;
use crate::node::Node;
use crate::node::catalog::is_change;
use crate::node::clients::answer;
use crate::node::peers::broadcast::Broadcast;
use crate::node::peers::frames::{self, Response, WAITS};
use crate::node::peers::gathering::{Gathering, Topic};
use crate::node::peers::links::LinkId;
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::{Cluster, messages};
use crate::node::pubsub::invalidation;
use crate::order::outcome::{Failure, Outcome, Refusal};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{NodeId, ReplicaId};
use crate::wire::reply::encoded;
use crate::wire::request::OwnedArgs;

use super::{fence, forward, scatter_gather, sessions, validation, wait};
use crate::cluster::pubsub::broadcast;
use crate::cluster::replicas::snapshot_send;
use crate::cluster::{blocking, catalog, transaction};

/// The reply if no leader was found in time.
pub(in crate::cluster) const NO_LEADER: Failure<'_> =
    Failure::failed("CLUSTERDOWN the shard has no reachable leader: the command was not executed");

/// The reply to a read that may crash the nodes which run it.
const LOST_TWICE: Failure<'_> = Failure::failed(
    "CLUSTERDOWN two nodes were lost while they had the command: it is not sent to another one",
);

/// Processes a frame of responses. A malformed frame closes the link.
pub fn on_frame(cx: &mut Cx<'_, Node>, id: LinkId, frame: &[u8]) {
    let link = cx.app.cluster.peers().and_then(|peers| peers.links.get(id));
    let node = link.and_then(|link| link.member).unwrap_or(0);
    let mut rest = frame;
    while !rest.is_empty() {
        match frames::take_response(&mut rest) {
            Ok((id, response)) => on_response(cx, node, id, response),
            Err(reason) => {
                let peers = cx.app.cluster.peers();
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
        Response::Ready => return blocking::on_ready(&cx.app.clients, &mut cx.app.waiting, id),
        Response::Served(command, reply) => return blocking::on_served(cx, id, command, reply),
        Response::Invalidated(args) => return broadcast::on_invalidated(cx, id, args),
        Response::Read(keys) => return on_read(cx.app, node, id, keys),
        _ => {}
    }
    if id & snapshot_send::ID_BIT != 0 {
        return snapshot_send::on_response(cx, id, response);
    }
    if Broadcast::is_own_id(id) {
        if !wait::leader::on_response(cx, node, id, response) {
            broadcast::on_response(cx, id, response);
        }
        return;
    }
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let shard = match response {
        Response::Ended(outcome, reply) => on_reply(cx, id, (outcome, reply)),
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
        Response::Unlogged => {
            let request = peers.requests.pending(id).and_then(|it| it.id);
            once::note_unlogged(&mut cx.app.cluster, request, None);
            None
        }
        Response::Recalled => recall::on_recalled(cx.app, cx.net.now(), id),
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
        Response::Reply(_)
        | Response::Ready
        | Response::Served(..)
        | Response::Invalidated(_)
        | Response::Read(_) => None,
    };
    if let Some(shard) = shard {
        forward::pump(cx.app, shard, false);
    }
}

/// Ends the request with this id, and returns its shard.
fn on_reply(cx: &mut Cx<'_, Node>, id: u64, (outcome, reply): (Outcome, &[u8])) -> Option<u16> {
    let requests = &mut cx.app.cluster.peers_mut()?.requests;
    if reply.starts_with(b"-") && requests.is_fence(id) {
        fence::on_error(cx, id, outcome);
        return None;
    }
    let (shard, request) = requests.on_reply(id)?;
    failpoint::reach(Point::ForwardedReplyReceived);
    let Some(request) = request else {
        return Some(shard);
    };
    // The later requests of its connection must not reach the next leader, or another shard.
    if outcome == Outcome::Refused(Refusal::Fenced)
        && request.id.is_some()
        && cx.app.engine.owners().layout().is_some()
    {
        let deferred = match request.reply_to {
            ReplyTo::Client(ticket) => cx.app.loans.take_deferred(ticket.conn),
            _ => None,
        };
        fail(cx, vec![request], FENCED);
        let deferred = deferred.into_iter().flat_map(|it| it.requests);
        answer_with(cx, deferred.map(|(it, _)| it).collect(), FENCED);
    } else {
        finish(cx, &request, (outcome, reply));
    }
    Some(shard)
}

/// Notes the keys that a script of a request has read, for the cache of its client.
///
/// The report precedes only the changes that its sender reports on the same link. Those of this node, of a lender or of
/// a later leader may have arrived already: they are then reported again after the reply.
fn on_read(node: &mut Node, sender: NodeId, id: u64, keys: &[u8]) {
    let has_loans = node.has_loans();
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    match peers.requests.pending(id).map(|request| &request.reply_to) {
        Some(&ReplyTo::Client(ticket)) => {
            let keys = messages::arguments(keys);
            let may_be_late = has_loans || peers.own.node == sender;
            invalidation::on_forwarded_script(
                &mut node.clients,
                &mut node.listeners,
                &ticket,
                keys.as_ref().map(OwnedArgs::args),
                may_be_late,
            );
        }
        Some(ReplyTo::Referral(token)) => {
            if let Some(ticket) = node.loans.referral(*token).and_then(|it| it.ticket) {
                peers
                    .forwarded
                    .respond_first(ticket.conn, ticket.number, Response::Read(keys));
            }
        }
        Some(ReplyTo::Part(..) | ReplyTo::Reads(_) | ReplyTo::None) | None => {}
    }
}

fn finish(cx: &mut Cx<'_, Node>, request: &ForwardedRequest, ended: (Outcome, &[u8])) {
    let (outcome, reply) = ended;
    if let Some(peers) = cx.app.cluster.peers_mut()
        && outcome == Outcome::Unknown
    {
        peers.session.on_unknown(request.shard, request.id);
    }
    sessions::on_finished(
        &mut cx.app.clients,
        &mut cx.app.cluster,
        request,
        reply.len(),
    );
    match request.reply_to {
        ReplyTo::Client(pending) => {
            match pending.command {
                CommandId::Watch => transaction::on_watch_reply(cx, &pending, request, reply),
                CommandId::Exec => {
                    transaction::on_exec_reply(cx.app, cx.net.now(), &pending, reply);
                }
                _ => {}
            }
            match pending.command {
                CommandId::ClusterSpread | CommandId::ClusterGather | CommandId::ClusterReshard => {
                    moves::announce::on_accepted(cx, &pending, ended);
                }
                command if is_change(command) => {
                    catalog::on_response(cx, pending, &request.args, ended);
                }
                _ if request.flags & WAITS != 0 => blocking::on_attempt_reply(cx, &pending, ended),
                _ => forward::deliver(cx, &pending, ended),
            }
        }
        ReplyTo::Part(token, part) => {
            let peers = cx
                .app
                .cluster
                .peers()
                .filter(|_| outcome != Outcome::Executed);
            if let Some(conn) = peers.and_then(|it| request.reply_to.client(&it.gatherings)) {
                answer::note_failure(&cx.app.clients, &mut cx.app.waiting, conn, request.id, None);
            }
            if let Some((pending, outcome, reply)) =
                scatter_gather::on_reply(&mut cx.app.cluster, (token, part), ended)
            {
                match pending.command {
                    CommandId::Wait | CommandId::Waitaof => {
                        wait::reply::on_gathered(cx, &pending, outcome, &reply);
                    }
                    _ => forward::deliver(cx, &pending, (outcome, &reply)),
                }
            }
        }
        ReplyTo::Reads(conn) => validation::on_reply(cx, (conn, request.shard), ended),
        ReplyTo::Referral(token) => {
            cx.app
                .loans
                .on_referral_answered(token, outcome, reply, cx.net.now());
        }
        ReplyTo::None => {}
    }
}

/// Answers requests with an error.
pub(in crate::cluster) fn answer_with(
    cx: &mut Cx<'_, Node>,
    requests: Vec<ForwardedRequest>,
    failure: Failure<'_>,
) {
    for request in requests {
        failpoint::reach(Point::ForwardFailed);
        let error = encoded(request.format, |reply| reply.error(failure.text));
        finish(cx, &request, (failure.outcome, &error));
    }
}

/// Fails requests. A balancer may repeat its own through another node, so the later ones of their connections must
/// not take effect: those fail too.
fn fail(cx: &mut Cx<'_, Node>, requests: Vec<ForwardedRequest>, failure: Failure<'_>) {
    let Some(peers) = cx.app.cluster.peers_mut().filter(|_| !requests.is_empty()) else {
        return;
    };
    let gatherings = &peers.gatherings;
    let sender = |request: &ForwardedRequest| {
        let conn = request.reply_to.client(gatherings);
        conn.filter(|_| request.id.is_some_and(RequestId::is_of_balancer))
    };
    let refused: BTreeSet<ConnId> = requests.iter().filter_map(sender).collect();
    let later =
        (peers.requests).cancel(|it| sender(it).is_some_and(|conn| refused.contains(&conn)));
    for &conn in &refused {
        let client = cx.app.clients.get_mut(conn);
        client
            .into_iter()
            .for_each(|client| client.pending.order.on_refused());
    }
    answer_with(cx, requests, failure);
    answer_with(cx, later.unknown, answer::UNKNOWN);
    answer_with(cx, later.undone, NO_LEADER);
}

/// Gives up the writes of the clients that this node has disconnected, and sends the [fences](fence) that are due.
pub fn give_up_closed(cx: &mut Cx<'_, Node>) {
    if !cx.app.waiting.fences.closed.is_empty() {
        let closed = std::mem::take(&mut cx.app.waiting.fences.closed);
        closed.iter().for_each(|&conn| blocking::give_up(cx, conn));
        give_up_writes(cx, &closed);
    }
    sessions::acknowledge(cx.app, cx.net.now(), false);
}

/// Ends the writes of these clients. A blocking command whose element is put back needs its reply for that, and goes
/// on.
fn give_up_writes(cx: &mut Cx<'_, Node>, clients: &BTreeSet<ConnId>) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let gatherings = &peers.gatherings;
    let ended = peers.requests.cancel(|request| {
        let is_put_back = match request.reply_to {
            ReplyTo::Client(ticket) => resolve::is_put_back(ticket.command),
            ReplyTo::Part(..) | ReplyTo::Reads(_) | ReplyTo::Referral(_) | ReplyTo::None => false,
        };
        let conn = request.reply_to.client(gatherings);
        request.is_write && !is_put_back && conn.is_some_and(|conn| clients.contains(&conn))
    });
    answer_with(cx, ended.unknown, answer::UNKNOWN);
    answer_with(cx, ended.undone, NO_LEADER);
}

/// After a handshake: notes whether the node has crashed with the requests that were lost on its former connection.
pub fn on_link_ready(cluster: &mut Cluster, id: LinkId) {
    if let Some(peers) = cluster.peers_mut()
        && let Some(link) = peers.links.get_mut(id)
        && let Some(run) = link.identity().map(|it| it.run.clone())
    {
        let has_survived = std::mem::replace(&mut link.last_run, run) == link.last_run;
        if let Some(member) = link.member {
            peers.requests.on_link_ready(member, has_survived);
        }
    }
}

/// The link to a node is closed: the outcome of the requests that cannot be sent again is unknown.
pub fn on_link_lost(cx: &mut Cx<'_, Node>, node: NodeId, may_have_crashed: bool) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let lost = peers.requests.on_link_lost(node, may_have_crashed);
    fail_lost(cx, lost);
}

/// Fails requests whose node is given up, and that are not sent again.
fn fail_lost(cx: &mut Cx<'_, Node>, lost: Vec<ForwardedRequest>) {
    let (writes, reads) = lost.into_iter().partition(|request| request.is_write);
    fail(cx, writes, answer::UNKNOWN);
    fail(cx, reads, LOST_TWICE);
}

/// Whether a command may take long on its leader: a query has a time limit, and a purge deletes any number of keys.
fn has_own_time(command: CommandId) -> bool {
    let spec = table::spec(command);
    spec.is_search() && !spec.is(flag::WRITE)
        || matches!(command, CommandId::FtDropindex | CommandId::FtDrop)
}

/// At every tick: fails requests that have waited too long, and sends those that have found a leader.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let now = cx.net.now();
    let peers = cx.app.cluster.peers();
    let busy = peers.map_or_else(Vec::new, |peers| peers.requests.busy());
    let has_new_leader = busy.into_iter().map(|(shard, node)| {
        let leader = forward::leader_of(cx.app, shard);
        // A former leader with a slow disk answers when it has persisted the write.
        let is_slow = peers.is_some_and(|peers| peers.conditions.of(node).is_impaired);
        (
            shard,
            !is_slow && leader.is_some_and(|leader| leader != node),
        )
    });
    let has_new_leader: Vec<(u16, bool)> = has_new_leader.collect();
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    peers
        .requests
        .note_progress(now, |it| it.reply_to.client(&peers.gatherings));
    peers.unlogged.expire(peers.ticks);
    let silent = peers.requests.on_tick(&has_new_leader);
    let pause = cx.app.waiting.pause;
    peers.requests.prolong(now, |it| match it.reply_to {
        // It was on its way when the pause began, and waits on its leader.
        _ if pause.is_some_and(|pause| pause.includes_reads || it.is_write) => true,
        ReplyTo::Client(ticket) => has_own_time(ticket.command),
        ReplyTo::Part(token, _) => {
            peers.gatherings.get(token).and_then(Gathering::topic) == Some(&Topic::Search)
        }
        ReplyTo::Reads(_) | ReplyTo::Referral(_) | ReplyTo::None => false,
    });
    let expired = peers.requests.expire(now);
    fail_lost(cx, silent);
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
    unknown.retain(|request| !blocking::on_late(cx, request));
    fail(cx, unknown, answer::UNKNOWN);
    recall::tick(cx.app, now);
    // Last: a request that is rejected at every tick waits only until here.
    forward::pump_all(cx.app, true);
}
