//! This node's part of a [command about the clients of all nodes](crate::node::peers::survey).

use std::collections::BTreeMap;

use crate::command::glob::Glob;
use crate::command::parse::{self, NOT_INTEGER};
use crate::config::PATTERN_BYTES_MAX;
use crate::exec::blocking;
use crate::node::Waiting;
use crate::node::clients::answer;
use crate::node::clients::blocked::Ending;
use crate::node::clients::client::Client;
use crate::node::clients::filter::Filter;
use crate::node::clients::ticket::Requester;
use crate::node::context::Context;
use crate::node::peers::survey::{Question, Survey};
use crate::node::pubsub::PATTERN_TOO_LONG;
use crate::node::waits::{Reason, Wait};
use crate::reactor::id::ConnId;
use crate::reactor::timer::Nanos;
use crate::store::working;
use crate::wire::decode::Value;
use crate::wire::number;
use crate::wire::request::Args;

use super::subscriptions;
use crate::cluster::forwarding::wait;

/// Executes a command for the clients of this node. In a transaction or a script, PUBSUB also counts the subscribers
/// that the other nodes have announced.
pub fn begin(ctx: &mut Context<'_, '_, '_>, question: Question, args: Args<'_>) -> Survey {
    let (options, mut closes) = (args.skip(2), false);
    let value = match question {
        Question::Names(kind) | Question::Subscribers(kind) => {
            let subscribers = ctx.node.listeners.pubsub.subscribers(kind);
            pubsub(question, options, subscribers, Vec::len)
        }
        Question::List => list(ctx, options),
        Question::Kill => kill(ctx, options, &mut closes),
        Question::Unblock => unblock(ctx, options),
    };
    let mut survey = Survey {
        question,
        value: value.unwrap_or_else(Value::Error),
        is_by_address: question == Question::Kill && options.len() == 1,
        is_local: false,
        closes,
    };
    let (Question::Names(kind) | Question::Subscribers(kind)) = question else {
        return survey;
    };
    // Some programs for Redis Cluster add up the replies of all nodes.
    survey.is_local = ctx.node.config.options.shows_cluster == Some(true);
    if ctx.in_transaction && !survey.is_local {
        let others = subscriptions::of_others(ctx.node, kind);
        let parts = others.flat_map(|counts| pubsub(question, options, counts, |count| *count));
        parts.for_each(|part| survey.add(part));
    }
    survey
}

/// The part of PUBSUB for a node with these subscribers.
fn pubsub<T>(
    question: Question,
    options: Args<'_>,
    subscribers: &BTreeMap<Box<[u8]>, T>,
    count: fn(&T) -> usize,
) -> Result<Value, Vec<u8>> {
    if let Question::Subscribers(_) = question {
        let count = |name| Value::Int(subscribers.get(name).map_or(0, count) as i64);
        let pairs = options
            .iter()
            .flat_map(|name| [Value::Bulk(name.to_vec()), count(name)]);
        return Ok(Value::Array(pairs.collect()));
    }
    let pattern = options.get(0);
    if pattern.is_some_and(|pattern| pattern.len() > PATTERN_BYTES_MAX) {
        return Err(PATTERN_TOO_LONG.into());
    }
    let glob = pattern.map(Glob::new);
    let names = subscribers.keys();
    let names = names.filter(|name| glob.as_ref().is_none_or(|glob| glob.matches(name)));
    let bytes = names.clone().map(|name| size_of::<Value>() + name.len());
    working::ask(3 * bytes.sum::<usize>())?;
    Ok(Value::Array(
        names.map(|name| Value::Bulk(name.to_vec())).collect(),
    ))
}

/// The fields that end the line of a client whose request waits, or is a task.
fn wait_of(waiting: &Waiting, client: &Client, now: Nanos) -> String {
    let wait = (waiting.requests).get(Requester::of_session(client.conn));
    let task = (waiting.tasks.first_of(client.conn)).map(|(&requester, task)| {
        waiting.requests.get(requester).unwrap_or(Wait {
            reason: Reason::Task,
            since: task.since,
        })
    });
    wait.or(task).map_or_else(String::new, |it| {
        let ms = now.saturating_sub(it.since) / 1_000_000;
        format!(" wait={} wait-ms={ms}", it.reason.name())
    })
}

/// CLIENT LIST [filter value ...].
fn list(ctx: &Context<'_, '_, '_>, options: Args<'_>) -> Result<Value, Vec<u8>> {
    let (filter, now) = (
        Filter::of_list(&ctx.node.access, &ctx.node.config, options)?,
        ctx.net.now(),
    );
    let line = |client: &Client| {
        let awaits_elements = ctx.node.waiting.blocked.commands.contains_key(&client.conn);
        client.describe(ctx.net, awaits_elements) + &wait_of(&ctx.node.waiting, client, now) + "\n"
    };
    let mut lines = String::new();
    for client in filter.select(&ctx.node.clients, &ctx.node.waiting, now, ctx.conn) {
        let line = line(client);
        if lines.len() + line.len() > lines.capacity() {
            // The text doubles, and is copied into the reply.
            working::ask(4 * lines.len())?;
        }
        lines.push_str(&line);
    }
    Ok(Value::Bulk(lines.into_bytes()))
}

/// CLIENT KILL address | [filter value ...]. Sets `closes` instead of closing the connection of the command.
fn kill(
    ctx: &mut Context<'_, '_, '_>,
    options: Args<'_>,
    closes: &mut bool,
) -> Result<Value, Vec<u8>> {
    let filter = Filter::of_kill(&ctx.node.access, &ctx.node.config, options)?;
    let selected = filter.select(
        &ctx.node.clients,
        &ctx.node.waiting,
        ctx.net.now(),
        ctx.conn,
    );
    let selected: Vec<ConnId> = selected.map(|client| client.conn).collect();
    for &conn in &selected {
        match conn == ctx.conn {
            true => *closes = true,
            false => answer::kill(ctx.node, ctx.net, conn),
        }
    }
    Ok(Value::Int(selected.len() as i64))
}

/// CLIENT UNBLOCK id [TIMEOUT | ERROR].
fn unblock(ctx: &mut Context<'_, '_, '_>, options: Args<'_>) -> Result<Value, Vec<u8>> {
    let reason = options.get(1).unwrap_or(b"TIMEOUT");
    let with_error = parse::is(reason, "ERROR");
    if options.len() > 2 || !(with_error || parse::is(reason, "TIMEOUT")) {
        return Err(b"ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR".to_vec());
    }
    let id = options.get(0).and_then(number::parse_i64);
    let id = id.ok_or_else(|| NOT_INTEGER.text.to_vec())?;
    let conn = ctx.node.clients.by_id(id.cast_unsigned());
    let is_unblocked = conn.is_some_and(|conn| end_wait(ctx, conn, with_error));
    Ok(Value::Int(is_unblocked.into()))
}

/// Ends the blocking command or the WAIT of a client. Returns false if there is none.
fn end_wait(ctx: &mut Context<'_, '_, '_>, conn: ConnId, with_error: bool) -> bool {
    if ctx.node.waiting.blocked.commands.contains_key(&conn) {
        let error = with_error.then_some(wait::UNBLOCKED);
        return blocking::end(
            ctx.node,
            ctx.net,
            conn,
            error.map_or(Ending::Timeout, Ending::Error),
        );
    }
    wait::end_standalone(&mut ctx.node.clients, ctx.net, conn, with_error)
        || wait::unblock(ctx, conn, with_error)
}
