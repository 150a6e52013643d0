//! Names that earlier releases or Redis used for options and fields. They keep working, but no help text lists them.

use getopts::{Fail, Matches, Options};

/// Options of a node, as flag, variable, line of the file and in CONFIG: old name, current name.
pub const OPTIONS: [(&str, &str); 8] = [
    ("zone", "availability-zone"),
    ("seal-keys", "encryption-keys"),
    ("lua-time-limit", "busy-reply-threshold"),
    ("hash-max-ziplist-entries", "hash-max-listpack-entries"),
    ("hash-max-ziplist-value", "hash-max-listpack-value"),
    ("zset-max-ziplist-entries", "zset-max-listpack-entries"),
    ("zset-max-ziplist-value", "zset-max-listpack-value"),
    ("list-max-ziplist-size", "list-max-listpack-size"),
];

/// Flags of the tools: old name, current name.
const FLAGS: [(&str, &str); 1] = [("pass-file", "password-file")];

/// Fields of INFO, CLUSTER INFO and KEY STATUS: old name, current name.
#[rustfmt::skip]
const FIELDS: [(&str, &str); 11] = [
    ("marline_commands_passed_on", "marline_commands_forwarded"),
    ("marline_early_writes_lost", "marline_leader_acked_writes_lost"),
    ("marline_saved_bytes_last", "marline_snapshot_last_bytes"),
    ("marline_saved_keys_last", "marline_snapshot_last_keys"),
    ("marline_saved_ms_last", "marline_snapshot_last_ms"),
    ("marline_saving_shards", "marline_snapshot_queue"),
    ("marline_turn_us_last", "marline_loop_turn_us_last"),
    ("marline_turn_us_max", "marline_loop_turn_us_max"),
    ("marline_turns", "marline_loop_turns"),
    ("marline_writes_under_way", "marline_pending_commands"),
    ("unsealed", "unencrypted"),
];

/// The current name of an option that was renamed; upper and lower case are equal.
pub fn option(name: &str) -> Option<&'static str> {
    let found = OPTIONS
        .iter()
        .find(|(old, _)| old.eq_ignore_ascii_case(name));
    found.map(|&(_, current)| current)
}

/// All names under which a reply contains the field `name`, the current one first.
pub fn field_names(name: &str) -> impl Iterator<Item = &str> {
    let renamed = FIELDS.iter().filter(move |(_, current)| *current == name);
    std::iter::once(name).chain(renamed.map(|&(old, _)| old))
}

/// Parses a command line that may contain old flags. A word is replaced only if the parser takes it for a flag, so
/// `marline cli set k --pass-file` stores what was typed.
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
    let renamed = OPTIONS
        .iter()
        .chain(&FLAGS)
        .find(|(old, _)| *old == unknown);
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
