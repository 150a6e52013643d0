//! Strings: commands, operations and parsers.

use super::conditional::{Condition, Conditional};
use super::data::{ArgumentError, Call, Command, LcsAnswer, Many, Parsed, WithoutKey};
use super::increment::{Amount, Increment};
use super::op::{Action, GetExExpiry, Set, SetAnswer, SetCondition, SetExpiry};
use super::parse::{SYNTAX, integer, invalid_expire, is, wrong_arity};
use crate::wire::number;
use crate::wire::request::Args;

macro_rules! string_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Get(string::get) "get" 2 [READONLY FAST] ONE String "1.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(1)"
            "key"
            "Returns the value of a key, or nil.",
        Set(string::set) "set" -3 [WRITE DENYOOM] ONE String "1.0.0"
            {Write Leader Movable [RW ACCESS UPDATE](key_access::of_set) []} "O(1)"
            "key value [NX|XX|IFEQ value|IFNE value|IFDEQ digest|IFDNE digest] [GET] \
             [EX seconds|PX milliseconds|EXAT unix-seconds|PXAT unix-milliseconds|KEEPTTL]"
            "Sets the value of a key; NX, XX and IFEQ make it conditional, GET returns the old value.",
        Setnx(string::set_nx) "setnx" 3 [WRITE DENYOOM FAST] ONE String "1.0.0"
            {Write Leader Movable [OW INSERT] []} "O(1)"
            "key value"
            "Sets the value of a key unless it exists; returns 1 or 0.",
        Setex(string::set_ex) "setex" 4 [WRITE DENYOOM] ONE String "2.0.0"
            {Write Leader Movable [OW UPDATE] []} "O(1)"
            "key seconds value"
            "Sets the value of a key, which expires after some seconds.",
        Psetex(string::pset_ex) "psetex" 4 [WRITE DENYOOM] ONE String "2.6.0"
            {Write Leader Movable [OW UPDATE] []} "O(1)"
            "key milliseconds value"
            "Sets the value of a key, which expires after some milliseconds.",
        Getset(string::get_set) "getset" 3 [WRITE DENYOOM FAST] ONE String "1.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(1)"
            "key value"
            "Sets the value of a key and returns the old one.",
        Getdel(string::get_del) "getdel" 2 [WRITE FAST] ONE String "6.2.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(1)"
            "key"
            "Returns the value of a key and deletes the key.",
        Delex(string::del_ex) "delex" -2 [WRITE FAST] ONE String "8.4.0"
            {Write Leader Movable [RW DELETE](key_access::of_delex) []}
            "O(1); with IFDEQ or IFDNE, O(N) where N is the length of the value"
            "key [IFEQ value|IFNE value|IFDEQ digest|IFDNE digest]"
            "Deletes a key if its value or digest meets a condition; returns 1 or 0.",
        Delifeq(string::del_if_equal) "delifeq" 3 [WRITE FAST] ONE String "9.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(1)"
            "key value"
            "Deletes a key if it has this value; returns 1 or 0.",
        Digest(string::digest) "digest" 2 [READONLY FAST] ONE String "8.4.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the length of the value"
            "key"
            "Returns the XXH3 hash of a value, for IFDEQ and IFDNE.",
        Getex(string::get_ex) "getex" -2 [WRITE FAST] ONE String "6.2.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(1)"
            "key [EX seconds|PX milliseconds|EXAT unix-seconds|PXAT unix-milliseconds|PERSIST]"
            "Returns the value of a key and changes its expiry.",
        Mget(string::mget) "mget" -2 [READONLY FAST] ALL String "1.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the number of keys"
            "key [key ...]"
            "Returns the values of several keys, nil for absent ones.",
        Mset(string::mset) "mset" -3 [WRITE DENYOOM] PAIRS String "1.0.1"
            {Write Leader Movable [OW UPDATE] []} "O(N) where N is the number of keys"
            "key value [key value ...]"
            "Sets the values of several keys atomically.",
        Msetnx(string::mset_nx) "msetnx" -3 [WRITE DENYOOM] PAIRS String "1.0.1"
            {Write Leader Movable [OW INSERT] []} "O(N) where N is the number of keys"
            "key value [key value ...]"
            "As MSET, but only if none of the keys exists.",
        Msetex(string::mset_ex) "msetex" -4 [WRITE DENYOOM] COUNTED_PAIRS String "8.4.0"
            {Write Leader Movable [OW UPDATE] []} "O(N) where N is the number of keys"
            "numkeys key value [key value ...] [NX|XX] [EX seconds|PX milliseconds|EXAT unix-seconds|PXAT unix-milliseconds|KEEPTTL]"
            "Sets the values and the expiry of several keys atomically; returns 1 or 0.",
        Append(string::append) "append" 3 [WRITE DENYOOM FAST] ONE String "2.0.0"
            {Write Leader Movable [RW INSERT] []} "O(N) amortized where N is the number of bytes added"
            "key value"
            "Appends bytes to the value of a key; returns the new length.",
        Strlen(string::strlen) "strlen" 2 [READONLY FAST] ONE String "2.2.0"
            {Read Leader Movable [RO] []} "O(1)"
            "key"
            "Returns the length of a value in bytes.",
        Setrange(string::set_range) "setrange" 4 [WRITE DENYOOM] ONE String "2.2.0"
            {Write Leader Movable [RW UPDATE] []} "O(N) where N is the number of bytes written or added"
            "key offset value"
            "Overwrites part of a value, padding with zero bytes; returns the new length.",
        Getrange(string::get_range) "getrange" 4 [READONLY] ONE String "2.4.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the length of the returned string"
            "key start end"
            "Returns part of a value; negative positions count from its end.",
        Substr(string::get_range) "substr" 4 [READONLY] ONE String "1.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the length of the returned string"
            "key start end"
            "The old name of GETRANGE.",
        Incr(string::incr) "incr" 2 [WRITE DENYOOM FAST] ONE String "1.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(1)"
            "key"
            "Adds one to an integer; returns the new value.",
        Decr(string::decr) "decr" 2 [WRITE DENYOOM FAST] ONE String "1.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(1)"
            "key"
            "Subtracts one from an integer; returns the new value.",
        Incrby(string::incr_by) "incrby" 3 [WRITE DENYOOM FAST] ONE String "1.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(1)"
            "key increment"
            "Adds to an integer; returns the new value.",
        Decrby(string::decr_by) "decrby" 3 [WRITE DENYOOM FAST] ONE String "1.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(1)"
            "key decrement"
            "Subtracts from an integer; returns the new value.",
        Incrbyfloat(string::incr_by_float) "incrbyfloat" 3 [WRITE DENYOOM FAST] ONE String "2.6.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(1)"
            "key increment"
            "Adds to a floating-point number; returns the new value.",
        Increx(string::incr_ex) "increx" -2 [WRITE DENYOOM FAST] ONE String "8.8.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(1)"
            "key [BYINT increment|BYFLOAT increment] [LBOUND number] [UBOUND number] [SATURATE] \
             [EX seconds|PX milliseconds|EXAT unix-seconds|PXAT unix-milliseconds|PERSIST] [ENX]"
            "Adds to a number within bounds and sets its expiry; returns the new value and what was added.",
        Lcs(string::lcs) "lcs" -3 [READONLY] TWO String "7.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N*M) where N and M are the lengths of the strings"
            "key1 key2 [LEN] [IDX] [MINMATCHLEN len] [WITHMATCHLEN]"
            "Returns the longest common subsequence of two values.",
        Cas(string::cas) "cas" 4 [WRITE DENYOOM FAST] ONE String "7.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(1)"
            "key expected new"
            "Marline's own: replaces the value if it equals expected; returns 1, 0, or nil without the key.",
    ] $($rest)* } };
}

macro_rules! string_operations {
    ([$($reads:tt)*] [$($writes:tt)*] $next:ident $($rest:ident)*) => { $next! {
        [$($reads)*
            /// The value, or nil.
            String Get,
            /// As `Get`, but nil if the value is no string (MGET).
            Any GetIfString,
            /// Length of the value in bytes, 0 without the key.
            String Strlen,
            /// The hash of the value, or nil.
            String Digest,
            /// The bytes `start..=end`; negative positions count from the end. An empty string if there are none.
            String GetRange { start: i64, end: i64 },
        ]
        [$($writes)*
            /// The value, or nil; deletes the key.
            0x02 "GETDEL" String GetDel,
            /// The value, or nil; changes the expiry.
            0x03 "GETEX" String GetEx { expiry: GetExExpiry },
            /// The new length; appends `value`.
            0x04 "APPEND" String Append { value: &'a [u8] },
            /// The new length; overwrites from `offset` on, padding with zeros. An empty `value` never creates a key.
            0x05 "SETRANGE" String SetRange { offset: u64, value: &'a [u8] },
            /// The new value; an error if the value is no integer, or if the sum overflows.
            0x06 "INCRBY" String IncrBy { delta: i64 },
            /// The new value, computed with 80-bit floating point as in Redis. `delta` is the argument as it was sent.
            0x07 "INCRBYFLOAT" String IncrByFloat { delta: &'a [u8] },
            /// 1 if the value was `expected` and is now `new`, 0 if it was not, nil without the key. Keeps the expiry.
            0x0d "CAS" String Cas { expected: &'a [u8], new: &'a [u8] },
        ]
        $($rest)*
    } };
}

pub(super) fn get(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::Get)
}

pub(super) fn set(call: Call<'_>) -> Parsed<'_> {
    if call.args.len() == 3 {
        return set_plain(call, None, SetAnswer::Ok);
    }
    match set_options(call, call.args.skip(3), true)? {
        (set, None) if set.expiry.has_passed(call.time.at_ms) => {
            only_if(call, Condition::Always, None, Action::Set(set))
        }
        (set, None) => call.one(Action::Set(set)),
        (set, Some(condition)) => only_if(call, condition, None, Action::Set(set)),
    }
}

/// The options of SET, or of MSETEX unless it `is_single`.
#[inline]
fn set_options<'a>(
    call: Call<'a>,
    options: Args<'a>,
    is_single: bool,
) -> Result<(Set<'a>, Option<Condition<'a>>), ArgumentError> {
    let mut set = Set {
        value: call.args.at(2),
        expiry: SetExpiry::Clear,
        condition: None,
        answer: SetAnswer::Ok,
    };
    let (mut time, mut on_value, mut options) = (None, None, options.iter());
    // A condition may be repeated. NX or XX may follow one on the value; there are no other combinations.
    let mut first: Option<&[u8]> = None;
    let mut is_only = |word: &'a [u8]| first.get_or_insert(word).eq_ignore_ascii_case(word);
    while let Some(word) = options.next() {
        if is(word, "NX") && set.condition != Some(SetCondition::Present) {
            set.condition = Some(SetCondition::Absent);
        } else if is(word, "XX") && set.condition != Some(SetCondition::Absent) {
            set.condition = Some(SetCondition::Present);
        } else if is(word, "GET") && is_single {
            set.answer = SetAnswer::OldValue;
        } else if is(word, "KEEPTTL") && time.is_none() {
            set.expiry = SetExpiry::Keep;
        } else {
            let next = options.next();
            match next.and_then(|text| Condition::named(word, text)) {
                Some(condition) if is_single && set.condition.is_none() && is_only(word) => {
                    on_value = Some(condition);
                }
                _ => {
                    time = Some(time_option(
                        word,
                        next,
                        time,
                        set.expiry == SetExpiry::Clear,
                    )?);
                }
            }
        }
    }
    if let Some((option, count)) = time {
        set.expiry = SetExpiry::At(option.time(count, call)?);
    }
    Ok((set, on_value))
}

fn set_plain<'a>(call: Call<'a>, condition: Option<SetCondition>, answer: SetAnswer) -> Parsed<'a> {
    call.one(Action::Set(Set {
        value: call.args.at(2),
        expiry: SetExpiry::Clear,
        condition,
        answer,
    }))
}

pub(super) fn set_nx(call: Call<'_>) -> Parsed<'_> {
    set_plain(call, Some(SetCondition::Absent), SetAnswer::Integer)
}

pub(super) fn get_set(call: Call<'_>) -> Parsed<'_> {
    set_plain(call, None, SetAnswer::OldValue)
}

fn set_with_time(call: Call<'_>, option: TimeOption) -> Parsed<'_> {
    call.one(Action::Set(Set {
        value: call.args.at(3),
        expiry: SetExpiry::At(option.time(call.args.at(2), call)?),
        condition: None,
        answer: SetAnswer::Ok,
    }))
}

pub(super) fn set_ex(call: Call<'_>) -> Parsed<'_> {
    set_with_time(call, TimeOption::Ex)
}

pub(super) fn pset_ex(call: Call<'_>) -> Parsed<'_> {
    set_with_time(call, TimeOption::Px)
}

pub(super) fn get_del(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::GetDel)
}

pub(super) fn get_ex(call: Call<'_>) -> Parsed<'_> {
    let mut expiry = GetExExpiry::Keep;
    let mut time: Option<(TimeOption, &[u8])> = None;
    let mut options = call.args.skip(2).iter();
    while let Some(word) = options.next() {
        if is(word, "PERSIST") && time.is_none() {
            expiry = GetExExpiry::Clear;
        } else {
            let may_have_time = expiry == GetExExpiry::Keep;
            time = Some(time_option(word, options.next(), time, may_have_time)?);
        }
    }
    if let Some((option, count)) = time {
        let time = option.time(count, call);
        expiry = GetExExpiry::At(time.map_err(|error| error.or_without_key(WithoutKey::Nil))?);
    }
    call.one(Action::GetEx { expiry })
}

/// The options that set an expiry.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TimeOption {
    /// In this many seconds.
    Ex,
    /// In this many milliseconds.
    Px,
    /// At this unix time.
    ExAt,
    /// At this unix time in milliseconds.
    PxAt,
}

/// Parses one of these options and its argument. As in Redis, the same option may be repeated, but not be combined
/// with another one.
#[inline]
fn time_option<'a>(
    word: &[u8],
    next: Option<&'a [u8]>,
    before: Option<(TimeOption, &[u8])>,
    may_have_time: bool,
) -> Result<(TimeOption, &'a [u8]), ArgumentError> {
    let option = match word.len() {
        2 if is(word, "EX") => TimeOption::Ex,
        2 if is(word, "PX") => TimeOption::Px,
        4 if is(word, "EXAT") => TimeOption::ExAt,
        4 if is(word, "PXAT") => TimeOption::PxAt,
        _ => return Err(SYNTAX),
    };
    match next {
        Some(count) if may_have_time && before.is_none_or(|(before, _)| before == option) => {
            Ok((option, count))
        }
        _ => Err(SYNTAX),
    }
}

impl TimeOption {
    /// The expiry as a time of the store; `count` must be positive.
    fn time(self, count: &[u8], call: Call<'_>) -> Result<u64, ArgumentError> {
        let (unit_ms, base_ms) = match self {
            TimeOption::Ex => (1000, call.time.at_ms),
            TimeOption::Px => (1, call.time.at_ms),
            TimeOption::ExAt => (1000, call.time.ahead_ms),
            TimeOption::PxAt => (1, call.time.ahead_ms),
        };
        integer(count)?
            .checked_mul(unit_ms)
            .filter(|&ms| ms > 0)
            .and_then(|ms| ms.checked_add_unsigned(base_ms))
            .map(i64::cast_unsigned)
            .ok_or_else(|| invalid_expire(call.name))
    }
}

pub(super) fn mget(call: Call<'_>) -> Parsed<'_> {
    let keys = call.args.skip(1);
    Ok(Command::Many(Many::Get { keys }))
}

fn set_many(call: Call<'_>, only_if_none_exists: bool) -> Parsed<'_> {
    if call.args.len().is_multiple_of(2) {
        return Err(wrong_arity(call.name));
    }
    Ok(Command::Many(Many::Set {
        pairs: call.args.skip(1),
        only_if_none_exists,
    }))
}

pub(super) fn mset(call: Call<'_>) -> Parsed<'_> {
    set_many(call, false)
}

pub(super) fn mset_nx(call: Call<'_>) -> Parsed<'_> {
    set_many(call, true)
}

pub(super) fn mset_ex(call: Call<'_>) -> Parsed<'_> {
    let count = number::parse_i64(call.args.at(1)).and_then(|count| i32::try_from(count).ok());
    let count = count
        .filter(|&count| count > 0)
        .ok_or(ArgumentError::new("ERR invalid numkeys value"))?;
    let (rest, len) = (call.args.skip(2), 2 * count as usize);
    if len > rest.len() {
        return Err(ArgumentError::new("ERR wrong number of key-value pairs"));
    }
    let (set, _) = set_options(call, rest.skip(len), false)?;
    Ok(Command::Many(Many::SetEx {
        pairs: rest.take(len),
        condition: set.condition,
        expiry: set.expiry,
    }))
}

/// The command that does `action` if its key meets a condition. `wrong_type`: an error instead of WRONGTYPE.
pub(super) fn only_if<'a>(
    call: Call<'a>,
    condition: Condition<'a>,
    wrong_type: Option<&'static str>,
    action: Action<'a>,
) -> Parsed<'a> {
    let key = call.key;
    Ok(Command::Many(Many::If(Box::new(Conditional {
        key,
        condition,
        wrong_type,
        action,
    }))))
}

pub(super) fn del_ex(call: Call<'_>) -> Parsed<'_> {
    const INVALID: ArgumentError =
        ArgumentError::new("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE");
    const NO_STRING: &str = "ERR Key should be of string type if conditions are specified";
    let condition = match call.args.len() {
        2 => return call.one(Action::Del),
        4 => Condition::named(call.args.at(2), call.args.at(3)),
        _ => return Err(wrong_arity(call.name)),
    };
    let condition = condition.ok_or(INVALID.or_without_key(WithoutKey::Int(0)))?;
    only_if(call, condition, Some(NO_STRING), Action::Del)
}

pub(super) fn del_if_equal(call: Call<'_>) -> Parsed<'_> {
    let condition = Condition::Matches {
        text: call.args.at(2),
        is_digest: false,
        is_wanted: true,
    };
    only_if(call, condition, None, Action::Del)
}

pub(super) fn digest(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::Digest)
}

pub(super) fn incr_ex(call: Call<'_>) -> Parsed<'_> {
    let (mut numbers, mut is_float, mut time) = ([None; 3], false, None);
    let (mut saturates, mut persists, mut keeps_expiry) = (false, false, false);
    let mut options = call.args.skip(2).iter();
    while let Some(word) = options.next() {
        let named = [("BYINT", 0), ("BYFLOAT", 0), ("LBOUND", 1), ("UBOUND", 2)];
        let is_repeated = match named.into_iter().find(|(name, _)| is(word, name)) {
            Some((name, nth)) => {
                is_float |= name == "BYFLOAT";
                numbers[nth]
                    .replace(options.next().ok_or(SYNTAX)?)
                    .is_some()
            }
            None if is(word, "SATURATE") => std::mem::replace(&mut saturates, true),
            None if is(word, "PERSIST") => std::mem::replace(&mut persists, true),
            None if is(word, "ENX") => std::mem::replace(&mut keeps_expiry, true),
            None => time
                .replace(time_option(word, options.next(), None, true)?)
                .is_some(),
        };
        if is_repeated || persists && (keeps_expiry || time.is_some()) {
            return Err(SYNTAX);
        }
    }
    let amount = Amount::parse(numbers, is_float).map_err(String::into_bytes)?;
    let expiry = match time {
        Some((option, count)) => GetExExpiry::At(option.time(count, call)?),
        None if keeps_expiry => {
            return Err(ArgumentError::new("ERR ENX flag requires an expiration"));
        }
        None if persists => GetExExpiry::Clear,
        None => GetExExpiry::Keep,
    };
    let key = call.key;
    let increment = Increment {
        key,
        amount,
        saturates,
        expiry,
        keeps_expiry,
    };
    Ok(Command::Many(Many::Increment(Box::new(increment))))
}

pub(super) fn append(call: Call<'_>) -> Parsed<'_> {
    let value = call.args.at(2);
    call.one(Action::Append { value })
}

pub(super) fn strlen(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::Strlen)
}

pub(super) fn set_range(call: Call<'_>) -> Parsed<'_> {
    let offset = u64::try_from(integer(call.args.at(2))?)
        .map_err(|_| ArgumentError::new("ERR offset is out of range"))?;
    let value = call.args.at(3);
    call.one(Action::SetRange { offset, value })
}

pub(super) fn get_range(call: Call<'_>) -> Parsed<'_> {
    let (start, end) = (integer(call.args.at(2))?, integer(call.args.at(3))?);
    call.one(Action::GetRange { start, end })
}

pub(super) fn incr(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::IncrBy { delta: 1 })
}

pub(super) fn decr(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::IncrBy { delta: -1 })
}

pub(super) fn incr_by(call: Call<'_>) -> Parsed<'_> {
    let delta = integer(call.args.at(2))?;
    call.one(Action::IncrBy { delta })
}

pub(super) fn decr_by(call: Call<'_>) -> Parsed<'_> {
    let delta = integer(call.args.at(2))?
        .checked_neg()
        .ok_or(ArgumentError::new("ERR decrement would overflow"))?;
    call.one(Action::IncrBy { delta })
}

pub(super) fn incr_by_float(call: Call<'_>) -> Parsed<'_> {
    let delta = call.args.at(2);
    call.one(Action::IncrByFloat { delta })
}

pub(super) fn lcs(call: Call<'_>) -> Parsed<'_> {
    let (mut len, mut idx, mut len_min, mut with_len) = (false, false, 0, false);
    let mut options = call.args.skip(3).iter();
    while let Some(word) = options.next() {
        match () {
            () if is(word, "LEN") => len = true,
            () if is(word, "IDX") => idx = true,
            () if is(word, "WITHMATCHLEN") => with_len = true,
            () if is(word, "MINMATCHLEN") => {
                len_min = u64::try_from(integer(options.next().ok_or(SYNTAX)?)?).unwrap_or(0);
            }
            () => return Err(SYNTAX),
        }
    }
    let answer = match (len, idx) {
        (true, true) => {
            return Err(ArgumentError::new(
                "ERR If you want both the length and indexes, please just use IDX.",
            ));
        }
        (true, false) => LcsAnswer::Length,
        (false, true) => LcsAnswer::Ranges { len_min, with_len },
        (false, false) => LcsAnswer::Text,
    };
    let keys = [call.args.at(1), call.args.at(2)];
    Ok(Command::Many(Many::Lcs { keys, answer }))
}

pub(super) fn cas(call: Call<'_>) -> Parsed<'_> {
    let (expected, new) = (call.args.at(2), call.args.at(3));
    call.one(Action::Cas { expected, new })
}
