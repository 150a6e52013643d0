//! The element that a blocking command has removed, so that it can be put back if its client has left.
//!
//! It is read from the reply: that is all that a leader sends to the client's node, and all that the log keeps.

use base64::Engine;
use serde_json::Value as Json;

use crate::command::id::CommandId;
use crate::command::parse;
use crate::node::peers::frames;
use crate::wire::decode::{Decoder, Limits, Value};
use crate::wire::number::parse_u64;
use crate::wire::quote::split_line;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::{Args, OwnedArgs};

/// The command that puts back what a command has removed, according to its reply. Only BLMPOP needs its `args`.
/// `None`: it has removed nothing, or is [not put back](crate::command::resolve::is_put_back).
pub fn inverse(
    (command, args): (CommandId, Option<Args<'_>>),
    format: ReplyFormat,
    reply: &[u8],
) -> Option<OwnedArgs> {
    let end = || {
        args?.get(
            usize::try_from(parse_u64(args?.get(2)?)?)
                .ok()?
                .checked_add(3)?,
        )
    };
    let (name, width): (&[u8], _) = match command {
        CommandId::Blpop => (b"LPUSH", 1),
        CommandId::Brpop => (b"RPUSH", 1),
        CommandId::Blmpop if parse::is(end()?, "LEFT") => (b"LPUSH", 1),
        CommandId::Blmpop => (b"RPUSH", 1),
        CommandId::Bzpopmin | CommandId::Bzpopmax | CommandId::Bzmpop => (b"ZADD", 2),
        _ => return None,
    };
    let words = match format {
        ReplyFormat::Resp2 | ReplyFormat::Resp3 => resp_words(reply),
        ReplyFormat::Line => line_words(command, reply),
        ReplyFormat::Json => json_words(reply),
    }?;
    let (key, elements) = words.split_first().filter(|(_, rest)| !rest.is_empty())?;
    let mut inverse = frames::command(&[name, key]);
    if width == 2 {
        inverse.push(b"NX");
    }
    // The last element goes first, and a score before its member.
    elements.iter().rev().for_each(|word| inverse.push(word));
    Some(inverse)
}

fn resp_words(reply: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut decoder = Decoder::new(Limits {
        text_bytes_max: reply.len(),
        ..Limits::default()
    });
    decoder.feed(reply);
    let Ok(Some(Value::Array(values))) = decoder.next_value() else {
        return None;
    };
    fn flatten(value: Value) -> Vec<Option<Vec<u8>>> {
        match value {
            Value::Array(values) => values.into_iter().flat_map(flatten).collect(),
            Value::Bulk(text) | Value::Double(text) => vec![Some(text)],
            _ => vec![None],
        }
    }
    values.into_iter().flat_map(flatten).collect()
}

fn line_words(command: CommandId, reply: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut text, mut ranges) = (Vec::new(), Vec::new());
    let line = reply.strip_prefix(b"*")?.trim_ascii_end();
    split_line(line, &mut text, &mut ranges).ok()?;
    // The lengths of the arrays are words too.
    let is_length = |at: usize| match command {
        CommandId::Blmpop => at == 0 || at == 2,
        CommandId::Bzmpop => at == 2 || at.is_multiple_of(3),
        _ => at == 0,
    };
    let words = ranges
        .into_iter()
        .enumerate()
        .filter(|(at, _)| !is_length(*at));
    Some(words.map(|(_, range)| text[range].to_vec()).collect())
}

fn json_words(reply: &[u8]) -> Option<Vec<Vec<u8>>> {
    fn flatten(value: Json) -> Vec<Option<Vec<u8>>> {
        match value {
            Json::Array(values) => values.into_iter().flat_map(flatten).collect(),
            Json::String(text) => vec![Some(text.into_bytes())],
            Json::Number(score) => vec![Some(score.to_string().into_bytes())],
            value => {
                let encoded = value.get("base64").and_then(Json::as_str);
                vec![
                    encoded
                        .and_then(|it| base64::engine::general_purpose::STANDARD.decode(it).ok()),
                ]
            }
        }
    }
    let values: Vec<Json> = serde_json::from_slice(reply).ok()?;
    values.into_iter().flat_map(flatten).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::reply::{encoded, encoded_nil_array};

    #[test]
    fn an_element_is_found_in_a_reply_of_every_format() {
        use ReplyFormat::{Json, Line, Resp2, Resp3};
        for format in [Resp2, Resp3, Line, Json] {
            for (score, text) in [(0.1, "0.1"), (f64::NEG_INFINITY, "-inf")] {
                let reply = encoded(format, |reply| {
                    reply.array(3);
                    reply.bulk(b"two words");
                    reply.bulk(b"\xff\n");
                    reply.double(score);
                });
                let found =
                    inverse((CommandId::Bzpopmin, None), format, &reply).expect("an element");
                let expected = [
                    &b"ZADD"[..],
                    b"two words",
                    b"NX",
                    text.as_bytes(),
                    b"\xff\n",
                ];
                assert!(found.args().iter().eq(expected), "{format:?}");
            }
            assert!(
                inverse((CommandId::Blpop, None), format, &encoded_nil_array(format)).is_none()
            );
            let args = frames::command(&[b"BLMPOP", b"0", b"2", b"LEFT", b"q", b"right"]);
            for (command, width, expected) in [
                (CommandId::Blmpop, 1, "RPUSH q *2 a"),
                (CommandId::Bzmpop, 2, "ZADD q NX 1 *2 1 a"),
            ] {
                let reply = encoded(format, |reply| {
                    reply.array(2);
                    reply.bulk(b"q");
                    reply.array(2);
                    for element in ["a", "*2"] {
                        (width == 2).then(|| reply.array(2));
                        reply.bulk(element.as_bytes());
                        (width == 2).then(|| reply.double(1.0));
                    }
                });
                let found =
                    inverse((command, Some(args.args())), format, &reply).expect("elements");
                assert!(
                    found
                        .args()
                        .iter()
                        .eq(expected.split(' ').map(str::as_bytes)),
                    "{format:?}"
                );
            }
        }
    }
}
