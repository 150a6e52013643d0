//! The commands on lists of suggestions. The log has their arguments.

use super::{ModuleCall, ModuleType, SEARCH_BOXES_FORMAT};
use crate::command::data::{Call, Parsed};
use crate::command::op::Action;

/// The type.
pub const TYPE: ModuleType = ModuleType {
    number: 7,
    name: "trietype0",
    module: ("search", 80800),
    prefix: "ft.sug",
    category: "@search",
    operations: &["FT.SUGADD", "FT.SUGDEL", "FT.SUGGET", "FT.SUGLEN"],
    events: &[],
    describe: ModuleCall::as_command,
    format: SEARCH_BOXES_FORMAT,
};

/// The code of `FT.SUGADD`.
pub const ADD: u8 = 0;
/// The code of `FT.SUGDEL`.
pub const DEL: u8 = 1;
/// The code of `FT.SUGGET`.
pub const GET: u8 = 2;

macro_rules! suggestions {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        FtSugadd(super::modules::suggestions::write) "ft.sugadd" -4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(log(N))"
            "key text score [INCR] [PAYLOAD payload]"
            "Adds a suggestion, or changes its score, and returns their number.",
        FtSugdel(super::modules::suggestions::write) "ft.sugdel" 3 [WRITE] ONE Module "8.0.0"
            {Write Leader Movable [RW DELETE] []} "O(log(N))"
            "key text"
            "Deletes a suggestion.",
        FtSugget(super::modules::suggestions::read) "ft.sugget" -3 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the number of suggestions with the prefix"
            "key prefix [FUZZY] [MAX count] [WITHSCORES] [WITHPAYLOADS] [TRIM]"
            "Returns the best suggestions that begin with a prefix.",
        FtSuglen(super::modules::suggestions::read) "ft.suglen" 2 [READONLY FAST] ONE Module "8.0.0"
            {Read Leader Movable [RO] []} "O(1)"
            "key"
            "Returns the number of suggestions.",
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
