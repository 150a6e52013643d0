//! The fields of the rows and the types of their values, from which the schema of an index follows.
//!
//! One value of another type keeps a key out of an index, so all rows decide the types. The first texts of a field
//! decide between words and tags.

use std::collections::{BTreeMap, BTreeSet};

use marline_reader::json::{self, Value};

use super::numbers;

/// Fields of all levels. An index has up to 1,024.
const FIELDS_MAX: usize = 1000;
/// Levels of objects and arrays in which fields are indexed.
const DEPTH_MAX: usize = 4;
const SAMPLE_TEXTS: u64 = 1000;
/// A field has categories if it has at most so many values, of at most so many bytes, that occur twice on average.
const CATEGORIES_MAX: usize = 50;
const CATEGORY_BYTES_MAX: usize = 40;
/// The stop words of an index that have four letters or more. A query ignores them.
const STOP_WORDS: [&str; 11] = [
    "into", "such", "that", "their", "then", "there", "these", "they", "this", "will", "with",
];

/// The first texts of a field.
#[derive(Default)]
pub(super) struct Texts {
    count: u64,
    /// Those that have a word without digits, as codes and dates do not.
    with_words: u64,
    /// Up to one more than [`CATEGORIES_MAX`].
    distinct: BTreeSet<String>,
    has_long: bool,
    /// A word that a query finds.
    pub(super) example: Option<String>,
}

impl Texts {
    /// Adds a text.
    pub(super) fn add(&mut self, text: &str) {
        if self.count >= SAMPLE_TEXTS || text.is_empty() {
            return;
        }
        self.count += 1;
        let is_word = |it: &str| it.contains(char::is_alphabetic) && !it.contains(char::is_numeric);
        self.with_words += u64::from(text.split_whitespace().any(is_word));
        self.has_long |= text.len() > CATEGORY_BYTES_MAX;
        if !self.has_long && self.distinct.len() <= CATEGORIES_MAX {
            self.distinct.insert(text.to_owned());
        }
        if self.example.is_none() {
            let is_searchable = |word: &&str| {
                (4..=20).contains(&word.len())
                    && word.chars().all(char::is_alphabetic)
                    && !STOP_WORDS.iter().any(|it| word.eq_ignore_ascii_case(it))
            };
            self.example = text.split(' ').find(is_searchable).map(str::to_owned);
        }
    }

    /// Whether they are searched by their words, unlike codes and categories.
    pub(super) fn is_prose(&self) -> bool {
        let distinct = self.distinct.len();
        let are_categories =
            !self.has_long && distinct <= CATEGORIES_MAX && distinct as u64 * 2 <= self.count;
        self.with_words * 2 > self.count && !are_categories
    }
}

/// The values at one path of the rows.
#[derive(Default)]
pub(super) struct Outline {
    pub(super) has_numbers: bool,
    pub(super) has_booleans: bool,
    pub(super) has_strings: bool,
    pub(super) has_objects: bool,
    pub(super) texts: Texts,
    /// The elements of all arrays.
    pub(super) elements: Option<Box<Outline>>,
    /// The fields of all objects, in the order of their appearance.
    pub(super) fields: Vec<(String, Outline)>,
    positions: BTreeMap<String, usize>,
}

/// The outline of rows in JSON.
#[derive(Default)]
pub(super) struct JsonOutline {
    pub(super) root: Outline,
    /// The fields that were met; those after [`FIELDS_MAX`] are left out.
    fields: usize,
}

impl JsonOutline {
    /// Adds a valid row.
    pub(super) fn add(&mut self, row: &str) {
        if row.starts_with('{') {
            self.root.add(row, 0, &mut self.fields);
        }
    }

    /// Whether fields were left out.
    pub(super) fn is_incomplete(&self) -> bool {
        self.fields > FIELDS_MAX
    }
}

impl Outline {
    /// The outline of rows with these fields.
    pub(super) fn of_fields(fields: Vec<(String, Outline)>) -> Outline {
        Outline {
            has_objects: true,
            fields,
            ..Outline::default()
        }
    }

    /// The outline of a field with these texts, which are not stored as strings unless that is set.
    pub(super) fn of_texts(texts: Texts) -> Outline {
        Outline {
            texts,
            ..Outline::default()
        }
    }

    fn add(&mut self, value: &str, depth: usize, fields: &mut usize) {
        match json::value(value) {
            Err(_) | Ok(Value::Null) => {}
            Ok(Value::Text(text)) => {
                self.has_strings = true;
                self.texts.add(&text);
            }
            Ok(Value::Literal) => match value {
                "NaN" => {}
                "true" | "false" => self.has_booleans = true,
                _ if numbers::is_exact_literal(value) => self.has_numbers = true,
                _ => self.has_strings = true,
            },
            Ok(Value::List) => {
                let elements = self.elements.get_or_insert_default();
                if depth < DEPTH_MAX {
                    for element in json::elements(value).unwrap_or_default() {
                        elements.add(element, depth + 1, fields);
                    }
                }
            }
            Ok(Value::Object) => {
                self.has_objects = true;
                if depth < DEPTH_MAX {
                    let _ = json::for_each_field(value, |name, value| {
                        if let Some(field) = self.field(name, fields) {
                            field.add(value, depth + 1, fields);
                        }
                    });
                }
            }
        }
    }

    /// The field with this name, which is added unless there are too many.
    fn field(&mut self, name: &str, fields: &mut usize) -> Option<&mut Outline> {
        let at = match self.positions.get(name) {
            Some(at) => *at,
            None => {
                *fields += 1;
                if *fields > FIELDS_MAX {
                    return None;
                }
                self.positions.insert(name.to_owned(), self.fields.len());
                self.fields.push((name.to_owned(), Outline::default()));
                self.fields.len() - 1
            }
        };
        Some(&mut self.fields[at].1)
    }
}
