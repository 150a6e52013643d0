//! The commands on top-k sketches. The log has their arguments.

use super::{ModuleCall, ModuleType, PROBABILISTIC_FORMAT};
use crate::command::data::{ArgumentError, Call, Parsed};
use crate::command::op::Action;
use crate::command::parse::wrong_arity;

/// The type.
pub const TYPE: ModuleType = ModuleType {
    number: 5,
    name: "TopK-TYPE",
    module: super::PROBABILISTIC_MODULE,
    prefix: "topk.",
    category: "@topk",
    operations: &[
        "TOPK.RESERVE",
        "TOPK.ADD",
        "TOPK.INCRBY",
        "TOPK.QUERY",
        "TOPK.COUNT",
        "TOPK.LIST",
        "TOPK.INFO",
    ],
    events: &[],
    describe: ModuleCall::as_command,
    format: PROBABILISTIC_FORMAT,
};

/// The code of `TOPK.RESERVE`.
pub const RESERVE: u8 = 0;
/// The code of `TOPK.ADD`.
pub const ADD: u8 = 1;
/// The code of `TOPK.INCRBY`.
pub const INCRBY: u8 = 2;
/// The code of `TOPK.QUERY`.
pub const QUERY: u8 = 3;
/// The code of `TOPK.COUNT`.
pub const COUNT: u8 = 4;
/// The code of `TOPK.LIST`.
pub const LIST: u8 = 5;
/// The code of `TOPK.INFO`.
pub const INFO: u8 = 6;

macro_rules! topk {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        TopkAdd(super::modules::topk::write) "topk.add" -3 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(depth + log(k)) for each item"
            "key item [item ...]"
            "Counts items, and returns those that they expel from the list.",
        TopkCount(super::modules::topk::read) "topk.count" -3 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(depth) for each item"
            "key item [item ...]"
            "Returns the estimated counts of items.",
        TopkIncrby(super::modules::topk::increment) "topk.incrby" -4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(depth + log(k) + D) for each item, where D is the number of decays"
            "key item increment [item increment ...]"
            "Adds to the counts of items, and returns those that they expel from the list.",
        TopkInfo(super::modules::topk::read) "topk.info" 2 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(1)"
            "key"
            "Returns k, the width, the depth and the decay.",
        TopkList(super::modules::topk::list) "topk.list" -2 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(k*log(k))"
            "key [WITHCOUNT]"
            "Returns the most frequent items, in descending order.",
        TopkQuery(super::modules::topk::read) "topk.query" -3 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(1) for each item"
            "key item [item ...]"
            "Returns whether items are in the list.",
        TopkReserve(super::modules::topk::reserve) "topk.reserve" -3 [WRITE DENYOOM FAST] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(k + width * depth)"
            "key k [width depth decay]"
            "Creates a sketch of the k most frequent items.",
    ] $($rest)* } };
}

pub(in crate::command) fn read(request: Call<'_>) -> Parsed<'_> {
    let call = TYPE.call_named(request.name, request.args.skip(2));
    request.one(Action::ModuleRead { call })
}

pub(in crate::command) fn write(request: Call<'_>) -> Parsed<'_> {
    let call = TYPE.call_named(request.name, request.args.skip(2));
    request.one(Action::ModuleWrite { call })
}

pub(in crate::command) fn reserve(request: Call<'_>) -> Parsed<'_> {
    match request.args.len() {
        3 | 6 => write(request),
        _ => Err(wrong_arity(request.name)),
    }
}

pub(in crate::command) fn increment(request: Call<'_>) -> Parsed<'_> {
    match request.args.len() % 2 {
        0 => write(request),
        _ => Err(wrong_arity(request.name)),
    }
}

pub(in crate::command) fn list(request: Call<'_>) -> Parsed<'_> {
    // Redis accepts any abbreviation.
    let option = request.args.get(2).unwrap_or_default();
    match b"withcount".get(..option.len()) {
        _ if request.args.len() > 3 => Err(wrong_arity(request.name)),
        Some(start) if start.eq_ignore_ascii_case(option) => read(request),
        _ => Err(ArgumentError::new("WITHCOUNT keyword expected")),
    }
}
