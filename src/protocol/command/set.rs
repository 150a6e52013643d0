//! Sets: commands, operations and parsers.

use super::collection;
use super::combine::{Aggregate, Combine, CombineAnswer, SetOperator};
use super::data::{ArgumentError, Call, Command, Many, Parsed};
use super::op::{Action, ValueType};
use super::operands::Random;
use super::parse::{SYNTAX, is};
use crate::wire::number;
use crate::wire::request::Args;

macro_rules! set_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Sadd(set::add) "sadd" -3 [WRITE DENYOOM FAST] ONE Set "1.0.0"
            {Write Leader Movable [RW INSERT] []} "O(M*log(N)) for M given members and a set of N"
            "key member [member ...]"
            "Adds members to a set; returns how many are new.",
        Srem(set::remove) "srem" -3 [WRITE FAST] ONE Set "1.0.0"
            {Write Leader Movable [RW DELETE] []} "O(M*log(N)) for M given members and a set of N"
            "key member [member ...]"
            "Removes members from a set; returns how many existed.",
        Sismember(set::is_member) "sismember" 3 [READONLY FAST] ONE Set "1.0.0"
            {Read Leader Movable [RO] []} "O(log(N)) where N is the number of members"
            "key member"
            "Returns whether a set has a member: 1 or 0.",
        Smismember(set::are_members) "smismember" -3 [READONLY FAST] ONE Set "6.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(M*log(N)) for M given members and a set of N"
            "key member [member ...]"
            "Returns 1 or 0 for each of several members.",
        Scard(set::len) "scard" 2 [READONLY FAST] ONE Set "1.0.0"
            {Read Leader Movable [RO] []} "O(1)"
            "key"
            "Returns the number of members.",
        Smembers(set::members) "smembers" 2 [READONLY] ONE Set "1.0.0"
            {Read Leader Movable [RO ACCESS] [AnyOrder]} "O(N) where N is the number of members"
            "key"
            "Returns all members of a set.",
        Spop(set::pop) "spop" -2 [WRITE FAST] ONE Set "1.0.0"
            {Write Leader Movable [RW ACCESS DELETE] [Varying]} "O(M*log(N)) for M returned members of N"
            "key [count]"
            "Removes random members and returns them.",
        Srandmember(set::random) "srandmember" -2 [READONLY] ONE Set "1.0.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(M*log(N)) for M returned members of N"
            "key [count]"
            "Returns random members.",
        Smove(set::move_member) "smove" 4 [WRITE FAST] TWO Set "1.0.0"
            {Write Leader Movable [RW ACCESS DELETE, RW INSERT] []} "O(log(N)) where N is the number of members"
            "source destination member"
            "Moves a member to another set; returns 1 or 0.",
        Sinter(set::inter) "sinter" -2 [READONLY] ALL Set "1.0.0"
            {Read Leader Movable [RO ACCESS] [AnyOrder]} "O(K*M*log(N)) for K sets, M members in the smallest and N in the largest"
            "key [key ...]"
            "Returns the members that all sets have.",
        Sintercard(set::inter_card) "sintercard" -3 [READONLY] COUNTED Set "7.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(K*M*log(N)) for K sets, M members in the smallest and N in the largest"
            "numkeys key [key ...] [LIMIT limit]"
            "Returns the number of members that all sets have.",
        Sinterstore(set::inter_store) "sinterstore" -3 [WRITE DENYOOM] ALL Set "1.0.0"
            {Write Leader Movable [OW UPDATE, RO ACCESS] []}
            "O(K*M*log(N)) for K sets, M members in the smallest and N in the largest"
            "destination key [key ...]"
            "Stores the members that all sets have; returns their number.",
        Sunion(set::union) "sunion" -2 [READONLY] ALL Set "1.0.0"
            {Read Leader Movable [RO ACCESS] [AnyOrder]} "O(N*log(N)) where N is the total number of members"
            "key [key ...]"
            "Returns the members that any of the sets has.",
        Sunionstore(set::union_store) "sunionstore" -3 [WRITE DENYOOM] ALL Set "1.0.0"
            {Write Leader Movable [OW UPDATE, RO ACCESS] []} "O(N*log(N)) where N is the total number of members"
            "destination key [key ...]"
            "Stores the members that any of the sets has; returns their number.",
        Sdiff(set::diff) "sdiff" -2 [READONLY] ALL Set "1.0.0"
            {Read Leader Movable [RO ACCESS] [AnyOrder]} "O(K*M*log(N)) for K sets, M members in the first and N in the largest"
            "key [key ...]"
            "Returns the members that only the first set has.",
        Sdiffstore(set::diff_store) "sdiffstore" -3 [WRITE DENYOOM] ALL Set "1.0.0"
            {Write Leader Movable [OW UPDATE, RO ACCESS] []} "O(K*M*log(N)) for K sets, M members in the first and N in the largest"
            "destination key [key ...]"
            "Stores the members that only the first set has; returns their number.",
        Sscan(set::scan) "sscan" -3 [READONLY] ONE Set "2.8.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(log(N)+COUNT) for a call, where N is the number of elements"
            "key cursor [MATCH pattern] [COUNT count]"
            "Iterates over the members of a set in steps.",
    ] $($rest)* } };
}

macro_rules! set_operations {
    ([$($reads:tt)*] [$($writes:tt)*] $next:ident $($rest:ident)*) => { $next! {
        [$($reads)*
            /// 1 if the set has the member, else 0.
            Set SIsMember { member: &'a [u8] },
            /// 1 or 0 for each member.
            Set SMIsMember { members: Strings<'a> },
            /// All members.
            Set SMembers,
        ]
        [$($writes)*
            /// Number of new members.
            0x28 "SADD" Set SAdd { members: Strings<'a> },
            /// Number of removed members.
            0x29 "SREM" Set SRem { members: Strings<'a> },
            /// The removed members, which `random` chooses.
            0x2a "SPOP" Set SPop { count: PopCount, random: Random },
        ]
        $($rest)*
    } };
}

pub(super) fn add(call: Call<'_>) -> Parsed<'_> {
    let members = call.args.skip(2).into();
    call.one(Action::SAdd { members })
}

pub(super) fn remove(call: Call<'_>) -> Parsed<'_> {
    let members = call.args.skip(2).into();
    call.one(Action::SRem { members })
}

pub(super) fn is_member(call: Call<'_>) -> Parsed<'_> {
    let member = call.args.at(2);
    call.one(Action::SIsMember { member })
}

pub(super) fn are_members(call: Call<'_>) -> Parsed<'_> {
    let members = call.args.skip(2).into();
    call.one(Action::SMIsMember { members })
}

pub(super) fn len(call: Call<'_>) -> Parsed<'_> {
    collection::count(call, ValueType::Set)
}

pub(super) fn members(call: Call<'_>) -> Parsed<'_> {
    call.one(Action::SMembers)
}

pub(super) fn pop(call: Call<'_>) -> Parsed<'_> {
    if call.args.len() > 3 {
        return Err(SYNTAX);
    }
    let count = collection::pop_count(call)?;
    let random = Random(call.time.random);
    call.one(Action::SPop { count, random })
}

pub(super) fn random(call: Call<'_>) -> Parsed<'_> {
    collection::random(call, ValueType::Set, None)
}

pub(super) fn scan(call: Call<'_>) -> Parsed<'_> {
    collection::scan(call, ValueType::Set)
}

pub(super) fn move_member(call: Call<'_>) -> Parsed<'_> {
    let (from, to, member) = (call.args.at(1), call.args.at(2), call.args.skip(3));
    Ok(Command::Many(Many::MoveMember { from, to, member }))
}

/// A combination of sets.
fn of_sets<'a>(operator: SetOperator, sources: Args<'a>, answer: CombineAnswer<'a>) -> Parsed<'a> {
    Ok(Command::Many(Many::Combine(Box::new(Combine {
        operator,
        is_sorted: false,
        sources,
        weights: Vec::new(),
        aggregate: Aggregate::Sum,
        answer,
    }))))
}

fn combine(call: Call<'_>, operator: SetOperator) -> Parsed<'_> {
    let answer = CombineAnswer::Elements { with_scores: false };
    of_sets(operator, call.args.skip(1), answer)
}

fn store(call: Call<'_>, operator: SetOperator) -> Parsed<'_> {
    let answer = CombineAnswer::Store {
        to: call.args.at(1),
    };
    of_sets(operator, call.args.skip(2), answer)
}

pub(super) fn inter(call: Call<'_>) -> Parsed<'_> {
    combine(call, SetOperator::Intersection)
}

pub(super) fn union(call: Call<'_>) -> Parsed<'_> {
    combine(call, SetOperator::Union)
}

pub(super) fn diff(call: Call<'_>) -> Parsed<'_> {
    combine(call, SetOperator::Difference)
}

pub(super) fn inter_store(call: Call<'_>) -> Parsed<'_> {
    store(call, SetOperator::Intersection)
}

pub(super) fn union_store(call: Call<'_>) -> Parsed<'_> {
    store(call, SetOperator::Union)
}

pub(super) fn diff_store(call: Call<'_>) -> Parsed<'_> {
    store(call, SetOperator::Difference)
}

pub(super) fn inter_card(call: Call<'_>) -> Parsed<'_> {
    const NO_KEYS: ArgumentError = ArgumentError::new("ERR numkeys should be greater than 0");
    const TOO_MANY: ArgumentError =
        ArgumentError::new("ERR Number of keys can't be greater than number of args");
    let number = number::parse_i64(call.args.at(1)).and_then(|number| usize::try_from(number).ok());
    let number = number.filter(|&number| number > 0).ok_or(NO_KEYS)?;
    if number > call.args.len() - 2 {
        return Err(TOO_MANY);
    }
    let (keys, limit) = keys_and_limit(call, number)?;
    let answer = CombineAnswer::Count { limit };
    of_sets(SetOperator::Intersection, keys, answer)
}

/// The keys and the LIMIT of SINTERCARD and ZINTERCARD, which have `number` keys.
pub(super) fn keys_and_limit(
    call: Call<'_>,
    number: usize,
) -> Result<(Args<'_>, usize), ArgumentError> {
    let (mut options, mut limit) = (call.args.skip(2 + number).iter(), 0);
    while let Some(word) = options.next() {
        let value = options.next().filter(|_| is(word, "LIMIT")).ok_or(SYNTAX)?;
        let given = number::parse_i64(value).and_then(|limit| usize::try_from(limit).ok());
        limit = given.ok_or(ArgumentError::new("ERR LIMIT can't be negative"))?;
    }
    let limit = if limit == 0 { usize::MAX } else { limit };
    Ok((call.args.skip(2).take(number), limit))
}
