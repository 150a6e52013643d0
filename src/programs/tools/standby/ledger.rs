//! Reads and replaces the [record](crate::catalog::standby) of a standby.

use std::time::Instant;

use super::site::Site;
use crate::catalog::standby::{CHANGED, FENCE_KEY, Record, SOURCE_FENCED};
use crate::tools::connection::Connection;
use crate::tools::failure::{ConnectionError, Failure};
use crate::tools::members;
use crate::tools::transfer::late_writes::ConnectionNumbers;
use crate::wire::decode::Value;

/// Writes the fence key also above `maxmemory`: a full standby must still be promoted, or get deletions that free it.
const TOUCH: &str =
    "#!lua flags=allow-oom\nredis.call('SET', KEYS[1], '') return redis.call('DEL', KEYS[1])";
const GET: &str = "REPL STANDBY GET";

/// The record at one moment.
pub(super) struct Reading {
    pub(super) record: Option<Record>,
    text: String,
    /// The time of the standby, in Unix milliseconds.
    pub(super) now_ms: u64,
    received: Instant,
}

impl Reading {
    /// The time of the standby at an earlier moment. The delay of the reply can only make it too early.
    pub(super) fn time_ms(&self, moment: Instant) -> u64 {
        let age = self.received.saturating_duration_since(moment);
        self.now_ms.saturating_sub(age.as_millis() as u64)
    }
}

/// Reads the record on a connection.
pub(super) fn read(connection: &mut Connection) -> Result<Reading, ConnectionError> {
    if let Value::Array(items) = members::value(connection, GET)?
        && let [text, Value::Int(now_ms)] = items.as_slice()
        && let Some(text) = text.text()
        && let record = Record::parse(text)
        && (record.is_some() || text.is_empty())
    {
        return Ok(Reading {
            record,
            text: text.to_owned(),
            now_ms: now_ms.unsigned_abs(),
            received: Instant::now(),
        });
    }
    Err(ConnectionError::Unexpected(
        GET,
        "it has another format".to_owned(),
    ))
}

/// A connection for the record, which no fence closes.
pub(super) struct Ledger<'o> {
    site: Site<'o>,
    connection: Option<Connection>,
}

impl<'o> Ledger<'o> {
    pub(super) fn new(site: &Site<'o>) -> Ledger<'o> {
        Ledger {
            site: site.clone(),
            connection: None,
        }
    }

    /// Runs a query that can be repeated: on the last connection, and if that fails, on a new one.
    pub(super) fn query<T>(
        &mut self,
        query: impl Fn(&mut Connection) -> Result<T, ConnectionError>,
    ) -> Result<T, Failure> {
        if let Some(Ok(result)) = self.connection.as_mut().map(&query) {
            return Ok(result);
        }
        self.connection = None;
        let result = self.site.connect().and_then(|(_, mut connection)| {
            let result = query(&mut connection)?;
            self.connection = Some(connection);
            Ok(result)
        });
        result.map_err(|error| self.site.failure(&error))
    }

    pub(super) fn read(&mut self) -> Result<Reading, Failure> {
        self.query(read)
    }

    /// Stores `next` on all nodes. Returns false if the record has changed since it was read.
    pub(super) fn replace(
        &mut self,
        read: &Reading,
        next: Option<&Record>,
    ) -> Result<bool, Failure> {
        let next = next.map(Record::to_string).unwrap_or_default();
        self.query(|connection| {
            let reply = connection.call(&["REPL", "STANDBY", "SET", &read.text, &next])?;
            if reply
                .error()
                .is_some_and(|it| it.starts_with(CHANGED.as_bytes()))
            {
                return Ok(false);
            }
            reply.checked("REPL STANDBY SET").map(|_| true)
        })
    }

    /// Completes a fence. A node may have accepted a write of a former service, and forward it much later.
    pub(super) fn fence_writes(&mut self, successor: ConnectionNumbers) -> Result<(), Failure> {
        // A connection gets only one number, which the service will fence.
        self.connection = None;
        let result = self.query(|connection| {
            let mut numbers = successor;
            numbers.assign(connection)?;
            let reply = connection.call(&["EVAL", TOUCH, "1", FENCE_KEY])?;
            // A promoted cluster may have been fenced in turn, and then rejects all writes.
            let is_fenced = |error: &[u8]| String::from_utf8_lossy(error).contains(SOURCE_FENCED);
            if reply.error().is_some_and(is_fenced) {
                return Ok(());
            }
            reply.checked("the write of the fence")?;
            // The count has no meaning here, but each shard answers only after the fence.
            connection.call(&["WAIT", "0", "0"]).map(drop)
        });
        self.connection = None;
        result
    }
}
