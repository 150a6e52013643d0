//! The fields of the rows and the types of their values, from which the schema of an index follows.
//!
//! One value of another type keeps a key out of an index, so all rows decide the types.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use marline_reader::json::{self, Value};

use super::numbers;

/// Fields of all levels. An index has up to 1,024.
const FIELDS_MAX: usize = 1000;
/// Levels of objects and arrays in which fields are indexed.
const DEPTH_MAX: usize = 4;
/// A field has categories if it has at most so many values, of at most so many bytes, that occur twice on average.
const CATEGORIES_MAX: usize = 50;
const CATEGORY_BYTES_MAX: usize = 40;
/// The separators that a `TAG` field of hashes may get, beginning with the default.
const SEPARATORS: [char; 4] = [',', ';', '|', '\x1F'];

/// The texts of a field that are not empty.
#[derive(Default)]
pub(super) struct Texts {
    pub(super) count: u64,
    /// Those that are [written like words](is_like_words).
    like_words: u64,
    /// Their values, until they are too many or too long for categories.
    distinct: BTreeSet<String>,
    exceeds_categories: bool,
    /// Whether one has no letter or digit, so that no word finds it.
    pub(super) has_wordless: bool,
    /// For each of the [`SEPARATORS`], whether one contains it.
    has_separators: [bool; SEPARATORS.len()],
    /// A word that a query finds.
    pub(super) example: Option<String>,
}

/// Whether a text is like `Alien`, `part 2` or `北京`, and not like `IT`, `aBc`, `SW1 4` or `ann@example.com`.
fn is_like_words(text: &str) -> bool {
    let digits = text.matches(char::is_numeric).count();
    let foreign_letters = (text.chars()).filter(|it| !it.is_ascii() && it.is_alphabetic());
    if foreign_letters.count() > digits {
        return true;
    }
    let text = text.trim();
    if !text.contains(char::is_whitespace) {
        let rest = text.strip_prefix(char::is_uppercase).unwrap_or_default();
        return !rest.is_empty() && rest.chars().all(char::is_lowercase);
    }
    let is_word = |it: &str| it.contains(char::is_lowercase) && !it.contains(char::is_numeric);
    match digits {
        0 => text.contains(char::is_alphabetic),
        _ => text.split_whitespace().any(is_word),
    }
}

impl Texts {
    /// Adds a text.
    pub(super) fn add(&mut self, text: &str) {
        if text.is_empty() {
            return;
        }
        self.count += 1;
        self.like_words += u64::from(is_like_words(text));
        self.has_wordless |= !text.contains(char::is_alphanumeric);
        for (is_contained, separator) in self.has_separators.iter_mut().zip(SEPARATORS) {
            *is_contained |= text.contains(separator);
        }
        self.exceeds_categories |= text.len() > CATEGORY_BYTES_MAX;
        if !self.exceeds_categories && !self.distinct.contains(text) {
            self.distinct.insert(text.to_owned());
            self.exceeds_categories = self.distinct.len() > CATEGORIES_MAX;
        }
        if self.example.is_none() {
            let is_plain = |word: &&str| {
                (4..=20).contains(&word.len()) && word.chars().all(char::is_alphabetic)
            };
            self.example = text.split(' ').find(is_plain).map(str::to_owned);
        }
    }

    fn are_categories(&self) -> bool {
        !self.exceeds_categories && self.distinct.len() as u64 * 2 <= self.count
    }

    /// Whether they are searched by their words, unlike codes and categories.
    pub(super) fn is_prose(&self) -> bool {
        self.like_words * 2 > self.count && !self.are_categories()
    }

    /// Whether two of them may differ only in their letter case.
    pub(super) fn need_case(&self) -> bool {
        let lower = BTreeSet::from_iter(self.distinct.iter().map(|it| it.to_lowercase()));
        !self.are_categories() || lower.len() < self.distinct.len()
    }

    /// A separator of tags that splits none of them, if the default does.
    pub(super) fn separator(&self) -> Option<char> {
        let unused = self.has_separators.iter().position(|it| !it)?;
        (unused > 0).then_some(SEPARATORS[unused])
    }
}

/// The values at one path of the rows.
#[derive(Default)]
pub(super) struct Outline {
    /// How many are numbers.
    pub(super) numbers: u64,
    /// Whether an integer exceeds 2^53. A `NUMERIC` field would confuse it with its neighbours.
    has_long_integers: bool,
    pub(super) has_booleans: bool,
    pub(super) has_strings: bool,
    pub(super) has_objects: bool,
    /// The strings and the booleans.
    pub(super) texts: Texts,
    /// Whether the numbers and booleans at this path are stored as strings.
    pub(super) is_quoted: bool,
    /// Whether that holds for this path or one below it.
    pub(super) has_quoted: bool,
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

    /// The outline of a column with so many numbers, and with these strings. One without numbers counts as strings.
    pub(super) fn of_scalars(numbers: u64, texts: Texts) -> Outline {
        Outline {
            numbers,
            has_strings: numbers == 0 || texts.count > 0,
            texts,
            ..Outline::default()
        }
    }

    /// Whether most values are numbers, and a `NUMERIC` field distinguishes all of these.
    pub(super) fn is_numeric(&self) -> bool {
        self.numbers > self.texts.count && !self.has_long_integers
    }

    /// A valid row in which the literals at the [quoted](Self::is_quoted) paths are strings.
    pub(super) fn with_quotes<'r>(&self, row: &'r str) -> Cow<'r, str> {
        if !self.has_quoted {
            return row.into();
        }
        let mut changed = String::new();
        let mut copied = 0;
        self.each_quoted(row, &mut |literal| {
            let start = literal.as_ptr().addr() - row.as_ptr().addr();
            changed.extend([&row[copied..start], "\"", literal, "\""]);
            copied = start + literal.len();
        });
        (changed + &row[copied..]).into()
    }

    /// Calls `visit` with each part of a value that needs quotes.
    fn each_quoted(&self, value: &str, visit: &mut dyn FnMut(&str)) {
        if !self.has_quoted {
            return;
        }
        match (json::value(value), &self.elements) {
            (Ok(Value::Literal), _) if self.is_quoted && value != "NaN" => visit(value),
            (Ok(Value::List), Some(elements)) => {
                for element in json::elements(value).unwrap_or_default() {
                    elements.each_quoted(element, visit);
                }
            }
            (Ok(Value::Object), _) => {
                let _ = json::for_each_field(value, |name, value| {
                    if let Some(&at) = self.positions.get(name) {
                        self.fields[at].1.each_quoted(value, visit);
                    }
                });
            }
            _ => {}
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
                "true" | "false" => {
                    self.has_booleans = true;
                    self.texts.add(value);
                }
                _ if numbers::is_exact_cell(value) => self.numbers += 1,
                _ if numbers::is_integer(value) => {
                    self.numbers += 1;
                    self.has_long_integers = true;
                }
                // A document has it as a string.
                _ => {
                    self.has_strings = true;
                    self.texts.add(value);
                }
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
