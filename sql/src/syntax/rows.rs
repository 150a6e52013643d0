//! Functions that return rows, such as `jsonb_each`. Each of their columns becomes `unnest` of a list.

use std::collections::BTreeSet;

use datafusion::common::{Result, plan_err};
use datafusion::sql::sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, Ident, SelectItem, SetExpr, TableAlias,
    TableAliasColumnDef, TableFactor, visit_expressions,
};

use super::{dialect, macros, tree};
use crate::dialects::Dialect;
use crate::source;
use crate::typing::marks::Mark;

/// A column of such a function: its name if it has one of its own, its list, and the function of each element.
type Column = (Option<&'static str>, String, &'static str);

fn columns(name: &str, count: usize, dialect: Dialect) -> Option<Vec<Column>> {
    const TEXT: &str = "\"jsonb text\"";
    let all = Vec::from_iter((1..=count).map(|at| format!("${at}"))).join(", ");
    let list = |name, function: &str, each| (name, format!("{function}({all})"), each);
    let is_postgres = dialect == Dialect::Postgres;
    Some(match name {
        "jsonb_array_elements" | "json_array_elements" => {
            vec![list(Some("value"), "\"jsonb elements\"", "jsonb")]
        }
        "jsonb_array_elements_text" | "json_array_elements_text" => {
            vec![list(Some("value"), "\"jsonb elements\"", TEXT)]
        }
        "jsonb_each" | "json_each" | "jsonb_each_text" | "json_each_text" => {
            let each = if name.ends_with("text") {
                TEXT
            } else {
                "jsonb"
            };
            vec![
                list(Some("key"), "\"jsonb keys\"", ""),
                list(Some("value"), "\"jsonb values\"", each),
            ]
        }
        // In DataFusion's dialect, `json_object_keys` and `generate_series` return lists.
        "json_object_keys" | "generate_series" if !is_postgres => return None,
        "jsonb_object_keys" | "json_object_keys" => vec![list(None, "\"jsonb keys\"", "")],
        "generate_series" => vec![list(None, name, "")],
        "regexp_split_to_table" => vec![list(None, "regexp_split_to_array", "")],
        "string_to_table" => vec![list(None, "string_to_array", "")],
        "regexp_matches" => vec![list(None, "\"all matches\"", "")],
        _ => return None,
    })
}

/// Gives both bounds of a series the type that they have together, and reads its step in quotes as an interval.
fn fit_series(arguments: &mut [Expr]) -> Result<()> {
    let given = arguments.to_vec();
    for (at, argument) in arguments.iter_mut().enumerate().filter(|_| given.len() > 1) {
        *argument = match at {
            0 => macros::fill("CASE WHEN true THEN $1 ELSE $2 END", &given)?,
            1 => macros::fill("CASE WHEN false THEN $1 ELSE $2 END", &given)?,
            _ if source::text(argument).is_some() => macros::fill("$3::INTERVAL", &given)?,
            _ => argument.clone(),
        };
        Mark::Series.add(argument);
    }
    Ok(())
}

fn element((_, list, each): &Column, arguments: &[Expr]) -> Result<Expr> {
    macros::fill(&format!("{each}(unnest({list}))"), arguments)
}

/// The expression for a call in the list of `SELECT`, if its function returns rows.
///
/// # Errors
/// They have several columns.
pub fn rewrite_call(call: &Function, dialect: Dialect) -> Result<Option<Expr>> {
    let (name, count) = (tree::function_name(call), tree::arguments(call).count());
    let Some(columns) = columns(&name, count, dialect) else {
        return Ok(None);
    };
    let ([only], mut arguments) = (&columns[..], Vec::from_iter(tree::arguments(call).cloned()))
    else {
        return plan_err!("{name} has several columns: use it in FROM");
    };
    if name == "generate_series" {
        fit_series(&mut arguments)?;
    }
    element(only, &arguments).map(Some)
}

fn is_constant(arguments: &Vec<Expr>) -> bool {
    let found = visit_expressions(arguments, |it| match it {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Subquery(_) => {
            std::ops::ControlFlow::Break(())
        }
        _ => std::ops::ControlFlow::Continue(()),
    });
    found.is_continue()
}

fn unnamed(arguments: &mut [FunctionArg]) -> Vec<&mut Expr> {
    let each = arguments.iter_mut().filter_map(|it| match it {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    });
    each.collect()
}

/// Replaces such a function in `FROM` by a lateral subquery. `names`: those that the query uses without a table.
///
/// # Errors
/// The function has fewer columns than its alias names.
pub fn rewrite_table(
    table: &mut TableFactor,
    dialect: Dialect,
    names: &BTreeSet<String>,
) -> Result<()> {
    let (name, mut places, alias, is_numbered) = match table {
        TableFactor::Table {
            name,
            args: Some(list),
            alias,
            with_ordinality,
            ..
        } => (
            name.to_string().to_ascii_lowercase(),
            unnamed(&mut list.args),
            alias,
            *with_ordinality,
        ),
        TableFactor::Function {
            name,
            args,
            alias,
            with_ordinality,
            ..
        } => (
            name.to_string().to_ascii_lowercase(),
            unnamed(args),
            alias,
            *with_ordinality,
        ),
        TableFactor::UNNEST {
            alias,
            array_exprs,
            with_ordinality,
            with_offset: false,
            ..
        } if array_exprs.len() == 1 && (*with_ordinality || dialect == Dialect::Postgres) => (
            "unnest".to_owned(),
            array_exprs.iter_mut().collect(),
            alias,
            *with_ordinality,
        ),
        _ => return Ok(()),
    };
    let mut arguments = Vec::from_iter(places.iter().map(|it| Expr::clone(it)));
    let is_lateral = !is_constant(&arguments);
    let mut columns = match (&*name, columns(&name, arguments.len(), dialect)) {
        ("unnest", _) if arguments.len() != 1 => return plan_err!("LATERAL unnest takes one list"),
        ("unnest", _) => vec![(None, "$1".to_owned(), "")],
        ("range", _) if dialect == Dialect::Postgres => {
            places.into_iter().for_each(|it| Mark::Series.add(it));
            return Ok(());
        }
        (_, Some(columns)) => columns,
        (_, None) => return Ok(()),
    };
    let alias = alias.get_or_insert_with(|| tree::alias(Ident::new(&name)));
    if name == "generate_series" {
        let has_times = arguments
            .get(2)
            .is_some_and(|it| it.to_string().parse::<i64>().is_err());
        fit_series(&mut arguments)?;
        // The function of tables computes a long series in batches, but cannot begin with a text.
        if !is_lateral && !is_numbered && !has_times {
            places
                .iter_mut()
                .zip(arguments)
                .for_each(|(place, it)| **place = it);
            if alias.columns.is_empty() {
                alias.columns.push(TableAliasColumnDef {
                    name: alias.name.clone(),
                    data_type: None,
                });
            }
            return Ok(());
        }
    }
    // The alias of a function with one column also stands for that column.
    let repeated = match &columns[..] {
        [(Some(_), list, each)]
            if alias.columns.is_empty() && names.contains(&tree::normalized(&alias.name)) =>
        {
            Some((None, list.clone(), *each))
        }
        _ => None,
    };
    if is_numbered {
        columns.push((
            Some("ordinality"),
            format!("range(1, cardinality({})::BIGINT + 1)", columns[0].1),
            "",
        ));
    }
    columns.extend(repeated);
    *table = subquery(&columns, &arguments, alias.clone(), is_lateral)?;
    Ok(())
}

fn subquery(
    columns: &[Column],
    arguments: &[Expr],
    alias: TableAlias,
    lateral: bool,
) -> Result<TableFactor> {
    if alias.columns.len() > columns.len() {
        return plan_err!("{} has only {} columns", alias.name, columns.len());
    }
    let mut query = dialect::parse_query("SELECT 1")?;
    if let SetExpr::Select(select) = &mut *query.body {
        let item = |(at, column): (usize, &Column)| {
            let given = alias.columns.get(at).map(|it| it.name.clone());
            let name = given
                .or(column.0.map(Ident::new))
                .unwrap_or(alias.name.clone());
            Ok(SelectItem::ExprWithAlias {
                expr: element(column, arguments)?,
                alias: name,
            })
        };
        select.projection = columns
            .iter()
            .enumerate()
            .map(item)
            .collect::<Result<_>>()?;
    }
    Ok(TableFactor::Derived {
        lateral,
        subquery: query,
        alias: Some(tree::alias(alias.name)),
        sample: None,
    })
}
