//! Why a tool ends early, and what it reports then.

use std::fmt;
use std::io;

use super::options::Options;
use super::{EXIT_CONNECT, EXIT_ERROR};
use crate::client::cluster_id::WrongCluster;
use crate::client::error::Cause;
use crate::client::identity::UNCONFIRMED;
use crate::client::stream::is_tls_error;

/// Why a tool failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The exit code and the message.
    Exit(i32, String),
    Connection(ConnectionError),
    Stdin(io::Error),
    Stdout(io::Error),
}

impl From<ConnectionError> for Failure {
    fn from(error: ConnectionError) -> Self {
        Failure::Connection(error)
    }
}

impl Failure {
    /// A failure with exit code 1.
    pub(super) fn error(message: impl Into<String>) -> Failure {
        Failure::Exit(EXIT_ERROR, message.into())
    }

    /// Adds a line to the message.
    pub(super) fn followed_by(self, line: &str) -> Failure {
        match self {
            Failure::Exit(code, message) => Failure::Exit(code, format!("{message}\n{line}")),
            failure => failure,
        }
    }
}

/// Why a command has no usable reply.
#[derive(Debug)]
pub(super) enum ConnectionError {
    /// One of the causes that the client library has, too.
    Cause(Cause),
    /// An error reply to a command that the tool depends on: the command and the text.
    Rejected(&'static str, Vec<u8>),
    /// A reply that is not in the format of the command's replies: the command and the reason.
    Unexpected(&'static str, String),
    /// The server has started again with less data, or with other data.
    DataLost,
    /// The address does not lead to the cluster of the tool.
    WrongCluster(WrongCluster),
    /// Ctrl-C.
    Interrupted,
}

impl From<Cause> for ConnectionError {
    fn from(cause: Cause) -> Self {
        ConnectionError::Cause(cause)
    }
}

impl ConnectionError {
    pub(super) fn exit_code(&self) -> i32 {
        match self {
            _ if self.is_unconfirmed() => EXIT_CONNECT,
            ConnectionError::Rejected(..)
            | ConnectionError::DataLost
            | ConnectionError::WrongCluster(_) => EXIT_ERROR,
            _ => EXIT_CONNECT,
        }
    }

    /// Whether the address leads to another cluster than the one that the tool has chosen, or to a replaced one.
    pub(super) fn is_foreign(&self) -> bool {
        matches!(
            self,
            ConnectionError::WrongCluster(
                WrongCluster::Foreign { .. } | WrongCluster::Replaced { .. }
            )
        )
    }

    /// Whether the address leads to a standalone node that the other addresses do not confirm.
    pub(super) fn is_unconfirmed(&self) -> bool {
        matches!(self, ConnectionError::Rejected(_, text) if text == UNCONFIRMED.as_bytes())
    }

    /// Whether the node may be ready later: it starts, loads its data, or has no leader.
    pub(super) fn is_temporary(&self) -> bool {
        const CODES: [&[u8]; 5] = [
            b"BUSY ",
            b"LOADING",
            b"CLUSTERDOWN",
            b"TRYAGAIN",
            b"MASTERDOWN",
        ];
        match self {
            ConnectionError::Cause(cause) => !matches!(cause, Cause::Protocol(_)),
            ConnectionError::Rejected(_, text) => CODES.iter().any(|code| text.starts_with(code)),
            // Another member may answer, or this one may return.
            ConnectionError::WrongCluster(WrongCluster::Foreign { expected, .. }) => {
                !expected.is_standalone()
            }
            ConnectionError::Unexpected(..)
            | ConnectionError::WrongCluster(_)
            | ConnectionError::DataLost
            | ConnectionError::Interrupted => false,
        }
    }

    /// The message about the node at `address`.
    pub(super) fn message(&self, address: &dyn fmt::Display) -> String {
        match self {
            ConnectionError::Cause(cause) => format!("{address}: {cause}"),
            ConnectionError::Rejected(command, text) => {
                let text = String::from_utf8_lossy(text);
                format!("{address}: {command} failed: {text}")
            }
            ConnectionError::Unexpected(command, reason) => {
                format!("{address}: unexpected reply to {command}: {reason}")
            }
            ConnectionError::DataLost => {
                format!(
                    "{address} has restarted and has lost data; the target may have the only copy"
                )
            }
            ConnectionError::WrongCluster(wrong @ WrongCluster::Ambiguous(_)) => {
                format!("{wrong}. Correct the addresses, or name one cluster with --cluster-id")
            }
            ConnectionError::WrongCluster(wrong @ WrongCluster::Replaced { .. }) => {
                format!("{address}: {wrong}. Stop the former members, and use the new id")
            }
            ConnectionError::WrongCluster(wrong) if self.is_temporary() => {
                format!("{address}: {wrong}")
            }
            ConnectionError::WrongCluster(wrong) => format!(
                "{address}: {wrong}. That node has restarted and has lost data, or another one has its address"
            ),
            ConnectionError::Interrupted => "interrupted".to_owned(),
        }
    }

    /// The message about the node of `options`, and what the user can do.
    pub(super) fn message_with_hint(&self, options: &Options) -> String {
        let message = self.message(options);
        match self {
            ConnectionError::Cause(Cause::Connect(error)) if is_tls_error(error) => format!(
                "{message}\n\
                 --tls-ca FILE names the authority that has issued the certificate of the node."
            ),
            ConnectionError::Cause(Cause::Connect(_)) if options.socket.is_some() => format!(
                "{message}\n\
                 Is a node running there? `marline --unix-socket {options}` starts one."
            ),
            ConnectionError::Cause(Cause::Connect(_)) => format!(
                "{message}\n\
                 Is a node running there? `marline --port {}` starts one; -h HOST and -p PORT, or MARLINE_HOST and \
                 MARLINE_PORT, select another.",
                options.nodes[0].1
            ),
            ConnectionError::Cause(Cause::Timeout(_)) => {
                format!("{message}\n--timeout SECONDS sets the limit.")
            }
            _ => message,
        }
    }
}
