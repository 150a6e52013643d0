//! A query as the node describes it.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::dialects::Dialect;
use crate::output::Connection;
use crate::postgres::wanted::Wanted;
use crate::zone;

/// A query as the node describes it.
#[derive(Clone)]
pub struct Request {
    pub(super) text: String,
    pub(super) connection: Connection,
    /// What a client of PostgreSQL's protocol needs.
    pub postgres: Option<Wanted>,
    pub dialect: Dialect,
    /// The setting `sql-dialect`.
    pub command_dialect: Dialect,
    /// The time zone of the session, as Arrow names it.
    pub zone: String,
    /// The database of the client.
    pub db: u64,
    /// Rules of the users who must be allowed to read a key.
    pub readers: Vec<String>,
    /// Whether the client may create files.
    pub may_write: bool,
    /// Definitions by name.
    pub tables: BTreeMap<String, String>,
}

impl Request {
    pub(super) fn parse(json: &Json) -> Request {
        let text = |value: &Json| value.as_str().unwrap_or_default().to_owned();
        let tables = json["tables"].as_object().into_iter().flatten();
        let mut query = text(&json["text"]);
        let postgres = (json["format"] == "resp2")
            .then(|| Wanted::take(&mut query))
            .flatten();
        let setting = json["dialect"].as_str().and_then(Dialect::named);
        let command_dialect = setting.unwrap_or_default();
        let own = postgres.as_ref();
        Request {
            dialect: own.map_or(command_dialect, |it| it.dialect),
            command_dialect,
            zone: own
                .and_then(|it| it.zone.clone())
                .unwrap_or(zone::UTC.to_owned()),
            postgres,
            text: query,
            connection: match json["format"].as_str() {
                Some("line") => Connection::Line,
                Some("json") => Connection::Json,
                Some("resp3") => Connection::Resp3,
                _ => Connection::Resp2,
            },
            db: json["db"].as_u64().unwrap_or(0),
            readers: json["readers"]
                .as_array()
                .into_iter()
                .flatten()
                .map(text)
                .collect(),
            may_write: json["may_write"] == true,
            tables: tables
                .map(|(name, definition)| (name.clone(), text(definition)))
                .collect(),
        }
    }
}
