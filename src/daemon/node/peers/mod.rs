//! The other nodes of the cluster, as this one knows them: state without I/O.
//!
//! - [`handshake`]: how two nodes recognize each other; [`secrets`]: how they prove that they belong together.
//! - [`protections`]: the password and encryption that a new member must not lack.
//! - [`link`]: a link to another node; [`links`]: which of them leads to which member.
//! - [`missed`]: a node without keys at the address of a member.
//! - [`frames`]: the encoding of requests and responses.
//! - [`clocks`]: the wall clocks of all members.
//! - [`condition`]: their disks and memory.
//! - [`reach`]: how many members each node reaches.
//! - [`readiness`]: whether this node should get requests.
//! - [`notices`]: what clients in cluster mode have to learn.
//! - [`routes`]: the order of requests for each shard.
//! - [`request`]: requests of this node's clients; [`gathering`]: requests to several shards; [`merge`]: their replies.
//! - [`forwarded`]: commands of other nodes' clients.
//! - [`broadcast`]: published messages and keyspace notifications.
//! - [`survey`]: commands about the clients of all nodes.
//! - [`feeds`], [`snapshot_transfer`]: entries from the disk, or snapshots, for replicas that lag behind.
//! - [`unlogged`]: the requests of balancers whose replies no log has.
//! - [`waits`]: the copies that WAIT counts.

pub mod broadcast;
pub mod clocks;
pub mod condition;
pub mod feeds;
pub mod forwarded;
pub mod frames;
pub mod gathering;
pub mod handshake;
pub mod identity;
pub mod link;
pub mod links;
pub mod merge;
pub mod messages;
pub mod missed;
pub mod notices;
pub mod protections;
pub mod reach;
pub mod readiness;
pub mod request;
pub mod routes;
pub mod secrets;
pub mod session;
pub mod snapshot_transfer;
pub mod survey;
pub mod unlogged;
pub mod waits;

use std::collections::{BTreeMap, BTreeSet};

use crate::config::address::Address;
use crate::reactor::id::ConnId;
use crate::reactor::timer::{Nanos, TimerId};
use crate::topology::map::{Map, Member, NodeId};
use crate::topology::target::Absences;
use crate::wire::request::Args;

use broadcast::Broadcast;
use clocks::MemberClocks;
use condition::Conditions;
use forwarded::Forwarded;
use gathering::Gatherings;
use identity::SelfIdentity;
use link::Link;
use links::Links;
use notices::{Leaders, Notices};
use reach::Reach;
use readiness::Readiness;
use request::ForwardedRequest;
use routes::Routes;
use session::OwnSession;
use snapshot_transfer::SnapshotTransfers;
use unlogged::Unlogged;
use waits::Waits;

/// Version of the protocol between nodes. A node uses its additions only if
/// [all members](Cluster::is_cluster_upgraded) have it, or [the receiver](Link::is_upgraded) does.
pub const VERSION: u32 = 30;
/// The version of the last release, which is the earliest one that this node works with.
pub const OLDEST_VERSION: u32 = 29;

/// The error of a command that needs [`VERSION`] on all members.
pub const NO_COMMAND: &str =
    "ERR a node of the cluster has a version without this command: upgrade all nodes first";

/// What remains to be done after the first replicas of a new cluster were created.
pub struct Bootstrap {
    /// The log record that holds the replicas.
    pub record: u64,
    /// Shards that this node shall lead.
    pub preferred: Vec<u16>,
    /// Whether the first map was sent to the other nodes.
    pub is_announced: bool,
}

/// A member that cannot be reached.
#[derive(Debug, Clone, Copy)]
pub struct Outage {
    /// Since when.
    pub since: Nanos,
    /// Whether the log has a line about it.
    pub is_reported: bool,
}

/// The state of the cluster, as it was last logged.
#[derive(Debug, Default)]
pub struct Health {
    /// The members that cannot be reached.
    pub outages: BTreeMap<NodeId, Outage>,
    /// By member: the tick at which it has last sent something.
    pub received: BTreeMap<NodeId, u64>,
    /// Whether no shard has a majority of replicas that answer.
    pub is_isolated: bool,
    /// Number of shards that lack a majority of their replicas.
    pub shards_without_majority: usize,
    /// Whether this node reached no other member when it last checked that.
    pub is_alone: bool,
    /// Why this node waits for a cluster.
    pub waiting: String,
    /// By name: the latest [load](super::stats::overview::Sample) of the other members.
    pub states: BTreeMap<String, String>,
}

/// A member with damaged files, which waits to be admitted under a new name.
#[derive(Debug)]
pub struct Repair {
    /// Its former name, if its identity can be read.
    pub former_name: Option<String>,
    /// Its address in its last cluster map, if that can be read.
    pub former_address: Option<Address>,
    /// Whether its stored users are known.
    pub knows_users: bool,
    /// The reasons for a refusal that were logged.
    pub refusals: BTreeSet<String>,
}

/// A node that wants to join, while this one looks for its address.
#[derive(Debug, Default)]
pub struct Applicant {
    /// Where it may be, the likeliest first.
    pub addresses: Vec<Address>,
    /// Number of those to which this node connects.
    pub tried: usize,
    /// The tick of its first request, of the latest attempt, or of the latest refusal.
    pub since: u64,
    /// The tick of its latest request.
    pub requested: u64,
}

/// Changes of the cluster's members.
#[derive(Default)]
pub struct Membership {
    /// The reported state.
    pub health: Health,
    /// What remains to be done of the bootstrap.
    pub bootstrap: Option<Bootstrap>,
    /// Whether this node is writing the identity with which it enters a cluster.
    pub is_entering: bool,
    /// The repair of this node.
    pub repair: Option<Repair>,
    /// The tick since which this node is reached at an address that may result from a stale lookup.
    pub contested_since: Option<u64>,
    /// Addresses of nodes that shall become members: CLUSTER MEET.
    pub meeting: BTreeSet<Address>,
    /// By name: the nodes that want to join, and do not know their address.
    pub applicants: BTreeMap<String, Applicant>,
    /// By name: the `availability-zone` that each node has announced.
    pub zones: BTreeMap<String, String>,
    /// The epoch of the map and the absences with which no further change is planned.
    pub settled: Option<(u64, Absences)>,
    /// The epoch of a map that removes a voter from a shard led here, and the tick at which this node has seen that.
    pub removal: Option<(u64, u64)>,
    /// By shard: for how many checks its new replica has been unreachable.
    pub unreachable_checks: BTreeMap<u16, u32>,
    /// Shards whose leadership this node has lost with commands pending, and for how many ticks.
    pub lost_leadership: BTreeMap<u16, usize>,
    /// Shards that it leads with commands pending: their commit index, and for how many ticks that has not moved.
    pub stuck: BTreeMap<u16, (u64, usize)>,
}

/// The transfer of a shard's leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    /// The shard.
    pub shard: u16,
    /// The replica that shall lead it.
    pub to: u64,
    /// The tick at which it started.
    pub started: u64,
}

/// A FAILOVER that a client has sent to this node.
#[derive(Debug)]
pub struct Failover {
    /// The client that waits for the result; `None` if the failover was abandoned and is being reverted.
    pub conn: Option<ConnId>,
    /// By shard: the node that shall lead it. Empty: the leaders shall be balanced.
    pub leaders: BTreeMap<u16, NodeId>,
    /// The leaders to return to if it is aborted or times out.
    pub former: Option<BTreeMap<u16, NodeId>>,
    /// Whether the choice stays after the timeout.
    pub is_forced: bool,
    /// When it times out.
    pub until: Nanos,
    /// The epoch of its latest request; 0 before the first.
    pub requested_epoch: u64,
}

/// Transfers of leadership: one at a time.
#[derive(Debug, Default)]
pub struct LeaderTransfers {
    /// The present one.
    pub current: Option<Transfer>,
    /// The tick at which the last one ended.
    pub last_tick: u64,
    /// Number of failures in a row.
    pub failures: u32,
    /// How many members each node reaches.
    pub reach: Reach,
    /// The FAILOVER in progress.
    pub failover: Option<Failover>,
    /// The master that was last announced to clients of Sentinel.
    pub master: Option<Address>,
    /// The last member that was announced to them.
    pub newest: Option<NodeId>,
    /// The members that were announced to them as down.
    pub down: BTreeSet<NodeId>,
}

impl LeaderTransfers {
    /// Whether a client waits for a FAILOVER.
    pub fn is_failing_over(&self) -> bool {
        self.failover.as_ref().is_some_and(|it| it.conn.is_some())
    }
}

/// Which command kills a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScriptKind {
    /// SCRIPT KILL.
    Script,
    /// FUNCTION KILL.
    Function,
}

impl ScriptKind {
    /// The first word of that command.
    pub fn word(self) -> &'static str {
        match self {
            ScriptKind::Script => "SCRIPT",
            ScriptKind::Function => "FUNCTION",
        }
    }
}

/// A script that another node is running.
#[derive(Debug, Clone, Copy)]
pub struct RemoteScript {
    /// Which command kills it.
    pub kind: ScriptKind,
    /// Its id on that node.
    pub id: u64,
    /// The tick at which it was last announced.
    pub announced: u64,
}

/// A member that is busy with a long turn.
#[derive(Debug, Clone, Copy)]
pub struct BusyNode {
    /// The connection on which its keep-alives arrive.
    pub conn: ConnId,
    /// The tick at which the last one arrived.
    pub received: u64,
    /// The script that it has announced last.
    pub script: Option<RemoteScript>,
}

/// When commits are sent to followers.
#[derive(Default)]
pub struct CommitNotices {
    /// When the next notice is due, and its timer.
    pub timer: Option<(Nanos, TimerId)>,
    /// Whether this node needs each commit at once.
    pub are_wanted: bool,
    /// The links of the other nodes that do.
    pub listeners: Vec<ConnId>,
}

/// The cluster of a node. It is empty while the node is standalone.
#[derive(Default)]
pub struct Cluster(pub(crate) Option<Box<Peers>>);

impl Cluster {
    /// The other nodes, if this one belongs to a cluster or is about to.
    #[inline]
    pub fn peers(&self) -> Option<&Peers> {
        self.0.as_deref()
    }

    /// As [`peers`](Self::peers), for a change.
    #[inline]
    pub fn peers_mut(&mut self) -> Option<&mut Peers> {
        self.0.as_deref_mut()
    }

    /// Whether the node belongs to a cluster or is about to.
    #[inline]
    pub fn is_some(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the node is standalone.
    #[inline]
    pub fn is_none(&self) -> bool {
        self.0.is_none()
    }
}

/// The other nodes of the cluster, as this one knows them.
pub struct Peers {
    /// This node.
    pub own: SelfIdentity,
    /// The latest cluster map.
    pub map: Option<Map>,
    /// Links that this node opened.
    pub links: Links,
    /// Requests for other nodes.
    pub requests: Routes<ForwardedRequest>,
    /// Their numbers.
    pub session: OwnSession,
    /// Split commands and polls that have not ended.
    pub gatherings: Gatherings,
    /// What concerns every node.
    pub broadcast: Broadcast,
    /// Commands of other nodes.
    pub forwarded: Forwarded,
    /// Changes of members.
    pub membership: Membership,
    /// Transfers of leadership.
    pub transfers: LeaderTransfers,
    /// The disks and the memory of the other nodes.
    pub conditions: Conditions,
    /// Whether this node should get requests.
    pub readiness: Readiness,
    /// The shards that each member leads.
    pub leaders: Leaders,
    /// What clients in cluster mode have to learn.
    pub notices: Notices,
    /// Snapshots on their way.
    pub snapshots: SnapshotTransfers,
    /// Entries on their way from the log on disk.
    pub feeds: feeds::Feeds,
    /// Wall clocks.
    pub clocks: MemberClocks,
    /// Members that have sent a keep-alive recently, and no Raft message since.
    pub busy: BTreeMap<NodeId, BusyNode>,
    /// Ticks since the start.
    pub ticks: u64,
    /// Whether Raft ticks by a timer of its own, and not with the node.
    pub has_raft_timer: bool,
    /// When commits are sent to followers.
    pub commits: CommitNotices,
    /// The copies that are being counted for WAIT.
    pub waits: Waits,
    /// The requests of balancers whose replies no log has.
    pub unlogged: Unlogged,
}

impl Peers {
    /// A node that knows no others yet.
    pub fn new(own: SelfIdentity) -> Peers {
        Peers {
            own,
            map: None,
            links: Links::default(),
            requests: Routes::default(),
            session: OwnSession::default(),
            gatherings: Gatherings::default(),
            broadcast: Broadcast::default(),
            forwarded: Forwarded::default(),
            membership: Membership::default(),
            transfers: LeaderTransfers::default(),
            conditions: Conditions::default(),
            readiness: Readiness::default(),
            leaders: Leaders::default(),
            notices: Notices::default(),
            snapshots: SnapshotTransfers::default(),
            feeds: feeds::Feeds::default(),
            clocks: MemberClocks::default(),
            busy: BTreeMap::new(),
            ticks: 0,
            has_raft_timer: false,
            commits: CommitNotices::default(),
            waits: Waits::default(),
            unlogged: Unlogged::default(),
        }
    }

    /// The id of the cluster, if this node belongs to one.
    pub fn cluster_id(&self) -> Option<u64> {
        self.map.as_ref().map(|map| map.cluster)
    }

    /// A member in messages, with its address.
    pub fn describe(&self, node: NodeId) -> String {
        let map = self.map.as_ref();
        map.map_or_else(|| "the node".to_owned(), |it| it.describe(node))
    }

    /// The address of this node in the cluster map.
    pub fn own_recorded_address(&self) -> Option<&Address> {
        let map = self.map.as_ref()?;
        let node = map.node_by_name(&self.own.name)?;
        map.nodes.get(&node).map(|member| &member.address)
    }

    /// Whether this node takes the address at which the node with this name has reached it. A member keeps its own
    /// against that of `--join`, which may be an IP address or a name for all nodes.
    pub fn learns_address_from(&self, name: &str) -> bool {
        let is_stranger = self
            .map
            .as_ref()
            .is_some_and(|map| map.node_by_name(name).is_none());
        let is_recorded = self.own_recorded_address() == Some(&self.own.address);
        let is_local = self.own.address.ip().is_some_and(|ip| ip.is_loopback());
        self.own.learns_address && !(is_stranger && is_recorded && !is_local)
    }

    /// A node announces its address. Returns true if that is news about a member.
    pub fn announce(&mut self, name: &str, address: Address) -> bool {
        let map = self.map.as_ref();
        let is_member = map.is_some_and(|map| map.node_by_name(name).is_some());
        is_member
            && self
                .links
                .announced
                .insert(name.to_owned(), address.clone())
                != Some(address)
    }

    /// The link to a member, if it is connected.
    pub fn link_to(&mut self, node: NodeId) -> Option<&mut Link> {
        self.links.to_mut(node).filter(|link| link.is_ready())
    }

    /// Whether the link to a member is ready.
    pub fn is_reachable(&self, node: NodeId) -> bool {
        self.links.to(node).is_some_and(Link::is_ready)
    }

    /// Whether another member may be given the leadership of a shard.
    pub fn may_lead(&self, node: NodeId) -> bool {
        let transfers = &self.transfers;
        self.is_reachable(node)
            && !self.conditions.of(node).is_impaired
            && !transfers.reach.is_member_behind(node)
    }

    /// The ready links to all other members.
    pub fn other_links(&mut self) -> impl Iterator<Item = (NodeId, &mut Link)> {
        let (own, links) = (self.own.node, self.links.members_mut());
        links.filter(move |(node, link)| *node != own && link.is_ready())
    }

    /// Sends a request to all other nodes, which do not answer it.
    pub fn send_to_all(&mut self, args: Args<'_>) {
        for (_, link) in self.other_links() {
            frames::put_request(&mut link.requests, frames::Head::of_node(0), args);
        }
    }

    /// How far the clocks of the members are ahead of the time of the cluster, in milliseconds, as far as known.
    pub fn clock_differences(&self) -> Vec<(NodeId, i64)> {
        let members = self.map.iter().flat_map(|map| &map.nodes);
        let difference = |(&node, member): (&NodeId, &Member)| {
            let name = (node != self.own.node).then_some(member.name.as_str());
            Some((node, self.clocks.difference_ms(name)?))
        };
        members.filter_map(difference).collect()
    }

    /// Whether the leadership of a shard is being transferred, or about to be.
    pub fn is_transferring(&self, shard: u16) -> bool {
        let current = self.transfers.current;
        current.is_some_and(|transfer| transfer.shard == shard)
    }
}
