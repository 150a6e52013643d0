//! Results in the formats of clients.
//!
//! | connection | result |
//! |---|---|
//! | `HELLO LINE` | text between two empty lines: a table, or CSV or an object of JSON per line |
//! | `HELLO JSON` | an array of objects in one line |
//! | RESP | an array of rows, the first with the names of the columns |
//! | RESP, `HELLO JSON`, with `AS` | one string |
//!
//! Text is sent while the query runs. The other formats begin with a length: the result is kept until it is complete, in
//! memory or in a file.

use std::io::{Read, Write};
use std::path::Path;

use datafusion::arrow::array::{Array, RecordBatch};
use datafusion::arrow::csv::WriterBuilder as CsvWriter;
use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::arrow::json::WriterBuilder as JsonWriter;
use datafusion::arrow::json::writer::LineDelimited;
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::common::{Result, exec_datafusion_err, exec_err};
use datafusion::parquet::arrow::ArrowWriter;
use datafusion::parquet::basic::Compression;
use datafusion::parquet::file::properties::WriterProperties;
use tokio::sync::mpsc::Sender;
use unicode_width::UnicodeWidthStr;

use crate::config::Config;
use crate::guard::{self, Guard};
use crate::postgres::rows::Encoder;
use crate::spreadsheet::{self, Workbook};
use crate::temporary::TemporaryFile;

/// Results up to this size are kept in memory, in bytes.
const MEMORY_BYTES: usize = 1 << 20;
/// Bytes that are sent at a time.
const CHUNK_BYTES: usize = 256 << 10;
/// Rows that are encoded at a time at least. A batch may share large buffers with others.
const ENCODED_ROWS_MIN: usize = 128;
/// Characters to which the cells of a table are padded at most. Longer values are complete, but not aligned.
const WIDTH_MAX: usize = 200;
/// Rows of a Parquet file that are encoded together, in memory.
const ROW_GROUP_ROWS: usize = 128 << 10;

/// The format of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connection {
    /// RESP2.
    Resp2,
    /// RESP3.
    Resp3,
    /// `HELLO LINE`.
    Line,
    /// `HELLO JSON`.
    Json,
}

/// The format of rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rows {
    /// Columns for people.
    Table,
    /// Comma-separated values with a header.
    Csv,
    /// The same for a spreadsheet, in which texts stay texts.
    Spreadsheet,
    /// An object per line.
    Json,
    /// Arrays of RESP.
    Resp,
}

/// What the node is to do for a query.
pub enum Step {
    /// Send these bytes to the client.
    Rows(Vec<u8>),
    /// Run these commands.
    Commands(Vec<Vec<Vec<u8>>>),
}

/// Writes one result.
pub struct Writer {
    connection: Connection,
    rows: Rows,
    schema: SchemaRef,
    widths: Vec<usize>,
    count: usize,
    /// Replaces `rows` by the messages of PostgreSQL's protocol, in one string.
    pub postgres: Option<Encoder>,
    /// What is kept until the result is complete.
    kept: Option<TemporaryFile>,
    kept_bytes_max: u64,
    steps: Sender<Step>,
}

impl Writer {
    /// `rows`: the format that the client has requested.
    pub fn new(
        config: &Config,
        connection: Connection,
        rows: Option<Rows>,
        schema: SchemaRef,
        steps: Sender<Step>,
    ) -> Writer {
        let usual = match connection {
            Connection::Line => Rows::Table,
            Connection::Json => Rows::Json,
            _ => Rows::Resp,
        };
        let is_text = connection == Connection::Line;
        Writer {
            connection,
            rows: rows.unwrap_or(usual),
            schema,
            widths: Vec::new(),
            postgres: None,
            count: 0,
            kept: (!is_text).then(|| TemporaryFile::new(&config.directory, MEMORY_BYTES)),
            kept_bytes_max: config.disk_bytes(),
            steps,
        }
    }

    /// Whether the client has received something.
    pub fn has_sent(&self) -> bool {
        self.kept.is_none() && self.count > 0
    }

    /// Adds rows.
    ///
    /// # Errors
    /// They cannot be written, or the client is gone.
    pub async fn add(&mut self, batch: &RecordBatch) -> Result<()> {
        let rows = batch.num_rows();
        // The text of a whole batch of long rows would take several times its memory.
        let step = (rows * CHUNK_BYTES).div_ceil(batch.get_array_memory_size().max(1));
        let step = step.max(ENCODED_ROWS_MIN);
        for first in (0..rows).step_by(step) {
            let (part, mut bytes) = (batch.slice(first, step.min(rows - first)), Vec::new());
            if self.count == 0 {
                self.begin(Some(batch), &mut bytes)?;
            }
            self.count += part.num_rows();
            match &self.postgres {
                Some(encoder) => encoder.write_rows(&part, &mut bytes)?,
                None => write_rows(self.rows, self.connection, &part, &self.widths, &mut bytes)?,
            }
            self.pass(bytes).await?;
        }
        Ok(())
    }

    /// Writes the names of the columns.
    fn begin(&mut self, first: Option<&RecordBatch>, out: &mut Vec<u8>) -> Result<()> {
        if let Some(encoder) = &self.postgres {
            out.extend_from_slice(encoder.head());
            return Ok(());
        }
        if self.connection == Connection::Line {
            out.push(b'\n');
        }
        let names = self
            .schema
            .fields()
            .iter()
            .map(|field| field.name().as_str());
        match self.rows {
            Rows::Table => {
                self.widths = widths(&self.schema, first)?;
                write_header(&names.collect::<Vec<_>>(), &self.widths, out);
            }
            Rows::Csv => {
                let mut writer = CsvWriter::new().with_header(true).build(&mut *out);
                writer.write(&RecordBatch::new_empty(self.schema.clone()))?;
            }
            Rows::Spreadsheet => spreadsheet::write_csv_header(&self.schema, out),
            Rows::Json => {}
            Rows::Resp => {
                out.extend(format!("*{}\r\n", self.schema.fields().len()).into_bytes());
                names.for_each(|name| put_bulk(name, out));
            }
        }
        Ok(())
    }

    async fn pass(&mut self, mut bytes: Vec<u8>) -> Result<()> {
        let Some(kept) = &mut self.kept else {
            for chunk in bytes.chunks(CHUNK_BYTES) {
                send(&self.steps, chunk.to_vec()).await?;
            }
            return Ok(());
        };
        let len = kept.size();
        if len > self.kept_bytes_max {
            let mebibytes = self.kept_bytes_max >> 20;
            return exec_err!(
                "the result is longer than {mebibytes} MiB: use INTO 'file', or HELLO LINE"
            );
        }
        if self.connection == Connection::Json && !bytes.is_empty() {
            bytes =
                continue_json(self.rows, &String::from_utf8_lossy(&bytes), len == 0).into_bytes();
        }
        Ok(kept.write_all(&bytes)?)
    }

    /// Ends the result. Returns the number of rows.
    ///
    /// # Errors
    /// As [`add`](Self::add).
    pub async fn finish(mut self) -> Result<usize> {
        let mut bytes = Vec::new();
        if self.count == 0 {
            self.begin(None, &mut bytes)?;
        }
        if self.rows == Rows::Table {
            let rows = if self.count == 1 { "row" } else { "rows" };
            bytes.extend(format!("({} {rows})\n", self.count).into_bytes());
        }
        if self.connection == Connection::Line {
            bytes.push(b'\n');
        }
        self.pass(bytes).await?;
        if let Some(kept) = self.kept.take() {
            self.send_kept(kept).await?;
        }
        Ok(self.count)
    }

    async fn send_kept(&self, mut kept: TemporaryFile) -> Result<()> {
        let len = kept.size();
        let (head, tail) = match (self.connection, self.rows) {
            (_, Rows::Resp) if self.postgres.is_none() => (format!("*{}\r\n", self.count + 1), ""),
            (Connection::Resp2, _) => (format!("${len}\r\n"), "\r\n"),
            (Connection::Resp3, _) => (format!("={}\r\ntxt:", len + 4), "\r\n"),
            (_, Rows::Json) => ("[".to_owned(), "]\n"),
            _ => ("\"".to_owned(), "\"\n"),
        };
        send(&self.steps, head.into_bytes()).await?;
        loop {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES);
            let mut part = (&mut kept).take(CHUNK_BYTES as u64);
            if part.read_to_end(&mut chunk)? == 0 {
                break;
            }
            send(&self.steps, chunk).await?;
        }
        send(&self.steps, tail.as_bytes().to_vec()).await
    }
}

/// Lines of a result as the next part of an array of JSON, or of a string.
fn continue_json(rows: Rows, lines: &str, is_first: bool) -> String {
    if rows == Rows::Json {
        let separator = if is_first { "" } else { "," };
        return format!("{separator}{}", lines.trim_end().replace('\n', ","));
    }
    let quoted = serde_json::Value::from(lines).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

async fn send(steps: &Sender<Step>, bytes: Vec<u8>) -> Result<()> {
    let sent = steps.send(Step::Rows(bytes)).await;
    sent.map_err(|_| exec_datafusion_err!("the client has left"))
}

/// A text of several lines as the reply to a connection.
pub fn text_reply(connection: Connection, text: &str) -> Vec<u8> {
    let text = match connection {
        Connection::Line => format!("\n{}\n\n", text.trim_end()),
        Connection::Json => format!("{}\n", serde_json::Value::from(text)),
        Connection::Resp2 => format!("${}\r\n{text}\r\n", text.len()),
        Connection::Resp3 => format!("={}\r\ntxt:{text}\r\n", text.len() + 4),
    };
    text.into_bytes()
}

/// A number as the reply to a connection.
pub fn count_reply(connection: Connection, count: usize) -> Vec<u8> {
    match connection {
        Connection::Line | Connection::Json => format!("{count}\n").into_bytes(),
        _ => format!(":{count}\r\n").into_bytes(),
    }
}

fn put_bulk(text: &str, out: &mut Vec<u8>) {
    out.extend(format!("${}\r\n{text}\r\n", text.len()).into_bytes());
}

/// A function that returns whether the value in a column and a row is NULL.
pub fn nulls(batch: &RecordBatch) -> impl Fn(usize, usize) -> bool {
    let nulls: Vec<_> = batch.columns().iter().map(Array::logical_nulls).collect();
    move |column, row| {
        nulls[column]
            .as_ref()
            .is_some_and(|nulls| nulls.is_null(row))
    }
}

/// For each column, what converts its values to text.
///
/// # Errors
/// A type has no text.
pub fn formatters(batch: &RecordBatch) -> Result<Vec<ArrayFormatter<'_>>> {
    static OPTIONS: FormatOptions<'static> = FormatOptions::new();
    let columns = batch.columns().iter();
    Ok(columns
        .map(|column| ArrayFormatter::try_new(column, &OPTIONS))
        .collect::<std::result::Result<_, _>>()?)
}

fn write_rows(
    rows: Rows,
    connection: Connection,
    batch: &RecordBatch,
    widths: &[usize],
    out: &mut Vec<u8>,
) -> Result<()> {
    match rows {
        Rows::Csv => CsvWriter::new()
            .with_header(false)
            .build(out)
            .write(batch)?,
        Rows::Spreadsheet => spreadsheet::write_csv(batch, out)?,
        Rows::Json => {
            let mut writer = JsonWriter::new()
                .with_explicit_nulls(true)
                .build::<_, LineDelimited>(out);
            writer.write(batch)?;
            writer.finish()?;
        }
        Rows::Table => {
            let columns = formatters(batch)?;
            for row in 0..batch.num_rows() {
                let cells = columns
                    .iter()
                    .map(|column| cell(&column.value(row).to_string()));
                let right = batch
                    .columns()
                    .iter()
                    .map(|column| column.data_type().is_numeric());
                write_line(cells.zip(right), widths, out);
            }
        }
        Rows::Resp => {
            let (columns, is_null) = (formatters(batch)?, nulls(batch));
            for row in 0..batch.num_rows() {
                out.extend(format!("*{}\r\n", columns.len()).into_bytes());
                for (column, text) in columns.iter().enumerate() {
                    let text = || text.value(row).to_string();
                    let is_resp3 = connection == Connection::Resp3;
                    match batch.column(column).data_type() {
                        _ if is_null(column, row) => {
                            out.extend_from_slice(if is_resp3 { b"_\r\n" } else { b"$-1\r\n" })
                        }
                        // An integer of RESP is signed.
                        DataType::UInt64 if text().parse::<i64>().is_err() => {
                            put_bulk(&text(), out)
                        }
                        kind if kind.is_integer() => {
                            out.extend(format!(":{}\r\n", text()).into_bytes())
                        }
                        kind if kind.is_floating() && is_resp3 => {
                            out.extend(format!(",{}\r\n", text().to_ascii_lowercase()).into_bytes())
                        }
                        DataType::Boolean if is_resp3 => {
                            out.extend_from_slice(if text() == "true" {
                                b"#t\r\n"
                            } else {
                                b"#f\r\n"
                            });
                        }
                        _ => put_bulk(&text(), out),
                    }
                }
            }
        }
    }
    Ok(())
}

/// A value in a table: one line without control characters.
fn cell(text: &str) -> String {
    match text.contains(char::is_control) {
        true => text
            .chars()
            .flat_map(|c| {
                if c.is_control() {
                    c.escape_default().collect()
                } else {
                    vec![c]
                }
            })
            .collect(),
        false => text.to_owned(),
    }
}

/// The widths of the columns of a table: those of the first rows.
fn widths(schema: &SchemaRef, first: Option<&RecordBatch>) -> Result<Vec<usize>> {
    let mut widths: Vec<usize> = schema
        .fields()
        .iter()
        .map(|field| field.name().width().min(WIDTH_MAX))
        .collect();
    if let Some(batch) = first {
        for (width, column) in widths.iter_mut().zip(formatters(batch)?) {
            for row in 0..batch.num_rows() {
                *width = (*width).max(cell(&column.value(row).to_string()).width().min(WIDTH_MAX));
            }
        }
    }
    Ok(widths)
}

fn write_header(names: &[&str], widths: &[usize], out: &mut Vec<u8>) {
    write_line(names.iter().map(|name| (cell(name), false)), widths, out);
    let lines: Vec<String> = widths.iter().map(|&width| "-".repeat(width)).collect();
    out.extend(lines.join("-+-").into_bytes());
    out.push(b'\n');
}

/// Writes cells; those with `true` are aligned to the right.
fn write_line(cells: impl Iterator<Item = (String, bool)>, widths: &[usize], out: &mut Vec<u8>) {
    let padded = cells.zip(widths).map(|((text, is_right), &width)| {
        let padding = " ".repeat(width.saturating_sub(text.width()));
        if is_right {
            padding + &text
        } else {
            text + &padding
        }
    });
    let line = padded.collect::<Vec<_>>().join(" | ");
    let line = line.trim_end();
    // An empty line would end the text.
    out.extend_from_slice(if line.is_empty() {
        b"\"\""
    } else {
        line.as_bytes()
    });
    out.push(b'\n');
}

/// Begins each row of CSV that has only commas with `""`. Otherwise it would be read as a blank row, and skipped.
fn mark_empty_rows(csv: &[u8]) -> Vec<u8> {
    let (mut marked, mut is_in_quotes) = (Vec::with_capacity(csv.len()), false);
    for line in csv.split_inclusive(|it| *it == b'\n') {
        if !is_in_quotes && line.iter().all(|it| b",\r\n".contains(it)) {
            marked.extend_from_slice(b"\"\"");
        }
        is_in_quotes ^= memchr::memchr_iter(b'"', line).count() % 2 == 1;
        marked.extend_from_slice(line);
    }
    marked
}

/// Writes a result to a new file, which appears when it is complete. Its name decides the format.
pub struct FileWriter {
    file: tempfile::NamedTempFile,
    target: std::path::PathBuf,
    format: FileFormat,
    count: usize,
}

enum FileFormat {
    Text(Rows),
    Parquet(Box<ArrowWriter<std::fs::File>>),
    Workbook(Box<Workbook>),
}

impl FileWriter {
    /// Begins a file in `directory`. `rows`: the format that the client has requested.
    ///
    /// # Errors
    /// The name is a path, has no known format, exists, or is protected.
    pub fn new(
        guard: &Guard,
        directory: &Path,
        name: &str,
        rows: Option<Rows>,
        schema: &SchemaRef,
    ) -> Result<FileWriter> {
        if name.contains('/') {
            return exec_err!("INTO '{name}': a name without a directory is expected");
        }
        if !guard.may_create(directory, name) {
            return exec_err!("INTO '{name}': {}; see --sql-output", guard::PROTECTED);
        }
        let target = directory.join(name);
        if target.exists() {
            return exec_err!("{} exists", target.display());
        }
        let mut file = tempfile::Builder::new()
            .prefix(guard::INCOMPLETE_PREFIX)
            .suffix(guard::INCOMPLETE_SUFFIX)
            .tempfile_in(directory)?;
        let format = match name.to_ascii_lowercase().rsplit_once('.') {
            Some((_, "csv")) if rows == Some(Rows::Spreadsheet) => {
                let mut header = Vec::new();
                spreadsheet::write_csv_header(schema, &mut header);
                file.write_all(&header)?;
                FileFormat::Text(Rows::Spreadsheet)
            }
            Some((_, "xlsx")) => {
                FileFormat::Workbook(Box::new(Workbook::new(file.reopen()?, schema)?))
            }
            _ if rows == Some(Rows::Spreadsheet) => {
                return exec_err!(
                    "AS SPREADSHEET INTO '{name}': a name with .csv or .xlsx is expected"
                );
            }
            Some((_, "csv")) => {
                let mut writer = CsvWriter::new().with_header(true).build(&mut file);
                writer.write(&RecordBatch::new_empty(schema.clone()))?;
                FileFormat::Text(Rows::Csv)
            }
            Some((_, "json" | "jsonl" | "ndjson")) => FileFormat::Text(Rows::Json),
            Some((_, "parquet")) => {
                let properties = WriterProperties::builder()
                    .set_compression(Compression::SNAPPY)
                    .set_max_row_group_row_count(Some(ROW_GROUP_ROWS));
                let writer =
                    ArrowWriter::try_new(file.reopen()?, schema.clone(), Some(properties.build()))?;
                FileFormat::Parquet(Box::new(writer))
            }
            _ => {
                return exec_err!(
                    "INTO '{name}': a name with .csv, .json, .parquet or .xlsx is expected"
                );
            }
        };
        Ok(FileWriter {
            file,
            target,
            format,
            count: 0,
        })
    }

    /// Adds rows.
    ///
    /// # Errors
    /// The disk's.
    pub fn add(&mut self, batch: &RecordBatch) -> Result<()> {
        self.count += batch.num_rows();
        match &mut self.format {
            FileFormat::Parquet(writer) => Ok(writer.write(batch)?),
            FileFormat::Workbook(workbook) => workbook.add(batch),
            FileFormat::Text(rows) => {
                let mut bytes = Vec::new();
                write_rows(*rows, Connection::Line, batch, &[], &mut bytes)?;
                if *rows != Rows::Json {
                    bytes = mark_empty_rows(&bytes);
                }
                Ok(self.file.write_all(&bytes)?)
            }
        }
    }

    /// Publishes the file. Returns the number of rows.
    ///
    /// # Errors
    /// The disk's, or the file exists by now.
    pub fn finish(self) -> Result<usize> {
        match self.format {
            FileFormat::Parquet(writer) => drop(writer.close()?),
            FileFormat::Workbook(workbook) => workbook.finish()?,
            FileFormat::Text(_) => {}
        }
        self.file.as_file().sync_all()?;
        let target = self.target.display().to_string();
        let published = self.file.persist_noclobber(&self.target);
        published.map_err(|error| exec_datafusion_err!("{target}: {}", error.error))?;
        Ok(self.count)
    }
}
