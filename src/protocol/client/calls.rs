//! Common commands with Rust types for arguments and replies. [`Client::call`] sends any other command.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Client;
use super::error::{Cause, Error};
use crate::wire::decode::Value;

/// These return the errors of [`Client::call`], and [`Error::UnknownOutcome`] with [`Cause::UnexpectedType`] if the
/// reply has another type than the command's replies have.
impl Client {
    /// Returns the value of `key`, or `None` if it does not exist.
    pub fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>, Error> {
        self.typed(&[b"GET", key.as_ref()], text)
    }

    /// Sets `key` to `value`, and removes its expiry.
    pub fn set(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), Error> {
        self.typed(&[b"SET", key.as_ref(), value.as_ref()], status)
    }

    /// Deletes `keys`, and returns how many of them existed.
    pub fn del<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<i64, Error> {
        self.typed(&command(b"DEL", keys), integer)
    }

    /// Returns how many of `keys` exist. A key that is listed twice counts twice.
    pub fn exists<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<i64, Error> {
        self.typed(&command(b"EXISTS", keys), integer)
    }

    /// Increments the integer at `key`, which is 0 if it does not exist, and returns the new value.
    pub fn incr(&mut self, key: impl AsRef<[u8]>) -> Result<i64, Error> {
        self.typed(&[b"INCR", key.as_ref()], integer)
    }

    /// Sets the expiry of `key` to `lifetime` from now, in whole milliseconds. Returns whether the key exists.
    pub fn expire(&mut self, key: impl AsRef<[u8]>, lifetime: Duration) -> Result<bool, Error> {
        let ms = lifetime.as_millis().to_string();
        self.typed(&[b"PEXPIRE", key.as_ref(), ms.as_bytes()], boolean)
    }

    /// Returns the values of `keys` in the same order.
    pub fn mget<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<Vec<Option<Vec<u8>>>, Error> {
        self.typed(&command(b"MGET", keys), texts)
    }

    /// Sets each key to its value, atomically.
    pub fn mset<K: AsRef<[u8]>, V: AsRef<[u8]>>(&mut self, pairs: &[(K, V)]) -> Result<(), Error> {
        let words = pairs
            .iter()
            .flat_map(|(key, value)| [key.as_ref(), value.as_ref()]);
        let args: Vec<&[u8]> = std::iter::once(&b"MSET"[..]).chain(words).collect();
        self.typed(&args, status)
    }

    /// Returns how many shards each node of the cluster leads, by its address, as far as the connected node knows.
    pub fn leaders(&mut self) -> Result<BTreeMap<String, usize>, Error> {
        self.typed(&[b"INFO", b"NODES"], leaders)
    }

    /// Checks that a node replies.
    pub fn ping(&mut self) -> Result<(), Error> {
        self.typed(&[b"PING"], status)
    }

    fn typed<T>(&mut self, args: &[&[u8]], convert: Convert<T>) -> Result<T, Error> {
        let value = self.call(args)?;
        convert(value).map_err(|value| Error::unknown(self.node(), Cause::UnexpectedType(value)))
    }
}

/// Converts a reply to a Rust type, or returns it unchanged if it has another type.
type Convert<T> = fn(Value) -> Result<T, Value>;

fn command<'a, K: AsRef<[u8]>>(name: &'a [u8], keys: &'a [K]) -> Vec<&'a [u8]> {
    let keys = keys.iter().map(AsRef::as_ref);
    std::iter::once(name).chain(keys).collect()
}

fn text(value: Value) -> Result<Option<Vec<u8>>, Value> {
    match value {
        Value::Bulk(text) => Ok(Some(text)),
        Value::Nil => Ok(None),
        other => Err(other),
    }
}

fn texts(value: Value) -> Result<Vec<Option<Vec<u8>>>, Value> {
    match value {
        Value::Array(values) => values.into_iter().map(text).collect(),
        other => Err(other),
    }
}

fn status(value: Value) -> Result<(), Value> {
    match value {
        Value::Simple(_) => Ok(()),
        other => Err(other),
    }
}

fn leaders(value: Value) -> Result<BTreeMap<String, usize>, Value> {
    let Some(text) = value.text() else {
        return Err(value);
    };
    let node = |line: &str| {
        let (_, rest) = line.split_once("address=")?;
        let (address, rest) = rest.split_once(',')?;
        let (_, leads) = rest.split_once("leads=")?;
        Some((address.to_owned(), leads.split(',').next()?.parse().ok()?))
    };
    Ok(text.lines().filter_map(node).collect())
}

fn integer(value: Value) -> Result<i64, Value> {
    match value {
        Value::Int(number) => Ok(number),
        other => Err(other),
    }
}

fn boolean(value: Value) -> Result<bool, Value> {
    integer(value).map(|number| number != 0)
}
