//! The objects that a user sees in the catalog, with their ids and names.

use std::collections::{BTreeMap, BTreeSet};

use datafusion::arrow::datatypes::Field;
use datafusion::common::{Result, plan_err};

use super::definitions::RELATIONS;
use crate::dialects::Dialect;
use crate::keys::TABLES;
use crate::postgres::literals::{identifier, name_parts};
use crate::postgres::types;
use crate::postgres::wanted::Wanted;
use crate::request::Request;
use crate::syntax::views;

pub const REGPROC: u32 = 24;
pub const REGCLASS: u32 = 2205;
pub const REGTYPE: u32 = 2206;
const REGNAMESPACE: u32 = 4089;
const REGROLE: u32 = 4096;
/// The types whose values are object ids, and whose texts are names.
pub const REFERENCES: [(u32, &str); 5] = [
    (REGPROC, "regproc"),
    (REGCLASS, "regclass"),
    (REGTYPE, "regtype"),
    (REGNAMESPACE, "regnamespace"),
    (REGROLE, "regrole"),
];
/// The ids of the schemas and of the user, as in `views.sql`.
const SCHEMAS: [(u32, &str); 2] = [(11, "pg_catalog"), (2200, "public")];
const USER_ID: u32 = 10;
/// The lowest ids of functions, of catalogs and of tables.
const FIRST_FUNCTION: u32 = 10_000;
const FIRST_CATALOG: u32 = 12_000;
const FIRST_TABLE: u32 = 16_384;
/// Settings that clients read from the catalog, and that a session may lack.
const FIXED_SETTINGS: [(&str, &str); 3] = [
    ("default_transaction_isolation", "read committed"),
    ("jit", "off"),
    ("max_index_keys", "32"),
];

/// A table or a view.
#[derive(Clone)]
pub struct Table {
    pub id: u32,
    pub name: String,
    /// The query of a view.
    pub query: Option<String>,
    /// `None` before its survey.
    pub columns: Option<Vec<Field>>,
}

/// All that the catalog reports to one user.
#[derive(Clone)]
pub struct Objects {
    pub tables: Vec<Table>,
    pub user: String,
    pub database: String,
    /// By their names in lower case.
    pub settings: BTreeMap<String, String>,
    pub dialect: Dialect,
}

/// The id of a type, by one of its names in SQL.
pub fn type_id(name: &str) -> Option<u32> {
    let name = name.trim().to_ascii_lowercase();
    let name = name.trim_start_matches("pg_catalog.");
    if let Some(element) = name.strip_suffix("[]").or(name.strip_prefix('_')) {
        let is_plain = !element.ends_with("[]") && !element.starts_with('_');
        return Some(types::find(is_plain.then(|| type_id(element))??)?.array);
    }
    let name = match name.split_once('(') {
        Some((before, rest)) => format!("{}{}", before.trim_end(), rest.split_once(')')?.1),
        None => name.to_owned(),
    };
    let name = match &*name {
        "int" => "int4",
        "decimal" => "numeric",
        "float" => "float8",
        "char" => "bpchar",
        other => other.trim_matches('"'),
    };
    let plain = types::ALL
        .iter()
        .find(|it| it.name == name || it.title == name);
    plain
        .map(|it| it.id)
        .or(REFERENCES.iter().find(|it| it.1 == name).map(|it| it.0))
}

/// The name of the function that converts values of a type. `role`: `in`, `out`, `recv` or `send`.
pub fn function_name(kind: &str, role: &str) -> String {
    let has_underscore = [
        "array", "date", "interval", "json", "numeric", "time", "uuid",
    ];
    let separator = if has_underscore.iter().any(|it| kind.starts_with(it)) {
        "_"
    } else {
        ""
    };
    format!("{kind}{separator}{role}")
}

/// The functions that convert values, with their ids. Drivers recognize types by their names.
pub fn functions() -> impl Iterator<Item = (u32, String)> {
    let kinds = types::ALL.iter().map(|it| it.name).chain(["array"]);
    (FIRST_FUNCTION..).zip(
        kinds.flat_map(|kind| ["in", "out", "recv", "send"].map(|role| function_name(kind, role))),
    )
}

/// The precision and the scale in the modifier of a `numeric`.
pub fn digits(modifier: i64) -> Option<(i64, i64)> {
    (modifier >= 4).then(|| ((modifier - 4) >> 16, (modifier - 4) & 0xffff))
}

impl Objects {
    /// The objects for a request, without columns.
    pub fn new(request: &Request, wanted: &Wanted) -> Objects {
        let mut ids = BTreeSet::new();
        let table = |name: &str| {
            // Clients keep ids between queries, so an id must not change when another table is added.
            let [a, b, c, d, ..] = md5::compute(name).0;
            let mut id = FIRST_TABLE + (u32::from_be_bytes([a, b, c, d]) >> 2);
            while !ids.insert(id) {
                id += 1;
            }
            let query = request.tables.get(name).and_then(|it| views::query_of(it));
            Table {
                id,
                name: name.to_owned(),
                query: query.map(str::to_owned),
                columns: None,
            }
        };
        let names = TABLES
            .into_iter()
            .chain(request.tables.keys().map(String::as_str));
        let fixed = FIXED_SETTINGS.map(|it| (it.0.to_owned(), it.1.to_owned()));
        Objects {
            tables: names.map(table).collect(),
            user: wanted.user.clone(),
            database: request.db.to_string(),
            settings: fixed.into_iter().chain(wanted.settings.clone()).collect(),
            dialect: request.dialect,
        }
    }

    /// The result of `format_type`.
    pub fn title(&self, id: i64, modifier: Option<i64>) -> String {
        let id = u32::try_from(id).unwrap_or(u32::MAX);
        let Some(own) = types::find(id).or(types::element(id)) else {
            let reference = REFERENCES.iter().find(|it| it.0 == id);
            return reference
                .map_or(if id == 0 { "-" } else { "???" }, |it| it.1)
                .to_owned();
        };
        let size = match (own.id, modifier.and_then(digits)) {
            (types::NUMERIC, Some((precision, scale))) => format!("({precision},{scale})"),
            (types::VARCHAR | types::BPCHAR, Some((high, low))) => {
                format!("({})", high << 16 | low)
            }
            _ => String::new(),
        };
        format!(
            "{}{size}{}",
            own.title,
            if own.id == id { "" } else { "[]" }
        )
    }

    /// The ids, schemas and names of the objects that a type of reference denotes.
    fn all(&self, kind: u32) -> Vec<(u32, &str, String)> {
        match kind {
            REGCLASS => {
                let catalogs = (FIRST_CATALOG..).zip(RELATIONS.keys());
                let catalogs =
                    catalogs.map(|(id, (schema, name))| (id, *schema, (*name).to_owned()));
                let tables = self
                    .tables
                    .iter()
                    .map(|it| (it.id, "public", it.name.clone()));
                tables.chain(catalogs).collect()
            }
            REGPROC => functions()
                .map(|(id, name)| (id, "pg_catalog", name))
                .collect(),
            REGNAMESPACE => SCHEMAS.map(|(id, name)| (id, "", name.to_owned())).into(),
            REGROLE => vec![(USER_ID, "", self.user.clone())],
            _ => Vec::new(),
        }
    }

    /// The text of an integer of the type `kind`: for a reference, the name of its object.
    pub fn name(&self, kind: u32, id: i64) -> String {
        if kind == REGTYPE {
            return self.title(id, None);
        }
        match self.all(kind).into_iter().find(|it| i64::from(it.0) == id) {
            Some((_, _, name)) => identifier(&name),
            None if id == 0 && REFERENCES.iter().any(|it| it.0 == kind) => "-".to_owned(),
            None => id.to_string(),
        }
    }

    /// The id of the object with a name, for a reference of the type `kind`.
    pub fn find(&self, kind: u32, name: &str) -> Option<u32> {
        if kind == REGTYPE {
            return type_id(name);
        }
        let parts = name_parts(name).ok()?;
        let (name, schema) = parts.split_last()?;
        let mut all = self.all(kind).into_iter();
        all.find(|it| it.2 == *name && schema.last().is_none_or(|schema| schema == it.1))
            .map(|it| it.0)
    }

    /// As [`find`](Self::find), for a cast.
    ///
    /// # Errors
    /// There is no such object, and the dialect is that of PostgreSQL.
    pub fn resolve(&self, kind: u32, name: &str) -> Result<Option<u32>> {
        let what = match kind {
            REGCLASS => "table",
            REGTYPE => "type",
            REGNAMESPACE => "schema",
            REGROLE => "role",
            _ => "function",
        };
        match self.find(kind, name) {
            None if self.dialect == Dialect::Postgres => plan_err!("there is no {what} {name}"),
            found => Ok(found),
        }
    }
}
