//! The commands on cuckoo filters. A write is logged with its arguments, so the defaults and the meaning of valid
//! options never change.

use super::bloom::{ARITY, CAPACITY_MAX, EXPANSION_MAX, UNKNOWN, option, within};
use super::{ModuleCall, ModuleType, PROBABILISTIC_FORMAT, PROBABILISTIC_MODULE};
use crate::command::data::{ArgumentError, Call, Parsed};
use crate::command::op::Action;
use crate::command::parse;
use crate::wire::number::parse_i64;

/// The type.
pub const TYPE: ModuleType = ModuleType {
    number: 3,
    name: "MBbloomCF",
    module: PROBABILISTIC_MODULE,
    prefix: "cf.",
    category: "@cuckoo",
    operations: &[
        "CF.RESERVE",
        "CF.ADD",
        "CF.ADDNX",
        "CF.INSERT",
        "CF.INSERTNX",
        "CF.DEL",
        "CF.COMPACT",
        "CF.LOADCHUNK",
        "CF.EXISTS",
        "CF.MEXISTS",
        "CF.COUNT",
        "CF.INFO",
        "CF.DEBUG",
        "CF.SCANDUMP",
    ],
    events: &[],
    describe: ModuleCall::as_command,
    format: PROBABILISTIC_FORMAT,
};

/// The code of CF.RESERVE.
pub const RESERVE: u8 = 0;
/// The code of CF.ADD.
pub const ADD: u8 = 1;
/// The code of CF.ADDNX.
pub const ADDNX: u8 = 2;
/// The code of CF.INSERT.
pub const INSERT: u8 = 3;
/// The code of CF.INSERTNX.
pub const INSERTNX: u8 = 4;
/// The code of CF.DEL.
pub const DEL: u8 = 5;
/// The code of CF.COMPACT.
pub const COMPACT: u8 = 6;
/// The code of CF.LOADCHUNK. It is the last write.
pub const LOADCHUNK: u8 = 7;
/// The code of CF.EXISTS.
pub const EXISTS: u8 = 8;
/// The code of CF.MEXISTS.
pub const MEXISTS: u8 = 9;
/// The code of CF.COUNT.
pub const COUNT: u8 = 10;
/// The code of CF.INFO.
pub const INFO: u8 = 11;
/// The code of CF.DEBUG.
pub const DEBUG: u8 = 12;
/// The code of CF.SCANDUMP.
pub const SCANDUMP: u8 = 13;

macro_rules! cuckoo {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        CfAdd(super::modules::cuckoo::parse::<{ super::modules::cuckoo::ADD }>)
            "cf.add" 3 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(F + I) for each item, with F sub-filters and at most I iterations"
            "key item"
            "Adds an item to a cuckoo filter, also if it is there already.",
        CfAddnx(super::modules::cuckoo::parse::<{ super::modules::cuckoo::ADDNX }>)
            "cf.addnx" 3 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(F + I) for each item, with F sub-filters and at most I iterations"
            "key item"
            "Adds an item to a cuckoo filter unless it may be there, and returns whether it was added.",
        CfCompact(super::modules::cuckoo::parse::<{ super::modules::cuckoo::COMPACT }>)
            "cf.compact" 2 [WRITE] ONE Module "8.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(N) where N is the number of examined slots"
            "key"
            "Moves items to the earlier sub-filters of a cuckoo filter, and frees the last ones if they are empty.",
        CfCount(super::modules::cuckoo::parse::<{ super::modules::cuckoo::COUNT }>)
            "cf.count" 3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(F) where F is the number of sub-filters"
            "key item"
            "Returns how often a cuckoo filter may contain an item.",
        CfDebug(super::modules::cuckoo::parse::<{ super::modules::cuckoo::DEBUG }>)
            "cf.debug" 2 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(1)"
            "key"
            "Describes a cuckoo filter in one line.",
        CfDel(super::modules::cuckoo::parse::<{ super::modules::cuckoo::DEL }>)
            "cf.del" 3 [WRITE FAST] ONE Module "8.0.0"
            {Write Leader Movable [RW DELETE] []} "O(F) where F is the number of sub-filters"
            "key item"
            "Removes an item from a cuckoo filter once, and returns whether it was found.",
        CfExists(super::modules::cuckoo::parse::<{ super::modules::cuckoo::EXISTS }>)
            "cf.exists" 3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(F) where F is the number of sub-filters"
            "key item"
            "Returns whether a cuckoo filter may contain an item.",
        CfInfo(super::modules::cuckoo::parse::<{ super::modules::cuckoo::INFO }>)
            "cf.info" 2 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(1)"
            "key"
            "Returns the properties of a cuckoo filter.",
        CfInsert(super::modules::cuckoo::parse::<{ super::modules::cuckoo::INSERT }>)
            "cf.insert" -4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(F + I) for each item, with F sub-filters and at most I iterations"
            "key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]"
            "Adds items to a cuckoo filter. The capacity applies if it is created.",
        CfInsertnx(super::modules::cuckoo::parse::<{ super::modules::cuckoo::INSERTNX }>)
            "cf.insertnx" -4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(F + I) for each item, with F sub-filters and at most I iterations"
            "key [CAPACITY capacity] [NOCREATE] ITEMS item [item ...]"
            "Adds those items to a cuckoo filter that it does not contain.",
        CfLoadchunk(super::modules::cuckoo::parse::<{ super::modules::cuckoo::LOADCHUNK }>)
            "cf.loadchunk" 4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(N) where N is the size of the chunk"
            "key iterator data"
            "Restores a chunk that CF.SCANDUMP has returned.",
        CfMexists(super::modules::cuckoo::parse::<{ super::modules::cuckoo::MEXISTS }>)
            "cf.mexists" -3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(F) for each item, where F is the number of sub-filters"
            "key item [item ...]"
            "Returns for each item whether a cuckoo filter may contain it.",
        CfReserve(super::modules::cuckoo::parse::<{ super::modules::cuckoo::RESERVE }>)
            "cf.reserve" -3 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(N) where N is the size of the filter"
            "key capacity [BUCKETSIZE bucketsize] [MAXITERATIONS maxiterations] [EXPANSION expansion]"
            "Creates an empty cuckoo filter.",
        CfScandump(super::modules::cuckoo::parse::<{ super::modules::cuckoo::SCANDUMP }>)
            "cf.scandump" 3 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the chunk"
            "key iterator"
            "Returns the next iterator and a chunk of a cuckoo filter.",
    ] $($rest)* } };
}

pub(in crate::command) fn parse<const OPERATION: u8>(request: Call<'_>) -> Parsed<'_> {
    parse_operation(OPERATION, request)
}

fn parse_operation(operation: u8, request: Call<'_>) -> Parsed<'_> {
    let call = TYPE.call(operation, request.args.skip(2));
    let error = match operation {
        RESERVE | INSERT | INSERTNX => Options::of(call).err(),
        LOADCHUNK | SCANDUMP => position(call).err(),
        _ => None,
    };
    match error {
        Some(ARITY) => Err(parse::wrong_arity(request.name)),
        Some(text) => Err(ArgumentError::new(text)),
        None if operation <= LOADCHUNK => request.one(Action::ModuleWrite { call }),
        None => request.one(Action::ModuleRead { call }),
    }
}

/// The iterator of CF.SCANDUMP or CF.LOADCHUNK.
///
/// # Errors
/// It is invalid for any filter.
pub fn position(call: ModuleCall<'_>) -> Result<i64, &'static str> {
    let is_valid = |&position: &i64| match call.operation {
        LOADCHUNK => position != 0,
        _ => position >= 0,
    };
    let position = call.args.iter().next().and_then(parse_i64);
    position.filter(is_valid).ok_or("Invalid position")
}

/// The options of a write that may create a filter.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The number of slots of the first sub-filter, before rounding.
    pub capacity: u32,
    /// The slots of a bucket.
    pub bucket_size: u32,
    /// The most items that an addition displaces.
    pub iterations: u32,
    /// The factor by which each further sub-filter is larger, before rounding; 0 if there are none.
    pub expansion: u32,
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
    pub fn of(call: ModuleCall<'_>) -> Result<Options, &'static str> {
        let mut options = Options {
            capacity: 1024,
            bucket_size: 2,
            iterations: 20,
            expansion: 1,
            creates: true,
            first_item: 0,
        };
        match call.operation {
            RESERVE => options.read_reserve(call)?,
            INSERT | INSERTNX => options.read_insert(call)?,
            _ => {}
        }
        Ok(options)
    }

    fn read_reserve(&mut self, call: ModuleCall<'_>) -> Result<(), &'static str> {
        if call.args.len().is_multiple_of(2) {
            return Err(ARITY);
        }
        let capacity = call
            .args
            .iter()
            .next()
            .and_then(parse_i64)
            .ok_or("Bad capacity")?;
        let integer = |name| option(call, name).map(|it| it.and_then(parse_i64));
        if let Some(number) = integer("MAXITERATIONS") {
            self.iterations = within(number.ok_or("Couldn't parse MAXITERATIONS")?, 1, 65_535)
                .ok_or("MAXITERATIONS: value must be in the range [1, 65535]")?;
        }
        if let Some(number) = integer("BUCKETSIZE") {
            self.bucket_size = within(number.ok_or("Couldn't parse BUCKETSIZE")?, 1, 255)
                .ok_or("BUCKETSIZE: value must be in the range [1, 255]")?;
        }
        if let Some(number) = integer("EXPANSION") {
            self.expansion = within(number.ok_or("Couldn't parse EXPANSION")?, 0, EXPANSION_MAX)
                .ok_or("EXPANSION: value must be in the range [0, 32768]")?;
        }
        self.capacity = within(capacity, 2 * i64::from(self.bucket_size), CAPACITY_MAX)
            .ok_or("Capacity must be in the range [2 * BUCKETSIZE, 1073741824]")?;
        self.first_item = call.args.len();
        Ok(())
    }

    /// As in Redis, the first letter identifies an option.
    fn read_insert(&mut self, call: ModuleCall<'_>) -> Result<(), &'static str> {
        let mut args = call.args.iter().enumerate();
        let mut next = || args.next().ok_or(ARITY);
        loop {
            match next()?.1.first() {
                Some(b'i' | b'I') => break,
                Some(b'c' | b'C') => {
                    let capacity = parse_i64(next()?.1).ok_or("Bad capacity")?;
                    self.capacity = within(capacity, 2 * i64::from(self.bucket_size), CAPACITY_MAX)
                        .ok_or("Capacity must be in the range [cf-bucket-size * 2, 1073741824]")?;
                }
                Some(b'n' | b'N') => self.creates = false,
                _ => return Err(UNKNOWN),
            }
        }
        self.first_item = next()?.0;
        Ok(())
    }
}
