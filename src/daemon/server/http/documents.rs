//! The writes of JSON documents: `PUT` with `?type=json` and `PATCH` below `/v1/kv/`, and those that keep a document.

use crate::text::to_utf8;
use crate::wire::http::{Method, Request, Response, pairs, percent_decoded, problem};

use super::exchange::{Change, DocumentWrite, command};
use super::{json, parameters};

/// The change that a request makes, if it writes a document whatever the key holds.
pub(super) fn change(request: &Request, key: &[u8]) -> Result<Option<Change>, Response> {
    let is_typed =
        || matches!(parameters::query(request, "type"), Ok(Some(name)) if name == b"json");
    match request.method {
        Method::Put if is_typed() => {
            let ttl = parameters::ttl(request, std::iter::empty())?;
            let write = DocumentWrite::replacing(key, &request.body, ttl)?;
            Ok(Some(Change::Document(write)))
        }
        Method::Patch => patch(request, key).map(Some),
        _ => Ok(None),
    }
}

/// Whether another `PUT` or a `POST` leaves a document a document. In any other key it stores a string, on which
/// programs rely.
pub(super) fn is_kept(request: &Request) -> bool {
    let headers = &request.headers;
    let names_type = |wanted: &str| {
        let types = pairs(&request.query).filter(|(name, _)| name.eq_ignore_ascii_case("type"));
        let mut types = types.filter_map(|(_, text)| percent_decoded(text));
        types.any(|it| it.eq_ignore_ascii_case(wanted.as_bytes()))
    };
    let is_json = |(name, value): &(&str, String)| {
        let media_type = value.split(';').next().unwrap_or_default().trim();
        *name == "content-type" && media_type.eq_ignore_ascii_case(json::JSON)
    };
    let is_written_back = match request.method {
        // Its body is always JSON.
        Method::Post => headers.if_match.is_some() || headers.if_none_match.is_some(),
        _ => headers.if_match.is_some() && headers.modifiers.iter().any(is_json),
    };
    names_type("json") || is_written_back && !names_type("string")
}

fn patch(request: &Request, key: &[u8]) -> Result<Change, Response> {
    let text = to_utf8(&request.body);
    if parameters::ttl(request, std::iter::empty())?.is_some() {
        return Err(problem(
            400,
            "PATCH keeps the expiry of a key: use PUT or EXPIRE",
        ));
    }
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
