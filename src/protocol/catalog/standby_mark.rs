//! The number that a source stores for each standby. It only grows, so a lower one shows that the disks were reverted.

use super::Entries;

/// Precedes the id of a standby in the name of the setting with its mark.
pub const PREFIX: &str = "standby-mark@";
/// The error if the mark is lower than expected.
pub const REVERTED: &str = "ERR this cluster is older than its standby";

/// The mark of a standby; 0 if there is none.
pub fn get(settings: &Entries, id: &str) -> u64 {
    let text = settings.get(&format!("{PREFIX}{id}"));
    text.and_then(|it| it.parse().ok()).unwrap_or(0)
}

/// Raises a mark of at least `expected` to at least `next`.
///
/// # Errors
/// The reply if it is lower, or a number is invalid.
pub fn raise(
    settings: &mut Entries,
    id: &str,
    expected: &str,
    next: &str,
) -> Result<(), &'static str> {
    let number = |text: &str| text.parse::<u64>().map_err(|_| "ERR syntax error");
    let mark = get(settings, id);
    if mark < number(expected)? {
        return Err(REVERTED);
    }
    settings.insert(format!("{PREFIX}{id}"), mark.max(number(next)?).to_string());
    Ok(())
}
