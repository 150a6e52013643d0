//! In a lender: the execution of one call on a remote key, within a [trial](Keyspace::try_out).

use crate::command::data::{Command, Time};
use crate::command::id::CommandId;
use crate::command::remote::{Answer, Call, Task};
use crate::command::{parse, resolve};
use crate::config::memory::MemoryLimit;
use crate::engine::interpreter::{Interpreter, Scope};
use crate::engine::keyspace::{KeyChanges, Keyspace, View};
use crate::exec::sizes::Limits;
use crate::machine::account::Account;
use crate::node::peers::Peers;
use crate::wire::reply::{Reply, ReplyFormat};

/// The [`Limits`] of a node, without the keys of the trial.
pub(super) struct Bounds<'n> {
    pub(super) memory: &'n MemoryLimit,
    pub(super) account: &'n Account,
    pub(super) peers: Option<&'n Peers>,
    /// The time of the lock.
    pub(super) time: Time,
    pub(super) other_bytes: usize,
    pub(super) others_expire: bool,
}

impl Bounds<'_> {
    /// The limits for the next call.
    pub(super) fn limits<'l>(&'l self, keyspace: &'l Keyspace) -> Limits<'l> {
        Limits {
            memory: self.memory,
            account: self.account,
            peers: self.peers,
            keyspace,
            at_ms: self.time.at_ms,
            other_bytes: self.other_bytes,
            others_expire: self.others_expire,
        }
    }

    /// Whether the node has the memory for a command.
    pub(super) fn allows(&self, keyspace: &Keyspace, db: u8, command: &Command<'_>) -> bool {
        self.limits(keyspace).error(db, command).is_none()
    }
}

/// The command of a call, at the time of the lock. The id of XADD stays the same when the lock is extended.
pub(super) fn parsed(call: &Call, db: u8, mut time: Time) -> Option<Command<'_>> {
    let (Task::Command(args) | Task::Stored(args)) = &call.task else {
        return None;
    };
    let args = Some(args.args()).filter(|it| !it.is_empty())?;
    let spec = resolve::command(args).filter(|spec| spec.takes(args.len()))?;
    time.random = call.random;
    if spec.id == CommandId::Xadd {
        time.at_ms = time.at_ms.min(call.at_ms);
    }
    parse::data(spec, args, time, db)?.ok()
}

/// The answer to a call; `None` if its reply exceeds `bytes_max`.
pub(super) fn execute(
    keyspace: &mut Keyspace,
    time: Time,
    (db, key): (u8, &[u8]),
    (call, command): (&Call, Option<&Command<'_>>),
    bytes_max: usize,
) -> Option<Answer> {
    let mut changes = KeyChanges {
        recording: true,
        records_fields: true,
        ..KeyChanges::default()
    };
    let mut interpreter = Interpreter {
        keyspace,
        changes: &mut changes,
        db,
        time,
        scope: Scope {
            view: View::Latest,
            ..Scope::default()
        },
    };
    let mut out = Vec::new();
    let format = [ReplyFormat::Resp2, ReplyFormat::Resp3][usize::from(call.is_resp3)];
    let mut reply = Reply::new(&mut out, format).with_bytes_max(bytes_max);
    let answer = interpreter.answer(key, (&call.task, command), &mut reply);
    (!reply.is_over_limit()).then(|| Answer {
        reply: out.into(),
        ..answer
    })
}
