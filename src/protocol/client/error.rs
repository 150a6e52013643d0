//! The errors of the client library. They state whether a command was executed, which decides whether a program may
//! repeat it.

use std::error;
use std::fmt;
use std::io;
use std::time::Duration;

use crate::wire::decode::{DecodeError, Value};

/// Why a call has no result. `node` is the address as configured, or empty if no node was contacted.
#[derive(Debug)]
pub enum Error {
    /// Nothing was changed: the command was not sent completely, it only reads, or the node reported so. The call can
    /// be repeated safely.
    NotApplied {
        /// The last node that was tried.
        node: String,
        /// Why it failed.
        cause: Cause,
        /// Of a pipeline: the replies to the first commands, which were executed.
        replies: Vec<Value>,
    },
    /// The command was sent and its reply is missing: it may have been executed, or may be executed later. In a
    /// pipeline this applies to the commands after the first `replies`.
    UnknownOutcome {
        /// The node that the command was sent to.
        node: String,
        /// Why the reply is missing.
        cause: Cause,
        /// Of a pipeline: the replies that were received.
        replies: Vec<Value>,
    },
    /// The node rejected the command, and repeating it has the same result. Or a script has returned an error; what it
    /// has changed before remains.
    Rejected {
        /// The node that replied.
        node: String,
        /// The error reply, which begins with its code: `ERR syntax error`.
        text: Vec<u8>,
    },
}

/// Why there is no usable reply.
#[derive(Debug)]
pub enum Cause {
    /// The client was configured without nodes.
    NoNodes,
    /// The client cannot send this command, for this reason.
    Unsupported(&'static str),
    /// The node does not accept connections.
    Connect(io::Error),
    /// The connection was closed or failed.
    Lost(io::Error),
    /// The node did not reply within this time.
    Timeout(Duration),
    /// The node sent invalid RESP.
    Protocol(DecodeError),
    /// The reply exceeds this number of bytes.
    ReplyTooLong(usize),
    /// The node returned this error.
    ErrorReply(Vec<u8>),
    /// The reply has another type than the command's replies have.
    UnexpectedType(Value),
}

impl Cause {
    /// Whether another node, or a later attempt, can succeed.
    pub(super) fn is_transient(&self) -> bool {
        match self {
            Cause::NoNodes
            | Cause::Unsupported(_)
            | Cause::ReplyTooLong(_)
            | Cause::UnexpectedType(_) => false,
            Cause::ErrorReply(text) => classify(text) == ErrorClass::NotReady,
            Cause::Connect(_) | Cause::Lost(_) | Cause::Timeout(_) | Cause::Protocol(_) => true,
        }
    }

    /// Whether the node closed the connection.
    pub fn is_closed(&self) -> bool {
        matches!(self, Cause::Lost(error) if error.kind() == io::ErrorKind::UnexpectedEof)
    }
}

/// What an error reply implies for a retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorClass {
    /// Not executed; another node, or this one later, can execute it.
    NotReady,
    /// Not executed, for a reason other than the command itself.
    NotApplied,
    /// It was executed or never will be; the node that knew has failed.
    UnknownOutcome,
    /// The command is invalid, or does not fit the data.
    Rejected,
}

/// Sent once by a server with too many clients, which then closes the connection without reading from it.
pub(super) const TOO_MANY_CLIENTS: &[u8] = b"ERR max number of clients reached";
/// Reply to writes during a shutdown.
const STOPPING: &[u8] = b"ERR the node is stopping";

/// The class of an error reply.
pub fn classify(text: &[u8]) -> ErrorClass {
    let code = text.split(|&byte| byte == b' ').next();
    match code.unwrap_or_default() {
        _ if text == TOO_MANY_CLIENTS || text == STOPPING => ErrorClass::NotReady,
        b"LOADING" | b"CLUSTERDOWN" | b"TRYAGAIN" | b"MASTERDOWN" => ErrorClass::NotReady,
        b"NOSPACE" | b"EXECABORT" | b"OOM" | b"MISCONF" | b"READONLY" | b"NOREPLICAS"
        | b"NOAUTH" | b"NOPERM" => ErrorClass::NotApplied,
        b"UNKNOWN" => ErrorClass::UnknownOutcome,
        _ => ErrorClass::Rejected,
    }
}

impl Error {
    /// The error for the error reply to one command.
    pub(super) fn from_reply(node: &str, text: Vec<u8>) -> Error {
        match classify(&text) {
            ErrorClass::Rejected => Error::Rejected {
                node: node.to_owned(),
                text,
            },
            ErrorClass::UnknownOutcome => Error::unknown(node, Cause::ErrorReply(text)),
            ErrorClass::NotReady | ErrorClass::NotApplied => {
                Error::not_applied(node, Cause::ErrorReply(text))
            }
        }
    }

    /// The error that a script has returned after it has had an effect, or that of a kept reply that is lost.
    pub(super) fn of_script(node: &str, text: Vec<u8>) -> Error {
        match classify(&text) {
            ErrorClass::UnknownOutcome => Error::from_reply(node, text),
            _ => Error::Rejected {
                node: node.to_owned(),
                text,
            },
        }
    }

    /// An error without earlier replies after which nothing was changed.
    pub(super) fn not_applied(node: &str, cause: Cause) -> Error {
        Error::NotApplied {
            node: node.to_owned(),
            cause,
            replies: Vec::new(),
        }
    }

    /// An error without earlier replies after which the outcome is unknown.
    pub(super) fn unknown(node: &str, cause: Cause) -> Error {
        Error::UnknownOutcome {
            node: node.to_owned(),
            cause,
            replies: Vec::new(),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (node, cause, replies, outcome) = match self {
            Error::Rejected { node, text } => {
                return write!(f, "{node}: {}", String::from_utf8_lossy(text));
            }
            Error::NotApplied {
                node,
                cause,
                replies,
            } => (node, cause, replies, "nothing was changed"),
            Error::UnknownOutcome {
                node,
                cause,
                replies,
            } => {
                let outcome = "the command may or may not have been executed";
                (node, cause, replies, outcome)
            }
        };
        if !node.is_empty() {
            write!(f, "{node}: ")?;
        }
        write!(f, "{cause}; ")?;
        match replies.len() {
            0 => f.write_str(outcome),
            1 => write!(f, "1 command was answered, and after it {outcome}"),
            count => write!(
                f,
                "{count} commands were answered, and after them {outcome}"
            ),
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::NoNodes => f.write_str("the client has no nodes"),
            Cause::Unsupported(reason) => f.write_str(reason),
            Cause::Connect(error) => write!(f, "cannot connect: {error}"),
            Cause::Lost(error) => write!(f, "connection lost: {error}"),
            Cause::Timeout(timeout) => write!(f, "no reply within {} s", timeout.as_secs_f64()),
            Cause::Protocol(error) => {
                write!(
                    f,
                    "invalid reply, is this a Marline or Redis server? {error}"
                )
            }
            Cause::ReplyTooLong(bytes) => write!(f, "the reply is longer than {bytes} bytes"),
            Cause::ErrorReply(text) => f.write_str(&String::from_utf8_lossy(text)),
            Cause::UnexpectedType(value) => {
                write!(f, "the reply has an unexpected type: {value:.80?}")
            }
        }
    }
}

impl error::Error for Error {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        let (Error::NotApplied { cause, .. } | Error::UnknownOutcome { cause, .. }) = self else {
            return None;
        };
        match cause {
            Cause::Connect(error) | Cause::Lost(error) => Some(error),
            Cause::Protocol(error) => Some(error),
            _ => None,
        }
    }
}
