//! Begins snapshots of all replicas of this node that have every acknowledged write, and show one moment.
//!
//! ```text
//!   READINDEX to each leader ─▶ the replicas here have applied that ─▶ their snapshots begin                 one shard
//!                                └─▶ BACKUP CUT BEGIN ─▶ the same again ─▶ snapshots begin ─▶ BACKUP CUT END   several
//! ```
//!
//! A leader names its index only while it has its lease (Raft thesis, 6.4). The replicas catch up once before the
//! [cut](crate::features::loans::cut), so that other clients wait for it only briefly.

use std::time::Duration;

use crate::command::ranges::MAIN;
use crate::exec::admit::{self, Needs};
use crate::features::loans::poll::{self, Question};
use crate::node::context::{Context, Flow};
use crate::node::peers::gathering::Topic;
use crate::node::peers::messages::Message;
use crate::node::peers::{Cluster, NO_COMMAND, frames, merge};
use crate::node::{Node, dump};
use crate::reactor::app::Cx;
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::wire::decode::Value;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long the replicas may apply nothing while they lag.
const STALL_NANOS_MAX: Nanos = 10_000_000_000;
/// The error after that.
const LAGGING: &str =
    "TRYAGAIN the replicas of this node lag behind their leaders; marline export saves every shard";

/// Gets the result: the snapshots have begun, or the text of an error.
type Then = Box<dyn FnOnce(&mut Cx<'_, Node>, Result<(), String>)>;

/// What the snapshots wait for.
enum Stage {
    /// The poll of the leaders, with this token.
    Indices(u64),
    /// The entries with these indices, by shard.
    Entries(Vec<u64>),
    /// The poll that begins the cut.
    Cut(u64),
    /// The snapshots have begun: the poll that ends the cut, and shows whether its locks have held.
    Confirmation(u64),
}

struct CatchUp {
    conn: ConnId,
    stage: Stage,
    /// The token of the cut, while this node has to end it.
    cut: Option<Vec<u8>>,
    /// The sum of the applied indices, and since when it has been the same.
    applied: u64,
    applied_since: Nanos,
    then: Then,
}

/// READINDEX, on the leader of a shard.
pub fn serve(ctx: &mut Context<'_, '_, '_>, shard: u16) -> Flow {
    if let Some(flow) = admit::wait(ctx, shard, Needs::default()) {
        return flow;
    }
    let index = ctx.node.engine.keyspace.applied(shard);
    ctx.reply.int(index.cast_signed());
    Flow::Continue
}

/// Begins the [snapshots for a client](dump::begin_snapshots), and then calls `then`.
pub fn begin(cx: &mut Cx<'_, Node>, conn: ConnId, then: Then) {
    if let Err(text) = dump::check_replicas(&cx.app.engine) {
        return then(cx, Err(text));
    }
    let stage = if can_ask_leaders(&cx.app.cluster) {
        Stage::Indices(ask_indices(cx))
    } else if cx.app.leads_all_shards() {
        Stage::Entries(Vec::new())
    } else {
        return then(cx, Err(NO_COMMAND.to_owned()));
    };
    let catch_up = CatchUp {
        conn,
        stage,
        cut: None,
        applied: 0,
        applied_since: cx.net.now(),
        then,
    };
    run(cx, catch_up);
}

fn can_ask_leaders(cluster: &Cluster) -> bool {
    cluster.is_some() && cluster.is_cluster_upgraded()
}

fn run(cx: &mut Cx<'_, Node>, mut catch_up: CatchUp) {
    let result = match advance(cx, &mut catch_up) {
        Ok(false) => {
            cx.net
                .call_later(POLL_INTERVAL, move |cx| run(cx, catch_up));
            return;
        }
        Ok(true) => Ok(()),
        Err(text) => Err(text),
    };
    give_up_cut(cx, catch_up.cut.take());
    if result.is_err() {
        dump::cancel(&mut cx.app.engine, &mut cx.app.waiting, catch_up.conn);
    }
    (catch_up.then)(cx, result);
}

/// Takes all stages that need not wait. Returns true after the last one.
fn advance(cx: &mut Cx<'_, Node>, catch_up: &mut CatchUp) -> Result<bool, String> {
    loop {
        catch_up.stage = match &catch_up.stage {
            Stage::Indices(poll) => {
                let Some(replies) = take_replies(&mut cx.app.cluster, *poll)? else {
                    return Ok(false);
                };
                catch_up.applied_since = cx.net.now();
                Stage::Entries(
                    replies
                        .iter()
                        .map(|it| merge::count(it).cast_unsigned())
                        .collect(),
                )
            }
            Stage::Entries(indices) => {
                if cx.app.clients.get(catch_up.conn).is_none() {
                    // The client has left, so the error needs no text.
                    return Err(String::new());
                }
                let keyspace = &cx.app.engine.keyspace;
                let applied = (0..keyspace.count()).map(|shard| keyspace.applied(shard));
                let lagging = applied
                    .zip(indices)
                    .filter(|(applied, index)| applied < index);
                if let Some(applied) = lagging.map(|(applied, _)| applied).reduce(|a, b| a + b) {
                    if std::mem::replace(&mut catch_up.applied, applied) != applied {
                        catch_up.applied_since = cx.net.now();
                    }
                    let has_stalled = cx.net.now() > catch_up.applied_since + STALL_NANOS_MAX;
                    return if has_stalled {
                        Err(LAGGING.to_owned())
                    } else {
                        Ok(false)
                    };
                }
                let needs_cut = can_ask_leaders(&cx.app.cluster) && cx.app.has_loans();
                if needs_cut && catch_up.cut.is_none() {
                    // Also keeps other snapshots from beginning for a while.
                    if !dump::can_begin(&cx.app.engine, &cx.app.waiting)
                        || !cx.app.engine.prepare_cut()
                    {
                        return Ok(false);
                    }
                    Stage::Cut(ask_main(cx, &[b"BACKUP", b"CUT", b"BEGIN"]))
                } else if dump::can_begin(&cx.app.engine, &cx.app.waiting) {
                    dump::begin_snapshots(cx.app, catch_up.conn)?;
                    match catch_up.cut.take() {
                        Some(cut) => {
                            Stage::Confirmation(ask_main(cx, &[b"BACKUP", b"CUT", b"END", &cut]))
                        }
                        None => return Ok(true),
                    }
                } else {
                    // Other clients must not wait for the end of another snapshot.
                    give_up_cut(cx, catch_up.cut.take());
                    return Ok(false);
                }
            }
            Stage::Cut(poll) => {
                let Some(replies) = take_replies(&mut cx.app.cluster, *poll)? else {
                    return Ok(false);
                };
                let cut = replies.first().and_then(merge::text).unwrap_or_default();
                catch_up.cut = Some(cut.to_vec());
                Stage::Indices(ask_indices(cx))
            }
            Stage::Confirmation(poll) => {
                return Ok(take_replies(&mut cx.app.cluster, *poll)?.is_some());
            }
        };
    }
}

/// Ends the cut with this token, if there is one, without waiting for the reply.
fn give_up_cut(cx: &mut Cx<'_, Node>, cut: Option<Vec<u8>>) {
    if let Some(cut) = cut {
        let poll = ask_main(cx, &[b"BACKUP", b"CUT", b"END", &cut]);
        cx.app.cluster.end_poll(poll);
    }
}

/// Sends READINDEX to the leaders of all shards. Returns the token of that poll.
fn ask_indices(cx: &mut Cx<'_, Node>) -> u64 {
    let shards = 0..cx.app.engine.keyspace.count();
    let questions = shards.map(|shard| (shard, Message::ReadIndex.encode()));
    ask(cx, questions.collect())
}

/// Sends a command to the leader of `main`. Returns the token of that poll.
fn ask_main(cx: &mut Cx<'_, Node>, words: &[&[u8]]) -> u64 {
    let command = frames::command(words);
    ask(cx, vec![(MAIN, frames::encode_args(command.args()))])
}

fn ask(cx: &mut Cx<'_, Node>, questions: Vec<Question>) -> u64 {
    poll::begin(
        &mut cx.app.cluster,
        &mut cx.net,
        (Topic::CatchUp, 0),
        questions,
    )
}

/// Ends a poll that is complete, and returns its replies.
///
/// # Errors
/// The most severe error among them.
fn take_replies(cluster: &mut Cluster, token: u64) -> Result<Option<Vec<Value>>, String> {
    if cluster.poll(token).is_some_and(|poll| !poll.is_complete()) {
        return Ok(None);
    }
    let poll = cluster.end_poll(token).expect("only its owner ends a poll");
    let replies = poll
        .values()
        .map_err(|(_, text)| String::from_utf8_lossy(&text).into_owned())?;
    Ok(Some(replies))
}
