//! Errors and replies of the cluster.

use std::collections::BTreeMap;

use super::entries::of_stream;
use crate::client::error::{Cause, Error, ErrorClass, classify};
use crate::tools::resp;
use crate::wire::decode::Value;

/// Whether a later attempt can succeed.
pub(super) fn is_temporary(error: &Error) -> bool {
    match error {
        Error::Rejected { .. } => false,
        Error::NotApplied { cause, .. } | Error::UnknownOutcome { cause, .. } => match cause {
            Cause::Connect(_) | Cause::Lost(_) | Cause::Timeout(_) | Cause::Protocol(_) => true,
            Cause::ErrorReply(text) => is_temporary_reply(text),
            _ => false,
        },
    }
}

pub(super) fn is_temporary_reply(text: &[u8]) -> bool {
    let is_denied = text.starts_with(b"NOAUTH") || text.starts_with(b"NOPERM");
    classify(text) != ErrorClass::Rejected && !is_denied
}

/// Whether an error shows that a key of a job has another type, or a value that the scripts cannot change. Every worker
/// would get it again, unlike an error about its own permissions.
pub(super) fn is_damaged_job(text: &[u8]) -> bool {
    let causes = [
        "WRONGTYPE",
        "hash value is not an integer",
        "would overflow",
        "exhausted the last possible ID",
    ];
    causes.iter().any(|cause| contains(text, cause.as_bytes()))
}

pub(super) fn contains(text: &[u8], word: &[u8]) -> bool {
    memchr::memmem::find(text, word).is_some()
}

pub(super) fn lossy(text: &[u8]) -> String {
    String::from_utf8_lossy(text).into_owned()
}

pub(super) fn number<T: std::str::FromStr>(
    fields: &BTreeMap<String, Vec<u8>>,
    name: &str,
) -> Option<T> {
    str::from_utf8(fields.get(name)?).ok()?.parse().ok()
}

/// The fields of a hash, or of an entry.
pub(super) fn fields(value: Value) -> BTreeMap<String, Vec<u8>> {
    let Value::Array(words) = value else {
        return BTreeMap::new();
    };
    let mut words = words.into_iter().map(|word| match word {
        Value::Bulk(text) | Value::Simple(text) => text,
        Value::Int(number) => number.to_string().into_bytes(),
        _ => Vec::new(),
    });
    let mut fields = BTreeMap::new();
    while let (Some(name), Some(value)) = (words.next(), words.next()) {
        fields.insert(lossy(&name), value);
    }
    fields
}

/// The id and the fields of an entry.
pub(super) type Entry = (String, BTreeMap<String, Vec<u8>>);

pub(super) fn entry_of(value: Value) -> Option<Entry> {
    let mut entry = resp::array(value)?;
    let content = entry.pop()?;
    Some((entry.pop()?.text()?.to_owned(), fields(content)))
}

/// The entries in a reply to XREAD or XREADGROUP for one stream.
pub(super) fn entries(value: Value) -> Vec<Entry> {
    let all = of_stream(value).and_then(resp::array).unwrap_or_default();
    all.into_iter().filter_map(entry_of).collect()
}
