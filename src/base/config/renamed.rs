//! Second names of options: `zone`, and the former names that Redis still accepts. No help text lists them.

use getopts::{Fail, Matches, Options};

/// Options of a node, as flag, variable, line of the file and in CONFIG: second name, name in the table.
const OPTIONS: [(&str, &str); 7] = [
    ("zone", "availability-zone"),
    ("lua-time-limit", "busy-reply-threshold"),
    ("hash-max-ziplist-entries", "hash-max-listpack-entries"),
    ("hash-max-ziplist-value", "hash-max-listpack-value"),
    ("zset-max-ziplist-entries", "zset-max-listpack-entries"),
    ("zset-max-ziplist-value", "zset-max-listpack-value"),
    ("list-max-ziplist-size", "list-max-listpack-size"),
];

/// The current name of an option that was renamed; upper and lower case are equal.
pub fn option(name: &str) -> Option<&'static str> {
    let found = OPTIONS
        .iter()
        .find(|(old, _)| old.eq_ignore_ascii_case(name));
    found.map(|&(_, current)| current)
}

/// Parses a command line that may contain second names. A word is replaced only if the parser takes it for a flag.
///
/// # Errors
/// Those of the parser.
pub fn parse_flags(grammar: &Options, args: &[String]) -> Result<Matches, Fail> {
    let unknown = match grammar.parse(args) {
        Err(Fail::UnrecognizedOption(name)) => name,
        parsed => return parsed,
    };
    let flag = format!("--{unknown}");
    let at = args
        .iter()
        .position(|arg| arg.split('=').next() == Some(&flag));
    let renamed = OPTIONS.iter().find(|(old, _)| *old == unknown);
    let (Some(at), Some(&(old, current))) = (at, renamed) else {
        return Err(Fail::UnrecognizedOption(unknown));
    };
    let mut args = args.to_vec();
    args[at] = args[at].replacen(old, current, 1);
    parse_flags(grammar, &args).map_err(|error| match error {
        Fail::UnrecognizedOption(name) if name == current => Fail::UnrecognizedOption(unknown),
        error => error,
    })
}
