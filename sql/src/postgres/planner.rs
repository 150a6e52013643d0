//! Plans the query of a session: binds its parameters, after inferring the types that the client has not named.
//!
//! Inference plans the query once more, with markers for the parameters. Its result is cached together with a hash of
//! the columns that the query reads, and is used only while a plan has the same hash.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DataFusionError, Result, plan_err};
use datafusion::logical_expr::LogicalPlan;
use futures::FutureExt;

use super::parameters::{Binder, Parameter};
use super::places::{self, Place, Role};
use super::wanted::Wanted;
use super::{catalog, inference, show, types};
use crate::config::Config;
use crate::plan::Plan;
use crate::request::Request;
use crate::session::{Open, Session};
use crate::{errors, misfit, zone};

/// Statements in the cache, and the parameters that each may have.
const CACHED_MAX: usize = 4096;
const CACHED_PARAMETERS_MAX: usize = 1024;
/// Operands of `+` and `-` that are tried as intervals one by one.
const SUMMANDS_MAX: usize = 3;

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The hash of the columns and the types of the parameters, by the hash of a statement.
type Cache = BTreeMap<u64, (u64, Vec<u32>)>;

fn cache() -> MutexGuard<'static, Cache> {
    static ALL: Mutex<Cache> = Mutex::new(BTreeMap::new());
    ALL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A query with parameters.
struct Planner<'a> {
    config: &'a Config,
    session: &'a Session,
    open: &'a Open<'a>,
    request: &'a Request,
    binder: Binder<'a>,
    sql: &'a str,
    places: Vec<Place>,
    parameters: &'a [Parameter],
}

/// Returns the plan of a query, and the types of its parameters.
///
/// # Errors
/// The query is invalid, or one of its parameters.
pub async fn plan(
    config: &Config,
    session: &Session,
    open: &Open<'_>,
    request: &Request,
    wanted: &Wanted,
    sql: &str,
) -> Result<(Plan, Vec<u32>)> {
    if let Some(plan) = show::plan(session, wanted, sql)? {
        return Ok((plan, Vec::new()));
    }
    let (places, parameters) = (places::find(sql), &wanted.parameters[..]);
    if let Some(place) = places.iter().find(|it| it.index >= parameters.len()) {
        return plan_err!("there is no parameter ${}", place.index + 1);
    }
    let planner = Planner {
        config,
        session,
        open,
        request,
        binder: Binder {
            zone: &request.zone,
            dialect: request.dialect,
            has_values: wanted.needs_rows,
        },
        sql,
        places,
        parameters,
    };
    planner.plan().await
}

/// A hash of the names and types of the columns of all tables in a plan.
fn hash_columns(plan: &Plan) -> Result<u64> {
    let mut all = Vec::new();
    plan.rows.logical_plan().apply_with_subqueries(|step| {
        // A table of keys is a view, which appears under its alias.
        if matches!(
            step,
            LogicalPlan::TableScan(_) | LogicalPlan::SubqueryAlias(_)
        ) {
            all.push(step.schema().fields().clone());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(HASHER.hash_one(all))
}

impl Planner<'_> {
    async fn plan(&self) -> Result<(Plan, Vec<u32>)> {
        if !self.places.iter().any(|it| self.is_open(it)) {
            return self.bound(self.kinds([])).await;
        }
        let (request, declared) = (self.request, self.kinds([]));
        let dialect = request.dialect as u8;
        let open = Vec::from_iter(self.parameters.iter().map(|it| it.kind == 0));
        let key = HASHER.hash_one((
            self.sql,
            declared,
            open,
            request.db,
            dialect,
            request.command_dialect as u8,
            &request.zone,
            &request.tables,
        ));
        let cached = cache().get(&key).cloned();
        if let Some((columns, kinds)) = cached
            && let Ok(planned) = self.bound(kinds).await
            && hash_columns(&planned.0)? == columns
        {
            return Ok(planned);
        }
        let kinds = self.infer().await?;
        let checked = |it: (Plan, Vec<u32>)| it.0.columns().map(|_| it);
        match self.bound(kinds.clone()).await.and_then(checked) {
            Ok(planned) => {
                let (columns, mut cache) = (hash_columns(&planned.0)?, cache());
                if cache.len() >= CACHED_MAX {
                    cache.pop_first();
                }
                if kinds.len() <= CACHED_PARAMETERS_MAX {
                    cache.insert(key, (columns, kinds));
                }
                Ok(planned)
            }
            Err(error) if kinds == self.kinds([]) || self.is_retried(&error) => Err(error),
            Err(error) => (self.bound(self.kinds([])).await.and_then(checked)).map_err(|_| error),
        }
    }

    /// Whether the type of a place has to be inferred from a plan.
    fn is_open(&self, place: &Place) -> bool {
        self.parameters[place.index].kind == 0 && place.role.kind().is_none()
    }

    /// Whether the query will be planned again after an error, and may succeed then.
    fn is_retried(&self, error: &DataFusionError) -> bool {
        errors::is_temporary(error) || misfit::tables(error) & !self.session.exact != 0
    }

    /// The types of all parameters, from the client, their places, and these `inferred` ones.
    fn kinds(&self, inferred: impl IntoIterator<Item = (usize, u32)>) -> Vec<u32> {
        let mut kinds = vec![None; self.parameters.len()];
        let written = (self.places.iter()).filter_map(|it| Some((it.index, it.role.kind()?)));
        for (index, kind) in written.chain(inferred) {
            kinds[index] = Some(inference::merge(kinds[index].unwrap_or(kind), kind));
        }
        for place in self
            .places
            .iter()
            .filter(|it| matches!(it.role, Role::Array { .. }))
        {
            let kind = kinds[place.index].filter(|it| types::element(*it).is_some());
            kinds[place.index] = kind.or(Some(types::TEXT_ARRAY));
        }
        let kind = |(parameter, inferred): (&Parameter, Option<u32>)| match parameter.kind {
            0 => inferred.unwrap_or(types::TEXT),
            declared => declared,
        };
        self.parameters.iter().zip(kinds).map(kind).collect()
    }

    async fn bound(&self, kinds: Vec<u32>) -> Result<(Plan, Vec<u32>)> {
        let sql = (self.binder).bind(self.sql, &self.places, self.parameters, &kinds)?;
        Ok((self.of_text(self.session, &sql).boxed().await?, kinds))
    }

    async fn of_text(&self, session: &Session, sql: &str) -> Result<Plan> {
        match catalog::plan(self.config, session, self.request, sql).await? {
            Some(plan) => Ok(plan),
            None => Plan::new(self.config, session, self.request, sql).await,
        }
    }

    /// The types of all parameters. DataFusion rejects the sum of a time and NULL, so summands are tried as intervals.
    async fn infer(&self) -> Result<Vec<u32>> {
        let is_summand = |it: &&Place| self.is_open(it) && it.role == Role::Summand;
        let summands: BTreeSet<_> = self
            .places
            .iter()
            .filter(is_summand)
            .map(|it| it.index)
            .collect();
        let mut attempts = vec![BTreeSet::new()];
        attempts.extend(
            summands
                .iter()
                .take(SUMMANDS_MAX)
                .map(|it| BTreeSet::from([*it])),
        );
        attempts.extend((summands.len() > 1).then_some(summands));
        // In the default zone, `now()` and detected times with offsets may have a type without a zone. A
        // parameter beside them must still keep its offset, so the markers are planned with another name for UTC.
        let mut request = self.request.clone();
        if request.zone == zone::UTC {
            "+00:00".clone_into(&mut request.zone);
        }
        let session = (self.open)(&request)?;
        for intervals in attempts {
            let plan = match self
                .of_text(&session, &self.with_markers(&intervals)?)
                .boxed()
                .await
            {
                Ok(plan) => plan,
                Err(error) if self.is_retried(&error) => return Err(error),
                Err(_) => continue,
            };
            let count = self.parameters.len();
            let found = inference::infer(plan.rows.logical_plan())?.into_iter();
            let found = found.filter_map(|(marker, kind)| match marker / count {
                0 => Some((marker, kind)),
                1 => Some((marker - count, inference::array_of(kind))),
                _ => None,
            });
            return Ok(self.kinds(found.chain(intervals.iter().map(|it| (*it, types::INTERVAL)))));
        }
        Ok(self.kinds([]))
    }

    /// The query with a marker in each open place. `x = ANY($1)` becomes `x = (…)` with a marker for an element, whose
    /// index follows those of the parameters.
    fn with_markers(&self, intervals: &BTreeSet<usize>) -> Result<String> {
        let mut places = self.places.clone();
        for place in &mut places {
            if let (Role::Array { start, .. }, true) = (place.role, self.is_open(place)) {
                place.bytes.start = start;
            }
        }
        let binder = Binder {
            has_values: false,
            ..self.binder
        };
        places::replace(self.sql, &places, |place| match place.role {
            _ if !self.is_open(place) || intervals.contains(&place.index) => {
                binder.literal(place, &self.parameters[place.index], types::INTERVAL)
            }
            Role::Array { .. } => {
                let element = inference::marker(self.parameters.len() + place.index);
                Ok(format!("({element}"))
            }
            _ => Ok(inference::marker(place.index)),
        })
    }
}
