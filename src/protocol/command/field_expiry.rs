//! Parsers of the commands that set or return the expiry of hash fields.
//!
//! Errors and their order are those of Redis 8.

use super::conditional::Condition;
use super::data::{ArgumentError, Call, Parsed};
use super::op::{Action, ExpireCondition, GetExExpiry, SetExpiry, TtlForm};
use super::operands::FieldCondition;
use super::parse::{SYNTAX, as_c_string, integer, invalid_expire, is, wrong_arity};
use super::string::only_if;
use super::strings::{FieldPairs, Fields, Strings};
use crate::wire::number::parse_i64;
use crate::wire::request::Args;

/// The latest time at which a field can expire in Redis, in Unix milliseconds.
const EXPIRE_AT_MS_MAX: u64 = (1 << 46) - 1;
/// The options of HSETEX and HGETEX that set a time, with its unit, and whether it is absolute.
const TIME_OPTIONS: [(&str, u64, bool); 4] = [
    ("EX", 1000, false),
    ("PX", 1, false),
    ("EXAT", 1000, true),
    ("PXAT", 1, true),
];

fn unknown_argument(word: &[u8]) -> ArgumentError {
    [b"ERR unknown argument: ", as_c_string(word)]
        .concat()
        .into()
}

/// The time of the store at which a field expires; `base_ms` is that of the moment from which `text` counts.
fn expire_at(
    call: Call<'_>,
    text: &[u8],
    unit_ms: u64,
    base_ms: u64,
) -> Result<u64, ArgumentError> {
    const NEGATIVE: ArgumentError = ArgumentError::new("ERR invalid expire time, must be >= 0");
    let count = u64::try_from(integer(text)?).map_err(|_| NEGATIVE)?;
    let left_ms = EXPIRE_AT_MS_MAX.saturating_sub(base_ms);
    let after_ms = count.checked_mul(unit_ms).filter(|&ms| ms <= left_ms);
    let at_ms = after_ms.map(|ms| base_ms + ms);
    at_ms.ok_or_else(|| invalid_expire(call.name))
}

/// A number of fields: at least 1, and as an `int` in C.
fn count_of(text: &[u8], error: &'static str) -> Result<usize, ArgumentError> {
    let count = parse_i64(text).and_then(|count| i32::try_from(count).ok());
    let count = count.filter(|&count| count > 0);
    count
        .and_then(|count| usize::try_from(count).ok())
        .ok_or(ArgumentError::new(error))
}

/// `FIELDS number field [field ...]` from the third argument on, without anything else.
fn only_fields(args: Args<'_>) -> Result<Fields<'_>, ArgumentError> {
    const MISSING: &str = "ERR Mandatory argument FIELDS is missing or not at the right position";
    const COUNT: &str = "ERR Number of fields must be a positive integer";
    const MISMATCH: &str = "ERR The `numfields` parameter must match the number of arguments";
    if !is(args.at(2), "FIELDS") {
        return Err(ArgumentError::new(MISSING));
    }
    let count = parse_i64(args.at(3)).filter(|&count| count > 0);
    let count = count.ok_or(ArgumentError::new(COUNT))?;
    let fields = args.skip(4);
    match usize::try_from(count) == Ok(fields.len()) {
        true => Ok(Fields(fields.into())),
        false => Err(ArgumentError::new(MISMATCH)),
    }
}

fn set_expiry(call: Call<'_>, unit_ms: u64, base_ms: u64) -> Parsed<'_> {
    const REPEATED: &str = "ERR FIELDS keyword specified multiple times";
    const TOO_FEW: &str = "ERR FIELDS requires at least numfields and one field argument";
    const COUNT: &str = "ERR Parameter `numFields` should be greater than 0";
    let args = call.args;
    let at_ms = expire_at(call, args.at(2), unit_ms, base_ms)?;
    let (mut fields, mut conditions, mut at) = (None, Vec::new(), 3);
    while let Some(word) = args.get(at) {
        at += 1;
        let condition = match () {
            () if is(word, "NX") => ExpireCondition::Absent,
            () if is(word, "XX") => ExpireCondition::Present,
            () if is(word, "GT") => ExpireCondition::Later,
            () if is(word, "LT") => ExpireCondition::Earlier,
            () if !is(word, "FIELDS") => return Err(unknown_argument(word)),
            () if fields.is_some() => return Err(ArgumentError::new(REPEATED)),
            () if at + 1 >= args.len() => return Err(ArgumentError::new(TOO_FEW)),
            () => {
                let count = count_of(args.at(at), COUNT)?;
                fields = Some(take(args, at + 1, count)?);
                at += 1 + count;
                continue;
            }
        };
        if !conditions.contains(&condition) {
            conditions.push(condition);
        }
    }
    let fields = fields.map(Fields).ok_or(MISSING_FIELDS)?;
    match conditions[..] {
        [] | [_] => call.one(Action::HExpire {
            at_ms,
            condition: conditions.pop(),
            fields,
        }),
        _ => Err(ArgumentError::new("ERR Multiple condition flags specified")),
    }
}

const MISSING_FIELDS: ArgumentError = ArgumentError::new("ERR missing FIELDS argument");

/// `count` arguments from position `at` on.
fn take(args: Args<'_>, at: usize, count: usize) -> Result<Strings<'_>, ArgumentError> {
    match args.len() - at.min(args.len()) < count {
        true => Err(ArgumentError::new("ERR wrong number of arguments")),
        false => Ok(args.skip(at).take(count).into()),
    }
}

pub(super) fn expire(call: Call<'_>) -> Parsed<'_> {
    set_expiry(call, 1000, call.time.at_ms)
}

pub(super) fn pexpire(call: Call<'_>) -> Parsed<'_> {
    set_expiry(call, 1, call.time.at_ms)
}

pub(super) fn expire_at_seconds(call: Call<'_>) -> Parsed<'_> {
    set_expiry(call, 1000, call.time.ahead_ms)
}

pub(super) fn expire_at_ms(call: Call<'_>) -> Parsed<'_> {
    set_expiry(call, 1, call.time.ahead_ms)
}

fn time_left(call: Call<'_>, form: TtlForm) -> Parsed<'_> {
    let fields = only_fields(call.args)?.0;
    call.one(Action::HTtl { form, fields })
}

pub(super) fn ttl(call: Call<'_>) -> Parsed<'_> {
    time_left(call, TtlForm::Seconds)
}

pub(super) fn pttl(call: Call<'_>) -> Parsed<'_> {
    time_left(call, TtlForm::Milliseconds)
}

pub(super) fn expire_time(call: Call<'_>) -> Parsed<'_> {
    let ahead_ms = call.time.ahead_ms;
    time_left(call, TtlForm::UnixSeconds { ahead_ms })
}

pub(super) fn pexpire_time(call: Call<'_>) -> Parsed<'_> {
    let ahead_ms = call.time.ahead_ms;
    time_left(call, TtlForm::UnixMilliseconds { ahead_ms })
}

pub(super) fn persist(call: Call<'_>) -> Parsed<'_> {
    let fields = only_fields(call.args)?;
    call.one(Action::HPersist { fields })
}

pub(super) fn get_del(call: Call<'_>) -> Parsed<'_> {
    let fields = only_fields(call.args)?;
    call.one(Action::HGetDel { fields })
}

/// The arguments of HGETEX and HSETEX.
struct Options<'a> {
    /// What follows FIELDS and the number.
    fields: Strings<'a>,
    time: Option<u64>,
    /// PERSIST of HGETEX, KEEPTTL of HSETEX.
    is_flagged: bool,
    condition: FieldCondition,
    /// NX or XX: whether the key must exist.
    must_exist: Option<bool>,
}

/// `flag`: the option that excludes a time; `width`: how many arguments each field has.
fn options<'a>(call: Call<'a>, flag: &str, width: usize) -> Result<Options<'a>, ArgumentError> {
    const REPEATED: &str = "ERR FIELDS keyword specified multiple times";
    const BOTH: &str = "ERR Only one of FXX or FNX arguments can be specified";
    let args = call.args;
    let (mut fields, mut time, mut is_flagged) = (None, None, false);
    let (mut condition, mut must_exist) = (FieldCondition::Any, None);
    let mut at = 2;
    while let Some(word) = args.get(at) {
        at += 1;
        let has_name = |condition: &FieldCondition| width == 2 && is(word, condition.name());
        let conditions = [FieldCondition::NoneExists, FieldCondition::AllExist];
        let new_condition = conditions.into_iter().find(has_name);
        let time_option = TIME_OPTIONS.iter().find(|(name, ..)| is(word, name));
        if is(word, "FIELDS") {
            if fields.is_some() {
                return Err(ArgumentError::new(REPEATED));
            }
            let count = args.get(at).ok_or_else(|| wrong_arity(call.name))?;
            let count = width * count_of(count, "ERR invalid number of fields")?;
            fields = Some(take(args, at + 1, count)?);
            at += 1 + count;
        } else if time_option.is_some() || is(word, flag) {
            if time.is_some() || is_flagged {
                let text = format!(
                    "ERR Only one of EX, PX, EXAT, PXAT or {flag} arguments can be specified"
                );
                return Err(text.into_bytes().into());
            }
            let Some(&(_, unit_ms, is_absolute)) = time_option else {
                is_flagged = true;
                continue;
            };
            let text = args
                .get(at)
                .ok_or(ArgumentError::new("ERR missing expire time"))?;
            let base_ms = match is_absolute {
                true => call.time.ahead_ms,
                false => call.time.at_ms,
            };
            time = Some(expire_at(call, text, unit_ms, base_ms)?);
            at += 1;
        } else if let Some(new_condition) = new_condition {
            if condition != FieldCondition::Any {
                return Err(ArgumentError::new(BOTH));
            }
            condition = new_condition;
        } else if width == 2 && (is(word, "NX") || is(word, "XX")) {
            if must_exist.replace(is(word, "XX")).is_some() {
                return Err(SYNTAX);
            }
        } else {
            return Err(unknown_argument(word));
        }
    }
    Ok(Options {
        fields: fields.ok_or(MISSING_FIELDS)?,
        time,
        is_flagged,
        condition,
        must_exist,
    })
}

pub(super) fn get_ex(call: Call<'_>) -> Parsed<'_> {
    let options = options(call, "PERSIST", 1)?;
    call.one(Action::HGetEx {
        expiry: match options.time {
            Some(at_ms) => GetExExpiry::At(at_ms),
            None if options.is_flagged => GetExExpiry::Clear,
            None => GetExExpiry::Keep,
        },
        fields: Fields(options.fields),
    })
}

pub(super) fn set_ex(call: Call<'_>) -> Parsed<'_> {
    let options = options(call, "KEEPTTL", 2)?;
    let action = Action::HSetEx {
        condition: options.condition,
        expiry: match options.time {
            Some(at_ms) => SetExpiry::At(at_ms),
            None if options.is_flagged => SetExpiry::Keep,
            None => SetExpiry::Clear,
        },
        pairs: FieldPairs(options.fields),
    };
    match options.must_exist {
        Some(must) => only_if(call, Condition::Exists(must), None, action),
        None => call.one(action),
    }
}
