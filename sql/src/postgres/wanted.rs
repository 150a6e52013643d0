//! What a session sends to the engine with a query.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::parameters::Parameter;
use crate::dialects::Dialect;

/// Begins the comment with [`Wanted`]. It follows the query, because the node examines the first words.
const MARK: &str = "\n-- postgres ";

/// What a session requests with a query.
#[derive(Clone, Serialize, Deserialize)]
pub struct Wanted {
    /// False: only the columns.
    pub needs_rows: bool,
    /// The format codes of the columns.
    pub formats: Vec<i16>,
    pub parameters: Vec<Parameter>,
    /// The result of `current_user`. It grants no permissions.
    pub user: String,
    pub dialect: Dialect,
    /// The time zone, as Arrow names it.
    pub zone: Option<String>,
    /// The values of the session's settings, by their names in lower case.
    pub settings: BTreeMap<String, String>,
}

impl Wanted {
    /// The text for the node.
    pub fn append_to(&self, sql: &str) -> String {
        format!("{sql}{MARK}{}", serde_json::json!(self))
    }

    /// The reverse of [`append_to`](Self::append_to).
    pub fn take(text: &mut String) -> Option<Wanted> {
        let (sql, json) = text.rsplit_once(MARK)?;
        let wanted = serde_json::from_str(json).ok()?;
        text.truncate(sql.len());
        Some(wanted)
    }
}
