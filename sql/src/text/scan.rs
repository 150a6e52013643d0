//! The plan node that reads text files.
//!
//! The bytes of all files, one after the other, are divided into equal parts: one for each partition of each task. A
//! line belongs to the part with its first byte, a file that cannot be divided to the part with its middle.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::arrow::ipc::reader::StreamReader;
use datafusion::arrow::ipc::writer::StreamWriter;
use datafusion::catalog::Session;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, Statistics, internal_datafusion_err};
use datafusion::datasource::{TableProvider, TableType};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::statistics::StatisticsArgs;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use datafusion_distributed::{
    DesiredTaskCountEvent, DesiredTaskCountEventResponse, DistributedLeafExec,
    ScaleUpLeafNodeEvent, ScaleUpLeafNodeEventResponse,
};
use futures::StreamExt;
use marline_reader::kind::Kind;
use marline_reader::meaning::Meaning;
use marline_reader::reading::Reading;
use marline_reader::records::Structure;
use marline_reader::survey::DIVIDED_BYTES_MIN;
use serde::{Deserialize, Serialize};

use super::decoder::{Decoder, TextFile};
use crate::files;
use crate::guard::Guard;

/// Bytes of text for each thread that are worth another node.
const TASK_BYTES: u64 = 16 << 20;
/// Bytes of text in a compressed byte, estimated.
const COMPRESSION_RATIO: u64 = 5;

/// A table of text files.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TextTable {
    /// Its format and columns.
    pub decoder: Decoder,
    /// At least one file.
    pub files: Vec<TextFile>,
    /// The estimated length of a row; at least 1.
    pub row_bytes: usize,
    /// The meaning of each column, while the query is planned.
    #[serde(skip)]
    pub meanings: Vec<Meaning>,
}

impl TextTable {
    /// The same table with one column as it is written, and how to convert that. `None`: its type is not detected.
    pub fn with_text_at(&self, at: usize) -> Option<(TextTable, Reading)> {
        self.decoder.is_detected.get(at).filter(|it| **it)?;
        let (mut table, mut fields) = (self.clone(), self.decoder.schema.fields().to_vec());
        let reading = Reading {
            column: fields[at].name().clone(),
            kind: std::mem::replace(&mut table.decoder.kinds[at], Kind::Mixed),
            has_offsets: self.decoder.has_offsets[at],
            default_zone: None,
            options: self.decoder.options.clone(),
            sampled: self.decoder.sampled,
        };
        fields[at] = Arc::new(Field::new(&reading.column, DataType::Utf8, true));
        table.decoder.schema = Arc::new(Schema::new(fields));
        Some((table, reading))
    }

    /// The estimated length of the uncompressed files.
    fn text_bytes(&self) -> u64 {
        let bytes = |text: &TextFile| {
            text.file.bytes
                * if text.is_compressed {
                    COMPRESSION_RATIO
                } else {
                    1
                }
        };
        self.files.iter().map(bytes).sum()
    }

    /// The files and their ranges of bytes that belong to one of `parts` parts.
    fn part(&self, part: usize, parts: usize) -> Vec<(TextFile, Range<u64>)> {
        let total: u64 = self.files.iter().map(|text| text.file.bytes).sum();
        let len = total.div_ceil(parts as u64);
        let own = len * part as u64..len * (part as u64 + 1);
        let (mut pieces, mut start) = (Vec::new(), 0);
        for text in self.files.iter() {
            let end = start + text.file.bytes;
            // The titles and the header belong to the first part. A byte order mark may precede them.
            let head = match &text.layout.structure {
                Structure::Csv(table) => table.skipped_bytes + 3,
                _ => 0,
            };
            let offset = |at: u64| {
                Some(at.clamp(start, end) - start)
                    .filter(|it| *it > head)
                    .unwrap_or(0)
            };
            let range = match text.is_divisible {
                true => offset(own.start)..offset(own.end),
                false if own.contains(&start.midpoint(end)) => 0..text.file.bytes,
                false => 0..0,
            };
            if !range.is_empty() {
                pieces.push((text.clone(), range));
            }
            start = end;
        }
        pieces
    }
}

#[async_trait]
impl TableProvider for TextTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.decoder.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&[usize]>,
        _: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let mut table = self.clone();
        let all = || (0..self.decoder.schema.fields().len()).collect();
        table.decoder.columns = projection.map_or_else(all, <[usize]>::to_vec);
        let partitions = match self.text_bytes() < DIVIDED_BYTES_MIN {
            true => 1,
            false => session.config().target_partitions(),
        };
        TextExec::plan(table, 0..partitions, partitions)
    }
}

/// Reads some parts of a table, each as a partition.
#[derive(Debug)]
pub struct TextExec {
    table: TextTable,
    own: Range<usize>,
    /// The number of parts of all tasks together.
    parts: usize,
    properties: Arc<PlanProperties>,
}

impl TextExec {
    fn plan(table: TextTable, own: Range<usize>, parts: usize) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = table.decoder.schema.project(&table.decoder.columns)?;
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::new(schema)),
            Partitioning::UnknownPartitioning(own.len()),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let properties = Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative));
        Ok(Arc::new(TextExec {
            table,
            own,
            parts,
            properties,
        }))
    }

    /// Appends the plan node for another engine: a line of JSON, then the schema in Arrow's format.
    ///
    /// # Errors
    /// Arrow cannot encode the schema.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        let fields = serde_json::to_vec(&(&self.table, &self.own, self.parts));
        out.extend(fields.map_err(|cause| internal_datafusion_err!("{cause}"))?);
        out.push(b'\n');
        Ok(StreamWriter::try_new(out, &self.table.decoder.schema)?.finish()?)
    }

    /// The plan node that [`encode`](Self::encode) has written.
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Arc<dyn ExecutionPlan>> {
        let malformed = || internal_datafusion_err!("a malformed scan of files");
        let (line, schema) =
            bytes.split_at(memchr::memchr(b'\n', bytes).ok_or_else(malformed)? + 1);
        let (mut table, own, parts): (TextTable, _, _) =
            serde_json::from_slice(line).map_err(|_| malformed())?;
        table.decoder.schema = StreamReader::try_new(schema, None)?.schema();
        TextExec::plan(table, own, parts)
    }
}

impl DisplayAs for TextExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (files, schema) = (&self.table.files, self.schema());
        write!(f, "TextExec: {}", files[0].file.path.display())?;
        if files.len() > 1 {
            write!(f, " and {} more", files.len() - 1)?;
        }
        let columns: Vec<_> = schema
            .fields()
            .iter()
            .map(|field| field.name().as_str())
            .collect();
        let (first, last) = (self.own.start + 1, self.own.end);
        write!(
            f,
            ", parts {first} to {last} of {}, columns [{}]",
            self.parts,
            columns.join(", ")
        )
    }
}

impl ExecutionPlan for TextExec {
    fn name(&self) -> &str {
        "TextExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    /// With this estimate, a join keeps its smaller side in memory.
    fn statistics_from_inputs(
        &self,
        _: &[Arc<Statistics>],
        args: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        let parts = args.partition().map_or(self.own.len(), |_| 1);
        let rows = self.table.text_bytes() as usize / self.table.row_bytes * parts / self.parts;
        Ok(Arc::new(
            Statistics::new_unknown(&self.schema()).with_num_rows(Precision::Inexact(rows + 1)),
        ))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let decoder = Arc::new(self.table.decoder.clone());
        let rows = context.session_config().batch_size();
        let pieces = self.table.part(self.own.start + partition, self.parts);
        let batches = pieces
            .into_iter()
            .flat_map(move |(text, range)| Arc::clone(&decoder).read(text, range, rows));
        // Other queries, and the cancellation of this one, get their turn after each batch.
        let batches = futures::stream::iter(batches).then(|batch| async {
            tokio::task::yield_now().await;
            batch
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            batches,
        )))
    }
}

/// The number of nodes that a scan is worth.
pub fn desired_tasks(
    event: DesiredTaskCountEvent,
) -> Option<Result<DesiredTaskCountEventResponse>> {
    let scan = event.plan.downcast_ref::<TextExec>()?;
    let tasks = scan.table.text_bytes() / (TASK_BYTES * scan.parts as u64) + 1;
    Some(Ok(DesiredTaskCountEventResponse::desired(tasks as usize)))
}

/// Gives each task its parts.
pub fn split(event: ScaleUpLeafNodeEvent) -> Option<Result<ScaleUpLeafNodeEventResponse>> {
    let TextExec { table, parts, .. } = event.plan.downcast_ref()?;
    let task = |task| {
        TextExec::plan(
            table.clone(),
            task * parts..(task + 1) * parts,
            event.task_count * parts,
        )
    };
    let tasks: Result<Vec<_>> = (0..event.task_count).map(task).collect();
    let leaf = tasks.and_then(|tasks| DistributedLeafExec::try_new(Arc::clone(event.plan), tasks));
    Some(leaf.map(|leaf| ScaleUpLeafNodeEventResponse::new(Arc::new(leaf))))
}

/// If `plan` reads text files, checks that this node has them and may read them.
///
/// # Errors
/// One is missing, differs from the file for which the query was planned, or may not be read here.
pub fn check_files(guard: &Guard, plan: &Arc<dyn ExecutionPlan>) -> Result<()> {
    let scan = plan.downcast_ref::<TextExec>();
    for TextFile { file, .. } in scan.into_iter().flat_map(|scan| scan.table.files.iter()) {
        let opened = guard.open(&file.path).map_err(std::io::Error::from);
        opened.map_err(|cause| files::error(&file.path, cause))?;
        file.check()?;
    }
    Ok(())
}
