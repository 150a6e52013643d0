//! From the name of a subcommand to its exit code.

use std::io;
use std::io::{ErrorKind, Write};

use super::{EXIT_ERROR, EXIT_USAGE, Failure, feed, manage, map, work};

/// Runs `marline work`, `map`, `jobs` or `feed` with the arguments after that word, and returns the exit code.
pub fn run(command: &str, args: &[String]) -> i32 {
    let result = match command {
        "work" => work::run(args),
        "map" => map::run(args),
        "feed" => feed::run(args),
        _ => manage::run(args),
    };
    match result {
        Ok(()) => 0,
        Err(Failure::Help(text)) => match io::stdout().write_all(text.as_bytes()) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => EXIT_ERROR,
            _ => 0,
        },
        Err(Failure::Exit(code, reason)) => {
            eprintln!("marline {command}: {reason}");
            if code == EXIT_USAGE {
                eprintln!("Try: marline {command} --help");
            }
            code
        }
    }
}
