//! The command-line tools, one folder each.
//!
//! Tools that connect to a node:
//!
//! - `cli`: sends commands.
//! - `import`: writes the keys of a dump, a backup, a data directory or a running server into a node or cluster.
//! - [`load`]: stores the rows of a CSV or JSON file as documents or hashes.
//! - `export`: writes keys into an RDB file, or keeps another server up to date.
//! - `standby`: keeps a second cluster up to date without end, or promotes it.
//! - [`backup`]: fetches a backup of a node or cluster into a file, or verifies one.
//! - `unflush`: brings back the keys that a flush has deleted.
//! - `keys`: rotates the encryption keys of a cluster, and creates those of backups.
//! - `leave`: removes a node from its cluster.
//! - `spread`: distributes the keys with a prefix over all nodes, or gathers them.
//! - `doctor`: what is open, weak or about to fail on a node.
//!
//! Tools that need no running node:
//!
//! - [`check`]: verifies a data directory.
//! - [`restore`]: creates a data directory from a backup, or from an earlier state of another one.
//! - [`history`]: lists the commands that have deleted keys.
//! - [`recover`]: continues a cluster that has lost its majority with one node.
//! - [`demo`]: starts three nodes and kills one, or grows one node to six.
//! - [`tls`], [`token`]: create the certificates of a cluster, and tokens for clients.
//!
//! What they share:
//!
//! - [`subcommands`]: runs one of them; `failure`: why it ends early.
//! - `options`: command line, environment and help texts, and the table of all options.
//! - [`client_options`]: the same options for other commands of the binary, which use the client library.
//! - `connection`: connects, authenticates, sends commands and receives replies.
//! - `transfer`: reads, writes and compares the keys of servers.
//! - `prompt`: asks for a password.
//! - `members`: queries the members of a cluster.
//! - [`output`]: replies, errors and progress as text. [`files`]: temporary files, and files that are replaced.
//! - `streams`: stdin and stdout in place of files. `compression`: compressed input.
//! - [`offline`]: keyrings and verdicts, for the tools that read files.
//!
//! The tools speak RESP and work with any Redis; only `--json` and `HELP` require Marline. Deliberately different from
//! redis-cli: no secrets on the command line, an error reply does not exit with 0, and nil differs from an empty
//! string.

#![expect(
    clippy::disallowed_methods,
    reason = "the tools run outside the reactor: they block, and read the clock themselves"
)]

pub mod backup;
pub mod check;
mod cli;
pub mod client_options;
mod command_line;
pub(crate) mod compression;
mod connection;
pub mod demo;
mod doctor;
mod export;
mod failure;
pub mod files;
pub mod history;
mod import;
mod keys;
mod leave;
pub mod load;
mod members;
pub mod offline;
pub(crate) mod options;
pub mod output;
mod prompt;
pub mod recover;
pub(crate) mod resp;
pub mod restore;
mod spread;
mod standby;
mod streams;
pub mod subcommands;
pub mod tls;
pub mod token;
mod transfer;
mod unflush;

use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::directory::opening::kernel_entropy;
use crate::wire::quote::{Unbalanced, split_command};

const EXIT_OK: i32 = 0;
/// An error reply, or a failure that is not listed below.
const EXIT_ERROR: i32 = 1;
const EXIT_USAGE: i32 = 2;
/// The reply was nil.
const EXIT_NIL: i32 = 3;
/// The tool could not connect, or lost the connection.
const EXIT_CONNECT: i32 = 4;

/// A command-line tool, by its first argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tool {
    /// `marline cli`: sends commands.
    Cli,
    /// `marline import`: imports a Redis dump, a backup or a data directory.
    Import,
    /// `marline export`: writes an RDB file, or keeps another server up to date.
    Export,
    /// `marline backup`: fetches a backup.
    Backup,
    /// `marline unflush`: undoes a `FLUSHALL` or `FLUSHDB`.
    Unflush,
    /// `marline keys`: rotates and creates encryption keys.
    Keys,
    /// `marline leave`: removes a node from its cluster.
    Leave,
    /// `marline spread`: distributes the keys with a prefix over all nodes.
    Spread,
    /// `marline gather`: brings them back into one shard.
    Gather,
    /// `marline doctor`: reports what is open, weak or about to fail on a node.
    Doctor,
    /// `marline standby`: keeps a second cluster up to date, or promotes it.
    Standby,
}

impl fmt::Display for Tool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Tool::Cli => "cli",
            Tool::Import => "import",
            Tool::Export => "export",
            Tool::Backup => "backup",
            Tool::Unflush => "unflush",
            Tool::Keys => "keys",
            Tool::Leave => "leave",
            Tool::Spread => "spread",
            Tool::Gather => "gather",
            Tool::Standby => "standby",
            Tool::Doctor => "doctor",
        })
    }
}

/// Splits a line into arguments, with Redis's quoting.
fn split_args(line: &[u8]) -> Result<Vec<Vec<u8>>, Unbalanced> {
    let (mut text, mut ranges) = (Vec::new(), Vec::new());
    split_command(line, &mut text, &mut ranges)?;
    let args = ranges.into_iter().map(|range| text[range].to_vec());
    Ok(args.collect())
}

/// Returns a flag that Ctrl-C sets. If the handler cannot be installed, Ctrl-C ends the process as usual.
fn interrupt_flag() -> Arc<AtomicBool> {
    let flag = Arc::new(AtomicBool::new(false));
    let _ = signal_hook::flag::register(signal_hook::consts::SIGINT, Arc::clone(&flag));
    flag
}

/// Lets SIGTERM and SIGHUP set `flag` instead of ending the process.
fn set_on_termination(flag: &Arc<AtomicBool>) {
    for signal in files::termination_signals() {
        let _ = signal_hook::flag::register(signal, Arc::clone(flag));
    }
}

/// Time since the Unix epoch.
pub(crate) fn unix_time() -> Duration {
    let time = SystemTime::now().duration_since(UNIX_EPOCH);
    time.unwrap_or_default()
}

/// Milliseconds since the Unix epoch.
fn unix_ms() -> i64 {
    i64::try_from(unix_time().as_millis()).unwrap_or(i64::MAX)
}

/// Locks a mutex, even if a thread has panicked while it held the lock.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns `count` random bytes of the kernel as hexadecimal digits.
fn random_hex(count: usize) -> String {
    let mut bytes = vec![0; count];
    kernel_entropy()(&mut bytes);
    base16ct::lower::encode_string(&bytes)
}

/// The exit code of a tool that has copied everything, or not.
fn exit_code(is_complete: bool) -> i32 {
    if is_complete { EXIT_OK } else { EXIT_ERROR }
}
