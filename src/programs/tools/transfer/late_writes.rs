//! Keeps the writes of a lost connection from arriving after those of the next one.
//!
//! A node that is frozen or cut off may forward them much later, and `CLIENT KILL` does not reach it. So a tool does as
//! the balancer does: it numbers its connections, and begins each with a fence for all earlier numbers. The leaders
//! commit that fence before the tool's next command, and reject the writes of those connections from then on.
//!
//! A balancer fences only the connections that it gives up itself, and no other balancer or tool knows its numbers. So
//! the tool lets it pass on bytes without reading them, and replaces its number.

use crate::command::session::encode_numbers;
use crate::tools::connection::Connection;
use crate::tools::failure::ConnectionError;

/// Begins the error of `REPL COMMANDS` on a connection that has the number of a balancer.
const BEHIND_BALANCER: &[u8] = b"ERR REPL COMMANDS needs";

/// The numbers of the connections of one writer.
#[derive(Debug, Clone, Copy)]
pub(in crate::tools) struct ConnectionNumbers {
    session: u64,
    next: u64,
}

impl ConnectionNumbers {
    /// Those of a writer without a predecessor.
    pub(super) fn random() -> ConnectionNumbers {
        ConnectionNumbers::of_writer(fastrand::u64(..), 0)
    }

    /// Those of one of the writers that share a session. They fence all connections of the writers before it.
    pub(in crate::tools) fn of_writer(session: u64, writer: u32) -> ConnectionNumbers {
        ConnectionNumbers {
            session,
            next: (u64::from(writer) << 32) + 1,
        }
    }

    /// Gives a new connection the next number, and fences the earlier ones.
    ///
    /// Does nothing if the server is Redis or an early release.
    pub(in crate::tools) fn assign(
        &mut self,
        connection: &mut Connection,
    ) -> Result<(), ConnectionError> {
        // Unlike a balancer, a tool need not know a command to handle the loss of its reply.
        let announcement = ["REPL", "COMMANDS", &u32::MAX.to_string()];
        let mut reply = connection.call(&announcement)?;
        if reply
            .error()
            .is_some_and(|it| it.starts_with(BEHIND_BALANCER))
        {
            // The balancer sends this command itself first, so the node rejects the second one.
            connection.call(&["REPL", "RAW"])?;
            reply = connection.call(&announcement)?;
        }
        if reply.error().is_some() {
            return Ok(());
        }
        let earlier = 1..self.next;
        let guard = format!("{}:{}", self.session, self.next);
        self.next += 1;
        connection.execute("REPL GUARD", &[&guard])?;
        if !earlier.is_empty() {
            let fence = [
                b"REPL".to_vec(),
                b"FENCE".to_vec(),
                self.session.to_string().into_bytes(),
                encode_numbers(&[earlier]),
            ];
            connection.call(&fence)?.checked("REPL FENCE")?;
        }
        Ok(())
    }
}
