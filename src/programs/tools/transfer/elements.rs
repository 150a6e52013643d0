//! Reads the elements of values with the commands of applications.
//!
//! A comparison of two payloads of `DUMP` decodes both alike, so it would miss a fault of the decoder, and one of a
//! payload that a server has accepted. The payload still gives the type, the expiry of fields, and consumer groups.

use std::collections::BTreeMap;

use super::link::{Batch, Link};
use super::pages::{joined, stream_entry};
use super::reader::Name;
use crate::tools::failure::Failure;
use crate::tools::resp::{array, is_error, string, strings};
use crate::wire::decode::Value as Reply;
use crate::wire::rdb::value::Value;

/// The command that returns all elements of a value, and its arguments after the key.
fn command_for(value: &Value) -> Option<(&'static str, &'static [&'static str])> {
    Some(match value {
        Value::String(_) => ("GET", &[]),
        Value::List(_) => ("LRANGE", &["0", "-1"]),
        Value::Set(_) => ("SMEMBERS", &[]),
        Value::SortedSet(..) => ("ZRANGE", &["0", "-1", "WITHSCORES"]),
        Value::Hash(_) | Value::ExpiringHash(..) => ("HGETALL", &[]),
        Value::Stream(_) => ("XRANGE", &["-", "+"]),
        Value::Module(_) | Value::Long(_) | Value::Other(_) => return None,
    })
}

/// Replaces the elements of the dumped values of these keys by those that the commands return.
pub(super) fn read_again(
    link: &mut Link<'_>,
    keys: &[Name],
    values: &mut [Option<Value>],
) -> Result<(), Failure> {
    let mut batch = Batch::default();
    let mut requested = Vec::new();
    for ((db, key), value) in keys.iter().zip(values) {
        if let Some(value) = value
            && let Some((command, args)) = command_for(value)
        {
            let mut words = vec![command.as_bytes(), key];
            words.extend(args.iter().map(|it| it.as_bytes()));
            batch.push(*db, &words);
            requested.push((command, value));
        }
    }
    for (reply, (command, value)) in link.exchange(&batch)?.into_iter().zip(requested) {
        // The key has just expired, or is a bitmap of Redis, which GET does not read.
        if reply != Reply::Nil && !is_error(&reply, b"WRONGTYPE") {
            let reply = link.checked(command, reply)?;
            replace_elements(value, reply).ok_or_else(|| link.unexpected(command))?;
        }
    }
    Ok(())
}

/// `None` if the reply does not have the expected form.
fn replace_elements(value: &mut Value, reply: Reply) -> Option<()> {
    match value {
        Value::String(text) => *text = string(reply)?,
        Value::List(all) | Value::Set(all) | Value::Hash(all) => *all = joined(&strings(reply)?),
        Value::SortedSet(members, scores) => {
            let words = strings(reply)?;
            let score = |text: &Vec<u8>| str::from_utf8(text).ok()?.parse().ok();
            let texts = words.iter().skip(1).step_by(2);
            *scores = texts.map(score).collect::<Option<_>>()?;
            *members = joined(words.iter().step_by(2));
        }
        Value::ExpiringHash(all, times) => {
            let words = strings(reply)?;
            let fields = all.args().iter().step_by(2);
            let dumped: BTreeMap<&[u8], Option<u64>> = fields.zip(times.iter().copied()).collect();
            let time = |field: &Vec<u8>| dumped.get(field.as_slice()).copied().flatten();
            *times = words.iter().step_by(2).map(time).collect();
            *all = joined(&words);
        }
        Value::Stream(stream) => {
            let entries = array(reply)?.into_iter().map(stream_entry);
            stream.entries = entries.collect::<Option<_>>()?;
        }
        Value::Module(_) | Value::Long(_) | Value::Other(_) => {
            unreachable!("no command has read this value")
        }
    }
    Some(())
}
