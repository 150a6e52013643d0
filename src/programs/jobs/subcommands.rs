//! From the name of a subcommand to its exit code.

use std::io;
use std::io::{ErrorKind, Write};

use crate::tools::output::print_error_line;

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
            print_error_line(format!("marline {command}: {reason}").as_bytes());
            if code == EXIT_USAGE {
                print_error_line(format!("Try: marline {command} --help").as_bytes());
            }
            code
        }
    }
}
