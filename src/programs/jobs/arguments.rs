//! The command lines of `marline work`, `map` and `jobs`.

use getopts::Matches;

use super::Failure;
use super::job::check_name;
use crate::client::builder::Builder;
use crate::config::table::parse_bytes;
use crate::tools::client_options;
use crate::tools::options::values;

/// The help of a command.
pub(super) struct Help {
    /// What stands before the options.
    pub(super) usage: &'static str,
    /// Name, placeholder of the value (empty for a flag), and text of each option that other commands do not have.
    pub(super) options: &'static [(&'static str, &'static str, &'static str)],
    /// What stands after the options.
    pub(super) notes: &'static str,
}

/// Parses the arguments.
pub(super) fn parse(args: &[String], help: &Help) -> Result<Matches, Failure> {
    let mut grammar = client_options::grammar();
    for (name, value, text) in help.options {
        match value.is_empty() {
            true => grammar.optflag("", name, text),
            false => grammar.optmulti("", name, text, value),
        };
    }
    let matches = grammar
        .parse(args)
        .map_err(|error| Failure::usage(error.to_string()))?;
    match matches.opt_present("help") {
        true => Err(Failure::Help(grammar.usage(help.usage) + help.notes)),
        false => Ok(matches),
    }
}

/// The configuration of the connection.
pub(super) fn client(matches: &Matches) -> Result<Builder, Failure> {
    client_options::client(matches).map_err(Failure::usage)
}

/// The name of a program.
pub(super) fn name(name: &str) -> Result<String, Failure> {
    check_name(name)
        .map(|()| name.to_owned())
        .map_err(Failure::usage)
}

/// The value of an option that is a number.
pub(super) fn number(matches: &Matches, option: &str) -> Result<Option<u64>, Failure> {
    values::parsed(matches, option, "a number", |text| text.parse().ok()).map_err(Failure::usage)
}

/// The value of an option that is a number of bytes, at least 1.
pub(super) fn size(matches: &Matches, option: &str) -> Result<Option<u64>, Failure> {
    let size = |text: &str| parse_bytes(text).filter(|bytes| *bytes > 0);
    values::parsed(matches, option, "a size such as 64mb", size).map_err(Failure::usage)
}
