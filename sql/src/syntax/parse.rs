//! Parses a query, and replaces what DataFusion does not know: `read_csv` and its kin, paths of JSON, long integers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use datafusion::common::{DataFusionError, Result, plan_err};
use datafusion::sql::parser::{DFParserBuilder, Statement};
use datafusion::sql::sqlparser::ast::{
    CastKind, DataType, ExactNumberInfo, Expr, Ident, ObjectName, Select, SelectFlavor, SelectItem,
    TableFactor, Value, VisitMut, VisitorMut, WildcardAdditionalOptions,
};

use super::dialect::Marline;
use super::paths;
use super::uses::Uses;
use crate::source::Source;
use crate::text::values::DIGITS_MAX;

/// A parsed query.
pub struct Query {
    pub statement: Statement,
    /// Calls such as `read_csv(…)`, by the name of the table that stands for each.
    pub calls: BTreeMap<String, Source>,
    /// Names of tables that are in single quotes, as those of files are.
    pub quoted: BTreeSet<String>,
    pub uses: Uses,
}

/// Parses one statement.
///
/// # Errors
/// Its syntax is invalid, or an argument of a function that reads files.
pub fn parse(sql: &str) -> Result<Query> {
    let mut statements = DFParserBuilder::new(sql)
        .with_dialect(&Marline)
        .build()?
        .parse_statements()?;
    let (Some(mut statement), true) = (statements.pop_front(), statements.is_empty()) else {
        return plan_err!("SQL takes exactly one statement");
    };
    let (mut rewriter, mut uses) = (Rewriter::default(), Uses::default());
    if let Statement::Statement(tree) = &mut statement {
        if let ControlFlow::Break(error) = tree.visit(&mut rewriter) {
            return Err(error);
        }
        uses = Uses::collect(tree);
    }
    Ok(Query {
        statement,
        calls: rewriter.calls,
        quoted: rewriter.quoted,
        uses,
    })
}

#[derive(Default)]
struct Rewriter {
    calls: BTreeMap<String, Source>,
    quoted: BTreeSet<String>,
}

fn flow<T>(result: Result<T>) -> ControlFlow<DataFusionError, T> {
    result.map_or_else(ControlFlow::Break, ControlFlow::Continue)
}

impl VisitorMut for Rewriter {
    type Break = DataFusionError;

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<DataFusionError> {
        // `FROM 'a.csv'` alone returns all columns, as in DuckDB.
        if select.flavor == SelectFlavor::FromFirstNoSelect {
            select.flavor = SelectFlavor::FromFirst;
            select.projection = vec![SelectItem::Wildcard(WildcardAdditionalOptions::default())];
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<DataFusionError> {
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
            && let Some(source) = flow(Source::of_call(&function, &arguments.args))?
        {
            let table = format!("{function}({})", self.calls.len() + 1);
            (*name, *args) = (ObjectName::from(vec![Ident::with_quote('"', &table)]), None);
            self.calls.insert(table, source);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<DataFusionError> {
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
                array: false,
                format: None,
            };
        }
        flow(paths::rewrite(expr))
    }
}
