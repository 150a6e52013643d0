//! The commands on Bloom filters. A write is logged with its arguments, so the defaults and the meaning of valid
//! options never change.

use super::{ModuleCall, ModuleType, PROBABILISTIC_FORMAT, PROBABILISTIC_MODULE};
use crate::command::data::{ArgumentError, Call, Parsed};
use crate::command::op::Action;
use crate::command::parse;
use crate::wire::number::parse_i64;

/// The type.
pub const TYPE: ModuleType = ModuleType {
    number: 2,
    name: "MBbloom--",
    module: PROBABILISTIC_MODULE,
    prefix: "bf.",
    category: "@bloom",
    operations: &[
        "BF.RESERVE",
        "BF.ADD",
        "BF.MADD",
        "BF.INSERT",
        "BF.LOADCHUNK",
        "BF.EXISTS",
        "BF.MEXISTS",
        "BF.CARD",
        "BF.INFO",
        "BF.DEBUG",
        "BF.SCANDUMP",
    ],
    events: &[],
    describe: ModuleCall::as_command,
    format: PROBABILISTIC_FORMAT,
};

/// The code of BF.RESERVE.
pub const RESERVE: u8 = 0;
/// The code of BF.ADD.
pub const ADD: u8 = 1;
/// The code of BF.MADD.
pub const MADD: u8 = 2;
/// The code of BF.INSERT.
pub const INSERT: u8 = 3;
/// The code of BF.LOADCHUNK. It is the last write.
pub const LOADCHUNK: u8 = 4;
/// The code of BF.EXISTS.
pub const EXISTS: u8 = 5;
/// The code of BF.MEXISTS.
pub const MEXISTS: u8 = 6;
/// The code of BF.CARD.
pub const CARD: u8 = 7;
/// The code of BF.INFO.
pub const INFO: u8 = 8;
/// The code of BF.DEBUG.
pub const DEBUG: u8 = 9;
/// The code of BF.SCANDUMP.
pub const SCANDUMP: u8 = 10;

/// The largest capacity of a new filter of either type.
pub(super) const CAPACITY_MAX: i64 = 1 << 30;
/// The largest ratio between the capacities of two sub-filters that follow each other.
pub(super) const EXPANSION_MAX: i64 = 1 << 15;
/// A higher error rate is lowered to this one.
const ERROR_RATE_MAX: f64 = 0.25;
/// The error of a missing argument. A parser adds the name of the command.
pub(super) const ARITY: &str = "ERR wrong number of arguments";
/// The error of an unknown option.
pub(super) const UNKNOWN: &str = "Unknown argument received";

macro_rules! bloom {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        BfAdd(super::modules::bloom::parse::<{ super::modules::bloom::ADD }>)
            "bf.add" 3 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(K) for each item, where K is the number of hash functions of all sub-filters"
            "key item"
            "Adds an item to a Bloom filter, and returns whether it was new.",
        BfCard(super::modules::bloom::parse::<{ super::modules::bloom::CARD }>)
            "bf.card" 2 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(F) where F is the number of sub-filters"
            "key"
            "Returns the number of items in a Bloom filter.",
        BfDebug(super::modules::bloom::parse::<{ super::modules::bloom::DEBUG }>)
            "bf.debug" 2 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(F) where F is the number of sub-filters"
            "key"
            "Describes each sub-filter of a Bloom filter.",
        BfExists(super::modules::bloom::parse::<{ super::modules::bloom::EXISTS }>)
            "bf.exists" 3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(K) for each item, where K is the number of hash functions of all sub-filters"
            "key item"
            "Returns whether a Bloom filter may contain an item.",
        BfInfo(super::modules::bloom::parse::<{ super::modules::bloom::INFO }>)
            "bf.info" -2 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(F) where F is the number of sub-filters"
            "key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]"
            "Returns the properties of a Bloom filter.",
        BfInsert(super::modules::bloom::parse::<{ super::modules::bloom::INSERT }>)
            "bf.insert" -4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(K) for each item, where K is the number of hash functions of all sub-filters"
            "key [CAPACITY capacity] [ERROR error] [EXPANSION expansion] [NOCREATE] [NONSCALING] ITEMS item [item ...]"
            "Adds items to a Bloom filter. The options apply if it is created.",
        BfLoadchunk(super::modules::bloom::parse::<{ super::modules::bloom::LOADCHUNK }>)
            "bf.loadchunk" 4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(N) where N is the size of the chunk"
            "key iterator data"
            "Restores a chunk that BF.SCANDUMP has returned.",
        BfMadd(super::modules::bloom::parse::<{ super::modules::bloom::MADD }>)
            "bf.madd" -3 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(K) for each item, where K is the number of hash functions of all sub-filters"
            "key item [item ...]"
            "Adds items to a Bloom filter, and returns for each whether it was new.",
        BfMexists(super::modules::bloom::parse::<{ super::modules::bloom::MEXISTS }>)
            "bf.mexists" -3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(K) for each item, where K is the number of hash functions of all sub-filters"
            "key item [item ...]"
            "Returns for each item whether a Bloom filter may contain it.",
        BfReserve(super::modules::bloom::parse::<{ super::modules::bloom::RESERVE }>)
            "bf.reserve" -4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(N) where N is the size of the filter"
            "key error_rate capacity [EXPANSION expansion] [NONSCALING]"
            "Creates an empty Bloom filter.",
        BfScandump(super::modules::bloom::parse::<{ super::modules::bloom::SCANDUMP }>)
            "bf.scandump" 3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the chunk"
            "key iterator"
            "Returns the next iterator and a chunk of a Bloom filter.",
    ] $($rest)* } };
}

pub(in crate::command) fn parse<const OPERATION: u8>(request: Call<'_>) -> Parsed<'_> {
    parse_operation(OPERATION, request)
}

fn parse_operation(operation: u8, request: Call<'_>) -> Parsed<'_> {
    let call = TYPE.call(operation, request.args.skip(2));
    let error = match operation {
        RESERVE | INSERT => Options::of(call).err(),
        LOADCHUNK => position(call).err(),
        INFO if call.args.len() > 1 => Some(ARITY),
        _ => None,
    };
    match error {
        Some(ARITY) => Err(parse::wrong_arity(request.name)),
        Some(text) => Err(ArgumentError::new(text)),
        None if operation <= LOADCHUNK => request.one(Action::ModuleWrite { call }),
        None => request.one(Action::ModuleRead { call }),
    }
}

/// The iterator of BF.SCANDUMP or BF.LOADCHUNK.
///
/// # Errors
/// It is no integer.
pub fn position(call: ModuleCall<'_>) -> Result<i64, &'static str> {
    call.args
        .iter()
        .next()
        .and_then(parse_i64)
        .ok_or(match call.operation {
            LOADCHUNK => "ERR Second argument must be numeric",
            _ => "Second argument must be numeric",
        })
}

/// If a call has an option: the argument after it, if there is one.
pub(super) fn option<'a>(call: ModuleCall<'a>, name: &str) -> Option<Option<&'a [u8]>> {
    let mut args = call.args.iter();
    args.find(|it| it.eq_ignore_ascii_case(name.as_bytes()))?;
    Some(args.next())
}

/// A number from `least` to `most`.
pub(super) fn within(number: i64, least: i64, most: i64) -> Option<u32> {
    (least..=most).contains(&number).then_some(number as u32)
}

fn error_rate(rate: f64) -> Option<f64> {
    (rate > 0.0 && rate < 1.0).then_some(rate.min(ERROR_RATE_MAX))
}

/// The options of a write that may create a filter.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The highest probability of a false positive.
    pub error_rate: f64,
    /// The number of items that the first sub-filter takes.
    pub capacity: u32,
    /// The factor by which each further sub-filter takes more.
    pub expansion: u32,
    /// Whether a full filter gets another sub-filter.
    pub is_scaling: bool,
    /// Whether a missing key is created.
    pub creates: bool,
    /// The position of the first item among the arguments.
    pub first_item: usize,
}

impl Options {
    /// The options of a call.
    ///
    /// # Errors
    /// Redis's error for an invalid one.
    #[inline]
    pub fn of(call: ModuleCall<'_>) -> Result<Options, &'static str> {
        let mut options = Options {
            error_rate: 0.01,
            capacity: 100,
            expansion: 2,
            is_scaling: true,
            creates: true,
            first_item: 0,
        };
        match call.operation {
            RESERVE => options.read_reserve(call)?,
            INSERT => options.read_insert(call)?,
            _ => {}
        }
        options.is_scaling &= options.expansion > 0;
        Ok(options)
    }

    fn read_reserve(&mut self, call: ModuleCall<'_>) -> Result<(), &'static str> {
        if call.args.len() > 5 {
            return Err(ARITY);
        }
        let mut args = call.args.iter();
        let rate = args
            .next()
            .and_then(parse::double)
            .ok_or("ERR bad error rate")?;
        self.error_rate =
            error_rate(rate).ok_or("ERR error rate must be in the range (0.000000, 1.000000)")?;
        let capacity = args.next().and_then(parse_i64).ok_or("ERR bad capacity")?;
        self.capacity = within(capacity, 1, CAPACITY_MAX)
            .ok_or("ERR capacity must be in the range [1, 1073741824]")?;
        self.is_scaling = option(call, "NONSCALING").is_none();
        if let Some(text) = option(call, "EXPANSION") {
            let expansion =
                parse_i64(text.ok_or("ERR no expansion")?).ok_or("ERR bad expansion")?;
            if expansion != 0 && !self.is_scaling {
                return Err("Nonscaling filters cannot expand");
            }
            self.expansion = within(expansion, 0, EXPANSION_MAX)
                .ok_or("ERR expansion must be in the range [0, 32768]")?;
        }
        self.first_item = call.args.len();
        Ok(())
    }

    /// As in Redis, the first letters identify an option.
    fn read_insert(&mut self, call: ModuleCall<'_>) -> Result<(), &'static str> {
        let mut args = call.args.iter().enumerate();
        let mut next = || args.next().ok_or(ARITY);
        let integer = |text, least, most| within(parse_i64(text)?, least, most);
        loop {
            match next()?.1 {
                [b'i' | b'I', ..] => break,
                [b'e' | b'E', b'r' | b'R', ..] => {
                    self.error_rate = parse::double(next()?.1)
                        .and_then(error_rate)
                        .ok_or("Bad error rate")?;
                }
                [b'e' | b'E', ..] => {
                    self.expansion = integer(next()?.1, 0, EXPANSION_MAX).ok_or("Bad expansion")?;
                }
                [b'c' | b'C', ..] => {
                    self.capacity = integer(next()?.1, 1, CAPACITY_MAX).ok_or("Bad capacity")?;
                }
                [b'n' | b'N', _, b'c' | b'C', ..] => self.creates = false,
                [b'n' | b'N', ..] => self.is_scaling = false,
                _ => return Err(UNKNOWN),
            }
        }
        self.first_item = next()?.0;
        Ok(())
    }
}
