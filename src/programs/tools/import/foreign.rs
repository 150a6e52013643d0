//! The writes of recent Redis and Valkey that Marline lacks. Their keys are [copied](super::repair) instead.
//!
//! If a copy has a type that Marline lacks too, the import names that key and fails. So it does after a command that is
//! not listed here.

use crate::wire::request::Args;

/// The commands as a master sends them, whose first argument is their only key.
const WITH_ONE_KEY: [&str; 7] = [
    "saddex",
    "spexpireat",
    "spersist",
    "phset",
    "phmset",
    "phdel",
    "phpathdel",
];
/// Those whose first two arguments are their keys.
const WITH_TWO_KEYS: [&str; 5] = ["lmovem", "blmovem", "zmove", "bzmove", "zmovemember"];

/// The keys of such a command; `None` for other commands.
pub(super) fn keys(args: Args<'_>) -> Option<Args<'_>> {
    let is_named = |name: &&str| args.at(0).eq_ignore_ascii_case(name.as_bytes());
    let count = match (
        WITH_ONE_KEY.iter().any(is_named),
        WITH_TWO_KEYS.iter().any(is_named),
    ) {
        (true, _) => 1,
        (_, true) => 2,
        _ => return None,
    };
    Some(args.skip(1).take(count))
}

/// Whether the target would reject a command for its name, or for an option of Valkey's `MOVE`.
pub(super) fn is_foreign(args: Args<'_>) -> bool {
    let is_replacing_move = args.at(0).eq_ignore_ascii_case(b"move") && args.len() > 3;
    is_replacing_move || keys(args).is_some()
}
