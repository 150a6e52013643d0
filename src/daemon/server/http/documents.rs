//! The writes of JSON documents below `/v1/kv/`: `PUT` with `?type=json`, and `PATCH`.

use crate::store::modules::json::normalized;
use crate::text::to_utf8;
use crate::wire::http::{Method, Request, Response, problem};

use super::exchange::{Change, command, version};
use super::{json, parameters};

/// Seconds that EXPIRE accepts at any time.
const TTL_MAX: u64 = 1 << 52;

/// The change that a request makes, if it writes a document.
pub(super) fn change(request: &Request, key: &[u8]) -> Result<Option<Change>, Response> {
    let is_typed =
        || matches!(parameters::query(request, "type"), Ok(Some(name)) if name == b"json");
    match request.method {
        Method::Put if is_typed() => put(request, key).map(Some),
        Method::Patch => patch(request, key).map(Some),
        _ => Ok(None),
    }
}

/// Replaces a value of any type, and its expiry. The text is checked first, so JSON.SET cannot fail after DEL.
fn put(request: &Request, key: &[u8]) -> Result<Change, Response> {
    let (text, ttl) = (
        to_utf8(&request.body),
        parameters::ttl(request, std::iter::empty())?,
    );
    if ttl > Some(TTL_MAX) {
        return Err(problem(400, "'ttl' is too large"));
    }
    let stored = normalized(&text).map_err(|error| json::error(error.as_bytes()))?;
    let mut commands = vec![
        command(&[b"DEL", key]),
        command(&[b"JSON.SET", key, b"$", &text]),
    ];
    commands.extend(ttl.map(|it| command(&[b"EXPIRE", key, it.to_string().as_bytes()])));
    Ok(Change::Document {
        commands,
        version: version(&stored),
    })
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
    Ok(Change::Document {
        commands,
        version: None,
    })
}
