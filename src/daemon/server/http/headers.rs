//! The headers that would give a write another meaning.
//!
//! Unknown headers are ignored, because proxies add their own. A request is rejected only if ignoring a header would
//! change its effect.

use serde_json::value::RawValue;

use crate::command::id::CommandId;
use crate::command::{parse, resolve};
use crate::text::to_utf8;
use crate::wire::http::{Method, Request, Response, problem};
use crate::wire::request::{Args, OwnedArgs};

use super::exchange::Command;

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
