//! The handshake with a node that connects to this one: whether it is accepted.
//!
//! ```text
//!   REPL HELLO ─▶ version, cluster, address ─▶ no node demands a proof: accepted, if it runs on this machine
//!                                           └▶ otherwise a candidate ─ REPL PROVE ─▶ accepted
//! ```
//!
//! Until then nothing that the node has sent has an effect, and its connection is that of a client: it can run no
//! command of the protocol between nodes. Refused nodes get the reason, which the log has too, once for each change.
//!
//! A node without keys also lets a member of another cluster prove itself before it refuses it. That member may
//! [miss this node](crate::node::peers::missed), and only a proven one may make it refuse commands.
//!
//! A new node is refused if it lacks a [protection](crate::node::peers::protections) of this one. So it can neither
//! join, nor take part in a bootstrap, nor turn a standalone node into a cluster.
//!
//! A member that was removed is refused from then on. Its present connections stay for [`REMOVAL_GRACE`], so that
//! commands of its clients can finish. Once it knows, its replicas neither vote nor campaign: together with a node that
//! has an old copy of its data, they could be a majority of former members.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use crate::access::user::DEFAULT;
use crate::command::parse;
use crate::config::address::Address;
use crate::directory::recover::FORMER_KEY;
use crate::node::auth::users::Access;
use crate::node::catalog::state::CatalogState;
use crate::node::clients::client::{Client, ClientAddress};
use crate::node::context::{Context, Flow};
use crate::node::peers::Peers;
use crate::node::peers::handshake::{
    Candidate, EARLIER_RELEASE, JOIN_WORD, MEMBERS_ONLY, MEMBERS_WORD, PROBE_SUFFIX,
    REMOTE_WITHOUT_SECRET, REMOVED, REMOVED_WORD, SECRET_REQUIRED, cluster_text, is_removed,
    is_same_machine, lowest_version, parse_version_and_run, unproven_reason,
};
use crate::node::peers::identity::PeerIdentity;
use crate::node::peers::identity::Proven;
use crate::node::peers::missed::Caller;
use crate::node::peers::protections::Protection;
use crate::node::peers::secrets::{ClusterSecrets, Role, Transcript};
use crate::node::{Config, Engine, Node};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::testing::failpoint::{self, Point};
use crate::topology::map::{self, Map};
use crate::wire::request::Args;

use super::identity;
use super::links::{self, INBOUND_TIMEOUT, RESPONSE_LIMITS};

/// How long the connections of a removed member stay open.
const REMOVAL_GRACE: Duration = Duration::from_secs(60);
/// Longest REPL HELLO, in bytes: it is kept until the proof.
const HELLO_BYTES_MAX: usize = 1 << 10;
/// Refused nodes that are remembered. Further ones are not logged.
const REFUSALS_MAX: usize = 100;

/// The reason if only this node has no secret.
const NO_SECRET: &str =
    "this node has no cluster secret: start all nodes with the same --cluster-secret-file";

/// The reason if a member connects to a standalone node.
const NO_CLUSTER: &str = "the node there belongs to no cluster; it needs --cluster or --join";

/// Whether a request belongs to a handshake.
pub fn is_handshake(args: Args<'_>) -> bool {
    args.len() > 2
        && parse::is(args.at(0), "REPL")
        && (parse::is(args.at(1), "HELLO") || parse::is(args.at(1), "PROVE"))
}

/// REPL HELLO version cluster name run address target epoch [nonce [members]]: `target` is the address that the node
/// has connected to, `epoch` that of its cluster map.
pub fn hello(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let mut candidate = match check(ctx, args) {
        Ok(candidate) => candidate,
        Err(reason) => {
            let address = announced_address(ctx.client(), args);
            return refuse(ctx, address, &reason);
        }
    };
    if ctx.node.access.admission.secrets.is_none()
        && let Some(reason) = note_caller(ctx.node, &candidate)
    {
        return refuse(ctx, candidate.address, &reason);
    }
    let peers = ctx.node.cluster.peers();
    let own_address = identity::reported_address(
        &ctx.node.cluster,
        &ctx.node.lifecycle,
        &candidate.name,
        &candidate.target,
    );
    let lifecycle = &ctx.node.lifecycle;
    let version = lifecycle.peer_version;
    let run = &lifecycle.run_id;
    let (cluster, name) = (
        cluster_text(peers.and_then(Peers::cluster_id)),
        &lifecycle.name,
    );
    let greeting = ctx.node.greeting();
    let answer = format!("{greeting} {cluster} {name} {run}/{version} {own_address}");
    if !candidate.needs_proof {
        if let Some(reason) = candidate.weakness {
            return refuse(ctx, candidate.address, reason);
        }
        ctx.reply.simple(&answer);
        return accept(ctx, candidate, None);
    }
    let secrets = ctx.node.link_secrets(ctx.net.now());
    let answer = format!("{answer} {}", secrets.nonce());
    let words = answer.split(' ').map(str::as_bytes);
    candidate.transcript.add(words);
    ctx.reply.simple(&answer);
    let admission = &mut ctx.node.access.admission;
    admission.candidates.insert(ctx.conn, candidate);
    Flow::Continue
}

/// Whether a node may become a member or is one, apart from its proof. Returns the reason if not.
fn check(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Result<Candidate, String> {
    let word = |at: usize| String::from_utf8_lossy(args.get(at).unwrap_or_default());
    if args.iter().map(<[u8]>::len).sum::<usize>() > HELLO_BYTES_MAX {
        return Err(format!("REPL HELLO has at most {HELLO_BYTES_MAX} bytes"));
    }
    let ip = check_connection(ctx)?;
    let now = ctx.net.now();
    let node = &*ctx.node;
    let map = node.cluster.place().map(|(map, _)| map);
    let missing_in = missing_in(now, node, &word(3), &word(8));
    if node.cluster.is_none() && missing_in.is_none() {
        check_standalone(node, word(8) == JOIN_WORD)?;
        identity::certificate_error(&node.config, &node.lifecycle).map_or(Ok(()), Err)?;
    }
    if identity::is_removed(&node.cluster) {
        return Err(
            "this node was removed from the cluster: use the address of a member".to_owned(),
        );
    }
    let run = check_version(&word(5), map)?;
    let has_nonce = args.get(9).is_some();
    let has_secret = has_nonce && word(10) != MEMBERS_WORD;
    let needs_proof = has_nonce || node.demands_proofs();
    match &node.access.admission.secrets {
        Some(_) if !has_secret => return Err(SECRET_REQUIRED.to_owned()),
        None if has_secret => return Err(NO_SECRET.to_owned()),
        None if !is_same_machine(ip) => return Err(REMOTE_WITHOUT_SECRET.to_owned()),
        _ => {}
    }
    let (cluster, name) = (word(3), word(4));
    let is_replaced = has_replaced(&node.engine, &cluster);
    if let (Some(id), Ok(other)) = (
        map.map(|map| map.cluster),
        u64::from_str_radix(&cluster, 16),
    ) && id != other
        && !is_replaced
        && missing_in.is_none()
    {
        return Err(other_cluster(id));
    }
    if !map::is_name(&name) {
        return Err("a node's name has 40 hexadecimal digits".to_owned());
    }
    let (Ok(address), Ok(target)) = (word(6).parse::<Address>(), word(7).parse()) else {
        return Err("a node's address has the form host:port".to_owned());
    };
    let epoch = word(8).trim_end_matches(PROBE_SUFFIX).parse().ok();
    let is_removed = is_replaced || map.is_some_and(|map| is_removed(map, &cluster, &name, epoch));
    if is_removed && !needs_proof {
        return Err(REMOVED.to_owned());
    }
    // During an upgrade, a member may be unable to prove that it is one.
    let is_stranger = map.is_some_and(|map| map.node_by_name(&name).is_none());
    if is_stranger && !needs_proof && node.access.restricts_clients() {
        return Err(MEMBERS_ONLY.to_owned());
    }
    let weakness = node.refusal_of_weaker(&name, &Protection::missing_in(&word(2)));
    let mut transcript = Transcript::new(ctx.net.channel_binding());
    transcript.add(args.skip(2).iter());
    Ok(Candidate {
        name: name.into_owned(),
        run,
        is_host_unknown: address.is_unspecified(),
        address: match address.is_unspecified() {
            true => address.with_ip(ip),
            false => address,
        },
        target,
        transcript,
        needs_proof,
        is_removed,
        missing_in,
        weakness,
    })
}

/// The reason if a member connects to a node of the cluster `own`, which is not its cluster.
fn other_cluster(own: u64) -> String {
    format!(
        "a node of another cluster ({own:016x}) answers there; start the member at a free address, or remove it with \
         CLUSTER FORGET"
    )
}

/// The cluster of a node that connects, if that expects a member here whose data this node may have lost. `cluster`
/// and `epoch` are words of its REPL HELLO.
fn missing_in(now: Nanos, node: &Node, cluster: &str, epoch: &str) -> Option<u64> {
    let id = u64::from_str_radix(cluster, 16).ok()?;
    let expects_member = !epoch.ends_with(PROBE_SUFFIX);
    // Without a secret, a local process that lacks the password could stop the node.
    let can_prove =
        node.access.admission.secrets.is_some() || !has_users(&node.catalog, &node.config);
    let is_missed = expects_member && can_prove && node.may_be_missed_by(now, id);
    (is_missed && !has_replaced(&node.engine, cluster)).then_some(id)
}

/// Records a proven node that expects a member here. Returns the reason to refuse it, unless this node is waiting for a
/// cluster or has entered that of the caller.
fn note_caller(node: &mut Node, candidate: &Candidate) -> Option<String> {
    let cluster = candidate.missing_in?;
    let address = candidate.address.clone();
    node.access.admission.caller = Some(Caller { cluster, address });
    node.missed_by()?;
    Some(match node.cluster.place() {
        Some((map, _)) => other_cluster(map.cluster),
        None => NO_CLUSTER.to_owned(),
    })
}

fn has_users(catalog: &CatalogState, config: &Config) -> bool {
    config.options.has_users() || !catalog.latest().users.is_empty()
}

/// Whether a recovery in place has replaced the cluster with this id by that of this node. The lost members count as
/// removed, so that those that return do not continue the former cluster among themselves.
fn has_replaced(engine: &Engine, cluster: &str) -> bool {
    let meta = engine.keyspace.meta();
    let former = meta.and_then(|meta| meta.lookup(0, FORMER_KEY, engine.at_ms()));
    former.is_some_and(|it| {
        String::from_utf8_lossy(it.read().value)
            .lines()
            .any(|id| id == cluster)
    })
}

/// Checks that this node, which is standalone, may [become a cluster](crate::cluster::members::founding).
fn check_standalone(node: &Node, is_joining: bool) -> Result<(), &'static str> {
    let options = &node.config.options;
    let is_open =
        !has_users(&node.catalog, &node.config) && is_same_machine(node.lifecycle.listening.ip());
    Err(match () {
        () if !is_joining || node.engine.is_loading() => NO_CLUSTER,
        () if node.missed_by().is_some() => {
            "the node there has lost the data of a member: name another member in --join"
        }
        () if !is_open && node.access.admission.secrets.is_none() => NO_SECRET,
        () if options.shards > 1 => {
            "a standalone node with several shards cannot be joined: import a backup into a new cluster"
        }
        () if options
            .tls
            .as_ref()
            .is_some_and(|tls| tls.authorities.is_none()) =>
        {
            "this node cannot verify the certificates of others: start it with --tls-ca"
        }
        () if node.engine.log.is_full() => "the disk of this node is full: free space first",
        () => return Ok(()),
    })
}

/// Checks the word `run/version` of a node, and returns its run.
fn check_version(word: &str, map: Option<&Map>) -> Result<String, String> {
    let (version, run) = parse_version_and_run(word).ok_or("a node's version is a number")?;
    let of_map = map.map_or(0, |map| map.version);
    if version < of_map {
        return Err(format!(
            "all nodes of this cluster have been upgraded to version {of_map}: upgrade this one, too"
        ));
    }
    if version < lowest_version(map) {
        return Err(EARLIER_RELEASE.to_owned());
    }
    Ok(run.to_owned())
}

/// Checks that a node has connected by TCP, to the port for nodes. Returns its IP address.
fn check_connection(ctx: &mut Context<'_, '_, '_>) -> Result<IpAddr, String> {
    let peer_port = ctx.node.config.options.peer_port;
    let connection = &ctx.client().connection;
    match (&connection.peer, &connection.local) {
        (ClientAddress::Tcp(peer), ClientAddress::Tcp(local)) => {
            let own = local.port();
            match peer_port.filter(|&port| port != own) {
                None => Ok(peer.ip()),
                Some(port) => Err(format!(
                    "port {own} is for clients: start all nodes with --peer-port {port}, or write the address as \
                     host:{own}@{port}"
                )),
            }
        }
        _ => Err("other nodes must connect by TCP".to_owned()),
    }
}

/// The address of a node that connects, as far as it is known.
fn announced_address(client: &Client, args: Args<'_>) -> Address {
    let ip = match client.connection.peer {
        ClientAddress::Tcp(peer) => peer.ip(),
        ClientAddress::Unix(_) => Ipv4Addr::LOCALHOST.into(),
    };
    let text = args.get(6).and_then(|text| str::from_utf8(text).ok());
    let address = text.and_then(|text| text.parse::<Address>().ok());
    match address {
        Some(address) if !address.is_unspecified() => address,
        Some(address) => address.with_ip(ip),
        None => SocketAddr::new(ip, 0).into(),
    }
}

/// Closes the connection of a node with an error.
fn refuse(ctx: &mut Context<'_, '_, '_>, address: Address, reason: &str) -> Flow {
    ctx.reply.error(&format!("ERR {reason}"));
    log_refusal(&mut ctx.node.access, address, reason);
    Flow::Close
}

/// Logs why a node was refused, unless that was for the same reason as before.
pub(in crate::cluster) fn log_refusal(access: &mut Access, address: Address, reason: &str) {
    let refusals = &mut access.admission.refusals;
    let is_known = refusals.get(&address).is_some_and(|known| known == reason);
    if !is_known && (refusals.len() < REFUSALS_MAX || refusals.contains_key(&address)) {
        log::warn!("refused the node at {address} with the error: {reason}");
        refusals.insert(address, reason.to_owned());
    }
}

/// REPL PROVE proof: the node knows the cluster secret. A node whose secrets have changed repeats it.
pub fn prove(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let (node, proof) = (&mut *ctx.node, args.at(2));
    let secrets = node.link_secrets(ctx.net.now());
    let candidate = node.access.admission.candidates.remove(&ctx.conn);
    let client = node.clients.get_mut(ctx.conn);
    let peer = client.and_then(|client| client.peer.as_mut());
    let (transcript, address) = match (&candidate, &peer) {
        (Some(candidate), _) => (&candidate.transcript, &candidate.address),
        (None, Some(peer)) if let Some(proven) = &peer.proven => {
            (&proven.transcript, &peer.address)
        }
        _ => return ctx.error("ERR REPL PROVE follows REPL HELLO"),
    };
    let Some(answer) = secrets.answer(transcript, proof) else {
        let address = address.clone();
        return refuse(ctx, address, unproven_reason(&secrets));
    };
    let proven = Proven {
        transcript: transcript.clone(),
        proof: proof.to_vec(),
    };
    if let Some(candidate) = candidate.as_ref().filter(|it| it.is_removed) {
        let address = candidate.address.clone();
        log_refusal(&mut ctx.node.access, address, REMOVED);
        ctx.reply.simple(&format!("{answer} {REMOVED_WORD}"));
        return Flow::Close;
    }
    let Some(candidate) = candidate else {
        if let Some(peer) = peer {
            peer.proven = Some(proven);
        }
        ctx.reply.simple(&answer);
        return Flow::Continue;
    };
    if let Some(reason) = note_caller(ctx.node, &candidate) {
        return refuse(ctx, candidate.address, &reason);
    }
    if let Some(reason) = candidate.weakness {
        return refuse(ctx, candidate.address, reason);
    }
    ctx.reply.simple(&answer);
    accept(ctx, candidate, Some(proven))
}

/// The connection is a link of this node from now on.
fn accept(ctx: &mut Context<'_, '_, '_>, candidate: Candidate, proven: Option<Proven>) -> Flow {
    let Candidate {
        name,
        run,
        address,
        target,
        is_host_unknown,
        ..
    } = candidate;
    let Some(peers) = ctx.node.cluster.peers_mut() else {
        // The other node connects again, and then finds a cluster.
        log::info!("the node at {address} wants to join: this node becomes a cluster");
        ctx.node.waiting.founding = Some(target);
        return Flow::Close;
    };
    failpoint::reach(Point::LinkAccepted);
    ctx.node.access.admission.refusals.remove(&address);
    if name != peers.own.name {
        learn_addresses(ctx, &name, address.clone(), target);
    } else if run != ctx.node.lifecycle.run_id {
        log::warn!("a copy of this node's data was started at {address}; it is rejected");
    }
    ctx.net.set_timeout(Some(INBOUND_TIMEOUT));
    ctx.net.set_output_limits(RESPONSE_LIMITS);
    ctx.client().peer = Some(Box::new(PeerIdentity {
        is_host_unknown,
        ..PeerIdentity::new(name, address, proven)
    }));
    ctx.node.clients.set_internal(ctx.conn);
    Flow::Continue
}

/// Another node announces its `address`, and has reached this one at `target`.
fn learn_addresses(ctx: &mut Context<'_, '_, '_>, name: &str, address: Address, target: Address) {
    let Some(peers) = ctx.node.cluster.peers_mut() else {
        return;
    };
    if peers.announce(name, address) {
        ctx.net.call_later(Duration::ZERO, links::reconcile);
    }
    identity::on_reached(&mut ctx.node.cluster, &ctx.node.lifecycle, name, target);
}

/// Uses other secrets. Links stay open if their proofs are valid with these. The nodes at the other ends learn that
/// this node knows the first one, so that the links outlast the secrets before it.
pub fn replace_secrets(cx: &mut Cx<'_, Node>, secrets: ClusterSecrets) {
    let is_valid =
        |proven: &Proven| secrets.accepts(Role::Initiator, &proven.transcript, &proven.proof);
    for client in cx.app.clients.iter() {
        let peer = client.peer.as_ref();
        if peer.is_some_and(|peer| !peer.proven.as_ref().is_some_and(is_valid)) {
            cx.net.abort(client.conn);
        }
    }
    let links = cx
        .app
        .cluster
        .peers()
        .into_iter()
        .flat_map(|peers| peers.links.iter());
    for (_, link) in links.filter(|(_, link)| link.is_ready()) {
        match (&link.handshake, link.conn) {
            (Some(handshake), _) if handshake.is_valid(&secrets) => {
                link.send_line(&mut cx.net, &handshake.prove(&secrets));
            }
            (_, Some(conn)) => cx.net.abort(conn),
            _ => {}
        }
    }
    log::info!("using the changed cluster secrets: {secrets:?}");
    cx.app.access.admission.refusals.clear();
    cx.app.access.admission.secrets = Some(secrets);
}

/// The map after `old` has been applied: closes the connections of members that it has removed, after a while. If it
/// restricts the default user, closes those of other nodes that were accepted without a proof.
pub fn on_map(cx: &mut Cx<'_, Node>, old: &Map) {
    let map = cx.app.cluster.peers().and_then(|peers| peers.map.as_ref());
    let Some(map) = map else { return };
    let has_new_rules = old.catalog.users.get(DEFAULT) != map.catalog.users.get(DEFAULT);
    if has_new_rules && cx.app.access.restricts_clients() {
        let is_stranger =
            |peer: &PeerIdentity| peer.proven.is_none() && map.node_by_name(&peer.name).is_none();
        for client in cx.app.clients.iter() {
            if client.peer.as_deref().is_some_and(is_stranger) {
                cx.net.abort(client.conn);
            }
        }
    }
    let members = old.nodes.values().map(|member| member.name.clone());
    let removed: Vec<String> = members
        .filter(|name| map.node_by_name(name).is_none())
        .collect();
    if !removed.is_empty() {
        cx.net.call_later(REMOVAL_GRACE, move |cx| {
            let clients = cx.app.clients.iter();
            let is_removed = |name: &String| removed.contains(name);
            let links =
                clients.filter(|it| it.peer.as_ref().is_some_and(|it| is_removed(&it.name)));
            let links: Vec<ConnId> = links.map(|client| client.conn).collect();
            links.into_iter().for_each(|conn| cx.net.abort(conn));
            if let Some(peers) = cx.app.cluster.peers_mut() {
                peers.broadcast.received.retain(|name, _| !is_removed(name));
            }
        });
    }
}
