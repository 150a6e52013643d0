//! `'hash:user:*'` and `'json:user:*'`: a row for each key, and a column for each field.
//!
//! A first scan finds the fields and their types, by the rules for files. The table is then a view of `hashes` or
//! `keys`. If a value is changed between the two scans and does not fit, the query is [repeated](crate::misfit).
//! A table with declared columns needs no first scan.

use std::collections::HashMap;
use std::str::Chars;
use std::sync::Arc;

use datafusion::arrow::array::AsArray;
use datafusion::arrow::datatypes::DataType;
use datafusion::catalog::TableProvider;
use datafusion::common::{Result, plan_err};
use datafusion::functions::expr_fn::{nullif, regexp_like, starts_with};
use datafusion::functions_aggregate::expr_fn::max;
use datafusion::logical_expr::{Expr, ExprFunctionExt, cast, ident, lit, when};
use datafusion::prelude::DataFrame;
use datafusion_functions_json::udfs::{json_as_text_udf, json_get_json_udf};
use futures::TryStreamExt;
use marline_reader::chooser::{Chooser, Circumstances};
use marline_reader::kind::Kind;
use marline_reader::meaning::Meaning;
use marline_reader::options::{Format, Options};
use marline_reader::profile::Profile;
use marline_reader::reading::Reading;
use marline_reader::records::excerpt;

use crate::functions::declared::{self, Column};
use crate::functions::tag;
use crate::misfit::Tables;
use crate::postgres::types::JSONB;
use crate::request::Request;
use crate::rules::meant;
use crate::schema::fold;
use crate::session::Session;
use crate::syntax::mentions::Mentions;
use crate::text::conversion::Conversion;
use crate::text::table::Detection;
use crate::zone;

/// Different fields in all keys. With more, their names are data.
const FIELDS_MAX: usize = 2000;

/// The hashes, or the strings with objects of JSON, whose keys match a pattern.
pub struct Documents<'a> {
    name: &'a str,
    pattern: &'a str,
    is_json: bool,
}

impl<'a> Documents<'a> {
    /// The table with this name; `None`: it is another kind of table.
    pub fn named(name: &'a str) -> Option<Documents<'a>> {
        let (kind, pattern) = name.split_once(':')?;
        matches!(kind, "hash" | "json").then_some(Documents {
            name,
            pattern,
            is_json: kind == "json",
        })
    }

    /// Examines the keys, and returns their table, whose set is `id`.
    ///
    /// # Errors
    /// The keys cannot be read, have too many fields, or one is no object of JSON.
    pub async fn table(
        &self,
        session: &Session,
        request: &Request,
        mentions: &Mentions,
        id: Tables,
    ) -> Result<(Arc<dyn TableProvider>, Detection)> {
        let profile = self.survey(&session.for_survey(), request).await?;
        let mut fields = profile.fields.unwrap_or_default().all;
        fields.sort_by(|one, other| one.0.cmp(&other.0));
        if let Some(reason) = mentions.find_twins(&fields, profile.count) {
            return plan_err!("{}: {reason}", self.name);
        }
        let format = if self.is_json {
            Format::Json
        } else {
            Format::Csv
        };
        let options = Options::default();
        let keys = Circumstances {
            name: self.name.to_owned(),
            format,
            delimiters: Vec::new(),
            sampled: 0,
        };
        let chooser = Chooser::new(&options, keys, &fields);
        let names = fields.iter().map(|it| (&*it.0, false));
        let (rows, texts) = self.texts(self.rows(session, request)?, self.value()?, names)?;
        let (mut columns, mut notes) = (vec![ident("key")], HashMap::new());
        for ((field, profile), text) in fields.iter().zip(texts) {
            let (found, name) = (chooser.detect(field, profile), column_name(field, &fields));
            let value = match (found.kind, &found.meaning) {
                (Kind::Text | Kind::Mixed, _) | (_, Meaning::Plain) => text,
                (kind, _) => Conversion::Value.call(
                    text,
                    &Reading {
                        column: name.clone(),
                        kind,
                        has_offsets: profile.has_offsets,
                        default_zone: None,
                        options: options.clone(),
                        sampled: id & !session.exact,
                    },
                ),
            };
            columns.push(meant::attach(value, &found.meaning).alias(&name));
            notes.insert(name, found.note);
        }
        Ok((
            rows.select(columns)?.into_view(),
            Detection {
                layout: self.layout().to_owned(),
                notes,
                instants: zone::with_offsets(&fields).collect(),
                ..Detection::default()
            },
        ))
    }

    /// The table with these columns after `key`.
    ///
    /// # Errors
    /// The keys cannot be read, or `key` is declared with another type than text.
    pub fn declared(
        &self,
        session: &Session,
        request: &Request,
        all: &[Column],
    ) -> Result<(Arc<dyn TableProvider>, Detection)> {
        let (own, fields): (Vec<_>, Vec<_>) = all.iter().partition(|it| fold(&it.name) == "key");
        if own
            .iter()
            .any(|it| it.is_json || !it.data_type.contains("Utf8"))
        {
            return plan_err!(
                "{}: the column key has the name of the key, so it is text",
                self.name
            );
        }
        let key = match self.is_json {
            true => when(matches(self.pattern), ident("key")).end()?,
            false => ident("key"),
        };
        let (object, names) = (
            declared::OBJECT.call([self.value()?, key.clone()]),
            fields.iter().map(|it| (&*it.name, it.is_json)),
        );
        let (rows, texts) = self.texts(self.rows(session, request)?, object, names)?;
        let column = |(column, text): (&Column, Expr)| {
            let value = column.convert(text, key.clone());
            tag::declare(value, column.is_json.then_some(JSONB), column.is_required)
                .alias(&column.name)
        };
        let columns = [ident("key")]
            .into_iter()
            .chain(fields.into_iter().zip(texts).map(column));
        let layout = format!("{}, declared columns", self.layout());
        Ok((
            rows.select(Vec::from_iter(columns))?.into_view(),
            Detection {
                layout,
                ..Detection::default()
            },
        ))
    }

    fn layout(&self) -> &'static str {
        match self.is_json {
            true => "JSON, a row per key",
            false => "hashes, a row per key",
        }
    }

    /// The value of a string. A condition of the query may be evaluated before the pattern, and must not convert
    /// the values of other keys.
    fn value(&self) -> Result<Expr> {
        when(matches(self.pattern), ident("value")).end()
    }

    /// The key and the value of each string or field, and the name of the field.
    fn rows(&self, session: &Session, request: &Request) -> Result<DataFrame> {
        let table = session.keys(if self.is_json { "keys" } else { "hashes" }, request)?;
        let rows = session
            .context
            .read_table(table.expect("the table is built in"))?
            .filter(matches(self.pattern))?;
        match self.is_json {
            true => rows
                .filter(ident("value").is_not_null())?
                .select_columns(&["key", "value"]),
            false => rows.select_columns(&["key", "value", "field"]),
        }
    }

    async fn survey(&self, session: &Session, request: &Request) -> Result<Profile> {
        let rows = self.rows(session, request)?;
        let _scans = session.begin_scans(request, &rows).await?;
        let (mut batches, mut profile, options) = (
            rows.execute_stream().await?,
            Profile::default(),
            Options::default(),
        );
        while let Some(batch) = batches.try_next().await? {
            let columns: Vec<_> = batch
                .columns()
                .iter()
                .map(AsArray::as_string::<i32>)
                .collect();
            for row in 0..batch.num_rows() {
                let value = columns[1].value(row);
                if self.is_json {
                    let added = match value.trim() {
                        object if object.starts_with('{') => {
                            profile.add_json(&options, 0, object, 0)
                        }
                        _ => Err("no object of JSON".to_owned()),
                    };
                    if let Err(reason) = added {
                        let (name, key) = (self.name, excerpt(columns[0].value(row)));
                        return plan_err!(
                            "{name}: the key {key} has {reason}; use a narrower pattern, or the table keys"
                        );
                    }
                } else {
                    let fields = profile.fields.get_or_insert_default();
                    let at = fields.position(columns[2].value(row));
                    fields.all[at].1.add_text(&options, 0, value);
                }
                if profile
                    .fields
                    .as_ref()
                    .is_none_or(|it| it.all.len() > FIELDS_MAX)
                {
                    return plan_err!(
                        "{}: the keys have more than {FIELDS_MAX} different fields; use the table hashes or keys",
                        self.name
                    );
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(profile)
    }

    /// A row for each key, and the text of each field in it. An empty field of a hash is NULL, like an empty cell.
    ///
    /// `object`: the text of JSON. `fields`: each name, and whether a string of JSON keeps its quotes.
    fn texts<'b>(
        &self,
        rows: DataFrame,
        object: Expr,
        fields: impl Iterator<Item = (&'b str, bool)>,
    ) -> Result<(DataFrame, Vec<Expr>)> {
        if self.is_json {
            let text = |(name, is_json): (&str, bool)| {
                let function = if is_json {
                    json_get_json_udf()
                } else {
                    json_as_text_udf()
                };
                cast(
                    function.call(vec![object.clone(), lit(name)]),
                    DataType::Utf8,
                )
            };
            return Ok((rows, fields.map(text).collect()));
        }
        let (mut values, mut texts) = (Vec::new(), Vec::new());
        for (at, name) in fields.map(|it| lit(it.0)).enumerate() {
            let alias = format!("field {at}");
            values.push(
                max(ident("value"))
                    .filter(ident("field").eq(name))
                    .build()?
                    .alias(&alias),
            );
            texts.push(nullif(ident(alias), lit("")));
        }
        Ok((rows.aggregate(vec![ident("key")], values)?, texts))
    }
}

/// The name of a field's column: `key` is taken, so that field gets `_1` and so on.
fn column_name(field: &str, fields: &[(String, Profile)]) -> String {
    let numbered = (1..).map(|it| format!("{field}_{it}"));
    let mut free = numbered
        .take_while(|_| fold(field) == "key")
        .filter(|name| fields.iter().all(|it| it.0 != *name));
    free.next().unwrap_or_else(|| field.to_owned())
}

/// Whether the key matches a pattern of `KEYS`.
fn matches(pattern: &str) -> Expr {
    let (prefix, rest) =
        pattern.split_at(pattern.find(['*', '?', '[', '\\']).unwrap_or(pattern.len()));
    let has_prefix = starts_with(ident("key"), lit(prefix));
    if rest == "*" {
        return has_prefix;
    }
    let (mut regex, mut letters) = ("(?s)^".to_owned(), pattern.chars());
    while let Some(letter) = letters.next() {
        match letter {
            '*' => regex.push_str(".*"),
            '?' => regex.push('.'),
            '[' => regex += &class(&mut letters),
            '\\' => regex += &escape(letters.next().unwrap_or(letter)),
            _ => regex += &escape(letter),
        }
    }
    has_prefix.and(regexp_like(ident("key"), lit(regex + "$"), None))
}

fn escape(letter: char) -> String {
    regex::escape(&letter.to_string())
}

/// The regular expression for the letters after `[`. As in Redis, a class may be empty, lack its `]`, or have `z-a`.
fn class(letters: &mut Chars) -> String {
    let negation = letters.as_str().starts_with('^').then(|| letters.next());
    // The inner class has no letters.
    let mut regex = format!(r"[{}[^\s\S]", negation.map_or("", |_| "^"));
    while let Some(first) = letters.next().filter(|it| *it != ']') {
        let mut ahead = letters.clone();
        regex += &match (first, ahead.next(), ahead.next()) {
            ('\\', ..) => escape(letters.next().unwrap_or(first)),
            (_, Some('-'), Some(last)) => {
                *letters = ahead;
                format!("{}-{}", escape(first.min(last)), escape(first.max(last)))
            }
            _ => escape(first),
        };
    }
    regex + "]"
}
