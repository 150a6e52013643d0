//! Results for spreadsheets, which take `02134` in CSV for a number and `=1+1` for a formula.

use std::fs::File;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::common::{DataFusionError, Result, exec_datafusion_err, exec_err};
use marline_reader::values::{self, Order, Precision};
use rust_xlsxwriter::{Format, XlsxError};

/// The limits of Excel.
const ROWS_MAX: u32 = 1 << 20;
const COLUMNS_MAX: usize = 1 << 14;
const CELL_CHARS_MAX: usize = 32_767;
const LITERAL_CHARS_MAX: usize = 255;
const DIGITS_MAX: usize = 15;
/// The number of 1970-01-01, and that of the first day that all spreadsheets count alike: 1900-03-01.
const EPOCH_DAYS: f64 = 25_569.0;
const DAYS_MIN: f64 = 61.0;
/// A date in a column of the default width is shown as #####.
const COLUMN_WIDTH: u8 = 20;
/// The fastest level of deflate.
const COMPRESSION: u8 = 1;

/// A value as a spreadsheet should have it.
enum Cell {
    Empty,
    Text(String),
    /// The text of a number, a boolean, or a date in ISO 8601.
    Number(String),
    Boolean(String),
    Moment(String),
}

/// Calls `visit` with the cells of each row.
fn for_each_row(batch: &RecordBatch, mut visit: impl FnMut(Vec<Cell>) -> Result<()>) -> Result<()> {
    let options = FormatOptions::new()
        .with_timestamp_format(Some("%F %T%.f"))
        .with_timestamp_tz_format(Some("%F %T%.f"));
    let plain = |column: &ArrayRef| match column.data_type() {
        DataType::Dictionary(_, values) => cast(column, values),
        _ => Ok(Arc::clone(column)),
    };
    let columns = batch
        .columns()
        .iter()
        .map(plain)
        .collect::<Result<Vec<_>, _>>()?;
    let texts = columns
        .iter()
        .map(|it| ArrayFormatter::try_new(it, &options))
        .collect::<Result<Vec<_>, _>>()?;
    let nulls: Vec<_> = columns.iter().map(Array::logical_nulls).collect();
    for row in 0..batch.num_rows() {
        let cell = |at: usize| {
            let (text, data_type) = (texts[at].value(row).to_string(), columns[at].data_type());
            let digits = text
                .trim_matches(['-', '0', '.'])
                .bytes()
                .filter(u8::is_ascii_digit)
                .count();
            match data_type {
                _ if nulls[at].as_ref().is_some_and(|it| it.is_null(row)) => Cell::Empty,
                DataType::Boolean => Cell::Boolean(text),
                DataType::Date32 | DataType::Date64 | DataType::Timestamp(..) => Cell::Moment(text),
                _ if data_type.is_floating() && text.parse::<f64>().is_ok_and(f64::is_finite) => {
                    Cell::Number(text)
                }
                _ if data_type.is_numeric() && !data_type.is_floating() && digits <= DIGITS_MAX => {
                    Cell::Number(text)
                }
                _ => Cell::Text(text),
            }
        };
        visit((0..columns.len()).map(cell).collect())?;
    }
    Ok(())
}

fn header(schema: &Schema) -> Vec<Cell> {
    schema
        .fields()
        .iter()
        .map(|it| Cell::Text(it.name().clone()))
        .collect()
}

/// Appends a byte order mark, without which Excel does not read UTF-8, and the names of the columns in CSV.
pub fn write_csv_header(schema: &Schema, out: &mut Vec<u8>) {
    out.extend_from_slice("\u{feff}".as_bytes());
    write_csv_row(header(schema), out);
}

/// Appends rows in CSV. A text that a spreadsheet might convert or compute becomes a formula that yields it:
/// `="02134"`.
///
/// # Errors
/// A type has no text.
pub fn write_csv(batch: &RecordBatch, out: &mut Vec<u8>) -> Result<()> {
    for_each_row(batch, |cells| {
        write_csv_row(cells, out);
        Ok(())
    })
}

fn write_csv_row(cells: Vec<Cell>, out: &mut Vec<u8>) {
    let quoted = |text: &str| format!("\"{}\"", text.replace('"', "\"\""));
    let is_alone = cells.len() == 1;
    let text = |cell| match cell {
        Cell::Empty => if is_alone { "\"\"" } else { "" }.to_owned(),
        Cell::Number(text) | Cell::Boolean(text) | Cell::Moment(text) => text,
        Cell::Text(text) => {
            let is_word = text.starts_with(char::is_alphabetic) && values::boolean(&text).is_none();
            // Short texts with digits may pass for dates, such as SEPT2.
            let is_safe = text.is_empty()
                || is_word && (text.len() > 20 || !text.contains(|c: char| c.is_ascii_digit()));
            let fits =
                text.encode_utf16().count() <= LITERAL_CHARS_MAX && !text.contains(['\r', '\n']);
            match (is_safe, fits) {
                (false, true) => quoted(&format!("={}", quoted(&text))),
                (false, false) if text.trim_start().starts_with(['=', '+', '-', '@']) => {
                    quoted(&format!("'{text}"))
                }
                _ => quoted(&text),
            }
        }
    };
    out.extend(
        cells
            .into_iter()
            .map(text)
            .collect::<Vec<_>>()
            .join(",")
            .into_bytes(),
    );
    out.push(b'\n');
}

/// Writes a workbook with one sheet while the query runs. Only the current row is in memory.
pub struct Workbook {
    book: rust_xlsxwriter::Workbook,
    /// The rows so far, with the header.
    rows: u32,
    date: Format,
    date_and_time: Format,
    /// With it, a text also stays one when its cell is edited.
    text: Format,
}

impl Workbook {
    /// Begins a workbook in an empty file, with the names of the columns.
    ///
    /// # Errors
    /// The disk's, or there are too many columns.
    pub fn new(file: File, schema: &Schema) -> Result<Workbook> {
        let columns = schema.fields().len();
        if columns > COLUMNS_MAX {
            return exec_err!("a sheet has at most {COLUMNS_MAX} columns");
        }
        let mut workbook = Workbook {
            book: rust_xlsxwriter::Workbook::new(),
            rows: 0,
            date: Format::new().set_num_format(r"yyyy\-mm\-dd"),
            date_and_time: Format::new().set_num_format(r"yyyy\-mm\-dd\ hh:mm:ss"),
            text: Format::new().set_num_format("@"),
        };
        let last_column = columns.saturating_sub(1) as u16;
        workbook.begin(file, last_column).map_err(failure)?;
        workbook.add_row(header(schema))?;
        Ok(workbook)
    }

    fn begin(&mut self, file: File, last_column: u16) -> Result<(), XlsxError> {
        self.book.set_zip_compression_level(COMPRESSION);
        self.book.save_to_writer_start(file)?;
        let sheet = self.book.add_worksheet_with_streaming()?;
        sheet.set_name("Result")?;
        sheet.set_column_range_width(0, last_column, COLUMN_WIDTH)?;
        Ok(())
    }

    /// Adds rows.
    ///
    /// # Errors
    /// The disk's, or they exceed the limits of a sheet.
    pub fn add(&mut self, batch: &RecordBatch) -> Result<()> {
        for_each_row(batch, |cells| self.add_row(cells))
    }

    fn add_row(&mut self, cells: Vec<Cell>) -> Result<()> {
        let row = self.rows;
        self.rows += 1;
        if self.rows > ROWS_MAX {
            return exec_err!(
                "a sheet has at most {ROWS_MAX} rows: use LIMIT, or a name with .csv or .parquet"
            );
        }
        for (column, cell) in (0..).zip(cells) {
            self.write(row, column, cell).map_err(|error| match error {
                XlsxError::MaxStringLengthExceeded => exec_datafusion_err!(
                    "a text in row {} has more than the {CELL_CHARS_MAX} characters of a cell",
                    self.rows
                ),
                error => failure(error),
            })?;
        }
        Ok(())
    }

    fn write(&mut self, row: u32, column: u16, cell: Cell) -> Result<(), XlsxError> {
        let sheet = self.book.worksheet_from_index(0)?;
        match cell {
            Cell::Empty => sheet,
            Cell::Boolean(text) => sheet.write_boolean(row, column, text == "true")?,
            Cell::Number(text) if let Ok(number) = text.parse::<f64>() => {
                sheet.write_number(row, column, number)?
            }
            Cell::Moment(text) if let Some((days, precision)) = days(&text) => {
                let format = match precision {
                    Precision::Day => &self.date,
                    _ => &self.date_and_time,
                };
                sheet.write_number_with_format(row, column, days, format)?
            }
            Cell::Text(text) | Cell::Number(text) | Cell::Moment(text) => {
                sheet.write_string_with_format(row, column, text, &self.text)?
            }
        };
        Ok(())
    }

    /// Completes the archive.
    ///
    /// # Errors
    /// The disk's, or the sheet exceeds 4 GiB.
    pub fn finish(mut self) -> Result<()> {
        self.book.save_to_writer_finish().map_err(failure)
    }
}

fn failure(error: XlsxError) -> DataFusionError {
    match error {
        XlsxError::IoError(error) => error.into(),
        error => exec_datafusion_err!("cannot write the workbook: {error}"),
    }
}

/// The number of a date in a spreadsheet. `None`: a spreadsheet cannot hold it.
fn days(text: &str) -> Option<(f64, Precision)> {
    let (moment, precision) = values::moment(text, Order::Evident, &[])?;
    let days = EPOCH_DAYS + moment.and_utc().timestamp_millis() as f64 / 86_400_000.0;
    (days >= DAYS_MIN).then_some((days, precision))
}
