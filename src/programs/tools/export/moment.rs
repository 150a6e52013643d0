//! Completes values that were read one after the other to a state that the source has had.
//!
//! ```text
//!   REPL TAIL MARK on each leader ─▶ the keys of all earlier writes are read ─▶ REPL TAIL VALUES: those of later ones
//! ```
//!
//! With several shards in a cluster, the last step happens within a cut.

use std::time::Duration;

use super::changes::Changes;
use crate::tools::backup::cut;
use crate::tools::connection::{Connection, Reply};
use crate::tools::failure::ConnectionError;
use crate::tools::resp;
use crate::tools::transfer::reader::{self, Name, Stored};
use crate::wire::decode::Value;

/// A leader that takes longer is probably being replaced.
const TIMEOUT: Duration = Duration::from_secs(5);
const VALUES: &str = "REPL TAIL VALUES";

/// Keys with their values, if they exist.
pub(super) type Values = Vec<(Name, Option<Stored>)>;

/// The connections that have a mark, one to each leader.
#[derive(Default)]
pub(super) struct Marks {
    addresses: Vec<String>,
    leaders: Vec<Connection>,
}

impl Marks {
    /// Sets new marks.
    pub(super) fn renew(mut self, changes: &Changes<'_>) -> Result<Marks, ConnectionError> {
        let leaders = changes.leaders();
        if !leaders.keys().eq(&self.addresses) {
            self = Marks::default();
            for (address, leader) in leaders {
                let mut connection = Connection::open(&leader.with_default_timeout(TIMEOUT), None)?;
                connection.prepare_for_copying()?;
                changes
                    .data_id
                    .iter()
                    .try_for_each(|id| id.confirm(&mut connection))?;
                self.addresses.push(address);
                self.leaders.push(connection);
            }
        }
        for reply in self.ask("MARK")? {
            reply.checked("REPL TAIL MARK")?;
        }
        Ok(self)
    }

    /// The keys that have changed since the marks, at one moment.
    pub(super) fn values(&mut self, changes: &Changes<'_>) -> Result<Values, ConnectionError> {
        let replies = if changes.needs_cuts() && !self.leaders.is_empty() {
            let token = cut::ask(&mut self.leaders[..1], &["BEGIN"])?.concat();
            let replies = self.ask("VALUES");
            let ended = cut::ask(&mut self.leaders[..1], &["END", &token]);
            replies.and_then(|replies| ended.map(|_| replies))?
        } else {
            self.ask("VALUES")?
        };
        let (mut shards, mut values) = (Vec::new(), Vec::new());
        for reply in replies {
            parse(reply.checked(VALUES)?, &mut shards, &mut values).ok_or_else(|| {
                ConnectionError::Unexpected(VALUES, "it has another format".to_owned())
            })?;
        }
        shards.sort_unstable();
        match shards.into_iter().eq(0..changes.shards().into()) {
            true => Ok(values),
            false => Err(ConnectionError::Rejected(
                VALUES,
                b"TRYAGAIN a leader has changed".to_vec(),
            )),
        }
    }

    fn ask(&mut self, word: &str) -> Result<Vec<Reply>, ConnectionError> {
        let args = ["REPL", "TAIL", word].map(Vec::from);
        self.leaders
            .iter_mut()
            .try_for_each(|it| it.send(&args).map(drop))?;
        self.leaders.iter_mut().map(Connection::receive).collect()
    }
}

fn parse(reply: Reply, shards: &mut Vec<i64>, values: &mut Values) -> Option<()> {
    let Reply::Value(Value::Array(items)) = reply else {
        return None;
    };
    let mut arrays = items.into_iter().map(resp::array);
    for shard in arrays.next()?? {
        let Value::Int(shard) = shard else {
            return None;
        };
        shards.push(shard);
    }
    for array in arrays {
        let Ok([Value::Int(db), Value::Bulk(key), payload, time]) = <[Value; 4]>::try_from(array?)
        else {
            return None;
        };
        values.push((
            (db.try_into().ok()?, key),
            reader::stored(reader::dumped(payload), &time),
        ));
    }
    Some(())
}
