//! The mark of a standby in the catalog of its source: `REPL STANDBY MARK id least next`.
//!
//! Like the [marks of the shards](crate::catalog::standby_mark), it only grows. It covers the function libraries, and
//! is the only mark that earlier services and nodes know.

use crate::catalog::Entries;
use crate::catalog::standby_mark::REVERTED;

/// Precedes the id of a standby in the name of the setting with its mark.
pub const PREFIX: &str = "standby-mark@";

/// The mark of a standby; 0 if there is none.
pub fn get(settings: &Entries, id: &str) -> u64 {
    let text = settings.get(&format!("{PREFIX}{id}"));
    text.and_then(|it| it.parse().ok()).unwrap_or(0)
}

/// Raises a mark of at least `least` to at least `next`.
///
/// # Errors
/// The reply if it is lower, or a number is invalid.
pub fn raise(
    settings: &mut Entries,
    id: &str,
    least: &str,
    next: &str,
) -> Result<(), &'static str> {
    let number = |text: &str| text.parse::<u64>().map_err(|_| "ERR syntax error");
    let mark = get(settings, id);
    if mark < number(least)? {
        return Err(REVERTED);
    }
    settings.insert(format!("{PREFIX}{id}"), mark.max(number(next)?).to_string());
    Ok(())
}
