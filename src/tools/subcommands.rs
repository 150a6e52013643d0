//! From a tool and its arguments to its exit code.

use std::io;
use std::io::IsTerminal;

use crate::config::environment;

use super::cli::{cluster, once, pipe, scan, script, shell};
use super::import::{importer, migrate};
use super::options::{Mode, Parsed};
use super::output::{print, print_error};
use super::{EXIT_ERROR, EXIT_OK, EXIT_USAGE, Tool, backup, doctor, export, leave, options};

/// Runs a tool with the arguments after its name, and returns the exit code.
pub fn run(tool: Tool, args: &[String]) -> i32 {
    let options = match options::parse(tool, args, environment::variable) {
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
    let result = match &options.mode {
        Mode::Once(once) => once::run(&options, once),
        Mode::Pipe => pipe::run(&options),
        Mode::Scan(keys) => scan::run(&options, keys),
        Mode::Import(import, copying) => importer::run(&options, import, *copying),
        Mode::Migrate(migration, copying) => migrate::run(&options, migration, *copying),
        Mode::Export(export, copying) => export::run(&options, export, *copying),
        Mode::Backup(file) => backup::fetch::run(&options, file),
        Mode::Cluster(cluster) => cluster::run(&options, cluster),
        Mode::Leave(wait) => leave::run(&options, *wait),
        Mode::Doctor => doctor::run(&options),
        Mode::Session if io::stdin().is_terminal() => shell::run(&options),
        Mode::Session => script::run(&options),
    };
    result.unwrap_or_else(|failure| match (tool, failure.report(tool, &options)) {
        (Tool::Doctor, _) => doctor::EXIT_UNKNOWN,
        (_, code) => code,
    })
}
