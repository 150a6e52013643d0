//! The errors of commands on documents. Their texts are those of Redis, where it has one.

use std::fmt;

/// The result of a function that may reject a command.
pub type Result<T> = std::result::Result<T, Error>;

/// Why a command is rejected. Its text is the reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Error {
    /// The command needs more than its budget. It can run again with a larger one.
    Budget,
    /// The command has too few or too many arguments.
    Arity,
    /// A value has another type than this one.
    Expected(&'static str),
    /// Any other reason.
    Rejected(&'static str),
    /// A reason with details, such as the position in a text.
    Invalid(Box<str>),
}

pub(super) const NO_KEY: Error =
    Error::Rejected("could not perform this operation on a key that doesn't exist");
pub(super) const NO_PATH: Error = Error::Rejected("Path does not exist");
pub(super) const NO_ARRAY: Error = Error::Rejected("Path does not exist or not an array");
pub(super) const TOO_DEEP: Error = Error::Rejected("recursion limit exceeded");

impl Error {
    /// An error at a byte of a path.
    pub(super) fn at(position: usize, reason: &str) -> Error {
        Error::Invalid(format!("Error occurred at position {position}, {reason}").into())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::Budget => {
                f.write_str("ERR the command visits or copies too many values: use a narrower path")
            }
            Error::Arity => f.write_str("ERR wrong number of arguments"),
            Error::Expected(kind) => {
                write!(f, "WRONGTYPE wrong type of path value - expected {kind}")
            }
            Error::Rejected(reason) => write!(f, "ERR {reason}"),
            Error::Invalid(reason) => write!(f, "ERR {reason}"),
        }
    }
}
