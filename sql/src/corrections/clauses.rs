//! Syntax that DataFusion accepts, and then ignores or misreads.

use std::ops::ControlFlow;

use datafusion::common::{Result, plan_err};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, GroupByExpr, NamedWindowExpr, Select, SelectItem, TableFactor, Value,
    VisitorMut, WindowSpec, WindowType,
};

use crate::syntax::walk;

/// Rewrites `SIMILAR TO`, comparisons of rows, and intervals without quotes.
///
/// # Errors
/// The statement has a clause that would be ignored.
pub fn correct(statement: &mut Statement) -> Result<()> {
    let mut clauses = Clauses(None);
    if let Statement::Statement(tree) = statement {
        walk::change(tree, &mut clauses);
    }
    match clauses.0 {
        Some([clause, remedy]) => plan_err!("{clause} is not supported: use {remedy}"),
        None => Ok(()),
    }
}

/// Has the refused clause, and what to use instead.
struct Clauses(Option<[&'static str; 2]>);

impl Clauses {
    fn check_window(&mut self, window: &WindowSpec) -> ControlFlow<()> {
        self.refuse_if(
            window.window_name.is_some(),
            "a window that extends another",
            "OVER name, or a whole definition",
        )
    }

    fn refuse_if(
        &mut self,
        is_used: bool,
        clause: &'static str,
        remedy: &'static str,
    ) -> ControlFlow<()> {
        if !is_used {
            return ControlFlow::Continue(());
        }
        self.0 = Some([clause, remedy]);
        ControlFlow::Break(())
    }
}

/// The regular expression for a pattern of `SIMILAR TO`. DataFusion misreads escapes and classes in it.
fn regular_expression(pattern: &str) -> String {
    let (mut text, mut letters, mut brackets) = (String::new(), pattern.chars(), 0);
    while let Some(letter) = letters.next() {
        brackets += i32::from(letter == '[') - i32::from(letter == ']' && brackets > 0);
        match letter {
            '\\' => text.extend([letter].into_iter().chain(letters.next())),
            _ if brackets > 0 => text.push(letter),
            '%' => text.push_str(".*"),
            '_' => text.push('.'),
            '.' | '^' | '$' => text.extend(['\\', letter]),
            _ => text.push(letter),
        }
    }
    format!("(?s)^(?:{text})$")
}

fn row(expr: &Expr) -> Option<&[Expr]> {
    match expr {
        Expr::Tuple(values) => Some(values),
        Expr::Nested(inner) => row(inner),
        _ => None,
    }
}

/// `(a, b) < (c, d)` as `a < c OR a = c AND b < d`. DataFusion would take NULL for the lowest value.
fn compare_rows(left: &Expr, operator: &BinaryOperator, right: &Expr) -> Option<Expr> {
    use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
    let (left, right) = (row(left)?, row(right)?);
    let strict = match operator {
        _ if left.len() != right.len() => return None,
        Lt | LtEq => Lt,
        Gt | GtEq => Gt,
        Eq | NotEq => operator.clone(),
        _ => return None,
    };
    let join = |left: Expr, op: BinaryOperator, right: Expr| Expr::BinaryOp {
        left: left.into(),
        op,
        right: right.into(),
    };
    let compare = |(one, other): (&Expr, &Expr), op: &BinaryOperator| {
        join(one.clone(), op.clone(), other.clone())
    };
    let mut pairs = left.iter().zip(right).rev();
    let last = compare(pairs.next()?, operator);
    Some(pairs.fold(last, |rest, it| match strict {
        Eq => join(compare(it, &Eq), And, rest),
        NotEq => join(compare(it, &NotEq), Or, rest),
        _ => join(compare(it, &strict), Or, join(compare(it, &Eq), And, rest)),
    }))
}

impl VisitorMut for Clauses {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let (GroupByExpr::All(modifiers) | GroupByExpr::Expressions(_, modifiers)) =
            &select.group_by;
        for definition in &select.named_window {
            if let NamedWindowExpr::WindowSpec(window) = &definition.1 {
                self.check_window(window)?;
            }
        }
        let has_pattern = select.projection.iter().any(|item| {
            matches!(item, SelectItem::Wildcard(it) | SelectItem::QualifiedWildcard(_, it) if it.opt_ilike.is_some())
        });
        self.refuse_if(
            !modifiers.is_empty(),
            "GROUP BY with WITH",
            "GROUP BY ROLLUP (columns) or CUBE (columns)",
        )?;
        self.refuse_if(has_pattern, "* ILIKE", "a list of columns")?;
        self.refuse_if(
            !select.connect_by.is_empty(),
            "CONNECT BY",
            "WITH RECURSIVE",
        )?;
        self.refuse_if(select.prewhere.is_some(), "PREWHERE", "WHERE")
    }

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        let is_sampled = matches!(
            table,
            TableFactor::Table {
                sample: Some(_),
                ..
            } | TableFactor::Derived {
                sample: Some(_),
                ..
            }
        );
        self.refuse_if(is_sampled, "TABLESAMPLE", "WHERE random() < fraction")
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Function(call) = expr
            && let Some(WindowType::WindowSpec(window)) = &call.over
        {
            self.check_window(window)?;
        } else if let Expr::Interval(interval) = expr
            && let Expr::Value(it) = &mut *interval.value
            && let Value::Number(number, _) = &it.value
        {
            // The frame of a window accepts only text.
            it.value = Value::SingleQuotedString(number.clone());
        } else if let Expr::SimilarTo {
            expr: left,
            pattern,
            negated,
            escape_char: None,
        } = expr
        {
            let text = match &**pattern {
                Expr::Value(it) => it.clone().into_string(),
                _ => None,
            };
            self.refuse_if(
                text.is_none(),
                "SIMILAR TO with a computed pattern",
                "~ or LIKE",
            )?;
            let regex = Value::SingleQuotedString(regular_expression(&text.unwrap_or_default()));
            *expr = Expr::BinaryOp {
                left: left.clone(),
                op: if *negated {
                    BinaryOperator::PGRegexNotMatch
                } else {
                    BinaryOperator::PGRegexMatch
                },
                right: Expr::value(regex).into(),
            };
        } else if let Expr::BinaryOp { left, op, right } = expr
            && let Some(compared) = compare_rows(left, op, right)
        {
            *expr = compared;
        } else if let Expr::Between { expr, .. } = expr {
            self.refuse_if(row(expr).is_some(), "BETWEEN of rows", ">= and <=")?;
        }
        ControlFlow::Continue(())
    }
}
