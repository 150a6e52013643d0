//! Sorted sets: commands, operations and parsers.

use super::collection;
use super::combine::{Aggregate, Combine, CombineAnswer, SetOperator};
use super::data::{ArgumentError, Call, Command, Many, Parsed, Pop};
use super::op::{Action, ValueType};
use super::operands::{
    ADD_OPTIONS, AddOptions, Page, PopCount, ScoreBound, ScoredMembers, SortedRange,
};
use super::parse::{NOT_A_FLOAT, SYNTAX, as_c_string, decimal, double, integer, is, wrong_arity};
use super::set::keys_and_limit;
use crate::wire::request::Args;

macro_rules! sorted_set_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Zadd(sorted_set::add) "zadd" -4 [WRITE DENYOOM FAST] ONE SortedSet "1.2.0"
            {Write Leader Movable [RW UPDATE] []} "O(M*log(N)) for M given members and a set of N"
            "key [NX|XX] [GT|LT] [CH] [INCR] score member [score member ...]"
            "Adds members to a sorted set or changes their scores; returns how many are new.",
        Zincrby(sorted_set::incr_by) "zincrby" 4 [WRITE DENYOOM FAST] ONE SortedSet "1.2.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(log(N)) where N is the number of members"
            "key increment member"
            "Adds to the score of a member; returns the new score.",
        Zrem(sorted_set::remove) "zrem" -3 [WRITE FAST] ONE SortedSet "1.2.0"
            {Write Leader Movable [RW DELETE] []} "O(M*log(N)) for M given members and a set of N"
            "key member [member ...]"
            "Removes members from a sorted set; returns how many existed.",
        Zremrangebyrank(sorted_set::remove_by_rank) "zremrangebyrank" 4 [WRITE] ONE SortedSet "2.0.0"
            {Write Leader Movable [RW DELETE] []} "O(M*log(N)) for M removed members of N"
            "key start stop"
            "Removes the members in a range of ranks; returns their number.",
        Zremrangebyscore(sorted_set::remove_by_score) "zremrangebyscore" 4 [WRITE] ONE SortedSet "1.2.0"
            {Write Leader Movable [RW DELETE] []} "O(M*log(N)) for M removed members of N"
            "key min max"
            "Removes the members in a range of scores; returns their number.",
        Zremrangebylex(sorted_set::remove_by_lex) "zremrangebylex" 4 [WRITE] ONE SortedSet "2.8.9"
            {Write Leader Movable [RW DELETE] []} "O(M*log(N)) for M removed members of N"
            "key min max"
            "Removes the members in a lexicographical range; returns their number.",
        Zscore(sorted_set::score) "zscore" 3 [READONLY FAST] ONE SortedSet "1.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)) where N is the number of members"
            "key member"
            "Returns the score of a member, or nil.",
        Zmscore(sorted_set::scores) "zmscore" -3 [READONLY FAST] ONE SortedSet "6.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(M*log(N)) for M given members and a set of N"
            "key member [member ...]"
            "Returns the scores of several members, nil for absent ones.",
        Zcard(sorted_set::len) "zcard" 2 [READONLY FAST] ONE SortedSet "1.2.0"
            {Read Leader Movable [RO] []} "O(1)"
            "key"
            "Returns the number of members.",
        Zcount(sorted_set::count) "zcount" 4 [READONLY FAST] ONE SortedSet "2.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)) where N is the number of members"
            "key min max"
            "Returns the number of members in a range of scores.",
        Zlexcount(sorted_set::lex_count) "zlexcount" 4 [READONLY FAST] ONE SortedSet "2.8.9"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)) where N is the number of members"
            "key min max"
            "Returns the number of members in a lexicographical range.",
        Zrank(sorted_set::rank) "zrank" -3 [READONLY FAST] ONE SortedSet "2.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)) where N is the number of members"
            "key member [WITHSCORE]"
            "Returns the position of a member, from the lowest score; nil without the member.",
        Zrevrank(sorted_set::reverse_rank) "zrevrank" -3 [READONLY FAST] ONE SortedSet "2.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)) where N is the number of members"
            "key member [WITHSCORE]"
            "Returns the position of a member, from the highest score; nil without the member.",
        Zrange(sorted_set::range) "zrange" -4 [READONLY] ONE SortedSet "1.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M) for M returned members of N"
            "key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]"
            "Returns the members in a range of ranks, scores or names.",
        Zrangestore(sorted_set::range_store) "zrangestore" -5 [WRITE DENYOOM] TWO SortedSet "6.2.0"
            {Write Leader Movable [OW UPDATE, RO ACCESS] []} "O(log(N)+M*log(M)) for M stored members of N"
            "dst src min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]"
            "Stores the members in a range of another sorted set; returns their number.",
        Zrevrange(sorted_set::reverse_range) "zrevrange" -4 [READONLY] ONE SortedSet "1.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M) for M returned members of N"
            "key start stop [WITHSCORES]"
            "Returns the members in a range of ranks, from the highest score.",
        Zrangebyscore(sorted_set::range_by_score) "zrangebyscore" -4 [READONLY] ONE SortedSet "1.0.5"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M) for M returned members of N"
            "key min max [WITHSCORES] [LIMIT offset count]"
            "Returns the members in a range of scores.",
        Zrevrangebyscore(sorted_set::reverse_range_by_score) "zrevrangebyscore" -4 [READONLY] ONE SortedSet "2.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M) for M returned members of N"
            "key max min [WITHSCORES] [LIMIT offset count]"
            "Returns the members in a range of scores, from the highest score.",
        Zrangebylex(sorted_set::range_by_lex) "zrangebylex" -4 [READONLY] ONE SortedSet "2.8.9"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M) for M returned members of N"
            "key min max [LIMIT offset count]"
            "Returns the members in a lexicographical range.",
        Zrevrangebylex(sorted_set::reverse_range_by_lex) "zrevrangebylex" -4 [READONLY] ONE SortedSet "2.8.9"
            {Read Leader Movable [RO ACCESS] []} "O(log(N)+M) for M returned members of N"
            "key max min [LIMIT offset count]"
            "Returns the members in a lexicographical range, from its end.",
        Zpopmin(sorted_set::pop_min) "zpopmin" -2 [WRITE FAST] ONE SortedSet "5.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(M*log(N)) for M returned members of N"
            "key [count]"
            "Removes the members with the lowest scores and returns them.",
        Zpopmax(sorted_set::pop_max) "zpopmax" -2 [WRITE FAST] ONE SortedSet "5.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(M*log(N)) for M returned members of N"
            "key [count]"
            "Removes the members with the highest scores and returns them.",
        Zmpop(sorted_set::pop_first) "zmpop" -4 [WRITE] COUNTED SortedSet "7.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(K+M*log(N)) for K keys and M returned elements of N"
            "numkeys key [key ...] MIN|MAX [COUNT count]"
            "Removes members of the first sorted set that is not empty, and returns them.",
        Bzpopmin(sorted_set::pop_min_and_wait) "bzpopmin" -3 [WRITE FAST BLOCKING] ALL_BUT_LAST SortedSet "5.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(K+log(N)) for K keys and N elements"
            "key [key ...] timeout"
            "As ZPOPMIN on the first sorted set that is not empty; waits for a member.",
        Bzpopmax(sorted_set::pop_max_and_wait) "bzpopmax" -3 [WRITE FAST BLOCKING] ALL_BUT_LAST SortedSet "5.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(K+log(N)) for K keys and N elements"
            "key [key ...] timeout"
            "As ZPOPMAX on the first sorted set that is not empty; waits for a member.",
        Bzmpop(sorted_set::pop_first_and_wait) "bzmpop" -5 [WRITE BLOCKING] COUNTED_SECOND SortedSet "7.0.0"
            {Write Leader Movable [RW ACCESS DELETE] []} "O(K+M*log(N)) for K keys and M returned elements of N"
            "timeout numkeys key [key ...] MIN|MAX [COUNT count]"
            "As ZMPOP, but waits for a member.",
        Zrandmember(sorted_set::random) "zrandmember" -2 [READONLY] ONE SortedSet "6.2.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(M*log(N)) for M returned members of N"
            "key [count [WITHSCORES]]"
            "Returns random members.",
        Zscan(sorted_set::scan) "zscan" -3 [READONLY] ONE SortedSet "2.8.0"
            {Read Leader Movable [RO ACCESS] [Varying]} "O(log(N)+COUNT) for a call, where N is the number of elements"
            "key cursor [MATCH pattern] [COUNT count] [NOSCORES]"
            "Iterates over the members of a sorted set in steps.",
        Zunion(sorted_set::union) "zunion" -3 [READONLY] COUNTED SortedSet "6.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(N*log(N)) where N is the total number of members"
            "numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM|MIN|MAX|COUNT] [WITHSCORES]"
            "Returns the members that any of the sorted sets has.",
        Zunionstore(sorted_set::union_store) "zunionstore" -4 [WRITE DENYOOM] COUNTED_AFTER_ONE SortedSet "2.0.0"
            {Write Leader Movable [OW UPDATE, RO ACCESS] []} "O(N*log(N)) where N is the total number of members"
            "destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM|MIN|MAX|COUNT]"
            "Stores the members that any of the sorted sets has; returns their number.",
        Zinter(sorted_set::inter) "zinter" -3 [READONLY] COUNTED SortedSet "6.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(K*M*log(N)) for K sets, M members in the smallest and N in the largest"
            "numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM|MIN|MAX|COUNT] [WITHSCORES]"
            "Returns the members that all sorted sets have.",
        Zinterstore(sorted_set::inter_store) "zinterstore" -4 [WRITE DENYOOM] COUNTED_AFTER_ONE SortedSet "2.0.0"
            {Write Leader Movable [OW UPDATE, RO ACCESS] []}
            "O(K*M*log(N)) for K sets, M members in the smallest and N in the largest"
            "destination numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM|MIN|MAX|COUNT]"
            "Stores the members that all sorted sets have; returns their number.",
        Zintercard(sorted_set::inter_card) "zintercard" -3 [READONLY] COUNTED SortedSet "7.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(K*M*log(N)) for K sets, M members in the smallest and N in the largest"
            "numkeys key [key ...] [LIMIT limit]"
            "Returns the number of members that all sorted sets have.",
        Zdiff(sorted_set::diff) "zdiff" -3 [READONLY] COUNTED SortedSet "6.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(K*M*log(N)) for K sets, M members in the first and N in the largest"
            "numkeys key [key ...] [WITHSCORES]"
            "Returns the members that only the first sorted set has.",
        Zdiffstore(sorted_set::diff_store) "zdiffstore" -4 [WRITE DENYOOM] COUNTED_AFTER_ONE SortedSet "6.2.0"
            {Write Leader Movable [OW UPDATE, RO ACCESS] []} "O(K*M*log(N)) for K sets, M members in the first and N in the largest"
            "destination numkeys key [key ...]"
            "Stores the members that only the first sorted set has; returns their number.",
    ] $($rest)* } };
}

macro_rules! sorted_set_operations {
    ([$($reads:tt)*] [$($writes:tt)*] $next:ident $($rest:ident)*) => { $next! {
        [$($reads)*
            /// The score of a member, or nil.
            SortedSet ZScore { member: &'a [u8] },
            /// The scores of members, nil for absent ones.
            SortedSet ZMScore { members: Strings<'a> },
            /// The position of a member, or nil.
            SortedSet ZRank { member: &'a [u8], is_reversed: bool, with_score: bool },
            /// Number of members in a range.
            SortedSet ZCount { range: SortedRange<'a> },
            /// Members in a range.
            SortedSet ZRange { range: SortedRange<'a>, page: Page, with_scores: bool },
        ]
        [$($writes)*
            /// What [`AddOptions`] say.
            0x30 "ZADD" SortedSet ZAdd { options: AddOptions, members: ScoredMembers<'a> },
            /// Number of removed members.
            0x31 "ZREM" SortedSet ZRem { members: Strings<'a> },
            /// Number of removed members.
            0x32 "ZREMRANGEBYRANK" SortedSet ZRemRangeByRank { start: i64, stop: i64 },
            /// Number of removed members.
            0x33 "ZREMRANGEBYSCORE" SortedSet ZRemRangeByScore { min: ScoreBound, max: ScoreBound },
            /// Number of removed members; see [`SortedRange::Lex`].
            0x34 "ZREMRANGEBYLEX" SortedSet ZRemRangeByLex { min: &'a [u8], max: &'a [u8] },
            /// The removed members and their scores.
            0x35 "ZPOPMIN" SortedSet ZPopMin { count: PopCount },
            /// The removed members and their scores.
            0x36 "ZPOPMAX" SortedSet ZPopMax { count: PopCount },
        ]
        $($rest)*
    } };
}

fn score_bound(text: &[u8]) -> Result<ScoreBound, ArgumentError> {
    let (is_excluded, text) = match text {
        [b'(', rest @ ..] => (true, rest),
        _ => (false, text),
    };
    // As C reads numbers: after blanks, up to a NUL byte, and without digits as zero.
    let text = as_c_string(text.trim_ascii_start());
    let text = if text.is_empty() { b"0" } else { text };
    let score = double(text).ok_or(ArgumentError::new("ERR min or max is not a float"))?;
    Ok(ScoreBound { score, is_excluded })
}

fn lex_bound(text: &[u8]) -> Result<&[u8], ArgumentError> {
    match text {
        b"-" | b"+" | [b'(' | b'[', ..] => Ok(text),
        _ => Err(ArgumentError::new(
            "ERR min or max not valid string range item",
        )),
    }
}

/// By what a range is given.
#[derive(Clone, Copy, PartialEq, Eq)]
enum By {
    Rank,
    Score,
    Lex,
}

impl By {
    fn range<'a>(self, min: &'a [u8], max: &'a [u8]) -> Result<SortedRange<'a>, ArgumentError> {
        Ok(match self {
            By::Rank => SortedRange::Rank {
                start: integer(min)?,
                stop: integer(max)?,
            },
            By::Score => SortedRange::Score {
                min: score_bound(min)?,
                max: score_bound(max)?,
            },
            By::Lex => SortedRange::Lex {
                min: lex_bound(min)?,
                max: lex_bound(max)?,
            },
        })
    }
}

/// Parses a range from the argument `at` on, and its options. `None`: options decide by what it is given, and the
/// order.
fn parse_range<'a>(
    args: Args<'a>,
    at: usize,
    form: Option<(By, bool)>,
    may_have_scores: bool,
) -> Result<(SortedRange<'a>, Page, bool), ArgumentError> {
    let (mut by, mut is_reversed) = form.unwrap_or((By::Rank, false));
    let (mut limits, mut with_scores) = ((0, -1), false);
    let mut options = args.skip(at + 2).iter();
    while let Some(word) = options.next() {
        match () {
            () if may_have_scores && is(word, "WITHSCORES") => with_scores = true,
            () if is(word, "LIMIT") && options.len() >= 2 => {
                let mut next = || integer(options.next().unwrap_or_default());
                limits = (next()?, next()?);
            }
            () if form.is_none() && !is_reversed && is(word, "REV") => is_reversed = true,
            () if form.is_none() && by == By::Rank && is(word, "BYSCORE") => by = By::Score,
            () if form.is_none() && by == By::Rank && is(word, "BYLEX") => by = By::Lex,
            () => return Err(SYNTAX),
        }
    }
    if limits.1 != -1 && by == By::Rank {
        return Err(ArgumentError::new(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
        ));
    }
    if with_scores && by == By::Lex {
        return Err(ArgumentError::new(
            "ERR syntax error, WITHSCORES not supported in combination with BYLEX",
        ));
    }
    let (mut min, mut max) = (args.at(at), args.at(at + 1));
    if is_reversed && by != By::Rank {
        std::mem::swap(&mut min, &mut max);
    }
    let page = Page {
        is_reversed,
        // With ranks, Redis ignores LIMIT if its count is -1.
        offset: match by {
            By::Rank => 0,
            _ => usize::try_from(limits.0).unwrap_or(usize::MAX),
        },
        limit: usize::try_from(limits.1).unwrap_or(usize::MAX),
    };
    Ok((by.range(min, max)?, page, with_scores))
}

fn range_of(call: Call<'_>, form: Option<(By, bool)>) -> Parsed<'_> {
    let (range, page, with_scores) = parse_range(call.args, 2, form, true)?;
    call.one(Action::ZRange {
        range,
        page,
        with_scores,
    })
}

pub(super) fn range(call: Call<'_>) -> Parsed<'_> {
    range_of(call, None)
}

pub(super) fn reverse_range(call: Call<'_>) -> Parsed<'_> {
    range_of(call, Some((By::Rank, true)))
}

pub(super) fn range_by_score(call: Call<'_>) -> Parsed<'_> {
    range_of(call, Some((By::Score, false)))
}

pub(super) fn reverse_range_by_score(call: Call<'_>) -> Parsed<'_> {
    range_of(call, Some((By::Score, true)))
}

pub(super) fn range_by_lex(call: Call<'_>) -> Parsed<'_> {
    range_of(call, Some((By::Lex, false)))
}

pub(super) fn reverse_range_by_lex(call: Call<'_>) -> Parsed<'_> {
    range_of(call, Some((By::Lex, true)))
}

pub(super) fn range_store(call: Call<'_>) -> Parsed<'_> {
    let (range, page, _) = parse_range(call.args, 3, None, false)?;
    Ok(Command::Many(Many::StoreRange {
        to: call.args.at(1),
        from: call.args.at(2),
        range,
        page,
    }))
}

pub(super) fn add(call: Call<'_>) -> Parsed<'_> {
    let (args, mut options, mut at) = (call.args, AddOptions::default(), 2);
    while let Some(word) = args.get(at)
        && let Some(bit) = ADD_OPTIONS.iter().position(|option| is(word, option))
    {
        options.0 |= 1 << bit;
        at += 1;
    }
    let pairs = args.skip(at);
    if pairs.is_empty() || !pairs.len().is_multiple_of(2) {
        return Err(SYNTAX);
    }
    let has = |option| options.has(option);
    if has(AddOptions::ABSENT) && has(AddOptions::PRESENT) {
        return Err(ArgumentError::new(
            "ERR XX and NX options at the same time are not compatible",
        ));
    }
    let directions = [AddOptions::ABSENT, AddOptions::GREATER, AddOptions::LESS];
    if directions.into_iter().filter(|&option| has(option)).count() > 1 {
        return Err(ArgumentError::new(
            "ERR GT, LT, and/or NX options at the same time are not compatible",
        ));
    }
    if has(AddOptions::INCREMENT) && pairs.len() > 2 {
        return Err(ArgumentError::new(
            "ERR INCR option supports a single increment-element pair",
        ));
    }
    let members = scored(pairs)?;
    call.one(Action::ZAdd { options, members })
}

/// Checks scores and members. Hexadecimal scores are converted, because replicas read only decimal ones.
#[inline]
fn scored(pairs: Args<'_>) -> Result<ScoredMembers<'_>, ArgumentError> {
    if pairs
        .iter()
        .step_by(2)
        .all(|score| decimal(score).is_some())
    {
        return Ok(ScoredMembers::Pairs(pairs.into()));
    }
    let converted = |at| Some((double(pairs.at(at))?, pairs.at(at + 1)));
    let members: Option<Vec<_>> = (0..pairs.len()).step_by(2).map(converted).collect();
    members.map(ScoredMembers::Numbers).ok_or(NOT_A_FLOAT)
}

pub(super) fn incr_by(call: Call<'_>) -> Parsed<'_> {
    let (options, members) = (AddOptions::INCREMENT, scored(call.args.skip(2))?);
    call.one(Action::ZAdd { options, members })
}

pub(super) fn remove(call: Call<'_>) -> Parsed<'_> {
    let members = call.args.skip(2).into();
    call.one(Action::ZRem { members })
}

pub(super) fn remove_by_rank(call: Call<'_>) -> Parsed<'_> {
    let (start, stop) = (integer(call.args.at(2))?, integer(call.args.at(3))?);
    call.one(Action::ZRemRangeByRank { start, stop })
}

pub(super) fn remove_by_score(call: Call<'_>) -> Parsed<'_> {
    let (min, max) = (score_bound(call.args.at(2))?, score_bound(call.args.at(3))?);
    call.one(Action::ZRemRangeByScore { min, max })
}

pub(super) fn remove_by_lex(call: Call<'_>) -> Parsed<'_> {
    let (min, max) = (lex_bound(call.args.at(2))?, lex_bound(call.args.at(3))?);
    call.one(Action::ZRemRangeByLex { min, max })
}

pub(super) fn score(call: Call<'_>) -> Parsed<'_> {
    let member = call.args.at(2);
    call.one(Action::ZScore { member })
}

pub(super) fn scores(call: Call<'_>) -> Parsed<'_> {
    let members = call.args.skip(2).into();
    call.one(Action::ZMScore { members })
}

pub(super) fn len(call: Call<'_>) -> Parsed<'_> {
    collection::count(call, ValueType::SortedSet)
}

pub(super) fn count(call: Call<'_>) -> Parsed<'_> {
    let range = By::Score.range(call.args.at(2), call.args.at(3))?;
    call.one(Action::ZCount { range })
}

pub(super) fn lex_count(call: Call<'_>) -> Parsed<'_> {
    let range = By::Lex.range(call.args.at(2), call.args.at(3))?;
    call.one(Action::ZCount { range })
}

fn rank_of(call: Call<'_>, is_reversed: bool) -> Parsed<'_> {
    let with_score = match call.args.get(3) {
        _ if call.args.len() > 4 => return Err(wrong_arity(call.name)),
        Some(word) if !is(word, "WITHSCORE") => return Err(SYNTAX),
        word => word.is_some(),
    };
    call.one(Action::ZRank {
        member: call.args.at(2),
        with_score,
        is_reversed,
    })
}

pub(super) fn rank(call: Call<'_>) -> Parsed<'_> {
    rank_of(call, false)
}

pub(super) fn reverse_rank(call: Call<'_>) -> Parsed<'_> {
    rank_of(call, true)
}

fn pop(call: Call<'_>) -> Result<PopCount, ArgumentError> {
    match call.args.len() > 3 {
        true => Err(SYNTAX),
        false => collection::pop_count(call),
    }
}

pub(super) fn pop_min(call: Call<'_>) -> Parsed<'_> {
    let count = pop(call)?;
    call.one(Action::ZPopMin { count })
}

pub(super) fn pop_max(call: Call<'_>) -> Parsed<'_> {
    let count = pop(call)?;
    call.one(Action::ZPopMax { count })
}

fn extreme(word: &[u8]) -> Option<Pop> {
    match () {
        () if is(word, "MIN") => Some(Pop::Min),
        () if is(word, "MAX") => Some(Pop::Max),
        () => None,
    }
}

pub(super) fn pop_first(call: Call<'_>) -> Parsed<'_> {
    collection::pop_first(call, 1, extreme)
}

pub(super) fn pop_first_and_wait(call: Call<'_>) -> Parsed<'_> {
    collection::pop_first(call, 2, extreme)
}

pub(super) fn pop_min_and_wait(call: Call<'_>) -> Parsed<'_> {
    collection::pop_and_wait(call, Pop::Min)
}

pub(super) fn pop_max_and_wait(call: Call<'_>) -> Parsed<'_> {
    collection::pop_and_wait(call, Pop::Max)
}

pub(super) fn random(call: Call<'_>) -> Parsed<'_> {
    collection::random(call, ValueType::SortedSet, Some("WITHSCORES"))
}

pub(super) fn scan(call: Call<'_>) -> Parsed<'_> {
    collection::scan(call, ValueType::SortedSet)
}

/// The number of keys that follow argument `at`.
fn number_of_keys(call: Call<'_>, at: usize) -> Result<usize, ArgumentError> {
    let number = usize::try_from(integer(call.args.at(at))?).ok();
    match number.filter(|&number| number > 0) {
        Some(number) if number < call.args.len() - at => Ok(number),
        Some(_) => Err(SYNTAX),
        None => Err(format!(
            "ERR at least 1 input key is needed for '{}' command",
            call.name
        )
        .into_bytes()
        .into()),
    }
}

/// Parses a combination from the number of keys on. `to`: the key that it replaces.
fn combine<'a>(call: Call<'a>, operator: SetOperator, to: Option<&'a [u8]>) -> Parsed<'a> {
    let at = if to.is_some() { 2 } else { 1 };
    let number = number_of_keys(call, at)?;
    let mut combine = Combine {
        operator,
        is_sorted: true,
        sources: call.args.skip(at + 1).take(number),
        weights: Vec::new(),
        aggregate: Aggregate::Sum,
        answer: match to {
            Some(to) => CombineAnswer::Store { to },
            None => CombineAnswer::Elements { with_scores: false },
        },
    };
    let mut options = call.args.skip(at + 1 + number).iter();
    while let Some(word) = options.next() {
        let may_weigh = operator != SetOperator::Difference;
        if may_weigh && is(word, "WEIGHTS") && options.len() >= number {
            let weights = options.by_ref().take(number).map(double);
            let weights: Option<Vec<f64>> = weights.collect();
            let error = ArgumentError::new("ERR weight value is not a float");
            combine.weights = weights.ok_or(error)?;
        } else if may_weigh && is(word, "AGGREGATE") && options.len() >= 1 {
            combine.aggregate = match options.next().unwrap_or_default() {
                word if is(word, "SUM") => Aggregate::Sum,
                word if is(word, "MIN") => Aggregate::Min,
                word if is(word, "MAX") => Aggregate::Max,
                word if is(word, "COUNT") => Aggregate::Count,
                _ => return Err(SYNTAX),
            };
        } else if to.is_none() && is(word, "WITHSCORES") {
            combine.answer = CombineAnswer::Elements { with_scores: true };
        } else {
            return Err(SYNTAX);
        }
    }
    Ok(Command::Many(Many::Combine(Box::new(combine))))
}

pub(super) fn union(call: Call<'_>) -> Parsed<'_> {
    combine(call, SetOperator::Union, None)
}

pub(super) fn inter(call: Call<'_>) -> Parsed<'_> {
    combine(call, SetOperator::Intersection, None)
}

pub(super) fn diff(call: Call<'_>) -> Parsed<'_> {
    combine(call, SetOperator::Difference, None)
}

pub(super) fn union_store(call: Call<'_>) -> Parsed<'_> {
    combine(call, SetOperator::Union, Some(call.args.at(1)))
}

pub(super) fn inter_store(call: Call<'_>) -> Parsed<'_> {
    combine(call, SetOperator::Intersection, Some(call.args.at(1)))
}

pub(super) fn diff_store(call: Call<'_>) -> Parsed<'_> {
    combine(call, SetOperator::Difference, Some(call.args.at(1)))
}

pub(super) fn inter_card(call: Call<'_>) -> Parsed<'_> {
    let number = number_of_keys(call, 1)?;
    let (sources, limit) = keys_and_limit(call, number)?;
    Ok(Command::Many(Many::Combine(Box::new(Combine {
        operator: SetOperator::Intersection,
        is_sorted: true,
        sources,
        weights: Vec::new(),
        aggregate: Aggregate::Sum,
        answer: CombineAnswer::Count { limit },
    }))))
}
