//! A request runs once although its keys move between its attempts.
//!
//! A node sends all attempts of its own request to one shard, which decides on it wherever the keys are. A balancer
//! repeats a request through another node, which may choose another shard. That one first *asks* each shard that may
//! have got an earlier attempt. They return the reply if they have one, and promise not to run an attempt with a lower
//! guard, as in the first phase of Paxos. A promise lasts, so the shard asks about the waiting units of a pipeline at
//! the same time.

use std::collections::BTreeSet;

use super::borrow::Verdict;
use super::declared;
use super::poll::{self, Question};
use super::state::Aside;
use crate::command::codec::Key;
use crate::command::id::CommandId;
use crate::command::layout::Layout;
use crate::command::loan::Claim;
use crate::command::session::{RequestId, decode_numbers};
use crate::engine::keyspace::replicas::Keeping;
use crate::exec::command::Step;
use crate::exec::unit::{Unit, Work};
use crate::exec::{blocking, once, run};
use crate::node::Node;
use crate::node::clients::answer::UNKNOWN;
use crate::node::context::{Context, Flow};
use crate::node::peers::Cluster;
use crate::node::peers::frames::{Head, REPEATED, Request};
use crate::node::peers::gathering::{Gathering, Topic};
use crate::node::peers::messages::{self, Attempt, Message};
use crate::node::waits::Reason;
use crate::reactor::net::Net;
use crate::store::sessions::session::{Found, NOTE};
use crate::wire::reply;

/// The first byte of an answer. The greatest one counts, and an error is less than all.
const NEW: u8 = b'a';
const NOTED: u8 = b'b';
const OVERTAKEN: u8 = b'c';
const FORGOTTEN: u8 = b'd';
const REPLIED: u8 = b'e';
/// Follows [`OVERTAKEN`] if the request is [marked](crate::node::peers::unlogged). Otherwise the later request may
/// only have run beside it, in another shard.
const ENDED: &[u8] = b"!";

/// The most units of a client that are asked about before their turn.
const AHEAD_MAX: usize = 255;

/// The shards that are asked about a request.
struct Asked {
    /// Those that may have got an earlier attempt.
    homes: BTreeSet<u16>,
    /// Those that may have a later request of its pipeline on the same keys.
    recent: BTreeSet<u16>,
}

impl Asked {
    /// Those of a request with these keys, apart from the shard that asks.
    fn new(layout: &Layout, keys: &BTreeSet<Key>, shard: u16, at_ms: u64) -> Asked {
        let homes = keys.iter().flat_map(|key| layout.homes(key));
        let recent = keys.iter().flat_map(|key| layout.recent_owners(key, at_ms));
        Asked {
            homes: homes.filter(|&it| it != shard).collect(),
            recent: recent.collect(),
        }
    }

    fn topic(&self, id: RequestId) -> Topic {
        Topic::Request(id, self.homes.clone())
    }

    fn questions(&self, id: RequestId, guard: Option<RequestId>, pipeline: &[u8]) -> Vec<Question> {
        let question = |shard: &u16| {
            let numbers = Some(pipeline).filter(|_| self.recent.contains(shard));
            let message = Message::Ask(id, guard, numbers.unwrap_or_default());
            (*shard, message.encode())
        };
        self.homes.iter().map(question).collect()
    }
}

/// Whether another shard may have got an attempt of a request whose client has chosen its id.
#[inline]
fn may_be_elsewhere(node: &Node, shard: u16, id: RequestId, is_repeated: bool) -> bool {
    is_repeated || once::is_decided(node, shard, id.before_move())
}

/// The id of the present request, if another shard may have got an attempt of it.
#[inline]
pub(super) fn doubted(ctx: &Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> Option<RequestId> {
    ctx.request.id.filter(|&id| match id.is_of_client() {
        true => may_be_elsewhere(ctx.node, shard, id, ctx.request.is_repeated),
        // The element of a balancer's client is put back.
        false => unit.needs.is_due && id.number == 0,
    })
}

/// Gives this shard what others know of the present request. `None`: the unit goes on.
pub(super) fn run(ctx: &mut Context<'_, '_, '_>, unit: &Unit<'_>, shard: u16) -> Option<Verdict> {
    let layout = ctx.node.engine.owners().layout()?;
    let id = doubted(ctx, unit, shard).filter(|&id| !once::is_decided(ctx.node, shard, id))?;
    let keys = unit.claim(Claim::of_command).keys;
    let mut asked = Asked::new(layout, &keys, shard, ctx.node.engine.at_ms());
    // Its watches have chosen the shard, or its node lacks the script and has not sent the keys.
    if keys.is_empty()
        && matches!(
            unit.work,
            Work::Transaction(_) | Work::Command(_, Step::Script(Err(_)))
        )
    {
        (asked.homes).extend((0..layout.shards).filter(|&it| it != shard));
    }
    asked.homes.first()?;
    // XREAD can read again, and an element is put back at any time.
    (asked.recent).retain(|_| unit.spec.id != CommandId::Xread && !unit.needs.is_due);
    let (guard, pipeline) = (ctx.request.guard, ctx.pipeline.clone().unwrap_or_default());
    let questions = || asked.questions(id, guard, &pipeline);
    let token = match poll::complete(ctx, asked.topic(id), questions) {
        Ok(token) if blocking::can_write(ctx.node, shard) => token,
        result => return Some(Verdict::Waits(result.err().unwrap_or(Reason::Shards))),
    };
    keep_answer(ctx, unit, (shard, id), token)
}

/// If the first unit of a client waits for such answers, asks about those behind it. Each would need a commit of its
/// own otherwise.
pub fn ask_ahead(node: &mut Node, net: &mut Net<'_, Node>, aside: &mut Aside) {
    let Some(Reason::Poll(token)) = aside.progress.awaited else {
        return;
    };
    let topic = node.cluster.poll(token).and_then(Gathering::topic);
    if !matches!(topic, Some(Topic::Request(..))) || !aside.inquiries.is_empty() {
        return;
    }
    for command in aside.commands.iter().skip(1).take(AHEAD_MAX) {
        let Request { head, pipeline, .. } = command.request();
        if let Some((id, asked)) = asked_about(node, &command.request()) {
            let questions = asked.questions(id, head.guard, pipeline);
            let token = poll::begin(
                &mut node.cluster,
                net,
                (asked.topic(id), head.db),
                questions,
            );
            aside.inquiries.insert(head.id, token);
        }
    }
}

/// Gives a unit that has become the first of its client the poll about it. If a question has failed, it asks again.
pub fn hand_over(cluster: &mut Cluster, aside: &mut Aside) {
    let id = aside.commands.front().map(|it| it.request().head.id);
    let Some(token) = id.and_then(|id| aside.inquiries.remove(&id)) else {
        return;
    };
    let answers = cluster.poll(token).into_iter().flat_map(|it| &it.replies);
    match answers.filter_map(|it| it.first()).any(|&it| it < NEW) {
        true => drop(cluster.end_poll(token)),
        false => aside.progress.polls.push(token),
    }
}

/// The id of a waiting request and the shards that [`run`] would ask about it now, if there are any.
fn asked_about(node: &Node, request: &Request<'_>) -> Option<(RequestId, Asked)> {
    let Head { shard, flags, .. } = request.head;
    let id = request.head.request.filter(|&id| {
        id.is_of_client()
            && may_be_elsewhere(node, shard, id, flags & REPEATED != 0)
            && !once::is_decided(node, shard, id)
    })?;
    let args = messages::split_crossing(request.args).map_or(request.args, |(_, args)| args);
    let (declared, _) = declared::of_message(args, flags)?;
    let layout = node.engine.owners().layout()?;
    let asked = Asked::new(layout, &declared.keys, shard, node.engine.at_ms());
    (!asked.homes.is_empty()).then_some((id, asked))
}

/// Keeps the reply or the note that a complete poll has found. `None`: the unit goes on.
fn keep_answer(
    ctx: &mut Context<'_, '_, '_>,
    unit: &Unit<'_>,
    (shard, id): (u16, RequestId),
    token: u64,
) -> Option<Verdict> {
    let answers = &ctx
        .node
        .cluster
        .poll(token)
        .expect("the poll is complete")
        .replies;
    let is_complete = answers.iter().all(|it| it.first() >= Some(&NEW));
    let has_marks = !ctx.request.acks_on_leader;
    let known = match answers.iter().max()?.split_first() {
        Some((&REPLIED, reply)) => reply.to_vec(),
        Some((&FORGOTTEN, _)) => reply::encoded(ctx.reply.format(), |it| it.error(once::FORGOTTEN)),
        _ if !is_complete && (unit.needs.is_due || ctx.request.attempt == Attempt::Revoke) => {
            ctx.node.cluster.end_poll(token);
            return Some(Verdict::Waits(Reason::Shards));
        }
        _ if !is_complete => {
            once::end_connection(ctx, shard);
            return Some(Verdict::Ran(Ok(ctx.fail(UNKNOWN))));
        }
        // No later request starts before a blocking command has ended, so it has timed out.
        Some((&OVERTAKEN, _)) if unit.timeout_ms().is_some() => {
            reply::encoded_nil_array(ctx.reply.format())
        }
        Some((&OVERTAKEN, mark)) if mark == ENDED || !has_marks => {
            reply::encoded(ctx.reply.format(), |it| it.error(once::OVERTAKEN))
        }
        Some((&NOTED, note)) if once::find(ctx.node, shard, id, false) == Found::New => {
            [&[NOTE], note].concat()
        }
        _ => return None,
    };
    let engine = &mut ctx.node.engine;
    engine
        .keyspace
        .keep_reply(shard, id, &known, engine.at_ms(), Keeping::default());
    None
}

/// ASK. The answer follows the commit of the promise.
pub fn answer(
    ctx: &mut Context<'_, '_, '_>,
    shard: u16,
    (id, guard): (RequestId, Option<RequestId>),
    pipeline: &[u8],
) -> Flow {
    // `main` may be executing it.
    if ctx
        .node
        .engine
        .keyspace
        .ledger(shard)
        .holder_of(id)
        .is_some()
        || !ctx.node.lifecycle.stopping.accepts_writes()
    {
        return Flow::Waits(Reason::Shards);
    }
    run::effect(ctx, CommandId::Repl, shard, |ctx| {
        let sessions = ctx.node.engine.keyspace.shard(shard).store().sessions();
        let (kind, text): (u8, &[u8]) = match once::find(ctx.node, shard, id, true) {
            Found::New
                if decode_numbers(pipeline).is_ok_and(|it| sessions.is_overtaken(id, &it)) =>
            {
                let has_ended = sessions.has_ended(id, ctx.node.engine.at_ms());
                (OVERTAKEN, if has_ended { ENDED } else { &[] })
            }
            Found::New => (NEW, &[]),
            Found::Note(note) => (NOTED, note),
            Found::Unknown => (FORGOTTEN, &[]),
            Found::Reply(reply) => (REPLIED, reply),
        };
        ctx.reply.raw(&[&[kind], text].concat());
        let (at_ms, keyspace) = (ctx.node.engine.at_ms(), &mut ctx.node.engine.keyspace);
        if let Some(attempt) = guard
            .map(|it| id.of_attempt(it))
            .filter(|it| it.number > 1 && kind < FORGOTTEN)
        {
            keyspace.shard_mut(shard).sessions_mut().fence(
                attempt.session,
                std::slice::from_ref(&(1..attempt.number)),
                at_ms,
            );
        }
        keyspace.confirm(shard, at_ms);
    })
}
