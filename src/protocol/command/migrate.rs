//! The arguments of MIGRATE.

use std::ops::Range;

use crate::wire::request::Args;

/// The position of the first option.
pub(super) const OPTIONS_AT: usize = 6;

/// A transfer of keys to another server.
#[derive(Debug, Clone)]
pub struct Migrate<'a> {
    /// `host:port` of the target.
    pub target: String,
    /// The keys.
    pub keys: Args<'a>,
    /// The database in the target.
    pub db: i64,
    /// The longest time without progress, in milliseconds.
    pub timeout_ms: u64,
    /// COPY: whether the keys remain here.
    pub is_copy: bool,
    /// REPLACE: whether keys of the target are overwritten.
    pub replace: bool,
    /// The arguments of AUTH for the target; empty without a login.
    pub login: Args<'a>,
}

/// The number of arguments of an option, other than the keys of KEYS.
pub(super) fn operands(option: &[u8]) -> usize {
    let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
    usize::from(is("AUTH")) + 2 * usize::from(is("AUTH2"))
}

/// The positions of the keys: those after KEYS, or else the third argument.
pub(super) fn key_positions(args: Args<'_>) -> Range<usize> {
    let mut at = OPTIONS_AT;
    while let Some(word) = args.get(at) {
        if word.eq_ignore_ascii_case(b"KEYS") {
            return at + 1..args.len();
        }
        at += 1 + operands(word);
    }
    3..args.len().min(4)
}
