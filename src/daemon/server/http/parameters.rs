//! The parameters that decide where a request reads and writes and when its key expires, and the headers that would
//! give a write another meaning.
//!
//! Unknown parameters and headers are ignored. A request is rejected only if ignoring one would change its effect, as
//! with an expiry under another name.

use serde_json::value::RawValue;

use crate::command::id::CommandId;
use crate::command::{parse, resolve};
use crate::text::to_utf8;
use crate::wire::http::{Method, Request, Response, pairs, parameter, percent_decoded, problem};
use crate::wire::number::parse_u64;
use crate::wire::request::{Args, OwnedArgs};

use super::exchange::Command;

/// The names of an expiry in seconds, in any case.
const SECONDS: [&str; 3] = ["ttl", "ex", "expire"];
/// Other names of an expiry, and the beginnings of such names.
const OTHERS: [&str; 3] = ["px", "exat", "pxat"];
const OTHER_PREFIXES: [&str; 4] = ["ttl", "pttl", "expir", "pexpir"];
/// A name with such a beginning that is no expiry.
const NO_EXPIRY: &str = "expired";
/// Values of such a name that ask for no expiry.
const NEVER: [&str; 7] = ["", "0", "-1", "null", "false", "none", "never"];
/// The paths below `/v1/` that concern no database.
const WITHOUT_DATABASE: [&str; 2] = ["/v1/cluster", "/v1/nodes"];
/// Encodings of a body. Other words in their place, such as character sets, leave the body as it is.
const CODINGS: &str = "gzip x-gzip deflate br zstd compress x-compress bzip2 xz lzma lz4 snappy dcb dcz exi \
    pack200-gzip aes128gcm aws-chunked base64 quoted-printable";
/// Options of SET that leave its effect and its reply the same when it is repeated. All but the last have a number.
const PLAIN_SET_OPTIONS: [&str; 5] = ["EX", "PX", "EXAT", "PXAT", "KEEPTTL"];
const NO_RANGE: &str = "a part of a value cannot be written with a range: use SETRANGE or APPEND";
const NO_OVERRIDE: &str = "the method cannot be overridden by a header";
const NO_DATE: &str =
    "keys have no time of modification: use If-Match instead of If-Unmodified-Since";

/// Checks the headers of a request for one key.
pub(super) fn check_headers(request: &Request) -> Result<(), Response> {
    let (is_set, methods): (_, &[&str]) = match request.method {
        Method::Put | Method::Post => (true, &["PUT", "POST"]),
        Method::Patch => (true, &["PATCH"]),
        Method::Delete => (false, &["DELETE"]),
        _ => return Ok(()),
    };
    if is_set {
        check_encoding(request)?;
    }
    let length = request.body.len();
    let whole = format!("bytes 0-{}/{length}", length.saturating_sub(1));
    for (name, value) in &request.headers.modifiers {
        let is_any = |words: &[&str]| words.iter().any(|it| value.eq_ignore_ascii_case(it));
        let reason = match *name {
            // RFC 9110, section 14.5.
            "content-range" if !(is_set && is_any(&[&whole])) => NO_RANGE,
            "range" | "x-update-range" if !is_any(&["bytes=0-"]) => NO_RANGE,
            "upload-offset" if value != "0" => NO_RANGE,
            "content-type" if is_set && has_ranges(value) => NO_RANGE,
            "if-unmodified-since" if request.headers.if_match.is_none() => NO_DATE,
            name if is_override(name) && !is_any(methods) => NO_OVERRIDE,
            _ => continue,
        };
        return Err(problem(400, reason));
    }
    Ok(())
}

/// Checks the headers of a request for commands before its body is parsed.
pub(super) fn check_command_headers(request: &Request) -> Result<(), Response> {
    check_encoding(request)
}

/// Checks that the body is not encoded. One that must be JSON shows that by being valid.
fn check_encoding(request: &Request) -> Result<(), Response> {
    let is_json = || {
        let body = to_utf8(&request.body);
        request.method == Method::Post && serde_json::from_slice::<&RawValue>(&body).is_ok()
    };
    let is_encoded = |word: &str| match word.to_ascii_lowercase().as_str() {
        "quoted-printable" => request.body.contains(&b'='),
        word => CODINGS.split(' ').any(|it| it == word) && !request.body.is_empty() && !is_json(),
    };
    for (name, value) in &request.headers.modifiers {
        let title = match *name {
            "content-encoding" => "Content-Encoding",
            "content-transfer-encoding" => "Content-Transfer-Encoding",
            _ => continue,
        };
        if value.split([',', ';']).map(str::trim).any(is_encoded) {
            let reason = format!("the body is not decoded: send it without {title}");
            return Err(problem(415, &reason));
        }
    }
    Ok(())
}

/// Checks the headers of a request against its commands. `is_repeated`: the client has asked for their repetition.
pub(super) fn check_commands(
    request: &Request,
    commands: &[Command],
    is_repeated: bool,
) -> Result<(), Response> {
    let headers = &request.headers;
    let any = |test: fn(Args<'_>) -> bool| {
        commands.iter().any(|command| {
            let args: OwnedArgs = command.iter().map(Vec::as_slice).collect();
            test(args.args())
        })
    };
    if (headers.if_match.is_some() || headers.if_none_match.is_some()) && any(may_change) {
        let reason = "commands have no version: use CAS or a script for a condition";
        return Err(problem(400, reason));
    }
    for (name, value) in &headers.modifiers {
        let is_read = ["GET", "HEAD"]
            .iter()
            .any(|it| value.eq_ignore_ascii_case(it));
        let reason = match *name {
            "idempotency-key" if !is_repeated && any(|args| !is_idempotent(args)) => {
                "Idempotency-Key is not supported for these commands: a repeated request would run them again"
            }
            "if-unmodified-since" if any(may_change) => NO_DATE,
            name if is_override(name) && is_read && any(may_change) => NO_OVERRIDE,
            _ => continue,
        };
        return Err(problem(400, reason));
    }
    Ok(())
}

fn is_override(name: &str) -> bool {
    matches!(
        name,
        "x-http-method-override" | "x-http-method" | "x-method-override"
    )
}

/// Whether a media type is that of parts of a value.
fn has_ranges(content_type: &str) -> bool {
    let name = content_type.split(';').next().unwrap_or_default().trim();
    let types = ["multipart/byteranges", "message/byterange"];
    types.iter().any(|it| name.eq_ignore_ascii_case(it))
}

/// Whether a command may change something. The session rejects an unknown one.
fn may_change(args: Args<'_>) -> bool {
    resolve::command(args).is_some_and(|spec| !spec.effect.is_harmless(args))
}

/// Whether running a command twice leaves the same data as running it once, as with PUT and DELETE.
fn is_idempotent(args: Args<'_>) -> bool {
    use CommandId as Id;
    let is_any = |word, names: &[&str]| names.iter().any(|name| parse::is(word, name));
    match resolve::command(args).map(|spec| spec.id) {
        Some(Id::Set) => {
            let mut options = args.iter().skip(3).step_by(2);
            options.all(|word| is_any(word, &PLAIN_SET_OPTIONS))
                && (args.len() < 5 || !parse::is(args.at(3), "KEEPTTL"))
        }
        Some(Id::Zadd) => !args.iter().skip(2).any(|word| is_any(word, &["INCR"])),
        Some(
            Id::Setex
            | Id::Psetex
            | Id::Mset
            | Id::Setrange
            | Id::Setbit
            | Id::Del
            | Id::Unlink
            | Id::Expire
            | Id::Pexpire
            | Id::Expireat
            | Id::Pexpireat
            | Id::Persist
            | Id::Hset
            | Id::Hmset
            | Id::Hdel
            | Id::Sadd
            | Id::Srem
            | Id::Zrem
            | Id::Pfadd
            | Id::Geoadd
            | Id::Xack
            | Id::Xdel
            | Id::ScriptLoad,
        ) => true,
        _ => !may_change(args),
    }
}

/// The decoded value of a parameter of the query.
pub(super) fn query(request: &Request, name: &str) -> Result<Option<Vec<u8>>, Response> {
    let value = parameter(&request.query, name);
    value.map_err(|rejection| problem(rejection.status, rejection.reason))
}

/// The database that `?db=` selects, unless it is 0.
pub(super) fn database(request: &Request) -> Result<Option<u64>, Response> {
    let named = pairs(&request.query).filter(|(name, _)| name.eq_ignore_ascii_case("db"));
    let named = named.filter(|(_, text)| !text.is_empty());
    let named = named.filter(|_| !WITHOUT_DATABASE.contains(&request.path.as_str()));
    let number = |text| String::from_utf8(percent_decoded(text)?).ok()?.parse().ok();
    let mut all: Vec<Option<u64>> = named.map(|(_, text)| number(text)).collect();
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
    // The main one is `ttl` in the query of a PUT, or in a JSON body. It must be valid.
    let of_query = pairs(&request.query).map(|(name, text)| {
        let is_main = name == "ttl" && request.method == Method::Put;
        (
            is_main,
            name,
            percent_decoded(text).unwrap_or_else(|| text.into()),
        )
    });
    let fields = fields.filter(|&(_, text)| text != "null");
    let given: Vec<_> = of_query
        .chain(fields.map(|(name, text)| (name == "ttl", name, text.into())))
        .collect();
    let has_main = given.iter().any(|it| it.0);
    let mut all = Vec::new();
    for (is_main, name, text) in &given {
        let is_never = |word: &&str| {
            let quoted = text
                .strip_prefix(b"\"")
                .and_then(|it| it.strip_suffix(b"\""));
            quoted.unwrap_or(text).eq_ignore_ascii_case(word.as_bytes())
        };
        if !is_main && NEVER.iter().any(is_never) {
            continue;
        }
        match is_ttl(name).and_then(|is_ttl| is_ttl.then(|| seconds(name, text)).transpose()) {
            // Beside `ttl`, such a name describes the same expiry in another way.
            Err(_) if has_main && !is_main => {}
            found => all.extend(found?),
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
