//! The command among the arguments of `marline cli`.

use std::time::Duration;

use getopts::Matches;

use crate::wire::number::parse_i64;

/// Commands that may end with the bound `-`, and their number of words then.
const BOUNDS: [(&str, usize); 8] = [
    ("xrange", 4),
    ("xrevrange", 4),
    ("xgroup", 5),
    ("xautoclaim", 6),
    ("zlexcount", 4),
    ("zrangebylex", 4),
    ("zrevrangebylex", 4),
    ("zremrangebylex", 4),
];

/// One command.
#[derive(Debug)]
pub(in crate::tools) struct Once {
    pub(in crate::tools) args: Vec<Vec<u8>>,
    /// stdin is the last argument.
    pub(in crate::tools) stdin_last: bool,
    /// The last argument is `-`, which may be meant as a value or as stdin.
    pub(in crate::tools) has_ambiguous_dash: bool,
    /// Number of runs; `None`: until interrupted.
    pub(in crate::tools) times: Option<u64>,
    /// Time between two runs.
    pub(in crate::tools) interval: Duration,
}

/// The command in the free arguments, of which there is at least one.
pub(super) fn parse(matches: &Matches, interval: Duration) -> Result<Once, String> {
    let args = matches.free.as_slice();
    let ends_with_dash = args.len() > 1 && args[args.len() - 1] == "-" && !ends_with_bound(args);
    let is_escaped = matches.free_trailing_start() == Some(0);
    let stdin_last = matches.opt_present("x");
    if has_password(args) {
        return Err(format!(
            "{}: every user of this machine can read a password on the command line; send the command through stdin: \
             marline cli < FILE",
            args[0]
        ));
    }
    let times = match matches.opt_str("r") {
        None => Some(1),
        Some(text) => match parse_i64(text.as_bytes()) {
            Some(-1) => None,
            Some(times) if times > 0 => Some(times.unsigned_abs()),
            _ => return Err(format!("-r: '{text}' is not a positive number or -1")),
        },
    };
    Ok(Once {
        args: args.iter().map(|arg| arg.as_bytes().to_vec()).collect(),
        stdin_last,
        has_ambiguous_dash: ends_with_dash && !is_escaped && !stdin_last,
        times,
        interval,
    })
}

fn is(args: &[String], at: usize, word: &str) -> bool {
    args.get(at).is_some_and(|it| it.eq_ignore_ascii_case(word))
}

/// Whether the last word of a command is the bound of a range.
fn ends_with_bound(args: &[String]) -> bool {
    let is_listed = (BOUNDS.iter()).any(|&(name, len)| is(args, 0, name) && args.len() == len);
    is_listed && (!is(args, 0, "xgroup") || is(args, 1, "setid"))
}

/// Whether a command contains a password.
fn has_password(args: &[String]) -> bool {
    match () {
        () if is(args, 0, "auth") => args.len() > 1,
        () if is(args, 0, "acl") && is(args, 1, "setuser") => {
            args.iter().any(|rule| rule.starts_with(['>', '<']))
        }
        () => is(args, 0, "hello") && (1..args.len()).any(|at| is(args, at, "auth")),
    }
}
