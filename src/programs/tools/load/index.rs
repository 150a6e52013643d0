//! Creates the index of `--index`, unless it exists.

use std::collections::BTreeSet;

use super::request::Request;
use super::schema::{self, Schema};
use crate::tools::failure::Failure;
use crate::tools::resp::field;
use crate::tools::transfer::link::Link;
use crate::wire::decode::Value;

/// The reply to `FT.INFO`; `None` if there is no such index.
fn info(link: &mut Link<'_>, request: &Request, name: &str) -> Result<Option<Value>, Failure> {
    match link.call(request.db, &[b"FT.INFO", name.as_bytes()])? {
        Value::Error(text) if text.ends_with(b"Unknown index name") => Ok(None),
        reply => link.checked("FT.INFO", reply).map(Some),
    }
}

/// The paths of the `TEXT` and `TAG` fields in a reply to `FT.INFO`.
fn string_paths(info: &Value) -> BTreeSet<String> {
    let Some(Value::Array(attributes)) = field(info, "attributes") else {
        return BTreeSet::new();
    };
    let has_strings = |it: &&Value| {
        matches!(
            field(it, "type").and_then(Value::text),
            Some("TEXT" | "TAG")
        )
    };
    let of_strings = attributes.iter().filter(has_strings);
    let paths = of_strings.filter_map(|it| field(it, "identifier")?.text());
    paths.map(str::to_owned).collect()
}

/// If the index exists, the paths of its `TEXT` and `TAG` fields.
///
/// # Errors
/// It exists, and would not have the keys of the request.
pub(super) fn existing(
    link: &mut Link<'_>,
    request: &Request,
    name: &str,
) -> Result<Option<BTreeSet<String>>, Failure> {
    let Some(info) = info(link, request, name)? else {
        return Ok(None);
    };
    let definition = field(&info, "index_definition");
    let part = |name: &str| definition.and_then(|it| field(it, name));
    let is_start = |prefix: &Value| {
        prefix
            .text()
            .is_some_and(|it| request.prefix.starts_with(it))
    };
    let has_prefix =
        matches!(part("prefixes"), Some(Value::Array(all)) if all.iter().any(is_start));
    let has_type = part("key_type").and_then(Value::text) == Some(schema::on(request.key_type));
    match has_prefix && has_type {
        true => Ok(Some(string_paths(&info))),
        false => Err(Failure::error(format!(
            "the index {name} exists, for another prefix or type of keys: choose another name, or drop it with \
             FT.DROPINDEX. Nothing was stored"
        ))),
    }
}

/// Creates an index that did not exist a moment ago.
///
/// # Errors
/// The node rejects it.
pub(super) fn create(link: &mut Link<'_>, db: u8, schema: &Schema) -> Result<(), Failure> {
    let words: Vec<&[u8]> = schema.command.iter().map(String::as_bytes).collect();
    match link.call(db, &words)? {
        // The command was repeated after a failover.
        Value::Error(text) if text.ends_with(b"Index already exists") => Ok(()),
        reply => link.checked("FT.CREATE", reply).map(drop),
    }
}

/// The message if the index lacks keys, because their values do not fit its fields.
///
/// # Errors
/// The cluster is unavailable.
pub(super) fn failures(
    link: &mut Link<'_>,
    request: &Request,
    name: &str,
) -> Result<Option<String>, Failure> {
    // A query waits for the first scan of a new index, which also finds the keys that were there before.
    let count: [&[u8]; 6] = [b"FT.SEARCH", name.as_bytes(), b"*", b"LIMIT", b"0", b"0"];
    link.call(request.db, &count)?;
    let info = info(link, request, name)?.unwrap_or(Value::Nil);
    let errors = field(&info, "Index Errors").unwrap_or(&Value::Nil);
    let text = |name: &str| {
        field(errors, name)
            .and_then(Value::text)
            .unwrap_or_default()
    };
    Ok(match field(errors, "indexing failures") {
        Some(Value::Int(count @ 1..)) => Some(format!(
            "the values of {count} of its keys do not fit the index {name}, so no query finds them; {}: {}. \
             Correct these keys, or drop the index and load the file with --replace",
            text("last indexing error key"),
            text("last indexing error")
        )),
        _ => None,
    })
}
