//! The statements `DECLARE`, `FETCH` and `MOVE`. A cursor is a portal with a complete result, so it can always scroll.

use std::ops::Range;

use super::link::{Failure, Result, SYNTAX};

/// `DECLARE`.
pub struct Declaration {
    pub name: String,
    pub is_binary: bool,
    /// `WITH HOLD`: the cursor stays open after a commit.
    pub is_held: bool,
    pub sql: String,
}

/// Where a cursor moves.
#[derive(Clone, Copy)]
enum Motion {
    /// Over this many rows, which are all returned.
    Steps(i64),
    /// To the row with this number; a negative one counts from the end.
    Absolute(i64),
    /// To the row at this distance.
    Relative(i64),
}

/// `FETCH` or `MOVE`.
#[derive(Clone)]
pub struct Fetch {
    pub name: String,
    /// False for `MOVE`.
    pub returns_rows: bool,
    motion: Motion,
}

/// The effect of a [`Fetch`].
pub struct Route {
    /// The rows to return, counted from 0.
    pub rows: Range<i64>,
    pub is_backward: bool,
    /// The new position of the cursor.
    pub end: i64,
}

impl Declaration {
    /// Parses a statement from its words. `rest` returns its text after the word with an index.
    pub fn parse<'a>(words: &[&str], rest: impl Fn(usize) -> &'a str) -> Result<Declaration> {
        let usage = || {
            let text = "usage: DECLARE name [BINARY] [[NO] SCROLL] CURSOR [WITH HOLD] FOR query";
            Failure::new(SYNTAX, text)
        };
        let end = 2 + words
            .iter()
            .skip(2)
            .position(|it| *it == "for")
            .ok_or_else(usage)?;
        let (options, is_held) = match &words[2..end] {
            [options @ .., "cursor", "with", "hold"] => (options, true),
            [options @ .., "cursor"] | [options @ .., "cursor", "without", "hold"] => {
                (options, false)
            }
            _ => return Err(usage()),
        };
        let is_known = |it: &&str| {
            matches!(
                *it,
                "binary" | "asensitive" | "insensitive" | "no" | "scroll"
            )
        };
        if !options.iter().all(is_known) {
            return Err(usage());
        }
        Ok(Declaration {
            name: words[1].to_owned(),
            is_binary: options.contains(&"binary"),
            is_held,
            sql: rest(end).to_owned(),
        })
    }
}

impl Fetch {
    /// Parses a statement from its words.
    pub fn parse(words: &[&str]) -> Result<Fetch> {
        let usage = || {
            let text = "usage: FETCH [NEXT|PRIOR|FIRST|LAST|ABSOLUTE n|RELATIVE n|[BACKWARD] [n|ALL]] FROM name";
            Failure::new(SYNTAX, text)
        };
        let ([first, direction @ .., "from" | "in", name] | [first, direction @ .., name]) = words
        else {
            return Err(usage());
        };
        let number = |words: &[&str]| words.concat().parse::<i64>().map_err(|_| usage());
        let count = |words: &[&str]| match words {
            [] => Ok(1),
            ["all"] => Ok(i64::MAX),
            _ => number(words),
        };
        let motion = match direction {
            ["next"] => Motion::Steps(1),
            ["prior"] => Motion::Steps(-1),
            ["first"] => Motion::Absolute(1),
            ["last"] => Motion::Absolute(-1),
            ["absolute", rest @ ..] => Motion::Absolute(number(rest)?),
            ["relative", rest @ ..] => Motion::Relative(number(rest)?),
            ["backward", rest @ ..] => Motion::Steps(count(rest)?.saturating_neg()),
            ["forward", rest @ ..] | rest => Motion::Steps(count(rest)?),
        };
        Ok(Fetch {
            name: name.to_string(),
            returns_rows: *first == "fetch",
            motion,
        })
    }

    /// The effect on a cursor with `count` rows. Its `position` is the number of its current row, counted from 1.
    pub fn route(&self, position: i64, count: i64) -> Route {
        let end = match self.motion {
            Motion::Steps(it) | Motion::Relative(it) => position.saturating_add(it),
            Motion::Absolute(it) if it < 0 => count + 1 + it,
            Motion::Absolute(it) => it,
        };
        let end = end.clamp(0, count + 1);
        let rows = match self.motion {
            Motion::Steps(1..) => position..end,
            Motion::Steps(..=-1) => end - 1..position - 1,
            _ => end - 1..end,
        };
        Route {
            rows: rows.start.clamp(0, count)..rows.end.clamp(0, count),
            is_backward: end < position,
            end,
        }
    }
}
