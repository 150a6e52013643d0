//! What a query specifies about text files, instead of having it detected.

use encoding_rs::UTF_8;
use serde::{Deserialize, Serialize};

use crate::input;
use crate::values::{self, Notation};

/// The format of a text file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Format {
    /// Rows of delimited cells.
    Csv,
    /// Values in JSON.
    Json,
    /// Each line is a row with one column.
    Lines,
}

/// Where the rows of a JSON file are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Shape {
    /// Each line is one.
    Lines,
    /// Each value is one, however many lines it has.
    Values,
    /// The file is an array of them.
    Array,
}

/// What happens to a row that is probably not data, such as totals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Treatment {
    Keep,
    Skip,
    Reject,
}

/// A text with which a query compares a column.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Label {
    /// It may be a pattern of `LIKE`.
    pub text: String,
    /// Whether the comparison is with a function of the column, or ignores the letter case.
    pub is_loose: bool,
}

impl Label {
    /// Whether the comparison distinguishes this cell from others.
    pub fn matches(&self, cell: &str) -> bool {
        let part = self.text.trim_matches(['%', '^', '$']);
        match (self.is_loose, self.text.contains('%')) {
            _ if part.is_empty() => cell.is_empty(),
            (true, _) => cell.to_lowercase().contains(&part.to_lowercase()),
            (false, true) => cell.contains(part),
            (false, false) => cell == part,
        }
    }
}

/// The options of `read_csv` and `read_json`. `None`: detected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Options {
    pub format: Option<Format>,
    pub shape: Option<Shape>,
    /// A label of the Encoding Standard.
    pub encoding: Option<String>,
    pub delimiter: Option<u8>,
    pub quote: Option<u8>,
    /// The byte before a quote inside quotes.
    pub escape: Option<u8>,
    /// The first byte of lines that are skipped.
    pub comment: Option<u8>,
    /// Lines before the header.
    pub skip: Option<u64>,
    pub header: Option<bool>,
    /// If the header lacks one name: whether it is that of the first column, as in R, or that of the last.
    pub has_row_names: Option<bool>,
    /// Names of the first columns, instead of those in the header.
    pub names: Vec<String>,
    /// A row without numbers and dates below the header.
    pub units: Option<Treatment>,
    /// A last row of totals.
    pub totals: Option<Treatment>,
    /// Labels of totals with which the query compares a column. It handles such a row itself.
    #[serde(default)]
    pub labels: Vec<Label>,
    /// Values that are NULL in all columns. They replace the common marks.
    pub missing: Option<Vec<String>>,
    pub notation: Option<Notation>,
    /// Formats of `strftime`.
    pub date_formats: Vec<String>,
    /// Whether rows of bare delimiters count.
    pub keeps_empty_rows: bool,
    /// Whether short rows are filled with NULL.
    pub pads_rows: bool,
    /// Whether malformed rows are skipped.
    pub ignores_errors: bool,
}

impl Options {
    /// Whether the query has specified UTF-8. Then an invalid byte is damage, and no sign of another encoding.
    pub fn confirms_utf8(&self) -> bool {
        self.encoding.as_deref().and_then(input::encoding_for_label) == Some(UTF_8)
    }

    /// Whether the query has specified that a value is NULL.
    #[inline]
    pub fn is_null(&self, text: &str) -> bool {
        let marks = self.missing.as_deref().unwrap_or_default();
        marks.iter().any(|mark| mark == text.trim())
    }

    /// Whether a value is NULL in a column of numbers, dates or booleans.
    pub fn is_missing(&self, text: &str) -> bool {
        text.is_empty() || self.missing.is_none() && values::is_missing(text)
    }
}
