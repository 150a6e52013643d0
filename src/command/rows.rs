//! The command table: one row for each command, subcommands named `container|name`.
//!
//! ```text
//! Id(parser) "name" arity [flags] keys group "since"
//!     "syntax"
//!     "summary",
//! ```
//!
//! The rows stand in `string.rs`, `bitmap.rs` and `generic.rs`, beside the parsers that they name, and in `server.rs`
//! for commands that have none. [`CommandId`] is generated from the same rows.
//!
//! Arity, flags, key positions and versions are those of Redis, which clients read through `COMMAND`; syntax and
//! summary are shown by `HELP`.

use super::id::CommandId;
use super::spec::{CommandSpec, Group, Keys, flag};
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

macro_rules! parser {
    () => {
        None
    };
    ($parser:path) => {
        Some($parser)
    };
}

macro_rules! define_rows {
    ([$($id:ident $(($parser:path))? $name:literal $arity:literal [$($flag:ident)*] $keys:ident $group:ident
        $since:literal $syntax:literal $summary:literal,)+]) => {
        /// One row for every [`CommandId`], in its order.
        pub static ROWS: [CommandSpec; [$(CommandId::$id),+].len()] = [$(CommandSpec {
            id: CommandId::$id,
            name: $name,
            arity: $arity,
            flags: flags_of_name($name) $(| flag::$flag)*,
            keys: Keys::$keys,
            group: Group::$group,
            since: $since,
            syntax: $syntax,
            summary: $summary,
            parser: parser!($($parser)?),
        },)+];
    };
}

all_commands! { define_rows }
