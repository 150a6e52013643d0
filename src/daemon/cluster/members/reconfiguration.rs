//! The leader of a shard changes the members of its group to those that the cluster map requests.
//!
//! - A replica gets a vote when it has nearly all of the log. The two changes of a step are one joint configuration
//!   that is entered and left explicitly: meanwhile a majority of the old *and* of the new members must agree.
//! - A change is complete when the remaining members know of it whatever else is lost: they have committed an entry
//!   after it. Only then is the old replica removed, which they no longer need.
//! - A leader that is removed transfers the leadership first.
//! - A new replica that is unreachable for a minute, or whose node is to leave, is given up (`REPL CANCEL`) as long as
//!   it has no vote. What a leader has done for it is reverted: a shard always moves towards the map.
//! - A voter is removed only when a majority of the remaining ones has answered since the map has requested that.
//!   Otherwise the change is given up in the same way.

use crate::node::Node;
use crate::node::catalog::renewal;
use crate::node::peers::Peers;
use crate::shard::Shard;
use crate::shard::members::Change;
use crate::shard::replication::Follower;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{Map, Member, ReplicaId, shard_name};

use crate::cluster::replicas::leader_transfer;

/// Log entries that a learner may lack when it gets its vote.
const LAG_MAX: u64 = 100;
/// Checks for which a new replica may be unreachable before it is given up: a minute.
const UNREACHABLE_MAX: u32 = 600;

/// Takes the next step for a shard that this node leads. Also when the map requests no change: a cancelled one may have
/// left a learner. Returns the subcommand of `REPL` that reports the result, once there is one.
pub(in crate::cluster) fn advance(node: &mut Node, shard: u16, map: &Map) -> Option<&'static str> {
    let placement = map.placement(shard)?;
    let target = placement.next.as_ref().unwrap_or(&placement.replicas);
    let is_active = |id: &ReplicaId| map.nodes.get(&id.node()).is_some_and(Member::is_active);
    let new = target.iter().filter(|id| !placement.replicas.contains(id));
    let is_wanted = new.clone().all(is_active);
    let new: Vec<u64> = new.map(|replica| replica.0).collect();
    let target: Vec<u64> = target.iter().map(|replica| replica.0).collect();
    let replica = node.engine.keyspace.shard(shard);
    let planned = |id: &u64| u64::from(ReplicaId(*id).generation());
    if replica.members().all().iter().map(planned).max() > Some(map.epoch) {
        // The group has members of a later map.
        return None;
    }
    let is_unreachable = placement.next.is_some() && lacks_replica(replica, &new, &target);
    let next = match next_step(replica, &target) {
        Step::Change(Change::EnterJoint { .. })
            if !renewal::allows_move(&node.catalog, placement) =>
        {
            Step::Wait
        }
        step => step,
    };
    let peers = node.cluster.peers_mut()?;
    let is_removal =
        placement.next.is_some() && new.is_empty() && target.len() < replica.members().voters.len();
    let is_unsafe =
        is_removal && !replica.members().is_joint() && !has_answered(peers, map.epoch, &target);
    let is_unreachable = is_unreachable || is_unsafe;
    let checks = &mut peers.membership.unreachable_checks;
    let checks = checks.entry(shard).or_default();
    *checks = if is_unreachable { *checks + 1 } else { 0 };
    let is_hopeless = is_unreachable && (!is_wanted || *checks > UNREACHABLE_MAX);
    if is_hopeless && is_unsafe {
        // No later answer counts: the cancellation is on its way.
        peers.membership.removal = Some((map.epoch, u64::MAX));
    }
    let keyspace = &mut node.engine.keyspace;
    match next {
        _ if is_hopeless => return Some("CANCEL"),
        _ if is_unsafe => {}
        Step::Wait => {}
        Step::Complete if placement.next.is_none() => {}
        Step::Complete if !keyspace.confirm_members(shard) => {}
        Step::Complete => return Some("COMPLETE"),
        Step::Change(change) => {
            log::info!("shard {}: {}", shard_name(shard), describe(map, &change));
            failpoint::reach(Point::MembersProposed);
            keyspace.change_members(shard, &change);
        }
        Step::Transfer(to) => leader_transfer::begin(&mut node.cluster, shard, to),
    }
    None
}

/// A change in words, for the log.
fn describe(map: &Map, change: &Change) -> String {
    let node = |id: &u64| map.describe(ReplicaId(*id).node());
    match change {
        Change::AddLearner(id) => format!("copying it to {}", node(id)),
        Change::Remove(id) => format!("giving up the copy on {}", node(id)),
        Change::EnterJoint { add, remove } => {
            let added = add.iter().map(|id| format!("{} gets a vote", node(id)));
            let removed = remove
                .iter()
                .map(|id| format!("{} loses its vote", node(id)));
            added.chain(removed).collect::<Vec<_>>().join(", ")
        }
        Change::LeaveJoint => "completing the change of its voters".to_owned(),
    }
}

/// Whether the change can be cancelled, because the new replica has no vote, and a replica that lacks its vote is
/// unreachable.
fn lacks_replica(shard: &Shard, new: &[u64], target: &[u64]) -> bool {
    let (members, followers) = (shard.members(), shard.followers());
    let is_voter = |id: &u64| members.voters.contains(id);
    let is_active = |id: &u64| followers.iter().any(|it| it.replica == *id && it.is_active);
    let mut learners = target.iter().filter(|id| !is_voter(id));
    !members.is_joint() && !new.iter().any(is_voter) && learners.any(|id| !is_active(id))
}

/// Whether a majority of these replicas has answered since this node has seen the map of this epoch.
fn has_answered(peers: &mut Peers, epoch: u64, replicas: &[u64]) -> bool {
    let known = peers.membership.removal.filter(|&(of, _)| of == epoch);
    let (_, since) = *peers
        .membership
        .removal
        .insert(known.unwrap_or((epoch, peers.ticks)));
    let nodes = replicas.iter().map(|&id| ReplicaId(id).node());
    let answers = |node| {
        peers
            .links
            .to(node)
            .is_some_and(|it| it.is_ready() && it.ticks.received > since)
    };
    nodes
        .filter(|&node| node == peers.own.node || answers(node))
        .count()
        * 2
        > replicas.len()
}

/// What the leader of a shard does next to reach the members that the map requests.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Wait,
    Change(Change),
    /// Transfer the leadership to this replica.
    Transfer(u64),
    Complete,
}

fn next_step(shard: &Shard, target: &[u64]) -> Step {
    let (members, followers) = (shard.members(), shard.followers());
    let has_caught_up = |id: &u64| {
        let follower = followers.iter().find(|follower| follower.replica == *id);
        let has_log = |it: &Follower| it.matched + LAG_MAX >= shard.last_index();
        follower.is_some_and(|it| it.is_active && it.has_base && has_log(it))
    };
    let transfer = |to: &[u64]| {
        let mut voters = to.iter().filter(|id| members.voters.contains(id));
        let transferee = voters.find(|id| has_caught_up(id));
        transferee.map_or(Step::Wait, |&id| Step::Transfer(id))
    };
    if members.is_joint() {
        return match members.voters.contains(&shard.replica()) {
            true => Step::Change(Change::LeaveJoint),
            false => transfer(&members.voters),
        };
    }
    let without = |all: &[u64], some: &[u64]| -> Vec<u64> {
        let rest = all.iter().filter(|id| !some.contains(id));
        rest.copied().collect()
    };
    let (missing, surplus) = (
        without(target, &members.voters),
        without(&members.voters, target),
    );
    if let Some(&unwanted) = without(&members.learners, target).first() {
        return Step::Change(Change::Remove(unwanted));
    }
    if missing.is_empty() && surplus.is_empty() {
        return Step::Complete;
    }
    if let Some(&new) = without(&missing, &members.learners).first() {
        return Step::Change(Change::AddLearner(new));
    }
    if !missing.iter().all(has_caught_up) {
        return Step::Wait;
    }
    if !surplus.contains(&shard.replica()) {
        return Step::Change(Change::EnterJoint {
            add: missing,
            remove: surplus,
        });
    }
    match target.iter().any(|id| members.voters.contains(id)) {
        true => transfer(target),
        // No voter remains: a new one can lead when it has its vote.
        false => Step::Change(Change::EnterJoint {
            add: missing,
            remove: Vec::new(),
        }),
    }
}
