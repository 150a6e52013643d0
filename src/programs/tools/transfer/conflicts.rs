//! Finds the keys and function libraries that an import would overwrite with other values.

use std::fmt::Display;

use super::link::Link;
use super::reader::{self, Name, Origin, Stored};
use super::verify::{EXPIRY_MARGIN_MS, difference};
use crate::tools::failure::Failure;
use crate::tools::unix_ms;
use crate::wire::rdb::value::Value;

/// By how much an import postpones each expiry while it follows its source. Twice this time is beyond the latest expiry
/// that a hash field can have.
pub(in crate::tools) const DELAY_MS: i64 = 1 << 45;

const ADVICE: &str = "--overwrite replaces such values, and --no-overwrite keeps them";

/// The failure for something that a server has in another form, such as `the table "sales" with another definition`.
pub(in crate::tools) fn failure(server: &dyn Display, what: &str) -> Failure {
    Failure::error(format!("{server} has {what}: {ADVICE}"))
}

/// Whether an import has failed for a conflict, which an option settles.
pub(in crate::tools) fn is_conflict(failure: &Failure) -> bool {
    matches!(failure, Failure::Exit(_, message) if message.contains(ADVICE))
}

/// Fails if the target has one of these keys with another value or expiry. Returns for each whether the target has it.
/// `postpones`: whether the import will write them with a postponed expiry, which is then equal to the exact one.
pub(in crate::tools) fn check_keys(
    target: &mut Link<'_>,
    keys: &[(Name, Stored)],
    postpones: bool,
) -> Result<Vec<bool>, Failure> {
    let names = Vec::from_iter(keys.iter().map(|(name, _)| name.clone()));
    let server = target.target().to_string();
    let mut exists = Vec::new();
    let expected = keys.iter().map(|(_, stored)| Some(stored));
    let mut compare = |_: &[Name], values: Vec<Option<Stored>>| {
        for found in values {
            let ((db, key), expected) = &keys[exists.len()];
            exists.push(found.is_some());
            if found.is_some_and(|it| !is_same([expected.clone(), it], postpones)) {
                let key = key.escape_ascii();
                let what =
                    format!("the key \"{key}\" in database {db} with another value or expiry");
                return Err(failure(&server, &what));
            }
        }
        Ok(())
    };
    reader::read_to_compare(Origin::Payloads, target, &names, expected, &mut compare)?;
    Ok(exists)
}

/// Fails if the target has a library with the name of this one, and other code.
pub(in crate::tools) fn check_library(target: &mut Link<'_>, code: &[u8]) -> Result<(), Failure> {
    let name = library_name(code);
    let is_other = |found: &Vec<u8>| library_name(found) == name && found != code;
    if !reader::libraries(target)?.iter().any(is_other) {
        return Ok(());
    }
    let name = name.unwrap_or_default().escape_ascii();
    let what = format!("the function library \"{name}\" with other code");
    Err(failure(target.target(), &what))
}

/// The name in a first line such as `#!lua name=sessions`.
fn library_name(code: &[u8]) -> Option<&[u8]> {
    let first_line = code.split(|&byte| byte == b'\n').next()?;
    let mut words = first_line.split(u8::is_ascii_whitespace);
    words.find_map(|word| {
        let (option, name) = word.split_at_checked(b"name=".len())?;
        let unquoted = match name {
            [b'"' | b'\'', inner @ .., _] => inner,
            _ => name,
        };
        option.eq_ignore_ascii_case(b"name=").then_some(unquoted)
    })
}

fn is_same(both: [Stored; 2], postpones: bool) -> bool {
    let [expected, found] = both.map(|it| comparable(it, postpones));
    let tolerance_ms = EXPIRY_MARGIN_MS.unsigned_abs();
    // The target has the key, so it counts even if one of the times has passed.
    let now_ms = 0;
    difference(Some(&expected), Some(&found), now_ms, tolerance_ms, false).is_none()
}

/// A key without the delay of its expiry, and in which the fields that are about to expire have expired.
fn comparable(mut stored: Stored, postpones: bool) -> Stored {
    let exact = |at_ms: i64| match postpones && (DELAY_MS..2 * DELAY_MS).contains(&at_ms) {
        true => at_ms - DELAY_MS,
        false => at_ms,
    };
    stored.expires_ms = stored.expires_ms.map(|at_ms| exact(at_ms).max(1));
    if let Value::ExpiringHash(_, times) = &mut stored.value {
        let soon_ms = unix_ms() + EXPIRY_MARGIN_MS;
        for at_ms in times.iter_mut().flatten() {
            let exact_ms = exact(at_ms.cast_signed());
            *at_ms = if exact_ms > soon_ms {
                exact_ms.cast_unsigned()
            } else {
                0
            };
        }
    }
    stored
}
