//! Scripts: run where their keys are led, on the thread of the node.
//!
//! ```text
//!   EVAL ─▶ latch the slots of its keys ─▶ run ─▶ propose its changes ─▶ committed: apply them, reply
//!                       ▲                   └─ it uses a key that another command is changing: undone
//!                       └───────────────────────────────────────┘
//! ```
//!
//! A script reads the keys as they are when no change to them is pending, and its own changes. Nothing that it does
//! exists before it has ended: it can be run again. The log has its changes in one entry, and not its text.

use std::sync::Arc;

use crate::access::selector::Denial;
use crate::access::user::User;
use crate::command::data::Time;
use crate::command::id::CommandId;
use crate::command::parse;
use crate::command::sort;
use crate::command::spec::{CommandSpec, Group, flag};
use crate::command::{resolve, table};
use crate::engine::batches::{Batches, Changes, ChangesAnswer, PendingWork};
use crate::engine::proposal::{Proposal, Space};
use crate::reactor::timer::Nanos;
use crate::script::library::NO_WRITES;
use crate::script::{Commands, Program, Scripts, Stop, shebang};
use crate::slot;
use crate::wire::reply::{Reply, ReplyFormat};
use crate::wire::request::{Args, OwnedArgs};

use super::latches::{Holder, Latches};
use super::login::Login;
use super::message::Ticket;
use super::peers::missing_feature;

/// A script or function, its keys and its arguments.
pub struct Call<'c> {
    /// What it runs, which the node knows.
    pub program: Program,
    /// Its keys.
    pub keys: Args<'c>,
    /// Its other arguments.
    pub arguments: Args<'c>,
    /// Whether it may only read.
    pub is_readonly: bool,
    /// In a cluster: the shard of its keys.
    pub shard: Option<u16>,
    /// Users that must all be allowed to run its commands; none if they need no check.
    pub users: Vec<Arc<User>>,
}

impl Call<'_> {
    /// Slots of its keys.
    pub fn slots(&self) -> impl Iterator<Item = u16> {
        self.keys.iter().map(slot::of_key)
    }
}

/// The arguments of EVAL and its relatives after the script: its keys, and the others.
///
/// # Errors
/// The number of keys is invalid.
pub fn split_arguments(command: CommandId, args: Args<'_>) -> Result<[Args<'_>; 2], String> {
    let count = parse::integer(args.at(2));
    let count = count.map_err(|error| match is_call(command) {
        true => "ERR Bad number of keys provided".to_owned(),
        false => String::from_utf8_lossy(&error.text).into_owned(),
    })?;
    let Ok(count) = usize::try_from(count) else {
        return Err("ERR Number of keys can't be negative".to_owned());
    };
    let values = args.skip(3);
    match count <= values.len() {
        true => Ok([values.take(count), values.skip(count)]),
        false => Err("ERR Number of keys can't be greater than number of args".to_owned()),
    }
}

/// Whether a command calls a function.
fn is_call(command: CommandId) -> bool {
    matches!(command, CommandId::Fcall | CommandId::FcallRo)
}

/// Whether a command runs a script or a function.
pub fn is_script(command: CommandId) -> bool {
    let is_eval = matches!(
        command,
        CommandId::Eval | CommandId::EvalRo | CommandId::Evalsha | CommandId::EvalshaRo
    );
    is_eval || is_call(command)
}

/// What a command of a client runs, and its flags; `None`: a script without any.
fn find_program(
    scripts: &mut Scripts,
    command: CommandId,
    args: Args<'_>,
) -> Result<(Program, Option<u8>), String> {
    if is_call(command) {
        let program = Program::Function(String::from_utf8_lossy(args.at(1)).into_owned());
        let function = scripts.functions.get(args.at(1));
        let flags = function.ok_or_else(|| program.absent_text())?.flags;
        return Ok((program, Some(flags)));
    }
    let hash = match command {
        CommandId::Evalsha | CommandId::EvalshaRo => {
            String::from_utf8_lossy(args.at(1)).to_ascii_lowercase()
        }
        _ => scripts.add(args.at(1), true)?,
    };
    match scripts.text(&hash).map(shebang) {
        Some(flags) => Ok((Program::Script(hash), flags?)),
        None => Err(Program::Script(hash).absent_text().to_owned()),
    }
}

/// What a command of a client runs. `login`: that of the client.
///
/// # Errors
/// It is invalid or unknown.
pub fn parse_call<'c>(
    scripts: &mut Scripts,
    login: &Login,
    command: CommandId,
    args: Args<'c>,
) -> Result<Call<'c>, String> {
    // In Redis's order: only the first error is returned.
    let (found, split) = match is_call(command) {
        true => (
            find_program(scripts, command, args)?,
            split_arguments(command, args)?,
        ),
        false => {
            let split = split_arguments(command, args)?;
            (find_program(scripts, command, args)?, split)
        }
    };
    let ((program, flags), [keys, arguments]) = (found, split);
    let only_reads = flags.is_some_and(|flags| flags & NO_WRITES != 0);
    let must_read = matches!(
        command,
        CommandId::EvalRo | CommandId::EvalshaRo | CommandId::FcallRo
    );
    if must_read && flags.is_some() && !only_reads {
        return Err("ERR Can not execute a script with write flag using *_ro command.".to_owned());
    }
    let scope = login
        .token
        .iter()
        .map(|token| Arc::new(token.scope.clone()));
    let users = [Arc::clone(&login.user)].into_iter().chain(scope);
    Ok(Call {
        program,
        keys,
        arguments,
        is_readonly: must_read || only_reads,
        shard: None,
        users: match login.is_unlimited {
            true => Vec::new(),
            false => users.collect(),
        },
    })
}

/// Why a script was interrupted. It has changed nothing.
pub enum Interruption {
    /// It ran too long.
    TooLong,
    /// It uses keys in these slots, and another command is changing some of them.
    Busy(Vec<u16>),
}

/// The error of a command with another number of arguments.
const WRONG_ARITY: &str = "ERR Wrong number of args calling Redis command from script";

/// What a script depends on, apart from the keys.
pub(super) struct Surroundings<'s> {
    pub(super) batches: &'s Batches<Ticket>,
    pub(super) latches: &'s Latches,
    pub(super) holder: Holder,
    /// Why writes are rejected that need no space, and those that do.
    pub(super) write_errors: [Option<&'static str>; 3],
    pub(super) time: Time,
    pub(super) random: u64,
    pub(super) format: ReplyFormat,
    /// See [`Node::common_version`](super::Node::common_version).
    pub(super) common_version: u32,
    /// Whether commands of the same client are pending, which a command on all keys must see.
    pub(super) has_pending: bool,
    /// The option `databases`.
    pub(super) databases: u8,
    /// Reads the monotonic clock.
    pub(super) clock: &'s dyn Fn() -> Nanos,
    /// See [`time_max`].
    pub(super) time_max: Nanos,
}

/// The time after which a script is stopped. In a cluster it is shorter than an election timeout, because the node
/// sends no heartbeats meanwhile. Otherwise it is Redis's `busy-reply-threshold`.
pub(super) fn time_max(is_clustered: bool) -> Nanos {
    if is_clustered {
        700_000_000
    } else {
        5_000_000_000
    }
}

/// Runs a script that begins in the database `db`, and proposes its changes. Also returns whether it has run a command
/// that only reads.
///
/// # Errors
/// It was interrupted: the caller discards what was proposed.
pub(super) fn execute(
    scripts: &mut Scripts,
    around: &Surroundings<'_>,
    proposal: &mut Proposal<'_>,
    call: &Call<'_>,
    db: u8,
) -> Result<(PendingWork, bool), Interruption> {
    if call.shard.is_some_and(|shard| !proposal.knows(shard)) {
        return Err(Interruption::Busy(Vec::new()));
    }
    let mut running = Running {
        call,
        is_split: call.shard.is_some() && proposal.shard_count() > 1,
        proposal,
        around,
        db,
        slots: call.slots().collect(),
        messages: Vec::new(),
        has_read: false,
        deadline: None,
        random: fastrand::Rng::with_seed(around.random),
    };
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, around.format);
    let texts = [call.keys, call.arguments];
    let result = scripts.run(&call.program, texts, &mut running, &mut reply);
    let (slots, messages, has_read) = (running.slots, running.messages, running.has_read);
    match result {
        Err(Stop::TooLong) => Err(Interruption::TooLong),
        Err(Stop::ByCaller) => Err(Interruption::Busy(slots)),
        Ok(()) => {
            let changes = Changes {
                slots: proposal.take_slots(),
                answer: ChangesAnswer::Script(out, messages),
                kept: None,
            };
            Ok((PendingWork::Changes(Box::new(changes)), has_read))
        }
    }
}

/// A script that is running.
struct Running<'r, 'k> {
    call: &'r Call<'r>,
    proposal: &'r mut Proposal<'k>,
    around: &'r Surroundings<'r>,
    db: u8,
    /// Whether the node may not lead all shards.
    is_split: bool,
    /// Slots that the script uses.
    slots: Vec<u16>,
    /// PUBLISH commands.
    messages: Vec<OwnedArgs>,
    /// Whether it has run a command that only reads.
    has_read: bool,
    /// Set at the first check, which short scripts never reach.
    deadline: Option<Nanos>,
    /// Decides what the commands choose.
    random: fastrand::Rng,
}

impl Commands for Running<'_, '_> {
    fn is_overdue(&mut self) -> bool {
        let now = (self.around.clock)();
        now > *self.deadline.get_or_insert(now + self.around.time_max)
    }

    fn is_allowed(&self, args: Args<'_>) -> Option<bool> {
        let spec = resolve::command(args).filter(|spec| spec.takes(args.len()))?;
        Some(self.check_rights(spec, args).is_ok())
    }

    fn execute(&mut self, args: Args<'_>, reply: &mut Reply<'_>) -> bool {
        match self.attempt(args, reply) {
            Ok(is_free) => is_free,
            Err(text) => {
                reply.error_bytes(&text);
                true
            }
        }
    }
}

impl Running<'_, '_> {
    /// Executes a command. Returns false if it uses a key that another command is changing.
    fn attempt(&mut self, args: Args<'_>, reply: &mut Reply<'_>) -> Result<bool, Vec<u8>> {
        let failed = |text: &str| Err(text.as_bytes().to_vec());
        let spec = self.admit(args)?;
        let time = Time {
            random: self.random.u64(..),
            ..self.around.time
        };
        let Some(parsed) = parse::data(spec, args, time, self.db) else {
            self.run_simple(spec.id, args, reply)?;
            return Ok(true);
        };
        let command = match parsed {
            Ok(command) => command,
            Err(error) => {
                let key = args.at(spec.keys.first.unsigned_abs().into());
                if error.without_key.is_some() && !self.reserve(spec, args) {
                    return Ok(false);
                }
                match error.without_key {
                    Some(answer) if !self.proposal.exists(self.db, key) => answer.reply(reply),
                    _ => return Err(error.text.into_owned()),
                }
                return Ok(true);
            }
        };
        if command.is_write() {
            let space = Space::of(spec, Some(&command));
            if let Some(text) = self.around.write_errors[space as usize] {
                return failed(text);
            }
        }
        if self.is_split && self.is_elsewhere(spec, args) {
            return failed("ERR Script attempted to access a non local key in a cluster node");
        }
        if self.around.has_pending && is_on_all_keys(spec) || !self.reserve(spec, args) {
            return Ok(false);
        }
        self.has_read |= spec.is(flag::READONLY);
        (self.proposal).execute(self.db, &command, time.random, reply);
        Ok(true)
    }

    /// The specification of a command, if this script may run it.
    fn admit(&self, args: Args<'_>) -> Result<&'static CommandSpec, Vec<u8>> {
        let failed = |text: &str| Err(text.as_bytes().to_vec());
        let Some(spec) = resolve::command(args) else {
            return failed(match is_known(args) {
                true => WRONG_ARITY,
                false => "ERR Unknown Redis command called from script",
            });
        };
        if !spec.takes(args.len()) {
            return failed(WRONG_ARITY);
        }
        let is_simple = matches!(
            spec.id,
            CommandId::Ping
                | CommandId::Echo
                | CommandId::Select
                | CommandId::Publish
                | CommandId::Spublish
                | CommandId::Time
        );
        if spec.parser.is_none() && !is_simple || spec.is(flag::NOSCRIPT) {
            return failed("ERR This Redis command is not allowed from script");
        }
        if spec.is(flag::WRITE) && self.call.is_readonly {
            return failed("ERR Write commands are not allowed from read-only scripts.");
        }
        if let Some(text) = missing_feature(self.around.common_version, self.db, spec, args) {
            return failed(text);
        }
        self.check_rights(spec, args)?;
        if parse::exceeds_databases(spec, args, self.around.databases) {
            return failed(parse::NO_SUCH_DATABASE);
        }
        Ok(spec)
    }

    fn check_rights(&self, spec: &CommandSpec, args: Args<'_>) -> Result<(), Vec<u8>> {
        let mut users = self.call.users.iter();
        users
            .try_for_each(|user| user.check(spec, args))
            .map_err(|denial| {
                let text = match denial {
                    Denial::Pattern(at) => return sort::denial_text(args, at).into_bytes(),
                    Denial::Command => "can't run this command or subcommand",
                    Denial::Key(_) => {
                        "can't access at least one of the keys mentioned in the command arguments"
                    }
                    Denial::Channel(_) => "can't publish to the channel mentioned in the command",
                };
                format!("ERR The user executing the script {text}").into_bytes()
            })
    }

    /// Runs a command that is not on keys.
    fn run_simple(
        &mut self,
        command: CommandId,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Vec<u8>> {
        match command {
            CommandId::Ping => match args.get(1) {
                Some(message) => reply.bulk(message),
                None => reply.simple("PONG"),
            },
            CommandId::Echo => reply.bulk(args.at(1)),
            CommandId::Select => {
                let selected = parse::selected(args);
                self.db = selected.map_err(|error| error.text.into_owned())?;
                reply.ok();
            }
            CommandId::Time => {
                let at_ms = self
                    .around
                    .time
                    .at_ms
                    .saturating_sub(self.around.time.ahead_ms);
                reply.array(2);
                reply.bulk((at_ms / 1_000).to_string().as_bytes());
                reply.bulk((at_ms % 1_000 * 1_000).to_string().as_bytes());
            }
            _ => {
                // Sent when the changes before it are committed: the receivers are not known yet.
                self.messages.push(OwnedArgs::copy(args));
                reply.int(0);
            }
        }
        Ok(())
    }

    /// Whether a command concerns keys of other shards.
    fn is_elsewhere(&self, spec: &CommandSpec, args: Args<'_>) -> bool {
        let shards = self.proposal.shard_count();
        let is_here =
            |slot| slot != slot::ALL && Some(slot::shard_of(slot, shards)) == self.call.shard;
        is_on_all_keys(spec) || !spec.slots(args).all(is_here)
    }

    /// Whether no change to the keys of a command is pending. The script uses their slots from now on.
    fn reserve(&mut self, spec: &CommandSpec, args: Args<'_>) -> bool {
        let mut is_free = true;
        for slot in spec.slots(args) {
            if !self.slots.contains(&slot) {
                self.slots.push(slot);
                is_free &= self.around.batches.is_idle(slot)
                    && !self.around.latches.is_reserved(slot, self.around.holder);
            }
        }
        is_free
    }
}

/// Whether there is such a command, or subcommand, perhaps with other arguments.
fn is_known(args: Args<'_>) -> bool {
    table::find(args.at(0)).is_some_and(|spec| {
        let name = args.get(1);
        name.is_none_or(|name| table::find_sub(spec, name).is_some())
    })
}

/// Whether a command concerns all keys, or those of a slot.
fn is_on_all_keys(spec: &CommandSpec) -> bool {
    spec.is_on_all_keys() || spec.group == Group::Cluster
}
