//! Marks: push messages by which a node states what no reply can, to a client that has sent `REPL MARKS`.
//!
//! ```text
//!   >2\r\n+outcome\r\n+u\r\n     the mark: the node is unavailable
//!   -ERR the node is stopping\r\n
//! ```
//!
//! A reply without a mark is the result of an execution. No script can imitate a mark: replies are never pushes, and
//! the words of published messages are bulk strings.

use super::outcome::Outcome;

const BEGINNING: &[u8] = b">2\r\n+outcome\r\n+";
/// The first word of a mark.
pub const NAME: &[u8] = b"outcome";

/// What a mark states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// The outcome of the next reply.
    Next(Outcome),
    /// The node closes the connection on purpose, as for CLIENT KILL.
    Killed,
    /// The reply to `REPL RAW`: no further mark follows.
    End,
    /// The cut of `REPL TAKEOVER` is complete: the subscriber's former connection has got its last message, or its new
    /// one gets all further messages.
    Cut,
    /// The node closes the connection, and has answered every request that has started.
    Answered,
}

impl Mark {
    /// Appends the message.
    pub fn write(self, out: &mut Vec<u8>) {
        let code = match self {
            Mark::Next(outcome) => outcome.code(),
            Mark::Killed => b'K',
            Mark::End => b'E',
            Mark::Cut => b'C',
            Mark::Answered => b'A',
        };
        out.extend_from_slice(BEGINNING);
        out.extend_from_slice(&[code, b'\r', b'\n']);
    }

    /// The mark whose second word is `code`. An outcome of a later release is unknown.
    pub fn from_code(code: &[u8]) -> Mark {
        match *code {
            [b'K'] => Mark::Killed,
            [b'E'] => Mark::End,
            [b'C'] => Mark::Cut,
            [b'A'] => Mark::Answered,
            [code] if let Some(outcome) = Outcome::from_code(code) => Mark::Next(outcome),
            _ => Mark::Next(Outcome::Unknown),
        }
    }

    /// The mark that a complete message is.
    #[inline]
    pub fn parse(message: &[u8]) -> Option<Mark> {
        let code = message.strip_prefix(BEGINNING)?.strip_suffix(b"\r\n")?;
        Some(Mark::from_code(code))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_parsed_and_published_messages_are_not() {
        for mark in [
            Mark::Next(Outcome::Undecided),
            Mark::Killed,
            Mark::End,
            Mark::Cut,
            Mark::Answered,
        ] {
            let mut message = Vec::new();
            mark.write(&mut message);
            assert_eq!(Mark::parse(&message), Some(mark));
        }
        assert_eq!(Mark::parse(b">2\r\n$7\r\noutcome\r\n$1\r\nK\r\n"), None);
        assert_eq!(Mark::parse(b"*2\r\n+outcome\r\n+K\r\n"), None);
    }
}
