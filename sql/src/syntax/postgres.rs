//! Replaces the syntax of PostgreSQL that DataFusion lacks: [macros](super::macros), [functions with rows](super::rows),
//! `FETCH FIRST`, `AT TIME ZONE` with any expression, arrays in quotes, intervals such as `01:30`, `'today'`,
//! `LIKE` with `ESCAPE`, `ROLLUP (1)`, and [comparisons of rows](super::row_values).

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::common::{DataFusionError, Result, plan_err};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, GroupByExpr, Ident, LimitClause, Query, Select, SelectItem,
    Statement, TableFactor, UnaryOperator, Value, VisitorMut,
};

use super::{macros, row_values, rows, titles, tree, walk};
use crate::dialects::Dialect;
use crate::functions::intervals;
use crate::functions::postgres::ESCAPED;
use crate::postgres::arrays;
use crate::source;

/// Rewrites a statement.
///
/// # Errors
/// A function has arguments or clauses that it does not take.
pub fn rewrite(statement: &mut Statement, dialect: Dialect) -> Result<()> {
    let mut names = Names::default();
    walk::change(statement, &mut names);
    let mut rewriter = Rewriter {
        dialect,
        names: names.0,
        error: None,
    };
    walk::change(statement, &mut rewriter);
    rewriter.error.map_or(Ok(()), Err)
}

/// Collects the names without a table.
#[derive(Default)]
struct Names(BTreeSet<String>);

impl VisitorMut for Names {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Identifier(name) = expr {
            self.0.insert(tree::normalized(name));
        }
        ControlFlow::Continue(())
    }
}

struct Rewriter {
    dialect: Dialect,
    names: BTreeSet<String>,
    error: Option<DataFusionError>,
}

impl Rewriter {
    /// Ends the walk at an error.
    fn flow(&mut self, result: Result<()>) -> ControlFlow<()> {
        self.error = result.err();
        if self.error.is_some() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }

    /// `= ANY(array)` as `IN`, or `<> ALL(array)` as `NOT IN`, if the elements are written out.
    fn as_list(&self, left: &Expr, array: &Expr, negated: bool) -> Result<Option<Expr>> {
        let literal =
            |it: Option<String>| Expr::value(it.map_or(Value::Null, Value::SingleQuotedString));
        let is_decimal = |it: &Expr| {
            matches!(
                it,
                Expr::Cast {
                    data_type: DataType::Decimal(_),
                    ..
                }
            )
        };
        let list = match (array, source::text(array)) {
            // The casts of a parameter have different scales, for which DataFusion finds no common array.
            (Expr::Array(array), _)
                if self.dialect == Dialect::Postgres || array.elem.iter().any(is_decimal) =>
            {
                array.elem.clone()
            }
            (_, Some(text)) => arrays::parse(&text)?.into_iter().map(literal).collect(),
            _ => return Ok(None),
        };
        Ok(Some(match list.is_empty() {
            true => Expr::value(Value::Boolean(negated)),
            false => Expr::InList {
                expr: left.clone().into(),
                list,
                negated,
            },
        }))
    }

    fn replacement(&self, expr: &mut Expr) -> Result<Option<Expr>> {
        if self.dialect == Dialect::Postgres
            && let Some(by_fields) = row_values::by_fields(expr)?
        {
            return Ok(Some(by_fields));
        }
        match expr {
            Expr::Function(call) => match macros::rewrite(call)? {
                None => rows::rewrite_call(call, self.dialect),
                found => Ok(found),
            },
            Expr::AtTimeZone {
                timestamp,
                time_zone,
            } => Ok(Some(tree::call(
                "timezone",
                [(**time_zone).clone(), (**timestamp).clone()],
            ))),
            Expr::AnyOp {
                left,
                compare_op: BinaryOperator::Eq,
                right,
                ..
            } => self.as_list(left, right, false),
            Expr::AllOp {
                left,
                compare_op: BinaryOperator::NotEq,
                right,
            } => self.as_list(left, right, true),
            // DataFusion would negate only the first field.
            Expr::UnaryOp {
                op: UnaryOperator::Minus,
                expr: operand,
            } => {
                if let Expr::Interval(it) = &**operand
                    && source::text(&it.value)
                        .is_some_and(|it| it.split(' ').count() > 2 || it.starts_with('-'))
                {
                    **operand = Expr::Nested(operand.clone());
                }
                Ok(None)
            }
            Expr::BinaryOp {
                left,
                op: BinaryOperator::PGOverlap,
                right,
            } => Ok(Some(tree::call(
                "array_has_any",
                [(**left).clone(), (**right).clone()],
            ))),
            Expr::Like {
                pattern,
                escape_char,
                ..
            }
            | Expr::ILike {
                pattern,
                escape_char,
                ..
            } => {
                let is_other = |it: &mut Box<Expr>| {
                    source::text(it).is_some_and(|it| it != "\\" && it.chars().count() < 2)
                };
                if let Some(escape) = escape_char.take_if(is_other) {
                    **pattern = tree::call(ESCAPED.name, [(**pattern).clone(), *escape]);
                }
                Ok(None)
            }
            Expr::Cast {
                expr: text,
                data_type,
                ..
            } => relative_time(source::text(text), data_type),
            Expr::TypedString(it) => relative_time(it.value.clone().into_string(), &it.data_type),
            Expr::Collate {
                expr: text,
                collation,
            } => match collation.to_string().trim_matches('"') {
                "C" | "POSIX" | "default" => Ok(Some((**text).clone())),
                _ => plan_err!(
                    "the collation {collation} is not supported: texts are compared by their bytes"
                ),
            },
            Expr::Interval(interval) => {
                if let Some(text) =
                    source::text(&interval.value).filter(|_| interval.leading_field.is_none())
                {
                    *interval.value =
                        Expr::value(Value::SingleQuotedString(intervals::with_units(&text)));
                }
                Ok(None)
            }
            _ => Ok(None),
        }
    }
}

/// The cast of a word such as `'today'` to a time.
fn relative_time(text: Option<String>, to: &DataType) -> Result<Option<Expr>> {
    let time = match text.unwrap_or_default().trim().to_lowercase().as_str() {
        _ if !matches!(to, DataType::Date | DataType::Timestamp(..)) => return Ok(None),
        "now" => "now()",
        "today" => "current_date",
        "yesterday" => "current_date - 1",
        "tomorrow" => "current_date + 1",
        _ => return Ok(None),
    };
    macros::fill(&format!("CAST({time} AS {to})"), &[]).map(Some)
}

/// Replaces the positions in `ROLLUP (1, 2)`, `CUBE` and `GROUPING SETS` by their columns.
fn resolve_positions(select: &mut Select) {
    let GroupByExpr::Expressions(groups, _) = &mut select.group_by else {
        return;
    };
    for group in groups {
        let (Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets)) = group else {
            continue;
        };
        for key in sets.iter_mut().flatten() {
            let position = key.to_string().parse::<usize>().ok();
            let items = position.and_then(|it| select.projection.get(..it));
            let values = items.unwrap_or_default().iter().map(|item| match item {
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
                    Some(expr)
                }
                _ => None,
            });
            if let Some([.., value]) = values.collect::<Option<Vec<_>>>().as_deref() {
                *key = Expr::clone(value);
            }
        }
    }
}

impl VisitorMut for Rewriter {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if self.dialect == Dialect::Postgres {
            titles::add_aliases(query);
        }
        let offset = match &query.limit_clause {
            Some(LimitClause::LimitOffset {
                limit: None,
                offset,
                ..
            }) => offset.clone(),
            Some(_) => return ControlFlow::Continue(()),
            None => None,
        };
        if let Some(fetch) = query.fetch.take_if(|it| !it.with_ties && !it.percent) {
            let limit = fetch
                .quantity
                .or(Some(Expr::value(Value::Number("1".to_owned(), false))));
            query.limit_clause = Some(LimitClause::LimitOffset {
                limit,
                offset,
                limit_by: Vec::new(),
            });
        }
        ControlFlow::Continue(())
    }

    /// In DataFusion's dialect, a macro is named as it is written.
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        resolve_positions(select);
        if self.dialect == Dialect::Postgres {
            return ControlFlow::Continue(());
        }
        let mut names = BTreeSet::new();
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr @ Expr::Function(_)) = item
                && self.replacement(expr).is_ok_and(|it| it.is_some())
                && names.insert(expr.to_string())
            {
                *item = SelectItem::ExprWithAlias {
                    alias: Ident::with_quote('"', expr.to_string()),
                    expr: expr.clone(),
                };
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        self.flow(rows::rewrite_table(table, self.dialect, &self.names))
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        self.flow(
            self.replacement(expr)
                .map(|found| found.into_iter().for_each(|it| *expr = it)),
        )
    }
}
