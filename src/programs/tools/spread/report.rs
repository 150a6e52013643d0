//! The rows of `CLUSTER RANGES` and `CLUSTER PREFIXES`.

use indicatif::HumanBytes;

use crate::config::shell::quoted;
use crate::tools::connection::{Connection, Reply};
use crate::tools::failure::ConnectionError;
use crate::tools::output::counted;
use crate::tools::{members, resp};
use crate::wire::decode::Value;

/// Names of fields, each followed by its value.
#[derive(Debug)]
pub(in crate::tools) struct Row(Value);

impl Row {
    fn field(&self, name: &str) -> Option<&Value> {
        resp::field(&self.0, name)
    }

    pub(in crate::tools) fn text(&self, name: &str) -> &str {
        self.field(name).and_then(Value::text).unwrap_or_default()
    }

    pub(super) fn number(&self, name: &str) -> u64 {
        match self.field(name) {
            Some(Value::Int(number)) => number.unsigned_abs(),
            _ => 0,
        }
    }

    pub(in crate::tools) fn prefix(&self) -> &[u8] {
        match self.field("prefix") {
            Some(Value::Bulk(prefix)) => prefix,
            _ => &[],
        }
    }

    /// Of a prefix: what would be slow if it were spread.
    pub(super) fn warnings(&self) -> impl Iterator<Item = &str> {
        let texts = self.field("warnings").into_iter().flat_map(resp::items);
        texts.filter_map(Value::text)
    }

    /// Its keys and their bytes.
    pub(in crate::tools) fn size(&self) -> String {
        format!(
            "{}, {}",
            counted(self.number("keys"), "key"),
            HumanBytes(self.number("bytes"))
        )
    }

    /// Of a range: the state of its move, and the reason of a pause.
    pub(super) fn state(&self) -> String {
        let text = format!(
            "{} is {} at {} %",
            quoted(self.prefix()),
            self.text("state"),
            self.number("progress")
        );
        match self.text("reason") {
            "" => text,
            reason => format!("{text}: {reason}"),
        }
    }

    /// Of a prefix: the command that follows its advice, with these options to connect; `None` if it should stay.
    pub(in crate::tools) fn command(&self, connection: &str) -> Option<String> {
        let (verb, prefix) = (self.text("advice"), quoted(self.prefix()));
        let dashes = if self.prefix().starts_with(b"-") {
            "-- "
        } else {
            ""
        };
        matches!(verb, "spread" | "gather")
            .then(|| format!("marline {verb} {connection} {dashes}{prefix}"))
    }
}

/// The warnings on one prefix; none if the cluster cannot report them.
pub(super) fn warnings(
    connection: &mut Connection,
    prefix: &str,
) -> Result<Vec<String>, ConnectionError> {
    let reply = connection.call(&["CLUSTER", "PREFIXES", prefix])?;
    if let Reply::Value(Value::Array(mut rows)) = reply
        && let Some(fields) = rows.pop()
    {
        return Ok(Row(fields).warnings().map(str::to_owned).collect());
    }
    Ok(Vec::new())
}

/// Requests a report.
pub(in crate::tools) fn read(
    connection: &mut Connection,
    command: &'static str,
) -> Result<Vec<Row>, ConnectionError> {
    match members::value(connection, command)? {
        Value::Array(rows) if rows.iter().all(|it| matches!(it, Value::Array(_))) => {
            Ok(rows.into_iter().map(Row).collect())
        }
        _ => Err(ConnectionError::Unexpected(
            command,
            "not an array".to_owned(),
        )),
    }
}
