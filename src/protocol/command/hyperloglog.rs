//! HyperLogLogs, which are strings: commands, operations and parsers.

use super::data::{Call, Command, Many, Parsed};
use super::op::Action;

macro_rules! hyperloglog_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Pfadd(hyperloglog::add) "pfadd" -2 [WRITE DENYOOM FAST] ONE HyperLogLog "2.8.9"
            {Write Leader Movable [RW INSERT] []} "O(N) where N is the number of added elements"
            "key [element [element ...]]"
            "Adds elements to a HyperLogLog; returns 1 if its estimate may have changed, otherwise 0.",
        Pfcount(hyperloglog::count) "pfcount" -2 [READONLY] ALL HyperLogLog "2.8.9"
            {Read Leader Movable [RW ACCESS] []} "O(N) where N is the number of keys"
            "key [key ...]"
            "Returns the estimated number of different elements that the keys have together.",
        Pfmerge(hyperloglog::merge) "pfmerge" -2 [WRITE DENYOOM] ALL HyperLogLog "2.8.9"
            {Write Leader Movable [RW ACCESS INSERT, RO ACCESS] []} "O(N) where N is the number of keys"
            "destkey [sourcekey [sourcekey ...]]"
            "Adds the elements of other HyperLogLogs to the first one.",
    ] $($rest)* } };
}

macro_rules! hyperloglog_operations {
    ([$($reads:tt)*] [$($writes:tt)*] $next:ident $($rest:ident)*) => { $next! {
        [$($reads)*
            /// The estimated number of different elements.
            String PfCount,
        ]
        [$($writes)*
            /// 1 if the key was created or a register has changed, otherwise 0.
            0x55 "PFADD" String PfAdd { elements: Strings<'a> },
        ]
        $($rest)*
    } };
}

pub(super) fn add(call: Call<'_>) -> Parsed<'_> {
    let elements = call.args.skip(2).into();
    call.one(Action::PfAdd { elements })
}

pub(super) fn count(call: Call<'_>) -> Parsed<'_> {
    match call.args.len() {
        2 => call.one(Action::PfCount),
        _ => Ok(Command::Many(Many::CountElements {
            keys: call.args.skip(1),
        })),
    }
}

pub(super) fn merge(call: Call<'_>) -> Parsed<'_> {
    Ok(Command::Many(Many::MergeElements {
        keys: call.args.skip(1),
    }))
}
