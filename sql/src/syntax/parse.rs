//! Parses a query, and replaces what DataFusion does not know: `read_csv` and its kin, paths of JSON, long integers,
//! `year(…)` and its kin, repeated columns.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use datafusion::common::{DataFusionError, Result};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    CastKind, DataType, ExactNumberInfo, Expr, Ident, ObjectName, Select, SelectFlavor, SelectItem,
    TableFactor, Value, VisitorMut, WildcardAdditionalOptions,
};
use marline_reader::values::DIGITS_MAX;

use super::mentions::Mentions;
use super::titles::Titles;
use super::views::{self, Dialects};
use super::{aggregates, dialect, paths, tree, walk};
use crate::dialects::Dialect;
use crate::source::Source;

/// Parts of dates that DuckDB has as functions.
const DATE_PARTS: [&str; 8] = [
    "year", "quarter", "month", "week", "day", "hour", "minute", "second",
];

/// A parsed query.
pub struct Query {
    pub statement: Statement,
    /// Calls such as `read_csv(…)`, by the name of the table that stands for each.
    pub calls: BTreeMap<String, Source>,
    /// Names of tables that are in single quotes, as those of files are.
    pub quoted: BTreeSet<String>,
    pub mentions: Mentions,
    pub titles: Titles,
}

/// Parses one statement, with the views among the definitions of `tables` that it reads.
///
/// # Errors
/// Its syntax is invalid, or an argument of a function that reads files.
pub fn parse(sql: &str, tables: &BTreeMap<String, String>, dialects: Dialects) -> Result<Query> {
    let mut statement = dialect::parse(sql, dialects.of_query)?;
    let titles = match dialects.of_query {
        Dialect::Postgres => Titles::of(&statement),
        Dialect::DataFusion => Titles::default(),
    };
    views::define(&mut statement, tables, dialects)?;
    let (mut rewriter, mut mentions) = (Rewriter::default(), Mentions::default());
    if let Statement::Statement(tree) = &mut statement {
        walk::change(tree, &mut rewriter);
        walk::change(tree, &mut mentions);
    }
    if let Some(error) = rewriter.error {
        return Err(error);
    }
    Ok(Query {
        statement,
        calls: rewriter.calls,
        quoted: rewriter.quoted,
        mentions,
        titles,
    })
}

#[derive(Default)]
struct Rewriter {
    calls: BTreeMap<String, Source>,
    quoted: BTreeSet<String>,
    error: Option<DataFusionError>,
}

impl Rewriter {
    /// Ends the walk at an error.
    fn flow<T>(&mut self, result: Result<T>) -> ControlFlow<(), T> {
        result
            .map_err(|it| self.error = Some(it))
            .map_or(ControlFlow::Break(()), ControlFlow::Continue)
    }
}

impl VisitorMut for Rewriter {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        select.projection.iter_mut().for_each(aggregates::keep_name);
        // `FROM 'a.csv'` alone returns all columns, as in DuckDB.
        if select.flavor == SelectFlavor::FromFirstNoSelect {
            select.flavor = SelectFlavor::FromFirst;
            select.projection = vec![SelectItem::Wildcard(WildcardAdditionalOptions::default())];
        }
        ControlFlow::Continue(())
    }

    /// DataFusion rejects two columns with the same expression.
    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for item in &mut select.projection {
            let SelectItem::UnnamedExpr(expr) = item else {
                continue;
            };
            let text = expr.to_string();
            let count = counts.entry(text.clone()).or_default();
            if *count > 0 {
                let name = tree::name(expr).map_or(&text, |it| &it.value);
                let (alias, expr) = (
                    Ident::with_quote('"', format!("{name}_{count}")),
                    expr.clone(),
                );
                *item = SelectItem::ExprWithAlias { expr, alias };
            }
            *count += 1;
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        let TableFactor::Table { name, args, .. } = factor else {
            return ControlFlow::Continue(());
        };
        let function = name.to_string().to_ascii_lowercase();
        let quoted = name
            .0
            .iter()
            .filter_map(|it| it.as_ident())
            .filter(|it| it.quote_style == Some('\''));
        self.quoted.extend(quoted.map(|it| it.value.clone()));
        if let Some(arguments) = args
            && let Some(source) = self.flow(Source::of_call(&function, &arguments.args))?
        {
            let table = format!("{function}({})", self.calls.len() + 1);
            (*name, *args) = (ObjectName::from(vec![Ident::with_quote('"', &table)]), None);
            self.calls.insert(table, source);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        // DataFusion would round such an integer to a floating-point number.
        if let Expr::Value(literal) = expr
            && let Value::Number(digits, _) = &literal.value
            && digits.len() <= usize::from(DIGITS_MAX)
            && digits.parse::<u128>().is_ok_and(|it| it > u64::MAX.into())
        {
            *expr = Expr::Cast {
                kind: CastKind::Cast,
                expr: Box::new(Expr::value(Value::SingleQuotedString(digits.clone()))),
                data_type: DataType::Decimal(ExactNumberInfo::PrecisionAndScale(
                    DIGITS_MAX.into(),
                    0,
                )),
                format: None,
            };
        }
        if let Expr::Function(call) = expr
            && let part = tree::function_name(call)
            && DATE_PARTS.contains(&part.as_str())
            && let [date] = tree::arguments(call).collect::<Vec<_>>()[..]
        {
            let part = Expr::value(Value::SingleQuotedString(part));
            *expr = tree::call("date_part", [part, date.clone()]);
        }
        self.flow(aggregates::rewrite(expr))?;
        self.flow(paths::rewrite(expr))
    }
}
