//! The nodes of the cluster as the balancer sees them: who answers, and who leads which slots.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value as Json, json};

use crate::client::identity::{Answer, Refusal};
use crate::compact::CollectMap;
use crate::config::address::Address;
use crate::reactor::timer::Nanos;
use crate::wire::decode::Value;

use super::admission::Admission;
use super::routes::Routes;
use super::sharing::Offer;

/// How long a node that could not be reached is avoided.
const AVOIDED: Nanos = 1_000_000_000;

/// A node that leaves a question unanswered for so long is replaced, if another one works.
pub(super) const SUSPECTED: Nanos = 750_000_000;

/// A node that leaves a question unanswered for so long does not make the balancer ready.
const UNREADY: Nanos = 3_000_000_000;

/// A node that is not ready for so long loses its subscribers. An election alone makes it unready only for a moment.
const SUBSCRIBERS_STAY: Nanos = 3_000_000_000;

/// A node at the moment at which a connection to it has ended: its process may have crashed.
#[derive(Debug, Clone, Default)]
pub struct Suspect {
    pub(super) node: usize,
    /// The id of its process, if it has reported one.
    pub(super) run: Option<String>,
    /// Number of its reports until then.
    pub(super) reports: u64,
}

impl Suspect {
    pub(super) fn is_same_process(&self, other: &Suspect) -> bool {
        self.node == other.node && self.run.is_some() && self.run == other.run
    }
}

/// What has become of the process of a [`Suspect`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It has answered since, so only the connection was lost.
    Survived,
    /// Its node has started again.
    Ended,
    /// Its node has not answered since.
    Unknown,
}

/// Whether a node answers questions about its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    /// It was not asked yet.
    Unknown,
    /// It answers.
    Answering,
    /// It does not.
    Silent,
}

/// A node of the cluster.
#[derive(Debug, Clone)]
pub struct Node {
    /// Where the balancer connects to.
    pub address: Address,
    /// Where it was last reached, so that no client waits for a lookup of its name.
    pub resolved: Option<SocketAddr>,
    /// Port for HTTP; 0: it has none.
    pub http_port: u16,
    /// Its address in the cluster map, which may be another one.
    announced: Option<String>,
    /// The id of its process, according to its last report.
    pub run: Option<String>,
    health: Health,
    /// Whether it belongs to the cluster.
    is_member: bool,
    /// Whether its address has reported another cluster id, or none yet.
    is_refused: bool,
    /// Whether it should get requests: it is not about to stop, for example.
    is_ready: bool,
    /// Since when it has reported the opposite.
    unready_since: Option<Nanos>,
    /// Whether it stops or leaves the cluster; `None`: it is of a release that cannot hand subscribers over.
    is_departing: Option<bool>,
    /// Number of its reports.
    reports: u64,
    /// Whether it is busy with long commands, according to the last report of any node.
    pub is_busy: bool,
    /// What it has reported for shared connections.
    pub offer: Offer,
    /// Members that it reaches, according to its last report.
    reach: usize,
    /// Slots that it leads.
    slots: usize,
    /// Whether it leads a shard with keys. Clients may be shown no slots for it.
    is_leader: bool,
    avoided_until: Nanos,
    /// Since when its answer to the last questions is missing.
    asked_at: Option<Nanos>,
    /// Its load, by name.
    load: BTreeMap<String, String>,
}

impl Node {
    fn new(address: Address) -> Node {
        Node {
            http_port: address.port().saturating_add(super::HTTP_OFFSET),
            address,
            resolved: None,
            announced: None,
            run: None,
            health: Health::Unknown,
            is_member: true,
            is_refused: false,
            is_ready: true,
            unready_since: None,
            is_departing: None,
            reports: 0,
            is_busy: false,
            offer: Offer::default(),
            reach: 0,
            slots: 0,
            is_leader: false,
            avoided_until: 0,
            asked_at: None,
            load: BTreeMap::new(),
        }
    }

    /// Whether it should get requests.
    fn works(&self, now: Nanos) -> bool {
        self.is_member && !self.is_refused && self.is_ready && !self.is_late(SUSPECTED, now)
    }

    fn is_late(&self, nanos: Nanos, now: Nanos) -> bool {
        !self.is_busy
            && self
                .asked_at
                .is_some_and(|at| now.saturating_sub(at) > nanos)
    }

    fn is_usable(&self, now: Nanos) -> bool {
        let is_avoided = self.is_refused || self.avoided_until > now;
        self.is_member && self.health != Health::Silent && !is_avoided
    }
}

/// Slots with the same leader.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Range {
    last: u64,
    leader: Option<usize>,
}

/// What a client needs from a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// It leads the slot of the client's key, if there is one.
    Slot(Option<u16>),
    /// It leads this shard.
    Shard(u16),
    /// It is this node.
    Node(usize),
    /// It leads any shard. The number selects one.
    Leader(usize),
    /// Nothing. The number selects one.
    Any(usize),
}

/// The nodes, by number. A number is never used again.
#[derive(Debug)]
pub struct Nodes {
    list: Vec<Node>,
    ranges: Vec<Range>,
    /// `None` unless keys are spread.
    pub routes: Option<Routes>,
    /// Counts their changes.
    pub routes_version: u64,
    /// Whether the cluster has several shards, with or without spread keys.
    pub has_shards: bool,
    /// The state of the cluster in a sentence.
    verdict: String,
    /// Which of them report the id of the cluster.
    pub admission: Admission,
}

impl Nodes {
    /// These nodes, of which nothing else is known.
    pub fn new(addresses: Vec<Address>) -> Nodes {
        Nodes {
            admission: Admission::new(&addresses),
            list: addresses.into_iter().map(Node::new).collect(),
            ranges: Vec::new(),
            routes: None,
            routes_version: 0,
            has_shards: false,
            verdict: String::new(),
        }
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// A node by its number.
    pub fn get(&self, node: usize) -> &Node {
        &self.list[node]
    }

    /// A node for this need, else the node that leads most slots. `None`: no node can be used now.
    pub fn choose(&self, need: Need, now: Nanos) -> Option<usize> {
        let is_usable = |node: &usize| self.can_use(*node, now);
        let chosen = match need {
            Need::Slot(slot) => slot.and_then(|slot| {
                let at = self.ranges.partition_point(|it| it.last < slot.into());
                self.ranges.get(at)?.leader.filter(is_usable)
            }),
            Need::Shard(shard) => {
                let routes = self.routes.as_ref();
                routes.and_then(|it| it.leader(shard)).filter(is_usable)
            }
            Need::Node(node) => Some(node).filter(is_usable),
            Need::Leader(number) | Need::Any(number) => {
                let fits = |node: &usize| need == Need::Any(number) || self.list[*node].is_leader;
                let all: Vec<usize> = (0..self.len()).filter(is_usable).filter(fits).collect();
                all.get(number % all.len().max(1)).copied()
            }
        };
        chosen.or_else(|| self.busiest(now))
    }

    /// Whether a node should get further clients.
    pub fn can_use(&self, node: usize, now: Nanos) -> bool {
        self.list[node].works(now) && self.list[node].is_usable(now)
    }

    /// What a node has reported for shared connections.
    pub fn offer_mut(&mut self, node: usize) -> &mut Offer {
        &mut self.list[node].offer
    }

    /// The nodes that lead a shard and should get further clients, in ascending order.
    pub fn working_leaders(&self, now: Nanos) -> Vec<usize> {
        let is_leader = |node: &usize| self.list[*node].is_leader && self.can_use(*node, now);
        (0..self.len()).filter(is_leader).collect()
    }

    /// The node that leads most slots, if possible a ready one; of several, the first.
    fn busiest(&self, now: Nanos) -> Option<usize> {
        let nodes = self.list.iter().enumerate();
        let usable = nodes.filter(|(_, node)| node.is_usable(now));
        usable
            .rev()
            .max_by_key(|(_, node)| (node.works(now), node.slots, node.is_leader))
            .map(|(at, _)| at)
    }

    /// Whether another node would be much better for a client that needs a leader: this one leads nothing.
    pub fn is_misplaced(&self, node: usize, now: Nanos) -> bool {
        let best = self.busiest(now).map(|best| &self.list[best]);
        let present = &self.list[node];
        let is_useful = present.is_ready && present.is_leader;
        !is_useful && best.is_some_and(|best| best.is_ready && best.is_leader)
    }

    /// Whether the clients of a node should move: it is silent, cut off, or about to stop, and another one works.
    pub fn is_failing(&self, node: usize, now: Nanos) -> bool {
        let is_better =
            |it: &Node| it.health == Health::Answering && it.works(now) && it.is_usable(now);
        !self.list[node].works(now) && self.list.iter().any(is_better)
    }

    /// Whether the subscribers of a node should move, although it answers: it departs, or has not been ready for long.
    pub fn releases_subscribers(&self, node: usize, now: Nanos) -> bool {
        let it = &self.list[node];
        let is_unready = (it.unready_since).is_some_and(|since| now >= since + SUBSCRIBERS_STAY);
        it.is_departing == Some(true) || !it.is_member || it.is_refused || is_unready
    }

    /// The node that can take over a subscriber of `present`; if possible, one that fits its need.
    pub fn choose_for_subscriber(&self, need: Need, present: usize, now: Nanos) -> Option<usize> {
        let mut candidates = self.choose(need, now).into_iter().chain(0..self.len());
        let stays = |node: usize| self.list[node].is_departing == Some(false);
        candidates.find(|&node| node != present && stays(node) && self.can_use(node, now))
    }

    /// A node to which a connection has just ended.
    pub fn suspect(&self, node: usize) -> Suspect {
        Suspect {
            node,
            run: self.list[node].run.clone(),
            reports: self.list[node].reports,
        }
    }

    /// What is known of a suspect by now.
    pub fn fate(&self, suspect: &Suspect) -> Fate {
        let it = &self.list[suspect.node];
        if suspect.run.is_some() && it.run != suspect.run {
            Fate::Ended
        } else if it.reports > suspect.reports + 1 {
            // The first report after the loss may have been on its way before.
            Fate::Survived
        } else {
            Fate::Unknown
        }
    }

    /// Whether a node that is not busy has left its questions unanswered for so long.
    pub fn is_silent_for(&self, node: usize, time: Duration, now: Nanos) -> bool {
        self.list[node].is_late(time.as_nanos() as Nanos, now)
    }

    /// A node was sent questions at this time, or has answered them.
    pub fn set_asked(&mut self, node: usize, at: Option<Nanos>) {
        // A new connection to a node that stands still is no sign of life.
        let asked_at = &mut self.list[node].asked_at;
        *asked_at = at.map(|at| asked_at.unwrap_or(at));
    }

    /// A node was reached at this address.
    pub fn set_resolved(&mut self, node: usize, address: SocketAddr) {
        self.list[node].resolved = Some(address);
    }

    /// A node could not be reached, or was lost.
    pub fn avoid(&mut self, node: usize, now: Nanos) {
        self.list[node].avoided_until = now + AVOIDED;
    }

    /// A node does not answer questions.
    pub fn on_silence(&mut self, node: usize) {
        self.admission.on_watch_lost(node);
        let node = &mut self.list[node];
        let is_new = std::mem::replace(&mut node.health, Health::Silent) != Health::Silent;
        if is_new && node.is_member && !self.admission.is_quiet {
            log::warn!("{} does not answer", node.address);
        }
    }

    /// The watch of a node has received its cluster id.
    pub(super) fn on_id(&mut self, node: usize, answer: &Answer) -> Result<(), Refusal> {
        let it = &mut self.list[node];
        let result = (self.admission).on_watch_answer((node, &it.address), answer);
        it.is_refused = result.is_err();
        (it.asked_at, it.avoided_until) = (None, 0);
        if it.is_refused {
            (it.reach, it.is_ready) = (0, false);
            it.health = match result {
                Err(Refusal::Wrong(_)) => Health::Silent,
                _ => Health::Answering,
            };
        }
        if self.admission.is_replaced() {
            self.list.iter_mut().for_each(|it| it.is_refused = true);
        }
        result
    }

    /// Returns true if this answer on the watch of a node shows a restart of the cluster, which the balancer follows.
    pub(super) fn follow_restart(&mut self, node: usize, answer: &Answer) -> bool {
        let members = self.list.iter().enumerate().filter(|(_, it)| it.is_member);
        let members = members.map(|(number, it)| (number, &it.address));
        self.admission.follow_restart(members, node, answer)
    }

    /// Checks the cluster id on a connection for clients.
    pub(super) fn admits_connection(&mut self, node: usize, answer: &Answer, now: Nanos) -> bool {
        let address = &self.list[node].address;
        let is_admitted = self.admission.admits_connection((node, address), answer);
        if !is_admitted && self.admission.is_decided() {
            self.avoid(node, now);
        }
        is_admitted
    }

    /// A node has answered INFO and CLUSTER SLOTS. Returns the numbers of nodes that were not known.
    pub fn on_report(&mut self, node: usize, info: &str, slots: &Value, now: Nanos) -> Vec<usize> {
        let fields: BTreeMap<&str, &str> = info
            .lines()
            .filter_map(|line| line.split_once(':'))
            .collect_map();
        let members = fields.iter().filter(|(name, _)| {
            let number = name.strip_prefix("node");
            number.is_some_and(|number| number.parse::<u32>().is_ok())
        });
        let members: Vec<BTreeMap<&str, &str>> = members
            .map(|(_, list)| {
                list.split(',')
                    .filter_map(|it| it.split_once('='))
                    .collect_map()
            })
            .collect();
        let own = members
            .iter()
            .find(|it| it.get("is_this_node") == Some(&"1"));
        let is_reached = |it: &&BTreeMap<_, _>| it.get("is_reachable") == Some(&"1");
        let reach = members.iter().filter(is_reached).count();
        let it = &mut self.list[node];
        it.reach = reach;
        it.announced = own
            .and_then(|own| own.get("address"))
            .map(|&own| own.to_owned());
        it.run = fields.get("run_id").map(|&run| run.to_owned());
        it.offer.update(&fields, now);
        it.is_ready = fields.get("marline_ready") != Some(&"0");
        it.unready_since = (!it.is_ready).then(|| it.unready_since.unwrap_or(now));
        it.is_departing = fields.get("marline_departing").map(|&it| it == "1");
        it.reports += 1;
        if let Some(port) = fields.get("marline_http_port") {
            it.http_port = port.parse().unwrap_or_default();
        }
        let was_silent = std::mem::replace(&mut it.health, Health::Answering) == Health::Silent;
        if was_silent && !self.admission.is_quiet {
            log::info!("{} answers again", it.address);
        }
        let verdict = fields.get("marline_verdict").copied().unwrap_or_default();
        // A node that is cut off from another one may not know the leaders.
        let knows_more = |it: &Node| {
            let answers = it.health == Health::Answering && !it.is_late(SUSPECTED, now);
            it.is_member && answers && it.reach > reach
        };
        if self.list.iter().any(knows_more) {
            return Vec::new();
        }
        verdict.clone_into(&mut self.verdict);
        let known = self.list.len();
        self.update_members(&members);
        self.update_slots(slots);
        self.update_routes(&fields);
        (known..self.list.len()).collect()
    }

    fn update_members(&mut self, members: &[BTreeMap<&str, &str>]) {
        if members.is_empty() {
            return;
        }
        let mut is_member = vec![false; self.list.len()];
        for member in members {
            let address = member.get("address").copied().unwrap_or_default();
            let node = self.find(address).or_else(|| {
                self.list.push(Node::new(address.parse().ok()?));
                is_member.push(false);
                if !self.admission.is_quiet {
                    log::info!("found {address}, which belongs to the cluster");
                }
                Some(self.list.len() - 1)
            });
            if let Some(node) = node {
                is_member[node] = true;
                self.list[node].is_busy = member.get("is_busy") == Some(&"1");
                let load = member.iter().filter(|(name, _)| !name.starts_with("is_"));
                let load = load.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
                self.list[node].load = load.collect_map();
            }
        }
        for (node, is_member) in self.list.iter_mut().zip(is_member) {
            node.is_member = is_member;
        }
    }

    /// The node with this address in the cluster map.
    fn find(&self, address: &str) -> Option<usize> {
        let announced = |it: &Node| it.announced.as_deref() == Some(address);
        let configured = |it: &Node| it.announced.is_none() && it.address.to_string() == address;
        let found = self.list.iter().position(announced);
        found.or_else(|| self.list.iter().position(configured))
    }

    /// Reads the reply to CLUSTER SLOTS: `[first, last, [host, port, …], …]` for each range, the leader first. A node
    /// without a cluster replies with an error.
    fn update_slots(&mut self, slots: &Value) {
        let node = |value: &Value| {
            let Value::Array(parts) = value else {
                return None;
            };
            let [Value::Bulk(host), Value::Int(port), ..] = &parts[..] else {
                return None;
            };
            let address = Address::new(str::from_utf8(host).ok()?, u16::try_from(*port).ok()?)?;
            self.find(&address.to_string())
        };
        let range = |value: &Value| {
            let Value::Array(parts) = value else {
                return None;
            };
            let [Value::Int(first), Value::Int(last), nodes @ ..] = &parts[..] else {
                return None;
            };
            let range = Range {
                last: u64::try_from(*last).ok()?,
                leader: nodes.first().and_then(node),
            };
            Some((usize::try_from(last - first + 1).ok()?, range))
        };
        let ranges: Vec<(usize, Range)> = match slots {
            Value::Array(ranges) => ranges.iter().filter_map(range).collect(),
            _ => Vec::new(),
        };
        self.list.iter_mut().for_each(|node| node.slots = 0);
        for (count, range) in &ranges {
            if let Some(leader) = range.leader {
                self.list[leader].slots += count;
            }
        }
        self.ranges = ranges.into_iter().map(|(_, range)| range).collect();
    }

    fn update_routes(&mut self, fields: &BTreeMap<&str, &str>) {
        let routes = Routes::parse(fields, |member| {
            let mut items = fields.get(&*format!("node{member}"))?.split(',');
            self.find(items.find_map(|it| it.strip_prefix("address="))?)
        });
        self.routes_version += u64::from(routes != self.routes);
        self.routes = routes;
        self.has_shards = (fields.get("marline_leaders")).is_some_and(|it| it.contains(','));
        for node in &mut self.list {
            node.is_leader = node.slots > 0;
        }
        for leader in self.routes.iter().flat_map(Routes::leaders) {
            self.list[leader].is_leader = true;
        }
    }

    /// Whether the balancer should get requests: some node is ready for them.
    pub fn is_ready(&self, now: Nanos) -> bool {
        let mut members = self.list.iter().filter(|it| it.is_member);
        members.any(|it| it.health == Health::Answering && it.is_ready && !it.is_late(UNREADY, now))
    }

    /// Whether commands can be executed, and the state of all nodes as JSON.
    pub fn health(&self, now: Nanos) -> (bool, Json) {
        let members = self.list.iter().filter(|node| node.is_member);
        let nodes: Vec<Json> = members
            .map(|node| {
                let mut fields = serde_json::Map::new();
                for (name, value) in &node.load {
                    let number = value.parse::<u64>().ok();
                    let value = number.map_or_else(|| json!(value), |number| json!(number));
                    fields.insert(name.clone(), value);
                }
                fields.insert("address".to_owned(), json!(node.address.to_string()));
                fields.insert(
                    "is_answering".to_owned(),
                    json!(node.health == Health::Answering),
                );
                fields.insert("slots".to_owned(), json!(node.slots));
                Json::Object(fields)
            })
            .collect();
        let is_reachable = self.busiest(now).is_some();
        let verdict = match (is_reachable, self.verdict.as_str()) {
            (false, _) => "Failing: no node can be reached",
            (true, "") => "Unknown: the nodes have not described the cluster; see --user",
            (true, verdict) => verdict,
        };
        let is_healthy = is_reachable && !verdict.starts_with("Failing");
        let state = json!({ "verdict": verdict, "nodes": nodes });
        self.admission.complete(is_healthy, state)
    }

    /// Each member: its address, and whether it answers.
    pub fn answering(&self) -> impl Iterator<Item = (String, bool)> {
        let members = self.list.iter().filter(|node| node.is_member);
        members.map(|node| (node.address.to_string(), node.health == Health::Answering))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INFO: &str = "# Server\r\nmarline_http_port:9101\r\n# Nodes\r\n\
        marline_verdict:Healthy: any one node may fail\r\n\
        node1:address=10.0.0.1:1,is_reachable=1,is_this_node=1,leads=1,commands=5\r\n\
        node2:address=10.0.0.2:2,is_reachable=1,is_this_node=0,leads=1,commands=6\r\n";

    fn slots(ranges: &[(i64, i64, &[u8])]) -> Value {
        let node = |host: &u8| {
            let host_name = format!("10.0.0.{host}").into_bytes();
            Value::Array(vec![Value::Bulk(host_name), Value::Int((*host).into())])
        };
        let range = |(first, last, hosts): &(i64, i64, &[u8])| {
            let mut parts = vec![Value::Int(*first), Value::Int(*last)];
            parts.extend(hosts.iter().map(node));
            Value::Array(parts)
        };
        Value::Array(ranges.iter().map(range).collect())
    }

    fn need(slot: u16) -> Need {
        Need::Slot(Some(slot))
    }

    #[test]
    fn a_command_goes_to_the_leader_of_its_slot() {
        let mut nodes = Nodes::new(vec!["localhost:1".parse().unwrap()]);
        assert_eq!(nodes.choose(need(5), 0), Some(0));
        let map = slots(&[(0, 99, &[1, 2]), (100, 16383, &[2, 1])]);
        assert_eq!(nodes.on_report(0, INFO, &map, 0), [1]);
        assert_eq!(nodes.get(0).http_port, 9101);
        assert_eq!(nodes.choose(need(99), 0), Some(0));
        assert_eq!(nodes.choose(need(100), 0), Some(1));
        assert_eq!(nodes.choose(Need::Slot(None), 0), Some(1), "it leads most");
        let chosen =
            |nodes: &Nodes, need: fn(usize) -> Need| [0, 1].map(|it| nodes.choose(need(it), 0));
        assert_eq!(chosen(&nodes, Need::Leader), [Some(0), Some(1)]);
        nodes.on_report(0, INFO, &slots(&[(0, 16383, &[2, 1])]), 0);
        assert_eq!(chosen(&nodes, Need::Leader), [Some(1), Some(1)]);
        assert_eq!(chosen(&nodes, Need::Any), [Some(0), Some(1)]);
        nodes.avoid(1, 0);
        assert_eq!(nodes.choose(need(100), AVOIDED - 1), Some(0));
        assert_eq!(nodes.choose(need(100), AVOIDED), Some(1));
        nodes.on_silence(1);
        nodes.on_silence(0);
        assert_eq!(nodes.choose(need(100), AVOIDED), None);
        assert!(!nodes.health(AVOIDED).0);
    }

    #[test]
    fn a_node_that_reaches_fewer_members_does_not_change_the_map() {
        let addresses = ["10.0.0.1:1", "10.0.0.2:2"].map(|it| it.parse().unwrap());
        let mut nodes = Nodes::new(addresses.into());
        nodes.on_report(0, INFO, &slots(&[(0, 16383, &[1, 2])]), 0);
        let isolated = INFO
            .replace("Healthy", "Degraded")
            .replacen("is_reachable=1", "is_reachable=0", 1)
            .replace("this_node=1", "other=1");
        let isolated = isolated.replace("this_node=0", "this_node=1");
        nodes.on_report(1, &isolated, &slots(&[(0, 16383, &[2])]), 0);
        assert_eq!(nodes.choose(need(1), 0), Some(0));
        let (is_healthy, state) = nodes.health(0);
        assert!(is_healthy && state["nodes"][1]["commands"] == 6, "{state}");
    }

    #[test]
    fn a_node_that_has_left_is_not_used() {
        let addresses = ["10.0.0.1:1", "10.0.0.2:2", "10.0.0.3:3"].map(|it| it.parse().unwrap());
        let mut nodes = Nodes::new(addresses.into());
        nodes.on_report(0, INFO, &Value::Error(Vec::new()), 0);
        nodes.avoid(0, 0);
        nodes.avoid(1, 0);
        assert_eq!(nodes.choose(Need::Slot(None), 0), None);
        assert_eq!(nodes.answering().count(), 2);
    }
}
