//! The `marline` binary. The first argument selects the command:
//!
//! ```text
//! marline [node] [options]     runs a node
//! marline cli [options] …      sends commands to a node
//! marline load FILE …          stores the rows of a CSV or JSON file as keys
//! marline backup [options] …   fetches a backup of a node or cluster, or verifies one
//! marline import [options] …   imports a backup, a data directory or a Redis dump
//! marline export [options] …   writes an RDB file, or keeps another server up to date
//! marline standby [options] …  keeps a second cluster up to date, or promotes it
//! marline restore FILE …       creates a data directory from a backup
//! marline history DIR          lists the commands that have deleted keys
//! marline unflush [options] …  undoes a FLUSHALL or FLUSHDB
//! marline keys rotate|add …    rotates or creates encryption keys
//! marline recover DIR          continues a cluster without a majority with one node
//! marline leave [options] …    removes a node from its cluster
//! marline spread [PREFIX]      distributes keys over all nodes; marline gather PREFIX reverses that
//! marline check [options] …    verifies a data directory
//! marline balance --nodes …    one address for a cluster
//! marline feed KEY             appends lines to a stream
//! marline demo                 shows three nodes, of which one fails
//! marline tls init DIR …       creates certificates
//! marline doctor [options] …   reports what is open, weak or about to fail on a node
//! marline work NAME -- …       offers a program for the tasks of jobs
//! marline map NAME …           runs an offered program for each part of an input
//! marline jobs …               shows and changes jobs
//! marline manual [SHELL]       prints the manual page, or completions
//! marline token [options]      creates a token with which clients authenticate
//! marline help [COMMAND]       prints the usage; marline version: the version and the commit
//! ```

use std::ffi::OsString;
use std::process::exit;

use cap::Cap;
use marline::balance;
use marline::config::environment;
use marline::jobs;
use marline::machine::allocator::{self, Allocator};
use marline::process::log_output;
use marline::process::manual;
use marline::process::{self, EXIT_FAILURE, EXIT_USAGE};
use marline::tools::output::print_error_line;
use marline::tools::{self, Tool};

/// Counts the bytes that are allocated.
#[global_allocator]
static ALLOCATOR: Cap<Allocator> = Cap::new(Allocator {}, usize::MAX);

fn main() {
    allocator::register(&ALLOCATOR);
    marline::release::set_commit(env!("SOURCE_COMMIT"));
    #[cfg(debug_assertions)]
    if let Ok(list) = std::env::var("BUGGIFY")
        && let Err(item) = marline::testing::buggify::set_listed(&list)
    {
        process::fail(
            EXIT_USAGE,
            format!("BUGGIFY: {item} is not of the form Size=number"),
        );
    }
    let raw = arguments();
    if let Some((first, rest)) = raw.split_first()
        && first == "cli"
    {
        check_variables();
        exit(tools::subcommands::run_cli(rest));
    }
    let args = tools::subcommands::as_text(&raw);
    let args = args.unwrap_or_else(|error| process::fail(EXIT_USAGE, error));
    let (command, rest) = match args.split_first() {
        Some((first, rest)) if !first.starts_with('-') => (first.as_str(), rest),
        _ => ("node", args.as_slice()),
    };
    // The programs that a worker starts keep the settings of the machine.
    if command != "work" {
        process::spare_address_space();
        allocator::refuse_huge_pages();
    }
    if command != "node" {
        check_variables();
        marline::testing::failpoint::set_exit(|reason, _| process::fail(EXIT_FAILURE, reason));
    }
    exit(match command {
        "node" => process::run(rest),
        "import" => tools::subcommands::run(Tool::Import, rest),
        "export" => tools::subcommands::run(Tool::Export, rest),
        "backup" if rest.iter().any(|arg| arg == "--verify") => tools::backup::verify::run(rest),
        "backup" => tools::subcommands::run(Tool::Backup, rest),
        "standby" => tools::subcommands::run(Tool::Standby, rest),
        "unflush" => tools::subcommands::run(Tool::Unflush, rest),
        "keys" => tools::subcommands::run(Tool::Keys, rest),
        "load" => tools::load::run(rest),
        "history" => tools::history::run(rest),
        "leave" => tools::subcommands::run(Tool::Leave, rest),
        "spread" => tools::subcommands::run(Tool::Spread, rest),
        "gather" => tools::subcommands::run(Tool::Gather, rest),
        "doctor" => tools::subcommands::run(Tool::Doctor, rest),
        "restore" => tools::restore::run(rest),
        "recover" => tools::recover::run(rest),
        "check" => tools::check::run(rest),
        "balance" => {
            let format = std::env::var("MARLINE_LOG_FORMAT").unwrap_or_default();
            log_output::start(format == log_output::JSON);
            balance::process::run(rest)
        }
        "work" | "map" | "jobs" | "feed" => {
            log_output::start(false);
            let code = jobs::subcommands::run(command, rest);
            log_output::flush();
            code
        }
        "demo" => tools::demo::run(rest),
        "tls" => tools::tls::run(rest),
        "manual" => manual::run(rest),
        "token" => tools::token::run(rest),
        unknown => {
            let words: Vec<String> = args.iter().map(|word| for_shell(word)).collect();
            let line = words.join(" ");
            let error = format!(
                "unknown command '{unknown}'\nTry: marline cli {line}\nto send it to a node, or marline --help"
            );
            process::fail(EXIT_USAGE, error)
        }
    })
}

/// The arguments of the process. `help [COMMAND]` and `version` stand for their flags.
fn arguments() -> Vec<OsString> {
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    match args.first().and_then(|first| first.to_str()) {
        Some("help") => args
            .get(1)
            .cloned()
            .into_iter()
            .chain(["--help".into()])
            .collect(),
        Some("version") => vec!["--version".into()],
        _ => args,
    }
}

/// Ends a tool or the balancer if it would ignore a variable for TLS or the password, and warns of other misspelt ones.
fn check_variables() {
    let checked = environment::check_for_tools();
    for warning in checked.unwrap_or_else(|error| process::fail(EXIT_USAGE, error)) {
        print_error_line(format!("marline: {warning}").as_bytes());
    }
}

/// An argument as it is typed in a shell.
fn for_shell(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:,=@%+".contains(c);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', "'\\''")),
    }
}
