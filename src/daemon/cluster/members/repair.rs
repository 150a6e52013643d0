//! A member whose files are damaged joins its cluster again as a new, empty member.
//!
//! ```text
//!   damaged node, still loading ─ REPL REPLACE name former address ─▶ any member ─▶ leader of the meta shard
//!                               ◀─ a refusal, or seed and map ───────            ◀─ the map: former member lost
//!   files put aside ─▶ a normal start ─▶ each replica: learner, snapshot, vote
//! ```
//!
//! The node has forgotten entries and votes, so it must not use its replica ids again. It takes a new name, and thereby
//! gets a new number and new ids. [`membership`](super::membership) then replaces the replicas as for any lost node.
//!
//! Nothing changes on the disk before the map with the new name is committed. The leader of the meta shard proposes it
//! only if it reaches a majority of every shard without the former member.
//!
//! Until then the node accepts no link. Its error contains its new name, which shows the others at which member's
//! address it runs, also if it can no longer read its identity.
//!
//! A running member with a corrupted value file has its log and its votes. It transfers its leaderships, and keeps
//! voting until the others can [do without it](can_do_without). Then it records the damage and restarts, which leads to
//! the request above. If that is not admitted soon, it loads its data and votes again.

use std::collections::BTreeSet;

use crate::config::address::Address;
use crate::directory::files::DAMAGED;
use crate::directory::identity::Identity;
use crate::directory::repair::{REPLICAS_MIN, Remains};
use crate::disk::Damage;
use crate::node::context::{Context, Flow};
use crate::node::peers::{Cluster, Peers, Repair};
use crate::node::stats::value_damage::ValueDamage;
use crate::node::{Lifecycle, Node, Stopping};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::topology::map::{META, Map, Member, NodeId};
use crate::wire::request::Args;

use super::membership;
use crate::cluster::health::isolation;
use crate::cluster::peers::identity;
use crate::cluster::peers::{inbound, links};

/// Ticks between two requests.
const REQUEST_TICKS: u64 = 3;
/// Ticks after which a refusal is logged. Links to the former member may take that long to fail.
const QUIET_TICKS: u64 = 30;
/// Different refusals that are logged.
const REFUSALS_MAX: usize = 20;
/// Ticks after which a node with only a corrupted value file stops waiting for its admission.
const ADMISSION_TICKS: u64 = 100;
/// In place of a former name that is unknown.
const UNKNOWN_NAME: &str = "-";

/// Connects to the other members, under the name of this run.
pub fn start(cx: &mut Cx<'_, Node>, damage: &Damage, Remains { name, map }: Remains) {
    log::error!(
        "cannot load the data: {damage}. This node gets the data from the other members as soon as a majority of them has \
         admitted it again; until then nothing is changed"
    );
    let is_former = |member: &&Member| Some(&member.name) == name.as_ref();
    let members = map.iter().flat_map(|map| map.nodes.values());
    let (former, others): (Vec<&Member>, Vec<&Member>) = members.partition(is_former);
    let mut peers = Peers::new(identity::own_identity(&cx.app.config, &cx.app.lifecycle));
    peers.membership.meeting = others.iter().map(|it| it.address.clone()).collect();
    peers.membership.repair = Some(Repair {
        former_address: former.first().map(|member| member.address.clone()),
        knows_users: map.is_some(),
        former_name: name,
        refusals: BTreeSet::new(),
    });
    if map.is_none() && cx.app.config.options.is_standalone() {
        log::error!(
            "the addresses of the other members are lost: start this node with --join ADDRESS"
        );
    }
    cx.app.cluster.0 = Some(Box::new(peers));
    links::reconcile(cx);
}

/// The repair of this node, while it waits for its admission.
pub fn pending(cluster: &Cluster) -> Option<&Repair> {
    cluster.peers()?.membership.repair.as_ref()
}

/// The error of commands meanwhile.
pub fn waiting_text(lifecycle: &Lifecycle) -> String {
    let name = &lifecycle.name;
    format!(
        "LOADING the files of this node are damaged: it waits until a majority of the cluster admits it as {name}"
    )
}

/// At every tick, in place of all other work of a member: repeats the request.
pub fn tick(cx: &mut Cx<'_, Node>) {
    links::tick(cx);
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    peers.ticks += 1;
    if peers.ticks >= ADMISSION_TICKS && cx.app.engine.may_load_damaged() {
        // If a request is admitted later, the leader of the meta shard finds the former member and keeps it.
        log::warn!(
            "the repair is not admitted: continuing as the former member, with the damaged values"
        );
        disconnect(cx);
        return cx.app.engine.load_damaged();
    }
    let repair = peers.membership.repair.as_ref();
    let Some(repair) = repair.filter(|_| peers.ticks.is_multiple_of(REQUEST_TICKS)) else {
        return;
    };
    // A node that listens on all addresses does not know its host name. Without a map, the members look for it.
    let (former, address) = match (&repair.former_address, peers.own.learns_address) {
        (_, false) => (repair.former_name.as_deref(), &peers.own.address),
        (Some(address), true) => (repair.former_name.as_deref(), address),
        (None, true) => (None, &peers.own.address),
    };
    let (name, former) = (&peers.own.name, former.unwrap_or(UNKNOWN_NAME));
    let line = format!("REPL REPLACE {name} {former} {address}");
    let links = peers.links.iter().map(|(_, link)| link);
    for link in links.filter(|link| link.is_ready()) {
        link.send_line(&mut cx.net, &line);
    }
}

/// Processes the reply of a member: nothing, `-` and a refusal, or the seed and the map that admits this node.
pub fn on_reply(cx: &mut Cx<'_, Node>, reply: &[u8]) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    if let (Some(reason), Some(repair)) = (reply.strip_prefix(b"-"), &mut peers.membership.repair) {
        let reason = String::from_utf8_lossy(reason).escape_debug().to_string();
        let is_due = peers.ticks >= QUIET_TICKS && repair.refusals.len() < REFUSALS_MAX;
        if is_due && repair.refusals.insert(reason.clone()) {
            log::warn!("waiting for the repair: {reason}");
        }
        return;
    }
    let node = peers.own.name.clone();
    let decoded = inbound::decode_map(reply).ok();
    let Some((map, seed)) = decoded.filter(|(map, _)| map.node_by_name(&node).is_some()) else {
        return;
    };
    log::warn!(
        "admitted as a new member: the former files are kept as {DAMAGED}*; remove them when this node has caught up"
    );
    disconnect(cx);
    cx.app.apply_catalog(map.catalog.clone(), &mut cx.net);
    let shards = map.shards;
    let identity = Identity { shards, node, seed };
    cx.app.engine.begin_again(identity, map);
}

/// Ends the requests, before the data are loaded again.
fn disconnect(cx: &mut Cx<'_, Node>) {
    if let Some(mut peers) = cx.app.cluster.0.take() {
        for connector in peers.links.retain(|_| false) {
            cx.net.disconnect(connector);
        }
    }
}

/// Several times a second, in a running member: begins the repair of its value files, or completes one.
pub fn watch(node: &mut Node, now: Nanos) {
    let is_due = node.engine.is_repair_due() && node.lifecycle.stopping == Stopping::No;
    if !is_due && !node.engine.has_former_values() {
        return;
    }
    let Some((peers, (map, _))) = node.cluster.peers().zip(node.cluster.place()) else {
        return;
    };
    let is_settled = map.nodes.values().all(Member::is_active)
        && map.every_placement().all(|(_, it)| it.next.is_none());
    if !is_settled {
        return;
    }
    if node.engine.has_former_values() {
        return node.engine.remove_former_values();
    }
    if can_do_without(node, peers, map) && node.engine.mark_for_repair() {
        log::warn!(
            "restarting, to replace the damaged value files by the data of the other members"
        );
        node.lifecycle.restarts = true;
        node.lifecycle.stopping = Stopping::HandingOver(now);
    }
}

/// Whether all other members are up, none is repaired before this one, and each of its shards keeps a majority and has
/// an intact replica.
fn can_do_without(node: &Node, peers: &Peers, map: &Map) -> bool {
    let (own, mut intact) = (peers.own.node, BTreeSet::new());
    for &other in map.nodes.keys().filter(|&&it| it != own) {
        let state = node.state_of(other);
        let is_up =
            isolation::is_responsive(peers, other) && !peers.conditions.of(other).is_failing;
        let damage = ValueDamage::in_state(&state);
        if !is_up || state.is_empty() || other < own && damage.is_some_and(|it| it.is_corruption) {
            return false;
        }
        intact.extend(damage.is_none().then_some(other));
    }
    let is_replaceable = |shard: u16| {
        let voters = map.voters(shard);
        voters.len() >= REPLICAS_MIN && voters.iter().any(|it| intact.contains(&it.node()))
    };
    let mut shards = map
        .replicas_on(own)
        .into_iter()
        .map(|it| it.0)
        .chain([META]);
    node.led_shards().next().is_none() && shards.all(is_replaceable)
}

/// REPL REPLACE name former address, from a damaged node.
pub fn request(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let text = |at: usize| String::from_utf8_lossy(args.at(at));
    let Ok(address) = text(4).parse() else {
        return Flow::Close;
    };
    let (name, peers) = (text(2), ctx.node.cluster.peers());
    let Some((peers, map)) = peers.and_then(|peers| Some((peers, peers.map.as_ref()?))) else {
        ctx.reply.bulk(&[]);
        return Flow::Continue;
    };
    if map.node_by_name(&name).is_some() {
        let seed = ctx.node.engine.hash_seed();
        ctx.reply
            .bulk(format!("{seed}\n{}", map.encode()).as_bytes());
        return Flow::Continue;
    }
    let found = find_former(peers, map, &name, &text(3), address);
    let checked = found.and_then(|(former, address)| {
        membership::check_replacement(peers, map, former)?;
        Ok((former.to_string(), address.to_string()))
    });
    match checked {
        Ok((former, address)) => {
            let words = ["REPL", "REPLACE", &name, &former, &address];
            membership::request(
                &mut ctx.node.clients,
                &mut ctx.node.cluster,
                ctx.net.now(),
                &words.map(str::as_bytes),
            );
            ctx.reply.bulk(&[]);
        }
        Err(reason) => ctx.reply.bulk(format!("-{reason}").as_bytes()),
    }
    Flow::Continue
}

/// The member that the node `name` replaces, and the address of that node.
fn find_former(
    peers: &Peers,
    map: &Map,
    name: &str,
    former_name: &str,
    address: Address,
) -> Result<(NodeId, Address), String> {
    if let Some(former) = map.node_by_name(former_name) {
        return Ok((former, address));
    }
    let answers_there = |member: &Member| {
        let link = peers.links.at(&member.address);
        let reason = link.and_then(|link| link.failures.reason.as_ref());
        reason.is_some_and(|reason| reason.ends_with(name))
    };
    // Of several members with that address, the earlier ones are lost already.
    let found = map.nodes.iter().rfind(|(_, member)| answers_there(member));
    let found = found.map(|(&former, member)| (former, member.address.clone()));
    found.ok_or_else(|| {
        "no member has the name or the address of this node: start it with an empty data directory and --join"
            .to_owned()
    })
}
