//! Formats of text files: from bytes to record batches.

use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, StringBuilder};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::{csv, json};
use datafusion::datasource::file_format::file_compression_type::FileCompressionType;

use crate::files::InputFile;

/// Bytes that are read at a time.
pub const BUFFER_BYTES: usize = 64 << 10;
/// Bytes of text in a record batch, approximately.
pub const BATCH_BYTES: usize = 2 << 20;
/// The longest line of a file without columns.
const LINE_BYTES_MAX: usize = 32 << 20;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Uncompressed bytes of a file.
pub type Input = Box<dyn BufRead + Send>;
/// Rows that are decoded on demand.
pub type Batches<'a> = Box<dyn Iterator<Item = Result<RecordBatch, ArrowError>> + Send + 'a>;

/// The format of a text file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A header, then rows with this delimiter.
    Csv(u8),
    /// An object per line.
    Json,
    /// Each line is a row with one column. Bytes that are not UTF-8 become `U+FFFD`.
    Lines,
}

/// The last extension of a path in lower case.
pub fn extension(path: &Path) -> String {
    path.extension()
        .unwrap_or_default()
        .to_string_lossy()
        .to_ascii_lowercase()
}

/// The compression that the name of a file indicates.
pub fn compression(path: &Path) -> FileCompressionType {
    match extension(path).as_str() {
        "gz" => FileCompressionType::GZIP,
        "bz2" => FileCompressionType::BZIP2,
        "xz" => FileCompressionType::XZ,
        "zst" => FileCompressionType::ZSTD,
        _ => FileCompressionType::UNCOMPRESSED,
    }
}

/// Reads the lines that begin in `range`, which is all of the file if it is compressed.
///
/// # Errors
/// The file has changed or cannot be read.
pub fn open(file: &InputFile, range: Range<u64>) -> io::Result<Input> {
    let (mut handle, compression) = (file.open()?, compression(&file.path));
    let mut next_line = |offset: u64| -> io::Result<u64> {
        if offset == 0 || compression.is_compressed() {
            return Ok(offset);
        }
        let before = handle.seek(SeekFrom::Start(offset - 1))?;
        Ok(before + BufReader::new(&handle).skip_until(b'\n')? as u64)
    };
    let (start, end) = (next_line(range.start)?, next_line(range.end)?);
    handle.seek(SeekFrom::Start(start))?;
    let bytes = compression.convert_read(handle.take(end.saturating_sub(start)))?;
    let mut input = BufReader::with_capacity(BUFFER_BYTES, bytes);
    if start == 0 && input.fill_buf()?.starts_with(BYTE_ORDER_MARK) {
        input.consume(BYTE_ORDER_MARK.len());
    }
    Ok(Box::new(input))
}

impl Format {
    /// The format that the name of a file indicates.
    pub fn of(path: &Path) -> Format {
        match extension(path).as_str() {
            _ if compression(path).is_compressed() => Format::of(&path.with_extension("")),
            "csv" => Format::Csv(b','),
            "tsv" => Format::Csv(b'\t'),
            "json" | "jsonl" | "ndjson" => Format::Json,
            _ => Format::Lines,
        }
    }

    /// The columns of a file, with the types of its first `rows` rows.
    ///
    /// # Errors
    /// One of these rows is malformed.
    pub fn infer(self, file: &InputFile, rows: usize) -> Result<SchemaRef, ArrowError> {
        let input = open(file, 0..file.bytes)?;
        Ok(Arc::new(match self {
            Format::Csv(delimiter) => {
                let format = csv::reader::Format::default()
                    .with_header(true)
                    .with_delimiter(delimiter);
                format.infer_schema(input, Some(rows))?.0
            }
            Format::Json => json::reader::infer_json_schema(input, Some(rows))?.0,
            Format::Lines => Schema::new(vec![Field::new("line", DataType::Utf8, true)]),
        }))
    }
}

/// How the rows of a table are decoded.
#[derive(Debug, Clone)]
pub struct Decoder {
    /// The format of the files.
    pub format: Format,
    /// All columns.
    pub schema: SchemaRef,
    /// Indices of the columns that the query needs.
    pub columns: Vec<usize>,
}

impl Decoder {
    /// Decodes `input` into batches of up to `rows` rows. `is_start`: it is the beginning of a file.
    ///
    /// # Errors
    /// The format does not support the type of a column.
    pub fn batches<'a>(
        &self,
        mut input: impl BufRead + Send + 'a,
        is_start: bool,
        rows: usize,
    ) -> Result<Batches<'a>, ArrowError> {
        let (schema, columns) = (Arc::clone(&self.schema), self.columns.clone());
        Ok(match self.format {
            Format::Csv(delimiter) => Box::new(
                csv::ReaderBuilder::new(schema)
                    .with_delimiter(delimiter)
                    .with_header(is_start)
                    .with_projection(columns)
                    .with_batch_size(rows)
                    .build_buffered(input)?,
            ),
            Format::Json => Box::new(
                json::ReaderBuilder::new(Arc::new(schema.project(&columns)?))
                    .with_coerce_primitive(true)
                    .with_batch_size(rows)
                    .build(input)?,
            ),
            Format::Lines => {
                let batches = std::iter::repeat_with(move || {
                    read_lines(&mut input, &schema, rows)?.project(&columns)
                });
                Box::new(
                    batches
                        .take_while(|batch| !matches!(batch, Ok(batch) if batch.num_rows() == 0)),
                )
            }
        })
    }
}

/// Appends the next line to `out`. Returns false at the end of the input.
///
/// # Errors
/// Those of `input`, or the line is too long.
pub fn read_line(input: &mut impl BufRead, out: &mut Vec<u8>) -> io::Result<bool> {
    match input.take(LINE_BYTES_MAX as u64).read_until(b'\n', out)? {
        LINE_BYTES_MAX => Err(io::Error::other(format!(
            "a line is longer than {} MiB",
            LINE_BYTES_MAX >> 20
        ))),
        len => Ok(len > 0),
    }
}

fn read_lines(
    input: &mut impl BufRead,
    schema: &SchemaRef,
    rows: usize,
) -> Result<RecordBatch, ArrowError> {
    let (mut column, mut line) = (StringBuilder::new(), Vec::new());
    for _ in 0..rows {
        line.clear();
        if column.values_slice().len() > BATCH_BYTES || !read_line(input, &mut line)? {
            break;
        }
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        column.append_value(
            str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text), Into::into),
        );
    }
    RecordBatch::try_new(Arc::clone(schema), vec![Arc::new(column.finish())])
}
