//! Writes that depend on the value of their key: SET IFEQ and its relatives, DELEX, DELIFEQ, HSETEX with NX or XX, and
//! SET with a time in the past.
//!
//! The leader decides the condition, and logs the plain operation if it is met.

use twox_hash::XxHash3_64;

use super::op::Action;

/// Length of a digest in hexadecimal digits.
const DIGEST_BYTES: usize = 16;

/// An operation that is executed only if a condition is met.
#[derive(Debug, Clone)]
pub struct Conditional<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The condition.
    pub condition: Condition<'a>,
    /// The error if the key has another type than the condition needs.
    pub wrong_type: Option<&'static str>,
    /// The operation.
    pub action: Action<'a>,
}

/// What must be true of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition<'a> {
    /// Nothing.
    Always,
    /// Whether it exists.
    Exists(bool),
    /// Whether it is a string that equals a value, or has a digest.
    Matches {
        /// The value or the digest.
        text: &'a [u8],
        /// Whether `text` is a digest.
        is_digest: bool,
        /// Whether it must match, or must not.
        is_wanted: bool,
    },
}

impl<'a> Condition<'a> {
    /// `IFEQ`, `IFNE`, `IFDEQ` or `IFDNE` with its argument.
    pub fn named(word: &[u8], text: &'a [u8]) -> Option<Condition<'a>> {
        let nth = ["IFEQ", "IFNE", "IFDEQ", "IFDNE"]
            .iter()
            .position(|name| word.eq_ignore_ascii_case(name.as_bytes()))?;
        Some(Condition::Matches {
            text,
            is_digest: nth >= 2,
            is_wanted: nth % 2 == 0,
        })
    }

    /// Whether a key with this value meets it; `None`: the key does not exist.
    ///
    /// # Errors
    /// A digest has another length.
    pub fn is_met(self, value: Option<&[u8]>) -> Result<bool, &'static str> {
        let (text, is_digest, is_wanted) = match self {
            Condition::Always => return Ok(true),
            Condition::Exists(is_wanted) => return Ok(value.is_some() == is_wanted),
            Condition::Matches {
                text,
                is_digest,
                is_wanted,
            } => (text, is_digest, is_wanted),
        };
        let matches = match value {
            None => false,
            Some(value) if !is_digest => value == text,
            Some(value) if text.len() == DIGEST_BYTES => {
                text.eq_ignore_ascii_case(digest(value).as_bytes())
            }
            Some(_) => return Err("ERR must be exactly 16 hexadecimal characters"),
        };
        Ok(matches == is_wanted)
    }
}

/// The reply of DIGEST: the XXH3 hash of a value.
pub fn digest(value: &[u8]) -> String {
    format!("{:0DIGEST_BYTES$x}", XxHash3_64::oneshot(value))
}
