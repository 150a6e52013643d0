//! Programs that share the work of a cluster. `marline work` offers a program on a machine, `marline map` cuts an input
//! into tasks for it and prints the results, `marline jobs` shows and changes jobs. All of them are clients: tasks are
//! entries of a stream, and no node runs a program. `marline feed` appends lines to a stream, and `marline work` can
//! run a program on them.
//!
//! - [`program`]: runs a program with an input and an output, within limits.
//! - `job`: names, owners and states. `queue`: tasks and jobs as keys of a cluster, and `scripts` that change them.
//!   `replies` reads what the cluster returns.
//! - `input`: the inputs of tasks. `files` and the `blocks` of stdin are cut between lines or CSV records, after
//!   they are decompressed. `directories` decides which files a worker opens. `source` writes the input of a task to
//!   its program.
//! - `results`: the results of a job in the order of its tasks. `keys` stores them as keys.
//! - `feed`: the lines of stdin, of connections, or of a `log_file` with its `rotation` and `copies`. `appender`
//!   stores `lines` exactly once.
//! - `streams`: programs on a stream. `live` runs one for each batch of `entries` while they arrive, `windows` one for
//!   each period of time; both have a `stream_worker`.
//! - `retry`: a client that repeats commands until the cluster has executed them.
//! - `submit` creates jobs and adds their tasks.
//! - `work`, `map`, `manage`: the other commands. `arguments` and `texts`: their options and help.

#![expect(
    clippy::disallowed_methods,
    reason = "these clients run outside the reactor: they block, and read the clock themselves"
)]

mod appender;
mod arguments;
mod blocks;
mod buffering;
mod copies;
mod directories;
mod entries;
mod feed;
mod files;
mod input;
mod job;
mod keys;
mod lines;
mod live;
mod log_file;
mod manage;
mod map;
pub mod program;
mod queue;
mod replies;
mod results;
mod retry;
mod rotation;
mod scripts;
mod series;
mod source;
#[cfg(test)]
mod splitting_tests;
mod stream_worker;
mod streams;
pub mod subcommands;
mod submit;
mod terminal;
mod texts;
mod windows;
mod work;

use std::io;

use crate::client::error::{Cause, Error};

const EXIT_ERROR: i32 = 1;
const EXIT_USAGE: i32 = 2;
/// The cluster cannot be reached.
const EXIT_CONNECT: i32 = 4;
/// Ended by Ctrl-C, as a shell reports it.
const EXIT_INTERRUPTED: i32 = 130;

/// Why a command has ended early.
#[derive(Debug)]
enum Failure {
    /// The help text was requested.
    Help(String),
    /// The exit code, and the reason for the user.
    Exit(i32, String),
}

impl Failure {
    fn usage(reason: impl Into<String>) -> Failure {
        Failure::Exit(EXIT_USAGE, reason.into())
    }

    fn error(reason: impl Into<String>) -> Failure {
        Failure::Exit(EXIT_ERROR, reason.into())
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::error(error.to_string())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match &error {
            Error::Rejected { .. } => Failure::error(error.to_string()),
            Error::NotApplied {
                cause: Cause::ErrorReply(text),
                ..
            } if text.starts_with(b"NOPERM") => Failure::error(error.to_string()),
            _ => Failure::Exit(EXIT_CONNECT, error.to_string()),
        }
    }
}

/// The name of this machine, for names of workers and sources.
fn host_name() -> String {
    let name = nix::unistd::gethostname().unwrap_or_default();
    name.to_string_lossy().into_owned()
}
