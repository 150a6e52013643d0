//! `marline cli`: sends commands to a node.
//!
//! - `once`: one command from the arguments, with an exit code for scripts.
//! - `script`: the lines of stdin, pipelined and in order.
//! - `pipe`: stdin sent unchanged at full speed; replies are counted.
//! - `escapes`: finds `\u` in a line, which is not sent then.
//! - `scan`: lists the keys.
//! - `shell`, `hints`, `history`, `state`: the interactive shell.
//! - `sql`: queries of several lines, and their results as tables.
//! - `cluster`: the state of a cluster as a table.

pub(super) mod cluster;
mod escapes;
mod framing;
mod hints;
mod history;
pub(super) mod once;
pub(super) mod pipe;
pub(super) mod scan;
pub(super) mod script;
pub(super) mod shell;
mod sql;
mod state;
