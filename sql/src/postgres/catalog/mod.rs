//! Answers queries of `pg_catalog` and `information_schema`, with which clients list tables and columns.
//!
//! ```text
//!   query ─▶ uses ─┬─ catalogs ─▶ compiler ─┬─▶ evaluation ⇄ surveys of tables
//!                  │                        └─ unsupported ─▶ translation ─▶ DataFusion
//!                  └─ keys or files ─▶ constants ─▶ DataFusion
//! ```
//!
//! Clients send correlated subqueries, `ARRAY(SELECT …)`, set-returning functions and casts to `regclass`, which
//! DataFusion cannot plan. The catalogs are small, so an evaluator computes such queries row by row. It reads only
//! [`Objects`], which holds nothing that `SHOW TABLES` and `DESCRIBE` would hide from the user.

mod aggregates;
mod calls;
mod compiler;
mod constants;
mod definitions;
mod delegated;
mod evaluation;
mod expressions;
mod joins;
mod lists;
mod objects;
mod queries;
mod select;
mod tables;
mod translation;
mod uses;
mod values;

use std::sync::Arc;

use datafusion::common::{DataFusionError, Result, TableReference};
use datafusion::prelude::{cast, ident, lit, placeholder, when};

use self::evaluation::{Answer, Catalog};
use self::objects::Objects;
use self::uses::Uses;
use crate::config::Config;
use crate::errors;
use crate::functions::tag;
use crate::plan::Plan;
use crate::request::Request;
use crate::session::Session;

/// Plans a query of a client of PostgreSQL's protocol, if it reads catalogs or calls system functions.
///
/// # Errors
/// It needs a catalog, a column or a function that Marline does not have.
pub async fn plan(
    config: &Config,
    session: &Session,
    request: &Request,
    sql: &str,
) -> Result<Option<Plan>> {
    let Some(wanted) = &request.postgres else {
        return Ok(None);
    };
    let uses = Uses::of(sql, request);
    if uses.catalogs.is_empty() && !constants::occur_in(sql) && !uses.has_system_functions {
        return Ok(None);
    }
    let objects = Arc::new(Objects::new(request, wanted));
    // A column may have a name such as `current_schema`.
    if uses.reads_data
        && let Ok(plan) = Plan::new(config, session, request, sql).await
    {
        return Ok(Some(plan));
    }
    if uses.reads_data || uses.catalogs.is_empty() {
        let plain = constants::replace(sql, &session.context.state(), &objects)?;
        if uses.reads_data || !uses.has_system_functions && plain == sql {
            return Plan::new(config, session, request, &plain).await.map(Some);
        }
        // A query without tables gets the functions of ordinary queries if its system functions were constants.
        if !Uses::of(&plain, request).has_system_functions {
            match Plan::new(config, session, request, &plain).await {
                Ok(mut plan) => {
                    plan.names = uses
                        .names
                        .filter(|it| it.len() == plan.names.len())
                        .unwrap_or(plan.names);
                    return Ok(Some(plan));
                }
                Err(error) if !uses.has_system_functions || errors::is_temporary(&error) => {
                    return Err(error);
                }
                Err(_) => {}
            }
        }
    }
    let mut catalog = Catalog {
        config,
        session,
        request,
        objects,
    };
    let cause = match catalog.answer(sql, wanted.needs_rows).await? {
        Ok(answer) => return to_plan(session, answer).map(Some),
        Err(DataFusionError::NotImplemented(cause)) => DataFusionError::Plan(cause),
        Err(cause) => cause,
    };
    for name in &uses.catalogs {
        let all = format!("SELECT * FROM {}.{name}", definitions::schema_of(name));
        let Ok(answer) = catalog.answer(&all, wanted.needs_rows).await? else {
            return Err(cause);
        };
        let table = session.context.read_batch(answer.rows)?.select(
            answer
                .columns
                .iter()
                .enumerate()
                .map(|(at, it)| ident(at.to_string()).alias(&it.0)),
        )?;
        session
            .context
            .register_table(TableReference::bare(&**name), table.into_view())?;
    }
    let plain = constants::replace(sql, &session.context.state(), &catalog.objects)?;
    let translated = translation::plan(&session.context, &plain, &catalog.objects).await;
    translated.map(Some).map_err(|_| cause)
}

/// A plan that returns computed rows.
fn to_plan(session: &Session, answer: Answer) -> Result<Plan> {
    let column = |(at, (_, kind)): (usize, &(String, u32))| {
        tag::attach(ident(at.to_string()), Some(*kind)).alias(format!("column {at}"))
    };
    let mut plan = Plan::of_texts(&session.context, [""], &[], Vec::new())?;
    let mut rows = session.context.read_batch(answer.rows)?;
    // The types of parameters are inferred from the casts in a plan.
    for (name, kind) in answer.parameters {
        let marker = when(lit(true), placeholder(name)).end()?;
        rows = rows.filter(cast(marker, kind.in_arrow()).is_null())?;
    }
    plan.rows = rows.select(answer.columns.iter().enumerate().map(column))?;
    plan.names = answer.columns.into_iter().map(|it| it.0).collect();
    Ok(plan)
}
