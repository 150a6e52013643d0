//! What a query does with the columns of a table. Where the values of a column allow several types, this decides.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use datafusion::sql::sqlparser::ast::Expr;
use datafusion::sql::sqlparser::tokenizer::Span;

use super::tree;
use crate::schema::fold;
use crate::text::options::Label;

/// What a query does with one occurrence of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It returns, counts or groups it.
    Neutral,
    /// As in `LIKE` and `replace`.
    Text,
    /// A cast to another type than text.
    Cast,
    /// As in `sum` and `*`.
    Number,
    /// As in `WHERE paid`.
    Condition,
    /// As in `ORDER BY` and `max`.
    Sorted,
    /// As in `> '10'`.
    Bounded,
    /// As in `> now()`, `= '2026-01-01'` and `extract`.
    Compared,
    /// As in `= 10`.
    Equal,
    /// Any other use that depends on the type.
    Other,
    /// The same where the name is probably that of another table's column.
    Foreign,
}

/// The uses of a name.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    /// Whether it is used as a text, as in `LIKE` and `replace`.
    pub is_text: bool,
    /// Whether it is used as a number, as in `sum` and `*`.
    pub is_number: bool,
    /// Whether the result depends on the order of its values.
    pub is_sorted: bool,
    /// Whether the result depends on its type: it is not only returned, counted, grouped or used as a text.
    pub is_computed: bool,
}

/// The uses of a table in a statement.
#[derive(Debug, Clone, Default)]
pub struct Uses {
    /// For each folded name, by place: the role, and the expression that denotes the column.
    pub(super) occurrences: HashMap<String, BTreeMap<Span, (Role, Expr)>>,
    /// The aliases under which each name is returned.
    aliases: HashMap<String, Vec<String>>,
    /// Whether the rows of several tables may be combined, as by `UNION`.
    pub(super) has_union: bool,
    /// The places of occurrences in a `SELECT` that reads the table itself.
    pub(super) direct: BTreeSet<Span>,
    /// Whether a query returns `*`.
    pub has_wildcard: bool,
    /// Whether a column is sorted or renamed by a position with an unknown name, and so may be any of them.
    pub(super) hides_names: bool,
    /// The texts with which columns are compared.
    pub labels: BTreeSet<Label>,
    /// The folded names that are tested for NULL.
    pub null_tests: BTreeSet<String>,
}

impl Uses {
    /// The occurrences of a name and of its aliases: place, role and expression.
    pub fn occurrences(&self, name: &str) -> impl Iterator<Item = (Span, Role, &Expr)> {
        let (mut names, mut next) = (vec![fold(name)], 0);
        while let Some(name) = names.get(next) {
            for alias in self.aliases.get(name).into_iter().flatten() {
                if !names.contains(alias) {
                    names.push(alias.clone());
                }
            }
            next += 1;
        }
        let all = names.into_iter().filter_map(|it| self.occurrences.get(&it));
        all.flatten().map(|(span, it)| (*span, it.0, &it.1))
    }

    /// Whether a name has one of these roles.
    pub fn has_role(&self, name: &str, roles: &[Role]) -> bool {
        self.occurrences(name).any(|it| roles.contains(&it.1))
    }

    /// Whether a name may be sorted together with the rows of other tables.
    pub fn is_sorted_in_union(&self, name: &str) -> bool {
        self.has_union
            && self
                .occurrences(name)
                .any(|it| it.1 == Role::Sorted && !self.direct.contains(&it.0))
    }

    /// The uses of a name.
    pub fn of(&self, name: &str) -> Usage {
        let is_text = self.has_role(name, &[Role::Text]);
        let computes = |role| match role {
            Role::Neutral | Role::Text => false,
            Role::Cast => !is_text,
            _ => true,
        };
        Usage {
            is_text,
            is_number: self.has_role(name, &[Role::Number]),
            is_sorted: self.has_role(name, &[Role::Sorted, Role::Bounded]),
            is_computed: self.hides_names || self.occurrences(name).any(|it| computes(it.1)),
        }
    }

    /// Whether a name occurs in an expression.
    pub fn is_named(&self, name: &str) -> bool {
        self.occurrences.contains_key(&fold(name))
    }

    /// Whether a name occurs without quotes, and so in no particular letter case.
    pub fn is_unquoted(&self, name: &str) -> bool {
        let all = self.occurrences.get(&fold(name)).into_iter().flatten();
        all.filter(|(_, it)| it.0 != Role::Foreign)
            .filter_map(|(_, it)| tree::name(&it.1))
            .any(|it| it.quote_style.is_none())
    }

    pub(super) fn add_alias(&mut self, name: &str, alias: &str) {
        self.aliases
            .entry(fold(name))
            .or_default()
            .push(fold(alias));
    }
}
