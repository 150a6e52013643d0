//! SLOWLOG and COMMANDLOG: the latest commands that took long, or had a large request or reply.

use crate::command::parse;
use crate::node::context::{Context, Flow, Observer};
use crate::node::stats::slowlog::LogType;
use crate::wire::number;
use crate::wire::reply::Reply;
use crate::wire::request::Args;

/// The type with this name; replies with an error if there is none.
fn log_type(name: &[u8], reply: &mut Reply<'_>) -> Option<LogType> {
    let types = [
        ("SLOW", LogType::Slow),
        ("LARGE-REQUEST", LogType::LargeRequest),
        ("LARGE-REPLY", LogType::LargeReply),
    ];
    let found = types.into_iter().find(|(known, _)| parse::is(name, known));
    if found.is_none() {
        reply.error("ERR type should be one of the following: slow, large-request, large-reply");
    }
    found.map(|(_, kind)| kind)
}

/// COMMANDLOG GET count type.
pub fn get_of_type(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    if let Some(kind) = log_type(args.at(3), reply) {
        write_latest(it, kind, args, reply);
    }
}

/// COMMANDLOG LEN type.
pub fn len_of_type(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    if let Some(kind) = log_type(args.at(2), reply) {
        reply.count(it.node.metrics.command_logs[kind].commands.len());
    }
}

/// COMMANDLOG RESET type.
pub fn reset_of_type(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if let Some(kind) = log_type(args.at(2), &mut ctx.reply) {
        ctx.node.metrics.command_logs[kind].commands.clear();
        ctx.reply.ok();
    }
    Flow::Continue
}

/// SLOWLOG GET [count].
pub fn get(it: &Observer<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>) {
    write_latest(it, LogType::Slow, args, reply);
}

fn write_latest(it: &Observer<'_, '_>, kind: LogType, args: Args<'_>, reply: &mut Reply<'_>) {
    let count = match args.get(2).map(number::parse_i64) {
        None => 10,
        Some(Some(-1)) => usize::MAX,
        Some(Some(count @ 0..)) => count as usize,
        Some(_) => return reply.error("ERR count should be greater than or equal to -1"),
    };
    let commands = &it.node.metrics.command_logs[kind].commands;
    let shown = count.min(commands.len());
    reply.array(shown);
    for command in commands.iter().take(shown) {
        let args = command.args.args();
        reply.array(6);
        reply.int(command.id);
        reply.int(command.at_seconds);
        reply.int(command.amount.cast_signed());
        reply.array(args.len());
        args.iter().for_each(|argument| reply.bulk(argument));
        reply.bulk(command.address.as_bytes());
        reply.bulk(&command.client_name);
    }
}

/// SLOWLOG RESET.
pub fn reset(ctx: &mut Context<'_, '_, '_>, _: Args<'_>) -> Flow {
    ctx.node.metrics.command_logs[LogType::Slow]
        .commands
        .clear();
    ctx.reply.ok();
    Flow::Continue
}
