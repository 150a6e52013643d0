//! The cost of a search for a pattern (Lua 5.1 Reference Manual, section 5.4.1).
//!
//! Lua's matcher cannot be interrupted, may take exponential time, and overflows the stack with a long pattern.
//! `prelude.lua` therefore calls it only after a dry run has taken the same steps within the [`Budget`]. Results and
//! errors still come from Lua: at a malformed item, the dry run just ends.

use mlua::{Lua, LuaString, Value};

use super::budget::{Budget, INSTRUCTION_BYTES, INSTRUCTIONS_CHECKED};
use super::commands::COMMANDS;
use super::error::failed;

/// Depth of recursion: one level for each quantifier and parenthesis.
const DEPTH_MAX: usize = 1_000;
/// A search that cannot take more steps has no dry run. It counts at most as much as lets the budget check the time.
const UNCHECKED_STEPS_MAX: usize = 1_000_000;
/// Captures that Lua allows.
const CAPTURES_MAX: usize = 32;

/// Why a dry run has ended early.
#[derive(Debug, PartialEq, Eq)]
enum Abort {
    Malformed,
    TooDeep,
    Stopped,
}

/// The end of a match, if there is one.
type Matched = Result<Option<usize>, Abort>;

#[derive(Clone, Copy)]
enum Capture<'t> {
    Open(usize),
    Closed(&'t [u8]),
    Position,
}

struct Search<'t> {
    text: &'t [u8],
    budget: &'t Budget,
    captures: Vec<Capture<'t>>,
    depth: usize,
}

/// Takes the name and the arguments of `find`, `match`, `gmatch` or `gsub`.
pub(super) fn dry_run(
    lua: &Lua,
    budget: &Budget,
    (name, text, pattern, third, fourth): (LuaString, Value, Value, Value, Value),
) -> mlua::Result<()> {
    let (Some(text), Some(pattern)) = (lua.coerce_string(text)?, lua.coerce_string(pattern)?)
    else {
        return Ok(());
    };
    let (name, text, whole) = (name.as_bytes(), text.as_bytes(), pattern.as_bytes());
    budget.count_text(whole.len())?;
    // A NUL byte ends a pattern.
    let pattern = &whole[..memchr::memchr(0, &whole).unwrap_or(whole.len())];
    let cost = third.as_string().map_or(0, |it| it.as_bytes().len());
    let split = match &name[..] {
        b"gmatch" => (false, pattern),
        _ => split_caret(pattern),
    };
    // The loading of a library is limited by its count alone, not by time.
    if COMMANDS.is_set()
        && let Some(steps) = steps_max(text.len(), split, whole.len() + cost)
    {
        return budget.count(steps.min(INSTRUCTIONS_CHECKED as usize));
    }
    let mut search = Search::new(&text, budget);
    let result = match &name[..] {
        b"gmatch" => search.all(pattern, false, i32::MAX, 0),
        b"gsub" => {
            let limit = integer(lua, fourth)?.map_or(i32::MAX, |limit| limit as i32);
            let (is_anchored, pattern) = split;
            search.all(pattern, is_anchored, limit, cost)
        }
        name => {
            let len = text.len() as i64;
            let from = match integer(lua, third)?.unwrap_or(1) {
                position @ ..0 => position + len,
                position => position - 1,
            };
            let from = from.clamp(0, len) as usize;
            let is_plain = !matches!(fourth, Value::Nil | Value::Boolean(false))
                || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte));
            match name == b"find" && is_plain {
                true => search.plain(&whole, from),
                false => search.first(pattern, from).map(drop),
            }
        }
    };
    match result {
        Err(Abort::TooDeep) => failed(lua, "pattern too complex"),
        _ => budget.count(0),
    }
}

/// An upper bound of the steps of a search in a text of `len` bytes, if it is so low that no dry run is necessary.
/// `cost`: that of one attempt which reads no part of the text twice.
fn steps_max(len: usize, (is_anchored, mut pattern): (bool, &[u8]), cost: usize) -> Option<usize> {
    if pattern.len() >= DEPTH_MAX {
        return None;
    }
    // How often the next item may be reached, and how often any item may be compared.
    let (mut arrivals, mut most) = (if is_anchored { 1 } else { len + 1 }, len + 1);
    while let item @ [_, ..] = without_parentheses(pattern) {
        let scans = arrivals.checked_mul(len + 1)?;
        let comparisons;
        (pattern, comparisons, arrivals) = match item {
            [b'%', b'b', _, _, rest @ ..] | [b'%', b'0'..=b'9', rest @ ..] => {
                (rest, scans, arrivals)
            }
            [b'%', b'f', set @ ..] => (split_class(set).ok()?.1, arrivals, arrivals),
            _ => match split_class(item).ok()? {
                (_, [b'?', rest @ ..]) => (rest, arrivals, arrivals.checked_mul(2)?),
                (class, [b'*' | b'+' | b'-', rest @ ..]) => match without_parentheses(rest) {
                    // The match is complete, and the next one begins after it.
                    [] => (rest, arrivals.checked_add(len)?, arrivals),
                    // Only the longest repetition can pass that byte.
                    next if required_byte(next).is_some_and(|it| !contains(class, it)) => {
                        (rest, scans, arrivals)
                    }
                    _ => (rest, scans, scans),
                },
                (_, rest) => (rest, arrivals, arrivals),
            },
        };
        most = most.max(comparisons);
    }
    most.checked_mul(cost + 1)
        .filter(|&steps| steps <= UNCHECKED_STEPS_MAX)
}

fn without_parentheses(mut pattern: &[u8]) -> &[u8] {
    while let [b'(' | b')', rest @ ..] = pattern {
        pattern = rest;
    }
    pattern
}

/// The byte with which each match of a pattern begins, if its first item names one.
fn required_byte(pattern: &[u8]) -> Option<u8> {
    match split_class(pattern).ok()? {
        (_, [b'*' | b'-' | b'?', ..]) | ([b'.' | b'$'], _) => None,
        (&[b'%', byte], _) if !byte.is_ascii_alphanumeric() => Some(byte),
        (&[byte], _) => Some(byte),
        _ => None,
    }
}

/// An integer argument, converted as in C. That conversion depends on the processor if the number is out of range.
fn integer(lua: &Lua, value: Value) -> mlua::Result<Option<i64>> {
    match lua.coerce_number(value)? {
        Some(number) if number.abs() < i64::MAX as f64 => Ok(Some(number as i64)),
        _ => Ok(None),
    }
}

fn split_caret(pattern: &[u8]) -> (bool, &[u8]) {
    let rest = pattern.strip_prefix(b"^");
    (rest.is_some(), rest.unwrap_or(pattern))
}

impl<'t> Search<'t> {
    fn new(text: &'t [u8], budget: &'t Budget) -> Search<'t> {
        Search {
            text,
            budget,
            captures: Vec::new(),
            depth: 0,
        }
    }

    fn count(&self, steps: usize) -> Result<(), Abort> {
        self.budget.count(steps).map_err(|_| Abort::Stopped)
    }

    fn plain(&self, needle: &[u8], from: usize) -> Result<(), Abort> {
        let (text, Some(&first)) = (&self.text[from..], needle.first()) else {
            return Ok(());
        };
        for at in memchr::memchr_iter(first, text) {
            self.count(1 + needle.len() / INSTRUCTION_BYTES)?;
            if text[at..].starts_with(needle) {
                break;
            }
        }
        Ok(())
    }

    fn first(&mut self, pattern: &[u8], from: usize) -> Matched {
        let (is_anchored, pattern) = split_caret(pattern);
        let last = if is_anchored { from } else { self.text.len() };
        self.at_any(pattern, from..=last)
    }

    /// Finds up to `limit` matches, each of which counts `cost` instructions.
    fn all(
        &mut self,
        pattern: &[u8],
        is_anchored: bool,
        mut limit: i32,
        cost: usize,
    ) -> Result<(), Abort> {
        let (mut at, last) = (0, if is_anchored { 0 } else { self.text.len() });
        while at <= last && limit > 0 {
            let end = self.nested(pattern, at)?;
            if end.is_some() {
                limit -= 1;
                self.count(cost)?;
            }
            at = end.unwrap_or(at).max(at + 1);
        }
        Ok(())
    }

    fn at_any(&mut self, pattern: &[u8], starts: impl Iterator<Item = usize>) -> Matched {
        let mut results = starts.map(|at| self.nested(pattern, at));
        results.find(|it| *it != Ok(None)).unwrap_or(Ok(None))
    }

    fn nested(&mut self, pattern: &[u8], at: usize) -> Matched {
        if self.depth == DEPTH_MAX {
            return Err(Abort::TooDeep);
        }
        self.depth += 1;
        let end = self.at(pattern, at);
        self.depth -= 1;
        end
    }

    /// Matches the text that begins at an offset.
    fn at(&mut self, mut pattern: &[u8], mut at: usize) -> Matched {
        loop {
            self.count(1)?;
            let (end, rest) = match *pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', ref rest @ ..] => return self.open(Capture::Position, rest, at),
                [b'(', ref rest @ ..] => return self.open(Capture::Open(at), rest, at),
                [b')', ref rest @ ..] => return self.close(rest, at),
                [b'%', b'b', open, close, ref rest @ ..] => (self.balanced(open, close, at)?, rest),
                [b'%', b'f', b'[', ..] => {
                    let (set, rest) = split_class(&pattern[2..])?;
                    self.count(set.len())?;
                    let has = |at| contains(set, self.text.get(at).copied().unwrap_or(0));
                    ((!has(at.wrapping_sub(1)) && has(at)).then_some(at), rest)
                }
                [b'%', b'b' | b'f', ..] => return Err(Abort::Malformed),
                [b'%', digit @ b'0'..=b'9', ref rest @ ..] => (self.repeated(digit, at)?, rest),
                _ => match split_class(pattern)? {
                    (class, [quantifier @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.quantified(class, *quantifier, rest, at);
                    }
                    (class, rest) => (self.has(class, at)?.then_some(at + 1), rest),
                },
            };
            let Some(end) = end else { return Ok(None) };
            (pattern, at) = (rest, end);
        }
    }

    fn has(&self, class: &[u8], at: usize) -> Result<bool, Abort> {
        self.count(class.len().div_ceil(4))?;
        Ok(self.text.get(at).is_some_and(|&byte| contains(class, byte)))
    }

    fn quantified(&mut self, class: &[u8], quantifier: u8, rest: &[u8], at: usize) -> Matched {
        let mut end = at;
        if quantifier == b'-' {
            loop {
                let (has_next, found) = (self.has(class, end)?, self.nested(rest, end)?);
                if found.is_some() || !has_next {
                    return Ok(found);
                }
                end += 1;
            }
        }
        while (quantifier != b'?' || end == at) && self.has(class, end)? {
            end += 1;
        }
        self.at_any(rest, (at + usize::from(quantifier == b'+')..=end).rev())
    }

    fn open(&mut self, capture: Capture<'t>, rest: &[u8], at: usize) -> Matched {
        if self.captures.len() == CAPTURES_MAX {
            return Err(Abort::Malformed);
        }
        self.captures.push(capture);
        let end = self.nested(rest, at);
        self.captures.pop();
        end
    }

    fn close(&mut self, rest: &[u8], at: usize) -> Matched {
        for index in (0..self.captures.len()).rev() {
            if let Capture::Open(start) = self.captures[index] {
                self.captures[index] = Capture::Closed(&self.text[start..at]);
                let end = self.nested(rest, at);
                self.captures[index] = Capture::Open(start);
                return end;
            }
        }
        Err(Abort::Malformed)
    }

    /// `%bxy`.
    fn balanced(&self, open: u8, close: u8, at: usize) -> Matched {
        let Some(inner) = self.text[at..].strip_prefix(&[open]) else {
            return Ok(None);
        };
        let mut unclosed = 1;
        let len = inner.iter().position(|&byte| {
            unclosed += if byte == close {
                -1
            } else {
                i64::from(byte == open)
            };
            unclosed == 0
        });
        self.count(len.unwrap_or(inner.len()))?;
        Ok(len.map(|len| at + len + 2))
    }

    /// `%1` to `%9`.
    fn repeated(&self, digit: u8, at: usize) -> Matched {
        match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(Capture::Closed(text)) => {
                self.count(text.len() / INSTRUCTION_BYTES)?;
                Ok(self.text[at..].starts_with(text).then_some(at + text.len()))
            }
            Some(Capture::Position) => Ok(None),
            _ => Err(Abort::Malformed),
        }
    }
}

/// Splits a pattern after its first character class.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8]), Abort> {
    let after = |at: usize| match pattern.get(at) {
        Some(&byte) => Ok(at + 1 + usize::from(byte == b'%')),
        None => Err(Abort::Malformed),
    };
    let mut end = after(0)?;
    if pattern[0] == b'[' {
        // The first member of a set may be a bracket.
        end = after(1 + usize::from(pattern.starts_with(b"[^")))?;
        while pattern.get(end) != Some(&b']') {
            end = after(end)?;
        }
        end += 1;
    }
    pattern.split_at_checked(end).ok_or(Abort::Malformed)
}

fn contains(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_in_named_class(*letter, byte),
        [b'[', b'^', members @ ..] => !is_in_set(members, byte),
        [b'[', members @ ..] => is_in_set(members, byte),
        _ => class == [byte],
    }
}

/// `members` ends with the closing bracket.
fn is_in_set(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, len) = match *members {
            [] | [_] => return false,
            [b'%', letter, ..] => (is_in_named_class(letter, byte), 2),
            [low, b'-', high, _, ..] => ((low..=high).contains(&byte), 3),
            [member, ..] => (member == byte, 1),
        };
        if is_member {
            return true;
        }
        members = &members[len..];
    }
}

fn is_in_named_class(letter: u8, byte: u8) -> bool {
    let is_member = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is_member == letter.is_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_patterns_need_no_dry_run() {
        for pattern in [
            "^(%w+):(%d+)$",
            "[^,]+",
            "^(%d+)%-(%d+)%-(%d+)",
            "^job:([a-z-]+)",
        ] {
            let steps = steps_max(10_000, split_caret(pattern.as_bytes()), pattern.len());
            assert!(steps.is_some(), "{pattern}");
        }
    }

    #[test]
    fn no_search_takes_more_steps_than_its_bound() {
        let items = "a b : . a* a* a+ a- a? .* .- b* b? b+ [ab]* [^:]+ %a* %: %1 %bab %f[a] ( ) (a*) () * - $";
        let items: Vec<&str> = items.split(' ').collect();
        let mut random = fastrand::Rng::with_seed(2);
        for _ in 0..20_000 {
            let pattern: String = (0..random.usize(..8))
                .flat_map(|_| random.choice(&items).copied())
                .collect();
            let text = ["a", "ab", "aaaaaaa:", "aaab"][random.usize(..4)].repeat(40);
            let (text, is_anchored) = (&text.as_bytes()[..40], random.bool());
            let Some(bound) = steps_max(40, (is_anchored, pattern.as_bytes()), pattern.len())
            else {
                continue;
            };
            let budget = Budget::default();
            budget.reset();
            let _ = Search::new(text, &budget).all(pattern.as_bytes(), is_anchored, i32::MAX, 0);
            // A dry run counts an item and its comparison separately.
            assert!(
                budget.instructions.get() <= 2 * bound as u64,
                "{pattern:?} in {text:?}"
            );
        }
    }

    #[test]
    fn a_dry_run_ends_where_the_match_of_lua_ends() {
        const SEED: u64 = 1;
        let items = "a b a b . % %a %D %s %p %z %1 %2 %bab %f[a] %f[^b] [ ] [^ [a-c] ( ) (.) () * + - ? ^ $";
        let items: Vec<&str> = items.split(' ').collect();
        let (lua, mut random) = (Lua::new(), fastrand::Rng::with_seed(SEED));
        let find: mlua::Function = lua.load("string.find").eval().unwrap();
        for _ in 0..200_000 {
            let pattern = (0..random.usize(..7)).flat_map(|_| random.choice(&items).copied());
            // The last item keeps Lua from searching for plain text.
            let pattern: String = pattern.collect::<String>() + ["x?", "$"][random.usize(..2)];
            let bytes = b"aaabbc1 -]^%\0\x0b";
            let text = (0..random.usize(..9)).flat_map(|_| random.choice(bytes));
            let text: String = text.map(|&byte| char::from(byte)).collect();
            let expected = match find.call::<(Value, Option<usize>)>((&*text, &*pattern)) {
                Ok((_, end)) => Ok(end),
                // Raised after the search.
                Err(error) if error.to_string().contains("unfinished capture") => continue,
                Err(_) => Err(Abort::Malformed),
            };
            let budget = Budget::default();
            budget.reset();
            let end = Search::new(text.as_bytes(), &budget).first(pattern.as_bytes(), 0);
            assert_eq!(end, expected, "{pattern:?} in {text:?}, seed {SEED}");
        }
    }
}
