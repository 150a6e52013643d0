//! The links that this node opens: one to each member of the cluster.
//!
//! ```text
//!   connected ─ REPL HELLO ─▶ "11 <cluster> <name> <run> <address>" ─▶ ready ─ REPL OPEN, RAFT, FORWARD, ... ─▶
//!                                                                  ◀─ a bulk string for each frame of responses
//! ```
//!
//! Addresses change: a machine restarts with another one, containers exchange theirs, a name resolves to a new one. So
//! a link belongs to the member that answers, not to the one that was expected. This node connects to the address of
//! each member in the map, and to the one that the member has announced since. As long as a member is missing, it also
//! tries the addresses of `--cluster` and `--join`. The leader of the meta shard records addresses that have changed.
//!
//! A connection outlasts the lookup of its name, which may have been stale. Links that are not in use are therefore
//! opened again every few seconds. If a link that is in use occupies the address of a missing member, a second link
//! tries that address, and the first one stays.
//!
//! If connections are encrypted, the certificate of the other node must be valid for the address that this node has
//! connected to. With a cluster secret, both nodes first prove that they know it: see [`handshake`](super::handshake).
//!
//! A link with any other answer is closed and opened again later. Nothing is queued for a link that is not ready. What
//! happens on a link is queued as a [`LinkEvent`], on which the cluster acts at the end of the turn.
//!
//! While a machine or the network between two nodes is down, TCP retransmits less and less often: what is sent may be
//! delayed by seconds or minutes after everything is up again. Therefore every link carries a ping twice a second, an
//! empty frame of requests, which is answered by an empty frame of responses. A link that receives nothing for
//! [`SILENT_TICKS_MAX`] is closed and opened again. The time is counted in ticks, so that a node that was suspended or
//! busy does not take the others for dead.
//!
//! A node that is up again connects at once. If a node connects whose former connection has not ended, that one is
//! closed, which keeps requests on it from running after newer ones, and the link to that node is opened again.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use crate::config::Options;
use crate::config::address::{self, Address};
use crate::node::catalog::renewal;
use crate::node::clients::client_memory;
use crate::node::peers::Peers;
use crate::node::peers::handshake::{
    Identity, Initiator, NO_NODE, Progress, REMOTE_WITHOUT_SECRET, REMOVED, is_same_machine,
};
use crate::node::peers::link::{AHEAD_BYTES_MAX, Announced, Failures, Link, LinkEvent, LinkTicks};
use crate::node::peers::links::LinkId;
use crate::node::{Lifecycle, Node, long_script};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnectorId;
use crate::reactor::limits::OutputLimits;
use crate::reactor::net::Net;
use crate::reactor::protocol::{ClientFactory, Factory, Protocol, Reason, Retry};
use crate::reactor::reconnect::{Backoff, Reconnecting};
use crate::testing::failpoint::{self, Point};
use crate::topology::map::NodeId;
use crate::wire::decode::{Decoder, Limits, Value};
use crate::wire::quote;

use super::time;

/// Handshake timeout of the first attempt. A peer may die after accepting; TCP would not report it, because nothing is
/// sent before the handshake completes.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout doubles with each handshake that exceeds it, up to this number: the other node may be slow or far away.
const TIMEOUT_DOUBLINGS_MAX: u32 = 4;
/// Ticks after which a link may be suspected.
const SUSPECT_TICKS: u64 = 10;
/// Ticks for which a node waits for an answer at its last known address.
const COPY_TICKS_MAX: u64 = 10;
/// Ticks after which a link that is not used for a member is opened again.
const UNUSED_TICKS_MAX: u64 = 50;
/// The same on a node without a cluster map, which may need all its links at once for the bootstrap.
const WAITING_TICKS_MAX: u64 = 100;
/// Ticks between two pings.
const PING_TICKS: u64 = 5;
/// Ticks after which a link that receives nothing is closed.
const SILENT_TICKS_MAX: u64 = 20;
/// How long a link from another node may be silent. That node pings, and has closed the link long before.
pub const INBOUND_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of an error from another node that are logged.
const REASON_BYTES_MAX: usize = 512;
/// Longest frame, in bytes.
pub const FRAME_BYTES_MAX: usize = 2 << 30;

/// Limits of unsent responses on a connection from another node.
pub const RESPONSE_LIMITS: OutputLimits = OutputLimits {
    high_bytes: 1 << 30,
    low_bytes: 512 << 20,
    hard_bytes: 4 << 30,
};
/// Limits of unsent bytes on a connection to another node: below the lower one, the link sends what waits.
const LINK_LIMITS: OutputLimits = OutputLimits {
    high_bytes: AHEAD_BYTES_MAX,
    low_bytes: AHEAD_BYTES_MAX / 2,
    hard_bytes: 4 << 30,
};

fn open(net: &mut Net<'_, Node>, id: LinkId, address: &Address) -> ConnectorId {
    let backoff = Backoff {
        max: Duration::from_millis(500),
        ..Backoff::default()
    };
    let factory = Reconnecting::new(LinkFactory { id }, backoff);
    net.connect(address.for_peers(), Box::new(factory))
}

/// Opens the links that this node needs, and closes all others.
pub fn reconcile(cx: &mut Cx<'_, Node>) {
    let (options, local) = (&cx.app.config.options, cx.app.lifecycle.listening);
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    if peers.own.may_be_copy {
        check_copy(peers, &mut cx.app.lifecycle, &mut cx.net);
    }
    if let Some(map) = peers.map.as_ref().filter(|_| !peers.own.may_be_copy) {
        for id in peers.links.assign(map) {
            if let Some(link) = peers.links.get(id) {
                link.send_line(&mut cx.net, "REPL OPEN");
                peers.membership.meeting.remove(&link.address);
            }
        }
    }
    let local = Address::from(address::to_connect(local)).or_peer_port(options.peer_port);
    let doubted = doubted_addresses(peers, options);
    let mut wanted = wanted_addresses(peers, options, &local);
    wanted.extend(doubted.iter().cloned());
    let map = peers.map.as_ref();
    let is_member = |node| map.is_some_and(|map| map.nodes.contains_key(&node));
    let is_needed = |link: &Link| match link.member {
        Some(node) => is_member(node),
        None => wanted.contains(&link.address),
    };
    for connector in peers.links.retain(is_needed) {
        cx.net.disconnect(connector);
    }
    for address in wanted {
        let is_doubted = doubted.contains(&address);
        if (peers.links.all_at(&address)).all(|link| is_doubted && link.member.is_some()) {
            let open = |id, address: &Address| open(&mut cx.net, id, address);
            peers.links.add(address, open);
        }
    }
}

/// Tries the last known address of this node, before it connects to others: if a process with its name answers there,
/// this one runs on a copy of its data. It must end, because its log may lack what the other has acknowledged.
fn check_copy(peers: &mut Peers, lifecycle: &mut Lifecycle, net: &mut Net<'_, Node>) {
    let Some(address) = peers.own_recorded_address() else {
        return;
    };
    let link = peers.links.at(address);
    let identity = link.and_then(|link| link.identity());
    let is_copy = |it: &Identity| it.name == peers.own.name && it.run != lifecycle.run_id;
    if identity.is_some_and(is_copy) {
        let reason = format!(
            "the data directory is a copy: its node runs at {address}; \
             start this one with an empty directory and --join {address}"
        );
        log::error!("{reason}");
        lifecycle.fatal = Some(reason);
        return net.stop_now();
    }
    let has_failed = link.is_some_and(|link| link.failures.reason.is_some());
    let is_alone = identity.is_some() || has_failed || peers.ticks > COPY_TICKS_MAX;
    peers.own.may_be_copy = !is_alone;
}

/// Where the nodes may be that this one needs a link to. `local`: the address of this node for itself.
fn wanted_addresses(peers: &Peers, options: &Options, local: &Address) -> Vec<Address> {
    if peers.own.may_be_copy {
        return peers.own_recorded_address().cloned().into_iter().collect();
    }
    let mut wanted: Vec<Address> = peers.membership.meeting.iter().cloned().collect();
    let applicants = peers.membership.applicants.values();
    wanted.extend(applicants.flat_map(|it| &it.addresses[..it.tried]).cloned());
    let nodes = peers.map.iter().flat_map(|map| &map.nodes);
    let mut is_complete = peers.map.is_some();
    for (&node, member) in nodes.filter(|(node, _)| peers.links.to(**node).is_none()) {
        if node == peers.own.node {
            wanted.push(local.clone());
            continue;
        }
        is_complete = false;
        wanted.push(member.address.clone());
        wanted.extend(peers.links.announced.get(&member.name).cloned());
    }
    if !is_complete {
        wanted.extend(options.cluster.iter().chain(&options.join).cloned());
    }
    wanted
}

/// The addresses at which a missing member may be, although they have led to another member. Then all host names are in
/// doubt: the cluster map may have recorded them while they were stale. So is the address of this node while another
/// one is contested.
fn doubted_addresses(peers: &Peers, options: &Options) -> BTreeSet<Address> {
    let Some(map) = peers.map.as_ref().filter(|_| !peers.own.may_be_copy) else {
        return BTreeSet::new();
    };
    let leads_to_member = |link: &Link| {
        link.identity()
            .is_some_and(|it| map.node_by_name(&it.name).is_some())
    };
    let mut doubted = BTreeSet::new();
    for (&node, member) in map.nodes.iter().filter(|(_, it)| !it.is_lost) {
        if node != peers.own.node && peers.links.to(node).is_none() {
            let announced = peers.links.announced.get(&member.name);
            let known = announced.into_iter().chain([&member.address]);
            let taken = known.filter(|it| peers.links.all_at(it).any(leads_to_member));
            doubted.extend(taken.cloned());
        }
    }
    if doubted.iter().any(|it| it.ip().is_none()) {
        let recorded = map.nodes.values().map(|it| &it.address);
        let all = recorded.chain(&options.cluster).chain(&options.join);
        doubted.extend(all.filter(|it| it.ip().is_none()).cloned());
    }
    let own = peers.own_recorded_address();
    doubted.extend(peers.membership.contested_since.and(own).cloned());
    doubted
}

/// After a link to a member has become ready: sends its address to the others, if the map has another one, and sends it
/// theirs. Members that do not know each other's new address may be able to reach a third one only.
pub fn exchange_addresses(cx: &mut Cx<'_, Node>, id: LinkId) {
    let Some(peers) = cx.app.cluster.peers() else {
        return;
    };
    let (Some(map), Some(new)) = (&peers.map, peers.links.get(id)) else {
        return;
    };
    let Some(node) = new.member else { return };
    let moved = |node: NodeId, link: &Link| {
        let (identity, member) = (link.identity()?, map.nodes.get(&node)?);
        let (name, address) = (&identity.name, &identity.address);
        let has_moved = node != peers.own.node && *address != member.address;
        has_moved.then(|| format!("REPL ADDRESS {name} {address}"))
    };
    let own_line = moved(node, new);
    for (other, link) in peers
        .links
        .iter()
        .filter_map(|(_, link)| Some((link.member?, link)))
    {
        if other != node {
            own_line
                .iter()
                .for_each(|line| link.send_line(&mut cx.net, line));
            moved(other, link)
                .iter()
                .for_each(|line| new.send_line(&mut cx.net, line));
        }
    }
}

/// The node with this name has connected. If its former connection has not ended, or this node cannot reach
/// it, then what was sent to it may wait for a TCP retransmission.
pub fn suspect(peers: &mut Peers, name: &str, has_former: bool) {
    let map = peers.map.as_ref();
    let Some((map, node)) = map.and_then(|map| Some((map, map.node_by_name(name)?))) else {
        return;
    };
    let known = [
        map.nodes.get(&node).map(|member| &member.address),
        peers.links.announced.get(name),
    ];
    let known = known.map(Option::<&Address>::cloned);
    let ticks = peers.ticks;
    for (_, link) in peers.links.iter_mut() {
        // A new link is the other node's reaction to the same suspicion.
        let is_old =
            has_former && ticks - link.ticks.opened > SUSPECT_TICKS && link.member == Some(node);
        let is_unconnected =
            link.conn.is_none() && known.iter().flatten().any(|it| *it == link.address);
        if is_old || is_unconnected {
            link.suspect = Some(link.conn);
        }
    }
}

/// At every tick: pings the other nodes, closes silent links, and opens suspected links again, unless they have another
/// connection by now. So it does with links that are not used for a member: a different node may have their address by
/// now.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let peers = cx.app.cluster.peers();
    if peers.is_some_and(|peers| peers.own.may_be_copy) {
        reconcile(cx);
    }
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let ticks = peers.ticks;
    let unused_ticks_max = match peers.map {
        Some(_) => UNUSED_TICKS_MAX,
        None => WAITING_TICKS_MAX,
    };
    for (id, link) in peers.links.iter_mut() {
        if link.is_ready() && ticks.is_multiple_of(PING_TICKS) {
            link.send_now(&mut cx.net, "FORWARD", &[]);
        }
        let is_unused = link.is_ready() && link.member.is_none();
        let is_expired = is_unused && ticks - link.ticks.opened > unused_ticks_max;
        let is_silent = link.is_ready() && ticks - link.ticks.received > SILENT_TICKS_MAX;
        if is_silent {
            log::info!(
                "node at {}: closing the connection, which is silent",
                link.address
            );
        }
        if let Some(conn) = link.conn.filter(|_| is_expired || is_silent) {
            cx.net.abort(conn);
        }
        if link.suspect.take() != Some(link.conn) {
            continue;
        }
        let address = &link.address;
        log::info!("node at {address}: connecting again, the old connection may be dead");
        match link.conn {
            Some(conn) => cx.net.abort(conn),
            None => {
                cx.net.disconnect(link.connector);
                link.connector = open(&mut cx.net, id, address);
            }
        }
    }
}

struct LinkFactory {
    id: LinkId,
}

impl Factory<Node> for LinkFactory {
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, Node>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Node>>> {
        cx.net.set_output_limits(LINK_LIMITS);
        let limits = Limits {
            text_bytes_max: FRAME_BYTES_MAX,
            ..Limits::default()
        };
        Some(Box::new(LinkProtocol {
            id: self.id,
            decoder: Decoder::new(limits),
        }))
    }
}

impl ClientFactory<Node> for LinkFactory {
    fn connection_failed(&mut self, node: &mut Node, reason: &Reason, _: u32) -> Retry {
        if let Some(link) = link(node, self.id) {
            let text = failure(reason);
            let is_known = link.failures.reason.as_ref() == Some(&text);
            if matches!(reason, Reason::Tls(_)) && !is_known {
                log::warn!("no link to {}: {text}", link.address);
            }
            link.failures.reason = Some(text);
            link.failures.is_refused = *reason == Reason::Lost(ErrorKind::ConnectionRefused);
        }
        Retry::Stop
    }
}

fn link(node: &mut Node, id: LinkId) -> Option<&mut Link> {
    node.cluster.peers_mut()?.links.get_mut(id)
}

/// Why a node cannot be reached, for messages.
fn failure(reason: &Reason) -> String {
    match reason {
        Reason::Lost(ErrorKind::NotFound) => "its name cannot be resolved".to_owned(),
        Reason::Lost(kind) => kind.to_string(),
        Reason::Tls(error) => error.to_string(),
        Reason::TimedOut => "it does not answer".to_owned(),
        _ => "the connection was closed".to_owned(),
    }
}

/// The protocol of a link that this node opened.
struct LinkProtocol {
    id: LinkId,
    decoder: Decoder,
}

impl LinkProtocol {
    fn on_value(&mut self, cx: &mut Cx<'_, Node>, value: Value) {
        let link = link(cx.app, self.id);
        let is_ready = link.as_ref().is_some_and(|link| link.is_ready());
        match (value, link) {
            (Value::Simple(text), _) => self.on_handshake(cx, &text),
            (Value::Bulk(frame), Some(link)) if is_ready => {
                link.events.push_back(LinkEvent::Responses(frame));
            }
            (Value::Int(id), _) if is_ready => {
                long_script::kill(&mut cx.app.waiting, id.cast_unsigned());
            }
            (Value::Array(grant), Some(link))
                if is_ready && let [Value::Int(round)] = grant[..] =>
            {
                let member = link.member;
                renewal::on_grant(&mut cx.app.catalog, member, round);
            }
            (Value::Error(text), _) => {
                // Any program may answer at the address of a node.
                let mut line = Vec::new();
                quote::printable(&text[..text.len().min(REASON_BYTES_MAX)], &mut line);
                let text = String::from_utf8_lossy(&line);
                let reason = text.strip_prefix("ERR ").unwrap_or(&text);
                // If this node demands proofs, a member sends that reason after its own.
                if reason == REMOVED && !cx.app.demands_proofs() {
                    return self.on_removed(cx);
                }
                self.reject(cx, reason);
            }
            _ => self.reject(cx, NO_NODE),
        }
    }

    /// Closes the connection. Logs the reason, unless the last attempt has ended for the same one.
    fn reject(&self, cx: &mut Cx<'_, Node>, reason: &str) {
        if let Some(link) = link(cx.app, self.id) {
            if link.failures.reason.as_deref() != Some(reason) {
                log::warn!("no link to {}: {reason}", link.address);
            }
            link.failures.reason = Some(reason.to_owned());
        }
        cx.net.abort_connection();
    }

    /// A member has refused this node because it was removed from the cluster.
    fn on_removed(&self, cx: &mut Cx<'_, Node>) {
        if let Some(peers) = cx.app.cluster.peers_mut() {
            peers.own.is_removed = true;
        }
        self.reject(cx, REMOVED);
    }

    /// Processes a reply of the handshake, or to another proof after it.
    fn on_handshake(&mut self, cx: &mut Cx<'_, Node>, text: &[u8]) {
        let clock = time::message(cx.app, cx.net.wall_ms());
        let secrets = cx.app.link_secrets(cx.net.now());
        let peers = cx.app.cluster.peers_mut();
        let Some(link) = peers.and_then(|peers| peers.links.get_mut(self.id)) else {
            return;
        };
        let is_ready = link.is_ready();
        let Some(handshake) = &mut link.handshake else {
            return self.reject(cx, NO_NODE);
        };
        if is_ready {
            if let Err(reason) = handshake.on_proof(&secrets, text) {
                self.reject(cx, reason);
            }
            return;
        }
        match handshake.on_reply(&secrets, text) {
            Ok(Progress::Send(line)) => link.send_line(&mut cx.net, &line),
            Ok(Progress::Complete) => {
                log::debug!("node at {}: {:?}", link.address, link.identity());
                link.failures = Failures::default();
                failpoint::reach(Point::LinkEstablished);
                link.events.push_back(LinkEvent::Ready);
                cx.net.set_keepalive(cx.net.id(), b"REPL BUSY\r\n");
                // Before any vote: see `clocks`.
                link.send_line(&mut cx.net, &clock);
                cx.net.set_timeout(None);
            }
            Err(REMOVED) => self.on_removed(cx),
            Err(reason) => self.reject(cx, reason),
        }
    }
}

impl Protocol<Node> for LinkProtocol {
    fn connection_made(&mut self, cx: &mut Cx<'_, Node>) {
        let (conn, ip) = (cx.net.id(), cx.net.peer().ip());
        let secrets = cx.app.link_secrets(cx.net.now());
        let demanded = cx.app.demands_proofs().then_some(&secrets);
        let greeting = cx.app.greeting();
        let Some(peers) = cx.app.cluster.peers_mut() else {
            return;
        };
        failpoint::reach(Point::LinkDialed);
        let Some(address) = peers.links.get(self.id).map(|link| link.address.clone()) else {
            return cx.net.lose_connection();
        };
        let lifecycle = &cx.app.lifecycle;
        let run = lifecycle.run_id.as_str();
        let binding = cx.net.channel_binding();
        let (handshake, hello) = Initiator::new(
            (&greeting, lifecycle.peer_version, run),
            (&peers.own, peers.map.as_ref()),
            demanded,
            &address,
            binding,
        );
        let ticks = peers.ticks;
        let Some(link) = peers.links.get_mut(self.id) else {
            return;
        };
        (link.conn, link.handshake) = (Some(conn), Some(handshake));
        (link.announced, link.failures.is_refused) = (Announced::default(), false);
        link.ticks = LinkTicks {
            opened: ticks,
            received: ticks,
        };
        if secrets.is_of_members() && !is_same_machine(ip) {
            return self.reject(cx, REMOTE_WITHOUT_SECRET);
        }
        link.send_line(&mut cx.net, &hello);
        let doublings = link.failures.handshakes.min(TIMEOUT_DOUBLINGS_MAX);
        let timeout = HANDSHAKE_TIMEOUT * 2_u32.pow(doublings);
        cx.net.set_timeout(Some(timeout));
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Node>, data: &[u8]) {
        if let Some(peers) = cx.app.cluster.peers_mut()
            && let Some(link) = peers.links.get_mut(self.id)
        {
            link.ticks.received = peers.ticks;
        }
        self.decoder.feed(data);
        loop {
            match self.decoder.next_value() {
                Ok(Some(value)) => self.on_value(cx, value),
                // The responses are now the unread replies of clients.
                Ok(None) => return client_memory::evict(cx.app, &mut cx.net),
                Err(error) => return self.reject(cx, &error.to_string()),
            }
        }
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, Node>) {
        if let Some(peers) = cx.app.cluster.peers_mut()
            && let Some(link) = peers.links.get_mut(self.id)
        {
            link.send_waiting(&mut cx.net);
        }
    }

    fn connection_lost(&mut self, cx: &mut Cx<'_, Node>, reason: &Reason) {
        let conn = cx.net.id();
        let link = link(cx.app, self.id).filter(|link| link.conn == Some(conn));
        if let Some(link) = link {
            log::debug!("link to {}: {reason:?}", link.address);
            link.failures.reason.get_or_insert_with(|| failure(reason));
            let is_late = *reason == Reason::TimedOut && link.identity().is_none();
            link.failures.handshakes += u32::from(is_late);
            (link.conn, link.handshake) = (None, None);
            failpoint::reach(Point::LinkLost);
            let may_have_crashed = *reason != Reason::Aborted;
            link.events.push_back(LinkEvent::Lost { may_have_crashed });
            // Connections are closed after the main loop has run: wake it up again.
            cx.net.request_turn();
        }
    }
}
