//! Commands: from the arguments of a request to a parsed command, and on to the bytes in the log.
//!
//! ```text
//! arguments ─ resolve ─▶ CommandSpec ─ parse::data ─▶ Command ─▶ Op ─ encode ─▶ log
//! ```
//!
//! - `string`, `bitmap`, `list`, `set`, `sorted_set`, `geo`, `hash`, `stream`, `hyperloglog`, `generic`: the data
//!   commands. Each file has the rows of its commands, its operations and the parsers. A new data command is a row, a
//!   parser and possibly an operation in one of them, and its effect in the store.
//! - [`modules`]: the data types that Redis has as modules. A new type is one of these.
//! - `connection`, `server`, `scripting`, `cluster`: the rows of all other commands.
//! - [`id`], [`spec`], [`rows`], [`table`]: the command table made of these rows, the single source of truth.
//! - [`effect`], [`key_access`], [`tip`]: the facts that each row states.
//! - [`resolve`]: the name in a request -> its spec, or the error.
//! - [`data`]: data commands, made of operations; [`parse`]: arguments -> data commands.
//! - [`sort`]: the arguments of SORT; [`migrate`]: those of MIGRATE.
//! - [`redaction`]: arguments without passwords.
//! - [`op`]: operations on one key, made of the tables of operations.
//! - [`encode`]: operations as bytes for the log and as text, made of the fields in [`binary`] and [`field`].
//! - `field_expiry`, `stream_groups`: parsers of the commands on the expiry of hash fields, and on consumer groups.
//! - [`conditional`], [`increment`]: writes that the leader reduces to plain ones, such as SET IFEQ and INCREX.
//! - [`float`]: the floating point of INCRBYFLOAT; [`geohash`]: positions as scores.
//! - [`glob`]: the patterns of KEYS, SCAN, PSUBSCRIBE and CONFIG GET.
//!
//! Tables are macros that pass their rows on to the next one, and the last one generates code from all of them. So a
//! data type has its tables in its own file.
//!
//! *Parse, don't validate*: an [`op::Op`] is well formed, its times are absolute, its numbers are in range. Whatever
//! depends on stored data (overflow, existence) is checked by the store.

/// Calls a macro with the rows of all commands, in the order of the command table.
macro_rules! all_commands {
    ($generate:ident) => {
        string_commands! {
            [] bitmap_commands list_commands set_commands sorted_set_commands geo_commands hash_commands
            stream_commands hyperloglog_commands generic_commands
            connection_commands server_commands scripting_commands cluster_commands module_commands $generate
        }
    };
}

/// Calls a macro with the tables of all operations: those that read, those that write.
macro_rules! all_operations {
    ($generate:ident) => {
        string_operations! {
            [] [] bitmap_operations list_operations set_operations sorted_set_operations geo_operations
            hash_operations stream_operations hyperloglog_operations collection_operations generic_operations
            $generate
        }
    };
}

#[macro_use]
mod string;
#[macro_use]
mod bitmap;
#[macro_use]
mod list;
#[macro_use]
mod set;
#[macro_use]
mod sorted_set;
#[macro_use]
mod geo;
#[macro_use]
mod hash;
#[macro_use]
mod stream;
#[macro_use]
mod hyperloglog;
#[macro_use]
mod collection;
#[macro_use]
mod generic;
#[macro_use]
mod connection;
#[macro_use]
mod server;
#[macro_use]
mod scripting;
#[macro_use]
mod cluster;
#[macro_use]
pub mod modules;

pub mod binary;
mod bitfield_log;
pub mod codec;
pub mod combine;
pub mod conditional;
pub mod data;
pub mod effect;
pub mod encode;
pub mod field;
mod field_expiry;
pub mod float;
pub mod geohash;
pub mod glob;
pub mod id;
pub mod increment;
pub mod key_access;
pub mod layout;
pub mod loan;
pub mod migrate;
pub mod multiplex;
pub mod notification;
pub mod op;
pub mod operands;
pub mod parse;
pub mod ranges;
pub mod redaction;
pub mod rehearsal;
pub mod remote;
pub mod resolve;
pub mod route;
pub mod rows;
pub mod session;
pub mod sort;
pub mod spec;
mod stream_groups;
pub mod stream_id;
mod stream_log;
pub mod stream_options;
pub mod strings;
pub mod table;
pub mod tip;
