//! Arguments -> data commands, by the parser that the command table names.
//!
//! The parsers stand beside the tables of their commands: [`string`](super::string), [`bitmap`](super::bitmap),
//! [`generic`](super::generic). Here is what they share.
//!
//! Errors have Redis's texts and are checked in Redis's order, as far as they do not depend on stored data. Expiries
//! become times of the store here, relative and absolute ones, based on the time that the caller gives.

use super::data::{ArgumentError, Call, Parsed, Time};
use super::float;
use super::spec::{CommandSpec, Keys};
use crate::config;
use crate::wire::number;
use crate::wire::request::Args;

/// Redis's error for an argument that is no hash slot.
pub const INVALID_SLOT: &str = "ERR Invalid or out of range slot";
/// Redis's error for arguments that do not follow the syntax of the command.
pub const SYNTAX: ArgumentError = ArgumentError::new("ERR syntax error");
/// Redis's error for an argument that must be an integer.
pub const NOT_INTEGER: ArgumentError =
    ArgumentError::new("ERR value is not an integer or out of range");
/// Redis's error for an argument that must be a number.
pub const NOT_A_FLOAT: ArgumentError = ArgumentError::new("ERR value is not a valid float");
const PATTERN_TOO_LONG: ArgumentError = ArgumentError::new("ERR pattern is longer than 1024 bytes");
const _: () = assert!(config::PATTERN_BYTES_MAX == 1_024);
const KEY_TOO_LONG: ArgumentError = ArgumentError::new("ERR key is longer than 65536 bytes");
const _: () = assert!(config::KEY_BYTES_MAX == 65_536);

/// Parses the arguments of a data command, whose number fits its arity; `None` if `spec` is no data command.
/// `time` is the time of the command, `db` the database of its client. Rejects keys that are too long, of any command.
#[inline]
pub fn data<'a>(spec: &CommandSpec, args: Args<'a>, time: Time, db: u8) -> Option<Parsed<'a>> {
    let too_long = |position: usize| args.at(position).len() > config::KEY_BYTES_MAX;
    let any_too_long = match spec.keys {
        Keys::ONE => too_long(1),
        keys => keys.positions(args).any(too_long),
    };
    if any_too_long {
        return Some(Err(KEY_TOO_LONG));
    }
    let call = Call {
        name: spec.name,
        args,
        key: args.at(spec.keys.first.unsigned_abs().into()),
        time,
        db,
    };
    spec.parser.map(|parse| parse(call))
}

/// An integer argument.
///
/// # Errors
/// [`NOT_INTEGER`].
pub fn integer(text: &[u8]) -> Result<i64, ArgumentError> {
    number::parse_i64(text).ok_or(NOT_INTEGER)
}

/// A score, as Redis reads it with `strtod`: not NaN, and infinite only if the text is.
pub fn double(text: &[u8]) -> Option<f64> {
    decimal(text).or_else(|| float::hexadecimal(text))
}

/// As [`double`], without hexadecimal numbers. The log has only such scores.
#[inline]
pub fn decimal(text: &[u8]) -> Option<f64> {
    if let Some(integer) = number::parse_i64(text) {
        return Some(integer as f64);
    }
    let text = std::str::from_utf8(text).ok()?;
    let value: f64 = text.parse().ok()?;
    let is_named = || text.trim_start_matches(['+', '-']).starts_with(['i', 'I']);
    (value.is_finite() || value.is_infinite() && is_named()).then_some(value)
}

/// Redis's error for a wrong number of arguments.
pub(super) fn wrong_arity(name: &str) -> ArgumentError {
    format!("ERR wrong number of arguments for '{name}' command")
        .into_bytes()
        .into()
}

/// A cursor of SCAN and the like, as C reads it.
pub(super) fn cursor(text: &[u8]) -> Result<u64, ArgumentError> {
    let text = std::str::from_utf8(text).unwrap_or("x");
    match text {
        "" => Ok(0),
        text => text
            .parse()
            .map_err(|_| ArgumentError::new("ERR invalid cursor")),
    }
}

/// A pattern of KEYS or SCAN.
///
/// # Errors
/// It is longer than `config::PATTERN_BYTES_MAX`.
pub fn pattern(text: &[u8]) -> Result<&[u8], ArgumentError> {
    match text.len() > config::PATTERN_BYTES_MAX {
        true => Err(PATTERN_TOO_LONG),
        false => Ok(text),
    }
}

/// Whether `word` is `keyword`, in upper or lower case.
#[inline]
pub fn is(word: &[u8], keyword: &str) -> bool {
    word.eq_ignore_ascii_case(keyword.as_bytes())
}

/// The part of a client's bytes that Redis repeats in an error: they are C strings there, which end at a NUL.
pub fn as_c_string(bytes: &[u8]) -> &[u8] {
    &bytes[..memchr::memchr(0, bytes).unwrap_or(bytes.len())]
}

/// Redis's error for a time to live that is not positive or too large.
pub(super) fn invalid_expire(name: &str) -> ArgumentError {
    format!("ERR invalid expire time in '{name}' command")
        .into_bytes()
        .into()
}

/// The number of a database.
///
/// # Errors
/// There is no such database.
pub(super) fn database(number: i64) -> Result<u8, ArgumentError> {
    let db = u8::try_from(number)
        .ok()
        .filter(|&db| db < config::DATABASES);
    db.ok_or(ArgumentError::new(NO_SUCH_DATABASE))
}

/// The error of a command that names a database which does not exist.
pub const NO_SUCH_DATABASE: &str = "ERR DB index is out of range";

/// Whether a command names a database that exists only with a higher value of the option `databases` than `count`.
#[inline]
pub fn exceeds_databases(spec: &CommandSpec, args: Args<'_>, count: u8) -> bool {
    count != config::DATABASES && names_database_from(spec, args, count)
}

/// Whether a command names a database from the number `count` on.
#[cold]
fn names_database_from(spec: &CommandSpec, args: Args<'_>, count: u8) -> bool {
    let first = match spec.name {
        "select" | "swapdb" => 1,
        "move" => 2,
        "copy" => 3,
        _ => return false,
    };
    args.skip(first)
        .iter()
        .any(|word| integer(word).and_then(database).is_ok_and(|db| db >= count))
}

/// The database that SELECT selects.
///
/// # Errors
/// There is no such database.
pub fn selected(args: Args<'_>) -> Result<u8, ArgumentError> {
    database(integer(args.at(1))?)
}

#[cfg(test)]
mod tests {
    use crate::command::data::Time;
    use crate::command::rows::ROWS;
    use crate::command::spec::flag;
    use crate::wire::request::OwnedArgs;

    #[test]
    fn commands_that_only_read_are_never_parsed_as_writes() {
        let readers = ROWS.iter().filter(|spec| spec.is(flag::READONLY));
        for spec in readers {
            let mut args = OwnedArgs::default();
            for len in 1..10 {
                args.push(b"1");
                if let Some(Ok(command)) = (len >= usize::from(spec.arity.unsigned_abs()))
                    .then(|| super::data(spec, args.args(), Time::default(), 0))
                    .flatten()
                {
                    assert!(!command.is_write(), "{} with {len} words", spec.name);
                }
            }
        }
    }
}
