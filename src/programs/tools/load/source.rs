//! The file of `marline load`: its format, its layout and its rows, as the SQL engine reads them.

use std::io::{self, Read};
use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;

use indicatif::ProgressBar;
use marline_reader::file::{Contents, File};
use marline_reader::options::{Format, Options, Shape};
use marline_reader::records::{Layout, Problem, Record, Records, Structure};
use marline_reader::{input, json, survey};

use super::request::Request;
use crate::disk::ReadOnly;
use crate::tools::compression::{Compression, MAGIC_BYTES};
use crate::tools::streams::Input;

/// Bytes that decide between CSV and JSON, and whether each line of JSON is a row.
const HEAD_BYTES: u64 = 64 << 10;

/// The reader's messages name the options of SQL's `read_csv`. In this order, these replacements yield our own.
#[rustfmt::skip]
const OWN_OPTIONS: [(&str, &str); 23] = [
    ("; read_csv has the options delim, skip, comment, null_padding and ignore_errors", ""),
    ("read_csv has the options escape='\\' and quote=''", "try --escape '\\' or --quote ''"),
    ("read_csv skips it with the option", "skip it with"),
    (", and reads it with", ", or read it with"),
    (": read_parquet reads it", ""),
    (" of read_csv, read_json or read_lines", ""),
    (" of read_csv or read_json", ""),
    (" of read_csv", ""),
    ("use the option ", "use "),
    ("use an option such as ", "use, for example, "),
    ("row_names=true", "--row-names yes"),
    ("row_names=false", "--row-names no"),
    ("header=true", "--header yes"),
    ("header=false", "--header no"),
    ("skip=", "--skip "),
    ("delim=", "--delimiter "),
    ("comment=", "--comment "),
    ("units=", "--units "),
    ("encoding=", "--encoding "),
    ("decimal_separator=", "--decimal-separator "),
    ("dateformat=", "--date-format "),
    (" is NULL", " is a missing value"),
    ("a quote is not closed", "a quote is not closed until the end of the file"),
];

/// Gets the line of a row, and its content or why it is malformed. Returns whether to continue.
type RowVisitor<'v> = dyn FnMut(u64, Result<Record<'_>, String>) -> ControlFlow<()> + 'v;

/// A message of the reader, with the options of this tool.
pub(super) fn with_own_options(message: &str) -> String {
    let replace = |message: String, (old, new): &(&str, &str)| message.replace(old, new);
    OWN_OPTIONS.iter().fold(message.to_owned(), replace)
}

/// The bytes of the file. Each reader begins at its start.
struct Stored {
    input: Input,
    /// The length when it was opened, so that all passes have the same rows.
    bytes: u64,
    compression: Option<Compression>,
    usual_delimiter: u8,
    bar: ProgressBar,
}

/// Reads the stored bytes, and moves the progress bar.
struct Reader {
    input: Input,
    offset: u64,
    bar: ProgressBar,
}

impl Read for Reader {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read_at("", self.offset, out)?;
        self.offset += count as u64;
        self.bar.set_position(self.offset);
        Ok(count)
    }
}

impl Contents for Stored {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read(&self, range: Range<u64>) -> io::Result<Box<dyn Read + Send>> {
        assert_eq!(range.start, 0, "the file is only read as a whole");
        let reader = Reader {
            input: self.input.clone(),
            offset: 0,
            bar: self.bar.clone(),
        };
        let reader = reader.take(self.bytes);
        Ok(match self.compression {
            Some(compression) => Box::new(compression.decompress(reader)),
            None => Box::new(reader),
        })
    }

    /// Otherwise the reader would read the whole file, only to learn whether it can be divided.
    fn is_compressed(&self) -> bool {
        true
    }

    fn usual_delimiter(&self) -> u8 {
        self.usual_delimiter
    }
}

/// The lines after the header that were not visited as rows.
#[derive(Clone, Copy, Default)]
pub(super) struct Omissions {
    /// The line of a last row with the sums of the others.
    pub(super) totals_line: Option<u64>,
    /// Whether CSV has other lines that are not rows, such as empty ones and repeated headers.
    pub(super) has_skipped_lines: bool,
}

/// A file whose rows can be read several times.
pub(super) struct Source {
    /// Its name in messages.
    pub(super) name: String,
    pub(super) format: Format,
    pub(super) layout: Layout,
    /// The names of the columns of CSV.
    pub(super) columns: Vec<String>,
    pub(super) options: Options,
    /// Whether rows with too few cells are reported as malformed, instead of making the file ambiguous.
    skips_short_rows: bool,
    file: File,
}

impl Source {
    /// Detects the layout of `input`, the file of the request.
    ///
    /// # Errors
    /// It cannot be read, is not text, or its first rows are ambiguous.
    pub(super) fn open(input: Input, request: &Request, bar: &ProgressBar) -> io::Result<Source> {
        let options = &request.reading;
        let mut magic = [0; MAGIC_BYTES];
        let count = input.read_at("", 0, &mut magic)?;
        let extension = extension(&request.path);
        let name = input.name.clone();
        bar.set_length(input.bytes());
        let file: File = Arc::new(Stored {
            bytes: input.bytes(),
            input,
            compression: Compression::detect(&magic[..count]),
            usual_delimiter: if extension == "tsv" { b'\t' } else { b',' },
            bar: bar.clone(),
        });
        let head = head(&file, options)?;
        let format = options.format.unwrap_or(match extension.as_str() {
            "json" | "jsonl" | "ndjson" => Format::Json,
            _ if is_json(&head) => Format::Json,
            _ => Format::Csv,
        });
        let options = Options {
            shape: has_object_per_line(&head).then_some(Shape::Lines),
            ..options.clone()
        };
        let found = survey::survey(&file, format, &options, 0, &|| false)?;
        let columns = found.profile.fields.into_iter().flat_map(|it| it.all);
        Ok(Source {
            name,
            format,
            layout: found.layout,
            columns: columns.map(|(name, _)| name).collect(),
            options,
            skips_short_rows: request.skips_short_rows,
            file,
        })
    }

    /// The delimiter of CSV.
    pub(super) fn delimiter(&self) -> Option<u8> {
        match &self.layout.structure {
            Structure::Csv(table) => Some(table.dialect.delimiter),
            _ => None,
        }
    }

    /// Calls `visit` with the line and the content of each row, until it breaks.
    ///
    /// # Errors
    /// The file cannot be read, is incomplete, or has a row that is too long or ambiguous.
    pub(super) fn for_each_row(&self, visit: &mut RowVisitor<'_>) -> io::Result<Omissions> {
        let mut records = Records::open(&self.file, &self.layout, 0..self.file.bytes())?;
        let mut omissions = Omissions::default();
        let mut last_line = lines_read(&records);
        while records.advance(&self.options)?.is_some() {
            let line = records.line();
            omissions.has_skipped_lines |= last_line.is_some_and(|it| line > it + 1);
            if records.totals().is_some() {
                omissions.totals_line = Some(line);
                return Ok(omissions);
            }
            last_line = lines_read(&records);
            let record = match records.current(&self.options) {
                Ok(record) => Ok(record),
                Err(problem) => Err(self.malformed_reason(&records, problem)?),
            };
            if visit(line, record).is_break() {
                break;
            }
        }
        omissions.has_skipped_lines |= lines_read(&records) != last_line;
        Ok(omissions)
    }

    /// Why the current row is malformed.
    ///
    /// # Errors
    /// It may be valid with another option, so nothing must be stored.
    fn malformed_reason(&self, records: &Records, problem: Problem) -> io::Result<String> {
        let line = records.line();
        let mut reason = match problem {
            Problem::Encoding(reason) => {
                return Err(io::Error::other(format!("line {line}: {reason}")));
            }
            problem => with_own_options(&problem.into_reason()),
        };
        // A stray quote joins all lines up to the next quote.
        if let Some(last) = lines_read(records).filter(|it| *it > line) {
            reason = format!("a quote makes lines {line} to {last} one row: {reason}");
        }
        let hint = "if rows omit their last empty cells, use --short-rows keep";
        match records.short_row().filter(|_| !self.skips_short_rows) {
            None => Ok(reason),
            // A line without any delimiter is more often a remark.
            Some(1) => Ok(format!("{reason}; {hint}")),
            Some(_) => Err(io::Error::other(format!(
                "line {line}: {reason}; {hint}, and if they are damaged, --short-rows skip"
            ))),
        }
    }

    /// A note on the lines of CSV that repeat its header, if there are any. The reader skips them.
    ///
    /// # Errors
    /// As [`Source::for_each_row`].
    pub(super) fn repeated_headers_note(&self) -> io::Result<Option<String>> {
        let records = Records::open(&self.file, &self.layout, 0..self.file.bytes())?;
        let Records::Csv(mut rows, table, _) = records else {
            return Ok(None);
        };
        let mut first = None;
        let mut count = 0_u64;
        while rows.advance()? {
            if table.is_header(&rows) {
                first.get_or_insert(rows.line);
                count += 1;
            }
        }
        Ok(first.map(|line| match count {
            1 => format!("line {line} repeats the header, and is skipped"),
            _ => format!(
                "{count} lines repeat the header, and are skipped; the first is line {line}"
            ),
        }))
    }
}

/// The number of lines of CSV up to the end of the current row.
fn lines_read(records: &Records) -> Option<u64> {
    match records {
        Records::Csv(splitter, ..) => Some(splitter.lines),
        _ => None,
    }
}

/// The extension of a file without that of its compression, in lower case.
fn extension(path: &Path) -> String {
    let path = match Compression::of_name(path) {
        Some(_) => path.with_extension(""),
        None => path.to_owned(),
    };
    let extension = path.extension().unwrap_or_default();
    extension.to_string_lossy().to_ascii_lowercase()
}

/// The first lines of a file, without empty ones, comments of JSON and the fence of a code block.
fn head(file: &File, options: &Options) -> io::Result<Vec<String>> {
    let encoding = input::encoding(file, options)?;
    let mut head = Vec::new();
    let (text, _) = input::open(file, encoding, 0..file.bytes())?;
    text.take(HEAD_BYTES).read_to_end(&mut head)?;
    let head = String::from_utf8_lossy(&head);
    let is_content = |line: &&str| {
        !(line.trim().is_empty() || line.starts_with("//") || line.starts_with("```"))
    };
    Ok(head.lines().filter(is_content).map(str::to_owned).collect())
}

/// Whether the first lines begin an object or an array, and not a cell such as `[id]` or `{6B29FC40-…}`.
fn is_json(head: &[String]) -> bool {
    let mut signs = head
        .iter()
        .flat_map(|it| it.split_whitespace())
        .flat_map(str::chars);
    matches!(
        (signs.next(), signs.next()),
        (Some('{'), Some('"' | '}')) | (Some('['), Some('{' | '[' | ']' | '"' | '-' | '0'..='9'))
    )
}

/// Whether the first lines are JSON lines, of which some may be damaged. The reader would take a line that is cut off
/// for the start of a value with several lines, and all following rows would be lost with it.
fn has_object_per_line(head: &[String]) -> bool {
    let is_object = |line: &&String| line.starts_with('{') && json::validate(line).is_ok();
    let is_inner = |line: &String| {
        line.starts_with([' ', '\t', '"', '}', ']']) || line.trim_end().ends_with("},")
    };
    let objects = head.iter().filter(is_object).count();
    let is_array = head
        .first()
        .is_some_and(|it| it.trim_start().starts_with('['));
    !is_array && objects > 0 && (objects * 2 > head.len() || !head.iter().any(is_inner))
}
