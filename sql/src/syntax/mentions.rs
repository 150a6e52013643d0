//! The names and labels in a query. They decide optional columns such as `filename` and some errors, but no type.

use std::collections::HashSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator as Operator, Expr, Ident, Select, SelectItem, TableFactor, VisitorMut,
};
use marline_reader::margins;
use marline_reader::options::Label;
use marline_reader::profile::Profile;

use super::tree;
use crate::schema::fold;
use crate::source;

/// What occurs in the expressions of a query.
#[derive(Default)]
pub struct Mentions {
    /// Folded names: all, and those without quotes.
    names: HashSet<String>,
    unquoted: HashSet<String>,
    /// Whether the query may read columns without naming them, as with `*`.
    pub has_wildcard: bool,
    /// The labels of totals with which columns are compared.
    pub labels: Vec<Label>,
}

impl Mentions {
    /// Whether a name occurs in an expression.
    pub fn is_named(&self, name: &str) -> bool {
        self.names.contains(&fold(name))
    }

    /// The error for a name that stands for fields in several letter cases, if these may be one field: the `objects`
    /// are enough for each to have at most one of them.
    pub fn find_twins(&self, fields: &[(String, Profile)], objects: u64) -> Option<String> {
        let named: Vec<_> = fields
            .iter()
            .filter(|it| self.unquoted.contains(&fold(&it.0)))
            .collect();
        for (at, (one, first)) in named.iter().enumerate() {
            let is_twin = |it: &&&(String, Profile)| {
                fold(&it.0) == fold(one) && (1..=objects).contains(&(first.count + it.1.count))
            };
            if let Some((other, _)) = named[at + 1..].iter().find(is_twin) {
                return Some(format!(
                    "the fields {one} and {other} differ only in letter case: name them in double quotes, as in \
                     coalesce(\"{one}\", \"{other}\")"
                ));
            }
        }
        let mut inner = fields
            .iter()
            .flat_map(|it| std::iter::successors(Some(&it.1), |it| it.elements.as_deref()));
        inner.find_map(|it| self.find_twins(&it.fields.as_ref()?.all, it.count))
    }

    fn add_name(&mut self, name: &Ident) {
        self.names.insert(fold(&name.value));
        self.unquoted
            .extend(name.quote_style.is_none().then(|| fold(&name.value)));
    }

    fn add_label(&mut self, column: &Expr, text: &Expr, ignores_case: bool) {
        let is_loose = ignores_case || tree::name(column).is_none();
        let text = source::text(text).filter(|it| margins::may_name_totals(it));
        self.labels
            .extend(text.map(|text| Label { text, is_loose }));
    }
}

impl VisitorMut for Mentions {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let is_wildcard = |it: &SelectItem| {
            matches!(
                it,
                SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)
            )
        };
        self.has_wildcard |= select.projection.iter().any(is_wildcard);
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        self.has_wildcard |= matches!(factor, TableFactor::Table { alias: Some(alias), .. } if !alias.columns.is_empty());
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match &*expr {
            Expr::Identifier(name) => self.add_name(name),
            Expr::CompoundIdentifier(parts) => parts.iter().for_each(|it| self.add_name(it)),
            Expr::BinaryOp {
                left,
                op: Operator::Eq | Operator::NotEq,
                right,
            }
            | Expr::IsDistinctFrom(left, right)
            | Expr::IsNotDistinctFrom(left, right) => {
                self.add_label(left, right, false);
                self.add_label(right, left, false);
            }
            Expr::BinaryOp {
                left,
                op: Operator::PGRegexMatch | Operator::PGRegexIMatch | Operator::PGRegexNotMatch,
                right,
            } => self.add_label(left, right, true),
            Expr::Like { expr, pattern, .. } | Expr::SimilarTo { expr, pattern, .. } => {
                self.add_label(expr, pattern, false)
            }
            Expr::ILike { expr, pattern, .. } => self.add_label(expr, pattern, true),
            Expr::InList { expr, list, .. } => {
                list.iter().for_each(|it| self.add_label(expr, it, false))
            }
            Expr::Case {
                operand: Some(operand),
                conditions,
                ..
            } => conditions
                .iter()
                .for_each(|it| self.add_label(operand, &it.condition, false)),
            Expr::Function(call) => {
                if let ("starts_with" | "contains" | "regexp_like", [column, text, ..]) = (
                    &*tree::function_name(call),
                    &tree::arguments(call).collect::<Vec<_>>()[..],
                ) {
                    self.add_label(column, text, true);
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}
