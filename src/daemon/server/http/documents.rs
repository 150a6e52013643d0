//! The writes of JSON documents: `PUT` and `POST` with `?type=json`, `PATCH`, and those that keep a document.

use crate::text::to_utf8;
use crate::wire::http::{Method, Request, Response, problem};

use super::exchange::{Change, DocumentWrite, command};
use super::json;
use super::parameters::Query;

/// The value of `?type=` in a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueType {
    /// `json`: the write stores a document, whatever the key holds.
    Json,
    /// `string`: it stores a string, also in place of a document.
    String,
}

/// Takes the parameter `type`.
pub(super) fn value_type(query: &mut Query) -> Result<Option<ValueType>, Response> {
    match query.take("type") {
        None => Ok(None),
        Some(name) if name.eq_ignore_ascii_case(b"json") => Ok(Some(ValueType::Json)),
        Some(name) if name.eq_ignore_ascii_case(b"string") => Ok(Some(ValueType::String)),
        Some(_) => Err(problem(400, "'type' must be json or string")),
    }
}

/// Whether a `PUT` or a `POST` without `type` leaves a document a document. Only one with a condition does: the
/// comparison shows the type of the key.
pub(super) fn is_written_back(request: &Request) -> bool {
    let headers = &request.headers;
    let is_json = |(name, value): &(&str, String)| {
        let media_type = value.split(';').next().unwrap_or_default().trim();
        *name == "content-type" && media_type.eq_ignore_ascii_case(json::JSON)
    };
    match request.method {
        // Its body is always JSON.
        Method::Post => headers.if_match.is_some() || headers.if_none_match.is_some(),
        _ => headers.if_match.is_some() && headers.modifiers.iter().any(is_json),
    }
}

/// The change of a `PATCH`, which keeps the expiry.
pub(super) fn patch(request: &Request, key: &[u8]) -> Result<Change, Response> {
    let text = to_utf8(&request.body);
    // A list of operations (RFC 6902) would replace the document.
    if !text.trim_ascii_start().starts_with(b"{") {
        return Err(problem(
            415,
            "the body must be an object, which is merged into the document (RFC 7396)",
        ));
    }
    let commands = vec![command(&[b"JSON.MERGE", key, b"$", &text])];
    Ok(Change::Document(DocumentWrite {
        commands,
        version: None,
    }))
}
