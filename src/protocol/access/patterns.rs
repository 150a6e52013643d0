//! The keys that a selector allows: patterns, and whether keys that match may be read or written.
//!
//! Most patterns are a prefix and a star (`app:*`). These are found by binary search, beginning with the one of the
//! last key, so that a command does not take longer with a hundred of them. The others are compared one after the
//! other.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::command::glob::Glob;

use super::rule::RuleError;

/// Reading.
pub const READ: u8 = 1;
/// Writing.
pub const WRITE: u8 = 1 << 1;

/// A pattern as it was given.
#[derive(Debug, Clone, PartialEq, Eq)]
struct KeyPattern {
    pattern: Box<str>,
    /// [`READ`], [`WRITE`].
    access: u8,
}

impl KeyPattern {
    fn text(&self) -> String {
        let prefix = match self.access {
            READ => "%R",
            WRITE => "%W",
            // `~*` would be the rule that removes all patterns.
            _ if *self.pattern == *"*" => "%RW",
            _ => "",
        };
        format!("{prefix}~{}", self.pattern)
    }
}

/// A position that only saves time.
#[derive(Debug, Default)]
struct Last(AtomicUsize);

impl Clone for Last {
    fn clone(&self) -> Last {
        Last::default()
    }
}

/// Patterns of which one has to match.
#[derive(Debug, Clone, Default)]
struct Patterns {
    /// What precedes the star, in order. None begins with another one, so only the last one that is not greater than a
    /// key can be a prefix of it.
    prefixes: Vec<Box<str>>,
    /// The prefix of the last key that was allowed.
    last: Last,
    others: Vec<Box<str>>,
}

impl Patterns {
    fn add(&mut self, pattern: &str) {
        let prefix = pattern.strip_suffix('*');
        let Some(prefix) = prefix.filter(|text| !text.contains(['*', '?', '[', '\\'])) else {
            if !self.others.iter().any(|known| **known == *pattern) {
                self.others.push(pattern.into());
            }
            return;
        };
        let at = self.prefixes.partition_point(|known| **known <= *prefix);
        if at > 0 && prefix.starts_with(&*self.prefixes[at - 1]) {
            return;
        }
        let covered = self.prefixes[at..]
            .iter()
            .take_while(|known| known.starts_with(prefix));
        let end = at + covered.count();
        self.prefixes.splice(at..end, [prefix.into()]);
    }

    fn matches(&self, key: &[u8]) -> bool {
        let begins = |at: usize| {
            let prefix = self.prefixes.get(at);
            prefix.is_some_and(|prefix| key.starts_with(prefix.as_bytes()))
        };
        if begins(self.last.0.load(Ordering::Relaxed)) {
            return true;
        }
        let after = self
            .prefixes
            .partition_point(|prefix| prefix.as_bytes() <= key);
        let at = after.wrapping_sub(1);
        if begins(at) {
            self.last.0.store(at, Ordering::Relaxed);
            return true;
        }
        let mut others = self.others.iter();
        others.any(|pattern| Glob::new(pattern.as_bytes()).matches(key))
    }
}

/// See the module.
#[derive(Debug, Clone, Default)]
pub struct KeyPatterns {
    given: Vec<KeyPattern>,
    /// By the access that a command needs: none, [`READ`], [`WRITE`], both.
    by_access: [Patterns; 4],
}

/// The rest follows from what was given.
impl PartialEq for KeyPatterns {
    fn eq(&self, other: &KeyPatterns) -> bool {
        self.given == other.given
    }
}

impl Eq for KeyPatterns {}

impl KeyPatterns {
    /// Adds a pattern, or more access to the keys of a known one.
    ///
    /// # Errors
    /// It contains a blank: rules are stored as words.
    pub fn add(&mut self, pattern: &str, access: u8) -> Result<(), RuleError> {
        if pattern.contains(char::is_whitespace) {
            return Err(RuleError::Syntax);
        }
        let known = self
            .given
            .iter_mut()
            .find(|known| *known.pattern == *pattern);
        let access = match known {
            Some(known) => {
                known.access |= access;
                known.access
            }
            None => {
                let pattern = pattern.into();
                self.given.push(KeyPattern { pattern, access });
                access
            }
        };
        for (needed, patterns) in (0..).zip(&mut self.by_access) {
            if access & needed == needed {
                patterns.add(pattern);
            }
        }
        Ok(())
    }

    /// Whether a command that needs this access may use a key.
    pub fn allow(&self, key: &[u8], needed: u8) -> bool {
        self.by_access[usize::from(needed)].matches(key)
    }

    /// The prefixes of which all keys have some access.
    pub fn prefixes(&self, access: u8) -> impl Iterator<Item = &[u8]> {
        self.by_access[usize::from(access)]
            .prefixes
            .iter()
            .map(|it| it.as_bytes())
    }

    /// Whether all keys may be read.
    pub fn allow_reading_all(&self) -> bool {
        let mut given = self.given.iter();
        given.any(|it| *it.pattern == *"*" && it.access & READ != 0)
    }

    /// The rules.
    pub fn text(&self) -> String {
        let texts = self.given.iter().map(KeyPattern::text);
        texts.collect::<Vec<_>>().join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_allow_the_same_keys_as_their_patterns() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut word = |most: usize| -> String {
            let letters = (0..random.usize(0..=most)).map(|_| random.choice(['a', 'b', 'ü']));
            letters.flatten().collect()
        };
        for _ in 0..2_000 {
            let mut keys = KeyPatterns::default();
            let patterns: Vec<(String, u8)> = (0..5)
                .map(|number| (format!("{}*", word(3)), 1 + number % 3))
                .collect();
            for (pattern, access) in &patterns {
                keys.add(pattern, *access).unwrap();
            }
            let key = word(5);
            for needed in [0, READ, WRITE, READ | WRITE] {
                let expected = patterns.iter().any(|(pattern, _)| {
                    // Access adds up for equal patterns.
                    let same = patterns.iter().filter(|(other, _)| other == pattern);
                    let access = same.fold(0, |all, (_, access)| all | access);
                    access & needed == needed
                        && Glob::new(pattern.as_bytes()).matches(key.as_bytes())
                });
                assert_eq!(
                    keys.allow(key.as_bytes(), needed),
                    expected,
                    "{key} {needed} {patterns:?}"
                );
            }
        }
    }
}
