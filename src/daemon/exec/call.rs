//! Calls of scripts and functions: as clients send them, and as [messages](ScriptCall) of other nodes.

use std::borrow::Cow;
use std::sync::Arc;

use crate::access::user::User;
use crate::command::id::CommandId;
use crate::command::parse;
use crate::command::rehearsal::{RECORD_BYTES_MAX, Rehearsal};
use crate::command::spec::CommandSpec;
use crate::node::Node;
use crate::node::auth::login::Login;
use crate::node::context::Context;
use crate::node::peers::messages::ScriptCall;
use crate::node::peers::{Cluster, frames};
use crate::script::library::NO_WRITES;
use crate::script::{Program, Scripts, shebang};
use crate::wire::request::{Args, OwnedArgs};

use super::reads;
use crate::features::loans::confinement;

/// The error of a call that was sent beside other commands of its pipeline, but must now keep their order.
const REPLACED: &str = "TRYAGAIN the function was replaced by one that may use undeclared keys: the call was not executed";

/// A script or function, its keys and its arguments.
pub struct Call<'c> {
    /// The command of the client.
    pub spec: &'static CommandSpec,
    /// Its arguments, if this node has them as the client sent them.
    pub sent: Option<Args<'c>>,
    /// What it runs, which the node knows.
    pub program: Program,
    /// The text of the script, its hash, or the name of the function.
    named: &'c [u8],
    /// Its flags; `None`: a script without a shebang line.
    pub flags: Option<u8>,
    /// Its keys.
    pub keys: Args<'c>,
    /// Its other arguments.
    pub arguments: Args<'c>,
    /// Whether it may only read.
    pub is_readonly: bool,
    /// Whether its client may cache the reply, and so needs the keys that it [reads].
    pub is_cached: bool,
    /// Users that must all be allowed to run its commands, that of the client first; none if they need no check.
    pub users: Vec<Arc<User>>,
}

impl Call<'_> {
    /// The command as the client has sent it.
    pub fn shown(&self) -> OwnedArgs {
        let named = match (&self.program, self.spec.id) {
            (Program::Script(hash), CommandId::Evalsha | CommandId::EvalshaRo) => hash.as_bytes(),
            _ => self.named,
        };
        let mut command = frames::command(&[
            self.spec.name.to_ascii_uppercase().as_bytes(),
            named,
            self.keys.len().to_string().as_bytes(),
        ]);
        self.keys
            .iter()
            .chain(self.arguments.iter())
            .for_each(|argument| command.push(argument));
        command
    }

    /// The beginning of its record, for a lender that continues it; `None` if that is too long.
    pub fn rehearsal(&self, scripts: &Scripts, seed: u64) -> Option<Rehearsal> {
        let (source, function) = match &self.program {
            Program::Script(hash) => (scripts.text(hash)?, None),
            Program::Function(name) => {
                let name = name.as_bytes();
                (scripts.functions.code_of(name)?, Some(name.into()))
            }
        };
        let texts = self.keys.iter().chain(self.arguments.iter());
        let bytes: usize = texts.chain([source]).map(<[u8]>::len).sum();
        (bytes <= RECORD_BYTES_MAX).then(|| Rehearsal {
            source: source.to_vec().into(),
            function,
            keys: OwnedArgs::copy(self.keys),
            arguments: OwnedArgs::copy(self.arguments),
            seed,
            past: Vec::new(),
        })
    }

    /// The message with which it is forwarded.
    pub fn message<'m>(&'m self, node: &'m Node) -> ScriptCall<'m> {
        let rules: Vec<String> = self.users.iter().map(|user| user.text()).collect();
        let (program, epoch) = match &self.program {
            Program::Script(hash) => (node.scripts.text(hash).unwrap_or_default(), None),
            Program::Function(name) => (name.as_bytes(), Some(epoch(&node.cluster))),
        };
        ScriptCall {
            spec: self.spec,
            program,
            epoch,
            is_readonly: self.is_readonly,
            is_cached: self.is_cached,
            is_confined: epoch.is_some()
                && node.engine.owners().shards() > 1
                && confinement::holds(&node.scripts, &self.program),
            user: self.users.first().map_or("", |user| &user.name).into(),
            rules: rules.join("\n").into(),
            keys: self.keys,
            arguments: self.arguments,
        }
    }
}

/// The call in a command of the present client.
///
/// # Errors
/// It is invalid or unknown.
pub fn parse<'c>(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'c>,
) -> Result<Call<'c>, String> {
    let client = ctx.node.clients.get(ctx.conn);
    let client = client.expect("a script is parsed while its client is connected");
    let sender = (&client.connection.login, reads::is_cached(ctx));
    of_client(&mut ctx.node.scripts, sender, spec, args)
}

/// The arguments of EVAL and its relatives after the script: its keys, and the others.
///
/// # Errors
/// The number of keys is invalid.
fn split_arguments(command: CommandId, args: Args<'_>) -> Result<[Args<'_>; 2], String> {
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

/// Whether a command runs only scripts that do not write.
pub fn only_reads(spec: &CommandSpec) -> bool {
    matches!(
        spec.id,
        CommandId::EvalRo | CommandId::EvalshaRo | CommandId::FcallRo
    )
}

/// What a command of a client runs, and its flags; `None`: a script without any.
fn find_program(
    scripts: &mut Scripts,
    command: CommandId,
    named: &[u8],
) -> Result<(Program, Option<u8>), String> {
    if is_call(command) {
        let program = Program::Function(String::from_utf8_lossy(named).into_owned());
        let function = scripts.functions.get(named);
        let flags = function.ok_or_else(|| program.absent_text())?.flags;
        return Ok((program, Some(flags)));
    }
    let hash = match command {
        CommandId::Evalsha | CommandId::EvalshaRo => str::from_utf8(named)
            .unwrap_or_default()
            .to_ascii_lowercase(),
        _ => scripts.add(named, true)?,
    };
    match scripts.touch(&hash).map(shebang) {
        Some(flags) => Ok((Program::Script(hash), flags?)),
        None => Err(Program::Script(hash).absent_text().to_owned()),
    }
}

fn of_client<'c>(
    scripts: &mut Scripts,
    (login, is_cached): (&Login, bool),
    spec: &'static CommandSpec,
    args: Args<'c>,
) -> Result<Call<'c>, String> {
    // In Redis's order: only the first error is returned.
    let ((program, flags), [keys, arguments]) = match is_call(spec.id) {
        true => (
            find_program(scripts, spec.id, args.at(1))?,
            split_arguments(spec.id, args)?,
        ),
        false => {
            let split = split_arguments(spec.id, args)?;
            (find_program(scripts, spec.id, args.at(1))?, split)
        }
    };
    let has_no_writes = flags.is_some_and(|flags| flags & NO_WRITES != 0);
    if only_reads(spec) && flags.is_some() && !has_no_writes {
        return Err("ERR Can not execute a script with write flag using *_ro command.".to_owned());
    }
    let mut users = Vec::new();
    if !login.is_unlimited {
        users.push(Arc::clone(&login.user));
        users.extend(
            login
                .token
                .iter()
                .map(|token| Arc::new(token.scope.clone())),
        );
    }
    Ok(Call {
        spec,
        sent: Some(args),
        program,
        named: args.at(1),
        flags,
        keys,
        arguments,
        is_readonly: only_reads(spec) || has_no_writes,
        is_cached,
        users,
    })
}

/// The call that another node has sent.
///
/// # Errors
/// That node has found it invalid, it is unknown here, or its function is no longer confined.
pub fn of_node<'c>(
    scripts: &mut Scripts,
    call: &Result<ScriptCall<'c>, Cow<'_, str>>,
) -> Result<Call<'c>, String> {
    let call = call.as_ref().map_err(ToString::to_string)?;
    let command = call.epoch.map_or(CommandId::Eval, |_| CommandId::Fcall);
    let (program, flags) = find_program(scripts, command, call.program)?;
    if breaks_verdict(scripts, call) {
        return Err(REPLACED.to_owned());
    }
    let users = (call.rules.lines()).map(|rules| User::parse(&call.user, rules).map(Arc::new));
    Ok(Call {
        spec: call.spec,
        sent: None,
        program,
        named: call.program,
        flags,
        keys: call.keys,
        arguments: call.arguments,
        is_readonly: call.is_readonly,
        is_cached: call.is_cached,
        users: users.collect::<Result<_, String>>()?,
    })
}

fn epoch(cluster: &Cluster) -> u64 {
    let map = cluster.peers().and_then(|peers| peers.map.as_ref());
    map.map_or(0, |map| map.epoch)
}

/// Whether a forwarded call needs a library of a later map than this node has.
pub fn lacks_library(scripts: &Scripts, cluster: &Cluster, call: &ScriptCall<'_>) -> bool {
    call.epoch.is_some_and(|sent| sent > epoch(cluster))
        && (scripts.functions.get(call.program).is_none() || breaks_verdict(scripts, call))
}

/// Whether the sender of a call has another version of its function, which unlike this one is confined.
fn breaks_verdict(scripts: &Scripts, call: &ScriptCall<'_>) -> bool {
    let function = || Program::Function(String::from_utf8_lossy(call.program).into_owned());
    call.is_confined && !scripts.is_confined(&function(), confinement::is_confined)
}
