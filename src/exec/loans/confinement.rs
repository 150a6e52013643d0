//! Whether the text of a script proves that it uses only the keys that it declares. Only such a script may run beside
//! the commands of its pipeline in other shards.
//!
//! The rule: each `redis.call` names its command literally, and each key as `KEYS[…]` or as a variable that is defined
//! by `local name = KEYS[…]`. These occur nowhere else, so nothing can change them. Any other script counts as one that
//! may use all keys, which only costs time.

use std::collections::BTreeSet;

use crate::command::spec::{Group, Keys};
use crate::command::table;

/// Names by which a script could reach `redis` or `KEYS` indirectly, or that hide a global string.
const INDIRECT: [&[u8]; 6] = [
    b"_G",
    b"_VERSION",
    b"getfenv",
    b"setfenv",
    b"load",
    b"loadstring",
];
/// Longer scripts are not examined, because nested calls take quadratic time.
const TOKENS_MAX: usize = 5_000;

type Tokens<'t> = &'t [&'t [u8]];

fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// The length of the long string, such as `[=[…]=]`, with which a text begins.
fn long_string_len(text: &[u8]) -> Option<usize> {
    let level = text
        .strip_prefix(b"[")?
        .iter()
        .take_while(|&&it| it == b'=')
        .count();
    let end = [b"]", &text[1..=level], b"]"].concat();
    let body = text[level + 1..].strip_prefix(b"[")?;
    Some(2 * end.len() + memchr::memmem::find(body, &end)?)
}

/// The length of the word, string, comment or other byte with which a valid script continues.
fn token_len(text: &[u8]) -> usize {
    let until = |is_end: &mut dyn FnMut(u8) -> bool| {
        1 + text[1..].iter().take_while(|&&it| !is_end(it)).count()
    };
    let mut is_escaped = false;
    match *text {
        [b'-', b'-', ref rest @ ..] => long_string_len(rest).map_or_else(
            || until(&mut |it| matches!(it, b'\n' | b'\r')),
            |len| len + 2,
        ),
        [quote @ (b'"' | b'\''), ..] => {
            1 + until(&mut |it| {
                let is_end = it == quote && !is_escaped;
                is_escaped = it == b'\\' && !is_escaped;
                is_end
            })
        }
        [first, ..] if is_in_word(first) => until(&mut |it| !is_in_word(it)),
        _ => long_string_len(text).unwrap_or(1),
    }
}

fn tokens(mut text: &[u8]) -> Option<Vec<&[u8]>> {
    if text.starts_with(b"#!") {
        text = &text[memchr::memchr(b'\n', text)?..];
    }
    let mut all = Vec::new();
    while !text.is_empty() && all.len() < TOKENS_MAX {
        let token = text.split_off(..token_len(text))?;
        all.extend(Some(token).filter(|it| !it.starts_with(b"--") && !it[0].is_ascii_whitespace()));
    }
    text.is_empty().then_some(all)
}

/// The arguments of a call, from the tokens after its opening parenthesis. `None` if one defines a function, whose
/// commas may be those of an assignment.
fn arguments(tokens: Tokens<'_>) -> Option<Vec<Tokens<'_>>> {
    let (mut all, mut start, mut depth) = (Vec::new(), 0, 0);
    for (at, &token) in tokens.iter().enumerate() {
        match token {
            b"function" => break,
            b"," | b")" if depth == 0 => {
                all.push(&tokens[std::mem::replace(&mut start, at + 1)..at]);
                if token == b")" {
                    return Some(all);
                }
            }
            b"(" | b"[" | b"{" => depth += 1,
            b")" | b"]" | b"}" => depth -= 1,
            _ => {}
        }
    }
    None
}

/// Whether a command uses only declared keys, given which of its arguments are such keys.
fn is_confined_call(name: Tokens<'_>, are_declared: &[bool]) -> bool {
    let [[b'"' | b'\'', name @ .., _]] = name else {
        return false;
    };
    table::find(name).is_some_and(|spec| match spec.keys {
        Keys::NONE => {
            matches!(spec.group, Group::Connection | Group::Pubsub) || spec.name == "time"
        }
        Keys::ONE => are_declared.starts_with(&[true]) && !spec.has_key_patterns(),
        Keys::TWO => are_declared.starts_with(&[true, true]),
        Keys::ALL => !are_declared.contains(&false),
        _ => false,
    })
}

/// Decides on the text of a script that compiles.
pub fn is_confined(text: &[u8]) -> bool {
    let Some(tokens) = tokens(text) else {
        return false;
    };
    let (mut variables, mut harmless) = (BTreeSet::new(), 0);
    for at in 0..tokens.len() {
        match tokens[at..] {
            [b"local", name, b"=", b"KEYS", b"[", _, b"]", next, ..]
                if next == b";" || is_in_word(next[0]) && !matches!(next, b"and" | b"or") =>
            {
                variables.insert(name);
                harmless += 2;
            }
            [b"#", b"KEYS", ..] => harmless += 1,
            [
                b"redis" | b"server",
                b".",
                b"call" | b"pcall",
                b"(",
                ref rest @ ..,
            ] => {
                let Some(all) = arguments(rest) else {
                    return false;
                };
                let is_declared = |it: &Tokens<'_>| {
                    matches!(it, [b"KEYS", b"[", _, b"]"])
                        || matches!(it, [name] if variables.contains(name))
                };
                let are_declared: Vec<bool> = all[1..].iter().map(is_declared).collect();
                if !is_confined_call(all[0], &are_declared) {
                    return false;
                }
                harmless += are_declared.iter().filter(|&&it| it).count();
            }
            [b"redis" | b"server", b".", name, ..]
                if is_in_word(name[0]) && !name.ends_with(b"call") => {}
            [name, ..] if matches!(name, b"redis" | b"server") || INDIRECT.contains(&name) => {
                return false;
            }
            _ => {}
        }
    }
    let uses = tokens
        .iter()
        .filter(|&&it| it == b"KEYS" || variables.contains(it));
    uses.count() == harmless && !variables.contains(&b"KEYS"[..])
}

#[cfg(test)]
mod tests {
    use super::is_confined;

    #[test]
    fn scripts_that_name_their_declared_keys_are_confined() {
        for text in [
            "return 1",
            "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call(\"del\",KEYS[1]) end",
            "#!lua\nlocal key = KEYS[1] -- the key\nredis.call('hset', key, unpack(ARGV)) return redis.status_reply('key')",
            "for i = 1, #KEYS do server.pcall('set', KEYS[i], redis.call('time')[1] .. '\\', KEYS') end --[=[ _G ]=]",
        ] {
            assert!(is_confined(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn no_way_to_another_key_counts_as_confined() {
        for text in [
            "redis.call('get', 'k')",
            "redis.call('get', KEYS[1] .. ':x')",
            "redis.call(ARGV[1], KEYS[1])",
            "redis.call('del', KEYS[1], unpack(ARGV))",
            "redis.call('rename', KEYS[1], ARGV[1])",
            "redis.call('sort', KEYS[1], 'by', '*')",
            "redis.call('object', 'freq', 'k')",
            "redis.call('flushall')",
            "redis.call'dbsize'",
            "local call = redis.call call('get', 'k')",
            "redis['call']('get', 'k')",
            "redis.\x0bcall('get', 'k')",
            "_G['re' .. 'dis'].call('get', 'k')",
            "KEYS[1] = 'k' redis.call('get', KEYS[1])",
            "table.insert(KEYS, 'k') redis.call('get', KEYS[2])",
            "local k = KEYS[2] or 'k' redis.call('get', k)",
            "local k = KEYS[1] k = 'k' redis.call('get', k)",
            "local k = KEYS[1] for _, k in ipairs(ARGV) do redis.call('get', k) end",
            "local k, a = KEYS[1] redis.call('echo', function() a, KEYS[1], a = 1, 'k' end)",
            "-- a comment\rredis.call('get', 'k')",
            "local s = '\\\\' redis.call('get', 'k') --'",
        ] {
            assert!(!is_confined(text.as_bytes()), "{text}");
        }
    }
}
