//! The command line of `marline load`.

use std::path::PathBuf;

use getopts::Matches;
use marline_reader::options::{Format, Options, Treatment};
use marline_reader::values::Notation;

use crate::tools::options::values::database;

pub(super) const USAGE: &str = "\
Usage: marline load FILE --prefix PREFIX [--key COLUMN] [options]

Stores each row of CSV, JSON lines or a JSON array as a JSON document or a hash. Its key is PREFIX and
the value of COLUMN, or without --key the number of the row. FILE may be compressed with gzip, bzip2, xz
or zstd; - stands for stdin. The layout of the file and the types of its columns are detected.

A malformed row, a missing or repeated id and an existing key are reported with their line, and the other
rows are stored. An ambiguous file is refused before anything is stored. The tool continues through a failover.

Examples:
  marline load movies.csv --prefix movie: --key id --index movies
  marline load orders.jsonl.gz --prefix order: --key shop,number --type hash --dry-run

Exit codes: 0 all rows are stored · 1 some are not, the index lacks keys, or the file is empty · 2 usage ·
4 no connection";

const TREATMENTS: [(&str, Treatment); 2] = [("keep", Treatment::Keep), ("skip", Treatment::Skip)];

/// The type of the keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyType {
    Document,
    Hash,
}

/// What to load, and how.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) path: PathBuf,
    pub(super) prefix: String,
    /// The value of `--key`: a column, or several with commas.
    pub(super) key: Option<String>,
    /// The value of `--text`, in the same form.
    pub(super) text: Option<String>,
    pub(super) key_type: KeyType,
    pub(super) index: Option<String>,
    pub(super) db: u8,
    pub(super) replaces: bool,
    pub(super) is_dry_run: bool,
    /// Whether rows with too few cells are malformed: `--short-rows skip`.
    pub(super) skips_short_rows: bool,
    /// What is not detected about the file.
    pub(super) reading: Options,
}

impl Request {
    /// Reads the arguments that do not concern the connection.
    ///
    /// # Errors
    /// One is missing or invalid.
    pub(super) fn parse(matches: &Matches) -> Result<Request, String> {
        let [path] = matches.free.as_slice() else {
            return Err("expected one argument: the FILE to load, or - for stdin".to_owned());
        };
        let prefix = matches
            .opt_str("prefix")
            .ok_or("--prefix is missing: the text with which the keys begin, such as movie:")?;
        let types = [("json", KeyType::Document), ("hash", KeyType::Hash)];
        let db = matches.opt_str("n").map_or(Ok(0), |text| database(&text))?;
        Ok(Request {
            path: PathBuf::from(path),
            prefix,
            key: matches.opt_str("key"),
            text: matches.opt_str("text"),
            key_type: choice(matches, "type", &types)?.unwrap_or(KeyType::Document),
            index: matches.opt_str("index"),
            db,
            replaces: matches.opt_present("replace"),
            is_dry_run: matches.opt_present("dry-run"),
            skips_short_rows: choice(matches, "short-rows", &TREATMENTS)? == Some(Treatment::Skip),
            reading: reading(matches)?,
        })
    }
}

/// The options that only a CSV file can have.
pub(super) const OF_CSV: [&str; 13] = [
    "delimiter",
    "quote",
    "escape",
    "comment",
    "skip",
    "header",
    "row-names",
    "short-rows",
    "units",
    "totals",
    "decimal-separator",
    "date-format",
    "text",
];

fn reading(matches: &Matches) -> Result<Options, String> {
    let formats = [("csv", Format::Csv), ("json", Format::Json)];
    let answers = [("yes", true), ("no", false)];
    let notations = [(".", Notation::Point), (",", Notation::Comma)];
    let skip = matches.opt_get("skip");
    Ok(Options {
        format: choice(matches, "format", &formats)?,
        encoding: matches.opt_str("encoding"),
        delimiter: character(matches, "delimiter")?,
        // For the reader, NUL stands for no quote.
        quote: match matches.opt_str("quote").as_deref() {
            Some("") => Some(0),
            _ => character(matches, "quote")?,
        },
        escape: character(matches, "escape")?,
        comment: character(matches, "comment")?,
        skip: skip.map_err(|_| "--skip: expected a number of lines")?,
        header: choice(matches, "header", &answers)?,
        has_row_names: choice(matches, "row-names", &answers)?,
        pads_rows: choice(matches, "short-rows", &TREATMENTS)? == Some(Treatment::Keep),
        units: choice(matches, "units", &TREATMENTS)?,
        totals: choice(matches, "totals", &TREATMENTS)?,
        notation: choice(matches, "decimal-separator", &notations)?,
        date_formats: matches.opt_strs("date-format"),
        ..Options::default()
    })
}

/// The value of an option that is one of some words.
fn choice<T: Copy>(
    matches: &Matches,
    option: &str,
    values: &[(&str, T); 2],
) -> Result<Option<T>, String> {
    let Some(text) = matches.opt_str(option) else {
        return Ok(None);
    };
    let [(first, _), (second, _)] = values;
    match values.iter().find(|it| it.0.eq_ignore_ascii_case(&text)) {
        Some((_, value)) => Ok(Some(*value)),
        None => Err(format!(
            "--{option}: expected '{first}' or '{second}', not '{text}'"
        )),
    }
}

/// The value of an option that is one ASCII character.
fn character(matches: &Matches, option: &str) -> Result<Option<u8>, String> {
    match matches.opt_str(option).as_deref().map(str::as_bytes) {
        None => Ok(None),
        Some(b"\\t" | b"tab") => Ok(Some(b'\t')),
        Some(&[byte]) if byte != b'\n' && byte != b'\r' => Ok(Some(byte)),
        Some(_) => Err(format!("--{option}: expected one ASCII character, or tab")),
    }
}
