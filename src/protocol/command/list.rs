//! Lists: commands, operations and parsers.

use super::collection;
use super::data::{ArgumentError, Call, Command, Many, Parsed, Pop, WithoutKey};
use super::op::{Action, ValueType};
use super::operands::{End, ListSearch, Side};
use super::parse::{SYNTAX, integer, is};
use crate::wire::number;

macro_rules! list_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Lpush(list::push_left) "lpush" -3 [WRITE DENYOOM FAST] ONE List "1.0.0"
            {Write Leader Movable [RW INSERT] []} "O(M*log(N)) for M added elements in a list of N"
            "key element [element ...]"
            "Adds elements at the head of a list; returns the new length.",
        Rpush(list::push_right) "rpush" -3 [WRITE DENYOOM FAST] ONE List "1.0.0"
            {Write Leader Movable [RW INSERT] []} "O(M*log(N)) for M added elements in a list of N"
            "key element [element ...]"
            "Adds elements at the tail of a list; returns the new length.",
        Lpushx(list::push_left_if_present) "lpushx" -3 [WRITE DENYOOM FAST] ONE List "2.2.0"
            {Write Leader Movable [RW INSERT] []} "O(M*log(N)) for M added elements in a list of N"
            "key element [element ...]"
            "As LPUSH, but only if the list exists.",
        Rpushx(list::push_right_if_present) "rpushx" -3 [WRITE DENYOOM FAST] ONE List "2.2.0"
            {Write Leader Movable [RW INSERT] []} "O(M*log(N)) for M added elements in a list of N"
            "key element [element ...]"
            "As RPUSH, but only if the list exists.",
        Lpop(list::pop_left) "lpop" -2 [WRITE FAST] ONE List "1.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(M*log(N)) for M returned elements of a list of N"
            "key [count]"
            "Removes elements at the head of a list and returns them.",
        Rpop(list::pop_right) "rpop" -2 [WRITE FAST] ONE List "1.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(M*log(N)) for M returned elements of a list of N"
            "key [count]"
            "Removes elements at the tail of a list and returns them.",
        Llen(list::len) "llen" 2 [READONLY FAST] ONE List "1.0.0"
            {Read Leader Movable [RO] []} "O(1)"
            "key"
            "Returns the length of a list.",
        Lindex(list::index) "lindex" 3 [READONLY] ONE List "1.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)) where N is the length of the list"
            "key index"
            "Returns the element at a position, or nil.",
        Lrange(list::range) "lrange" 4 [READONLY] ONE List "1.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M) for M returned elements of a list of N"
            "key start stop"
            "Returns the elements in a range of positions.",
        Lpos(list::position) "lpos" -3 [READONLY] ONE List "6.0.6"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the length of the list"
            "key element [RANK rank] [COUNT num-matches] [MAXLEN len]"
            "Returns the position of an element.",
        Lset(list::set) "lset" 4 [WRITE DENYOOM] ONE List "1.0.0"
            {Write Leader Movable [RW UPDATE] []} "O(log(N)) where N is the length of the list"
            "key index element"
            "Replaces the element at a position.",
        Linsert(list::insert) "linsert" 5 [WRITE DENYOOM] ONE List "2.2.0"
            {Write Leader Movable [RW INSERT] []} "O(N) where N is the length of the list"
            "key BEFORE|AFTER pivot element"
            "Inserts an element before or after another one; returns the new length.",
        Lrem(list::remove) "lrem" 4 [WRITE] ONE List "1.0.0"
            {Write Leader Movable [RW DELETE] []} "O(N+M*log(N)) for M removed elements of a list of N"
            "key count element"
            "Removes elements with a value; returns their number.",
        Ltrim(list::trim) "ltrim" 4 [WRITE] ONE List "1.0.0"
            {Write Leader Movable [RW DELETE] []} "O(log(N)+M) for M removed elements of a list of N"
            "key start stop"
            "Removes all elements outside of a range of positions.",
        Lmove(list::move_element) "lmove" 5 [WRITE DENYOOM] TWO List "6.2.0"
            {Write Leader Movable [RW ACCESS DELETE, RW INSERT] []} "O(log(N)) where N is the length of the lists"
            "source destination LEFT|RIGHT LEFT|RIGHT"
            "Moves an element to another list and returns it.",
        Rpoplpush(list::pop_push) "rpoplpush" 3 [WRITE DENYOOM] TWO List "1.2.0"
            {Write Leader Movable [RW ACCESS DELETE, RW INSERT] []} "O(log(N)) where N is the length of the lists"
            "source destination"
            "Moves the last element of a list to the head of another one and returns it.",
        Lmpop(list::pop_first) "lmpop" -4 [WRITE] COUNTED List "7.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(K+M*log(N)) for K keys and M returned elements of N"
            "numkeys key [key ...] LEFT|RIGHT [COUNT count]"
            "Removes elements of the first list that is not empty, and returns them.",
        Blpop(list::pop_left_and_wait) "blpop" -3 [WRITE BLOCKING] ALL_BUT_LAST List "2.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(K+log(N)) for K keys and N elements"
            "key [key ...] timeout"
            "As LPOP on the first list that is not empty; waits for an element.",
        Brpop(list::pop_right_and_wait) "brpop" -3 [WRITE BLOCKING] ALL_BUT_LAST List "2.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(K+log(N)) for K keys and N elements"
            "key [key ...] timeout"
            "As RPOP on the first list that is not empty; waits for an element.",
        Blmove(list::move_and_wait) "blmove" 6 [WRITE DENYOOM BLOCKING] TWO List "6.2.0"
            {Write Leader Movable [RW ACCESS DELETE, RW INSERT] []} "O(log(N)) where N is the length of the lists"
            "source destination LEFT|RIGHT LEFT|RIGHT timeout"
            "As LMOVE, but waits for an element.",
        Brpoplpush(list::pop_push_and_wait) "brpoplpush" 4 [WRITE DENYOOM BLOCKING] TWO List "2.2.0"
            {Write Leader Movable [RW ACCESS DELETE, RW INSERT] []} "O(log(N)) where N is the length of the lists"
            "source destination timeout"
            "As RPOPLPUSH, but waits for an element.",
        Blmpop(list::pop_first_and_wait) "blmpop" -5 [WRITE BLOCKING] COUNTED_SECOND List "7.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(K+M*log(N)) for K keys and M returned elements of N"
            "timeout numkeys key [key ...] LEFT|RIGHT [COUNT count]"
            "As LMPOP, but waits for an element.",
    ] $($rest)* } };
}

macro_rules! list_operations {
    ([$($reads:tt)*] [$($writes:tt)*] $next:ident $($rest:ident)*) => { $next! {
        [$($reads)*
            /// The element at a position, or nil.
            List LIndex { index: i64 },
            /// The elements in a range.
            List LRange { start: i64, stop: i64 },
            /// Positions of an element.
            List LPos { element: &'a [u8], search: ListSearch },
        ]
        [$($writes)*
            /// The new length.
            0x38 "LPUSH" List LPush { elements: Strings<'a> },
            /// The new length.
            0x39 "RPUSH" List RPush { elements: Strings<'a> },
            /// The new length, 0 without the key.
            0x3a "LPUSHX" List LPushX { elements: Strings<'a> },
            /// The new length, 0 without the key.
            0x3b "RPUSHX" List RPushX { elements: Strings<'a> },
            /// The removed elements.
            0x3c "LPOP" List LPop { count: PopCount },
            /// The removed elements.
            0x3d "RPOP" List RPop { count: PopCount },
            /// `OK`, or an error without the key or the position.
            0x3e "LSET" List LSet { index: i64, element: &'a [u8] },
            /// The new length, -1 without the pivot, 0 without the key.
            0x3f "LINSERT" List LInsert { side: Side, pivot: &'a [u8], element: &'a [u8] },
            /// Number of removed elements. `count`: so many from the head, from the tail if negative, all if 0.
            0x40 "LREM" List LRem { count: i64, element: &'a [u8] },
            /// `OK`.
            0x41 "LTRIM" List LTrim { start: i64, stop: i64 },
        ]
        $($rest)*
    } };
}

fn end(word: &[u8]) -> Option<End> {
    match () {
        () if is(word, "LEFT") => Some(End::Left),
        () if is(word, "RIGHT") => Some(End::Right),
        () => None,
    }
}

pub(super) fn push_left(call: Call<'_>) -> Parsed<'_> {
    let elements = call.args.skip(2).into();
    call.one(Action::LPush { elements })
}

pub(super) fn push_right(call: Call<'_>) -> Parsed<'_> {
    let elements = call.args.skip(2).into();
    call.one(Action::RPush { elements })
}

pub(super) fn push_left_if_present(call: Call<'_>) -> Parsed<'_> {
    let elements = call.args.skip(2).into();
    call.one(Action::LPushX { elements })
}

pub(super) fn push_right_if_present(call: Call<'_>) -> Parsed<'_> {
    let elements = call.args.skip(2).into();
    call.one(Action::RPushX { elements })
}

pub(super) fn pop_left(call: Call<'_>) -> Parsed<'_> {
    let count = collection::pop_count(call)?;
    call.one(Action::LPop { count })
}

pub(super) fn pop_right(call: Call<'_>) -> Parsed<'_> {
    let count = collection::pop_count(call)?;
    call.one(Action::RPop { count })
}

pub(super) fn len(call: Call<'_>) -> Parsed<'_> {
    collection::count(call, ValueType::List)
}

pub(super) fn index(call: Call<'_>) -> Parsed<'_> {
    let index = integer(call.args.at(2));
    let index = index.map_err(|error| error.or_without_key(WithoutKey::Nil))?;
    call.one(Action::LIndex { index })
}

pub(super) fn range(call: Call<'_>) -> Parsed<'_> {
    let (start, stop) = (integer(call.args.at(2))?, integer(call.args.at(3))?);
    call.one(Action::LRange { start, stop })
}

pub(super) fn position(call: Call<'_>) -> Parsed<'_> {
    const NO_RANK: ArgumentError = ArgumentError::new(
        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start \
         from the end of the list",
    );
    let element = call.args.at(2);
    let mut search = ListSearch {
        rank: 1,
        count: None,
        compared_max: 0,
    };
    let mut options = call.args.skip(3).iter();
    while let Some(word) = options.next() {
        let value = options.next().ok_or(SYNTAX)?;
        let positive = |error| {
            let number = number::parse_i64(value).and_then(|number| usize::try_from(number).ok());
            number.ok_or(ArgumentError::new(error))
        };
        match () {
            () if is(word, "RANK") => {
                search.rank = integer(value)?;
                if search.rank == 0 {
                    return Err(NO_RANK);
                }
            }
            () if is(word, "COUNT") => {
                search.count = Some(positive("ERR COUNT can't be negative")?);
            }
            () if is(word, "MAXLEN") => {
                search.compared_max = positive("ERR MAXLEN can't be negative")?;
            }
            () => return Err(SYNTAX),
        }
    }
    call.one(Action::LPos { element, search })
}

pub(super) fn set(call: Call<'_>) -> Parsed<'_> {
    let index = integer(call.args.at(2));
    let index =
        index.map_err(|error| error.or_without_key(WithoutKey::Error("ERR no such key")))?;
    let element = call.args.at(3);
    call.one(Action::LSet { index, element })
}

pub(super) fn insert(call: Call<'_>) -> Parsed<'_> {
    let side = match call.args.at(2) {
        word if is(word, "BEFORE") => Side::Before,
        word if is(word, "AFTER") => Side::After,
        _ => return Err(SYNTAX),
    };
    let (pivot, element) = (call.args.at(3), call.args.at(4));
    call.one(Action::LInsert {
        side,
        pivot,
        element,
    })
}

pub(super) fn remove(call: Call<'_>) -> Parsed<'_> {
    let (count, element) = (integer(call.args.at(2))?, call.args.at(3));
    call.one(Action::LRem { count, element })
}

pub(super) fn trim(call: Call<'_>) -> Parsed<'_> {
    let (start, stop) = (integer(call.args.at(2))?, integer(call.args.at(3))?);
    call.one(Action::LTrim { start, stop })
}

fn move_between(call: Call<'_>, from_end: End, to_end: End, timeout_ms: Option<u64>) -> Parsed<'_> {
    Ok(Command::Many(Many::MoveElement {
        from: call.args.at(1),
        to: call.args.at(2),
        from_end,
        to_end,
        timeout_ms,
    }))
}

pub(super) fn move_element(call: Call<'_>) -> Parsed<'_> {
    match (end(call.args.at(3)), end(call.args.at(4))) {
        (Some(from_end), Some(to_end)) => move_between(call, from_end, to_end, None),
        _ => Err(SYNTAX),
    }
}

pub(super) fn move_and_wait(call: Call<'_>) -> Parsed<'_> {
    match (end(call.args.at(3)), end(call.args.at(4))) {
        (Some(from_end), Some(to_end)) => {
            let timeout_ms = collection::timeout_ms(call.args.at(5))?;
            move_between(call, from_end, to_end, Some(timeout_ms))
        }
        _ => Err(SYNTAX),
    }
}

pub(super) fn pop_push(call: Call<'_>) -> Parsed<'_> {
    move_between(call, End::Right, End::Left, None)
}

pub(super) fn pop_push_and_wait(call: Call<'_>) -> Parsed<'_> {
    let timeout_ms = collection::timeout_ms(call.args.at(3))?;
    move_between(call, End::Right, End::Left, Some(timeout_ms))
}

pub(super) fn pop_left_and_wait(call: Call<'_>) -> Parsed<'_> {
    collection::pop_and_wait(call, Pop::List(End::Left))
}

pub(super) fn pop_right_and_wait(call: Call<'_>) -> Parsed<'_> {
    collection::pop_and_wait(call, Pop::List(End::Right))
}

pub(super) fn pop_first(call: Call<'_>) -> Parsed<'_> {
    collection::pop_first(call, 1, |word| end(word).map(Pop::List))
}

pub(super) fn pop_first_and_wait(call: Call<'_>) -> Parsed<'_> {
    collection::pop_first(call, 2, |word| end(word).map(Pop::List))
}
