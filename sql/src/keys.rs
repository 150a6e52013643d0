//! The keys of the cluster as tables. Each shard is read by the engine beside the node that leads it, unless the
//! replicas [share](crate::shares) the scan.

use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::array::{
    ArrayRef, BinaryArray, Float64Array, Int64Array, RecordBatch, RecordBatchOptions, StringArray,
    TimestampMillisecondArray,
};
use datafusion::arrow::buffer::{Buffer, NullBuffer, OffsetBuffer, ScalarBuffer};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use datafusion::catalog::Session;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue, exec_datafusion_err, internal_err};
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
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use url::Url;

use crate::shards::{Chunk, Local, Scans};
use crate::shares;

/// The names of the tables.
pub const TABLES: [&str; 6] = ["keys", "hashes", "lists", "sets", "sorted_sets", "streams"];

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
    /// All scans of the query.
    scans: Arc<Scans>,
}

impl Keys {
    /// The table with this name: that of a type, or `stream:KEY`. `None`: there is none.
    pub fn new(
        name: &str,
        db: u64,
        readers: &[String],
        homes: &[(Url, Vec<u64>)],
        scans: &Arc<Scans>,
    ) -> Option<Keys> {
        let key = name.strip_prefix("stream:");
        let table = if key.is_some() { "streams" } else { name };
        Some(Keys {
            table: table.to_owned(),
            schema: schema_of(table)?,
            key: key.map(str::to_owned),
            db,
            readers: readers.to_vec(),
            homes: homes.to_vec(),
            scans: Arc::clone(scans),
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
    let prefix = match filter {
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: Operator::Eq,
            right,
        }) if is_key(left) => text(right),
        Expr::Like(like) if !like.negated && !like.case_insensitive && is_key(&like.expr) => {
            let pattern = text(&like.pattern)?;
            let mut letters = pattern.chars();
            let literal = std::iter::from_fn(|| match letters.next()? {
                '%' | '_' => None,
                '\\' => letters.next().filter(|it| matches!(it, '%' | '_')),
                letter => Some(letter),
            });
            Some(literal.collect())
        }
        Expr::ScalarFunction(call)
            if call.name() == "starts_with" && is_key(call.args.first()?) =>
        {
            text(call.args.get(1)?)
        }
        _ => None,
    }?;
    // The node compares bytes: see `to_text`.
    prefix.split('\u{fffd}').next().map(str::to_owned)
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
        projection: Option<&[usize]>,
        filters: &[Expr],
        _: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let prefixes = filters.iter().filter_map(prefix_of).chain(self.key.clone());
        let all = || (0..self.schema.fields().len()).collect();
        let scan = Scan {
            table: self.table.clone(),
            columns: projection.map_or_else(all, <[usize]>::to_vec),
            // Each of them holds for all rows: the longest selects the fewest.
            prefix: prefixes.max_by_key(String::len).unwrap_or_default(),
            key: self.key.clone(),
            db: self.db,
            readers: self.readers.clone(),
            homes: self.homes.clone(),
            partitions: session.config().target_partitions(),
            scans: Arc::clone(&self.scans),
        };
        self.scans.add(scan.part());
        Ok(Arc::new(KeysExec::new(scan)?))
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
    scans: Arc<Scans>,
}

impl Scan {
    /// What distinguishes it from the other scans of its query.
    fn part(&self) -> Json {
        json!({"table": self.table, "columns": self.columns, "prefix": self.prefix, "key": self.key})
    }

    fn to_json(&self) -> Json {
        let homes = self
            .homes
            .iter()
            .map(|(url, shards)| json!([url.as_str(), shards]));
        json!({
            "table": self.table, "columns": self.columns, "prefix": self.prefix, "key": self.key, "db": self.db,
            "readers": self.readers, "homes": homes.collect::<Vec<_>>(), "partitions": self.partitions,
            "scans": self.scans.to_json(),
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
            scans: Scans::of_json(&json["scans"]),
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
            let share = if self.scan.scans.is_shared && homes.iter().all(|it| it.1 == [0]) {
                "a share of "
            } else {
                ""
            };
            write!(f, ", {share}shards {shards:?} beside {host}")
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
        let (queue, mut chunks) = unbounded_channel();
        out.spawn(async move { read(&scan, partition, &local, &queue).await });
        out.spawn(async move {
            while let Some(chunk) = chunks.recv().await {
                let batch = chunk.read(|bytes| decode(bytes, &schema))?;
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
    local: &Local,
    out: &UnboundedSender<Arc<Chunk>>,
) -> Result<()> {
    if scan.scans.is_shared {
        let homes = scan.homes.iter().filter(|_| partition == 0);
        let engines: Vec<_> = homes.map(|(url, _)| url).collect();
        return shares::read(scan.scans.id, &engines, &scan.part(), out).await;
    }
    let shards = scan.homes.iter().flat_map(|(_, shards)| shards);
    for shard in shards.skip(partition).step_by(scan.partitions) {
        let request = json!({"shard": shard, "db": scan.db, "readers": scan.readers});
        scan.scans.read(local, request, &scan.part(), out).await?;
        if out.is_closed() {
            break;
        }
    }
    Ok(())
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

/// A value as text. Each byte that is not UTF-8 becomes `U+FFFD` and its two hexadecimal digits, so that different
/// values stay different.
fn to_text(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(
            chunk
                .invalid()
                .iter()
                .map(|byte| format!("\u{fffd}{byte:02x}")),
        );
    }
    text
}

/// A column of texts.
fn text_column(bytes: &mut &[u8], rows: usize, nulls: Option<NullBuffer>) -> Result<ArrayRef> {
    let (ends, _) = take(bytes, rows * 4)?.as_chunks::<4>();
    let ends = ends.iter().map(|end| i32::from_le_bytes(*end));
    let offsets: Vec<i32> = [0].into_iter().chain(ends).collect();
    let text = take(bytes, offsets.last().copied().unwrap_or_default() as usize)?;
    let offsets = OffsetBuffer::new(ScalarBuffer::from(offsets));
    let column = BinaryArray::try_new(offsets, Buffer::from(text), nulls)?;
    let lossy = |_| column.iter().map(|value| value.map(to_text)).collect();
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
