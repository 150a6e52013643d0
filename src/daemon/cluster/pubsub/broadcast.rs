//! Messages to all nodes: PUBLISH, SPUBLISH, keyspace notifications for subscribers on other nodes, and commands about
//! their clients.
//!
//! ```text
//!   PUBLISH ─┬─▶ own subscribers ─────────────┐
//!            └─▶ PUBLISH to each other node ──┴─▶ the number of receivers
//!
//!   node with subscribers for key events ── LISTEN classes ─────────────▶ every other node
//!   leader that applies a change         ── EVENT name key [field ...] ─▶ nodes that listen for its class
//!
//!   node with clients that cache keys    ── LISTEN classes CACHES ──▶ every other node
//!   leader that applies changes          ── INVALIDATE key ... ─────▶ those nodes, before its responses to them
//! ```
//!
//! A message is sent to nodes with a ready link only, and a node that does not answer within [`ANSWER_MAX`] is not
//! waited for: a message reaches each subscriber at most once and is not stored; [`gaps`] notices a loss. Events are
//! reported by the leader that applies the change; when leaders change or links break, one may be lost or repeated.
//!
//! A cache must not miss a change. Whenever that may have happened, all caches of a node are emptied:
//!
//! - Another node learns that this one has clients that cache keys, or a shard has a new leader, which does not know
//!   what the former one has reported: INVALIDATE without keys.
//! - A connection between the two nodes is opened or closed. As long as the other node has opened none although it
//!   answers reads, caches are emptied at every tick.
//!
//! Within a transaction PUBLISH cannot wait and counts the [subscribers](subscriptions) that were announced.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::pause;
use crate::command::id::CommandId;
use crate::command::notification::Notification;
use crate::command::{parse, resolve};
use crate::exec::sizes::Limits;
use crate::features::eviction::exchange;
use crate::features::loans::{contention, turns};
use crate::node::clients::answer;
use crate::node::clients::held::Notice;
use crate::node::context::{Context, Flow};
use crate::node::peers::broadcast::{CACHES, COMMITS, PendingPublish};
use crate::node::peers::frames::{self, Head, Request, Response};
use crate::node::peers::link::Listening;
use crate::node::peers::survey::{Question, write_part};
use crate::node::peers::{Cluster, Peers, merge, messages};
use crate::node::pubsub::event_classes::EventClasses;
use crate::node::pubsub::tracking::Writer;
use crate::node::pubsub::{invalidation, notifications};
use crate::node::{Node, pubsub};
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::script::Scripts;
use crate::topology::map::NodeId;
use crate::wire::number;
use crate::wire::reply::{self, Reply};
use crate::wire::request::{Args, OwnedArgs};

use super::{barrier, gaps, subscriptions, survey, takeover};
use crate::cluster::forwarding::forward;
use crate::cluster::health::condition;
use crate::cluster::peers::inbound;
use crate::cluster::replicas::{commit_notices, leader_transfer};

/// How long the answers of other nodes are waited for.
const ANSWER_MAX: Duration = Duration::from_millis(500);

/// PUBLISH and SPUBLISH. A shard channel is not tied to the nodes of a shard: its subscribers may be on any node.
pub fn publish(ctx: &mut Context<'_, '_, '_>, command: CommandId, args: Args<'_>) -> Flow {
    if ctx.in_transaction {
        ctx.run.published_bytes += size_of::<Notice>() + args.at(1).len() + args.at(2).len();
        if let Some(text) = Limits::of(ctx.node).messages_error(ctx.run.published_bytes) {
            ctx.abort = Some(text.into());
            return ctx.error(text);
        }
        // The message follows the commit of its unit.
        let listeners = &mut ctx.node.listeners;
        listeners
            .notices
            .push(Notice::Published(command, OwnedArgs::copy(args)));
        let own = listeners.pubsub.count(command, args.at(1));
        let others = subscriptions::receivers(ctx.node, command, args.at(1));
        ctx.reply.count(own + others);
        return Flow::Continue;
    }
    let before = ctx.reply.len();
    let receivers = pubsub::publish_command(ctx, command, args);
    let own_messages = ctx.reply.written_from(before).to_vec();
    ctx.reply.truncate(before);
    if let Some(peers) = ctx.node.cluster.peers_mut() {
        peers.count_message(ctx.net.clock(), &ctx.node.lifecycle.run_id);
    }
    send_to_all(ctx, command, args, (receivers, own_messages), None)
}

/// Sends the present command to all other nodes. The reply is `answer`, or the sum of `receivers` and their answers;
/// `own_messages` follow it.
pub fn send_to_all(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    args: Args<'_>,
    (receivers, own_messages): (usize, Vec<u8>),
    answer: Option<Vec<u8>>,
) -> Flow {
    let can_wait = !ctx.in_transaction;
    let nodes_left = match ctx.node.cluster.peers_mut() {
        Some(peers) => send(peers, args, can_wait),
        None => 0,
    };
    if nodes_left == 0 {
        match answer {
            Some(answer) => ctx.reply.raw(&answer),
            None => ctx.reply.count(receivers),
        }
        ctx.reply.raw(&own_messages);
        return Flow::Continue;
    }
    let publish = PendingPublish {
        reply: ctx.reserve_reply(command, 0),
        answer,
        own_messages,
        survey: None,
        receivers: receivers as i64,
        nodes_left,
        until: ctx.net.now() + ANSWER_MAX.as_nanos() as Nanos,
    };
    if let Some(peers) = ctx.node.cluster.peers_mut() {
        peers.broadcast.publishes.insert(publish);
    }
    Flow::Pending
}

/// PUBSUB, CLIENT LIST, KILL and UNBLOCK. In a transaction, the other nodes execute KILL and UNBLOCK uncounted.
pub fn survey(ctx: &mut Context<'_, '_, '_>, command: CommandId, args: Args<'_>) -> Flow {
    let question = Question::of(command).expect("the table of handlers names only such commands");
    let survey = survey::begin(ctx, question, args);
    let can_wait = !ctx.in_transaction;
    let is_needed = can_wait || matches!(question, Question::Kill | Question::Unblock);
    let nodes_left = match ctx.node.cluster.peers_mut() {
        Some(peers) if is_needed && !survey.is_complete() => send(peers, args, can_wait),
        _ => 0,
    };
    if nodes_left == 0 {
        survey.write(&mut ctx.reply);
        return if survey.closes {
            if !ctx.in_transaction && ctx.client().is_guarded() {
                let notice = ctx.client().connection.marks.of_kill();
                ctx.reply.raw(&notice);
            }
            Flow::Close
        } else {
            Flow::Continue
        };
    }
    let pending = PendingPublish {
        reply: ctx.reserve_reply(command, 0),
        answer: None,
        own_messages: Vec::new(),
        survey: Some(survey),
        receivers: 0,
        nodes_left,
        until: ctx.net.now() + ANSWER_MAX.as_nanos() as Nanos,
    };
    if let Some(peers) = ctx.node.cluster.peers_mut() {
        peers.broadcast.publishes.insert(pending);
    }
    Flow::Barrier
}

/// Sends a request to all other nodes. Returns how many will answer the next publish that is inserted.
fn send(peers: &mut Peers, args: Args<'_>, can_wait: bool) -> usize {
    let key = peers.broadcast.publishes.vacant_key();
    let nodes: Vec<NodeId> = peers.other_links().map(|(node, _)| node).collect();
    for &node in &nodes {
        let mut id = 0;
        if can_wait {
            id = peers.broadcast.next_id();
            peers.broadcast.requests.insert(id, (node, key));
        }
        if let Some(link) = peers.link_to(node) {
            frames::put_request(&mut link.requests, Head::of_node(id), args);
        }
    }
    if can_wait { nodes.len() } else { 0 }
}

/// Sends the loaded scripts to each node that has started since the last call.
fn supply_scripts(node: &mut Node) {
    let Some(peers) = node
        .cluster
        .peers_mut()
        .filter(|_| node.waiting.script.is_none())
    else {
        return;
    };
    let members: Vec<NodeId> = peers.other_links().map(|(member, _)| member).collect();
    for member in members {
        if let Some(link) = peers.link_to(member)
            && let Some(identity) = link.identity().filter(|it| it.run != link.supplied_run)
        {
            link.supplied_run = identity.run.clone();
            for text in node.scripts.loaded() {
                let request = frames::command(&[b"SCRIPT", b"LOAD", text]);
                frames::put_request(&mut link.requests, Head::of_node(0), request.args());
            }
        }
    }
}

/// Processes the answer of another node.
pub fn on_response(cx: &mut Cx<'_, Node>, id: u64, response: Response<'_>) {
    if cx.app.listeners.barrier.on_answer(id) {
        return;
    }
    let peers = cx.app.cluster.peers_mut();
    if let Some((_, key)) = peers.and_then(|peers| peers.broadcast.requests.remove(&id)) {
        let reply = if let Response::Reply(reply) = response {
            reply
        } else {
            &[]
        };
        add_answer(cx, key, reply);
    }
}

/// Adds the reply of one node, which is empty if there is none, and answers the client after the last one.
fn add_answer(cx: &mut Cx<'_, Node>, key: usize, reply: &[u8]) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let publishes = &mut peers.broadcast.publishes;
    let publish = &mut publishes[key];
    if let Some(survey) = &mut publish.survey {
        survey.add(merge::decode(reply));
    } else if let Some(count) = reply.strip_prefix(b":") {
        publish.receivers += number::parse_i64(count.trim_ascii_end()).unwrap_or(0);
    }
    publish.nodes_left -= 1;
    if publish.nodes_left > 0 {
        return;
    }
    let publish = publishes.remove(key);
    if publish.reply.command == CommandId::ClientPause {
        return pause::ask_leaders(cx.app, cx.net.now(), publish.reply);
    }
    let mut out = publish.answer.unwrap_or_else(|| {
        reply::encoded(publish.reply.format, |reply| match &publish.survey {
            Some(survey) => survey.write(reply),
            None => reply.int(publish.receivers),
        })
    });
    out.extend(publish.own_messages);
    forward::deliver(cx, &publish.reply, (Outcome::Executed, &out));
    if publish.survey.is_some_and(|survey| survey.closes) {
        answer::dismiss(cx.app, &mut cx.net, publish.reply.conn);
    }
}

/// The link to a node is closed: it will not answer, and its invalidations may be lost.
pub fn on_link_lost(cx: &mut Cx<'_, Node>, lost: NodeId) {
    give_up(cx, |node, _| node == lost);
    cx.app.listeners.barrier.on_link_lost(lost);
    if cx
        .app
        .cluster
        .peers()
        .is_some_and(|peers| peers.own.node != lost)
    {
        invalidation::invalidate_all(&mut cx.app.clients, &mut cx.app.listeners);
    }
}

/// At every tick: gives up nodes that have not answered in time, and lets caches be emptied that may be wrong.
pub fn tick(cx: &mut Cx<'_, Node>) {
    identify_listeners(cx.app);
    supply_scripts(cx.app);
    invalidate_after_elections(cx.app);
    if !has_all_reports(cx.app) {
        invalidation::invalidate_all(&mut cx.app.clients, &mut cx.app.listeners);
    }
    let now = cx.net.now();
    give_up(cx, |_, publish| publish.until <= now);
}

/// Whether this is a PUBLISH or SPUBLISH of that client.
fn is_message_of(publish: &PendingPublish, conn: ConnId) -> bool {
    let ticket = &publish.reply;
    ticket.conn == conn && matches!(ticket.command, CommandId::Publish | CommandId::Spublish)
}

/// Whether a message of a client waits for the answers of other nodes.
pub(super) fn has_pending_message(cluster: &Cluster, conn: ConnId) -> bool {
    let mut publishes = cluster
        .peers()
        .into_iter()
        .flat_map(|it| &it.broadcast.publishes);
    publishes.any(|(_, publish)| is_message_of(publish, conn))
}

/// Answers such messages with the receivers that are known so far.
pub(super) fn answer_pending_messages(cx: &mut Cx<'_, Node>, conn: ConnId) {
    give_up(cx, |_, publish| is_message_of(publish, conn));
}

fn give_up(cx: &mut Cx<'_, Node>, is_over: impl Fn(NodeId, &PendingPublish) -> bool) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let (requests, publishes) = (&mut peers.broadcast.requests, &peers.broadcast.publishes);
    let mut over = Vec::new();
    requests.retain(|_, &mut (node, key)| {
        let is_over = is_over(node, &publishes[key]);
        if is_over {
            over.push(key);
        }
        !is_over
    });
    over.into_iter().for_each(|key| add_answer(cx, key, &[]));
}

/// Executes a request of another node to this node itself.
pub fn serve(ctx: &mut Context<'_, '_, '_>, request: &Request<'_>) {
    let args = request.args;
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, request.head.format);
    match args.at(0) {
        b"LISTEN" => return listen(ctx, args),
        b"SUBSCRIBERS" => return subscriptions::receive(ctx, args),
        b"PUBLISHED" => return gaps::on_count(ctx, args),
        gaps::LOST => return gaps::on_lost(ctx, args),
        takeover::ANNOUNCEMENT => return takeover::on_announcement(ctx, args),
        takeover::CONFIRMATION => return takeover::on_confirmation(ctx, args),
        takeover::REQUEST => return takeover::receive(ctx, args),
        b"DISK" => {
            let sender = inbound::sender(ctx);
            return condition::on_announced(
                &mut ctx.node.engine,
                &mut ctx.node.cluster,
                ctx.conn,
                sender,
                args,
            );
        }
        b"REACH" => return leader_transfer::on_reach(ctx, args.get(1).unwrap_or_default()),
        b"LOAN" => return turns::receive(ctx, args.get(1).unwrap_or_default()),
        exchange::REQUEST => return exchange::receive(ctx, args.get(1).unwrap_or_default()),
        b"LAYOUT" => {
            return crate::features::moves::announce::receive(
                &mut ctx.node.moves,
                args.get(1).unwrap_or_default(),
            );
        }
        b"CONTENDED" => {
            let checksums = args.get(1).unwrap_or_default();
            return contention::receive(&mut ctx.node.loans, ctx.net.now(), checksums);
        }
        b"LEADER" => {
            return turns::on_leader(&mut ctx.node.cluster, args.get(1).unwrap_or_default());
        }
        b"EVENT" => {
            let name = args.get(1).unwrap_or_default();
            let mut events = Notification::all();
            let event = events.find(|event| event.name().as_bytes() == name);
            if let (Some(event), Some(key)) = (event, args.get(2)) {
                let fields = Some(args.skip(3)).filter(|fields| !fields.is_empty());
                let origin = origin(ctx);
                notifications::publish_event(ctx, origin, event, (request.head.db, key), fields);
            }
            return;
        }
        barrier::REQUEST => reply.int(1),
        messages::PAUSE => {
            (ctx.node)
                .waiting
                .merge_pause_state(ctx.net, args.get(1).unwrap_or_default());
            reply.int(1);
        }
        command if parse::is(command, "SCRIPT") => {
            apply_script_command(&mut ctx.node.scripts, args);
            reply.int(1);
        }
        command if parse::is(command, "PUBLISH") && args.len() == 3 => {
            gaps::on_message(ctx);
            let origin = origin(ctx);
            reply.count(pubsub::publish(ctx, origin, args.at(1), args.at(2)));
        }
        command if parse::is(command, "SPUBLISH") && args.len() == 3 => {
            gaps::on_message(ctx);
            let origin = origin(ctx);
            reply.count(pubsub::publish_to_shard(
                ctx,
                origin,
                args.at(1),
                args.at(2),
            ));
        }
        _ => match resolve::command(args).and_then(|spec| Question::of(spec.id)) {
            Some(question) => write_part(&survey::begin(ctx, question, args).value, &mut reply),
            None => reply.error("ERR this request cannot be sent to a node"),
        },
    }
    answer::respond(
        &mut ctx.node.cluster,
        ctx.conn,
        request.head.id,
        Response::Reply(&out),
    );
}

/// The origin of a message on the present link. A sender that is not in the map yet has a number that no member has.
fn origin(ctx: &mut Context<'_, '_, '_>) -> NodeId {
    inbound::sender(ctx).unwrap_or(NodeId::MAX)
}

/// Executes the SCRIPT command of another node.
fn apply_script_command(scripts: &mut Scripts, args: Args<'_>) {
    let subcommand = args.get(1).unwrap_or_default();
    match args.get(2) {
        Some(text) if parse::is(subcommand, "LOAD") => {
            if let Err(reason) = scripts.add(text, false) {
                log::warn!("a script of another node cannot be compiled: {reason}");
            }
        }
        _ => scripts.clear(),
    }
}

/// Notes what another node listens for.
fn listen(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) {
    let classes = String::from_utf8_lossy(args.get(1).unwrap_or_default());
    let listening = Listening {
        events: EventClasses::parse(&classes),
        has_caches: args.get(2) == Some(CACHES),
        wants_commits: args.iter().skip(2).any(|word| word == COMMITS),
    };
    commit_notices::on_listen(
        &mut ctx.node.engine,
        &mut ctx.node.cluster,
        ctx.conn,
        listening.wants_commits,
    );
    let (sender, conn) = (inbound::sender(ctx), ctx.conn);
    let Some(peers) = ctx.node.cluster.peers_mut() else {
        return;
    };
    let is_listening = listening.events.is_enabled() || listening.has_caches;
    let listeners = &mut peers.broadcast.listeners;
    let before = match is_listening {
        // A new member may not be in the map of this node yet.
        true => listeners.insert(conn, (sender.unwrap_or(0), listening)),
        false => listeners.remove(&conn),
    };
    let had_caches = before.is_some_and(|(_, before)| before.has_caches);
    if listening.has_caches && !had_caches {
        peers.invalidate_all_of(conn);
    }
    ctx.node.update_recording();
}

/// At every tick: finds the numbers of new members that listen. They have missed all changes so far.
fn identify_listeners(node: &mut Node) {
    let peers = node.cluster.peers();
    let listeners = peers.into_iter().flat_map(|it| &it.broadcast.listeners);
    let unknown = listeners.filter(|(_, (node, _))| *node == 0);
    let unknown: Vec<ConnId> = unknown.map(|(&conn, _)| conn).collect();
    for conn in unknown {
        let sender = inbound::sender_on(node, conn);
        if let (Some(sender), Some(peers)) = (sender, node.cluster.peers_mut())
            && let Some((node, _)) = peers.broadcast.listeners.get_mut(&conn)
        {
            *node = sender;
            peers.invalidate_all_of(conn);
        }
    }
}

/// Whether every node that answers reads for clients with caches has a connection on which it reports changes.
fn has_all_reports(node: &mut Node) -> bool {
    let Some(peers) = (node.cluster.peers_mut()).filter(|_| !node.listeners.tracking.is_empty())
    else {
        return true;
    };
    let nodes: Vec<NodeId> = peers.other_links().map(|(node, _)| node).collect();
    let members = peers.map.iter().flat_map(|map| &map.nodes);
    let mut members = members.filter(|(id, _)| nodes.contains(id));
    let reporting = node
        .clients
        .iter()
        .filter_map(|client| client.peer.as_ref());
    let reporting = reporting.filter(|peer| peer.is_open);
    let reporting: BTreeSet<&str> = reporting.map(|peer| peer.name.as_str()).collect();
    members.all(|(_, member)| reporting.contains(member.name.as_str()))
}

/// Sends the messages about the changes of another node, before its further responses.
pub fn on_invalidated(cx: &mut Cx<'_, Node>, flush: u64, encoded: &[u8]) {
    match messages::arguments(encoded) {
        Some(args) => invalidate(cx.app, flush, args.args().skip(1)),
        None => invalidation::invalidate_all(&mut cx.app.clients, &mut cx.app.listeners),
    }
    invalidation::send(cx.app, &mut cx.net);
}

/// Another node has applied changes to these keys, each after the id of a request. If there are none, the request
/// `flush` has changed any keys.
fn invalidate(node: &mut Node, flush: u64, mut args: Args<'_>) {
    let peers = node.cluster.peers();
    let writer = |id| peers.map_or(Writer::NONE, |it| it.broadcast.own_writer(id));
    if args.is_empty() {
        return invalidation::invalidate_all_by(
            &mut node.clients,
            &mut node.listeners,
            writer(flush),
        );
    }
    while let (Some(request), Some(key)) = (args.get(0), args.get(1)) {
        let writer = writer(request.try_into().map_or(0, u64::from_le_bytes));
        invalidation::invalidate(&mut node.clients, &mut node.listeners, key, writer);
        args = args.skip(2);
    }
}

/// Empties all caches after this node has become the leader of a shard and has applied the changes of the former one.
pub fn invalidate_after_elections(node: &mut Node) {
    let Some(peers) = node.cluster.peers_mut() else {
        return;
    };
    let keyspace = &node.engine.keyspace;
    let mut is_new = false;
    for number in 0..keyspace.count() {
        let shard = keyspace.shard(number);
        if shard.is_leader() && shard.has_earlier_terms() {
            let term = keyspace.term(number);
            is_new |= peers.broadcast.led_terms.insert(number, term) != Some(term);
        }
    }
    if is_new {
        invalidation::on_all_changed(node, Writer::NONE);
    }
}
