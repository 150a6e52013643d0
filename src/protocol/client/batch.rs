//! A batch of commands: their encoded bytes, and which of them can be sent again.
//!
//! Batches are sent in windows that fit into the socket buffers. Otherwise a node that stops reading until its replies
//! are read and a client that stops reading until its requests are sent could wait for each other.

use std::collections::BTreeSet;

use super::error::{ErrorClass, classify};
use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, flag};
use crate::command::table;
use crate::wire::decode::Value;
use crate::wire::encode::encode_request;

/// Maximum length of a window with more than one command.
const WINDOW_BYTES_MAX: usize = 64 * 1024;

const CONNECTION_STATE: &str = "this command changes the state of its connection, which the client can replace at any \
     time; use transaction() instead of MULTI and EXEC";

/// One command of a batch.
#[derive(Debug, Clone, Copy)]
struct Request {
    /// Where it ends in the batch's bytes.
    end: usize,
    is_read_only: bool,
    /// Whether its reply may be the error of a script, which can have any text.
    is_script: bool,
}

/// Commands that are sent together.
#[derive(Debug, Default)]
pub(super) struct Batch {
    bytes: Vec<u8>,
    requests: Vec<Request>,
    unsupported: Option<&'static str>,
    /// The commands are MULTI, others, EXEC: all of them are executed with EXEC, or none.
    is_transaction: bool,
}

impl Batch {
    /// Adds a command.
    pub(super) fn add<A: AsRef<[u8]>>(&mut self, args: &[A]) {
        let spec = spec(args);
        if args.is_empty() {
            self.unsupported = Some("the command is empty");
        } else if spec.is_some_and(|spec| spec.effect.changes_replies()) {
            self.unsupported = Some(CONNECTION_STATE);
        }
        self.push(
            args,
            spec.is_some_and(is_read_only),
            spec.is_some_and(may_be_script),
        );
    }

    fn push<A: AsRef<[u8]>>(&mut self, args: &[A], is_read_only: bool, is_script: bool) {
        encode_request(args, &mut self.bytes);
        let end = self.bytes.len();
        self.requests.push(Request {
            end,
            is_read_only,
            is_script,
        });
    }

    /// The same commands between MULTI and EXEC.
    pub(super) fn into_transaction(self) -> Batch {
        let mut transaction = Batch {
            unsupported: self.unsupported,
            is_transaction: true,
            ..Batch::default()
        };
        transaction.push(&["MULTI"], true, false);
        let begin = transaction.bytes.len();
        transaction.bytes.extend_from_slice(&self.bytes);
        transaction
            .requests
            .extend(self.requests.iter().map(|request| Request {
                end: begin + request.end,
                is_script: false,
                ..*request
            }));
        transaction.push(&["EXEC"], true, false);
        transaction
    }

    /// Number of commands.
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    /// Why the batch cannot be sent, if it contains an unsupported command.
    pub(super) fn unsupported(&self) -> Option<&'static str> {
        self.unsupported
    }

    pub(super) fn is_transaction(&self) -> bool {
        self.is_transaction
    }

    /// Whether the reply to a command may be the error of a script.
    pub(super) fn is_script(&self, at: usize) -> bool {
        self.requests[at].is_script
    }

    /// Where a command begins in the bytes.
    fn begin(&self, at: usize) -> usize {
        at.checked_sub(1)
            .map_or(0, |before| self.requests[before].end)
    }

    /// The window from command `from` on: the number of the command after it, and its bytes.
    pub(super) fn window(&self, from: usize) -> (usize, &[u8]) {
        let begin = self.begin(from);
        let fits = |request: &&Request| request.end - begin <= WINDOW_BYTES_MAX;
        let count = self.requests[from..].iter().take_while(fits).count();
        let to = (from + count.max(1)).min(self.requests.len());
        (to, &self.bytes[begin..self.begin(to)])
    }

    /// Number of commands that are sent completely, after `count` bytes from command `from` on.
    pub(super) fn sent_completely(&self, from: usize, count: usize) -> usize {
        let end = self.begin(from) + count;
        self.requests.partition_point(|request| request.end <= end)
    }

    /// Whether the unanswered commands can be sent again after `sent` commands and `answered` replies: the node cannot
    /// have changed anything for them.
    pub(super) fn is_repeatable(&self, answered: usize, sent: usize) -> bool {
        let unanswered = match self.is_transaction {
            true if sent < self.len() => return true,
            true => &self.requests[..],
            false => &self.requests[answered..sent.max(answered)],
        };
        unanswered.iter().all(|request| request.is_read_only)
    }

    /// The first of the last commands that a node did not execute because it was not ready. They can be sent again in
    /// their order. An earlier command is not repeated once a later one was executed.
    /// `results`: the errors that scripts have returned.
    pub(super) fn retry_from(&self, replies: &[Value], results: &BTreeSet<usize>) -> Option<usize> {
        let class = |reply: &Value| match reply {
            Value::Error(text) => Some(classify(text)),
            _ => None,
        };
        let is_not_ready = |reply: &Value| class(reply) == Some(ErrorClass::NotReady);
        if self.is_transaction {
            let is_discarded = matches!(
                replies.last().and_then(class),
                Some(ErrorClass::NotReady | ErrorClass::NotApplied)
            );
            return (is_discarded && replies.iter().any(is_not_ready)).then_some(0);
        }
        let executed = replies.iter().rposition(|reply| !is_not_ready(reply));
        let from = executed.max(results.last().copied()).map_or(0, |at| at + 1);
        (from < replies.len()).then_some(from)
    }
}

/// The table row of a command or subcommand.
fn spec<A: AsRef<[u8]>>(args: &[A]) -> Option<&'static CommandSpec> {
    let spec = table::find(args.first()?.as_ref())?;
    match spec.is_container() {
        true => table::find_sub(spec, args.get(1)?.as_ref()),
        false => Some(spec),
    }
}

fn may_be_script(spec: &CommandSpec) -> bool {
    spec.is_script() || matches!(spec.id, CommandId::ReplOnce | CommandId::ReplScript)
}

/// Whether a command can be executed twice or late, on another connection. WAIT and WAITAOF concern the writes of their
/// own connection.
fn is_read_only(spec: &CommandSpec) -> bool {
    spec.effect.is_read() && !spec.is(flag::WAITS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(commands: &[&str]) -> Batch {
        let mut batch = Batch::default();
        for command in commands {
            batch.add(&command.split(' ').collect::<Vec<_>>());
        }
        batch
    }

    fn error(text: &str) -> Value {
        Value::Error(text.as_bytes().to_vec())
    }

    #[test]
    fn only_read_only_commands_are_repeatable() {
        for (command, is_repeatable) in [
            ("GET a", true),
            ("mget a b", true),
            ("PING", true),
            ("object encoding a", true),
            ("CLUSTER INFO", true),
            ("EVAL_RO return 0", true),
            ("EVAL return 0", false),
            ("WAIT 1 0", false),
            ("SET a 1", false),
            ("INCR a", false),
            ("DEL a", false),
            ("GETEX a", false),
            ("OBJECT nonesuch", false),
            ("CONFIG SET a b", false),
            ("NONESUCH", false),
        ] {
            assert_eq!(
                batch(&[command]).is_repeatable(0, 1),
                is_repeatable,
                "{command}"
            );
        }
        let mixed = batch(&["INCR a", "GET a", "GET b", "INCR b"]);
        for (answered, sent, is_repeatable) in [
            (0, 0, true),
            (0, 1, false),
            (1, 1, true),
            (1, 3, true),
            (1, 4, false),
            (4, 4, true),
        ] {
            assert_eq!(
                mixed.is_repeatable(answered, sent),
                is_repeatable,
                "{answered} of {sent}"
            );
        }
    }

    #[test]
    fn a_transaction_is_repeatable_until_exec_is_sent() {
        let writes = batch(&["INCR a", "GET a"]).into_transaction();
        assert_eq!(writes.len(), 4);
        assert!(
            writes.is_repeatable(2, 3)
                && !writes.is_repeatable(0, 4)
                && !writes.is_repeatable(3, 4)
        );
        assert!(batch(&["GET a"]).into_transaction().is_repeatable(0, 3));
        let queued = || Value::Simple(b"QUEUED".to_vec());
        let (loading, abort) = (error("LOADING wait"), error("EXECABORT because"));
        let refused = [queued(), loading.clone(), queued(), abort.clone()];
        assert_eq!(writes.retry_from(&refused, &BTreeSet::new()), Some(0));
        let wrong = [queued(), error("ERR syntax error"), queued(), abort];
        assert_eq!(writes.retry_from(&wrong, &BTreeSet::new()), None);
        let done = [queued(), loading, queued(), Value::Array(Vec::new())];
        assert_eq!(
            writes.retry_from(&done, &BTreeSet::new()),
            None,
            "it was executed"
        );
    }

    #[test]
    fn commands_of_an_unready_node_are_retried_unless_a_later_one_was_executed() {
        let three = batch(&["INCR a", "INCR b", "INCR c"]);
        let (one, later) = (Value::Int(1), error("TRYAGAIN"));
        for (replies, from) in [
            ([&one, &one, &one], None),
            ([&one, &later, &later], Some(1)),
            ([&later, &later, &later], Some(0)),
            ([&later, &one, &one], None),
            ([&later, &one, &later], Some(2)),
        ] {
            assert_eq!(
                three.retry_from(&replies.map(Clone::clone), &BTreeSet::new()),
                from
            );
        }
    }

    #[test]
    fn windows_have_one_command_or_at_most_64_kib() {
        let mut batch = batch(&["GET a", "GET b"]);
        batch.add(&[
            b"SET".to_vec(),
            b"c".to_vec(),
            vec![b'x'; 2 * WINDOW_BYTES_MAX],
        ]);
        batch.add(&["GET", "d"]);
        let small = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n".len();
        assert_eq!(batch.window(0).0, 2);
        assert_eq!(batch.window(0).1.len(), 2 * small);
        assert_eq!(batch.window(2).0, 3);
        assert_eq!(batch.window(3), (4, &batch.bytes[batch.requests[2].end..]));
        let sent = |count| batch.sent_completely(0, count);
        assert_eq!([0, small - 1, small, 2 * small + 1].map(sent), [0, 0, 1, 2]);
        assert_eq!(batch.sent_completely(1, small), 2);
    }

    #[test]
    fn commands_that_change_the_connection_are_unsupported() {
        for command in [
            "MULTI",
            "exec",
            "Subscribe a",
            "HELLO 3",
            "CLIENT REPLY OFF",
            "REPL TAIL",
        ] {
            assert!(batch(&[command]).unsupported().is_some(), "{command}");
        }
        assert!(batch(&["CLIENT ID", "GET a"]).unsupported().is_none());
        let mut empty = Batch::default();
        empty.add::<&str>(&[]);
        assert!(empty.unsupported().is_some());
    }
}
