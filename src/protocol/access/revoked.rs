//! Revoked tokens of a user: rules `revoke:ID` and `revoke:ID:TIME`.
//!
//! An id is kept until no token with it can be valid any more. `ACL SETUSER` adds this time, so that the users are the
//! same on all nodes; without it, as in a file, an id is kept until it is removed there.

use std::borrow::Cow;

use super::rule::RuleError;

/// Longest time for which a token is valid, in seconds.
pub const LIFETIME_MAX: u64 = 24 * 3600;
/// Longest id of a token.
const ID_CHARS_MAX: usize = 64;
/// Begin of the rule.
pub const REVOKE: &str = "revoke:";

/// Whether a text can be the id of a token.
pub fn is_id(text: &str) -> bool {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    (1..=ID_CHARS_MAX).contains(&text.len()) && text.chars().all(is_valid)
}

/// A rule `revoke:ID` with its time; any other rule as it is. `now`: Unix seconds.
pub fn with_time<'r>(rule: &'r [u8], now: u64) -> Cow<'r, [u8]> {
    match rule.strip_prefix(REVOKE.as_bytes()) {
        Some(id) if !id.contains(&b':') => {
            let time = format!(":{}", now + LIFETIME_MAX);
            Cow::Owned([rule, time.as_bytes()].concat())
        }
        _ => Cow::Borrowed(rule),
    }
}

/// Ids of tokens, each with the Unix time in seconds until which it is kept.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Revoked(Vec<(String, u64)>);

impl Revoked {
    /// Adds an id, and removes those of expired tokens. `rule`: without `revoke:`.
    ///
    /// # Errors
    /// It is malformed.
    pub fn add(&mut self, rule: &str) -> Result<(), RuleError> {
        let (id, time) = match rule.split_once(':') {
            Some((id, time)) => (id, time.parse().map_err(|_| RuleError::Syntax)?),
            None => (rule, u64::MAX),
        };
        if !is_id(id) {
            return Err(RuleError::Syntax);
        }
        if time != u64::MAX {
            let now = time.saturating_sub(LIFETIME_MAX);
            self.0.retain(|(_, time)| *time > now);
        }
        self.0.retain(|(known, _)| known != id);
        self.0.push((id.to_owned(), time));
        Ok(())
    }

    /// Whether a token with this id is revoked.
    pub fn contains(&self, id: &str) -> bool {
        self.0.iter().any(|(known, _)| known == id)
    }

    /// The rules that create it.
    pub fn rules(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(id, time)| match *time {
            u64::MAX => format!("{REVOKE}{id}"),
            time => format!("{REVOKE}{id}:{time}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revoked_tokens_are_forgotten_when_they_have_expired() {
        let mut revoked = Revoked::default();
        revoked.add("forever").unwrap();
        for (id, now, known) in [
            ("one", 1_000, ["forever", "one"].as_slice()),
            ("two", 999 + LIFETIME_MAX, &["forever", "one", "two"]),
            ("three", 1_000 + LIFETIME_MAX, &["forever", "two", "three"]),
        ] {
            let rule = format!("{REVOKE}{id}");
            let rule = with_time(rule.as_bytes(), now).into_owned();
            let rule = String::from_utf8(rule).unwrap();
            revoked.add(&rule[REVOKE.len()..]).unwrap();
            let ids = revoked.0.iter().map(|(id, _)| id.as_str());
            assert_eq!(ids.collect::<Vec<_>>(), known);
        }
        assert!(revoked.contains("forever") && !revoked.contains("one"));
    }

    #[test]
    fn malformed_rules_are_rejected() {
        for rule in ["", "a:b", "a/b", "a:", &"a".repeat(65)] {
            assert_eq!(
                Revoked::default().add(rule),
                Err(RuleError::Syntax),
                "{rule}"
            );
        }
    }
}
