//! The command table: one row for each command, subcommands named `container|name`.
//!
//! ```text
//! Id(parser) "name" arity [flags] keys group "since"
//!     {effect runs_on affinity [key access] [tips]} "complexity"
//!     "syntax"
//!     "summary",
//! ```
//!
//! No part has a default. [`CommandSpec`] describes them. The key access has the flags of the first key, and after a
//! comma those of the further keys if they differ. If the flags depend on the arguments, a function follows in
//! parentheses.
//!
//! The rows of data commands stand beside the parsers that they name, such as in `string.rs`. The others are in
//! `connection.rs`, `server.rs`, `scripting.rs` and `cluster.rs`. [`CommandId`] is generated from the same rows.
//!
//! Arity, flags, key positions, key access and versions are those of Redis, which clients read through `COMMAND`;
//! syntax and summary are shown by `HELP`.

use super::effect::Setting::{Caching, Capability, Handshake, Login, Mode, Tracking};
use super::effect::Step::{Discard, Exec, Multi, Unwatch, Watch};
use super::effect::{self, Affinity, Effect, RunsOn};
use super::id::CommandId;
use super::key_access::{self, KeyAccess};
use super::spec::{CommandSpec, Group, Keys, flag};
use super::tip::Tip;
use super::{
    bitmap, field_expiry, generic, geo, hash, hyperloglog, list, set, sorted_set, stream,
    stream_groups, string,
};

/// The flags that follow from the name of a command.
const fn flags_of_name(name: &str) -> u32 {
    let mut rest = name.as_bytes();
    while let [first, others @ ..] = rest {
        if *first == b'|' {
            return flag::SUBCOMMAND;
        }
        rest = others;
    }
    0
}

/// Returns the row. If its facts contradict each other, compilation fails with the name of the command.
const fn checked(row: CommandSpec) -> CommandSpec {
    let has_keys = row.keys.first > 0 || row.keys.count > 0;
    let has_access = row.key_access.has(!key_access::NOT_KEY);
    assert!(has_keys == has_access, "{}", row.name);
    let is_write = matches!(row.effect, Effect::Write);
    let has_write_flag = row.flags & flag::WRITE != 0;
    assert!(
        row.parser.is_none() || is_write == has_write_flag,
        "{}",
        row.name
    );
    // As in Redis, the permission to read a stream is enough to read it in a group.
    let needs_write = is_write && has_keys && !matches!(row.id, CommandId::Xreadgroup);
    assert!(
        row.key_access.has(key_access::CHANGES) == needs_write,
        "{}",
        row.name
    );
    row
}

macro_rules! optional {
    () => {
        None
    };
    ($function:path) => {
        Some($function)
    };
}

macro_rules! define_rows {
    ([$($id:ident $(($parser:path))? $name:literal $arity:literal [$($flag:ident)*] $keys:ident $group:ident
        $since:literal {$effect:ident $(($detail:path))? $runs_on:ident $affinity:ident
        [$($($access:ident)+),*] $(($access_of:path))? [$($tip:ident)*]}
        $complexity:literal $syntax:literal $summary:literal,)+]) => {
        /// One row for every [`CommandId`], in its order.
        pub static ROWS: [CommandSpec; [$(CommandId::$id),+].len()] = [$(checked(CommandSpec {
            id: CommandId::$id,
            name: $name,
            arity: $arity,
            flags: flags_of_name($name) $(| flag::$flag)*,
            keys: Keys::$keys,
            group: Group::$group,
            since: $since,
            effect: Effect::$effect $(($detail))?,
            runs_on: RunsOn::$runs_on,
            affinity: Affinity::$affinity,
            key_access: KeyAccess {
                flags: &[$($(key_access::$access)|+),*],
                of_arguments: optional!($($access_of)?),
            },
            tips: &[$(Tip::$tip),*],
            complexity: $complexity,
            syntax: $syntax,
            summary: $summary,
            parser: optional!($($parser)?),
        }),)+];
    };
}

all_commands! { define_rows }
