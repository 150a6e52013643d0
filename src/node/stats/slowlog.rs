//! The slow log: the latest commands that took long, with at most [`ARGS_MAX`] arguments of [`ARG_BYTES_MAX`] bytes
//! each.

use std::collections::VecDeque;

use crate::command::redaction::redact;
use crate::command::spec::CommandSpec;
use crate::wire::request::{Args, OwnedArgs};

use crate::node::context::Context;

const ARGS_MAX: usize = 32;
const ARG_BYTES_MAX: usize = 128;

/// A slow command.
#[derive(Debug)]
pub struct SlowCommand {
    /// Its number, counted from the start.
    pub id: i64,
    /// When it ran, in Unix seconds.
    pub at_seconds: i64,
    /// Its duration in microseconds.
    pub took_us: u64,
    /// Its arguments, shortened.
    pub args: OwnedArgs,
    /// Address of the client.
    pub address: String,
    /// Name of the client.
    pub client_name: Vec<u8>,
}

/// The slow log.
#[derive(Debug, Default)]
pub struct SlowLog {
    /// Slow commands, latest first.
    pub commands: VecDeque<SlowCommand>,
    next_id: i64,
}

/// Adds a command to the slow log.
pub fn record(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>, took_us: u64) {
    let options = &ctx.node.config.options;
    let len_max = options.slowlog_len_max;
    let client = ctx.client();
    let (address, client_name) = (client.connection.peer.to_string(), client.name().to_vec());
    let at_seconds = (ctx.node.engine.unix_ms() / 1000).cast_signed();
    let redacted = redact(spec, args);
    let args = redacted.as_ref().map_or(args, OwnedArgs::args);
    let log = &mut ctx.node.metrics.slow_log;
    let id = log.next_id;
    log.next_id += 1;
    log.commands.push_front(SlowCommand {
        id,
        at_seconds,
        took_us,
        args: shorten(args),
        address,
        client_name,
    });
    log.commands.truncate(len_max);
}

/// The arguments as the slow log keeps them.
pub fn shorten(args: Args<'_>) -> OwnedArgs {
    let kept = match args.len() > ARGS_MAX {
        true => ARGS_MAX - 1,
        false => args.len(),
    };
    let kept_args = args.take(kept);
    let bytes = kept_args
        .iter()
        .map(|argument| argument.len().min(ARG_BYTES_MAX));
    let mut short = OwnedArgs::with_capacity(args.len().min(ARGS_MAX), bytes.sum());
    for argument in kept_args.iter() {
        match argument.len().checked_sub(ARG_BYTES_MAX) {
            None | Some(0) => short.push(argument),
            Some(more) => {
                let tail = format!("... ({more} more bytes)");
                short.push(&[&argument[..ARG_BYTES_MAX], tail.as_bytes()].concat());
            }
        }
    }
    if kept < args.len() {
        short.push(format!("... ({} more arguments)", args.len() - kept).as_bytes());
    }
    short
}
