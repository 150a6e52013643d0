//! Results for spreadsheets, which take `02134` in CSV for a number and `=1+1` for a formula.
//!
//! A workbook (ECMA-376) is a zip archive of XML. One sheet of plain cells is written here while the query runs.

use std::fmt::Write as _;
use std::io::{self, BufWriter, Seek, Write};
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::common::{Result, exec_err};
use flate2::write::DeflateEncoder;
use flate2::{Compression, CrcWriter};
use marline_reader::values::{self, Order, Precision};

/// The limits of Excel.
const ROWS_MAX: usize = 1 << 20;
const COLUMNS_MAX: usize = 1 << 14;
const CELL_CHARS_MAX: usize = 32_767;
const LITERAL_CHARS_MAX: usize = 255;
const DIGITS_MAX: usize = 15;
/// The number of 1970-01-01, and that of the first day that all spreadsheets count alike: 1900-03-01.
const EPOCH_DAYS: f64 = 25_569.0;
const DAYS_MIN: f64 = 61.0;
const SHEET: &str = "xl/worksheets/sheet1.xml";
const SHEET_START: &str = concat!(
    r#"<?xml version="1.0" encoding="UTF-8"?>"#,
    r#"<worksheet xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main">"#
);
const PARTS: [(&str, &str); 5] = [
    (
        "[Content_Types].xml",
        concat!(
            r#"<Types xmlns="http://schemas.openxmlformats.org/package/2006/content-types">"#,
            r#"<Default Extension="rels" ContentType="application/vnd.openxmlformats-package.relationships+xml"/>"#,
            r#"<Override PartName="/xl/workbook.xml" "#,
            r#"ContentType="application/vnd.openxmlformats-officedocument.spreadsheetml.sheet.main+xml"/>"#,
            r#"<Override PartName="/xl/worksheets/sheet1.xml" "#,
            r#"ContentType="application/vnd.openxmlformats-officedocument.spreadsheetml.worksheet+xml"/>"#,
            r#"<Override PartName="/xl/styles.xml" "#,
            r#"ContentType="application/vnd.openxmlformats-officedocument.spreadsheetml.styles+xml"/></Types>"#
        ),
    ),
    (
        "_rels/.rels",
        concat!(
            r#"<Relationships xmlns="http://schemas.openxmlformats.org/package/2006/relationships">"#,
            r#"<Relationship Id="rId1" Target="xl/workbook.xml" "#,
            r#"Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/officeDocument"/>"#,
            "</Relationships>"
        ),
    ),
    (
        "xl/workbook.xml",
        concat!(
            r#"<workbook xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main" "#,
            r#"xmlns:r="http://schemas.openxmlformats.org/officeDocument/2006/relationships">"#,
            r#"<sheets><sheet name="Result" sheetId="1" r:id="rId1"/></sheets></workbook>"#
        ),
    ),
    (
        "xl/_rels/workbook.xml.rels",
        concat!(
            r#"<Relationships xmlns="http://schemas.openxmlformats.org/package/2006/relationships">"#,
            r#"<Relationship Id="rId1" Target="worksheets/sheet1.xml" "#,
            r#"Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/worksheet"/>"#,
            r#"<Relationship Id="rId2" Target="styles.xml" "#,
            r#"Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/styles"/></Relationships>"#
        ),
    ),
    // The styles 1 to 3: date, date and time, text.
    (
        "xl/styles.xml",
        concat!(
            r#"<styleSheet xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"><numFmts>"#,
            r#"<numFmt numFmtId="164" formatCode="yyyy\-mm\-dd"/>"#,
            r#"<numFmt numFmtId="165" formatCode="yyyy\-mm\-dd\ hh:mm:ss"/></numFmts>"#,
            r#"<fonts><font><sz val="11"/><name val="Calibri"/></font></fonts>"#,
            r#"<fills><fill><patternFill patternType="none"/></fill><fill><patternFill patternType="gray125"/></fill>"#,
            r#"</fills><borders><border/></borders><cellStyleXfs><xf/></cellStyleXfs><cellXfs><xf xfId="0"/>"#,
            r#"<xf numFmtId="164" xfId="0" applyNumberFormat="1"/><xf numFmtId="165" xfId="0" applyNumberFormat="1"/>"#,
            r#"<xf numFmtId="49" xfId="0" applyNumberFormat="1"/></cellXfs>"#,
            r#"<cellStyles><cellStyle name="Normal" xfId="0" builtinId="0"/></cellStyles></styleSheet>"#
        ),
    ),
];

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

/// Writes a workbook with one sheet.
pub struct Workbook<W: Write> {
    sheet: BufWriter<CrcWriter<DeflateEncoder<W>>>,
    rows: usize,
}

impl<W: Write + Seek> Workbook<W> {
    /// Begins a workbook at the start of `file`, with the names of the columns.
    ///
    /// # Errors
    /// The disk's, or there are too many columns.
    pub fn new(mut file: W, schema: &Schema) -> Result<Workbook<W>> {
        if schema.fields().len() > COLUMNS_MAX {
            return exec_err!("a sheet has at most {COLUMNS_MAX} columns");
        }
        file.write_all(&Entry::default().local_header(SHEET))?;
        let mut sheet = BufWriter::new(CrcWriter::new(DeflateEncoder::new(
            file,
            Compression::fast(),
        )));
        // A date in a column of the default width is shown as #####.
        let columns = format!(
            r#"<cols><col min="1" max="{}" width="20" customWidth="1"/></cols>"#,
            schema.fields().len().max(1)
        );
        write!(sheet, "{SHEET_START}{columns}<sheetData>")?;
        let mut workbook = Workbook { sheet, rows: 0 };
        workbook.add_row(header(schema))?;
        Ok(workbook)
    }

    /// Adds rows.
    ///
    /// # Errors
    /// The disk's, or they exceed the limits of a sheet.
    pub fn add(&mut self, batch: &RecordBatch) -> Result<()> {
        for_each_row(batch, |cells| self.add_row(cells))
    }

    fn add_row(&mut self, cells: Vec<Cell>) -> Result<()> {
        self.rows += 1;
        if self.rows > ROWS_MAX {
            return exec_err!(
                "a sheet has at most {ROWS_MAX} rows: use LIMIT, or a name with .csv or .parquet"
            );
        }
        write!(self.sheet, "<row>")?;
        for cell in cells {
            let days = if let Cell::Moment(text) = &cell {
                days(text)
            } else {
                None
            };
            match (cell, days) {
                (_, Some((days, style))) => {
                    write!(self.sheet, r#"<c s="{style}"><v>{days}</v></c>"#)?
                }
                (Cell::Empty, _) => write!(self.sheet, "<c/>")?,
                (Cell::Number(text), _) => write!(self.sheet, "<c><v>{text}</v></c>")?,
                (Cell::Boolean(text), _) => write!(
                    self.sheet,
                    r#"<c t="b"><v>{}</v></c>"#,
                    u8::from(text == "true")
                )?,
                (Cell::Text(text), _) if text.encode_utf16().count() > CELL_CHARS_MAX => {
                    return exec_err!(
                        "a text in row {} has more than the {CELL_CHARS_MAX} characters of a cell",
                        self.rows
                    );
                }
                (Cell::Text(text) | Cell::Moment(text), _) => {
                    let text = escape(&text);
                    write!(
                        self.sheet,
                        r#"<c s="3" t="inlineStr"><is><t xml:space="preserve">{text}</t></is></c>"#
                    )?;
                }
            }
        }
        Ok(write!(self.sheet, "</row>")?)
    }

    /// Completes the archive.
    ///
    /// # Errors
    /// The disk's, or the sheet exceeds 4 GiB.
    pub fn finish(mut self) -> io::Result<()> {
        self.sheet.write_all(b"</sheetData></worksheet>")?;
        let sheet = self.sheet.into_inner()?;
        let crc = sheet.crc().sum();
        let encoder = sheet.into_inner();
        let narrow = |bytes: u64| {
            u32::try_from(bytes).map_err(|_| io::Error::other("the sheet exceeds 4 GiB"))
        };
        let len = narrow(encoder.total_in())?;
        let mut file = encoder.finish()?;
        let stored =
            narrow(file.stream_position()?)? - Entry::default().local_header(SHEET).len() as u32;
        let first = Entry {
            is_deflated: true,
            crc,
            stored,
            len,
        };
        let mut directory = first.directory_record(SHEET, 0);
        for (name, text) in PARTS {
            let (mut crc, len) = (flate2::Crc::new(), text.len() as u32);
            crc.update(text.as_bytes());
            let entry = Entry {
                is_deflated: false,
                crc: crc.sum(),
                stored: len,
                len,
            };
            directory.extend(entry.directory_record(name, narrow(file.stream_position()?)?));
            file.write_all(&[&entry.local_header(name), text.as_bytes()].concat())?;
        }
        let (count, len) = (
            (PARTS.len() as u16 + 1).to_le_bytes(),
            (directory.len() as u32).to_le_bytes(),
        );
        let offset = narrow(file.stream_position()?)?.to_le_bytes();
        file.write_all(
            &[
                &directory[..],
                b"PK\x05\x06\0\0\0\0",
                &count,
                &count,
                &len,
                &offset,
                &[0; 2],
            ]
            .concat(),
        )?;
        file.rewind()?;
        file.write_all(&first.local_header(SHEET))
    }
}

/// The number and the style of a date. `None`: a spreadsheet cannot hold it.
fn days(text: &str) -> Option<(f64, u8)> {
    let (moment, precision) = values::moment(text, Order::Evident, &[])?;
    let days = EPOCH_DAYS + moment.and_utc().timestamp_millis() as f64 / 86_400_000.0;
    (days >= DAYS_MIN).then_some((days, if precision == Precision::Day { 1 } else { 2 }))
}

/// A text in XML, with `_xHHHH_` for the characters that XML cannot have, and for the start of what looks like that.
fn escape(text: &str) -> String {
    let mut out = String::new();
    for (at, character) in text.char_indices() {
        let is_escape = || match text.as_bytes()[at..] {
            [b'_', b'x', a, b, c, d, b'_', ..] => [a, b, c, d].iter().all(u8::is_ascii_hexdigit),
            _ => false,
        };
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '\r' => out.push_str("&#13;"),
            '\t' | '\n' => out.push(character),
            _ if matches!(character, ..' ' | '\u{fffe}' | '\u{ffff}') || is_escape() => {
                let _ = write!(out, "_x{:04X}_", u32::from(character));
            }
            _ => out.push(character),
        }
    }
    out
}

/// A file in a zip archive.
#[derive(Default)]
struct Entry {
    is_deflated: bool,
    crc: u32,
    /// Its bytes in the archive, and outside of it.
    stored: u32,
    len: u32,
}

impl Entry {
    /// The fields that both headers have. The date is the first that the format knows, 1980-01-01.
    fn fields(&self, name: &str) -> Vec<u8> {
        let short = [20, 0, if self.is_deflated { 8 } else { 0 }, 0, 0x21].map(u16::to_le_bytes);
        let long = [self.crc, self.stored, self.len, name.len() as u32].map(u32::to_le_bytes);
        [short.as_flattened(), long.as_flattened()].concat()
    }

    fn local_header(&self, name: &str) -> Vec<u8> {
        [b"PK\x03\x04", &self.fields(name)[..], name.as_bytes()].concat()
    }

    fn directory_record(&self, name: &str, offset: u32) -> Vec<u8> {
        [
            b"PK\x01\x02\x14\0",
            &self.fields(name)[..],
            &[0; 10],
            &offset.to_le_bytes(),
            name.as_bytes(),
        ]
        .concat()
    }
}
