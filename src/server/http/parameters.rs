//! The parameters that decide where a request reads and writes, and when its key expires.
//!
//! Unknown parameters and headers are ignored. A parameter that looks like an expiry is not, because the key would stay
//! for ever; nor is a header that changes what a write means.

use crate::wire::http::{Method, Request, Response, pairs, parameter, percent_decoded, problem};
use crate::wire::number::parse_u64;

/// The names of an expiry in seconds, in any case.
const SECONDS: [&str; 3] = ["ttl", "ex", "expire"];
/// Other names of an expiry, and the beginnings of such names.
const OTHERS: [&str; 3] = ["px", "exat", "pxat"];
const OTHER_PREFIXES: [&str; 4] = ["ttl", "pttl", "expir", "pexpir"];
/// A name with such a beginning that is no expiry.
const NO_EXPIRY: &str = "expired";

/// Rejects a write whose headers cannot be obeyed.
pub(super) fn check_headers(request: &Request) -> Result<(), Response> {
    let headers = &request.headers;
    match headers.unsupported {
        _ if matches!(request.method, Method::Get | Method::Head) => Ok(()),
        Some(rejection) => Err(problem(rejection.status, rejection.reason)),
        None if headers.has_date_condition && headers.if_match.is_none() => Err(problem(
            400,
            "keys have no time of modification: use If-Match instead of If-Unmodified-Since",
        )),
        None => Ok(()),
    }
}

/// The same for commands, which have no version and run again if the request is repeated.
pub(super) fn check_command_headers(request: &Request) -> Result<(), Response> {
    let headers = &request.headers;
    if headers.if_match.is_some() || headers.if_none_match.is_some() {
        return Err(problem(
            400,
            "commands have no version: use CAS or a script for a condition",
        ));
    }
    if headers.is_to_run_once {
        return Err(problem(
            400,
            "Idempotency-Key is not supported: a repeated request runs again",
        ));
    }
    check_headers(request)
}

/// The decoded value of a parameter of the query.
pub(super) fn query(request: &Request, name: &str) -> Result<Option<Vec<u8>>, Response> {
    let value = parameter(&request.query, name);
    value.map_err(|rejection| problem(rejection.status, rejection.reason))
}

/// The database that `?db=` selects, unless it is 0.
pub(super) fn database(request: &Request) -> Result<Option<u64>, Response> {
    let named = pairs(&request.query).filter(|(name, _)| name.eq_ignore_ascii_case("db"));
    let mut all: Vec<_> = named.map(|(_, text)| parse_u64(text.as_bytes())).collect();
    all.dedup();
    match all[..] {
        [] | [Some(0)] => Ok(None),
        [Some(db)] => Ok(Some(db)),
        _ => Err(problem(400, "'db' must be the number of one database")),
    }
}

/// The seconds after which a key expires, from the query and these `fields` of the body: their names and JSON texts.
pub(super) fn ttl<'f>(
    request: &Request,
    fields: impl Iterator<Item = (&'f str, &'f str)>,
) -> Result<Option<u64>, Response> {
    let mut all = Vec::new();
    for (name, text) in pairs(&request.query) {
        if is_ttl(name)? {
            all.push(seconds(name, &percent_decoded(text).unwrap_or_default())?);
        }
    }
    for (name, text) in fields.filter(|&(_, text)| text != "null") {
        if is_ttl(name)? {
            all.push(seconds(name, text.as_bytes())?);
        }
    }
    all.dedup();
    match all[..] {
        [] | [_] => Ok(all.pop()),
        _ => Err(problem(
            400,
            "the request has two different values for 'ttl'",
        )),
    }
}

/// Whether a name is that of the seconds. Another name of an expiry is an error.
fn is_ttl(name: &str) -> Result<bool, Response> {
    let lower = name.to_ascii_lowercase();
    if SECONDS.contains(&lower.as_str()) {
        return Ok(true);
    }
    let has_prefix = OTHER_PREFIXES.iter().any(|it| lower.starts_with(it));
    if OTHERS.contains(&lower.as_str()) || has_prefix && lower != NO_EXPIRY {
        let reason = format!("'{name:.40}' is unknown: 'ttl' lets a key expire, in seconds");
        return Err(problem(400, &reason));
    }
    Ok(false)
}

fn seconds(name: &str, text: &[u8]) -> Result<u64, Response> {
    let reason = || format!("'{name}' must be a number of seconds, at least 1");
    let seconds = parse_u64(text).filter(|&seconds| seconds > 0);
    seconds.ok_or_else(|| problem(400, &reason()))
}
