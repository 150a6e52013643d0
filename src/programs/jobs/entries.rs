//! Entries of a stream as lines: the field `line`, or all names and values separated by TAB.

use crate::tools::resp;
use crate::wire::decode::Value;

/// An entry of a stream.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) id: String,
    /// Its line, with a newline.
    pub(super) line: Vec<u8>,
}

/// The entries in a reply to XRANGE, or in the part of another reply that has the same form.
pub(super) fn entries(reply: Value) -> Vec<Entry> {
    let all = resp::array(reply).unwrap_or_default();
    all.into_iter().filter_map(entry).collect()
}

/// The entries in a reply to XREADGROUP for one stream.
pub(super) fn delivered(reply: Value) -> Vec<Entry> {
    of_stream(reply).map(entries).unwrap_or_default()
}

/// The array of entries in a reply to XREAD or XREADGROUP for one stream.
pub(super) fn of_stream(reply: Value) -> Option<Value> {
    let stream = resp::array(reply)?.pop()?;
    resp::array(stream)?.pop()
}

/// The ids in such a reply whose entries were deleted while they were pending.
pub(super) fn deleted_ids(reply: &Value) -> Vec<&str> {
    let of_stream = resp::items(reply)
        .last()
        .map(resp::items)
        .unwrap_or_default();
    let all = of_stream.last().map(resp::items).unwrap_or_default();
    let ids = all.iter().filter_map(|entry| match resp::items(entry) {
        [id, Value::Nil] => id.text(),
        _ => None,
    });
    ids.collect()
}

/// `None` for an entry that was deleted while it was pending.
fn entry(value: Value) -> Option<Entry> {
    let mut parts = resp::array(value)?;
    let fields = resp::array(parts.pop()?)?;
    let id = parts.pop()?;
    let text = |value| match value {
        Value::Bulk(text) | Value::Simple(text) => text,
        _ => Vec::new(),
    };
    let mut fields: Vec<Vec<u8>> = fields.into_iter().map(text).collect();
    let line = fields.iter().step_by(2).position(|name| name == b"line");
    let mut line = match line {
        Some(at) => fields.swap_remove(2 * at + 1),
        None => fields.join(&b'\t'),
    };
    line.push(b'\n');
    let id = id.text()?.to_owned();
    Some(Entry { id, line })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_its_line_or_all_fields() {
        let bulk = |text: &str| Value::Bulk(text.as_bytes().to_vec());
        let entry = |id: &str, fields: &[&str]| {
            let fields = fields.iter().map(|field| bulk(field)).collect();
            Value::Array(vec![bulk(id), Value::Array(fields)])
        };
        let reply = Value::Array(vec![
            entry("1-0", &["from", "line", "line", "a b"]),
            entry("1-1", &["x", "1", "y", "2"]),
            Value::Array(vec![bulk("1-2"), Value::Nil]),
        ]);
        let expected = [("1-0", "a b\n"), ("1-1", "x\t1\ty\t2\n")].map(|(id, line)| Entry {
            id: id.to_owned(),
            line: line.as_bytes().to_vec(),
        });
        assert_eq!(entries(reply.clone()), expected);
        let delivered_reply = Value::Array(vec![Value::Array(vec![bulk("key"), reply])]);
        assert_eq!(delivered(delivered_reply), expected);
        assert!(delivered(Value::Nil).is_empty());
    }
}
