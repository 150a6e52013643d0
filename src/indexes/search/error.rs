//! The errors of search commands. They begin with the codes of Redis 8.8, except those that libraries compare whole.

use std::borrow::Cow;
use std::fmt::Display;

use crate::command::binary::Malformed;
use crate::json;

/// The bytes of a user's word that an error repeats.
const SHOWN_BYTES_MAX: usize = 128;

/// The result of a function that may reject a command.
pub type Result<T> = std::result::Result<T, Error>;

/// An error reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error(pub Cow<'static, str>);

/// The error of a name that is neither an index nor an alias.
pub const NO_INDEX: Error = Error(Cow::Borrowed("Unknown index name"));
/// The error of a query that was stopped.
pub const TIMEOUT: Error = Error(Cow::Borrowed("SEARCH_TIMEOUT Timeout limit was reached"));
/// The error of a question or an answer that cannot be decoded.
pub(super) const MALFORMED: Error = Error(Cow::Borrowed(
    "ERR another node has sent a malformed part of the query",
));
/// The error of a query whose index cannot be completed.
pub const NO_MEMORY: Error = Error(Cow::Borrowed(
    "OOM the index does not fit into the memory: drop it, delete keys, or add memory",
));
/// The error of a query that exceeds its memory.
pub const QUERY_TOO_LARGE: Error = Error(Cow::Borrowed(
    "OOM the query needs more memory than the node can spare",
));
/// The error of a definition with SKIPINITIALSCAN.
pub(super) const NO_SKIPPING: Error = Error(Cow::Borrowed(
    "ERR SKIPINITIALSCAN is not supported: an index has all keys with its prefixes, so use a new prefix or a FILTER",
));
/// The error of a command that would delete the documents of an index with KEEPDOCS.
pub(super) const KEEPS_DOCUMENTS: Error = Error(Cow::Borrowed(
    "ERR the index was created with KEEPDOCS or SKIPINITIALSCAN, and deletes no keys: use FT.DROPINDEX without DD",
));
/// Ends a run that needs a field which FT.ALTER has added, on views from before that. It is never a reply.
pub const LACKS_FIELD: Error = Error(Cow::Borrowed("ERR a new field is not indexed yet"));
/// Why a long document is left out of its index.
pub const LEFT_OUT: Error = Error(Cow::Borrowed(
    "OOM the words of the document do not fit into the memory: shorten it, delete keys, or add memory",
));

impl Error {
    /// Whether a cold document could not be read.
    pub fn is_unreadable(&self) -> bool {
        self.0.starts_with("IOERR ")
    }

    /// Whether the values of a document have exceeded a limit, although they may be valid.
    pub(super) fn is_beyond_limit(&self) -> bool {
        self.0.starts_with("SEARCH_LIMIT_OVER ")
            || *self == QUERY_TOO_LARGE
            || *self == json::error::Error::Budget.into()
    }

    /// The error of a query whose index lacks the document of a key, because of this failure.
    pub(super) fn omission(&self, key: &[u8]) -> Error {
        let key = key[..key.len().min(SHOWN_BYTES_MAX)].escape_ascii();
        let text = match *self == LEFT_OUT {
            true => format!(
                "OOM the index lacks the memory for '{key}': shorten or delete it, add memory, or query with ALLOWPARTIAL"
            ),
            false => format!(
                "SEARCH_LIMIT_OVER The values of '{key}' exceed a limit of the index: shorten or delete it, or query with ALLOWPARTIAL"
            ),
        };
        Error(text.into())
    }

    /// The same error for a command that has no option ALLOWPARTIAL: an [omission](Self::omission) does not advise it.
    pub fn without_partial_advice(self) -> Error {
        match self.0.strip_suffix(", or query with ALLOWPARTIAL") {
            Some(text) => Error(text.to_owned().into()),
            None => self,
        }
    }

    pub(super) fn new(code: &str, text: impl Display) -> Error {
        Error(format!("SEARCH_{code} {text}").into())
    }

    pub(super) fn arguments(text: impl Display) -> Error {
        Error::new("PARSE_ARGS", text)
    }

    pub(super) fn syntax(text: impl Display) -> Error {
        Error::new("SYNTAX", text)
    }

    pub(super) fn limit(what: &str, most: usize) -> Error {
        Error::new(
            "LIMIT_OVER",
            format_args!("{what} exceeds maximum of {most}"),
        )
    }

    pub(super) fn unknown(word: &[u8]) -> Error {
        Error::new(
            "ARG_UNRECOGNIZED",
            format_args!("Unknown argument `{}`", shown(word)),
        )
    }

    /// The error of something that Redis has, and Marline has not.
    pub(super) fn unsupported(name: &str) -> Error {
        Error(format!("ERR {name} is not supported").into())
    }
}

impl From<Malformed> for Error {
    fn from(_: Malformed) -> Error {
        MALFORMED
    }
}

impl From<json::error::Error> for Error {
    fn from(error: json::error::Error) -> Error {
        Error(error.to_string().into())
    }
}

/// A user's word within an error.
pub(super) fn shown(word: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&word[..word.len().min(SHOWN_BYTES_MAX)])
}

/// Checks a count against its limit.
pub(super) fn at_most(what: &str, count: usize, most: usize) -> Result<usize> {
    match count <= most {
        true => Ok(count),
        false => Err(Error::limit(what, most)),
    }
}
