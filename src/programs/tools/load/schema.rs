//! The `FT.CREATE` of `--index`, and a first query.
//!
//! Every value of an indexed field must find its row, and an id or a code must find no other row.

use std::collections::BTreeSet;

use super::columns::ColumnType;
use super::ids::IdSource;
use super::outline::{Outline, Texts};
use super::plan::Plan;
use super::report::printable;
use super::request::{KeyType, Request};
use crate::tools::failure::Failure;

/// The limits of an index.
const FIELDS_MAX: usize = 1024;
const TEXT_FIELDS_MAX: usize = 128;
/// The work of a filter by type grows with the square of the fields of an object, and an index limits that work.
const FILTERED_FIELDS_MAX: usize = 200;
/// The options of an index with `TEXT` fields. A stop word may be a whole title, or the prefix that a user has typed.
const TEXT_OPTIONS: [&str; 4] = ["TOKENIZER", "UNICODE", "STOPWORDS", "0"];
/// The position of those options in the command: after the prefix.
const TOKENIZER_AT: usize = 7;
/// `FT.CREATE` would take a field of a hash with such a name for an option of the field before it.
const FLAGS: [&str; 8] = [
    "CASESENSITIVE",
    "INDEXEMPTY",
    "INDEXMISSING",
    "NOINDEX",
    "NOSTEM",
    "SORTABLE",
    "UNF",
    "WITHSUFFIXTRIE",
];

/// The definition of an index.
pub(super) struct Schema {
    /// The words of `FT.CREATE`.
    pub(super) command: Vec<String>,
    /// A word of the first rows that a query finds.
    pub(super) example: Option<String>,
    /// The fields that it lacks, each with the reason.
    pub(super) omitted: Vec<String>,
    /// The paths of its `TEXT` and `TAG` fields.
    pub(super) string_paths: BTreeSet<String>,
    key_type: KeyType,
    /// The names of its fields in queries.
    names: BTreeSet<String>,
    text_fields: usize,
    /// The second fields of some columns. They are added last, so that they take no name of a column.
    second_fields: Vec<Field>,
}

/// A field of the index.
struct Field {
    path: String,
    name: String,
    /// Its type, and then its options.
    words: Vec<String>,
}

impl Field {
    fn new(path: &str, name: &str, field_type: &str) -> Field {
        Field {
            path: path.to_owned(),
            name: name.to_owned(),
            words: vec![field_type.to_owned()],
        }
    }
}

impl Schema {
    /// The index `name` of the rows with this outline.
    ///
    /// # Errors
    /// The rows are stored as hashes, and a field of numbers has other values too.
    pub(super) fn new(name: &str, request: &Request, outline: &Outline) -> Result<Schema, Failure> {
        let on = on(request.key_type);
        let start = [
            "FT.CREATE",
            name,
            "ON",
            on,
            "PREFIX",
            "1",
            &request.prefix,
            "SCHEMA",
        ];
        let mut schema = Schema {
            command: start.map(str::to_owned).to_vec(),
            example: None,
            omitted: Vec::new(),
            string_paths: BTreeSet::new(),
            key_type: request.key_type,
            names: BTreeSet::new(),
            text_fields: 0,
            second_fields: Vec::new(),
        };
        let root = for_filters("$", outline);
        for (name, field) in &outline.fields {
            match request.key_type {
                KeyType::Document => schema.add(root, &member("$", name), name, field)?,
                KeyType::Hash if FLAGS.iter().any(|it| it.eq_ignore_ascii_case(name)) => {
                    schema.omit(name, "the name of an option");
                }
                KeyType::Hash => schema.add(None, name, name, field)?,
            }
        }
        for field in std::mem::take(&mut schema.second_fields) {
            schema.push(field);
        }
        if schema.text_fields > 0 {
            let options = TEXT_OPTIONS.map(str::to_owned);
            schema.command.splice(TOKENIZER_AT..TOKENIZER_AT, options);
        }
        Ok(schema)
    }

    /// Whether it has no field.
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    fn omit(&mut self, name: &str, reason: &str) {
        self.omitted.push(format!("{name} ({reason})"));
    }

    /// Adds the values at `path`, or the fields in them. `parent`: the path of their object, if it allows a filter.
    fn add(
        &mut self,
        parent: Option<&str>,
        path: &str,
        name: &str,
        field: &Outline,
    ) -> Result<(), Failure> {
        let has_scalars = field.has_strings || field.has_booleans || field.numbers > 0;
        let is_nested = field.has_objects || field.elements.is_some();
        let is_mixed = is_nested && has_scalars || field.has_objects && field.elements.is_some();
        match &field.elements {
            _ if is_nested && self.key_type == KeyType::Hash => self.omit(name, "nested values"),
            _ if is_mixed => self.omit(name, "values of several types"),
            // Most of them are vectors, for which the metric must be chosen.
            Some(elements) if elements.is_numeric() => self.omit(name, "an array of numbers"),
            Some(elements) => self.add(None, &format!("{path}[*]"), name, elements)?,
            None if field.has_objects => {
                let parent = parent.and(for_filters(path, field));
                for (inner, field) in &field.fields {
                    self.add(
                        parent,
                        &member(path, inner),
                        &format!("{name}.{inner}"),
                        field,
                    )?;
                }
            }
            None if !has_scalars => self.omit(name, "no values"),
            None if field.is_numeric() => self.add_numbers(parent, path, name, field)?,
            None => self.add_strings(path, name, &field.texts),
        }
        Ok(())
    }

    /// Adds a `NUMERIC` field, and a second field if some values are not numbers.
    fn add_numbers(
        &mut self,
        parent: Option<&str>,
        path: &str,
        name: &str,
        field: &Outline,
    ) -> Result<(), Failure> {
        if !field.has_strings && !field.has_booleans {
            self.push(Field::new(path, name, "NUMERIC"));
            return Ok(());
        }
        if self.key_type == KeyType::Hash {
            return Err(Failure::error(printable(&format!(
                "--index: {name} has numbers and other values, which an index of hashes cannot have in one field: use \
                 --type json, or for CSV --text {name}. Nothing was stored"
            ))));
        }
        let Some(parent) = parent else {
            self.omit(name, "values of several types");
            return Ok(());
        };
        // One value of another type would keep its whole document out of the index, so each path selects its types.
        // A filter tests the members of an object, and a comparison holds only between values of one type.
        let filtered = |test: &str| format!("{parent}[?(@=={path}&&({test}))]");
        self.push(Field::new(&filtered("@<0||@>=0"), name, "NUMERIC"));
        if field.texts.count > 0 {
            let others = filtered("@>=\"\"||@>=false");
            let second = self.tag(&others, &format!("{name}_text"), &field.texts);
            self.second_fields.push(second);
        }
        Ok(())
    }

    /// Adds a `TEXT` or `TAG` field, and a second field if some texts have no words.
    fn add_strings(&mut self, path: &str, name: &str, texts: &Texts) {
        if !texts.is_prose() || self.text_fields == TEXT_FIELDS_MAX {
            return self.push(self.tag(path, name, texts));
        }
        self.text_fields += 1;
        self.example = self.example.take().or_else(|| texts.example.clone());
        self.push(Field::new(path, name, "TEXT"));
        if texts.has_wordless {
            let second = self.tag(path, &format!("{name}_exact"), texts);
            self.second_fields.push(second);
        }
    }

    /// A `TAG` field in which each of the texts is one tag, and differs from the others.
    fn tag(&self, path: &str, name: &str, texts: &Texts) -> Field {
        let mut field = Field::new(path, name, "TAG");
        if let (KeyType::Hash, Some(separator)) = (self.key_type, texts.separator()) {
            field
                .words
                .extend(["SEPARATOR".to_owned(), separator.to_string()]);
        }
        if texts.need_case() {
            field.words.push("CASESENSITIVE".to_owned());
        }
        field
    }

    /// Adds a field under a name that a query can have without escapes.
    fn push(&mut self, field: Field) {
        if self.names.len() == FIELDS_MAX {
            return self.omit(&field.name, "too many fields");
        }
        if field.words[0] != "NUMERIC" {
            self.string_paths.insert(field.path.clone());
        }
        let words = field
            .name
            .split(|it: char| !it.is_alphanumeric() && it != '_');
        let words: Vec<&str> = words.filter(|it| !it.is_empty()).collect();
        let first = if words.is_empty() {
            "field".to_owned()
        } else {
            words.join("_")
        };
        let (mut name, mut number) = (first.clone(), 1);
        while !self.names.insert(name.clone()) {
            number += 1;
            name = format!("{first}_{number}");
        }
        self.command.push(field.path.clone());
        if name != field.path {
            self.command.extend(["AS".to_owned(), name]);
        }
        self.command.extend(field.words);
    }
}

/// Changes a plan for documents so that it stores only strings at these paths. Returns the paths that had other values.
pub(super) fn store_as_strings(plan: &mut Plan, string_paths: &BTreeSet<String>) -> Vec<String> {
    let mut changed = Vec::new();
    if plan.columns.is_empty() {
        quote(&mut plan.outline, "$", string_paths, &mut changed);
    }
    for column in &mut plan.columns {
        // The type of such a column has decided the form of the keys.
        let is_id = matches!(&plan.ids, IdSource::Columns(all) if all.contains(&column.position));
        let has_numbers = matches!(column.column_type, ColumnType::Number(_));
        let path = member("$", &column.name);
        if has_numbers && !is_id && string_paths.contains(&path) {
            column.column_type = ColumnType::Text;
            changed.push(path);
        }
    }
    changed
}

/// The same for the values of JSON at `path`, and for those in them.
fn quote(
    field: &mut Outline,
    path: &str,
    string_paths: &BTreeSet<String>,
    changed: &mut Vec<String>,
) {
    let count = changed.len();
    // Booleans alone get a `TAG` field, which accepts them.
    let has_literals = field.numbers > 0 || field.has_booleans && field.has_strings;
    field.is_quoted = has_literals && string_paths.contains(path);
    if field.is_quoted {
        changed.push(path.to_owned());
    }
    if let Some(elements) = &mut field.elements {
        quote(elements, &format!("{path}[*]"), string_paths, changed);
    }
    for (name, inner) in &mut field.fields {
        quote(inner, &member(path, name), string_paths, changed);
    }
    field.has_quoted = changed.len() > count;
}

/// The path of some objects, if a filter of their members stays within the limit of work.
fn for_filters<'p>(path: &'p str, objects: &Outline) -> Option<&'p str> {
    (objects.fields.len() <= FILTERED_FIELDS_MAX).then_some(path)
}

/// The word after `ON`.
pub(super) fn on(key_type: KeyType) -> &'static str {
    match key_type {
        KeyType::Document => "JSON",
        KeyType::Hash => "HASH",
    }
}

/// The path of a member of the objects at `path`.
fn member(path: &str, name: &str) -> String {
    let is_plain = name.starts_with(|it: char| it.is_ascii_alphabetic() || it == '_')
        && name
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || it == b'_');
    match is_plain {
        true => format!("{path}.{name}"),
        false => format!(
            "{path}[\"{}\"]",
            name.replace('\\', "\\\\").replace('"', "\\\"")
        ),
    }
}
