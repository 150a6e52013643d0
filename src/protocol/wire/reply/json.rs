//! Strings and maps in the JSON format.

use base64::Engine;

/// A JSON string, or `{"base64":"…"}` when `value` is not UTF-8.
pub(super) fn json_string(value: &[u8], out: &mut Vec<u8>) {
    match std::str::from_utf8(value) {
        Ok(text) => {
            // Serialising a &str into memory cannot fail.
            out.extend_from_slice(serde_json::Value::from(text).to_string().as_bytes());
        }
        Err(_) => {
            out.extend_from_slice(b"{\"base64\":\"");
            out.extend_from_slice(
                base64::engine::general_purpose::STANDARD
                    .encode(value)
                    .as_bytes(),
            );
            out.extend_from_slice(b"\"}");
        }
    }
}

/// Turns the beginning of an object at `start`, with any number of complete members, into that of an array of pairs.
/// The last pair stays open.
pub(super) fn object_to_pairs(out: &mut Vec<u8>, start: usize) {
    let members = out.split_off(start);
    out.extend_from_slice(b"[[");
    let (mut depth, mut is_quoted, mut is_escaped) = (0, false, false);
    for &byte in &members[1..] {
        match byte {
            b':' if !is_quoted && depth == 0 => out.push(b','),
            b',' if !is_quoted && depth == 0 => out.extend_from_slice(b"],["),
            _ => out.push(byte),
        }
        match byte {
            b'"' if !is_escaped => is_quoted = !is_quoted,
            b'[' | b'{' if !is_quoted => depth += 1,
            b']' | b'}' if !is_quoted => depth -= 1,
            _ => {}
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
}
