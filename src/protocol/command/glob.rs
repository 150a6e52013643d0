//! Redis's glob patterns: `*`, `?`, `[abc]`, `[^a-z]`, `\x`.
//!
//! They differ from those of a shell: there are no path separators, a class may be in reverse order (`[z-a]`), and an
//! unclosed class ends with the pattern.
//!
//! Stars divide a pattern into parts. The first one must match at the beginning of the text and the last one at its
//! end; each of the others is searched in what is left, and the first place where it matches is the right one. So no
//! part is tried twice, and a search takes one pass over the text: that of a part with wildcards keeps a bit for each
//! byte of the part (Shift-And; Baeza-Yates and Gonnet).

use memchr::memmem::Finder;

/// A pattern, prepared for many texts.
pub struct Glob<'p> {
    pattern: &'p [u8],
    ignores_case: bool,
    /// The parts between two stars.
    middle: Vec<Part<'p>>,
    /// The part after the last star, and the number of bytes that it matches; `None` without a star.
    last: Option<(&'p [u8], usize)>,
}

/// A part of a pattern that is searched in a text.
enum Part<'p> {
    Literal(Box<Finder<'p>>),
    Wildcards(Bits),
}

/// A part with wildcards that matches `count` bytes.
struct Bits {
    count: usize,
    /// For each 64 bytes of the part, and for each of the 256 bytes that a text may have: where that matches.
    masks: Vec<u64>,
}

impl<'p> Glob<'p> {
    /// Prepares a pattern.
    pub fn new(pattern: &'p [u8]) -> Glob<'p> {
        Glob::prepare(pattern, false)
    }

    /// Prepares a pattern that ignores the case of ASCII letters.
    pub fn ignoring_case(pattern: &'p [u8]) -> Glob<'p> {
        Glob::prepare(pattern, true)
    }

    fn prepare(pattern: &'p [u8], ignores_case: bool) -> Glob<'p> {
        let (mut middle, mut last) = (Vec::new(), None);
        let mut rest = &pattern[part_len(pattern).0..];
        while let Some(after_star) = rest.strip_prefix(b"*") {
            let (len, count) = part_len(after_star);
            let part = &after_star[..len];
            rest = &after_star[len..];
            if rest.is_empty() {
                last = Some((part, count));
            } else if count > 0 {
                middle.push(Part::new(part, count, ignores_case));
            }
        }
        Glob {
            pattern,
            ignores_case,
            middle,
            last,
        }
    }

    /// Whether all of `text` matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        let Some(first) = self.match_part(self.pattern, text) else {
            return false;
        };
        let mut rest = &text[first..];
        let Some((last, count)) = self.last else {
            return rest.is_empty();
        };
        for part in &self.middle {
            match part.find(rest) {
                Some(end) => rest = &rest[end..],
                None => return false,
            }
        }
        let at = rest.len().checked_sub(count);
        at.is_some_and(|at| self.match_part(last, &rest[at..]).is_some())
    }

    /// The number of bytes at the beginning of `text` that match `pattern` up to its first star.
    fn match_part(&self, pattern: &[u8], text: &[u8]) -> Option<usize> {
        let (mut p, mut t) = (0, 0);
        while p < pattern.len() && pattern[p] != b'*' {
            p = match_one(pattern, p, *text.get(t)?, self.ignores_case)?;
            t += 1;
        }
        Some(t)
    }
}

impl<'p> Part<'p> {
    fn new(part: &'p [u8], count: usize, ignores_case: bool) -> Part<'p> {
        let has_wildcards = memchr::memchr3(b'?', b'[', b'\\', part).is_some();
        match has_wildcards || ignores_case {
            true => Part::Wildcards(Bits::new(part, count, ignores_case)),
            false => Part::Literal(Box::new(Finder::new(part))),
        }
    }

    /// The end of the first place in `text` that matches.
    fn find(&self, text: &[u8]) -> Option<usize> {
        match self {
            Part::Literal(finder) => Some(finder.find(text)? + finder.needle().len()),
            Part::Wildcards(bits) => bits.find(text),
        }
    }
}

impl Bits {
    fn new(part: &[u8], count: usize, ignores_case: bool) -> Bits {
        let mut masks = vec![0; count.div_ceil(64) << 8];
        let mut p = 0;
        for nth in 0..count {
            let (word, bit) = (&mut masks[(nth / 64) << 8..][..256], 1 << (nth % 64));
            let mut set = |byte: u8| word[usize::from(byte)] |= bit;
            match part[p] {
                b'?' => (0..=u8::MAX).for_each(set),
                b'[' => {
                    let mut members = [false; 256];
                    let (is_negated, _) = class(part, p + 1, ignores_case, |start, end| {
                        (start..=end).for_each(|byte| members[usize::from(byte)] = true);
                    });
                    let is_member = |byte: &u8| members[usize::from(fold(*byte, ignores_case))];
                    let matching = (0..=u8::MAX).filter(|byte| is_member(byte) != is_negated);
                    matching.for_each(set);
                }
                first => {
                    let is_escape = first == b'\\' && p + 1 < part.len();
                    let byte = part[p + usize::from(is_escape)];
                    set(byte);
                    if ignores_case {
                        set(byte.to_ascii_lowercase());
                        set(byte.to_ascii_uppercase());
                    }
                }
            }
            p = next(part, p);
        }
        Bits { count, masks }
    }

    fn find(&self, text: &[u8]) -> Option<usize> {
        let last_bit = 1 << ((self.count - 1) % 64);
        // Bit n: the text up to here ends with the first n + 1 bytes of the part.
        let mut state = vec![0_u64; self.masks.len() >> 8];
        for (at, &byte) in text.iter().enumerate() {
            // The part may begin at every byte.
            let mut carry = 1;
            for (bits, masks) in state.iter_mut().zip(self.masks.chunks_exact(256)) {
                let shifted = *bits << 1 | carry;
                carry = *bits >> 63;
                *bits = shifted & masks[usize::from(byte)];
            }
            if state.last().is_some_and(|bits| bits & last_bit != 0) {
                return Some(at + 1);
            }
        }
        None
    }
}

/// The length of the part at the beginning of `pattern`, which ends before a star, and the number of bytes that it
/// matches.
fn part_len(pattern: &[u8]) -> (usize, usize) {
    let (mut p, mut count) = (0, 0);
    while p < pattern.len() && pattern[p] != b'*' {
        p = next(pattern, p);
        count += 1;
    }
    (p, count)
}

/// The position after the element at `p`.
fn next(pattern: &[u8], p: usize) -> usize {
    match pattern[p] {
        b'[' => class(pattern, p + 1, false, |_, _| {}).1,
        b'\\' if p + 1 < pattern.len() => p + 2,
        _ => p + 1,
    }
}

fn fold(byte: u8, ignores_case: bool) -> u8 {
    match ignores_case {
        true => byte.to_ascii_lowercase(),
        false => byte,
    }
}

/// The position after the element at `p`, if that matches `byte`.
fn match_one(pattern: &[u8], p: usize, byte: u8, ignores_case: bool) -> Option<usize> {
    let byte = fold(byte, ignores_case);
    match pattern[p] {
        b'?' => Some(p + 1),
        b'[' => {
            let mut found = false;
            let (is_negated, next) = class(pattern, p + 1, ignores_case, |start, end| {
                found |= (start..=end).contains(&byte);
            });
            (found != is_negated).then_some(next)
        }
        b'\\' if p + 1 < pattern.len() => {
            (fold(pattern[p + 1], ignores_case) == byte).then_some(p + 2)
        }
        literal => (fold(literal, ignores_case) == byte).then_some(p + 1),
    }
}

/// Calls `on_range` with the first and last byte of each range in the class that begins at `p`. Returns whether the
/// class is negated, and the position after it.
fn class(
    pattern: &[u8],
    mut p: usize,
    ignores_case: bool,
    mut on_range: impl FnMut(u8, u8),
) -> (bool, usize) {
    let is_negated = pattern.get(p) == Some(&b'^');
    p += usize::from(is_negated);
    loop {
        let (start, end, len) = match pattern[p..] {
            [] => return (is_negated, p),
            [b']', ..] => return (is_negated, p + 1),
            [b'\\', escaped, ..] => (escaped, escaped, 2),
            [start, b'-', end, ..] => (start.min(end), start.max(end), 3),
            [single, ..] => (single, single, 1),
        };
        on_range(fold(start, ignores_case), fold(end, ignores_case));
        p += len;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, text, want) in [
            ("*", "", true),
            ("", "", true),
            ("", "a", false),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h*llo", "heeeello", true),
            ("h[ae]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-b]llo", "hbllo", true),
            ("h[b-a]llo", "hallo", true),
            ("h\\*llo", "h*llo", true),
            ("h\\*llo", "hello", false),
            ("[\\]]", "]", true),
            ("[abc", "b", true),
            ("a*b*c", "aXbYbZc", true),
            ("a*b*c", "aXbYbZ", false),
            ("*a", "aaab", false),
            ("**x", "x", true),
            ("a\\", "a\\", true),
        ] {
            let glob = Glob::new(pattern.as_bytes());
            assert_eq!(glob.matches(text.as_bytes()), want, "{pattern} on {text}");
        }
        assert!(Glob::ignoring_case(b"SAV[D-F]").matches(b"save"));
        assert!(Glob::ignoring_case(b"*A[V-x]*E").matches(b"save"));
        assert!(!Glob::new(b"SAVE").matches(b"save"));
    }

    /// Redis's algorithm, which tries every place for every star.
    fn matches_slowly(pattern: &[u8], text: &[u8]) -> bool {
        match (pattern, text) {
            ([], _) => text.is_empty(),
            ([b'*', rest @ ..], _) => {
                (0..=text.len()).any(|from| matches_slowly(rest, &text[from..]))
            }
            (_, []) => false,
            (_, [byte, rest @ ..]) => match_one(pattern, 0, *byte, false)
                .is_some_and(|next| matches_slowly(&pattern[next..], rest)),
        }
    }

    #[test]
    fn the_first_match_of_each_part_is_enough() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut matching = 0;
        for _ in 0..200_000 {
            let mut text = |chars: &[u8], len_max| -> Vec<u8> {
                let len = random.usize(..len_max);
                (0..len)
                    .map(|_| chars[random.usize(..chars.len())])
                    .collect()
            };
            let (pattern, text) = (text(b"aaabb***??[[]^-\\", 12), text(b"aab-", 12));
            let wanted = matches_slowly(&pattern, &text);
            matching += usize::from(wanted);
            let shown = [&pattern, &text].map(|it| String::from_utf8_lossy(it).into_owned());
            assert_eq!(Glob::new(&pattern).matches(&text), wanted, "{shown:?}");
        }
        assert!(matching > 10_000, "{matching}");
    }

    #[test]
    fn parts_with_wildcards_may_be_long() {
        for len in [63, 64, 65, 128, 200] {
            let pattern = [b"*".to_vec(), vec![b'?'; len], b"x*".to_vec()].concat();
            let glob = Glob::new(&pattern);
            assert!(glob.matches(&[vec![b'x'; len], b"ax".to_vec()].concat()));
            assert!(!glob.matches(&vec![b'x'; len]));
            assert!(!glob.matches(&vec![b'a'; 2 * len]));
        }
    }

    #[test]
    fn the_search_for_a_part_takes_one_pass() {
        let text = vec![b'a'; 32 << 20];
        for part in [
            vec![b'a'; 1_000],
            [b"?".repeat(20), vec![b'a'; 30]].concat(),
        ] {
            let pattern = [b"*", &part[..], b"b*"].concat();
            assert!(!Glob::new(&pattern).matches(&text));
        }
    }
}
