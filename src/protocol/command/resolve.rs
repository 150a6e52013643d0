//! The name in a request -> the spec of the command, or the error for an unknown or incomplete one.
//!
//! Errors repeat the client's words in Redis's text; a suggestion of ours may follow.

use super::id::CommandId;
use super::parse::{self, as_c_string};
use super::spec::{CommandSpec, flag};
use super::table;
use crate::wire::request::Args;

/// Bytes of an unknown command that its error repeats at most.
const ECHO_BYTES_MAX: usize = 128;

/// Whether the second argument is the name of a subcommand: always for a container; for COMMAND, which also works
/// alone, if there is one.
#[inline]
pub fn has_subcommand(spec: &CommandSpec, args: Args<'_>) -> bool {
    spec.is_container() || spec.id == CommandId::Command && args.len() > 1
}

/// The spec of the command or subcommand in `args`; `None` if it is unknown or incomplete.
pub fn command(args: Args<'_>) -> Option<&'static CommandSpec> {
    table::find(args.at(0)).and_then(|spec| subcommand(spec, args).ok())
}

/// The spec of the subcommand in `args`, or `spec` if that has none.
///
/// # Errors
/// The text of the error reply: the subcommand is unknown, or has another number of arguments.
pub fn subcommand(
    spec: &'static CommandSpec,
    args: Args<'_>,
) -> Result<&'static CommandSpec, Vec<u8>> {
    if !has_subcommand(spec, args) {
        return Ok(spec);
    }
    let Some(name) = args.get(1) else {
        return Err(wrong_arity(spec).into_bytes());
    };
    match table::find_sub(spec, name) {
        Some(sub) if has_too_many(sub, args) => Err(with_help(
            "unknown subcommand or wrong number of arguments for",
            spec,
            name,
        )),
        Some(sub) if sub.takes(args.len()) => Ok(sub),
        Some(sub) => Err(wrong_arity(sub).into_bytes()),
        None if let Some(reason) = missing_reason(spec, name) => Err(reason.as_bytes().to_vec()),
        None => Err(with_help("unknown subcommand", spec, name)),
    }
}

/// The error about the subcommand `name` that refers to HELP.
fn with_help(problem: &str, container: &CommandSpec, name: &[u8]) -> Vec<u8> {
    let begin = format!("ERR {problem} '");
    let end = format!("'. Try {} HELP.", container.name.to_ascii_uppercase());
    [
        begin.as_bytes(),
        shown(name, ECHO_BYTES_MAX),
        end.as_bytes(),
    ]
    .concat()
}

/// Whether optional arguments are followed by others.
fn has_too_many(subcommand: &CommandSpec, args: Args<'_>) -> bool {
    let most = MOST_ARGS.iter().find(|(id, _)| *id == subcommand.id);
    most.is_some_and(|&(_, most)| args.len() > most)
}

/// The largest number of arguments, with both names, of subcommands with optional ones. An arity states the smallest.
const MOST_ARGS: [(CommandId, usize); 10] = [
    (CommandId::AclCat, 3),
    (CommandId::AclGenpass, 3),
    (CommandId::AclLog, 3),
    (CommandId::ClientPause, 4),
    (CommandId::ClientUnblock, 4),
    (CommandId::FunctionFlush, 3),
    (CommandId::FunctionRestore, 4),
    (CommandId::PubsubChannels, 3),
    (CommandId::PubsubShardchannels, 3),
    (CommandId::SlowlogGet, 3),
];

/// The reason why a subcommand of Redis is missing, if users may expect it.
fn missing_reason(container: &CommandSpec, name: &[u8]) -> Option<&'static str> {
    if container.id != CommandId::Cluster {
        return None;
    }
    let is = |word: &&str| word.as_bytes().eq_ignore_ascii_case(name);
    let found = MISSING.iter().find(|(names, _)| names.iter().any(is));
    found.map(|&(_, reason)| reason)
}

/// Subcommands of CLUSTER in Redis that Marline does not have, and the reason.
const MISSING: [(&[&str], &str); 5] = [
    (
        &[
            "ADDSLOTS",
            "ADDSLOTSRANGE",
            "DELSLOTS",
            "DELSLOTSRANGE",
            "FLUSHSLOTS",
            "SETSLOT",
        ],
        "ERR slots cannot be assigned manually: the cluster places its shards itself, see CLUSTER SHARDS",
    ),
    (
        &["REPLICATE", "REPLICAS", "SLAVES"],
        "ERR a node is not the replica of another node: each shard has its own replicas, see CLUSTER SHARDS",
    ),
    (
        &["RESET"],
        "ERR a node cannot be reset: use CLUSTER LEAVE, stop the node, remove its data directory",
    ),
    (
        &[
            "BUMPEPOCH",
            "COUNT-FAILURE-REPORTS",
            "LINKS",
            "SAVECONFIG",
            "SET-CONFIG-EPOCH",
        ],
        "ERR nodes do not gossip: the meta shard replicates the cluster map",
    ),
    (
        &["MYSHARDID"],
        "ERR a node has replicas of several shards: see CLUSTER SHARDS",
    ),
];

/// What follows an error about arguments if a person typed them: the syntax of the command.
pub fn syntax_hint(args: Args<'_>) -> String {
    let Some(spec) = table::find(args.at(0)) else {
        return String::new();
    };
    let subcommand = args.get(1).and_then(|name| table::find_sub(spec, name));
    let spec = subcommand.unwrap_or(spec);
    let name = spec.typed_name();
    if spec.is_container() {
        return format!(" - try {name} HELP");
    }
    let blank = if spec.syntax.is_empty() { "" } else { " " };
    let has_argument = spec.syntax.starts_with(char::is_alphabetic);
    let quotes = match has_argument && args.len() > spec.arity.unsigned_abs().into() {
        true => "; quote an argument that contains blanks",
        false => "",
    };
    format!(" - syntax: {name}{blank}{}{quotes}", spec.syntax)
}

/// The error for a wrong number of arguments.
pub fn wrong_arity(spec: &CommandSpec) -> String {
    format!("ERR wrong number of arguments for '{}' command", spec.name)
}

/// The part of an argument that an error repeats.
fn shown(bytes: &[u8], len_max: usize) -> &[u8] {
    as_c_string(&bytes[..bytes.len().min(len_max)])
}

/// Redis's error for an unknown command, followed by our suggestion if a similar command exists.
pub fn unknown(args: Args<'_>) -> Vec<u8> {
    let name = args.at(0);
    let mut text = [
        b"ERR unknown command '",
        shown(name, ECHO_BYTES_MAX),
        b"', with args beginning with: ",
    ]
    .concat();
    let mut left = ECHO_BYTES_MAX;
    for argument in args.skip(1).iter() {
        if left == 0 {
            break;
        }
        let part = shown(argument, left);
        text.extend_from_slice(&[b"'", part, b"' "].concat());
        left = left.saturating_sub(part.len() + 3);
    }
    text.extend_from_slice(suggestion(name).unwrap_or_default().as_bytes());
    text
}

/// What to use in place of an unknown command: the reason why Marline lacks a command of Redis, or a command with a
/// similar name or purpose.
pub fn suggestion(name: &[u8]) -> Option<String> {
    if let Some(reason) = absence(name) {
        return Some(format!("- {reason}"));
    }
    let is = |words: &str| {
        let mut words = words.split(' ');
        words.any(|word| word.as_bytes().eq_ignore_ascii_case(name))
    };
    let meant = SYNONYMS.iter().find(|(words, _)| is(words));
    let meant = meant.map(|&(_, id)| table::spec(id));
    let near = meant.or_else(|| table::nearest(name))?;
    Some(format!("- did you mean {}?", near.typed_name()))
}

/// Whether Redis has a command that Marline does not have.
pub fn is_only_in_redis(name: &str) -> bool {
    absence(name.as_bytes()).is_some()
}

fn absence(name: &[u8]) -> Option<&'static str> {
    let is = |known: &str| {
        let is_family = known.ends_with('.');
        let name = name
            .get(..known.len())
            .filter(|_| is_family)
            .unwrap_or(name);
        known.as_bytes().eq_ignore_ascii_case(name)
    };
    let found = ABSENT.iter().find(|(names, _)| names.split(' ').any(is));
    found.map(|&(_, reason)| reason)
}

/// Commands of Redis that Marline does not have, and what to know instead. A name that ends with a dot stands for all
/// that begin with it.
const ABSENT: &[(&str, &str)] = &[
    (
        "json. ft.",
        "Marline lacks this command; HELP @json and HELP @search list the others",
    ),
    ("ts.", "Marline has no time series"),
    (
        "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim",
        "Marline has no vector sets",
    ),
    (
        "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext \
         arop arring arscan arseek arset",
        "Marline has no arrays",
    ),
    ("trimslots", "the cluster places its shards itself"),
    (
        "replicaof slaveof psync",
        "nodes replicate as a cluster, see `marline --help`",
    ),
    (
        "pfdebug pfselftest",
        "it is a debugging aid for the internals of Redis",
    ),
];

/// Words that people type, and the commands that do this.
const SYNONYMS: [(&str, CommandId); 11] = [
    ("put store write insert add update", CommandId::Set),
    ("read fetch show cat", CommandId::Get),
    ("delete remove rm unset erase", CommandId::Del),
    ("ls list dir", CommandId::Keys),
    ("count size", CommandId::Dbsize),
    ("status stats version", CommandId::Info),
    ("begin", CommandId::Multi),
    ("commit", CommandId::Exec),
    ("rollback abort", CommandId::Discard),
    ("bye close logout", CommandId::Quit),
    ("stop", CommandId::Shutdown),
];

/// Whether a command runs on the leader of a shard as a unit, so that it can have an id.
pub fn is_unit(spec: &CommandSpec) -> bool {
    spec.parser.is_some() || spec.is_script() || spec.id == CommandId::Exec
}

/// Whether a command waits for elements that only its client gets. They are put back if that client has left.
pub fn is_put_back(command: CommandId) -> bool {
    use CommandId::{Blmpop, Blpop, Brpop, Bzmpop, Bzpopmax, Bzpopmin};
    matches!(
        command,
        Blpop | Brpop | Blmpop | Bzpopmin | Bzpopmax | Bzmpop
    )
}

/// Whether a command waits for elements and removes them.
pub fn removes_elements(spec: &CommandSpec) -> bool {
    spec.is(flag::BLOCKING) && !matches!(spec.id, CommandId::Xread | CommandId::Xreadgroup)
}

/// Whether a command with these arguments may wait for an element or an entry.
pub fn may_wait(spec: &CommandSpec, args: Args<'_>) -> bool {
    let has_timeout = || args.iter().any(|word| parse::is(word, "BLOCK"));
    removes_elements(spec) || spec.is(flag::BLOCKING) && has_timeout()
}

/// Whether an XREAD waits for what comes after the last entry of that moment. Repeated later as it is, it could miss
/// entries.
pub fn reads_from_last(args: Args<'_>) -> bool {
    let spec = command(args).filter(|spec| spec.id == CommandId::Xread);
    let streams = spec.and_then(|_| args.iter().position(|word| parse::is(word, "STREAMS")));
    streams.is_some_and(|at| {
        let mut ids = args.iter().skip(at + 1 + (args.len() - at - 1) / 2);
        ids.any(|word| matches!(word, b"$" | b"+"))
    })
}
