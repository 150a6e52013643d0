//! Merges: how the replies to the parts of a command become its reply.

use crate::engine::keyspace::put_keys;
use crate::wire::decode::{Decoder, Limits, Value};
use crate::wire::reply::Reply;

/// Longest value in the reply to a part, in bytes.
const TEXT_BYTES_MAX: usize = 2 << 30;
/// The reply if that of a part cannot be decoded.
pub const MALFORMED: &str = "ERR malformed reply from another node";

/// Writes the reply to a command. It gets the replies to all parts, in the order of the parts.
pub type Merge = Box<dyn FnOnce(Vec<Value>, &mut Reply<'_>)>;

/// Decodes the reply of another node.
pub fn decode(reply: &[u8]) -> Value {
    let mut decoder = Decoder::new(Limits {
        text_bytes_max: TEXT_BYTES_MAX,
        ..Limits::default()
    });
    decoder.feed(reply);
    match decoder.next_value() {
        Ok(Some(value)) => value,
        _ => Value::Error(MALFORMED.into()),
    }
}

/// The elements of an array; none of another value.
pub fn items(value: &Value) -> &[Value] {
    if let Value::Array(all) = value {
        all
    } else {
        &[]
    }
}

/// The bytes of a string.
pub fn text(value: &Value) -> Option<&[u8]> {
    if let Value::Bulk(text) = value {
        Some(text)
    } else {
        None
    }
}

/// The number in an integer; 0 for another value.
pub fn count(value: &Value) -> i64 {
    if let Value::Int(count) = value {
        *count
    } else {
        0
    }
}

/// `OK`.
pub fn ok() -> Merge {
    Box::new(|_, reply| reply.ok())
}

/// The sum of the counts.
pub fn sum() -> Merge {
    Box::new(|parts, reply| reply.int(parts.iter().map(count).sum()))
}

/// The least number of WAIT, or the two of WAITAOF.
pub fn least() -> Merge {
    Box::new(|parts, reply| {
        let Some(Value::Array(first)) = parts.first() else {
            return reply.int(parts.iter().map(count).min().unwrap_or(0));
        };
        reply.array(first.len());
        for at in 0..first.len() {
            let counts = parts.iter().map(|it| items(it).get(at).map_or(0, count));
            reply.int(counts.min().unwrap_or(0));
        }
    })
}

/// For MIGRATE: `NOKEY`, unless a part has found a key.
pub fn migrated() -> Merge {
    Box::new(|parts, reply| {
        match parts
            .iter()
            .any(|it| matches!(it, Value::Simple(text) if text == b"OK"))
        {
            true => reply.ok(),
            false => reply.simple("NOKEY"),
        }
    })
}

/// Up to so many keys, one part after the other.
pub fn keys(most: usize) -> Merge {
    Box::new(move |parts, reply| {
        let all = parts.iter().flat_map(items).filter_map(text);
        put_keys(&all.take(most).collect::<Vec<_>>(), reply);
    })
}

/// The values in the order of their keys. `part_of_key`: by key, the part that holds it.
pub fn values(part_of_key: Vec<u16>) -> Merge {
    Box::new(move |parts, reply| {
        let mut parts: Vec<_> = parts.iter().map(|it| items(it).iter()).collect();
        reply.array(part_of_key.len());
        for part in part_of_key {
            reply.bulk_or_nil(parts[usize::from(part)].next().and_then(text));
        }
    })
}

/// For RANDOMKEY: each shard has two parts, its size and one of its keys. A shard is chosen by its size.
pub fn random_key(random: u64) -> Merge {
    Box::new(move |parts, reply| {
        let pairs = parts.as_chunks().0.iter();
        let mut found =
            pairs.filter_map(|[size, key]| Some((count(size).unsigned_abs().max(1), text(key)?)));
        let mut nth = random.checked_rem(found.clone().map(|it| it.0).sum());
        let chosen = found.find(|it| {
            nth = nth.and_then(|nth| nth.checked_sub(it.0));
            nth.is_none()
        });
        reply.bulk_or_nil(chosen.map(|it| it.1));
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::reply::{self, ReplyFormat};

    fn merged(merge: Merge, parts: &[&str]) -> String {
        let parts = parts
            .iter()
            .map(|it| decode(it.replace(' ', "\r\n").as_bytes()));
        let bytes = reply::encoded(ReplyFormat::Resp3, |it| merge(parts.collect(), it));
        String::from_utf8(bytes).unwrap().replace("\r\n", " ")
    }

    #[test]
    fn values_are_returned_in_the_order_of_their_keys() {
        let parts = ["*2 $1 a $1 c ", "*2 $1 b $-1 "];
        assert_eq!(
            merged(values(vec![0, 1, 0, 1]), &parts),
            "*4 $1 a $1 b $1 c _ "
        );
    }

    #[test]
    fn a_random_key_is_chosen_by_the_sizes_of_the_shards_that_have_one() {
        // The keys of the second shard have all expired.
        let parts = [":3 ", "$1 a ", ":9 ", "$-1 ", ":0 ", "$-1 ", ":2 ", "$1 b "];
        let keys: String = (0..6)
            .map(|random| merged(random_key(random), &parts))
            .collect();
        assert_eq!(keys.replace("$1 ", ""), "a a a b b a ");
        assert_eq!(merged(random_key(7), &parts[2..6]), "_ ");
    }

    #[test]
    fn the_fewest_copies_count() {
        assert_eq!(merged(least(), &[":2 ", ":1 ", ":3 "]), ":1 ");
        assert_eq!(merged(least(), &["*2 :1 :0 ", "*2 :0 :2 "]), "*2 :0 :0 ");
        assert_eq!(merged(least(), &["*2 :1 :3 ", "*2 :1 :2 "]), "*2 :1 :2 ");
    }
}
