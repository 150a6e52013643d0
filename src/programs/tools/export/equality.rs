//! Whether a key needs no copy. Unlike `--verify`, this tolerates no difference but the order of unordered elements.

use std::mem::discriminant;

use crate::tools::transfer::reader::Stored;
use crate::wire::rdb::value::Value;

/// Whether both keys are absent, or have the same value and expiry.
pub(super) fn is_same(one: Option<&Stored>, other: Option<&Stored>) -> bool {
    let (Some(one), Some(other)) = (one, other) else {
        return one.is_none() && other.is_none();
    };
    if one.expires_ms != other.expires_ms || discriminant(&one.value) != discriminant(&other.value)
    {
        return false;
    }
    match elements(&one.value) {
        None => !matches!(one.value, Value::Other(_)) && one.value == other.value,
        sorted => sorted == elements(&other.value),
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Element<'v> {
    name: &'v [u8],
    value: &'v [u8],
    expires_ms: Option<u64>,
}

/// The sorted elements of a set or a hash, whose order depends on the hash seed of the cluster.
fn elements(value: &Value) -> Option<Vec<Element<'_>>> {
    let (words, width, times) = match value {
        Value::Set(all) => (all.args(), 1, &[][..]),
        Value::Hash(all) => (all.args(), 2, &[][..]),
        Value::ExpiringHash(all, times) => (all.args(), 2, &times[..]),
        _ => return None,
    };
    let element = |at: usize| Element {
        name: words.at(width * at),
        value: words.at(width * at + width - 1),
        expires_ms: times.get(at).copied().flatten(),
    };
    let mut all: Vec<_> = (0..words.len() / width).map(element).collect();
    all.sort_unstable();
    Some(all)
}
