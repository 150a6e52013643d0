//! Nodes join and leave: who decides it, and who carries it out.
//!
//! ```text
//!   REPL JOIN, CLUSTER FORGET ─▶ leader of the meta shard ─ plan ─▶ the next map, committed by the meta shard
//!   the map assigns a shard to other replicas ─▶ the leader of that shard:
//!        learner added ─ snapshot, log ─▶ caught up ─▶ joint change ─▶ old replica removed ─▶ REPL COMPLETE ─▶ map
//!   the map no longer assigns a replica to a node ─▶ the node removes it
//! ```
//!
//! - The leader of the meta shard computes the next map from the applied one when no other change is pending: each map
//!   follows from the one before.
//! - One shard changes at a time, by one replica; see [`plan`](crate::topology::plan).
//!
//! The leader of the meta shard sends every map to all nodes (`REPL MAP`): a node without a replica of the meta shard
//! gets it from nowhere else, a node that shall hold one must know it, and a node that was away accepts only members of
//! its own map.
//!
//! ```text
//!   REPL JOIN name address      a node shall become a member
//!   REPL REPLACE name node address    it shall replace a member whose files are damaged, see the module `repair`
//!   REPL LEAVE node             a member shall hand over its replicas and then be removed
//!   REPL COMPLETE shard epoch       the change of a shard that the map of this epoch requests is complete
//!   REPL CANCEL shard epoch       it cannot be made, and its new replica has no vote
//!   REPL LEADERS epoch shard node …   these nodes shall lead, see the module `failover`
//!   REPL SETUSER, CONFIG SET, …   the catalog is changed, see the module `catalog`
//! ```

use std::str::FromStr;
use std::time::Duration;

use crate::catalog::standby;
use crate::command::encode;
use crate::command::id::CommandId;
use crate::command::ranges::SHARDS_MAX;
use crate::command::spec::{CommandSpec, flag};
use crate::config::address::Address;
use crate::directory::map_file::put_text;
use crate::engine::keyspace::KeyChanges;
use crate::exec::run;
use crate::node::catalog;
use crate::node::catalog::standby_mark;
use crate::node::clients::client::Clients;
use crate::node::context::{Context, Flow};
use crate::node::peers::messages::Message;
use crate::node::waits::Reason;
use crate::node::{Engine, Node};

use crate::node::peers::{Cluster, Peers, frames};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::shard::Shard;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{MAP_KEY, META, Map, Member, NodeId, Placement, ReplicaId, shard_name};
use crate::topology::plan::{self, MembershipError};
use crate::wire::request::Args;

use super::{absences, reconfiguration};
use crate::cluster::forwarding::forward;
use crate::cluster::health::isolation;
use crate::cluster::peers::links;
use crate::cluster::replicas::leader_transfer;

/// A request to the leader of the meta shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipRequest {
    /// A node with this name shall become a member, at this address.
    Join(String, Address),
    /// The same, in place of this member.
    Replace(String, NodeId, Address),
    /// A member shall leave.
    Leave(NodeId),
    /// The change of a shard that the map of this epoch requests is complete.
    Complete(u16, u64),
    /// It cannot be made, and its new replica has no vote.
    Cancel(u16, u64),
    /// In the map of this epoch, these nodes shall lead these shards; without any, the leaders shall be balanced.
    Leaders(u64, Vec<(u16, NodeId)>),
    /// So many shards shall be in use, and `main` has this weight.
    Grow(u16, u16),
}

/// Parses a request; `None` for other commands and for invalid arguments.
pub fn parse(command: CommandId, args: Args<'_>) -> Option<MembershipRequest> {
    fn word<T: FromStr>(args: Args<'_>, at: usize) -> Option<T> {
        std::str::from_utf8(args.get(at)?).ok()?.parse().ok()
    }
    match command {
        CommandId::ReplJoin => Some(MembershipRequest::Join(word(args, 2)?, word(args, 3)?)),
        CommandId::ReplReplace => Some(MembershipRequest::Replace(
            word(args, 2)?,
            word(args, 3)?,
            word(args, 4)?,
        )),
        CommandId::ReplLeave => Some(MembershipRequest::Leave(word(args, 2)?)),
        CommandId::ReplComplete => {
            Some(MembershipRequest::Complete(word(args, 2)?, word(args, 3)?))
        }
        CommandId::ReplCancel => Some(MembershipRequest::Cancel(word(args, 2)?, word(args, 3)?)),
        CommandId::ReplLeaders => {
            let pair = |at| Some((word(args, at)?, word(args, at + 1)?));
            let leaders: Option<_> = (3..args.len()).step_by(2).map(pair).collect();
            Some(MembershipRequest::Leaders(word(args, 2)?, leaders?))
        }
        _ => None,
    }
}

/// Sends a request to the leader of the meta shard. The response is ignored.
pub fn request(clients: &mut Clients, cluster: &mut Cluster, now: Nanos, args: &[&[u8]]) {
    let args = frames::command(args);
    forward::send_own(
        clients,
        cluster,
        now,
        META,
        true,
        &Message::Command(args.args()),
    );
}

/// Several times a second: what this node has to do as the leader of shards.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let peers = cx.app.cluster.peers();
    let Some(map) = peers.and_then(|peers| peers.map.clone()) else {
        return;
    };
    if can_propose(&cx.app.engine) {
        propose_next_map(cx.app, cx.net.now(), &map);
        send_map(cx, &map);
    }
    for shard in cx.app.engine.keyspace.numbers() {
        if cx.app.engine.keyspace.is_leader(shard)
            && let Some(result) = reconfiguration::advance(cx.app, shard, &map)
        {
            let (shard, epoch) = (shard.to_string(), map.epoch.to_string());
            request(
                &mut cx.app.clients,
                &mut cx.app.cluster,
                cx.net.now(),
                &["REPL", result, &shard, &epoch].map(str::as_bytes),
            );
        }
    }
    leader_transfer::tick(cx.app, &map);
}

/// Whether this node leads the meta shard and no change is pending there.
fn can_propose(engine: &Engine) -> bool {
    let idle = |meta: &Shard| meta.is_leader() && meta.is_fully_applied() && !meta.has_open_entry();
    engine.keyspace.meta().is_some_and(idle) && engine.is_idle(META)
}

/// Proposes the map that follows from the present one without a request, if there is one.
fn propose_next_map(node: &mut Node, now: Nanos, map: &Map) {
    let own_version = node.lifecycle.peer_version;
    let Some(peers) = node.cluster.peers() else {
        return;
    };
    let moved = moved_members(peers, map);
    let version = common_version(peers, map, own_version);
    let next = match plan::with_zones(map, &peers.membership.zones) {
        _ if !moved.is_empty() => plan::locate(map, moved),
        _ if version > map.version => plan::upgrade(map, version),
        with_zones => with_zones.or_else(|| next_step(node, now, map)),
    };
    if let Some(next) = next {
        propose(&mut node.engine, map, &next);
    }
}

/// The next step towards the target placement. If there is none, it is not looked for again until something changes.
fn next_step(node: &mut Node, now: Nanos, map: &Map) -> Option<Map> {
    let mut state = (
        map.epoch,
        absences::of(&node.cluster, &node.config, now, map),
    );
    if node.cluster.peers()?.membership.settled.as_ref() == Some(&state) {
        return None;
    }
    state.1.too_small = absences::too_small(node, map, &state.1);
    let (next, settled) = (
        plan::next(map, &state.1),
        &mut node.cluster.peers_mut()?.membership.settled,
    );
    if next.is_none() && settled.as_ref() != Some(&state) {
        for node in &state.1.too_small {
            log::warn!(
                "{} gets no further replicas: its share of the keys exceeds its memory or maxmemory",
                map.describe(*node)
            );
        }
        *settled = Some(state);
    }
    next
}

/// The version that all members speak; 0 if one cannot be reached.
fn common_version(peers: &Peers, map: &Map, own: u32) -> u32 {
    let version = |&node: &NodeId| match node == peers.own.node {
        true => own,
        false => {
            let identity = peers.links.to(node).and_then(|link| link.identity());
            identity.map_or(0, |identity| identity.version)
        }
    };
    map.nodes.keys().map(version).min().unwrap_or_default()
}

/// The members that this node reaches at another address than that of the map, or that the map calls lost.
fn moved_members(peers: &Peers, map: &Map) -> Vec<(NodeId, Address)> {
    let address = |node: NodeId| match node == peers.own.node {
        true => Some(&peers.own.address).filter(|address| address.is_valid()),
        false => Some(&peers.links.to(node)?.identity()?.address),
    };
    let found = map.nodes.iter().filter_map(|(&node, member)| {
        let address = address(node)?;
        let has_moved = *address != member.address || member.is_lost;
        has_moved.then(|| (node, address.clone()))
    });
    // A new node may have joined under its IP address before the name of the member that it replaces has led to it.
    let renamed = map
        .nodes
        .iter()
        .filter_map(|(&former, member): (&NodeId, &Member)| {
            let identity = peers.links.at(&member.address)?.identity()?;
            let node = map
                .node_by_name(&identity.name)
                .filter(|&node| node > former)?;
            let is_gone =
                !member.is_lost && former != peers.own.node && !peers.is_reachable(former);
            let is_new = identity.address == member.address && map.replicas_on(node).is_empty();
            (is_gone && is_new).then(|| (node, member.address.clone()))
        });
    found.chain(renamed).collect()
}

/// Proposes `next` as the map after `map`. No node reads it before it is committed.
fn propose(engine: &mut Engine, map: &Map, next: &Map) {
    let change = difference(map, next);
    // The service of a standby reports several times a second.
    let is_report = |name: &str| {
        name == standby::RECORD || name.starts_with(standby_mark::PREFIX) && !name.contains(' ')
    };
    let level = match change.strip_prefix("setting ").is_some_and(is_report) {
        true => log::Level::Debug,
        false => log::Level::Info,
    };
    log::log!(
        level,
        "proposing the cluster map of epoch {}: {change}",
        next.epoch
    );
    failpoint::reach(Point::MapProposed);
    let text = next.encode();
    let op = put_text(MAP_KEY, text.as_bytes());
    let (change, at_ms) = (encode::Change::One(op), engine.at_ms());
    engine
        .keyspace
        .change(META, &change, at_ms, &mut KeyChanges::default());
}

/// The difference between two maps, for the log.
fn difference(map: &Map, next: &Map) -> String {
    if next.version != map.version {
        return format!("all nodes speak version {}", next.version);
    }
    if (next.used_shards(), next.weight(0)) != (map.used_shards(), map.weight(0)) {
        return format!(
            "{} shards, of which the first counts as {}",
            next.used_shards(),
            next.weight(0)
        );
    }
    if next.replicas != map.replicas {
        return format!("{} replicas of each shard", next.replicas);
    }
    let is_changed =
        |(shard, placement): &(u16, &Placement)| map.placement(*shard) != Some(placement);
    let Some((shard, placement)) = next.every_placement().find(is_changed) else {
        let changed = next.nodes.iter();
        let changed = changed.filter(|(node, member)| map.nodes.get(node) != Some(member));
        let nodes = changed.map(|(&node, _)| next.describe(node));
        let all = nodes.chain(map.catalog.differences(&next.catalog));
        return all.collect::<Vec<_>>().join(", ");
    };
    let text = |replicas: &[ReplicaId]| {
        let texts: Vec<String> = replicas.iter().map(ToString::to_string).collect();
        texts.join(" ")
    };
    let (shard, replicas) = (shard_name(shard), text(&placement.replicas));
    match &placement.next {
        Some(target) => format!("shard {shard}: from {replicas} to {}", text(target)),
        None => format!("shard {shard}: complete, {replicas}"),
    }
}

/// Decides on a request, as the leader of the meta shard.
pub fn decide(ctx: &mut Context<'_, '_, '_>, request: &MembershipRequest) -> Flow {
    let peers = ctx.node.cluster.peers();
    let map = peers.and_then(|peers| peers.map.clone());
    let Some(map) = map.filter(|_| can_propose(&ctx.node.engine)) else {
        return Flow::Waits(Reason::Log(META));
    };
    failpoint::reach(Point::MembershipRequested);
    let next = match request {
        _ if ctx
            .node
            .cluster
            .peers()
            .is_some_and(|it| is_outdated(it, &map, request)) =>
        {
            Ok(map.clone())
        }
        MembershipRequest::Join(name, address) => {
            let peers = ctx.node.cluster.peers();
            let is_reachable = |node| peers.is_some_and(|peers| peers.is_reachable(node));
            plan::join(&map, name, address, is_reachable)
        }
        MembershipRequest::Replace(name, former, address) => {
            let peers = ctx.node.cluster.peers();
            // The request of an earlier process may arrive after that of the running one.
            let is_free = |peers: &Peers| {
                let mut there = map.nodes.iter().filter(|(_, it)| it.address == *address);
                !there.any(|(&node, _)| peers.is_reachable(node))
            };
            let peers = peers.filter(|peers| is_free(peers));
            match peers.filter(|peers| check_replacement(peers, &map, *former).is_ok()) {
                Some(peers) => {
                    plan::replace(&map, *former, name, address, |it| peers.is_reachable(it))
                }
                None => Ok(map.clone()),
            }
        }
        MembershipRequest::Leave(node) => plan_leave(ctx.node, ctx.net.now(), &map, *node),
        MembershipRequest::Complete(shard, epoch) if *epoch == map.epoch => {
            Ok(plan::complete(&map, *shard).unwrap_or_else(|| map.clone()))
        }
        MembershipRequest::Cancel(shard, epoch) if *epoch == map.epoch => {
            Ok(plan::cancel(&map, *shard).unwrap_or_else(|| map.clone()))
        }
        MembershipRequest::Leaders(epoch, leaders) if *epoch == map.epoch => {
            plan::choose_leaders(&map, leaders)
        }
        MembershipRequest::Grow(shards @ 1..=SHARDS_MAX, weight) => {
            let absences = absences::of(&ctx.node.cluster, &ctx.node.config, ctx.net.now(), &map);
            Ok(plan::grow(&map, (*shards, *weight), &absences).unwrap_or_else(|| map.clone()))
        }
        MembershipRequest::Grow(..)
        | MembershipRequest::Complete(..)
        | MembershipRequest::Cancel(..)
        | MembershipRequest::Leaders(..) => Ok(map.clone()),
    };
    match next {
        Ok(next) if next == map => {
            ctx.reply.ok();
            Flow::Continue
        }
        Ok(next) => run::effect(ctx, CommandId::Repl, META, |ctx| {
            propose(&mut ctx.node.engine, &map, &next);
            ctx.reply.ok();
        }),
        Err(reason) => ctx.error(&format!("ERR {}", reason.text(&map))),
    }
}

/// The map in which a member leaves. The spread keys of a running one must fit the others.
fn plan_leave(node: &Node, now: Nanos, map: &Map, member: NodeId) -> Result<Map, MembershipError> {
    let absences = absences::of(&node.cluster, &node.config, now, map);
    plan::check_leave(map, member, &absences)?;
    let next = plan::leave(map, member)?;
    let has_keys = map.replicas_on(member).iter().any(|it| it.0 != META);
    if map.growth.is_some()
        && next != *map
        && has_keys
        && !absences.unreachable.contains(&member)
        && let Some(&other) = absences::too_small(node, &next, &absences).first()
    {
        return Err(MembershipError::TooSmall(member, other));
    }
    Ok(next)
}

/// Whether a request may be that of an earlier process. It would displace the newest member, which has its address and
/// may still be starting, although its node has not answered there.
fn is_outdated(peers: &Peers, map: &Map, request: &MembershipRequest) -> bool {
    let (name, former, address) = match request {
        MembershipRequest::Join(name, address) => (name, None, address),
        MembershipRequest::Replace(name, former, address) => (name, Some(former), address),
        _ => return false,
    };
    let has_answered = peers.links.at(address).is_some_and(|link| {
        link.identity().is_some_and(|it| it.name == *name)
            || link
                .failures
                .reason
                .as_ref()
                .is_some_and(|it| it.ends_with(name.as_str()))
    });
    let newest = map
        .nodes
        .last_key_value()
        .filter(|(node, _)| Some(*node) != former);
    !has_answered && newest.is_some_and(|(_, it)| it.address == *address && !it.is_lost)
}

/// Checks that the cluster can do without the data of a member.
///
/// # Errors
/// Why it cannot, for the log of that node.
pub fn check_replacement(peers: &Peers, map: &Map, former: NodeId) -> Result<(), String> {
    let lacks_majority = |placement: &Placement| {
        let voters = placement.replicas.iter();
        let reachable = voters.filter(|replica| isolation::is_responsive(peers, replica.node()));
        reachable.count() * 2 <= placement.replicas.len()
    };
    let weak = map.every_placement().find(|(_, it)| lacks_majority(it));
    let is_draining = map.nodes.get(&former).is_none_or(|it| it.is_draining);
    let name = map.describe(former);
    Err(match weak {
        _ if peers.is_reachable(former) => {
            format!("{name} is running: this directory is a copy of its data")
        }
        _ if is_draining => format!("{name} is leaving the cluster"),
        Some((shard, _)) => format!(
            "the reachable replicas of shard {} are no majority",
            shard_name(shard)
        ),
        None => return Ok(()),
    })
}

/// Changes the catalog, as the leader of the meta shard. The response is the new map.
pub fn decide_on_contents(
    ctx: &mut Context<'_, '_, '_>,
    command: CommandId,
    args: Args<'_>,
) -> Flow {
    let peers = ctx.node.cluster.peers();
    let map = peers.and_then(|peers| peers.map.clone());
    // Without a lease, a deposed leader could find that a request changes nothing in its outdated catalog.
    let Some(map) = map.filter(|_| can_propose(&ctx.node.engine) && ctx.node.has_current_catalog())
    else {
        return Flow::Waits(Reason::Log(META));
    };
    run::effect(ctx, command, META, |ctx| {
        match catalog::changed_map(&mut ctx.node.scripts, &map, command, args) {
            Ok(next) if next != map => {
                propose(&mut ctx.node.engine, &map, &next);
                ctx.reply.bulk(next.encode().as_bytes());
            }
            // The request may repeat one that is stored but not confirmed.
            Ok(_) => ctx.reply.bulk(map.encode().as_bytes()),
            Err(text) => ctx.reply.error(&text),
        }
    })
}

/// CLUSTER MEET host port [peer port]: connects to a node, which then joins.
pub fn meet(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let text = |at: usize| String::from_utf8_lossy(args.at(at)).into_owned();
    let (host, port) = (text(2), text(3));
    let port_number = port.parse().unwrap_or(0);
    let peer_port = args.get(4).map(|_| text(4).parse().unwrap_or(0));
    let valid = Address::new(&host, port_number).filter(|it| it.is_valid() && peer_port != Some(0));
    let default = ctx.node.config.options.peer_port;
    let valid = valid.map(|it| it.or_peer_port(peer_port.or(default)));
    match (ctx.node.cluster.peers_mut(), valid) {
        (Some(peers), Some(address)) => {
            peers.membership.meeting.insert(address);
            ctx.reply.ok();
            ctx.net.call_later(Duration::ZERO, links::reconcile);
            Flow::Continue
        }
        _ => {
            let address = format!("{host}:{port}");
            ctx.error(&format!(
                "ERR Invalid node address specified: {}",
                address.escape_debug()
            ))
        }
    }
}

/// CLUSTER FORGET node, CLUSTER LEAVE: `name` is the address, host, name or number of the member that shall leave.
pub fn leave(ctx: &mut Context<'_, '_, '_>, spec: &'static CommandSpec, name: &str) -> Flow {
    let map = ctx.node.cluster.place().map(|(map, _)| map);
    let nodes = map.map_or_else(Vec::new, |map| map.nodes_called(name));
    let node = match (map, &nodes[..]) {
        (_, &[node]) => node,
        (Some(map), [_, ..]) => {
            let choice = |&it| format!("{} for {}", map.argument_for(it), map.describe(it));
            let choices = nodes.iter().map(choice).collect::<Vec<_>>().join(", ");
            return ctx.error(&format!(
                "ERR Unknown node {name}: several members are there; use {choices}"
            ));
        }
        _ => return ctx.error(&format!("ERR Unknown node {}", name.escape_debug())),
    };
    let node = node.to_string();
    let request = frames::command(&[b"REPL", b"LEAVE", node.as_bytes()]);
    let message = Message::Command(request.args()).encode();
    forward::request(ctx, spec.id, message, META, spec.is(flag::WRITE));
    Flow::Pending
}

/// Sends the map to all nodes that do not have it yet.
fn send_map(cx: &mut Cx<'_, Node>, map: &Map) {
    let seed = cx.app.engine.hash_seed();
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    for (_, link) in peers.other_links() {
        if link.announced.epoch < map.epoch {
            link.announced.epoch = map.epoch;
            failpoint::reach(Point::MapSent);
            link.send_map(&mut cx.net, "MAP", map, seed);
        }
    }
}
