//! From a tool and its arguments to its exit code.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::os::unix::ffi::OsStrExt;

use crate::config::environment;

use super::cli::{cluster, once, pipe, scan, script, shell};
use super::import::{followers, importer, migrate};
use super::options::{Mode, Parsed};
use super::output::{only_report, print, print_error};
use super::{
    EXIT_ERROR, EXIT_OK, EXIT_USAGE, Tool, backup, doctor, export, keys, leave, options, spread,
    standby, unflush,
};

/// Runs a tool with the arguments after its name, and returns the exit code.
pub fn run(tool: Tool, args: &[String]) -> i32 {
    run_parsed(tool, options::parse(tool, args, environment::variable))
}

/// Runs `marline cli`, the words of whose command may be any bytes.
pub fn run_cli(raw: &[OsString]) -> i32 {
    let args: Vec<String> = raw.iter().map(|it| it.to_string_lossy().into()).collect();
    let parsed = options::parse(Tool::Cli, &args, environment::variable).and_then(|mut parsed| {
        let mut others = raw;
        if let Parsed::Run(options) = &mut parsed
            && let Mode::Once(once) = &mut options.mode
        {
            let words;
            (others, words) = raw.split_at(raw.len() - once.args.len());
            once.args = words.iter().map(|word| word.as_bytes().to_vec()).collect();
        }
        as_text(others).map(|_| parsed)
    });
    run_parsed(Tool::Cli, parsed)
}

/// The arguments of a command as text.
///
/// # Errors
/// One is not UTF-8.
pub fn as_text(raw: &[OsString]) -> Result<Vec<String>, String> {
    let text = |arg: &OsString| {
        let error = || {
            format!(
                "the argument '{}' is not UTF-8",
                arg.as_bytes().escape_ascii()
            )
        };
        arg.to_str().map(str::to_owned).ok_or_else(error)
    };
    raw.iter().map(text).collect()
}

fn run_parsed(tool: Tool, parsed: Result<Parsed, String>) -> i32 {
    let options = match parsed {
        Ok(Parsed::Run(options)) => options,
        Ok(Parsed::Help(text)) => {
            return print(text.as_bytes()).map_or(EXIT_ERROR, |()| EXIT_OK);
        }
        Err(reason) => {
            print_error(tool, &format!("{reason}\nTry: marline {tool} --help"));
            return match tool {
                Tool::Doctor => doctor::EXIT_UNKNOWN,
                _ => EXIT_USAGE,
            };
        }
    };
    let is_listing = match &options.mode {
        Mode::Unflush(request) => request.only_lists,
        mode => matches!(mode, Mode::Prefixes),
    };
    if !matches!(tool, Tool::Cli | Tool::Doctor) && !is_listing {
        only_report();
    }
    let result = match &options.mode {
        Mode::Once(once) => once::run(&options, once),
        Mode::Pipe => pipe::run(&options),
        Mode::Scan(keys) => scan::run(&options, keys),
        Mode::Import(import, copying) => importer::run(&options, import, *copying),
        Mode::Migrate(migration, copying) => migrate::run(&options, migration, *copying),
        Mode::FinishImport => followers::finish(&options),
        Mode::Export(export, copying) => export::run(&options, export, *copying),
        Mode::Standby(request) => standby::run(&options, request),
        Mode::Backup(backups) => backup::schedule::run(&options, backups),
        Mode::Unflush(request) => unflush::run(&options, request),
        Mode::RotateKeys => keys::rotate(&options),
        Mode::AddKey(path) => keys::add(path),
        Mode::Cluster(cluster) => cluster::run(&options, cluster),
        Mode::Leave(wait) => leave::run(&options, *wait),
        Mode::Move(request) => spread::follow::run(&options, tool, request),
        Mode::Prefixes => spread::advice::run(&options),
        Mode::Doctor => doctor::run(&options),
        Mode::Session if io::stdin().is_terminal() => shell::run(&options),
        Mode::Session => script::run(&options),
    };
    result.unwrap_or_else(|failure| match (tool, failure.report(tool, &options)) {
        (Tool::Doctor, _) => doctor::EXIT_UNKNOWN,
        (_, code) => code,
    })
}
