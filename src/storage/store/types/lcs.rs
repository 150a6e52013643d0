//! The longest common subsequence of two strings, by dynamic programming.
//!
//! Matches are reported from the end to the beginning and ties are broken as in Redis, so that the replies of LCS are
//! equal byte for byte. The table takes four bytes per pair of positions, at most [`TABLE_BYTES_MAX`].

use crate::command::data::LcsAnswer;
use crate::store::{Entry, working};
use crate::wire::reply::{NO_MEMORY_LEFT, Reply};

/// Most bytes of the table.
const TABLE_BYTES_MAX: usize = crate::config::VALUE_BYTES_MAX;

/// The common subsequence of two strings.
#[derive(Debug, PartialEq, Eq)]
pub struct Common {
    /// Its bytes.
    pub text: Vec<u8>,
    /// The matching ranges, the last one first.
    pub matches: Vec<Match>,
}

/// A range of bytes that is equal in both strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Match {
    /// Start in the first string.
    pub a: usize,
    /// Start in the second string.
    pub b: usize,
    /// Length in bytes.
    pub len: usize,
}

/// The longest common subsequence of `a` and `b`, or `None` if the table would be too large.
pub fn longest(a: &[u8], b: &[u8]) -> Option<Common> {
    let width = b.len() + 1;
    let cells = width
        .checked_mul(a.len() + 1)
        .filter(|cells| cells * 4 <= TABLE_BYTES_MAX)?;
    let mut table = vec![0u32; cells];
    for (i, left) in a.iter().enumerate() {
        for (j, right) in b.iter().enumerate() {
            table[(i + 1) * width + j + 1] = if left == right {
                table[i * width + j] + 1
            } else {
                table[i * width + j + 1].max(table[(i + 1) * width + j])
            };
        }
    }
    let (mut i, mut j) = (a.len(), b.len());
    let mut common = Common {
        text: Vec::new(),
        matches: Vec::new(),
    };
    while i > 0 && j > 0 {
        if a[i - 1] == b[j - 1] {
            (i, j) = (i - 1, j - 1);
            common.text.push(a[i]);
            match common.matches.last_mut() {
                Some(run) if run.a == i + 1 && run.b == j + 1 => {
                    (run.a, run.b) = (i, j);
                    run.len += 1;
                }
                _ => common.matches.push(Match { a: i, b: j, len: 1 }),
            }
        } else if table[(i - 1) * width + j] > table[i * width + j - 1] {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    common.text.reverse();
    Some(common)
}

/// Replies to LCS of two entries.
pub fn reply_to(entries: [Option<Entry<'_>>; 2], answer: LcsAnswer, reply: &mut Reply<'_>) {
    match entries.map(|entry| entry.map_or(Some(&[][..]), |entry| entry.string())) {
        [Some(a), Some(b)] => self::reply(a, b, answer, reply),
        _ => reply.error("ERR The specified keys must contain string values"),
    }
}

/// Replies to LCS with what `answer` demands.
pub fn reply(a: &[u8], b: &[u8], answer: LcsAnswer, reply: &mut Reply<'_>) {
    let table_bytes = (a.len() + 1).saturating_mul(b.len() + 1).saturating_mul(4);
    if table_bytes <= TABLE_BYTES_MAX && working::ask(table_bytes).is_err() {
        return reply.error(NO_MEMORY_LEFT);
    }
    let Some(common) = longest(a, b) else {
        return reply
            .error("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len");
    };
    match answer {
        LcsAnswer::Text => reply.bulk(&common.text),
        LcsAnswer::Length => reply.count(common.text.len()),
        LcsAnswer::Ranges { len_min, with_len } => {
            let long = |range: &&Match| range.len as u64 >= len_min;
            reply.map(2);
            reply.bulk(b"matches");
            reply.array(common.matches.iter().filter(long).count());
            for range in common.matches.iter().filter(long) {
                reply.array(2 + usize::from(with_len));
                for start in [range.a, range.b] {
                    reply.array(2);
                    reply.count(start);
                    reply.count(start + range.len - 1);
                }
                if with_len {
                    reply.count(range.len);
                }
            }
            reply.bulk(b"len");
            reply.count(common.text.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_are_reported_from_the_end() {
        let common = longest(b"ohmytext", b"mynewtext").unwrap();
        assert_eq!(common.text, b"mytext");
        assert_eq!(
            common.matches,
            [Match { a: 4, b: 5, len: 4 }, Match { a: 2, b: 0, len: 2 }]
        );
        assert_eq!(longest(b"", b"abc").unwrap().text, b"");
        assert_eq!(longest(b"abc", b"xyz").unwrap().matches, []);
    }
}
