//! What a query does with each name. Where the values of a column allow several types, this decides.
//!
//! Names are not resolved: columns of different tables with the same name share their uses.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator as Operator, CastKind, Expr, FunctionArg, FunctionArgExpr, FunctionArguments,
    GroupByExpr, OrderByKind, Query, Select, SelectItem, Statement, Visit, Visitor,
};

use crate::schema::fold;
use crate::source;
use crate::text::values::{self, Notation};

/// Functions whose first argument is a text.
const TEXT_FUNCTIONS: [&str; 29] = [
    "btrim",
    "char_length",
    "concat",
    "contains",
    "ends_with",
    "instr",
    "left",
    "length",
    "lower",
    "lpad",
    "ltrim",
    "nullif",
    "regexp_like",
    "regexp_match",
    "regexp_replace",
    "replace",
    "right",
    "rpad",
    "rtrim",
    "split_part",
    "starts_with",
    "string_agg",
    "string_to_array",
    "strpos",
    "to_date",
    "to_timestamp",
    "to_unixtime",
    "translate",
    "upper",
];
/// Functions whose first argument is a number.
const NUMBER_FUNCTIONS: [&str; 10] = [
    "abs", "avg", "ceil", "floor", "mean", "median", "round", "stddev", "sum", "var",
];

/// The uses of a name.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// Whether it is used as a text, as in `LIKE` and `replace`.
    pub is_text: bool,
    /// Whether it is used as a number, as in `sum` and `*`.
    pub is_number: bool,
    /// Whether the result depends on its type: it is not only returned, counted, grouped or used as a text.
    pub is_computed: bool,
}

/// How often a name occurs.
#[derive(Debug, Default)]
struct Counts {
    all: usize,
    as_text: usize,
    as_number: usize,
    in_cast: usize,
    /// Where its type does not matter.
    neutral: usize,
    /// The aliases under which it is returned.
    aliases: Vec<String>,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Uses {
    counts: HashMap<String, Counts>,
    /// Whether a query returns `*`.
    pub has_wildcard: bool,
    /// Whether such a query is ordered by position, and so by any column.
    sorts_wildcard: bool,
    /// The string literals.
    pub texts: BTreeSet<String>,
}

/// The folded name of the column or field that an expression denotes.
fn name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(fold(&name.value)),
        Expr::CompoundIdentifier(parts) => Some(fold(&parts.last()?.value)),
        Expr::Nested(inner) => name(inner),
        _ => None,
    }
}

/// Whether an expression is a literal that is neither a plain number nor a date of ISO 8601.
fn is_plain_text(expr: &Expr) -> bool {
    source::text(expr)
        .is_some_and(|it| !values::is_iso(&it) && values::number(&it, Notation::Plain).is_none())
}

impl Uses {
    /// The uses in a statement.
    pub fn collect(statement: &Statement) -> Uses {
        let mut uses = Uses::default();
        let _ = statement.visit(&mut uses);
        uses
    }

    /// The uses of a name.
    pub fn of(&self, name: &str) -> Usage {
        let Some(counts) = self.counts.get(&fold(name)) else {
            return Usage {
                is_computed: self.sorts_wildcard,
                ..Usage::default()
            };
        };
        let unused_aliases = counts
            .aliases
            .iter()
            .filter(|it| **it == fold(name) || !self.is_named(it))
            .count();
        let casts = if counts.as_text > 0 {
            counts.in_cast
        } else {
            0
        };
        Usage {
            is_text: counts.as_text > 0,
            is_number: counts.as_number > 0,
            is_computed: self.sorts_wildcard
                || counts.all > counts.as_text + counts.neutral + casts + unused_aliases,
        }
    }

    /// Whether a name occurs in an expression.
    pub fn is_named(&self, name: &str) -> bool {
        self.counts.contains_key(&fold(name))
    }

    fn count(&mut self, expr: &Expr, counter: fn(&mut Counts) -> &mut usize) {
        if let Some(name) = name(expr) {
            *counter(self.counts.entry(name).or_default()) += 1;
        }
    }

    fn count_operands(&mut self, left: &Expr, operator: &Operator, right: &Expr) {
        for (one, other) in [(left, right), (right, left)] {
            match operator {
                Operator::Plus
                | Operator::Minus
                | Operator::Multiply
                | Operator::Divide
                | Operator::Modulo => {
                    self.count(one, |it| &mut it.as_number);
                }
                Operator::Eq | Operator::NotEq if is_plain_text(other) => {
                    self.count(one, |it| &mut it.as_text)
                }
                Operator::StringConcat
                | Operator::PGRegexMatch
                | Operator::PGRegexIMatch
                | Operator::PGRegexNotMatch => {
                    self.count(one, |it| &mut it.as_text);
                }
                _ => {}
            }
        }
    }
}

impl Visitor for Uses {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let (Some(order), Some(select)) = (&query.order_by, query.body.as_select()) else {
            return ControlFlow::Continue(());
        };
        let positions: Vec<usize> = match &order.kind {
            OrderByKind::All(_) => (1..=select.projection.len()).collect(),
            OrderByKind::Expressions(all) => all
                .iter()
                .filter_map(|it| it.expr.to_string().parse().ok())
                .collect(),
        };
        for position in positions {
            match select.projection.get(position.wrapping_sub(1)) {
                Some(SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) => {
                    self.count(expr, |it| &mut it.all)
                }
                _ => self.sorts_wildcard = true,
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        self.has_wildcard |= select.projection.is_empty();
        for item in &select.projection {
            match item {
                SelectItem::UnnamedExpr(expr) => self.count(expr, |it| &mut it.neutral),
                SelectItem::ExprWithAlias { expr, alias } => {
                    if let Some(name) = name(expr) {
                        self.counts
                            .entry(name)
                            .or_default()
                            .aliases
                            .push(fold(&alias.value));
                    }
                }
                _ => self.has_wildcard = true,
            }
        }
        if let GroupByExpr::Expressions(all, _) = &select.group_by {
            all.iter()
                .for_each(|expr| self.count(expr, |it| &mut it.neutral));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        self.texts.extend(source::text(expr));
        match expr {
            Expr::Identifier(_) => self.count(expr, |it| &mut it.all),
            Expr::CompoundIdentifier(parts) => {
                parts
                    .iter()
                    .for_each(|part| self.counts.entry(fold(&part.value)).or_default().all += 1);
            }
            Expr::IsNull(expr) | Expr::IsNotNull(expr) => self.count(expr, |it| &mut it.neutral),
            Expr::Like { expr, .. }
            | Expr::ILike { expr, .. }
            | Expr::SimilarTo { expr, .. }
            | Expr::Substring { expr, .. }
            | Expr::Trim { expr, .. }
            | Expr::Position { r#in: expr, .. } => self.count(expr, |it| &mut it.as_text),
            Expr::InList { expr, list, .. } if list.iter().any(is_plain_text) => {
                self.count(expr, |it| &mut it.as_text)
            }
            Expr::Cast {
                expr,
                kind,
                data_type,
                ..
            } => {
                let is_text = ["VARCHAR", "TEXT", "STRING", "CHAR"]
                    .iter()
                    .any(|it| data_type.to_string().starts_with(it));
                match (is_text, kind) {
                    (true, CastKind::Cast | CastKind::DoubleColon) => {
                        self.count(expr, |it| &mut it.as_text)
                    }
                    _ => self.count(expr, |it| &mut it.in_cast),
                }
            }
            Expr::BinaryOp { left, op, right } => self.count_operands(left, op, right),
            Expr::Function(function) => {
                if let FunctionArguments::List(list) = &function.args
                    && let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(first))) =
                        list.args.first()
                {
                    match function.name.to_string().to_ascii_lowercase().as_str() {
                        "count" => self.count(first, |it| &mut it.neutral),
                        name if TEXT_FUNCTIONS.contains(&name) => {
                            self.count(first, |it| &mut it.as_text)
                        }
                        name if NUMBER_FUNCTIONS.contains(&name) => {
                            self.count(first, |it| &mut it.as_number)
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}
