//! Strings and maps in the JSON format.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// A long string is encoded in pieces, so that it is not copied whole. Base64 pads no multiple of three bytes.
const PIECE_BYTES: usize = 3 << 14;

/// A JSON string, or `{"base64":"…"}` when `value` is not UTF-8.
pub(super) fn json_string(value: &[u8], out: &mut Vec<u8>) {
    match std::str::from_utf8(value) {
        Ok(mut rest) => {
            out.push(b'"');
            while !rest.is_empty() {
                let (piece, after) = rest.split_at(rest.floor_char_boundary(PIECE_BYTES));
                let quoted = serde_json::to_vec(piece).expect("a string is valid JSON");
                out.extend_from_slice(&quoted[1..quoted.len() - 1]);
                rest = after;
            }
            out.push(b'"');
        }
        Err(_) => {
            out.extend_from_slice(b"{\"base64\":\"");
            for piece in value.chunks(PIECE_BYTES) {
                out.extend_from_slice(STANDARD.encode(piece).as_bytes());
            }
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
