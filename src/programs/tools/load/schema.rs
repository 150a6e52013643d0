//! The `FT.CREATE` of `--index`, and a first query.

use std::collections::BTreeSet;

use super::outline::Outline;
use super::request::{KeyType, Request};

/// The limits of an index.
const FIELDS_MAX: usize = 1024;
const TEXT_FIELDS_MAX: usize = 128;
/// The position of that option in the command: after the prefix.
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
    key_type: KeyType,
    /// The names of its fields in queries.
    names: BTreeSet<String>,
    text_fields: usize,
}

impl Schema {
    /// The index `name` of the rows with this outline.
    pub(super) fn new(name: &str, request: &Request, outline: &Outline) -> Schema {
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
            key_type: request.key_type,
            names: BTreeSet::new(),
            text_fields: 0,
        };
        for (name, field) in &outline.fields {
            match request.key_type {
                KeyType::Document => schema.add(&member("$", name), name, field),
                KeyType::Hash if FLAGS.iter().any(|it| it.eq_ignore_ascii_case(name)) => {
                    schema.omit(name, "the name of an option");
                }
                KeyType::Hash => schema.add(name, name, field),
            }
        }
        if schema.text_fields > 0 {
            let option = ["TOKENIZER", "UNICODE"].map(str::to_owned);
            schema.command.splice(TOKENIZER_AT..TOKENIZER_AT, option);
        }
        schema
    }

    /// Leaves out the option that earlier releases lack. Returns whether it had that.
    pub(super) fn remove_tokenizer(&mut self) -> bool {
        let has_option = self.command[TOKENIZER_AT] == "TOKENIZER";
        if has_option {
            self.command.drain(TOKENIZER_AT..TOKENIZER_AT + 2);
        }
        has_option
    }

    /// Whether it has no field.
    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    fn omit(&mut self, name: &str, reason: &str) {
        self.omitted.push(format!("{name} ({reason})"));
    }

    /// Adds the values at `path`, or the fields in them.
    fn add(&mut self, path: &str, name: &str, field: &Outline) {
        let has_tags = field.has_strings || field.has_booleans;
        let is_nested = field.has_objects || field.elements.is_some();
        // In a hash, every value is a string.
        let is_mixed = self.key_type == KeyType::Document
            && (has_tags && field.has_numbers
                || is_nested && (has_tags || field.has_numbers)
                || field.has_objects && field.elements.is_some());
        match &field.elements {
            _ if is_mixed => self.omit(name, "values of several types"),
            _ if is_nested && self.key_type == KeyType::Hash => self.omit(name, "nested values"),
            // Most of them are vectors, for which the metric must be chosen.
            Some(elements) if elements.has_numbers => self.omit(name, "an array of numbers"),
            Some(elements) => self.add(&format!("{path}[*]"), name, elements),
            None if field.has_objects => {
                for (inner, field) in &field.fields {
                    self.add(&member(path, inner), &format!("{name}.{inner}"), field);
                }
            }
            None if !has_tags && !field.has_numbers => self.omit(name, "no values"),
            None if self.names.len() == FIELDS_MAX => self.omit(name, "too many fields"),
            None if !has_tags => self.push(path, name, "NUMERIC"),
            None if field.texts.is_prose()
                && !field.has_booleans
                && self.text_fields < TEXT_FIELDS_MAX =>
            {
                self.text_fields += 1;
                self.example = self.example.take().or_else(|| field.texts.example.clone());
                self.push(path, name, "TEXT");
            }
            None => self.push(path, name, "TAG"),
        }
    }

    /// Adds a field under a name that a query can have without escapes.
    fn push(&mut self, path: &str, name: &str, field_type: &str) {
        let words = name.split(|it: char| !it.is_alphanumeric() && it != '_');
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
        self.command.push(path.to_owned());
        if name != path {
            self.command.extend(["AS".to_owned(), name]);
        }
        self.command.push(field_type.to_owned());
    }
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
