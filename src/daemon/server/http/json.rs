//! Replies and errors as JSON.

use crate::machine::account;
use crate::wire::decode::Value;
use crate::wire::http::{Response, problem};
use crate::wire::reply::{REPLY_TOO_LONG, Reply, ReplyFormat};

/// The media type of JSON.
pub const JSON: &str = "application/json";
/// A body of this length is built however little memory is left.
const BODY_BYTES_MIN: usize = 1 << 20;

/// Writes a reply that was decoded.
pub fn write(value: &Value, reply: &mut Reply<'_>) {
    match value {
        Value::Simple(text)
        | Value::Bulk(text)
        | Value::BigNumber(text)
        | Value::Verbatim { text, .. } => reply.bulk(text),
        Value::Error(text) => reply.error_bytes(text),
        Value::Int(number) => reply.int(*number),
        Value::Double(text) => {
            let text = str::from_utf8(text).unwrap_or_default();
            reply.double(text.parse().unwrap_or_default());
        }
        Value::Boolean(truth) => reply.boolean(*truth),
        Value::Nil => reply.nil(),
        Value::Array(elements) | Value::Set(elements) | Value::Push(elements) => {
            reply.array(elements.len());
            elements.iter().for_each(|element| write(element, reply));
        }
        Value::Map(pairs) => {
            reply.map(pairs.len());
            for (key, value) in pairs {
                write(key, reply);
                write(value, reply);
            }
        }
    }
}

/// Turns each map into `{"map": [[key, value], …]}`. No user chooses the name of a member then, so a map cannot be
/// taken for an error or a binary string.
pub fn tag_maps(value: &mut Value) {
    match value {
        Value::Array(elements) | Value::Set(elements) | Value::Push(elements) => {
            elements.iter_mut().for_each(tag_maps);
        }
        Value::Map(pairs) => {
            let as_array = |(key, value)| Value::Array(vec![key, value]);
            let mut all = Value::Array(pairs.drain(..).map(as_array).collect());
            tag_maps(&mut all);
            pairs.push((Value::Bulk(b"map".to_vec()), all));
        }
        _ => {}
    }
}

/// A response with the JSON value that `fill` writes.
pub fn response(fill: impl FnOnce(&mut Reply<'_>)) -> Response {
    let mut body = Vec::new();
    // The buffer doubles when it grows.
    let bytes_max = BODY_BYTES_MIN.max(account::spare_bytes() / 3);
    let mut reply = Reply::new(&mut body, ReplyFormat::Json).with_bytes_max(bytes_max);
    fill(&mut reply);
    match reply.is_over_limit() {
        true => problem(500, REPLY_TOO_LONG.trim_start_matches("ERR ")),
        false => Response::new(200, JSON, body),
    }
}

/// A response with a key and its JSON document. The text is not parsed, so its numbers and its order stay.
pub fn document(key: &[u8], text: &[u8]) -> Response {
    let key = response(|reply| reply.bulk(key)).body;
    let parts: [&[u8]; 5] = [
        b"{\"key\":",
        key.trim_ascii_end(),
        b",\"value\":",
        text,
        b"}\n",
    ];
    Response::new(200, JSON, parts.concat())
}

/// A response with all replies.
pub fn array(replies: &[Value]) -> Response {
    response(|reply| {
        reply.array(replies.len());
        replies.iter().for_each(|value| write(value, reply));
    })
}

/// The response for an error reply.
pub fn error(text: &[u8]) -> Response {
    let text = String::from_utf8_lossy(text);
    let (code, detail) = text.split_once(' ').unwrap_or((&text, &text));
    let status = match code {
        "NOAUTH" | "WRONGPASS" => 401,
        "NOPERM" | "DENIED" | "READONLY" => 403,
        "WRONGTYPE" => 409,
        "BUSY" | "LOADING" | "CLUSTERDOWN" | "TRYAGAIN" => 503,
        "NOSPACE" => 507,
        "UNKNOWN" => 500,
        _ if detail.starts_with("too many failed authentications") => 429,
        _ if detail.starts_with("max number of clients") => 503,
        _ => 400,
    };
    problem(status, detail)
}

/// The response for replies that are not as expected: the first one is an error, or malformed.
pub fn failed(replies: &[Value]) -> Response {
    match replies.first() {
        Some(Value::Error(text)) => error(text),
        _ => problem(500, "a reply is malformed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_become_json() {
        let pairs = vec![
            (Value::Bulk(b"a".to_vec()), Value::Nil),
            (Value::Simple(b"b".to_vec()), Value::Double(b"1.5".to_vec())),
        ];
        let error = Value::Error(b"ERR no".to_vec());
        let value = Value::Array(vec![
            Value::Int(1),
            Value::Map(pairs),
            error,
            Value::Bulk(b"\xff".to_vec()),
            Value::Boolean(true),
        ]);
        let body = response(|reply| write(&value, reply)).body;
        let text = String::from_utf8(body).expect("JSON is UTF-8");
        assert_eq!(
            text,
            "[1,{\"a\":null,\"b\":1.5},{\"error\":\"ERR no\"},{\"base64\":\"/w==\"},true]\n"
        );
    }

    #[test]
    fn errors_have_the_status_of_their_code() {
        for (text, status) in [
            ("NOAUTH Authentication required.", 401),
            ("NOPERM this user", 403),
            ("TRYAGAIN later", 503),
            ("BUSY a script is running", 503),
            (
                "ERR too many failed authentications from this address: try again in 2 seconds",
                429,
            ),
            ("ERR syntax error", 400),
            ("", 400),
        ] {
            assert_eq!(error(text.as_bytes()).status, status, "{text}");
        }
    }
}
