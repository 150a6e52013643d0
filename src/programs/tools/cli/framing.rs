//! Lets only whole requests reach the node. Whatever follows a part of one would become its rest, and be stored.

use std::io::{self, Write};

use crate::wire::request::{Limits, Parser, Progress};

/// No server accepts a longer argument.
const LIMITS: Limits = Limits::trusted(u32::MAX as usize);

/// Writes the requests of one input, each when its last byte has arrived.
#[derive(Debug, Default)]
pub(super) struct WholeRequests {
    parser: Parser,
    /// The beginning of the next request.
    rest: Vec<u8>,
    /// After a malformed request, the ends of further ones are unknown. The node gets all, and reports the error.
    is_malformed: bool,
}

impl WholeRequests {
    /// Takes the next bytes, and writes the requests that they complete.
    pub(super) fn write(&mut self, bytes: &[u8], out: &mut impl Write) -> io::Result<()> {
        self.rest.extend_from_slice(bytes);
        let mut whole = 0;
        while !self.is_malformed {
            match self.parser.next(&self.rest[whole..], &LIMITS, true) {
                Ok(
                    Progress::Request { consumed }
                    | Progress::Skipped { consumed }
                    | Progress::Telnet { consumed, .. },
                ) => whole += consumed,
                Ok(Progress::Incomplete) => break,
                Err(_) => self.is_malformed = true,
            }
        }
        if self.is_malformed {
            whole = self.rest.len();
        }
        out.write_all(&self.rest[..whole])?;
        self.rest.drain(..whole);
        Ok(())
    }

    /// At the end of the input: the last line, if it has no newline. `None` if the input ends within a RESP command.
    pub(super) fn last_line(&self) -> Option<&[u8]> {
        let is_cut = self.rest.starts_with(b"*");
        (!is_cut).then_some(&self.rest)
    }
}
