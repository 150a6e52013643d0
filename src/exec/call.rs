//! Calls of scripts and functions: as clients send them, and as nodes forward them.
//!
//! ```text
//!   EVAL text 1 k a  ─▶ EVAL mode users text 1 k a        ─▶ leader: runs it for these users
//!   FCALL name 1 k a ─▶ FCALL mode users name 1 epoch k a
//! ```
//!
//! `mode` is `r` for a script that may only read, otherwise `w`. Since version 11, the client's command and the name of
//! its user follow, each after a blank. In a transaction, `EVAL e text` stands for a call that has failed with this
//! error. `users` are the rules of the client's user and of its token, a line for each; it is empty if its commands
//! need no check. `epoch` is that of the cluster map which the node of the client has: the leader may not have the
//! library yet, and then waits for it.

use std::sync::Arc;

use crate::access::user::User;
use crate::command::id::CommandId;
use crate::command::spec::CommandSpec;
use crate::command::{parse, table};
use crate::node::Node;
use crate::node::auth::login::Login;
use crate::node::context::Context;
use crate::node::peers::{TRANSFERS_VERSION, frames};
use crate::script::library::NO_WRITES;
use crate::script::{Program, Scripts, shebang};
use crate::wire::number;
use crate::wire::request::{Args, OwnedArgs};

/// A script or function, its keys and its arguments.
pub struct Call<'c> {
    /// The command of the client.
    pub spec: &'static CommandSpec,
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

    /// The command with which it is forwarded.
    pub fn encode(&self, node: &Node) -> OwnedArgs {
        let users = self.users.iter().map(|user| user.text());
        let users = users.collect::<Vec<String>>().join("\n");
        let mut mode = String::from(if self.is_readonly { "r" } else { "w" });
        if node.common_version() >= TRANSFERS_VERSION {
            mode.extend([
                " ",
                self.spec.name,
                " ",
                self.users.first().map_or("", |user| &user.name),
            ]);
        }
        let count = self.keys.len().to_string();
        let (name, text) = match &self.program {
            Program::Script(hash) => (&b"EVAL"[..], node.scripts.text(hash).unwrap_or_default()),
            Program::Function(name) => (&b"FCALL"[..], name.as_bytes()),
        };
        let mut command = frames::command(&[
            name,
            mode.as_bytes(),
            users.as_bytes(),
            text,
            count.as_bytes(),
        ]);
        if let Program::Function(_) = self.program {
            command.push(epoch(node).to_string().as_bytes());
        }
        self.keys
            .iter()
            .chain(self.arguments.iter())
            .for_each(|argument| command.push(argument));
        command
    }
}

/// The call in the present command.
///
/// # Errors
/// It is invalid or unknown.
pub fn parse<'c>(
    ctx: &mut Context<'_, '_, '_>,
    spec: &'static CommandSpec,
    args: Args<'c>,
) -> Result<Call<'c>, String> {
    let node = &mut *ctx.node;
    match node
        .clients
        .get(ctx.conn)
        .filter(|_| ctx.forwarded.is_none())
    {
        Some(client) => of_client(&mut node.scripts, &client.connection.login, spec, args),
        None => of_node(&mut node.scripts, spec, args),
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
    args: Args<'_>,
) -> Result<(Program, Option<u8>), String> {
    if is_call(command) {
        let program = Program::Function(String::from_utf8_lossy(args.at(1)).into_owned());
        let function = scripts.functions.get(args.at(1));
        let flags = function.ok_or_else(|| program.absent_text())?.flags;
        return Ok((program, Some(flags)));
    }
    let hash = match command {
        CommandId::Evalsha | CommandId::EvalshaRo => str::from_utf8(args.at(1))
            .unwrap_or_default()
            .to_ascii_lowercase(),
        _ => scripts.add(args.at(1), true)?,
    };
    match scripts.text(&hash).map(shebang) {
        Some(flags) => Ok((Program::Script(hash), flags?)),
        None => Err(Program::Script(hash).absent_text().to_owned()),
    }
}

fn of_client<'c>(
    scripts: &mut Scripts,
    login: &Login,
    spec: &'static CommandSpec,
    args: Args<'c>,
) -> Result<Call<'c>, String> {
    // In Redis's order: only the first error is returned.
    let ((program, flags), [keys, arguments]) = match is_call(spec.id) {
        true => (
            find_program(scripts, spec.id, args)?,
            split_arguments(spec.id, args)?,
        ),
        false => {
            let split = split_arguments(spec.id, args)?;
            (find_program(scripts, spec.id, args)?, split)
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
        program,
        named: args.at(1),
        flags,
        keys,
        arguments,
        is_readonly: only_reads(spec) || has_no_writes,
        users,
    })
}

/// Reads what [`Call::encode`] returns.
fn of_node<'c>(
    scripts: &mut Scripts,
    spec: &'static CommandSpec,
    args: Args<'c>,
) -> Result<Call<'c>, String> {
    let (mode, users) = (
        String::from_utf8_lossy(args.at(1)),
        String::from_utf8_lossy(args.at(2)),
    );
    if mode == "e" {
        return Err(users.into_owned());
    }
    let mut words = mode.splitn(3, ' ');
    let is_readonly = words.next() == Some("r");
    let sent = words.next().and_then(|name| table::find(name.as_bytes()));
    let name = words.next().unwrap_or_default();
    let users = users
        .lines()
        .map(|rules| User::parse(name, rules).map(Arc::new));
    let count = args.get(4).and_then(number::parse_u64);
    let count = count
        .and_then(|count| usize::try_from(count).ok())
        .ok_or("ERR malformed EVAL from another node")?;
    // The name or text follows the users, as it follows the command of a client.
    let (program, flags) = find_program(scripts, spec.id, args.skip(2))?;
    let values = args.skip(5 + usize::from(is_call(spec.id)));
    Ok(Call {
        spec: sent.unwrap_or(spec),
        program,
        named: args.at(3),
        flags,
        keys: values.take(count),
        arguments: values.skip(count),
        is_readonly,
        users: users.collect::<Result<_, String>>()?,
    })
}

fn epoch(node: &Node) -> u64 {
    let map = node.peers.as_ref().and_then(|peers| peers.map.as_ref());
    map.map_or(0, |map| map.epoch)
}

/// Whether a forwarded call needs a library of a later map than this node has.
pub fn lacks_library(node: &Node, args: Args<'_>) -> bool {
    let epoch_of_sender = args.get(5).and_then(number::parse_u64);
    args.at(0) == b"FCALL"
        && node
            .scripts
            .functions
            .get(args.get(3).unwrap_or_default())
            .is_none()
        && epoch_of_sender.is_some_and(|sent| sent > epoch(node))
}
