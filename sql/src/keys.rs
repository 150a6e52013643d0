//! The keys of the cluster as tables. Each shard is read by the engine beside the node that leads it.
//!
//! ```text
//!   node ─▶ snapshot of a shard ─▶ columns ─▶ queue, in memory or on disk ─▶ record batches ─▶ query
//! ```
//!
//! The node takes no other snapshot of the shard meanwhile. So a scan never waits for the query: the queue has no limit.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use datafusion::arrow::array::{
    ArrayRef, BinaryArray, Float64Array, Int64Array, RecordBatch, RecordBatchOptions, StringArray,
    TimestampMillisecondArray,
};
use datafusion::arrow::buffer::{Buffer, NullBuffer, OffsetBuffer, ScalarBuffer};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use datafusion::catalog::Session;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue, exec_datafusion_err, exec_err, internal_err};
use datafusion::datasource::{TableProvider, TableType};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, TableProviderFilterPushDown};
use datafusion::physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchReceiverStreamBuilder;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use datafusion_distributed::{
    DesiredTaskCountEvent, DesiredTaskCountEventResponse, DistributedGetterExt,
    DistributedLeafExec, RouteTasksEvent, RouteTasksEventResponse, ScaleUpLeafNodeEvent,
    ScaleUpLeafNodeEventResponse,
};
use serde_json::{Value as Json, json};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use url::Url;

use crate::node::Connection;

/// Columns in memory that wait for the query, in bytes; more are written to disk.
const QUEUE_BYTES: usize = 32 << 20;
/// Time between two attempts to read a shard that has no leader or is being saved.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Attempts until the query is planned again, for another leader: a second.
const LEADER_ATTEMPTS: usize = 20;

/// The socket of the node beside this process, and a directory for files.
#[derive(Debug, Clone)]
pub struct Local(pub PathBuf, pub PathBuf);

/// The columns of a table; `None`: there is no such table. `ttl` is in seconds.
fn schema_of(table: &str) -> Option<SchemaRef> {
    let text = |name: &str| Field::new(name, DataType::Utf8, true);
    let integer = |name: &str| Field::new(name, DataType::Int64, true);
    let time = Field::new(
        "time",
        DataType::Timestamp(TimeUnit::Millisecond, None),
        true,
    );
    let fields = match table {
        "keys" => vec![text("key"), text("type"), text("value"), integer("ttl")],
        "hashes" => vec![text("key"), text("field"), text("value"), integer("ttl")],
        "lists" => vec![text("key"), integer("position"), text("value")],
        "sets" => vec![text("key"), text("member")],
        "sorted_sets" => vec![
            text("key"),
            text("member"),
            Field::new("score", DataType::Float64, true),
        ],
        "streams" => vec![text("key"), text("id"), time, text("value")],
        _ => return None,
    };
    Some(Arc::new(Schema::new(fields)))
}

/// A table of keys.
#[derive(Debug, Clone)]
pub struct Keys {
    /// The name that the node knows.
    table: String,
    schema: SchemaRef,
    /// The only key with rows; `None`: all.
    key: Option<String>,
    db: u64,
    /// Rules of the users who must be allowed to read a key.
    readers: Vec<String>,
    /// The engines, and the shards that their nodes lead.
    homes: Vec<(Url, Vec<u64>)>,
}

impl Keys {
    /// The table with this name: that of a type, or `stream:KEY`. `None`: there is none.
    pub fn new(name: &str, db: u64, readers: &[String], homes: &[(Url, Vec<u64>)]) -> Option<Keys> {
        let key = name.strip_prefix("stream:");
        let table = if key.is_some() { "streams" } else { name };
        Some(Keys {
            table: table.to_owned(),
            schema: schema_of(table)?,
            key: key.map(str::to_owned),
            db,
            readers: readers.to_vec(),
            homes: homes.to_vec(),
        })
    }
}

/// The prefix that a filter demands of all keys.
fn prefix_of(filter: &Expr) -> Option<String> {
    let is_key = |expr: &Expr| matches!(expr, Expr::Column(column) if column.name == "key");
    let text = |expr: &Expr| match expr {
        Expr::Literal(ScalarValue::Utf8(Some(text)) | ScalarValue::Utf8View(Some(text)), _) => {
            Some(text.clone())
        }
        _ => None,
    };
    match filter {
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Eq,
            right,
        }) if is_key(left) => text(right),
        Expr::Like(like) if !like.negated && !like.case_insensitive && is_key(&like.expr) => {
            let pattern = text(&like.pattern)?;
            let end = pattern.find(['%', '_', '\\']).unwrap_or(pattern.len());
            Some(pattern[..end].to_owned())
        }
        Expr::ScalarFunction(call)
            if call.name() == "starts_with" && is_key(call.args.first()?) =>
        {
            text(call.args.get(1)?)
        }
        _ => None,
    }
}

/// Whether a scan of keys makes use of a filter.
pub fn pushdown(filter: &Expr) -> TableProviderFilterPushDown {
    match prefix_of(filter) {
        Some(_) => TableProviderFilterPushDown::Inexact,
        None => TableProviderFilterPushDown::Unsupported,
    }
}

#[async_trait]
impl TableProvider for Keys {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(filters.iter().copied().map(pushdown).collect())
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let prefixes = filters.iter().filter_map(prefix_of).chain(self.key.clone());
        let all = || (0..self.schema.fields().len()).collect();
        Ok(Arc::new(KeysExec::new(Scan {
            table: self.table.clone(),
            columns: projection.cloned().unwrap_or_else(all),
            // Each of them holds for all rows: the longest selects the fewest.
            prefix: prefixes.max_by_key(String::len).unwrap_or_default(),
            key: self.key.clone(),
            db: self.db,
            readers: self.readers.clone(),
            homes: self.homes.clone(),
            partitions: session.config().target_partitions(),
        })?))
    }
}

/// What is read where.
#[derive(Debug, Clone)]
struct Scan {
    table: String,
    columns: Vec<usize>,
    prefix: String,
    key: Option<String>,
    db: u64,
    readers: Vec<String>,
    homes: Vec<(Url, Vec<u64>)>,
    /// Parts that are read at the same time.
    partitions: usize,
}

impl Scan {
    fn to_json(&self) -> Json {
        let homes = self
            .homes
            .iter()
            .map(|(url, shards)| json!([url.as_str(), shards]));
        json!({
            "table": self.table, "columns": self.columns, "prefix": self.prefix, "key": self.key, "db": self.db,
            "readers": self.readers, "homes": homes.collect::<Vec<_>>(), "partitions": self.partitions,
        })
    }

    fn of_json(json: &Json) -> Option<Scan> {
        let text = |value: &Json| value.as_str().map(str::to_owned);
        let numbers = |value: &Json| {
            value
                .as_array()?
                .iter()
                .map(Json::as_u64)
                .collect::<Option<Vec<u64>>>()
        };
        let home = |home: &Json| Some((Url::parse(home[0].as_str()?).ok()?, numbers(&home[1])?));
        Some(Scan {
            table: text(&json["table"])?,
            columns: numbers(&json["columns"])?
                .into_iter()
                .map(|column| column as usize)
                .collect(),
            prefix: text(&json["prefix"])?,
            key: text(&json["key"]),
            db: json["db"].as_u64()?,
            readers: json["readers"]
                .as_array()?
                .iter()
                .map(text)
                .collect::<Option<_>>()?,
            homes: json["homes"]
                .as_array()?
                .iter()
                .map(home)
                .collect::<Option<_>>()?,
            partitions: json["partitions"].as_u64()? as usize,
        })
    }
}

/// Reads keys. Each task reads the shards of one home.
#[derive(Debug, Clone)]
pub struct KeysExec {
    scan: Scan,
    properties: Arc<PlanProperties>,
}

impl KeysExec {
    fn new(scan: Scan) -> Result<KeysExec> {
        let Some(schema) = schema_of(&scan.table) else {
            return internal_err!("no table {}", scan.table);
        };
        let properties = PlanProperties::new(
            EquivalenceProperties::new(Arc::new(schema.project(&scan.columns)?)),
            Partitioning::UnknownPartitioning(scan.partitions),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Ok(KeysExec {
            scan,
            properties: Arc::new(properties),
        })
    }

    /// One task for each node that leads a shard. At least two: a single one would run where the query was received.
    fn tasks(&self) -> usize {
        self.scan.homes.len().max(2)
    }

    /// Appends the plan node for another engine.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.scan.to_json().to_string().into_bytes());
    }

    /// The plan node that [`encode`](Self::encode) has written.
    ///
    /// # Errors
    /// The bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Result<Arc<dyn ExecutionPlan>> {
        let json = serde_json::from_slice(bytes).ok();
        match json.as_ref().and_then(Scan::of_json) {
            Some(scan) => Ok(Arc::new(KeysExec::new(scan)?)),
            None => internal_err!("a malformed scan of keys"),
        }
    }
}

impl DisplayAs for KeysExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Scan {
            table,
            prefix,
            homes,
            ..
        } = &self.scan;
        write!(f, "KeysExec: {table}, prefix '{prefix}'")?;
        homes.iter().try_for_each(|(url, shards)| {
            let host = url.authority();
            write!(f, ", shards {shards:?} beside {host}")
        })
    }
}

impl ExecutionPlan for KeysExec {
    fn name(&self) -> &str {
        "KeysExec"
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

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let Some(local) = context.session_config().get_extension::<Local>() else {
            return internal_err!("the session has no node");
        };
        let (scan, schema) = (self.scan.clone(), self.schema());
        let mut out = RecordBatchReceiverStreamBuilder::new(self.schema(), 2);
        let rows = out.tx();
        let (queue, mut columns) = queue(local.1.clone());
        out.spawn(async move { read(&scan, partition, &local.0, queue).await });
        out.spawn(async move {
            while let Some(bytes) = columns.next().await? {
                let batch = decode(&bytes, &schema)?;
                if batch.num_rows() > 0 && rows.send(Ok(batch)).await.is_err() {
                    break;
                }
            }
            Ok(())
        });
        Ok(out.build())
    }
}

/// Reads the shards of one part of a scan from the node beside this process.
async fn read(
    scan: &Scan,
    partition: usize,
    socket: &std::path::Path,
    mut queue: QueueWriter,
) -> Result<()> {
    let mut node = Connection::open(socket).await?;
    let shards = scan.homes.iter().flat_map(|(_, shards)| shards);
    for &shard in shards.skip(partition).step_by(scan.partitions) {
        let mut request = scan.to_json();
        request["shard"] = shard.into();
        let request = request.to_string();
        let mut attempts = 0;
        loop {
            let reply = node
                .call(&[b"REPL", b"SQL", b"SCAN", request.as_bytes()])
                .await?;
            match reply {
                Ok(_) => break,
                // The shard is being saved: that takes as long as it takes.
                Err(text) if text.starts_with("TRYAGAIN a snapshot") => {}
                Err(text) if text.starts_with("TRYAGAIN") && attempts < LEADER_ATTEMPTS => {
                    attempts += 1
                }
                Err(text) => return exec_err!("shard {shard}: {text}"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        loop {
            let columns = node.call(&[b"REPL", b"SQL", b"FETCH"]).await?;
            let columns = columns.map_err(|text| exec_datafusion_err!("shard {shard}: {text}"))?;
            if columns.is_empty() {
                break;
            }
            if queue.push(columns)?.is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// A part of the queue.
enum Part {
    Memory(Vec<u8>),
    Disk(Arc<File>, u64, usize),
}

struct QueueWriter {
    parts: UnboundedSender<Part>,
    in_memory: Arc<AtomicUsize>,
    file: Option<Arc<File>>,
    directory: PathBuf,
}

struct QueueReader {
    parts: UnboundedReceiver<Part>,
    in_memory: Arc<AtomicUsize>,
}

/// A queue whose writer never waits.
fn queue(directory: PathBuf) -> (QueueWriter, QueueReader) {
    let (sender, receiver) = unbounded_channel();
    let in_memory = Arc::new(AtomicUsize::new(0));
    let writer = QueueWriter {
        parts: sender,
        in_memory: Arc::clone(&in_memory),
        file: None,
        directory,
    };
    (
        writer,
        QueueReader {
            parts: receiver,
            in_memory,
        },
    )
}

impl QueueWriter {
    /// Appends a part. Breaks if the reader is gone.
    fn push(&mut self, bytes: Vec<u8>) -> io::Result<ControlFlow<()>> {
        let part = if self.in_memory.load(Ordering::Relaxed) < QUEUE_BYTES {
            self.in_memory.fetch_add(bytes.len(), Ordering::Relaxed);
            Part::Memory(bytes)
        } else {
            let file = match &self.file {
                Some(file) => file,
                None => self
                    .file
                    .insert(Arc::new(tempfile::tempfile_in(&self.directory)?)),
            };
            let mut writer = &**file;
            let at = writer.stream_position()?;
            writer.write_all(&bytes)?;
            Part::Disk(Arc::clone(file), at, bytes.len())
        };
        Ok(match self.parts.send(part) {
            Ok(()) => ControlFlow::Continue(()),
            Err(_) => ControlFlow::Break(()),
        })
    }
}

impl QueueReader {
    async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        Ok(match self.parts.recv().await {
            None => None,
            Some(Part::Memory(bytes)) => {
                self.in_memory.fetch_sub(bytes.len(), Ordering::Relaxed);
                Some(bytes)
            }
            Some(Part::Disk(file, at, len)) => {
                let mut bytes = vec![0; len];
                file.read_exact_at(&mut bytes, at)?;
                Some(bytes)
            }
        })
    }
}

/// Takes the next `len` bytes.
fn take<'b>(bytes: &mut &'b [u8], len: usize) -> Result<&'b [u8]> {
    let (taken, rest) = bytes
        .split_at_checked(len)
        .ok_or_else(|| exec_datafusion_err!("columns are cut off"))?;
    *bytes = rest;
    Ok(taken)
}

/// The record batch of columns as the node sends them: see `src/store/columns.rs` there.
fn decode(mut bytes: &[u8], schema: &SchemaRef) -> Result<RecordBatch> {
    let bytes = &mut bytes;
    let rows = u32::from_le_bytes(take(bytes, 4)?.try_into().unwrap_or_default()) as usize;
    let columns = schema.fields().iter().map(|field| {
        take(bytes, 1)?;
        let nulls = NullBuffer::from_iter(take(bytes, rows)?.iter().map(|&is_null| is_null == 0));
        let nulls = Some(nulls).filter(|nulls| nulls.null_count() > 0);
        Ok(match field.data_type() {
            DataType::Utf8 => text_column(bytes, rows, nulls)?,
            kind => {
                let (values, _) = take(bytes, rows * 8)?.as_chunks::<8>();
                let integers = || {
                    ScalarBuffer::from_iter(values.iter().map(|value| i64::from_le_bytes(*value)))
                };
                match kind {
                    DataType::Int64 => Arc::new(Int64Array::new(integers(), nulls)) as ArrayRef,
                    DataType::Float64 => {
                        let values = values.iter().map(|value| f64::from_le_bytes(*value));
                        Arc::new(Float64Array::new(ScalarBuffer::from_iter(values), nulls))
                    }
                    _ => Arc::new(TimestampMillisecondArray::new(integers(), nulls)),
                }
            }
        })
    });
    let columns: Vec<ArrayRef> = columns.collect::<Result<_>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(RecordBatch::try_new_with_options(
        Arc::clone(schema),
        columns,
        &options,
    )?)
}

/// A column of texts. Bytes that are not UTF-8 become `U+FFFD`.
fn text_column(bytes: &mut &[u8], rows: usize, nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    let (ends, _) = take(bytes, rows * 4)?.as_chunks::<4>();
    let ends = ends.iter().map(|end| i32::from_le_bytes(*end));
    let offsets: Vec<i32> = [0].into_iter().chain(ends).collect();
    let text = take(bytes, offsets.last().copied().unwrap_or_default() as usize)?;
    let offsets = OffsetBuffer::new(ScalarBuffer::from(offsets));
    let column = BinaryArray::try_new(offsets, Buffer::from(text), nulls)?;
    let lossy = |_| {
        column
            .iter()
            .map(|value| value.map(String::from_utf8_lossy))
            .collect()
    };
    Ok(Arc::new(
        StringArray::try_from_binary(column.clone()).unwrap_or_else(lossy),
    ))
}

/// The number of tasks of a scan.
pub fn desired_tasks(
    event: DesiredTaskCountEvent,
) -> Option<Result<DesiredTaskCountEventResponse>> {
    let keys = event.plan.downcast_ref::<KeysExec>()?;
    Some(Ok(DesiredTaskCountEventResponse::desired(keys.tasks())))
}

/// Gives each task the shards of one home. There may be more tasks: the others read nothing.
pub fn split(event: ScaleUpLeafNodeEvent) -> Option<Result<ScaleUpLeafNodeEventResponse>> {
    let keys = event.plan.downcast_ref::<KeysExec>()?;
    let split = || {
        if event.task_count < keys.tasks() {
            return internal_err!("the plan has too few tasks to read keys beside their leaders");
        }
        let mut homes = keys.scan.homes.iter();
        let tasks = (0..event.task_count).map(|_| {
            let homes = homes.next().cloned().into_iter().collect();
            let scan = Scan {
                homes,
                ..keys.scan.clone()
            };
            Ok(Arc::new(KeysExec::new(scan)?) as Arc<dyn ExecutionPlan>)
        });
        let tasks: Vec<_> = tasks.collect::<Result<_>>()?;
        let leaf = DistributedLeafExec::try_new(Arc::clone(event.plan), tasks)?;
        Ok(ScaleUpLeafNodeEventResponse::new(Arc::new(leaf)))
    };
    Some(split())
}

/// Runs each task beside the node that leads its shards.
pub fn route(event: RouteTasksEvent) -> Option<Result<RouteTasksEventResponse>> {
    let members = event
        .task_ctx
        .session_config()
        .get_distributed_worker_resolver();
    let members = match members.and_then(|members| members.get_urls()) {
        Ok(members) => members,
        Err(error) => return Some(Err(error)),
    };
    let mut urls = None;
    let found = event.plan.apply(|plan| {
        let leaf = plan.downcast_ref::<DistributedLeafExec>();
        let leaf = leaf.filter(|leaf| leaf.original().downcast_ref::<KeysExec>().is_some());
        let Some(leaf) = leaf else {
            return Ok(TreeNodeRecursion::Continue);
        };
        let home = |(task, variant): (usize, &Arc<dyn ExecutionPlan>)| {
            let keys = variant.downcast_ref::<KeysExec>();
            let home = keys
                .and_then(|keys| keys.scan.homes.first())
                .map(|(url, _)| url.clone());
            home.unwrap_or_else(|| members[task % members.len()].clone())
        };
        urls = Some(leaf.variants().iter().enumerate().map(home).collect());
        Ok(TreeNodeRecursion::Stop)
    });
    match found {
        Err(error) => Some(Err(error)),
        Ok(_) => urls.map(|urls| Ok(RouteTasksEventResponse::new(urls))),
    }
}
