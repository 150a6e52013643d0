//! Text files as tables: CSV, JSON and plain lines, each also compressed.
//!
//! Arrow decodes the rows. The scan is not DataFusion's, because that one loses the compression on its way to another
//! engine (its issue 24180), has no estimate of the rows for the order of joins, drops empty lines, and reports
//! malformed rows without their file.

pub mod format;
mod malformed;
mod quotes;
pub mod scan;

use std::collections::HashMap;
use std::io;
use std::sync::{LazyLock, Mutex};

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result;

use crate::files::{self, InputFile};
use crate::schema;
use format::{Decoder, Format};
use scan::{TextFile, TextTable};

/// Rows of a file that decide the types of its columns.
const ROWS_EXAMINED: usize = 1000;
/// Files in [`DIVISIBLE`].
const CACHED_MAX: usize = 10_000;
/// Shorter files are read in one piece, which also keeps their rows in order.
const DIVIDED_BYTES_MIN: u64 = 8 << 20;

/// CSV files that were searched for line breaks in quotes, and whether they have none.
static DIVISIBLE: LazyLock<Mutex<HashMap<InputFile, bool>>> = LazyLock::new(Mutex::default);

/// A table of files, in the format of the first one. `schema`: its columns; `None`: those of the files. Blocks.
///
/// # Errors
/// A file cannot be read, begins with malformed rows, or has other columns than the first one.
pub fn table(files: &[InputFile], schema: Option<SchemaRef>) -> Result<TextTable> {
    let format = Format::of(&files[0].path);
    let schema = schema.filter(|_| format != Format::Lines);
    let rows = if schema.is_some() { 0 } else { ROWS_EXAMINED };
    let schemas: Vec<_> = files
        .iter()
        .map(|file| infer(format, file, rows))
        .collect::<Result<_>>()?;
    if format != Format::Json {
        schema::check_names(files, &schemas)?;
    }
    let schema = schema.unwrap_or_else(|| schema::merge(&schemas));
    let describe = |file: &InputFile| {
        let is_divisible =
            is_divisible(format, file).map_err(|cause| files::error(&file.path, cause))?;
        Ok(TextFile {
            file: file.clone(),
            is_divisible,
        })
    };
    let longest = files
        .iter()
        .max_by_key(|file| file.bytes)
        .unwrap_or(&files[0]);
    Ok(TextTable {
        decoder: Decoder {
            format,
            schema,
            columns: Vec::new(),
        },
        files: files.iter().map(describe).collect::<Result<_>>()?,
        row_bytes: row_bytes(longest).map_err(|cause| files::error(&longest.path, cause))?,
    })
}

fn infer(format: Format, file: &InputFile, rows: usize) -> Result<SchemaRef> {
    format
        .infer(file, rows)
        .map_err(|cause| match format.infer(file, 0) {
            Ok(schema) => malformed::report(
                &Decoder {
                    format,
                    schema,
                    columns: Vec::new(),
                },
                file,
                &cause,
            ),
            Err(cause) => files::error(&file.path, cause),
        })
}

/// The mean length of the first lines of a file; at least 1.
fn row_bytes(file: &InputFile) -> io::Result<usize> {
    let mut input = format::open(file, 0..file.bytes)?;
    let sample = input.fill_buf()?;
    Ok(sample.len() / (memchr::memchr_iter(b'\n', sample).count() + 1) + 1)
}

/// Whether parts of a file are read separately: a row must begin after each line break.
fn is_divisible(format: Format, file: &InputFile) -> io::Result<bool> {
    if file.bytes < DIVIDED_BYTES_MIN || format::compression(&file.path).is_compressed() {
        return Ok(false);
    }
    let Format::Csv(delimiter) = format else {
        return Ok(true);
    };
    let cache = || DIVISIBLE.lock().expect("no thread panics with this lock");
    if let Some(&known) = cache().get(file) {
        return Ok(known);
    }
    let is_divisible = quotes::are_lines_rows(format::open(file, 0..file.bytes)?, delimiter)?;
    let mut cache = cache();
    if cache.len() >= CACHED_MAX {
        cache.clear();
    }
    cache.insert(file.clone(), is_divisible);
    Ok(is_divisible)
}
