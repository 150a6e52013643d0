//! The commands on JSON documents. Their writes are [planned](Planned): the log has a [`Patch`].

use marline_documents::json::patch::Patch;
use marline_documents::json::path::Path;

use super::{DOCUMENTS_FORMAT, ModuleCall, ModuleType, Planned};
use crate::command::data::{ArgumentError, Call, Command, Many, Parsed};
use crate::command::field::Line;
use crate::command::op::Action;

/// The type. The event of a write has the name and the position of its operation.
pub const TYPE: ModuleType = ModuleType {
    number: 1,
    name: "ReJSON-RL",
    module: ("ReJSON", 80800),
    prefix: "json.",
    category: "@json",
    operations: OPERATIONS,
    events: OPERATIONS.split_at(WRITES as usize).0,
    describe,
    format: DOCUMENTS_FORMAT,
};

/// The operations below this code may enlarge a document.
pub const GROWING: u8 = 6;
/// Those below this code are writes.
pub const WRITES: u8 = 14;

#[rustfmt::skip]
const OPERATIONS: &[&str] = &[
    "json.set", "json.mset", "json.merge", "json.strappend", "json.arrappend", "json.arrinsert",
    "json.del", "json.clear", "json.toggle", "json.numincrby", "json.nummultby", "json.numpowby",
    "json.arrpop", "json.arrtrim",
    "json.get", "json.mget", "json.resp", "json.type", "json.strlen", "json.arrlen",
    "json.arrindex", "json.objlen", "json.objkeys", "json.debug|memory",
];

macro_rules! json {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        JsonArrappend(super::modules::json::write) "json.arrappend" -4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(N) where N is the size of the visited values"
            "key path value [value ...]"
            "Appends values to arrays, and returns their lengths.",
        JsonArrindex(super::modules::json::read) "json.arrindex" -4 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the visited values"
            "key path value [start [stop]]"
            "Returns the first position of a value in arrays, or -1.",
        JsonArrinsert(super::modules::json::write) "json.arrinsert" -5 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(N) where N is the size of the visited values"
            "key path index value [value ...]"
            "Inserts values into arrays, and returns their lengths.",
        JsonArrlen(super::modules::json::read) "json.arrlen" -2 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the visited values"
            "key [path]"
            "Returns the lengths of arrays.",
        JsonArrpop(super::modules::json::write) "json.arrpop" -2 [WRITE] ONE Module "8.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(N) where N is the size of the visited values"
            "key [path [index]]"
            "Removes and returns an element of arrays, by default the last one.",
        JsonArrtrim(super::modules::json::write) "json.arrtrim" 5 [WRITE] ONE Module "8.0.0"
            {Write Leader Movable [RW DELETE] []} "O(N) where N is the size of the visited values"
            "key path start stop"
            "Keeps a range of the elements of arrays, and returns their lengths.",
        JsonClear(super::modules::json::write) "json.clear" -2 [WRITE] ONE Module "8.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(N) where N is the size of the visited values"
            "key [path]"
            "Empties arrays and objects, and sets numbers to 0.",
        JsonDel(super::modules::json::write) "json.del" -2 [WRITE] ONE Module "8.0.0"
            {Write Leader Movable [RW DELETE] []} "O(N) where N is the size of the visited values"
            "key [path]"
            "Deletes values, and returns their number.",
        JsonForget(super::modules::json::write) "json.forget" -2 [WRITE] ONE Module "8.0.0"
            {Write Leader Movable [RW DELETE] []} "O(N) where N is the size of the visited values"
            "key [path]"
            "The same as JSON.DEL.",
        JsonGet(super::modules::json::read) "json.get" -2 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the visited values"
            "key [INDENT text] [NEWLINE text] [SPACE text] [path ...]"
            "Returns a document, or parts of it, as JSON text.",
        JsonMerge(super::modules::json::write) "json.merge" -4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(N) where N is the size of the visited values"
            "key path value"
            "Merges a value into a document (RFC 7396): null deletes a member.",
        JsonMget(super::modules::json::get_all) "json.mget" -3 [READONLY] ALL_BUT_LAST Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the visited values"
            "key [key ...] path"
            "Returns the same part of several documents.",
        JsonMset(super::modules::json::set_all) "json.mset" -4 [WRITE DENYOOM] TRIPLES Module "8.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(N) where N is the size of the visited values"
            "key path value [key path value ...]"
            "Sets values in several documents. An error changes none, and a path without a parent is skipped.",
        JsonNumincrby(super::modules::json::write) "json.numincrby" 4 [WRITE] ONE Module "8.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(N) where N is the size of the visited values"
            "key path number"
            "Adds to numbers, and returns the results.",
        JsonNummultby(super::modules::json::write) "json.nummultby" 4 [WRITE] ONE Module "8.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(N) where N is the size of the visited values"
            "key path number"
            "Multiplies numbers, and returns the results.",
        JsonNumpowby(super::modules::json::write) "json.numpowby" 4 [WRITE] ONE Module "8.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(N) where N is the size of the visited values"
            "key path number"
            "Raises numbers to a power, and returns the results.",
        JsonObjkeys(super::modules::json::read) "json.objkeys" -2 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the visited values"
            "key [path]"
            "Returns the names of the members of objects.",
        JsonObjlen(super::modules::json::read) "json.objlen" -2 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the visited values"
            "key [path]"
            "Returns the numbers of members of objects.",
        JsonResp(super::modules::json::read) "json.resp" -2 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the visited values"
            "key [path]"
            "Returns values as nested arrays.",
        JsonSet(super::modules::json::write) "json.set" -4 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(N) where N is the size of the visited values"
            "key path value [NX|XX] [FPHA FP16|BF16|FP32|FP64]"
            "Stores a document, or sets values in it. The path $ is the whole document.",
        JsonStrappend(super::modules::json::write) "json.strappend" -3 [WRITE DENYOOM] ONE Module "8.0.0"
            {Write Leader Movable [RW INSERT] []} "O(N) where N is the size of the visited values"
            "key [path] value"
            "Appends a JSON string to strings, and returns their lengths.",
        JsonStrlen(super::modules::json::read) "json.strlen" -2 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the visited values"
            "key [path]"
            "Returns the lengths of strings.",
        JsonToggle(super::modules::json::write) "json.toggle" 3 [WRITE] ONE Module "8.0.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(N) where N is the size of the visited values"
            "key path"
            "Inverts booleans, and returns the results.",
        JsonType(super::modules::json::read) "json.type" -2 [READONLY] ONE Module "8.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the size of the visited values"
            "key [path]"
            "Returns the types of values.",
        JsonDebug "json.debug" -2 [] NONE None "8.0.0"
            {Read OwnNode Movable [] []} "Depends on subcommand."
            ""
            "Shows the internals of a document.",
        JsonDebugMemory(super::modules::json::memory) "json.debug|memory" -3 [READONLY] SECOND Module "8.0.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(N) where N is the size of the visited values"
            "key [path]"
            "Returns the bytes in which values are stored.",
        JsonDebugHelp "json.debug|help" 2 [LOADING] NONE Module "8.0.0"
            {Read OwnNode Movable [] []} "O(1)"
            ""
            "Lists the subcommands.",
    ] $($rest)* } };
}

/// The call of a request, with the arguments from a position on.
fn call(request: Call<'_>, first: usize) -> ModuleCall<'_> {
    let name = match request.name {
        "json.forget" => "json.del",
        name => name,
    };
    let operation = OPERATIONS.iter().position(|it| *it == name);
    TYPE.call(
        operation.expect("each command has an operation") as u8,
        request.args.skip(first),
    )
}

pub(in crate::command) fn read(request: Call<'_>) -> Parsed<'_> {
    let call = call(request, 2);
    request.one(Action::ModuleRead { call })
}

pub(in crate::command) fn memory(request: Call<'_>) -> Parsed<'_> {
    let call = call(request, 3);
    request.one(Action::ModuleRead { call })
}

pub(in crate::command) fn get_all(request: Call<'_>) -> Parsed<'_> {
    let last = request.args.len() - 1;
    Path::parse(request.args.at(last)).map_err(|error| error.to_string().into_bytes())?;
    let (keys, call) = (request.args.take(last).skip(1), call(request, last));
    Ok(Command::Many(Many::ModuleReads { keys, call }))
}

pub(in crate::command) fn write(request: Call<'_>) -> Parsed<'_> {
    Ok(planned(request, None))
}

pub(in crate::command) fn set_all(request: Call<'_>) -> Parsed<'_> {
    match request.args.len() % 3 {
        1 => Ok(planned(request, Some(3))),
        _ => Err(ArgumentError::new(
            "ERR wrong number of arguments for 'json.mset' command",
        )),
    }
}

fn planned(request: Call<'_>, width: Option<usize>) -> Command<'_> {
    Command::Many(Many::Planned(Planned {
        of: &TYPE,
        operation: call(request, 2).operation,
        args: request.args.skip(1),
        width,
    }))
}

/// The commands that have the effect of a patch, with `;` between them.
fn describe(call: ModuleCall<'_>, key: &[u8], line: &mut Line) {
    let commands = call
        .args
        .iter()
        .next()
        .and_then(Patch::decode)
        .map(|it| it.commands());
    let Some(commands) = commands.filter(|it| !it.is_empty()) else {
        line.word("TOUCH");
        return line.argument(key);
    };
    for (at, (name, args)) in commands.iter().enumerate() {
        if at > 0 {
            line.word(";");
        }
        line.word(name);
        line.argument(key);
        args.iter().for_each(|it| line.argument(it));
    }
}
