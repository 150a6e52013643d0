//! Changes of the cluster map: bootstrap, membership, and single steps towards the target placement.
//!
//! ```text
//!   bootstrap ── join, leave ──> next ──> the change is made ──> complete ──> next ──> … ──> None: target reached
//! ```
//!
//! [`next`] depends only on the map and on the members that cannot be reached. It takes one step towards the
//! [`Target`]. No plan is stored that another joining node or a change of leader could invalidate. The steps, in order
//! of priority:
//!
//! 1. *Repair*: a shard with too few replicas gets another one. A replica on a draining node is replaced or, if too few
//!    active nodes are left, removed. The shard with the fewest replicas on active nodes comes first.
//! 2. *Balance*: a replica is replaced by one in a zone, or on a node, with fewer replicas.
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
//! replicas on active nodes below the target, or leaves fewer reachable voters than a majority.

use std::collections::{BTreeMap, BTreeSet};

use super::growth::Growth;
use crate::catalog::{Catalog, settings};
use crate::compact::{CollectMap, CompactSort};
use crate::config::NODES_MAX;
use crate::config::address::Address;

use super::map::{EPOCH_MAX, META, Map, Member, NodeId, Placement, ReplicaId, is_name, shard_name};
use super::placement::place;
use super::target::{Absences, Moves, Target};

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
    /// The first node is needed for a majority while the second one is unreachable.
    Needed(NodeId, NodeId),
    /// The second node lacks the memory for its share of the first one's keys.
    TooSmall(NodeId, NodeId),
    /// The node holds a replica of this shard, or is about to.
    Holds(NodeId, u16),
    /// Epochs or node numbers are used up.
    Exhausted,
}

impl MembershipError {
    /// The reason in words. `map`: the one that was to be changed.
    pub fn text(&self, map: &Map) -> String {
        let name = |node: &NodeId| map.describe(*node);
        match self {
            MembershipError::Name(name) => format!(
                "'{}' is not a node name: expected 40 lower-case hex digits",
                name.escape_debug()
            ),
            MembershipError::Address(address) => format!("cannot connect to the address {address}"),
            MembershipError::Full => {
                format!("the cluster has {NODES_MAX} nodes, which is the limit")
            }
            MembershipError::Unknown(node) => format!("node {node} is not a member of the cluster"),
            MembershipError::Last(node) => format!("{} is the only active node", name(node)),
            MembershipError::TooSmall(node, other) => format!(
                "the keys of {} would not fit {}: raise its maxmemory, delete keys, or add a node",
                name(node),
                name(other)
            ),
            MembershipError::Needed(node, down) => format!(
                "{} is needed for a majority: first start {}, add a node, or remove the missing one with CLUSTER FORGET {}",
                name(node),
                name(down),
                map.argument_for(*down)
            ),
            MembershipError::Holds(node, shard) => {
                format!(
                    "{} holds a replica of shard {}",
                    name(node),
                    shard_name(*shard)
                )
            }
            MembershipError::Exhausted => "the epochs or node numbers are used up".to_owned(),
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
        .collect_map();
    let mut map = Map {
        cluster,
        epoch: 1,
        shards,
        replicas,
        next_node: nodes.len() as NodeId + 1,
        version: 0,
        has_chosen_leaders: false,
        growth: None,
        nodes,
        meta: Placement::new(Vec::new()),
        placements: Vec::new(),
        catalog: Catalog::default(),
    };
    place_first(&mut map);
    map.check().map(|()| map)
}

/// Places the replicas of a first map, according to its zones.
pub fn place_first(map: &mut Map) {
    let (nodes, each) = (map.active_nodes(), usize::from(map.replicas));
    let zones = map.separation(&nodes);
    let first = |node: &NodeId| ReplicaId::new(*node, 1);
    let placed = |list: &Vec<NodeId>| Placement::new(list.iter().map(first).collect());
    let shards = place(&nodes, &zones, map.shards, each, None);
    let meta = place(&nodes, &zones, 1, each, Some(std::slice::from_ref(&nodes)));
    (map.meta, map.placements) = (placed(&meta[0]), shards.iter().map(placed).collect());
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
    next.replace_cluster(cluster);
    next.has_chosen_leaders = false;
    next.nodes.retain(|&id, _| id == node);
    next.growth.iter_mut().for_each(|it| it.unchanged.clear());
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

/// The map in which so many shards are in use, and `main` has this weight. Missing shards are created on reachable
/// nodes; `None` if there are too few of those for a majority, or if nothing changes.
pub fn grow(map: &Map, (used_shards, main_weight): (u16, u16), absences: &Absences) -> Option<Map> {
    let mut next = next_epoch(map)?;
    let old = next.growth.take().map(|it| (it.first_shards, it.unchanged));
    let ((first_shards, mut unchanged), added) = (
        old.unwrap_or((map.shards, BTreeSet::new())),
        map.shards..used_shards,
    );
    unchanged.extend(added.clone());
    next.growth = Some(Growth {
        first_shards,
        used_shards,
        main_weight,
        unchanged,
    });
    next.shards = map.shards.max(used_shards);
    next.placements
        .resize(next.shards.into(), Placement::new(Vec::new()));
    let (unplaced, absences) = (
        next.clone(),
        Absences {
            overdue: absences.unreachable.clone(),
            ..absences.clone()
        },
    );
    let target = Target::of(&unplaced, &absences);
    for shard in added {
        let replicas: Vec<ReplicaId> = target
            .nodes(shard)
            .iter()
            .map(|&it| ReplicaId::new(it, next.epoch as u32))
            .collect();
        *next.placement_mut(shard)? =
            Placement::new(Some(replicas).filter(|it| absences.leave_majority(it))?);
    }
    Some(next).filter(|it| it.growth != map.growth)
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
                list.compact_sort_by_key(|replica| replica.node() != node);
            }
        }
    }
    let balanced = reordered(&next, &Target::of(&next, &Absences::default()));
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

/// Checks that the members that remain without a reachable `node` can have a majority of each shard.
///
/// # Errors
/// Too many of them are unreachable.
pub fn check_leave(map: &Map, node: NodeId, absences: &Absences) -> Result<(), MembershipError> {
    let (active, is_down) = (map.active_nodes(), |it: &NodeId| {
        absences.unreachable.contains(it)
    });
    let (down, up): (Vec<NodeId>, Vec<NodeId>) = active
        .iter()
        .copied()
        .filter(|&it| it != node)
        .partition(is_down);
    let is_needed = active.contains(&node) && !is_down(&node) && !map.replicas_on(node).is_empty();
    let replicas = (up.len() + down.len()).min(map.replicas.into());
    match down.first() {
        Some(&other) if is_needed && up.len() * 2 <= replicas => {
            Err(MembershipError::Needed(node, other))
        }
        _ => Ok(()),
    }
}

/// Records the zones of members, by their names; `None` if the map has them.
pub fn with_zones(map: &Map, zones: &BTreeMap<String, String>) -> Option<Map> {
    let changed = |member: &Member| {
        let (name, zone) = zones.get_key_value(&member.name)?;
        (map.named_zone(member) != zone).then_some((name, zone))
    };
    let mut changes = map.nodes.values().filter_map(changed).peekable();
    changes.peek()?;
    let mut next = next_epoch(map)?;
    changes.for_each(|(name, zone)| next.set_zone(name, zone));
    Some(next).filter(|next| next.check().is_ok())
}

/// The map with this catalog; an equal one if nothing has changed. The setting `replicas` becomes that of the map.
///
/// # Errors
/// The catalog is invalid, or the epochs are used up.
pub fn with_catalog(map: &Map, mut catalog: Catalog) -> Result<Map, String> {
    let replicas = catalog.settings.remove(settings::REPLICAS);
    let replicas = replicas.map_or(map.replicas, |text| text.parse().unwrap_or_default());
    if map.catalog == catalog && map.replicas == replicas {
        return Ok(map.clone());
    }
    let mut next = next_epoch(map).ok_or_else(|| MembershipError::Exhausted.text(map))?;
    (next.catalog, next.replicas) = (catalog, replicas);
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
    next.set_zone(&map.nodes[&node].name, "");
    Ok(next)
}

/// The next step towards the target; `None` if it is reached, if a change is pending, or if no step is safe.
pub fn next(map: &Map, absences: &Absences) -> Option<Map> {
    let is_changing = |(_, placement): (u16, &Placement)| placement.next.is_some();
    if map.every_placement().any(is_changing) {
        return None;
    }
    let target = Target::of(map, absences);
    if let Some((shard, placement)) = target.change() {
        return with_placement(map, shard, placement);
    }
    let may_reorder = !map.has_chosen_leaders && target.moves().changes == 0;
    reordered(map, &target)
        .filter(|_| may_reorder)
        .or_else(|| forget_drained(map))
}

/// Completes the pending change of a shard or of [`META`]; `None` if there is none.
pub fn complete(map: &Map, shard: u16) -> Option<Map> {
    let changed = map.placement(shard)?.next.clone()?;
    let mut next = with_placement(map, shard, Placement::new(changed))?;
    next.has_chosen_leaders = false;
    if let Some(growth) = &mut next.growth {
        growth.unchanged.remove(&shard);
    }
    Some(next)
}

/// Cancels the pending change of a shard or of [`META`], nothing of which was carried out; `None` if there is none.
/// [`next`] may plan the same change again, with a new replica id.
pub fn cancel(map: &Map, shard: u16) -> Option<Map> {
    let placement = map.placement(shard)?;
    placement.next.as_ref()?;
    with_placement(map, shard, Placement::new(placement.replicas.clone()))
}

/// The changes that are left, including a pending one, once all members can be reached.
pub fn moves(map: &Map) -> Moves {
    Target::of(map, &Absences::default()).moves()
}

/// The map with the replicas of every shard in the target's order; `None` if they have it.
fn reordered(map: &Map, target: &Target<'_>) -> Option<Map> {
    let mut next = next_epoch(map)?;
    for shard in (0..map.shards).chain([META]) {
        let nodes = target.nodes(shard);
        let replicas = &mut next.placement_mut(shard)?.replicas;
        replicas
            .compact_sort_by_key(|replica| nodes.iter().position(|&node| node == replica.node()));
    }
    let is_changed = (&next.meta, &next.placements) != (&map.meta, &map.placements);
    Some(next).filter(|_| is_changed)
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
