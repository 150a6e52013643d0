//! The commands of a module type for tests. A key has either bytes, or a sorted set of words as records.

use super::{DOCUMENTS_FORMAT, ModuleCall, ModuleType};
use crate::command::data::{Call, Parsed};
use crate::command::op::Action;

/// The type.
pub const TYPE: ModuleType = ModuleType {
    number: 255,
    name: "toy-value",
    module: ("toy", 1),
    prefix: "toy.",
    category: "@toy",
    operations: &["TOY.GET", "TOY.PUT", "TOY.ADD", "TOY.REM"],
    events: &["toy.put", "toy.add", "toy.rem"],
    describe: ModuleCall::as_command,
    format: DOCUMENTS_FORMAT,
};

/// The code of TOY.GET.
pub const GET: u8 = 0;
/// The code of TOY.PUT.
pub const PUT: u8 = 1;
/// The code of TOY.ADD.
pub const ADD: u8 = 2;
/// The code of TOY.REM.
pub const REM: u8 = 3;

macro_rules! toy {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        ToyGet(super::modules::toy::get) "toy.get" 2 [READONLY] ONE Module "1.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the value"
            "key"
            "Returns the bytes or the words of a toy.",
        ToyPut(super::modules::toy::write::<{ super::modules::toy::PUT }>) "toy.put" 4 [WRITE DENYOOM] ONE Module "1.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(1)"
            "key offset bytes"
            "Overwrites bytes of a toy.",
        ToyAdd(super::modules::toy::write::<{ super::modules::toy::ADD }>) "toy.add" -3 [WRITE DENYOOM] ONE Module "1.0.0"
            {Write Leader Movable [RW INSERT] []} "O(log N) for each word"
            "key word [word ...]"
            "Adds words to a toy, and returns the number of new ones.",
        ToyRem(super::modules::toy::write::<{ super::modules::toy::REM }>) "toy.rem" -3 [WRITE] ONE Module "1.0.0"
            {Write Leader Movable [RW DELETE] []} "O(log N) for each word"
            "key word [word ...]"
            "Removes words from a toy, and returns their number.",
    ] $($rest)* } };
}

pub(in crate::command) fn get(request: Call<'_>) -> Parsed<'_> {
    let call = TYPE.call(GET, request.args.skip(2));
    request.one(Action::ModuleRead { call })
}

pub(in crate::command) fn write<const OPERATION: u8>(request: Call<'_>) -> Parsed<'_> {
    let call = TYPE.call(OPERATION, request.args.skip(2));
    request.one(Action::ModuleWrite { call })
}
