//! The rows of a text file, before their values have types.

use std::borrow::Cow;
use std::io::{self, Read};
use std::ops::Range;

use encoding_rs::{Encoding, UTF_8};
use serde::{Deserialize, Serialize};

use crate::buffer::{BUFFER_BYTES, Input};
use crate::file::File;
use crate::options::{Format, Options, Shape};
use crate::sniff::{self, FENCE};
use crate::{csv, input, json, totals};

/// The last line of files from DOS and mainframes.
const END_OF_FILE: &[u8] = b"\x1a";

/// How the rows of a file are delimited.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Structure {
    Csv(sniff::Table),
    Json(Shape),
    Lines,
}

/// How a file is read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Layout {
    /// The name of its encoding.
    pub encoding: String,
    pub structure: Structure,
}

impl Layout {
    /// Returns the layout of a file, and the cells of its header.
    ///
    /// # Errors
    /// The file cannot be read, is not text, or is ambiguous.
    pub fn detect(
        file: &File,
        format: Format,
        options: &Options,
    ) -> io::Result<(Layout, Vec<String>)> {
        let encoding = input::encoding(file, options)?;
        let (input, _) = input::open(file, encoding, 0..file.bytes())?;
        let (structure, names) = match format {
            Format::Csv => {
                let (table, names) = sniff::detect(input, file.usual_delimiter(), options)?;
                (Structure::Csv(table), names)
            }
            Format::Json => {
                let mut head = Vec::new();
                input.take(BUFFER_BYTES as u64).read_to_end(&mut head)?;
                let detect = || json::detect_shape(&String::from_utf8_lossy(&head));
                (
                    Structure::Json(options.shape.unwrap_or_else(detect)),
                    Vec::new(),
                )
            }
            Format::Lines => (Structure::Lines, Vec::new()),
        };
        Ok((
            Layout {
                encoding: encoding.name().to_owned(),
                structure,
            },
            names,
        ))
    }

    /// The encoding.
    pub fn encoding(&self) -> &'static Encoding {
        Encoding::for_label(self.encoding.as_bytes()).unwrap_or(UTF_8)
    }

    /// A description for `DESCRIBE`.
    pub fn describe(&self) -> String {
        let structure = match &self.structure {
            Structure::Csv(table) => {
                let delimiter = char::from(table.dialect.delimiter);
                let header = table.header.map_or("no header".to_owned(), |line| {
                    format!("header in line {line}")
                });
                let first = table.skipped_lines + 1;
                format!("CSV, delimiter {delimiter:?}, {header}, rows from line {first}")
            }
            Structure::Json(Shape::Lines) => "JSON, a row per line".to_owned(),
            Structure::Json(Shape::Values) => "JSON, a row per value".to_owned(),
            Structure::Json(Shape::Array) => "JSON, an array of rows".to_owned(),
            Structure::Lines => "lines".to_owned(),
        };
        format!("{structure}, {}", self.encoding)
    }
}

/// A row.
pub enum Record<'a> {
    /// A text, and a cell for each column.
    Cells(&'a str, &'a [Range<usize>]),
    /// An object, which is not validated yet, or another valid value.
    Json(&'a str),
    /// If the options confirm UTF-8, invalid bytes are `U+FFFD`.
    Line(Cow<'a, str>),
}

/// Why a row cannot be read.
#[derive(Debug)]
pub enum Problem {
    /// It is invalid.
    Malformed(String),
    /// It contradicts the detected types, which the whole file may correct.
    Misfit(String),
    /// It is invalid in the encoding of the file, so the other rows may be garbled too.
    Encoding(String),
}

impl Problem {
    /// The reason, for a message.
    pub fn into_reason(self) -> String {
        match self {
            Problem::Malformed(reason) | Problem::Misfit(reason) | Problem::Encoding(reason) => {
                reason
            }
        }
    }

    /// Whether the options skip such a row.
    pub fn is_ignored(&self, options: &Options) -> bool {
        options.ignores_errors && !matches!(self, Problem::Encoding(_))
    }
}

impl From<String> for Problem {
    fn from(reason: String) -> Problem {
        Problem::Malformed(reason)
    }
}

/// Reads the rows in a part of a file.
pub enum Records {
    /// With the structure of the file, and its end if the part has that.
    Csv(csv::Splitter<Input>, sniff::Table, Option<totals::End>),
    Json(json::Splitter<Input>),
    /// With the current line and its number.
    Lines(Input, Vec<u8>, u64),
}

impl Records {
    /// Reads the rows that begin in `range`.
    ///
    /// # Errors
    /// The file has changed or cannot be read.
    pub fn open(file: &File, layout: &Layout, range: Range<u64>) -> io::Result<Records> {
        let (input, has_end) = input::open(file, layout.encoding(), range.clone())?;
        Ok(match &layout.structure {
            Structure::Csv(table) => {
                let mut splitter = csv::Splitter::new(input, table.dialect);
                splitter.skip(if range.start == 0 {
                    table.skipped_lines
                } else {
                    0
                })?;
                let end = has_end.then(|| totals::End {
                    file: file.clone(),
                    encoding: layout.encoding(),
                    label: None,
                });
                Records::Csv(splitter, table.clone(), end)
            }
            Structure::Json(shape) => Records::Json(json::Splitter::new(input, *shape)),
            Structure::Lines => Records::Lines(input, Vec::new(), 0),
        })
    }

    /// Moves to the next row. Returns its length in bytes; `None` at the end.
    ///
    /// # Errors
    /// The file cannot be read, or a row is too long.
    pub fn advance(&mut self, options: &Options) -> io::Result<Option<usize>> {
        match self {
            Records::Csv(splitter, table, end) => {
                while splitter.advance()? {
                    let is_line = splitter.cells.len() == 1;
                    let is_skipped = splitter.is_empty()
                        && (is_line && table.width > 1 || !options.keeps_empty_rows)
                        || is_line
                            && [FENCE.as_bytes(), END_OF_FILE]
                                .contains(&splitter.text.trim_ascii_end())
                        || table.is_comment(splitter) && splitter.cells.len() != table.width
                        || table.is_header(splitter)
                        || end
                            .as_mut()
                            .map_or(Ok(false), |end| totals::skip(splitter, table, options, end))?;
                    if !is_skipped {
                        if options.pads_rows && splitter.cells.len() < table.width {
                            splitter.cells.resize(table.width, 0..0);
                        }
                        return Ok(Some(splitter.text.len()));
                    }
                }
                Ok(None)
            }
            Records::Json(splitter) => Ok(splitter.advance()?.then_some(splitter.text.len())),
            Records::Lines(input, line, number) => {
                line.clear();
                *number += 1;
                Ok(input::read_line(input, line)?.then_some(line.len()))
            }
        }
    }

    /// The label of the current row, if it has the totals of the file and no option decides about them.
    #[inline]
    pub fn totals(&self) -> Option<&str> {
        match self {
            Records::Csv(.., Some(end)) => end.label.as_deref(),
            _ => None,
        }
    }

    /// The number of cells in the current row, if its only defect is that they are fewer than the columns.
    pub fn short_row(&self) -> Option<usize> {
        let Records::Csv(row, table, _) = self else {
            return None;
        };
        let is_short = row.cells.len() < table.width && !row.is_unclosed && !row.is_misquoted;
        is_short.then_some(row.cells.len())
    }

    /// The first line of the current row, from 1 at the start of the part.
    pub fn line(&self) -> u64 {
        match self {
            Records::Csv(splitter, ..) => splitter.line,
            Records::Json(splitter) => splitter.line,
            Records::Lines(.., number) => *number,
        }
    }

    /// The current row.
    ///
    /// # Errors
    /// It is malformed, or not in the encoding of the file.
    pub fn current(&self, options: &Options) -> Result<Record<'_>, Problem> {
        let text = |bytes| str::from_utf8(bytes).map_err(|_| input::invalid_byte(bytes, options));
        match self {
            Records::Csv(splitter, table, _) => {
                let row = text(&splitter.text)?;
                let (count, width) = (splitter.cells.len(), table.width);
                if splitter.is_unclosed {
                    return Err("a quote is not closed".to_owned().into());
                }
                if splitter.is_misquoted {
                    let reason = "a cell continues after its closing quote; read_csv has the options escape='\\' \
                                  and quote=''";
                    return Err(reason.to_owned().into());
                }
                if table.is_comment(splitter) {
                    let reason = format!(
                        "it may be a comment or data: read_csv skips it with the option comment='#', and reads it \
                         with skip={}",
                        table.header.map_or(table.skipped_lines, |line| line - 1)
                    );
                    return Err(reason.into());
                }
                if table.is_other_header(splitter) {
                    let reason =
                        "it looks like the header of another table: save each table as a file";
                    return Err(reason.to_owned().into());
                }
                if count != width {
                    let cells = if count == 1 { "cell" } else { "cells" };
                    let delimiter = char::from(table.dialect.delimiter);
                    let reason = format!(
                        "{count} {cells} instead of {width}, with the delimiter {delimiter:?}; read_csv has the \
                         options delim, skip, comment, null_padding and ignore_errors"
                    );
                    return Err(reason.into());
                }
                Ok(Record::Cells(row, &splitter.cells))
            }
            Records::Json(splitter) => {
                let json = text(splitter.text.trim_ascii())?;
                if !json.starts_with('{') || options.ignores_errors {
                    json::validate(json)?;
                }
                Ok(Record::Json(json))
            }
            Records::Lines(_, line, _) => {
                let line = line.strip_suffix(b"\n").unwrap_or(line);
                let line = line.strip_suffix(b"\r").unwrap_or(line);
                match text(line) {
                    Err(Problem::Malformed(_)) => Ok(Record::Line(String::from_utf8_lossy(line))),
                    line => Ok(Record::Line(line?.into())),
                }
            }
        }
    }
}

/// The malformed rows of a file.
#[derive(Default)]
pub struct Malformed {
    lines: Vec<u64>,
    first_reason: String,
}

impl Malformed {
    /// Rows after which the search ends.
    const COUNTED_MAX: usize = 1000;
    /// Lines that an error lists.
    const LISTED_MAX: usize = 10;

    /// Adds a row. Returns false if the search should end.
    pub fn add(&mut self, line: u64, problem: Problem) -> bool {
        if self.lines.is_empty() {
            self.first_reason = problem.into_reason();
        }
        self.lines.push(line);
        self.lines.len() < Self::COUNTED_MAX
    }

    /// Checks that there are none.
    ///
    /// # Errors
    /// Their number and lines, and the first reason.
    pub fn check(&self) -> io::Result<()> {
        let (count, reason) = (self.lines.len(), &self.first_reason);
        let lines: Vec<_> = self
            .lines
            .iter()
            .take(Self::LISTED_MAX)
            .map(u64::to_string)
            .collect();
        let lines = lines.join(", ");
        let at_least = if count < Self::COUNTED_MAX {
            ""
        } else {
            "at least "
        };
        let others = if count > Self::LISTED_MAX {
            " and others"
        } else {
            ""
        };
        Err(io::Error::other(match count {
            0 => return Ok(()),
            1 => format!("1 malformed row, in line {lines}: {reason}"),
            _ => format!(
                "{at_least}{count} malformed rows, in lines {lines}{others}; the first: {reason}"
            ),
        }))
    }
}

/// An [`excerpt`] with its line. Line 0 stands for a value that is not from a file.
pub fn example(text: &str, line: u64) -> String {
    match line {
        0 => excerpt(text),
        _ => format!("{} in line {line}", excerpt(text)),
    }
}

/// The beginning of a value in quotes, for a message.
pub fn excerpt(text: &str) -> String {
    const CHARS_MAX: usize = 40;
    let more = if text.chars().nth(CHARS_MAX).is_some() {
        "…"
    } else {
        ""
    };
    format!(
        "'{}{more}'",
        text.chars().take(CHARS_MAX).collect::<String>()
    )
}
