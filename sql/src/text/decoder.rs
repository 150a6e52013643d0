//! From the rows of a file to record batches.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::{DataFusionError, Result, ScalarValue};
use marline_reader::kind::Kind;
use marline_reader::options::Options;
use marline_reader::records::{Layout, Malformed, Problem, Record, Records};
use serde::{Deserialize, Serialize};

use super::column::{Column, NewKeys, Object};
use super::stored;
use crate::files::{self, InputFile};
use crate::misfit::{self, Tables};

/// Bytes of text in a record batch, approximately.
const BATCH_BYTES: usize = 2 << 20;
/// Values in a record batch, approximately. Sparse objects have many more than their text suggests.
const BATCH_VALUES: usize = 1 << 20;

const TOTALS: &str = "the last row has totals, which would count twice: use the option totals='skip' or \
    totals='keep' of read_csv";

/// A file of a table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TextFile {
    pub file: InputFile,
    pub layout: Layout,
    pub is_compressed: bool,
    /// Whether it can be read from any line on.
    pub is_divisible: bool,
    /// For each column with a kind, its cell in a row of CSV.
    pub cells: Vec<Option<usize>>,
    /// The values of the remaining columns, which follow from its path.
    pub constants: Vec<Option<String>>,
}

/// How the rows of a table are decoded.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Decoder {
    pub options: Options,
    /// All columns.
    #[serde(skip, default = "no_columns")]
    pub schema: SchemaRef,
    /// The kinds of the columns that are in the files. They precede the others.
    pub kinds: Vec<Kind>,
    /// For each kind, whether it follows from the values instead of a declaration.
    pub is_detected: Vec<bool>,
    /// For each kind, whether an examined time has an offset.
    #[serde(default)]
    pub has_offsets: Vec<bool>,
    /// Indices of the columns that the query needs.
    pub columns: Vec<usize>,
    /// Whether each value of JSON is the only column, instead of an object with the columns.
    pub is_whole: bool,
    /// For the keys of a row of JSON, and for those of the objects in it.
    pub new_keys: (NewKeys, NewKeys),
    /// This table if its kinds follow from a sample; otherwise none.
    pub sampled: Tables,
}

fn no_columns() -> SchemaRef {
    Arc::new(Schema::empty())
}

impl Decoder {
    /// Whether the whole file could yield other kinds for the columns that the query needs.
    fn may_widen(&self) -> bool {
        let is_declared = |at: &usize| self.is_detected.get(*at) == Some(&false);
        self.sampled != 0 && (self.columns.is_empty() || !self.columns.iter().all(is_declared))
    }

    /// Empty builders for the columns that the query needs.
    fn builders(&self) -> Object {
        let fields = self.schema.fields().iter().zip(&self.kinds).enumerate();
        let columns = fields.map(|(at, (field, kind))| {
            let column = || {
                let mut column =
                    Column::new(field.name(), kind, field.data_type(), self.new_keys.1);
                column.rejects_offsets = self.sampled != 0
                    && self.is_detected[at]
                    && self.has_offsets.get(at) == Some(&false);
                column
            };
            (field.name(), self.columns.contains(&at).then(column))
        });
        Object::new(columns, self.new_keys.0)
    }

    fn push(&self, builders: &mut Object, file: &TextFile, record: &Record) -> Result<(), Problem> {
        let options = &self.options;
        let only = builders.columns.first_mut().and_then(Option::as_mut);
        match record {
            Record::Cells(text, cells) => {
                for &at in &self.columns {
                    let Some(Some(column)) = builders.columns.get_mut(at) else {
                        continue;
                    };
                    match file.cells[at].and_then(|cell| cells.get(cell)) {
                        Some(cell) if !cell.is_empty() => {
                            column.push_text(options, &text[cell.clone()])?
                        }
                        _ => column.push_null(),
                    }
                }
            }
            Record::Json(text) if self.is_whole => {
                marline_reader::json::validate(text)?;
                only.map_or(Ok(()), |it| it.push_json(options, text))?;
            }
            Record::Json("null") => builders.push_null(),
            Record::Json(text) if text.starts_with('{') => builders.push(options, text)?,
            Record::Json(_) => return Err(Problem::Misfit("the row is not an object".to_owned())),
            Record::Line(text) => only.map_or(Ok(()), |it| it.push_text(options, text))?,
        }
        Ok(())
    }

    fn finish(&self, mut builders: Object, file: &TextFile, rows: usize) -> Result<RecordBatch> {
        let array = |&at: &usize| match builders.columns.get_mut(at) {
            Some(column) => Ok(column.as_mut().expect("the query needs it").finish()?),
            None => {
                let value = ScalarValue::Utf8(file.constants[at - self.kinds.len()].clone());
                value
                    .cast_to(self.schema.field(at).data_type())?
                    .to_array_of_size(rows)
            }
        };
        let arrays = self.columns.iter().map(array).collect::<Result<_>>()?;
        let schema = Arc::new(self.schema.project(&self.columns)?);
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        Ok(RecordBatch::try_new_with_options(schema, arrays, &options)?)
    }

    /// The next batch of up to `rows_max` rows; `None` at the end.
    fn next_batch(
        &self,
        file: &TextFile,
        records: &mut Records,
        rows_max: usize,
    ) -> Result<Option<RecordBatch>> {
        let fail = |cause: &dyn std::fmt::Display| files::error(&file.file.path, cause);
        let (mut builders, mut rows, mut bytes) = (self.builders(), 0, 0);
        // A row that fails leaves its first values in the builders.
        let mut trial = self.options.ignores_errors.then(|| self.builders());
        let is_refused = |records: &Records| {
            records
                .totals()
                .is_some_and(|label| !self.options.labels.iter().any(|it| it.matches(label)))
        };
        while !is_refused(records) && rows < rows_max && (bytes < BATCH_BYTES || rows == 0) {
            let Some(len) = records
                .advance(&self.options)
                .map_err(|cause| fail(&cause))?
            else {
                break;
            };
            if is_refused(records) {
                break;
            }
            bytes += len;
            let push = |builders| self.push(builders, file, &records.current(&self.options)?);
            let problem = trial.as_mut().and_then(|trial| push(trial).err());
            if problem.is_some_and(|it| it.is_ignored(&self.options)) {
                trial = Some(self.builders());
                continue;
            }
            match push(&mut builders) {
                Ok(()) => rows += 1,
                Err(Problem::Misfit(reason)) if self.may_widen() => {
                    return Err(fail(&misfit::text(self.sampled, &reason)));
                }
                Err(problem) => {
                    let reason = problem.into_reason();
                    let found = tokio::task::block_in_place(|| self.check_rows(file));
                    return Err(found
                        .err()
                        .map_or_else(|| fail(&reason), |cause| fail(&cause)));
                }
            }
        }
        // The rows above the totals come first: they may be all that the query needs.
        if rows == 0 && is_refused(records) {
            return Err(fail(&TOTALS));
        }
        let batch = (rows > 0).then(|| self.finish(builders, file, rows));
        batch
            .transpose()
            .map_err(|cause| fail(&cause.strip_backtrace()))
    }

    /// Counts the malformed rows of a file and finds their lines, which the reader of a part does not know.
    fn check_rows(&self, file: &TextFile) -> io::Result<()> {
        let mut records =
            Records::open(&stored::open(&file.file)?, &file.layout, 0..file.file.bytes)?;
        let (mut builders, mut malformed, mut bytes) = (self.builders(), Malformed::default(), 0);
        while let Some(len) = records.advance(&self.options)? {
            bytes += len + self.kinds.len();
            if bytes > BATCH_BYTES {
                (builders, bytes) = (self.builders(), 0);
            }
            match records
                .current(&self.options)
                .and_then(|record| self.push(&mut builders, file, &record))
            {
                Err(Problem::Misfit(_)) if self.may_widen() => {}
                Err(problem) if problem.is_ignored(&self.options) => {}
                Err(problem) => {
                    if !malformed.add(records.line(), problem) {
                        break;
                    }
                }
                Ok(()) => {}
            }
        }
        malformed.check()
    }

    /// The rows that begin in a range of a file, in batches of up to `rows`. An error is the last item.
    pub fn read(
        self: Arc<Self>,
        file: TextFile,
        range: Range<u64>,
        rows: usize,
    ) -> impl Iterator<Item = Result<RecordBatch>> {
        let kinds = self.columns.iter().filter_map(|at| self.kinds.get(*at));
        let rows = (BATCH_VALUES / kinds.map(Kind::size).sum::<usize>().max(1)).clamp(1, rows);
        let opened =
            stored::open(&file.file).and_then(|it| Records::open(&it, &file.layout, range));
        let mut records = Some(opened.map_err(|cause| files::error(&file.file.path, cause)));
        std::iter::from_fn(move || {
            let error: Option<DataFusionError> = match records.take()? {
                Err(error) => Some(error),
                Ok(mut open) => match self.next_batch(&file, &mut open, rows) {
                    Ok(Some(batch)) => {
                        records = Some(Ok(open));
                        return Some(Ok(batch));
                    }
                    // If the file has changed, that is the cause.
                    end => file.file.check().err().or(end.err()),
                },
            };
            error.map(Err)
        })
    }
}
