//! Converts the conditions and sort keys of a step of a plan, and derives the meanings of its columns.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Column, DFSchema, Result, TableReference, plan_err};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::utils::{group_window_expr_by_sort_keys, grouping_set_to_exprlist};
use datafusion::logical_expr::{
    Aggregate, Distinct, DistinctOn, Expr, LogicalPlan, Operator, Union, Unnest, Window, cast,
    ident, lit,
};
use datafusion::optimizer::analyzer::type_coercion::coerce_union_schema;
use marline_reader::meaning::Meaning;

use super::scope::Scope;
use super::{comparisons, fractions, recursion, times, units, written};
use crate::instants;
use crate::text::scan::TextTable;

/// Rewrites a step whose expressions are rewritten.
pub fn fit(scope: &mut Scope, mut step: LogicalPlan) -> Result<LogicalPlan> {
    match &mut step {
        LogicalPlan::Filter(filter) => scope.as_value(&mut filter.predicate)?,
        LogicalPlan::Sort(sort) => sort
            .expr
            .iter_mut()
            .try_for_each(|it| scope.as_sorted(&mut it.expr))?,
        LogicalPlan::Distinct(Distinct::On(distinct)) => fit_distinct(scope, distinct)?,
        LogicalPlan::Join(join) => {
            join.filter
                .iter_mut()
                .try_for_each(|it| scope.as_value(it))?;
            for (left, right) in &mut join.on {
                comparisons::fit(scope, left, Operator::Eq, right)?;
            }
        }
        LogicalPlan::Union(union) => fit_union(scope, union)?,
        LogicalPlan::RecursiveQuery(query) => {
            recursion::check_units(query)?;
            let [first, later] = [&query.static_term, &query.recursive_term].map(|it| it.schema());
            let differs = |&(at, field): &(usize, &FieldRef)| {
                let (own, next) = (field.data_type(), later.field(at).data_type());
                own != first.field(at).data_type() || *own == DataType::Date32 && next != own
            };
            if let Some((_, field)) = query.schema.fields().iter().enumerate().find(differs) {
                return plan_err!(
                    "the column {} of the recursive query {} needs a cast to its type",
                    field.name(),
                    query.name
                );
            }
        }
        _ => {}
    }
    Ok(step)
}

/// DataFusion requires that the order begins with the expressions of `DISTINCT ON`, so both get the sort keys.
fn fit_distinct(scope: &Scope, distinct: &mut DistinctOn) -> Result<()> {
    let Some(order) = &mut distinct.sort_expr else {
        return Ok(());
    };
    for at in (0..order.len()).rev() {
        let mut key = order[at].clone();
        scope.as_sorted(&mut key.expr)?;
        if key != order[at] {
            if at < distinct.on_expr.len() {
                distinct.on_expr.insert(at, key.expr.clone());
            }
            order.insert(at, key);
        }
    }
    Ok(())
}

/// Replaces dates and booleans by their cells where another part of a union has words.
fn admit_words(scope: &mut Scope, union: &Union) -> Result<()> {
    for (part, input) in union.inputs.iter().enumerate() {
        let mut columns = written::all_columns(input);
        for (at, column) in columns.iter_mut().enumerate() {
            let ((table, field), relations) =
                (input.schema().qualified_field(at), scope.inputs().1);
            if written::excludes_words(field.data_type())
                && relations.iter().any(|it| it.meanings[at].has_words())
            {
                let meaning = &mut relations[part].meanings[at];
                *meaning = meaning.as_written();
                let cells = scope.cells_of_input(part, column).unwrap_or(column.clone());
                *column = written::unless_null(column, cells)?
                    .alias_qualified(table.cloned(), field.name());
            }
        }
        let input = &mut scope.inputs().0[part];
        *input = written::project(input.clone(), columns)?;
    }
    Ok(())
}

/// Converts dates where another part of a union has a `timestamptz`.
fn admit_instants(scope: &mut Scope) -> Result<()> {
    let schemas: Vec<_> = scope
        .inputs()
        .0
        .iter()
        .map(|it| Arc::clone(it.schema()))
        .collect();
    for (part, schema) in schemas.iter().enumerate() {
        let column = |(at, (table, field)): (usize, (Option<&TableReference>, &FieldRef))| {
            let mut types = schemas.iter().map(|it| it.field(at).data_type());
            let column = Expr::from(Column::from((table, field)));
            match types.find(|it| times::is_instant(scope, it)) {
                Some(instant) if *field.data_type() == DataType::Date32 => {
                    cast(column, instant.clone()).alias_qualified(table.cloned(), field.name())
                }
                _ => column,
            }
        };
        let columns = schema.iter().enumerate().map(column).collect();
        let input = &mut scope.inputs().0[part];
        *input = written::project(input.clone(), columns)?;
    }
    Ok(())
}

/// Converts texts such as `1,5`, and those with offsets, where another part of a union has values.
fn admit_values(scope: &mut Scope) -> Result<()> {
    let zone = scope.zone.clone();
    let (inputs, relations) = scope.inputs();
    let schemas: Vec<_> = inputs.iter().map(|it| Arc::clone(it.schema())).collect();
    let has_values = |at: usize| {
        schemas
            .iter()
            .any(|it| it.field(at).data_type().is_primitive())
    };
    for (input, relation) in inputs.iter_mut().zip(relations) {
        let is_text = |at: usize| input.schema().field(at).data_type().is_string();
        let mut columns = written::all_columns(input);
        for (at, (column, meaning)) in columns.iter_mut().zip(&mut relation.meanings).enumerate() {
            if let Meaning::Text(texts) = meaning
                && let is_instant = instants::data_type(&zone, &texts.reading).is_some()
                && (texts.is_local || is_instant && is_text(at))
                && has_values(at)
            {
                let (table, name) = column.qualified_name();
                *column = instants::value_of_text(&zone, column.clone(), &texts.reading)
                    .alias_qualified(table, name);
                *meaning = match is_instant {
                    true => Meaning::Plain,
                    false => Meaning::Typed(Arc::new(texts.reading.clone())),
                };
            }
        }
        *input = written::project(input.clone(), columns)?;
    }
    Ok(())
}

/// Gives durations microseconds where another part of a union has got them for its fractions.
fn admit_fractions(inputs: &mut [LogicalPlan]) -> Result<()> {
    let refined: Vec<usize> = (0..inputs[0].schema().fields().len())
        .filter(|at| inputs.iter().any(|it| units::is_refined_duration(it, *at)))
        .collect();
    for input in inputs {
        let mut columns = written::all_columns(input);
        for &at in &refined {
            let (table, name) = columns[at].qualified_name();
            fractions::refine_duration(input.schema(), &mut columns[at]);
            columns[at] = columns[at].clone().alias_qualified(table, name);
        }
        *input = written::project(input.clone(), columns)?;
    }
    Ok(())
}

/// Converts the parts of a union, and gives it its final types.
fn fit_union(scope: &mut Scope, union: &mut Union) -> Result<()> {
    admit_words(scope, union)?;
    admit_values(scope)?;
    admit_instants(scope)?;
    admit_fractions(scope.inputs().0)?;
    let inputs = scope.inputs().0;
    // Where this fails, DataFusion may still find a type after its own conversions.
    if let Ok(common) =
        coerce_union_schema(&inputs.iter().cloned().map(Arc::new).collect::<Vec<_>>())
    {
        let fields = union.schema.iter().zip(common.fields());
        let fields = fields.map(|((table, own), it)| {
            (
                table.cloned(),
                Arc::new(it.as_ref().clone().with_name(own.name())),
            )
        });
        union.schema = Arc::new(DFSchema::new_with_metadata(
            fields.collect(),
            union.schema.metadata().clone(),
        )?);
    }
    Ok(())
}

/// The meanings of the columns of a step.
pub fn meanings(scope: &mut Scope, step: &LogicalPlan) -> Result<Vec<Meaning>> {
    let inputs: Vec<_> = scope
        .inputs()
        .1
        .iter()
        .map(|it| it.meanings.clone())
        .collect();
    let of = |all: &[Expr]| all.iter().map(|it| scope.meaning(it)).collect::<Vec<_>>();
    let width = step.schema().fields().len();
    let mut meanings = match step {
        LogicalPlan::TableScan(scan) => {
            let provider = source_as_provider(&scan.source)?;
            provider
                .downcast_ref::<TextTable>()
                .map(|it| it.meanings.clone())
                .unwrap_or_default()
        }
        LogicalPlan::Projection(it) => of(&it.expr),
        LogicalPlan::Distinct(Distinct::On(it)) => of(&it.select_expr),
        LogicalPlan::Window(it) => [inputs.concat(), of(&it.window_expr)].concat(),
        LogicalPlan::Aggregate(it) => {
            let mut groups: Vec<_> = grouping_set_to_exprlist(&it.group_expr)?
                .into_iter()
                .map(|it| scope.meaning(it))
                .collect();
            groups.resize(width - it.aggr_expr.len(), Meaning::Plain);
            [groups, of(&it.aggr_expr)].concat()
        }
        LogicalPlan::Join(_) => of(&written::all_columns(step)),
        LogicalPlan::Unnest(unnest) => (0..width)
            .map(|at| unnested(unnest, &inputs[0], at))
            .collect(),
        _ => {
            let merge = |one: Vec<Meaning>, other| {
                one.into_iter()
                    .zip(other)
                    .map(|(a, b)| a.merge(b))
                    .collect()
            };
            inputs.into_iter().reduce(merge).unwrap_or_default()
        }
    };
    meanings.resize(width, Meaning::Plain);
    Ok(meanings)
}

fn unnested(unnest: &Unnest, input: &[Meaning], at: usize) -> Meaning {
    let (source, name) = (
        unnest.dependency_indices[at],
        unnest.schema.field(at).name(),
    );
    if unnest.struct_type_columns.contains(&source) {
        let object = format!("{}.", unnest.input.schema().field(source).name());
        return input[source].field(name.strip_prefix(&object).unwrap_or(name));
    }
    let list = unnest
        .list_type_columns
        .iter()
        .find(|it| it.1.output_column.name == *name);
    (0..list.map_or(0, |it| it.1.depth)).fold(input[source].clone(), |it, _| it.element())
}

/// Lets a rewritten step return its original `columns`, without added cells. Functions around an aggregate move to a
/// step after it.
pub fn finish(mut step: LogicalPlan, columns: Vec<Column>) -> Result<LogicalPlan> {
    let calls = match &mut step {
        LogicalPlan::Aggregate(it) => &mut it.aggr_expr[..],
        LogicalPlan::Window(it) => &mut it.window_expr,
        _ => &mut [],
    };
    let (mut columns, mut is_moved): (Vec<_>, _) =
        (columns.into_iter().map(Expr::Column).collect(), false);
    for (column, call) in columns.iter_mut().rev().zip(calls.iter_mut().rev()) {
        if let Expr::Alias(alias) = call
            && let Expr::ScalarFunction(_) = *alias.expr
        {
            let (mut around, name) = (std::mem::take(&mut *alias.expr), alias.name.clone());
            let mut inner = &mut around;
            while let Expr::ScalarFunction(function) = inner {
                inner = &mut function.args[0];
            }
            alias.name.push_str(" as sort key");
            *alias.expr = std::mem::replace(inner, ident(&alias.name));
            (*column, is_moved) = (around.alias(name), true);
        }
    }
    let step = split_window(step.recompute_schema()?)?;
    if !is_moved && step.schema().fields().len() == columns.len() {
        return Ok(step);
    }
    // DataFusion may remove this column, which no later step reads.
    let internal = Aggregate::INTERNAL_GROUPING_ID;
    columns
        .iter_mut()
        .filter(|it| **it == ident(internal))
        .for_each(|it| *it = lit(0).alias(internal));
    written::project(step, columns)
}

/// Gives each call of a window a step of its own, if their keys are no longer the same.
fn split_window(step: LogicalPlan) -> Result<LogicalPlan> {
    let LogicalPlan::Window(window) = &step else {
        return Ok(step);
    };
    if group_window_expr_by_sort_keys(window.window_expr.iter().map(|it| it.clone().unalias()))?
        .len()
        < 2
    {
        return Ok(step);
    }
    let add = |input: LogicalPlan, call: &Expr| {
        Window::try_new(vec![call.clone()], input.into()).map(LogicalPlan::Window)
    };
    window
        .window_expr
        .iter()
        .try_fold(LogicalPlan::clone(&window.input), add)
}
