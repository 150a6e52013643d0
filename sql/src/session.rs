//! DataFusion, set up for one attempt to run a query.

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{DataFusionError, Result, exec_err};
use datafusion::config::ConfigOptions;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::prelude::{DataFrame, SessionConfig, SessionContext};
use datafusion_distributed::{DistributedExt, SessionStateBuilderExt};
use serde_json::json;
use url::Url;

use crate::cluster::Cluster;
use crate::cut;
use crate::dialects::Dialect;
use crate::engine::Engine;
use crate::functions::{self, casts};
use crate::gathered::Gathered;
use crate::keys::{self, Keys};
use crate::misfit::{self, Tables};
use crate::request::Request;
use crate::rules::recursion::Widener;
use crate::shards::{Local, Scans};
use crate::shares;
use crate::text::scan;
use crate::typing::place::Typing;
use crate::undivided;
use crate::workers::{self, Codec, Members};

/// Bytes of Parquet for each thread that are worth another node: less is read sooner than the parts are combined.
const PARQUET_TASK_BYTES: usize = 128 << 20;
/// Bytes from another engine that may wait for the query.
const RECEIVED_BYTES_MAX: usize = 4 << 20;
/// Rows in a batch if memory is short: a merge holds a batch of each sorted file.
const SORTED_BATCH_ROWS: usize = 1024;
/// Bytes that each sort reserves for that merge.
const MERGE_BYTES: usize = 1 << 20;

/// A join builds one table for all threads if that takes less than the memory divided by this and by their number.
/// The other side then need not be partitioned.
const SHARED_TABLE_DIVISOR: usize = 8;
/// The limit with much memory: one thread builds that table, and each node gets a copy.
const SHARED_TABLE_BYTES_MAX: usize = 64 << 20;

/// The share of a range that integer keys must fill for a join to look them up in an array: up to 200 bytes for a row.
const ARRAY_DENSITY_MIN: f64 = 0.02;

/// How a query is planned. The default is the fastest way; the others work where it fails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Strategy {
    /// Whether this engine computes alone. The others only read their keys.
    is_local: bool,
    /// Whether only leaders read keys.
    avoids_followers: bool,
    /// Whether joins avoid sparse arrays, and copies of large tables on each node.
    saves_memory: bool,
    /// Whether joins sort and merge their inputs, which can use the disk. Hash tables cannot.
    sorts_joins: bool,
    /// Whether the plan is made without the statistics of Parquet files.
    ignores_statistics: bool,
    /// The tables whose types follow from all rows instead of a sample.
    exact: Tables,
}

impl Strategy {
    /// The strategy that may avoid an error of this one.
    pub fn after(self, error: &DataFusionError) -> Option<Strategy> {
        let exact = self.exact | misfit::tables(error);
        let next = match error.find_root() {
            _ if shares::is_failure(error) => Strategy {
                avoids_followers: true,
                ..self
            },
            _ if exact != self.exact => Strategy { exact, ..self },
            DataFusionError::ResourcesExhausted(_) => Strategy {
                saves_memory: true,
                sorts_joins: self.saves_memory,
                is_local: self.is_local || self.sorts_joins,
                ..self
            },
            // DataFusion casts the least and the greatest number to text, in which their order may differ.
            // It also fails to estimate the difference of two dates.
            DataFusionError::Internal(text)
                if text.contains("Interval's lower bound")
                    || text.contains("lhs_type == rhs_type") =>
            {
                Strategy {
                    ignores_statistics: true,
                    ..self
                }
            }
            DataFusionError::Internal(_) | DataFusionError::NotImplemented(_) => Strategy {
                is_local: true,
                ..self
            },
            // A task does not know which columns of its input are equal, and so in order.
            cause if cause.to_string().contains("Expects PARTITION BY") => Strategy {
                is_local: true,
                ..self
            },
            _ => self,
        };
        (next != self).then_some(next)
    }
}

/// Creates a session for the current attempt to run a query.
pub type Open<'a> = dyn Fn(&Request) -> Result<Session> + Sync + 'a;

/// See the module.
#[derive(Clone)]
pub struct Session {
    engine: Arc<Engine>,
    /// Plans and runs the query.
    pub context: SessionContext,
    /// The engines that read keys, and their shards; empty if no keys can be read. Leaders precede followers.
    homes: Vec<(Url, Vec<u64>)>,
    /// How many of them are beside leaders.
    leaders: usize,
    /// The tables whose types follow from all rows instead of a sample.
    pub exact: Tables,
    /// Whether the scans of the shards begin in a [cut](crate::cut).
    needs_cut: bool,
    /// The scans of keys.
    scans: Arc<Scans>,
    /// Reads keys on all engines, if `context` runs on this one alone.
    gatherer: Option<SessionContext>,
}

impl Session {
    /// A session without tables.
    ///
    /// # Errors
    /// DataFusion rejects a setting.
    pub fn new(
        engine: &Arc<Engine>,
        cluster: &Cluster,
        request: &Request,
        strategy: Strategy,
    ) -> Result<Session> {
        let typing = Arc::new(Typing::new(request.dialect, &request.zone));
        let configured = || with_typing(configure(engine, strategy), &typing);
        let local = || build(configured());
        let distributed = || build(distribute(engine, cluster, configured())?);
        let (context, gatherer) = match (cluster.members.len() > 1, strategy.is_local) {
            (false, _) => (local()?, None),
            (true, false) => (distributed()?, None),
            (true, true) => (local()?, Some(distributed()?)),
        };
        let mut homes = cluster.homes.clone();
        let is_shared =
            homes.len() == 1 && !cluster.followers.is_empty() && !strategy.avoids_followers;
        if is_shared {
            homes.extend(cluster.followers.iter().map(|url| (url.clone(), vec![0])));
        }
        Ok(Session {
            engine: Arc::clone(engine),
            context,
            homes,
            leaders: cluster.homes.len(),
            exact: strategy.exact,
            needs_cut: cluster.needs_cut,
            scans: Scans::new(is_shared || cluster.needs_cut),
            gatherer,
        })
    }

    /// The same session for a scan that precedes the query. Only the leaders read. Without a cut of its own, it
    /// could miss the keys that move between shards.
    pub fn for_survey(&self) -> Session {
        Session {
            homes: self.homes[..self.leaders].to_vec(),
            scans: Scans::new(self.needs_cut),
            ..self.clone()
        }
    }

    /// Begins the scans of `rows` that replicas share, or those of a cut. They exist until the result is dropped.
    ///
    /// # Errors
    /// A replica or its engine cannot begin: the query has to be planned again.
    pub async fn begin_scans(
        &self,
        request: &Request,
        rows: &DataFrame,
    ) -> Result<impl Send + use<>> {
        if !self.scans.is_shared {
            return Ok(Vec::new());
        }
        // Planning adds the scans.
        rows.clone().create_physical_plan().await?;
        let (parts, query) = (self.scans.parts(), self.scans.id);
        if parts.is_empty() {
            return Ok(Vec::new());
        }
        let scans = json!({"shard": 0, "db": request.db, "readers": request.readers, "parts": parts, "query": query});
        if self.needs_cut {
            return cut::begin(&self.engine, &self.homes, &scans).await;
        }
        let replicas: Vec<_> = self.homes.iter().map(|(url, _)| url).collect();
        shares::begin(&self.engine.channels, &replicas, &scans).await
    }

    /// The table of keys with this name, if there is one.
    ///
    /// # Errors
    /// No keys can be read at present.
    pub fn keys(&self, name: &str, request: &Request) -> Result<Option<Arc<dyn TableProvider>>> {
        let Some(keys) = Keys::new(name, request.db, &request.readers, &self.homes, &self.scans)
        else {
            return Ok(None);
        };
        if self.homes.is_empty() {
            return exec_err!(
                "TRYAGAIN a shard has no leader, or the SQL engine beside it does not answer"
            );
        }
        Ok(Some(match &self.gatherer {
            Some(gatherer) => Arc::new(Gathered(gatherer.read_table(Arc::new(keys))?)),
            None => Arc::new(keys),
        }))
    }
}

fn configure(engine: &Engine, strategy: Strategy) -> SessionStateBuilder {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let local = Local(
        engine.config.socket.clone(),
        engine.config.directory.clone(),
    );
    // A plan with a single partition is not distributed.
    let mut config = SessionConfig::new()
        .with_target_partitions(processors.max(2))
        .with_information_schema(true)
        .with_collect_statistics(!strategy.ignores_statistics)
        .with_extension(Arc::new(local));
    if !strategy.saves_memory {
        let shared_bytes = engine.config.memory / SHARED_TABLE_DIVISOR / config.target_partitions();
        let options = config.options_mut();
        options.optimizer.hash_join_single_partition_threshold =
            shared_bytes.min(SHARED_TABLE_BYTES_MAX);
        options.execution.perfect_hash_join_min_key_density = ARRAY_DENSITY_MIN;
    }
    if strategy.sorts_joins {
        config = config
            .with_batch_size(SORTED_BATCH_ROWS)
            .with_sort_spill_reservation_bytes(MERGE_BYTES);
        config.options_mut().optimizer.prefer_hash_join = false;
        // The pool is divided among the operators that have begun. Unused shares keep the first side of a join from
        // taking the memory that the second one needs.
        let share = |_| {
            MemoryConsumer::new("later sorts")
                .with_can_spill(true)
                .register(&engine.runtime.memory_pool)
        };
        let shares: Vec<_> = (0..2 * config.target_partitions()).map(share).collect();
        config.set_extension(Arc::new(shares));
    }
    SessionStateBuilder::new()
        .with_default_features()
        .with_relation_planners(vec![Arc::new(Widener)])
        .with_config(config)
        .with_optimizer_rules(casts::optimizer_rules())
        .with_physical_optimizer_rule(Arc::new(CancellableJoins))
        .with_runtime_env(Arc::clone(&engine.runtime))
}

fn with_typing(mut builder: SessionStateBuilder, typing: &Arc<Typing>) -> SessionStateBuilder {
    let config = builder.config().get_or_insert_default();
    let parser = &mut config.options_mut().sql_parser;
    parser.parse_float_as_decimal = typing.dialect == Dialect::Postgres;
    parser.enable_subquery_sort_elimination = typing.dialect != Dialect::Postgres;
    config.set_extension(Arc::clone(typing));
    builder
        .expr_planners()
        .get_or_insert_default()
        .insert(0, Arc::clone(typing) as _);
    builder.with_type_planner(Arc::clone(typing) as _)
}

/// A state with the tables and functions of `context`, which plans in another dialect than its `typing`.
pub fn in_dialect(context: &SessionContext, typing: &Typing, dialect: Dialect) -> SessionState {
    let other = Arc::new(Typing::new(dialect, &typing.zone));
    *other.time_texts() = typing.time_texts().clone();
    let mut builder = SessionStateBuilder::new_from_existing(context.state());
    // `with_typing` has put the planner of the former dialect first.
    builder.expr_planners().get_or_insert_default().remove(0);
    with_typing(builder, &other).build()
}

fn distribute(
    engine: &Arc<Engine>,
    cluster: &Cluster,
    builder: SessionStateBuilder,
) -> Result<SessionStateBuilder> {
    builder
        .with_distributed_worker_resolver(Members(cluster.members.clone()))
        .with_distributed_channel_resolver(engine.channels.clone())
        .with_distributed_planner()
        .with_distributed_user_codec(Codec)
        .with_distributed_desired_task_count_handler(undivided::desired_tasks)
        .with_distributed_desired_task_count_handler(keys::desired_tasks)
        .with_distributed_desired_task_count_handler(scan::desired_tasks)
        .with_distributed_scale_up_leaf_node_handler(keys::split)
        .with_distributed_scale_up_leaf_node_handler(scan::split)
        .with_distributed_route_tasks_handler(keys::route)
        .with_distributed_local_worker_context(
            workers::worker(engine).to_local_worker_context(cluster.own.clone()),
        )
        .with_distributed_file_scan_config_bytes_per_partition(PARQUET_TASK_BYTES)?
        .with_distributed_worker_connection_buffer_budget_bytes(RECEIVED_BYTES_MAX)?
        // Each side of a union runs in all tasks, so that its keys are read beside their leaders.
        .with_distributed_children_isolator_unions(false)?
        .with_distributed_metrics_collection(false)
}

fn build(builder: SessionStateBuilder) -> Result<SessionContext> {
    let mut context = SessionContext::new_with_state(builder.build());
    functions::register(&mut context)?;
    functions::series::register(&context);
    Ok(context)
}

/// Lets joins yield their thread between batches. DataFusion yields only in scans, and a join can compute for minutes
/// on a single batch of its input.
#[derive(Debug)]
struct CancellableJoins;

impl PhysicalOptimizerRule for CancellableJoins {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        plan.transform_up(|plan| {
            let is_join = plan.is::<CrossJoinExec>()
                || plan.is::<NestedLoopJoinExec>()
                || plan.is::<HashJoinExec>();
            Ok(match is_join {
                true => Transformed::yes(Arc::new(CooperativeExec::new(plan)) as _),
                false => Transformed::no(plan),
            })
        })
        .data()
    }

    fn name(&self) -> &str {
        "CancellableJoins"
    }

    fn schema_check(&self) -> bool {
        true
    }
}
