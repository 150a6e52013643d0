//! The dialects of SQL.

use serde::{Deserialize, Serialize};

/// Whose meanings operators, literals and casts have: the setting `sql-dialect` for the command `SQL`, and
/// `sql_dialect` for a session of PostgreSQL's protocol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Dialect {
    #[default]
    DataFusion,
    Postgres,
}

impl Dialect {
    pub const ALL: [Dialect; 2] = [Dialect::DataFusion, Dialect::Postgres];

    /// The dialect for a value of the setting.
    pub fn named(name: &str) -> Option<Dialect> {
        Dialect::ALL.into_iter().find(|it| it.name() == name)
    }

    /// The value of the setting.
    pub fn name(self) -> &'static str {
        match self {
            Dialect::DataFusion => "datafusion",
            Dialect::Postgres => "postgresql",
        }
    }
}
