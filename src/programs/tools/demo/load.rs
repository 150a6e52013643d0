//! The application of `marline demo grow`: a job queue and a cache. It checks every reply, and repeats no command.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use super::nodes::Failure;
use crate::client::Client;
use crate::wire::decode::Value;

pub(super) const PREFIX: &str = "cache:";
pub(super) const KEYS: usize = 40_000;
const VALUE_BYTES: usize = 1000;
/// Keys that are written or compared at once.
const BATCH_KEYS: usize = 200;
/// Jobs that wait in the queue.
const BACKLOG: usize = 100;
/// Time between two jobs, and between two updates of the cache.
const PAUSE: Duration = Duration::from_millis(2);
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn connect(address: &str) -> Result<Client, Failure> {
    Ok(Client::builder()
        .nodes([address])
        .retries(0)
        .reply_timeout(REPLY_TIMEOUT)
        .connect()?)
}

/// The key of a write to the cache. The writes are numbered, and use all keys in turn.
fn key(write: usize) -> String {
    format!("{PREFIX}{}", write % KEYS)
}

fn value(write: usize) -> String {
    format!("{write:<VALUE_BYTES$}")
}

fn require(is_right: bool, what: &str) -> Result<(), Failure> {
    is_right
        .then_some(())
        .ok_or_else(|| Failure::Error(format!("{what} was lost or repeated")))
}

/// Writes each key of the cache.
pub(super) fn fill(client: &mut Client) -> Result<(), Failure> {
    for first in (0..KEYS).step_by(BATCH_KEYS) {
        client.mset(&Vec::from_iter(
            (first..first + BATCH_KEYS).map(|it| (key(it), value(it))),
        ))?;
    }
    Ok(())
}

/// Updates the cache until `stop` is set, and then compares all keys. Returns the number of updates.
pub(super) fn use_cache(address: &str, stop: &AtomicBool) -> Result<usize, Failure> {
    let (mut client, mut updates) = (connect(address)?, 0);
    while !stop.load(Ordering::Relaxed) {
        let old = client.call(&["SET", &key(updates), &value(updates + KEYS), "GET"])?;
        require(old.text() == Some(&value(updates)), "a write to the cache")?;
        updates += 1;
        thread::sleep(PAUSE);
    }
    for first in (updates..updates + KEYS).step_by(BATCH_KEYS) {
        let writes = first..first + BATCH_KEYS;
        let found = client.mget(&Vec::from_iter(writes.clone().map(key)))?;
        require(
            found
                .into_iter()
                .eq(writes.map(|it| Some(value(it).into_bytes()))),
            "a key of the cache",
        )?;
    }
    Ok(updates)
}

/// Adds and takes numbered jobs until `stop` is set. Returns the number of those that were taken.
pub(super) fn use_queue(address: &str, stop: &AtomicBool) -> Result<usize, Failure> {
    let (mut client, mut added, mut taken) = (connect(address)?, 0, 0);
    while !stop.load(Ordering::Relaxed) {
        let length = client.call(&["RPUSH", "jobs", &added.to_string()])?;
        added += 1;
        require(length == Value::Int((added - taken) as i64), "a job")?;
        if added > BACKLOG {
            require(
                client.call(&["LPOP", "jobs"])?.text() == Some(&taken.to_string()),
                "a job",
            )?;
            taken += 1;
        }
        thread::sleep(PAUSE);
    }
    Ok(taken)
}
