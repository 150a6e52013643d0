//! The parts of replies in RESP2. A value of another type than the expected one counts as absent or empty.

use crate::wire::decode::Value;

/// The elements of an array.
pub(crate) fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        _ => &[],
    }
}

/// The value that follows `name` in an array of names and values.
pub(crate) fn field<'v>(pairs: &'v Value, name: &str) -> Option<&'v Value> {
    let mut pairs = items(pairs).chunks_exact(2);
    pairs.find(|it| it[0].text() == Some(name)).map(|it| &it[1])
}

/// The bytes of a string or a status.
pub(crate) fn bytes(value: &Value) -> Option<&[u8]> {
    match value {
        Value::Bulk(text) | Value::Simple(text) => Some(text),
        _ => None,
    }
}

/// Whether the reply is an error that begins with `start`.
pub(crate) fn is_error(reply: &Value, start: &[u8]) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with(start))
}

/// Takes the elements out of an array.
pub(crate) fn array(value: Value) -> Option<Vec<Value>> {
    match value {
        Value::Array(items) => Some(items),
        _ => None,
    }
}

/// Takes the bytes out of a bulk string.
pub(crate) fn string(value: Value) -> Option<Vec<u8>> {
    match value {
        Value::Bulk(text) => Some(text),
        _ => None,
    }
}

/// Takes the elements out of an array that has only bulk strings.
pub(crate) fn strings(value: Value) -> Option<Vec<Vec<u8>>> {
    array(value)?.into_iter().map(string).collect()
}

/// Splits a reply to SCAN, or to one of its variants, into the next cursor and the page.
pub(crate) fn cursor_and_strings(reply: Value) -> Option<(Vec<u8>, Vec<Vec<u8>>)> {
    let [cursor, found] = array(reply)?.try_into().ok()?;
    Some((string(cursor)?, strings(found)?))
}
