//! FAILOVER and CLUSTER FAILOVER: an operator chooses the leaders of shards.
//!
//! ```text
//!   FAILOVER ─▶ REPL LEADERS ─▶ the map prefers other replicas ─▶ each leader transfers its shard ─▶ OK
//!                    ▲                                                        │ timeout, FAILOVER ABORT
//!                    └── the former leaders ◀─────────────────────────────────┘
//! ```
//!
//! The choice is recorded in the cluster map, because [leaders move](super::leader_transfer) to the replica that the
//! map prefers: a transfer alone would be reverted. The node of the client repeats its request until its map shows the
//! choice. A request names the epoch that it was made for, so a late one has no effect. An abandoned
//! choice is reverted only where the map shows it, so that a later failover takes precedence.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::command::parse::{self, SYNTAX};
use crate::compact::CollectMap;
use crate::config::address::Address;
use crate::exec::command::NO_CLUSTER;
use crate::node::clients::message::{Message, TaskResult};
use crate::node::context::{Context, Flow, LateReply};
use crate::node::peers::{Failover, Peers};
use crate::node::{Engine, Node};
use crate::reactor::app::Cx;
use crate::reactor::timer::Nanos;
use crate::topology::map::{Map, Member, NodeId, ReplicaId};
use crate::wire::number;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

use crate::cluster::members::{bootstrap, membership};
use crate::cluster::route;

/// The default timeout, apart from that for each shard.
const TIMEOUT: Duration = Duration::from_secs(10);
/// What each shard adds to the default timeout: a node transfers one at a time.
const SHARD_TIMEOUT: Duration = Duration::from_secs(1);
/// Ticks between two requests to the leader of the meta shard.
const REQUEST_TICKS: u64 = 3;

const NO_REPLICAS: &str = "ERR FAILOVER requires connected replicas.";
const NOT_A_REPLICA: &str = "ERR FAILOVER target HOST and PORT is not a replica.";
const NOT_ONLINE: &str = "ERR FAILOVER target replica is not online.";
const INCOMPLETE_FORCE: &str =
    "ERR FAILOVER with force option requires both a timeout and target HOST and IP.";
const INVALID_TIMEOUT: &str = "ERR FAILOVER timeout must be greater than 0";
const IN_PROGRESS: &str = "ERR FAILOVER already in progress.";
const NOT_IN_PROGRESS: &str = "ERR No failover in progress.";
const ABORTED: &str = "ERR FAILOVER was aborted";
const TIMED_OUT: &str = "ERR FAILOVER timed out: the target lags behind, or a majority is missing; the former leaders stay";
const STILL_PENDING: &str = "ERR FAILOVER timed out: the target takes over when it has caught up, if a majority has recorded the choice";
const NO_TAKEOVER: &str =
    "ERR a node cannot take over without a majority: `marline doctor` names the command that helps";

/// Which nodes shall lead.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Choice {
    /// Other nodes than the current leader.
    Others,
    /// The member with this address.
    At(Address),
    /// This node.
    Own,
    /// All nodes, evenly.
    Balanced,
}

/// The arguments of a failover.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Request {
    choice: Choice,
    timeout: Option<Duration>,
    /// Whether the choice stays after the timeout.
    is_forced: bool,
}

impl Request {
    fn of(choice: Choice) -> Request {
        Request {
            choice,
            timeout: None,
            is_forced: false,
        }
    }

    /// Parses the arguments of FAILOVER; `Ok(None)`: a syntax error.
    fn parse(mut args: Args<'_>) -> Result<Option<Request>, &'static str> {
        let mut request = Request::of(Choice::Others);
        while let Some(word) = args.get(0) {
            let is_open = request.choice == Choice::Others;
            let used = if parse::is(word, "TO") && args.len() > 2 && is_open {
                let host = String::from_utf8_lossy(args.at(1));
                let port = number::parse_u64(args.at(2)).and_then(|it| u16::try_from(it).ok());
                let address = port.and_then(|port| Address::new(&host, port));
                request.choice = Choice::At(address.ok_or(NOT_A_REPLICA)?);
                3
            } else if parse::is(word, "TIMEOUT") && args.len() > 1 && request.timeout.is_none() {
                let ms = number::parse_u64(args.at(1)).filter(|&ms| ms > 0);
                request.timeout = Some(Duration::from_millis(ms.ok_or(INVALID_TIMEOUT)?));
                2
            } else if parse::is(word, "FORCE") && !request.is_forced {
                request.is_forced = true;
                1
            } else if parse::is(word, "BALANCE") && is_open {
                request.choice = Choice::Balanced;
                1
            } else {
                return Ok(None);
            };
            args = args.skip(used);
        }
        let has_target = matches!(request.choice, Choice::At(_));
        match request.is_forced && (request.timeout.is_none() || !has_target) {
            true => Err(INCOMPLETE_FORCE),
            false => Ok(Some(request)),
        }
    }
}

/// FAILOVER [TO host port [FORCE] | BALANCE] [TIMEOUT milliseconds], FAILOVER ABORT.
pub fn failover(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if args.len() == 2 && parse::is(args.at(1), "ABORT") {
        return abort(ctx);
    }
    match Request::parse(args.skip(1)) {
        Ok(Some(request)) => begin(ctx, &request),
        Ok(None) => syntax_error(&mut ctx.reply),
        Err(text) => ctx.error(text),
    }
}

/// FAILOVER without arguments.
pub fn to_others(ctx: &mut Context<'_, '_, '_>) -> Flow {
    begin(ctx, &Request::of(Choice::Others))
}

/// CLUSTER FAILOVER [FORCE | TAKEOVER]: this node takes over.
pub fn cluster_failover(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if ctx.node.cluster.is_none() {
        return ctx.error(NO_CLUSTER);
    }
    let is = |word| args.len() == 3 && parse::is(args.at(2), word);
    let request = Request {
        is_forced: is("FORCE"),
        ..Request::of(Choice::Own)
    };
    match args.len() == 2 || request.is_forced {
        true => begin(ctx, &request),
        false if is("TAKEOVER") => ctx.error(NO_TAKEOVER),
        false => syntax_error(&mut ctx.reply),
    }
}

fn syntax_error(reply: &mut Reply<'_>) -> Flow {
    reply.error_bytes(&SYNTAX.text);
    Flow::Continue
}

fn begin(ctx: &mut Context<'_, '_, '_>, request: &Request) -> Flow {
    let node = &*ctx.node;
    let Some(peers) = node.cluster.peers() else {
        return ctx.error(NO_REPLICAS);
    };
    let Some(map) = peers
        .map
        .as_ref()
        .filter(|_| !route::has_no_map(&node.cluster))
    else {
        return bootstrap::refuse(ctx);
    };
    if peers.transfers.is_failing_over() {
        return ctx.error(IN_PROGRESS);
    }
    let leaders = match choose(&node.engine, peers, map, &request.choice) {
        Ok(leaders) => leaders,
        Err(text) => return ctx.error(text),
    };
    let former = leaders
        .keys()
        .map(|&it| (it, leader(&node.engine, map, it)));
    let timeout = TIMEOUT + SHARD_TIMEOUT * u32::from(map.shards);
    let failover = Failover {
        conn: Some(ctx.conn),
        former: Some(former.collect()).filter(|_| !leaders.is_empty()),
        is_forced: request.is_forced,
        leaders,
        until: after(ctx.net.now(), request.timeout.unwrap_or(timeout)),
        requested_epoch: 0,
    };
    log::info!("failover requested by {}", ctx.client().connection.peer);
    if let Some(peers) = ctx.node.cluster.peers_mut() {
        peers.transfers.failover = Some(failover);
    }
    Flow::Later(LateReply::WHEN_DONE)
}

fn after(now: Nanos, time: Duration) -> Nanos {
    now.saturating_add(time.as_nanos().try_into().unwrap_or(Nanos::MAX))
}

/// The node that leads a shard; if that is unknown here, the one that the map prefers.
fn leader(engine: &Engine, map: &Map, shard: u16) -> NodeId {
    let known = engine.keyspace.leader(shard).map(ReplicaId);
    let replica = known.or_else(|| map.voters(shard).first().copied());
    replica.map_or(0, ReplicaId::node)
}

/// The new leader of each shard that is concerned; none for [`Choice::Balanced`].
fn choose(
    engine: &Engine,
    peers: &Peers,
    map: &Map,
    choice: &Choice,
) -> Result<BTreeMap<u16, NodeId>, &'static str> {
    let target = match choice {
        Choice::Balanced => return Ok(BTreeMap::new()),
        Choice::Others => return choose_others(engine, peers, map),
        Choice::Own => peers.own.node,
        Choice::At(address) => {
            let is_at = |member: &Member| {
                let it = &member.address;
                (it.host(), it.port()) == (address.host(), address.port()) && !member.is_lost
            };
            let found = map.nodes.iter().find(|(_, member)| is_at(member));
            *found.ok_or(NOT_A_REPLICA)?.0
        }
    };
    let shards = map.every_placement().map(|(shard, _)| shard);
    let shards = shards.filter(|&shard| map.voters(shard).iter().any(|it| it.node() == target));
    let leaders: BTreeMap<u16, NodeId> = shards.map(|shard| (shard, target)).collect_map();
    match () {
        () if leaders.is_empty() => Err(NOT_A_REPLICA),
        () if !can_lead(peers, map, target) => Err(NOT_ONLINE),
        () => Ok(leaders),
    }
}

/// Spreads the shards of one node over the others: those of this node, or if it leads none, those of the leader of the
/// first shard.
fn choose_others(
    engine: &Engine,
    peers: &Peers,
    map: &Map,
) -> Result<BTreeMap<u16, NodeId>, &'static str> {
    let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    for shard in 0..map.shards {
        *counts.entry(leader(engine, map, shard)).or_default() += 1;
    }
    let source = match counts.contains_key(&peers.own.node) {
        true => peers.own.node,
        false => leader(engine, map, 0),
    };
    let mut leaders = BTreeMap::new();
    let shards = map.every_placement().map(|(shard, _)| shard);
    for shard in shards.filter(|&shard| leader(engine, map, shard) == source) {
        let others = map.voters(shard).iter().map(|replica| replica.node());
        let others = others.filter(|&other| other != source && can_lead(peers, map, other));
        let is_indexing = |other| match other == peers.own.node {
            true => peers.conditions.own.is_indexing,
            false => peers.conditions.of(other).is_indexing,
        };
        let least_busy =
            others.min_by_key(|&other| (is_indexing(other), counts.get(&other).copied()));
        let chosen = least_busy.ok_or(NO_REPLICAS)?;
        *counts.entry(chosen).or_default() += 1;
        leaders.insert(shard, chosen);
    }
    Ok(leaders)
}

fn can_lead(peers: &Peers, map: &Map, node: NodeId) -> bool {
    let is_active = map.nodes.get(&node).is_some_and(Member::is_active);
    is_active && peers.may_lead(node)
}

fn abort(ctx: &mut Context<'_, '_, '_>) -> Flow {
    let now = ctx.net.now();
    let peers = ctx.node.cluster.peers_mut();
    let Some(peers) = peers.filter(|peers| peers.transfers.is_failing_over()) else {
        return ctx.error(NOT_IN_PROGRESS);
    };
    if let Some(failover) = peers.transfers.failover.take() {
        peers.transfers.failover = reverting(&failover, now);
        if let Some(conn) = failover.conn {
            let result = TaskResult::Error(ABORTED.to_owned());
            ctx.net.post(conn, Message::Done(result));
        }
    }
    ctx.reply.ok();
    Flow::Continue
}

/// The failover that returns to the former leaders.
fn reverting(abandoned: &Failover, now: Nanos) -> Option<Failover> {
    Some(Failover {
        conn: None,
        former: Some(abandoned.former.clone()?),
        leaders: abandoned.leaders.clone(),
        until: after(now, TIMEOUT),
        ..*abandoned
    })
}

/// The former leaders of the shards for which the map shows an abandoned choice.
fn to_revert(map: &Map, abandoned: &Failover) -> BTreeMap<u16, NodeId> {
    let mut former = abandoned.former.clone().unwrap_or_default();
    former.retain(|shard, node| {
        let chosen = abandoned.leaders.get(shard);
        chosen.is_some_and(|chosen| chosen != node && is_preferred(map, *shard, *chosen))
    });
    former
}

/// At every tick: requests the chosen leaders, and answers the client when they lead or the time is over.
pub fn tick(cx: &mut Cx<'_, Node>) {
    let (node, now) = (&*cx.app, cx.net.now());
    let Some(peers) = node.cluster.peers() else {
        return;
    };
    let (Some(failover), Some(map)) = (&peers.transfers.failover, &peers.map) else {
        return;
    };
    let is_due = peers.ticks.is_multiple_of(REQUEST_TICKS);
    if failover.conn.is_none() {
        let former = to_revert(map, failover);
        // Until the map has a later epoch, the abandoned request may still be recorded.
        let is_reverted = former.is_empty() && map.epoch > failover.requested_epoch;
        if is_reverted || now >= failover.until {
            finish(cx, TaskResult::Ok, None);
        } else if is_due && !former.is_empty() {
            request(cx, map.epoch, &former);
        }
        return;
    }
    let is_recorded = is_recorded(map, &failover.leaders);
    if is_recorded && has_arrived(&node.engine, peers, map, failover) {
        return finish(cx, TaskResult::Ok, None);
    }
    if now >= failover.until {
        let next = reverting(failover, now).filter(|_| !failover.is_forced);
        let text = next.as_ref().map_or(STILL_PENDING, |_| TIMED_OUT);
        return finish(cx, TaskResult::Error(text.to_owned()), next);
    }
    if !is_recorded && is_due {
        let (epoch, leaders) = (map.epoch, failover.leaders.clone());
        let peers = cx.app.cluster.peers_mut();
        if let Some(failover) = peers.and_then(|peers| peers.transfers.failover.as_mut()) {
            failover.requested_epoch = epoch;
        }
        request(cx, epoch, &leaders);
    }
}

/// Requests that the map after that of `epoch` prefers these leaders.
fn request(cx: &mut Cx<'_, Node>, epoch: u64, leaders: &BTreeMap<u16, NodeId>) {
    let pairs = leaders.iter();
    let numbers = pairs.flat_map(|(&shard, &node)| [u64::from(shard), node.into()]);
    let numbers = [epoch].into_iter().chain(numbers);
    let words: Vec<String> = numbers.map(|number| number.to_string()).collect();
    let mut args = vec![&b"REPL"[..], b"LEADERS"];
    args.extend(words.iter().map(String::as_bytes));
    membership::request(
        &mut cx.app.clients,
        &mut cx.app.cluster,
        cx.net.now(),
        &args,
    );
}

fn is_preferred(map: &Map, shard: u16, node: NodeId) -> bool {
    let first = map.voters(shard).first();
    first.is_some_and(|replica| replica.node() == node)
}

/// Whether the map prefers these leaders; without any, whether it balances them.
fn is_recorded(map: &Map, leaders: &BTreeMap<u16, NodeId>) -> bool {
    match leaders.is_empty() {
        true => !map.has_chosen_leaders,
        false => leaders
            .iter()
            .all(|(&shard, &node)| is_preferred(map, shard, node)),
    }
}

/// Whether the shards of a failover are led by the replicas that the map prefers, as far as this node can see.
fn has_arrived(engine: &Engine, peers: &Peers, map: &Map, failover: &Failover) -> bool {
    let keyspace = &engine.keyspace;
    map.every_placement().all(|(shard, placement)| {
        let preferred = placement.replicas[0];
        let is_concerned = match failover.leaders.is_empty() {
            true => can_lead(peers, map, preferred.node()),
            false => failover.leaders.contains_key(&shard),
        };
        !is_concerned || keyspace.is_absent(shard) || keyspace.leader(shard) == Some(preferred.0)
    })
}

fn finish(cx: &mut Cx<'_, Node>, result: TaskResult, next: Option<Failover>) {
    let Some(peers) = cx.app.cluster.peers_mut() else {
        return;
    };
    let failover = std::mem::replace(&mut peers.transfers.failover, next);
    if let Some(conn) = failover.and_then(|failover| failover.conn) {
        cx.net.post(conn, Message::Done(result));
    }
}
