//! Several commands in one call: a [`Pipeline`] saves round trips, a [`Transaction`] is atomic.

use super::Client;
use super::batch::Batch;
use super::error::{Cause, Error};
use crate::wire::decode::Value;

impl Client {
    /// Starts a pipeline: commands that are sent without waiting for each reply.
    pub fn pipeline(&mut self) -> Pipeline<'_> {
        Pipeline::new(self)
    }

    /// Starts a transaction: commands that are executed atomically.
    pub fn transaction(&mut self) -> Transaction<'_> {
        Transaction::new(self)
    }
}

/// Commands that are sent without waiting for each reply. Commands of other clients can be executed between them.
#[derive(Debug)]
pub struct Pipeline<'c> {
    client: &'c mut Client,
    batch: Batch,
}

impl<'c> Pipeline<'c> {
    pub(super) fn new(client: &'c mut Client) -> Pipeline<'c> {
        let batch = Batch::default();
        Pipeline { client, batch }
    }

    /// Adds a command.
    pub fn add<A: AsRef<[u8]>>(&mut self, args: &[A]) -> &mut Self {
        self.batch.add(args);
        self
    }

    /// Sends the commands and returns their replies in the same order; error replies are [`Value::Error`]. The pipeline
    /// is empty afterwards and can be used again.
    ///
    /// # Errors
    /// A reply is missing. The error contains the replies before it.
    pub fn run(&mut self) -> Result<Vec<Value>, Error> {
        self.client.run(&std::mem::take(&mut self.batch))
    }
}

/// Commands that are executed atomically: no command of another client is executed between them, and none of them is
/// executed if one cannot be queued.
#[derive(Debug)]
pub struct Transaction<'c> {
    client: &'c mut Client,
    batch: Batch,
}

impl<'c> Transaction<'c> {
    pub(super) fn new(client: &'c mut Client) -> Transaction<'c> {
        let batch = Batch::default();
        Transaction { client, batch }
    }

    /// Adds a command.
    pub fn add<A: AsRef<[u8]>>(&mut self, args: &[A]) -> &mut Self {
        self.batch.add(args);
        self
    }

    /// Sends the commands between MULTI and EXEC and returns their replies in the same order. Errors during execution
    /// are [`Value::Error`]. The transaction is empty afterwards and can be used again.
    ///
    /// # Errors
    /// After any error but [`Error::UnknownOutcome`], none of the commands was executed.
    pub fn run(&mut self) -> Result<Vec<Value>, Error> {
        let batch = std::mem::take(&mut self.batch).into_transaction();
        let mut replies = self.client.run(&batch)?;
        let node = self.client.node();
        let executed = replies.pop();
        let first_error = replies
            .into_iter()
            .enumerate()
            .find_map(|reply| match reply {
                (at, Value::Error(text)) => Some((at, text)),
                _ => None,
            });
        match (first_error, executed) {
            // MULTI failed: the commands may have been executed one by one.
            (Some((0, text)), _) => Err(Error::unknown(node, Cause::ErrorReply(text))),
            (None, Some(Value::Array(results))) => Ok(results),
            (first_error, Some(Value::Error(text))) => {
                let text = first_error.map_or(text, |(_, text)| text);
                Err(Error::from_reply(node, text))
            }
            (_, other) => {
                let other = other.unwrap_or(Value::Nil);
                Err(Error::unknown(node, Cause::UnexpectedType(other)))
            }
        }
    }
}
