//! The slow log and the logs of large requests and replies: the latest such commands, shortened.

use std::collections::VecDeque;
use std::ops::{Index, IndexMut};

use crate::config::values::Values;
use crate::wire::request::{Args, OwnedArgs};

/// The arguments that are kept of a command by default, and the bytes of each.
const KEPT: (usize, usize) = (32, 128);

/// A slow or large command.
#[derive(Debug)]
pub struct SlowCommand {
    /// Its number, counted from the start.
    pub id: i64,
    /// When it ran, in Unix seconds.
    pub at_seconds: i64,
    /// Its duration in microseconds, or its size in bytes.
    pub amount: u64,
    /// Its arguments, shortened.
    pub args: OwnedArgs,
    /// Address of the client.
    pub address: String,
    /// Name of the client.
    pub client_name: Vec<u8>,
}

/// One of the logs.
#[derive(Debug, Default)]
pub struct SlowLog {
    /// The commands, latest first.
    pub commands: VecDeque<SlowCommand>,
    pub(super) next_id: i64,
    pub(super) len_max: usize,
}

impl SlowLog {
    /// Removes so many entries as if they had never been added.
    pub(super) fn remove_latest(&mut self, count: u64) {
        self.next_id -= count.cast_signed();
        let next_id = self.next_id;
        self.commands.retain(|it| it.id < next_id);
    }
}

/// The types of COMMANDLOG.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogType {
    /// Commands that took long.
    Slow,
    /// Commands with a large request.
    LargeRequest,
    /// Commands with a large reply.
    LargeReply,
}

/// The logs of all types.
#[derive(Debug)]
pub struct CommandLogs {
    logs: [SlowLog; 3],
    /// The size from which a request is large.
    pub request_bytes: usize,
    /// The size from which a reply is large.
    pub reply_bytes: usize,
    /// The arguments that an entry keeps, and the bytes of each.
    pub kept: (usize, usize),
}

impl Default for CommandLogs {
    fn default() -> Self {
        CommandLogs {
            logs: Default::default(),
            request_bytes: usize::MAX,
            reply_bytes: usize::MAX,
            kept: KEPT,
        }
    }
}

impl CommandLogs {
    /// Applies the settings. The threshold -1 disables a log.
    pub fn configure(&mut self, values: &Values) {
        let number = |name| values.get(name).parse().unwrap_or(usize::MAX);
        self.request_bytes = number("commandlog-request-larger-than");
        self.reply_bytes = number("commandlog-reply-larger-than");
        self.kept = (
            number("slowlog-entry-max-argc"),
            number("slowlog-entry-max-string-len"),
        );
        self[LogType::Slow].len_max = number("slowlog-max-len");
        self[LogType::LargeRequest].len_max = number("commandlog-large-request-max-len");
        self[LogType::LargeReply].len_max = number("commandlog-large-reply-max-len");
    }
}

impl Index<LogType> for CommandLogs {
    type Output = SlowLog;

    fn index(&self, kind: LogType) -> &SlowLog {
        &self.logs[kind as usize]
    }
}

impl IndexMut<LogType> for CommandLogs {
    fn index_mut(&mut self, kind: LogType) -> &mut SlowLog {
        &mut self.logs[kind as usize]
    }
}

/// The arguments as the slow log keeps them by default.
pub fn shorten(args: Args<'_>) -> OwnedArgs {
    shorten_to(args, KEPT)
}

/// At most this many arguments, with this many bytes each.
pub fn shorten_to(args: Args<'_>, (args_max, bytes_max): (usize, usize)) -> OwnedArgs {
    let kept = match args.len() > args_max {
        true => args_max - 1,
        false => args.len(),
    };
    let kept_args = args.take(kept);
    let bytes = kept_args
        .iter()
        .map(|argument| argument.len().min(bytes_max));
    let mut short = OwnedArgs::with_capacity(args.len().min(args_max), bytes.sum());
    for argument in kept_args.iter() {
        match argument.len().checked_sub(bytes_max) {
            None | Some(0) => short.push(argument),
            Some(more) => {
                let tail = format!("... ({more} more bytes)");
                short.push(&[&argument[..bytes_max], tail.as_bytes()].concat());
            }
        }
    }
    if kept < args.len() {
        short.push(format!("... ({} more arguments)", args.len() - kept).as_bytes());
    }
    short
}
