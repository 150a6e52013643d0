//! What lists, sets, sorted sets and hashes have in common: operations and parsers.

use super::data::{ArgumentError, Call, Command, Many, Parsed, Pop, WithoutKey};
use super::op::{Action, ValueType};
use super::operands::{ElementScan, PopCount, RandomChoice};
use super::parse::{self, SYNTAX, integer, is, wrong_arity};
use crate::wire::number;
use crate::wire::request::Args;

macro_rules! collection_operations {
    ([$($reads:tt)*] [$($writes:tt)*] $next:ident $($rest:ident)*) => { $next! {
        [$($reads)*
            /// Number of elements, 0 without the key.
            Any Count { of: ValueType },
            /// The next cursor and some elements; see [`ElementScan`].
            Any ScanElements { of: ValueType, scan: ElementScan<'a> },
            /// A random element; nil without the key.
            Any RandomElement { of: ValueType, random: u64 },
            /// Random elements; an empty array without the key.
            Any RandomElements { of: ValueType, choice: RandomChoice },
        ]
        [$($writes)*]
        $($rest)*
    } };
}

/// HLEN, SCARD, ZCARD, LLEN.
pub(super) fn count(call: Call<'_>, of: ValueType) -> Parsed<'_> {
    call.one(Action::Count { of })
}

/// HSCAN, SSCAN, ZSCAN.
pub(super) fn scan(call: Call<'_>, of: ValueType) -> Parsed<'_> {
    let args = call.args;
    let cursor = parse::cursor(args.at(2))?;
    let scan = scan_options(of, cursor, args.skip(3));
    let scan = scan.map_err(|error| error.or_without_key(WithoutKey::NoElements))?;
    call.one(Action::ScanElements { of, scan })
}

/// The options of a scan that omit the values, each with its type and the error for another one.
const WITHOUT_VALUES: [(&str, ValueType, &str); 2] = [
    (
        "NOVALUES",
        ValueType::Hash,
        "ERR NOVALUES option can only be used in HSCAN",
    ),
    (
        "NOSCORES",
        ValueType::SortedSet,
        "ERR NOSCORES option can only be used in ZSCAN",
    ),
];

fn scan_options(
    of: ValueType,
    cursor: u64,
    options: Args<'_>,
) -> Result<ElementScan<'_>, ArgumentError> {
    let (mut pattern, mut count, mut options) = (None, 10, options.iter());
    let mut with_values = of != ValueType::Set;
    while let Some(word) = options.next() {
        if let Some((_, kind, error)) = WITHOUT_VALUES.into_iter().find(|it| is(word, it.0)) {
            (of == kind)
                .then_some(())
                .ok_or(ArgumentError::new(error))?;
            with_values = false;
            continue;
        }
        let value = options.next().ok_or(SYNTAX)?;
        if is(word, "COUNT") {
            let number = usize::try_from(integer(value)?).ok();
            count = number.filter(|&number| number > 0).ok_or(SYNTAX)?;
        } else if is(word, "MATCH") {
            pattern = Some(parse::pattern(value)?).filter(|&pattern| pattern != b"*");
        } else {
            return Err(SYNTAX);
        }
    }
    Ok(ElementScan {
        cursor,
        pattern,
        count,
        with_values,
    })
}

/// HRANDFIELD, SRANDMEMBER, ZRANDMEMBER. `option`: the word that adds the values.
pub(super) fn random<'a>(call: Call<'a>, of: ValueType, option: Option<&str>) -> Parsed<'a> {
    let (args, random) = (call.args, call.time.random);
    if args.len() == 2 {
        return call.one(Action::RandomElement { of, random });
    }
    if option.is_none() && args.len() > 3 {
        return Err(SYNTAX);
    }
    let count = integer(args.at(2))?;
    let with_values = args.len() > 3;
    if args.len() > 4 || with_values && !option.is_some_and(|option| is(args.at(3), option)) {
        return Err(SYNTAX);
    }
    if count < -(i64::MAX / 2) || with_values && count > i64::MAX / 2 {
        return Err(ArgumentError::new("ERR value is out of range"));
    }
    let choice = RandomChoice {
        count,
        with_values,
        random,
    };
    call.one(Action::RandomElements { of, choice })
}

/// The optional count of SPOP, LPOP, RPOP, ZPOPMIN and ZPOPMAX.
pub(super) fn pop_count(call: Call<'_>) -> Result<PopCount, ArgumentError> {
    const NOT_POSITIVE: ArgumentError =
        ArgumentError::new("ERR value is out of range, must be positive");
    if call.args.len() > 3 {
        return Err(wrong_arity(call.name));
    }
    let count = call.args.get(2).map(|text| {
        let count = number::parse_i64(text).and_then(|count| u64::try_from(count).ok());
        count.ok_or(NOT_POSITIVE)
    });
    Ok(PopCount(count.transpose()?))
}

/// The time that a command may wait for elements, in milliseconds; 0: without end.
pub(super) fn timeout_ms(seconds: &[u8]) -> Result<u64, ArgumentError> {
    const NOT_A_TIMEOUT: ArgumentError =
        ArgumentError::new("ERR timeout is not a float or out of range");
    const OUT_OF_RANGE: ArgumentError = ArgumentError::new("ERR timeout is out of range");
    let seconds = parse::double(seconds).ok_or(NOT_A_TIMEOUT)?;
    let ms = (seconds * 1000.0).ceil();
    match ms {
        _ if seconds < 0.0 => Err(ArgumentError::new("ERR timeout is negative")),
        _ if ms >= i64::MAX as f64 => Err(OUT_OF_RANGE),
        ms => Ok(ms as u64),
    }
}

/// BLPOP and the like: all arguments but the last one are keys.
pub(super) fn pop_and_wait(call: Call<'_>, pop: Pop) -> Parsed<'_> {
    let last = call.args.len() - 1;
    Ok(Command::Many(Many::PopFirst {
        keys: call.args.take(last).skip(1),
        pop,
        count: None,
        timeout_ms: Some(timeout_ms(call.args.at(last))?),
    }))
}

/// LMPOP and ZMPOP, with the number of keys as argument `at`, after the timeout if there is one. `pop`: what is
/// removed, by its word.
pub(super) fn pop_first<'a>(
    call: Call<'a>,
    at: usize,
    pop: impl Fn(&[u8]) -> Option<Pop>,
) -> Parsed<'a> {
    const TOO_FEW: ArgumentError = ArgumentError::new("ERR numkeys should be greater than 0");
    const NO_COUNT: ArgumentError = ArgumentError::new("ERR count should be greater than 0");
    let positive = |text| {
        let number = number::parse_i64(text).and_then(|number| usize::try_from(number).ok());
        number.filter(|&number| number > 0)
    };
    let args = call.args;
    let number = positive(args.at(at)).ok_or(TOO_FEW)?;
    let options = args.skip(number.saturating_add(at + 1));
    let (pop, mut options) = match options.get(0).and_then(pop) {
        Some(pop) => (pop, options.skip(1).iter()),
        None => return Err(SYNTAX),
    };
    let mut count = None;
    while let Some(word) = options.next() {
        let value = options
            .next()
            .filter(|_| count.is_none() && is(word, "COUNT"));
        count = Some(positive(value.ok_or(SYNTAX)?).ok_or(NO_COUNT)?);
    }
    Ok(Command::Many(Many::PopFirst {
        keys: args.skip(at + 1).take(number),
        pop,
        count: Some(count.unwrap_or(1)),
        timeout_ms: (at > 1).then(|| timeout_ms(args.at(1))).transpose()?,
    }))
}
