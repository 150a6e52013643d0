//! Changes of the cluster map: bootstrap, membership, and single steps towards the target placement.
//!
//! ```text
//!   bootstrap ── join, leave ──> next ──> the change is made ──> complete ──> next ──> … ──> None: target reached
//! ```
//!
//! [`next`] depends on the map only. It asks [`place`] for the target placement, given the current one, and takes one
//! step towards it. No plan is stored that another joining node or a change of leader could invalidate. The steps, in
//! order of priority:
//!
//! 1. *Repair*: a shard with too few replicas gets another one. A replica on a draining node is replaced or, if too few
//!    active nodes are left, removed. The shard with the fewest replicas on active nodes comes first.
//! 2. *Balance*: a replica is replaced by one on a node with fewer replicas.
//! 3. *Leaders*: the replicas of all shards are reordered, which moves no data, unless an operator has
//!    [chosen](choose_leaders) them.
//! 4. *Forget*: a draining member without replicas is deleted from the map.
//!
//! This terminates. A repair reduces the number of replicas that are on draining nodes, missing, or superfluous, and
//! only a membership change increases it. A balance step is taken when that number is 0 and leaves it so; it moves a
//! replica to a node that has fewer by two or more, which reduces the sum of the squares of the loads.
//!
//! Invariants: each returned map that differs from the given one has the next epoch and passes [`Map::check`]. At most
//! one change is pending in the whole map, of one replica of one shard. No step reduces the number of a shard's
//! replicas on active nodes below the target.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::catalog::Catalog;
use crate::config::NODES_MAX;
use crate::config::address::Address;

use super::map::{EPOCH_MAX, META, Map, Member, NodeId, Placement, ReplicaId, is_name, shard_name};
use super::placement::place;

/// Why a membership change is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipError {
    /// The node's name is invalid.
    Name(String),
    /// The address cannot be connected to.
    Address(Address),
    /// There are [`NODES_MAX`] members already.
    Full,
    /// The node is not a member.
    Unknown(NodeId),
    /// The node is the only active one.
    Last(NodeId),
    /// The node holds a replica of this shard, or is about to.
    Holds(NodeId, u16),
    /// Epochs or node numbers are used up.
    Exhausted,
}

impl fmt::Display for MembershipError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MembershipError::Name(name) => write!(
                f,
                "'{}' is not a node name: expected 40 lower-case hex digits",
                name.escape_debug()
            ),
            MembershipError::Address(address) => {
                write!(f, "cannot connect to the address {address}")
            }
            MembershipError::Full => {
                write!(f, "the cluster has {NODES_MAX} nodes, which is the limit")
            }
            MembershipError::Unknown(node) => {
                write!(f, "node {node} is not a member of the cluster")
            }
            MembershipError::Last(node) => write!(f, "node {node} is the only active node"),
            MembershipError::Holds(node, shard) => {
                write!(
                    f,
                    "node {node} holds a replica of shard {}",
                    shard_name(*shard)
                )
            }
            MembershipError::Exhausted => f.write_str("the epochs or node numbers are used up"),
        }
    }
}

/// The first map of a new cluster, with the target placement. Nodes are numbered in the order given.
///
/// # Errors
/// The violation that [`Map::check`] finds.
pub fn bootstrap(
    cluster: u64,
    shards: u16,
    replicas: u8,
    members: Vec<(String, Address)>,
) -> Result<Map, String> {
    let nodes: BTreeMap<NodeId, Member> = (1..)
        .zip(members)
        .map(|(node, (name, address))| (node, new_member(name, address)))
        .collect();
    let numbers: Vec<NodeId> = nodes.keys().copied().collect();
    let first = |node: &NodeId| ReplicaId::new(*node, 1);
    let placed = |list: &Vec<NodeId>| Placement::new(list.iter().map(first).collect());
    let placements = place(&numbers, shards, replicas.into(), None);
    let meta = numbers.iter().take(replicas.into()).map(first).collect();
    let map = Map {
        cluster,
        epoch: 1,
        shards,
        replicas,
        next_node: numbers.len() as NodeId + 1,
        version: 0,
        has_chosen_leaders: false,
        nodes,
        meta: Placement::new(meta),
        placements: placements.iter().map(placed).collect(),
        catalog: Catalog::default(),
    };
    map.check().map(|()| map)
}

fn new_member(name: String, address: Address) -> Member {
    Member {
        name,
        address,
        is_draining: false,
        is_lost: false,
    }
}

/// Adds the node `name` at `address`. Returns an equal map if it is a member.
///
/// An unreachable member with the same address has probably lost its data, and with them its name: the new node
/// replaces it. It is marked as lost until it returns.
///
/// # Errors
/// The node cannot join.
pub fn join(
    map: &Map,
    name: &str,
    address: &Address,
    is_reachable: impl Fn(NodeId) -> bool,
) -> Result<Map, MembershipError> {
    if !is_name(name) {
        return Err(MembershipError::Name(name.to_owned()));
    }
    if !address.is_valid() {
        return Err(MembershipError::Address(address.clone()));
    }
    if map.node_by_name(name).is_some() {
        return Ok(map.clone());
    }
    if map.nodes.len() >= NODES_MAX {
        return Err(MembershipError::Full);
    }
    let mut next = next_epoch(map).ok_or(MembershipError::Exhausted)?;
    let next_node = next
        .next_node
        .checked_add(1)
        .ok_or(MembershipError::Exhausted)?;
    for (&node, member) in &mut next.nodes {
        member.is_lost |= member.address == *address && !is_reachable(node);
    }
    let member = new_member(name.to_owned(), address.clone());
    next.nodes.insert(next.next_node, member);
    next.next_node = next_node;
    Ok(next)
}

/// As [`join`], in place of the member `former`, which is lost whatever its address was.
///
/// # Errors
/// The node cannot join.
pub fn replace(
    map: &Map,
    former: NodeId,
    name: &str,
    address: &Address,
    is_reachable: impl Fn(NodeId) -> bool,
) -> Result<Map, MembershipError> {
    let mut next = join(map, name, address, is_reachable)?;
    if next.epoch > map.epoch
        && let Some(member) = next.nodes.get_mut(&former)
    {
        member.is_lost = true;
    }
    Ok(next)
}

/// The map of a new cluster `cluster` that has only the member `node`, with these replicas. The catalog stays.
///
/// # Errors
/// The violation that [`Map::check`] finds.
pub fn continue_alone(
    map: &Map,
    cluster: u64,
    node: NodeId,
    replica_of: impl Fn(u16) -> ReplicaId,
) -> Result<Map, String> {
    let mut next = map.clone();
    (next.cluster, next.has_chosen_leaders) = (cluster, false);
    next.nodes.retain(|&id, _| id == node);
    for member in next.nodes.values_mut() {
        (member.is_draining, member.is_lost) = (false, false);
    }
    for shard in (0..map.shards).chain([META]) {
        let replica = replica_of(shard);
        // A replica may be of a later map than the last one that this node has stored.
        next.epoch = next.epoch.max(replica.generation().into());
        if let Some(placement) = next.placement_mut(shard) {
            *placement = Placement::new(vec![replica]);
        }
    }
    next.epoch += 1;
    next.check().map(|()| next)
}

/// Records where members were found. They are not lost. Another member with one of these addresses is, unless both have
/// data and may have exchanged their addresses: it was admitted late, at the request of an earlier process there, or
/// the found one has replaced it and joined under another name of that machine.
pub fn locate(map: &Map, found: Vec<(NodeId, Address)>) -> Option<Map> {
    let mut next = next_epoch(map)?;
    let voters = map.every_placement().flat_map(|(_, it)| &it.replicas);
    let with_data: Vec<NodeId> = voters.map(|replica| replica.node()).collect();
    for (node, member) in &mut next.nodes {
        let mut there = found
            .iter()
            .filter(|(_, address)| *address == member.address);
        member.is_lost |=
            there.any(|(other, _)| !(with_data.contains(node) && with_data.contains(other)));
    }
    for (node, address) in found {
        if let Some(member) = next.nodes.get_mut(&node) {
            (member.address, member.is_lost) = (address, false);
        }
    }
    Some(next)
}

/// Records the version that every member speaks.
pub fn upgrade(map: &Map, version: u32) -> Option<Map> {
    let mut next = next_epoch(map)?;
    next.version = version;
    Some(next)
}

/// Makes nodes the preferred leaders of shards in which they have a replica. Without any, balances the leaders. Returns
/// an equal map if nothing changes.
///
/// # Errors
/// The epochs are used up.
pub fn choose_leaders(map: &Map, leaders: &[(u16, NodeId)]) -> Result<Map, MembershipError> {
    let mut next = next_epoch(map).ok_or(MembershipError::Exhausted)?;
    for &(shard, node) in leaders {
        if let Some(Placement { replicas, next }) = next.placement_mut(shard) {
            for list in [replicas].into_iter().chain(next) {
                list.sort_by_key(|replica| replica.node() != node);
            }
        }
    }
    let balanced = Target::of(&next).order(&next);
    next.has_chosen_leaders = balanced.is_some() && !leaders.is_empty();
    if let Some(balanced) = balanced.filter(|_| leaders.is_empty()) {
        (next.meta, next.placements) = (balanced.meta, balanced.placements);
    }
    let is_same = next.has_chosen_leaders == map.has_chosen_leaders
        && next.every_placement().eq(map.every_placement());
    Ok(if is_same { map.clone() } else { next })
}

/// Drains a node. Returns an equal map if it is being drained already.
///
/// # Errors
/// The node is not a member, or the only active one.
pub fn leave(map: &Map, node: NodeId) -> Result<Map, MembershipError> {
    let member = map.nodes.get(&node).ok_or(MembershipError::Unknown(node))?;
    if member.is_draining {
        return Ok(map.clone());
    }
    if map.active_nodes() == [node] {
        return Err(MembershipError::Last(node));
    }
    let mut next = next_epoch(map).ok_or(MembershipError::Exhausted)?;
    if let Some(member) = next.nodes.get_mut(&node) {
        member.is_draining = true;
    }
    Ok(next)
}

/// The map with this catalog; an equal one if nothing has changed.
///
/// # Errors
/// The catalog is invalid, or the epochs are used up.
pub fn with_catalog(map: &Map, catalog: Catalog) -> Result<Map, String> {
    if map.catalog == catalog {
        return Ok(map.clone());
    }
    let mut next = next_epoch(map).ok_or_else(|| MembershipError::Exhausted.to_string())?;
    next.catalog = catalog;
    next.check().map(|()| next)
}

/// Deletes a member that holds no replicas.
///
/// # Errors
/// The node is not a member, holds a replica, or is the only active one.
pub fn forget(map: &Map, node: NodeId) -> Result<Map, MembershipError> {
    if !map.nodes.contains_key(&node) {
        return Err(MembershipError::Unknown(node));
    }
    if let Some((shard, _)) = map.replicas_on(node).first() {
        return Err(MembershipError::Holds(node, *shard));
    }
    if map.active_nodes() == [node] {
        return Err(MembershipError::Last(node));
    }
    let mut next = next_epoch(map).ok_or(MembershipError::Exhausted)?;
    next.nodes.remove(&node);
    Ok(next)
}

/// The next step towards the target; `None` if it is reached, or if a change is pending.
pub fn next(map: &Map) -> Option<Map> {
    let is_changing = |(_, placement): (u16, &Placement)| placement.next.is_some();
    if map.every_placement().any(is_changing) {
        return None;
    }
    let target = Target::of(map);
    target
        .change(map)
        .or_else(|| target.order(map).filter(|_| !map.has_chosen_leaders))
        .or_else(|| forget_drained(map))
}

/// Completes the pending change of a shard or of [`META`]; `None` if there is none.
pub fn complete(map: &Map, shard: u16) -> Option<Map> {
    let changed = map.placement(shard)?.next.clone()?;
    let mut next = with_placement(map, shard, Placement::new(changed))?;
    next.has_chosen_leaders = false;
    Some(next)
}

/// Cancels the pending change of a shard or of [`META`], nothing of which was carried out; `None` if there is none.
/// [`next`] may plan the same change again, with a new replica id.
pub fn cancel(map: &Map, shard: u16) -> Option<Map> {
    let placement = map.placement(shard)?;
    placement.next.as_ref()?;
    with_placement(map, shard, Placement::new(placement.replicas.clone()))
}

/// The changes that are left until the target placement is reached.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Moves {
    /// Number of single changes: replicas that are added, replaced or removed.
    pub changes: usize,
    /// Number of replicas to create on each node that gets any.
    pub to_create: BTreeMap<NodeId, usize>,
}

/// The changes that are left, including a pending one.
pub fn moves(map: &Map) -> Moves {
    let target = Target::of(map);
    let mut moves = Moves::default();
    for (shard, placement) in map.every_placement() {
        let (now, then) = (nodes_of(placement), target.nodes(shard));
        let missing = then.iter().filter(|node| !now.contains(node));
        let surplus = now.iter().filter(|node| !then.contains(node)).count();
        moves.changes += surplus.max(missing.clone().count());
        for &node in missing {
            *moves.to_create.entry(node).or_default() += 1;
        }
    }
    moves
}

/// A copy of the map with the next epoch; `None` after the last epoch.
fn next_epoch(map: &Map) -> Option<Map> {
    let mut next = map.clone();
    next.epoch = Some(map.epoch + 1).filter(|&epoch| epoch <= EPOCH_MAX)?;
    Some(next)
}

fn with_placement(map: &Map, shard: u16, placement: Placement) -> Option<Map> {
    let mut next = next_epoch(map)?;
    *next.placement_mut(shard)? = placement;
    Some(next)
}

fn forget_drained(map: &Map) -> Option<Map> {
    let holding: BTreeSet<NodeId> = map
        .every_placement()
        .flat_map(|(_, placement)| placement.all())
        .map(ReplicaId::node)
        .collect();
    let mut leaving = map.nodes.iter().filter(|(_, member)| !member.is_active());
    let (&node, _) = leaving.find(|(node, _)| !holding.contains(node))?;
    forget(map, node).ok()
}

fn nodes_of(placement: &Placement) -> Vec<NodeId> {
    placement
        .replicas
        .iter()
        .map(|replica| replica.node())
        .collect()
}

/// The target placement: on which active nodes the replicas should be.
struct Target {
    active: BTreeSet<NodeId>,
    meta: Vec<NodeId>,
    shards: Vec<Vec<NodeId>>,
}

impl Target {
    fn of(map: &Map) -> Target {
        let active = map.active_nodes();
        let each = usize::from(map.replicas);
        let now: Vec<Vec<NodeId>> = map.placements.iter().map(nodes_of).collect();
        let meta = place(&active, 1, each, Some(&[nodes_of(&map.meta)]));
        Target {
            meta: meta.into_iter().next().unwrap_or_default(),
            shards: place(&active, map.shards, each, Some(&now)),
            active: active.into_iter().collect(),
        }
    }

    fn nodes(&self, shard: u16) -> &[NodeId] {
        match shard {
            META => &self.meta,
            _ => &self.shards[usize::from(shard)],
        }
    }

    /// Plans a change of one replica, of the shard that needs it most.
    fn change(&self, map: &Map) -> Option<Map> {
        let urgency = |shard: u16, placement: &Placement| {
            let now = nodes_of(placement);
            let stays = now.iter().filter(|node| self.active.contains(node));
            let stays = stays.count();
            let is_whole = stays == now.len() && now.len() == self.nodes(shard).len();
            let stays = if is_whole { 0 } else { stays };
            (is_whole, stays, shard != META, shard)
        };
        let (shard, placement) = map
            .every_placement()
            .filter(|(shard, placement)| {
                BTreeSet::from_iter(nodes_of(placement))
                    != self.nodes(*shard).iter().copied().collect()
            })
            .min_by_key(|(shard, placement)| urgency(*shard, placement))?;
        let mut next = next_epoch(map)?;
        let changed = self.changed(map, &placement.replicas, shard);
        next.placement_mut(shard)?.next = Some(changed);
        Some(next)
    }

    /// The replicas after one step: one more if there are too few, otherwise one replaced or removed. Replicas of
    /// lost nodes are the first to go: no other change of the shard may be possible without them.
    fn changed(&self, map: &Map, now: &[ReplicaId], shard: u16) -> Vec<ReplicaId> {
        let target = self.nodes(shard);
        let lacks = |node: &&NodeId| now.iter().all(|replica| replica.node() != **node);
        let new = target.iter().find(lacks);
        let new = new.map(|&node| ReplicaId::new(node, map.epoch as u32 + 1));
        let is_lost = |node: NodeId| map.nodes.get(&node).is_none_or(|it| it.is_lost);
        let surplus = now
            .iter()
            .filter(|replica| !target.contains(&replica.node()))
            .min_by_key(|replica| {
                (
                    self.active.contains(&replica.node()),
                    !is_lost(replica.node()),
                )
            });
        let mut changed = now.to_vec();
        match (new, surplus) {
            (Some(new), Some(old)) if now.len() >= target.len() => {
                changed
                    .iter_mut()
                    .filter(|it| *it == old)
                    .for_each(|it| *it = new);
            }
            (Some(new), _) => changed.push(new),
            (None, _) => changed.retain(|replica| Some(replica) != surplus),
        }
        changed
    }

    /// Puts the replicas of every shard in the target's order, once they are on the right nodes.
    fn order(&self, map: &Map) -> Option<Map> {
        let mut next = next_epoch(map)?;
        for shard in (0..map.shards).chain([META]) {
            let target = self.nodes(shard);
            let replicas = &mut next.placement_mut(shard)?.replicas;
            replicas.sort_by_key(|replica| target.iter().position(|&node| node == replica.node()));
        }
        let is_changed = (&next.meta, &next.placements) != (&map.meta, &map.placements);
        Some(next).filter(|_| is_changed)
    }
}
