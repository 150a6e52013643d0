//! What a query does with the columns of a table. Where the values of a column allow several types, this decides.
//!
//! Names are not resolved, because that needs the types. An occurrence belongs to the table unless its qualifier is
//! another table, or its `SELECT` reads only other tables.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator as Operator, CaseWhen, CastKind, DataType, Distinct, Expr, Function,
    FunctionArgumentClause, FunctionArguments, GroupByExpr, NamedWindowExpr, ObjectName,
    OrderByExpr, OrderByKind, Query, Select, SelectItem, SetExpr, Statement, TableAlias,
    TableFactor, UnaryOperator, Visit, Visitor, WindowType, visit_relations,
};
use datafusion::sql::sqlparser::tokenizer::Span;

use super::tree;
use crate::schema::fold;
use crate::source;
use crate::text::options::Label;
use crate::text::values::{self, Notation};

/// Functions whose first argument is a text.
const TEXT_FUNCTIONS: [&str; 26] = [
    "btrim",
    "char_length",
    "concat",
    "ends_with",
    "instr",
    "left",
    "length",
    "lower",
    "lpad",
    "ltrim",
    "nullif",
    "regexp_match",
    "regexp_replace",
    "replace",
    "right",
    "rpad",
    "rtrim",
    "split_part",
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
    /// It sorts the column without naming it, as in `SELECT * … ORDER BY 1`.
    Position,
    /// As in `> '10'`.
    Bounded,
    /// As in `> now()`, `= '2026-01-01'` and `extract`.
    Compared,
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
    occurrences: HashMap<String, BTreeMap<Span, (Role, Expr)>>,
    /// The aliases under which each name is returned.
    aliases: HashMap<String, Vec<String>>,
    /// Positions of columns, from 0, with their name in a list of aliases. `None`: the position is sorted.
    positions: Vec<(usize, Option<String>)>,
    /// Whether a query returns `*`.
    pub has_wildcard: bool,
    /// Whether such a query is ordered by position or renames its columns, and so may compute with any of them.
    hides_names: bool,
    /// The texts with which columns are compared.
    pub labels: BTreeSet<Label>,
    /// The folded names that are tested for NULL.
    pub null_tests: BTreeSet<String>,
}

/// Whether an expression is a literal that is neither a plain number nor a date of ISO 8601.
fn is_plain_text(expr: &Expr) -> bool {
    source::text(expr)
        .is_some_and(|it| !values::is_iso(&it) && values::number(&it, Notation::Plain).is_none())
}

/// The role of a column that is compared with `bound` by `<` or its kin.
fn bounded_by(bound: &Expr) -> Role {
    match source::text(bound) {
        Some(text) if text.contains(|it: char| it.is_ascii_digit()) => Role::Bounded,
        Some(_) => Role::Text,
        None => Role::Compared,
    }
}

/// The role of a column that is cast to a type.
fn cast_to(kind: &CastKind, data_type: &DataType) -> Role {
    let is_text = ["VARCHAR", "TEXT", "STRING", "CHAR"]
        .iter()
        .any(|it| data_type.to_string().starts_with(it));
    match (is_text, kind) {
        (true, CastKind::Cast | CastKind::DoubleColon) => Role::Text,
        _ => Role::Cast,
    }
}

fn table_name(name: &ObjectName) -> String {
    let last = name.0.last().and_then(|it| it.as_ident());
    last.map(|it| fold(&it.value)).unwrap_or_default()
}

impl Uses {
    /// The uses of the table with this name.
    pub fn collect(statement: &Statement, table: &str) -> Uses {
        let mut collector = Collector {
            uses: Uses::default(),
            sources: BTreeSet::from([fold(table)]),
            qualifiers: Vec::new(),
            rewritten: HashMap::new(),
            scopes: Vec::new(),
        };
        let _ = statement.visit(&mut collector);
        collector.uses
    }

    /// The same with the uses of positions added to the names of these columns.
    pub fn with_columns(&self, names: &[&str]) -> Uses {
        let mut uses = self.clone();
        for (position, alias) in &self.positions {
            match (names.get(*position), alias) {
                (None, _) => {}
                (Some(name), None) => uses.sort_by_position(name),
                (Some(name), Some(alias)) => uses.add_alias(name, alias),
            }
        }
        uses
    }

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
            is_sorted: self.has_role(name, &[Role::Sorted, Role::Position, Role::Bounded]),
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

    fn add_alias(&mut self, name: &str, alias: &str) {
        self.aliases
            .entry(fold(name))
            .or_default()
            .push(fold(alias));
    }

    fn sort_by_position(&mut self, name: &str) {
        let occurrence = (Role::Position, Expr::Identifier(name.into()));
        let all = self.occurrences.entry(fold(name)).or_default();
        all.insert(Span::empty(), occurrence);
    }
}

/// Visits an expression before its operands: the first role of an occurrence counts.
struct Collector {
    uses: Uses,
    /// The table, and the common table expressions that read it.
    sources: BTreeSet<String>,
    /// The qualifiers of the tables in scope, each with whether it reads the table.
    qualifiers: Vec<(String, bool)>,
    /// The [rewritten](rewritten_names) names of each common table expression.
    rewritten: HashMap<String, BTreeSet<String>>,
    /// The enclosing queries and `SELECT`s.
    scopes: Vec<Scope>,
}

/// A query or a `SELECT`.
struct Scope {
    /// Whether it reads the table.
    is_own: bool,
    /// The number of qualifiers outside of it.
    qualifiers: usize,
    /// The [rewritten](rewritten_names) names of its only table.
    rewritten: BTreeSet<String>,
}

impl Collector {
    fn enter(&mut self, is_own: bool, select: Option<&Select>) {
        let only = match select.map(|it| it.from.as_slice()) {
            Some([table]) if table.joins.is_empty() => Some(&table.relation),
            _ => None,
        };
        let rewritten = match only {
            Some(TableFactor::Table { name, .. }) => self.rewritten.get(&table_name(name)).cloned(),
            Some(TableFactor::Derived { subquery, .. }) => Some(rewritten_names(subquery)),
            _ => None,
        };
        self.scopes.push(Scope {
            is_own,
            qualifiers: self.qualifiers.len(),
            rewritten: rewritten.unwrap_or_default(),
        });
    }

    fn leave(&mut self) {
        if let Some(scope) = self.scopes.pop() {
            self.qualifiers.truncate(scope.qualifiers);
        }
    }

    fn reads(&self, part: &impl Visit) -> bool {
        let check = |name: &ObjectName| match self.sources.contains(&table_name(name)) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        };
        visit_relations(part, check).is_break()
    }

    fn is_own(&self, column: &Expr) -> bool {
        let qualifier = match column {
            Expr::CompoundIdentifier(parts) => fold(&parts[0].value),
            _ => String::new(),
        };
        let mut tables = self.qualifiers.iter().rev();
        match tables.find(|it| it.0 == qualifier) {
            Some((_, is_own)) => *is_own,
            None => self.scopes.last().is_none_or(|it| it.is_own),
        }
    }

    /// Adds an occurrence if `expr` is a name.
    fn add(&mut self, expr: &Expr, role: Role) {
        if let Some(column) = tree::name(expr).and(tree::subject(expr)) {
            self.add_at(column, column, role);
        }
    }

    /// Adds an occurrence of `column` at the place of `written`.
    fn add_at(&mut self, written: &Expr, column: &Expr, role: Role) {
        let Some(name) = tree::name(column) else {
            return;
        };
        let is_rewritten = matches!(column, Expr::Identifier(_))
            && self
                .scopes
                .last()
                .is_some_and(|it| it.rewritten.contains(&fold(&name.value)));
        let role = match role {
            _ if is_rewritten => Role::Neutral,
            _ if self.is_own(column) => role,
            Role::Neutral | Role::Text => Role::Neutral,
            _ => Role::Foreign,
        };
        let all = self.uses.occurrences.entry(fold(&name.value)).or_default();
        all.entry(tree::place(written).unwrap_or(Span::empty()))
            .or_insert_with(|| (role, column.clone()));
    }

    /// Adds a comparison, also one of a function such as `max(t)`.
    fn compare(&mut self, expr: &Expr, role: Role) {
        match tree::subject(expr).filter(|_| role != Role::Text) {
            Some(column) => self.add(column, role),
            None => self.add(expr, role),
        }
    }

    fn add_label(&mut self, column: &Expr, text: &Expr, ignores_case: bool) {
        self.uses
            .labels
            .extend(source::text(text).map(|text| Label {
                text,
                is_loose: ignores_case || tree::name(column).is_none(),
            }));
    }

    fn add_equality(&mut self, column: &Expr, other: &Expr) {
        self.add_label(column, other, false);
        if is_plain_text(other) {
            self.add(column, Role::Text);
        } else if source::text(other).is_some_and(|it| values::is_iso(&it)) {
            self.compare(column, Role::Compared);
        }
    }

    fn add_operand(&mut self, one: &Expr, operator: &Operator, other: &Expr) {
        match operator {
            Operator::Plus
            | Operator::Minus
            | Operator::Multiply
            | Operator::Divide
            | Operator::Modulo => self.add(one, Role::Number),
            Operator::And | Operator::Or => self.add(one, Role::Condition),
            Operator::StringConcat => self.add(one, Role::Text),
            Operator::PGRegexMatch | Operator::PGRegexIMatch | Operator::PGRegexNotMatch => {
                self.add_label(one, other, true);
                self.add(one, Role::Text);
            }
            _ if tree::is_equality(operator) => self.add_equality(one, other),
            _ if tree::is_range(operator) => self.compare(one, bounded_by(other)),
            _ => {}
        }
    }

    fn add_case(&mut self, operand: Option<&Expr>, cases: &[CaseWhen]) {
        for case in cases {
            match operand {
                Some(operand) => self.add_equality(operand, &case.condition),
                None => self.add(&case.condition, Role::Condition),
            }
        }
    }

    fn sort(&mut self, order: &[OrderByExpr]) {
        order.iter().for_each(|it| self.add(&it.expr, Role::Sorted));
    }

    /// Adds an expression of `GROUP BY`.
    fn group(&mut self, expr: &Expr) {
        match expr {
            Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) => {
                for member in sets.iter().flatten() {
                    self.add(member, Role::Neutral);
                }
            }
            _ => self.add(expr, Role::Neutral),
        }
    }

    fn add_call(&mut self, call: &Function) {
        let (at, role) = match tree::function_name(call).as_str() {
            "starts_with" | "contains" | "regexp_like" => {
                if let [column, text, ..] = tree::arguments(call).collect::<Vec<_>>()[..] {
                    self.add_label(column, text, true);
                }
                (0, Role::Text)
            }
            "count" | "grouping" => (0, Role::Neutral),
            "min" | "max" => (0, Role::Sorted),
            "date_part" => (1, Role::Compared),
            name if TEXT_FUNCTIONS.contains(&name) => (0, Role::Text),
            name if NUMBER_FUNCTIONS.contains(&name) => (0, Role::Number),
            _ => (0, Role::Other),
        };
        if let Some(argument) = tree::arguments(call).nth(at) {
            self.add(argument, role);
        }
        // DataFusion requires the same expression in `DISTINCT` and `ORDER BY`.
        if let FunctionArguments::List(list) = &call.args
            && list.duplicate_treatment.is_none()
        {
            for clause in &list.clauses {
                if let FunctionArgumentClause::OrderBy(order) = clause {
                    self.sort(order);
                }
            }
        }
        if let Some(WindowType::WindowSpec(window)) = &call.over {
            self.sort(&window.order_by);
        }
        self.sort(&call.within_group);
        call.filter
            .iter()
            .for_each(|it| self.add(it, Role::Condition));
    }

    /// Adds the qualifiers of a `SELECT`, and its lists of aliases.
    fn add_tables(&mut self, select: &Select) {
        let factors = select.from.iter().flat_map(|table| {
            let joined = table.joins.iter().map(|it| &it.relation);
            [&table.relation].into_iter().chain(joined)
        });
        for factor in factors {
            let (name, alias, query) = match factor {
                TableFactor::Table { name, alias, .. } => (Some(table_name(name)), alias, None),
                TableFactor::Derived {
                    subquery, alias, ..
                } => (None, alias, Some(&**subquery)),
                _ => continue,
            };
            let is_own = self.reads(factor);
            let qualifier = alias.as_ref().map(|it| fold(&it.name.value)).or(name);
            self.qualifiers.extend(qualifier.map(|it| (it, is_own)));
            if let Some(alias) = alias.as_ref().filter(|_| is_own) {
                self.rename(alias, query);
            }
        }
    }

    /// Adds an expression of a query's `ORDER BY`. `is_single`: the query is only this `SELECT`.
    fn add_order(&mut self, select: &Select, is_single: bool, expr: &Expr) {
        let is_result = |item: &SelectItem| match (item, expr) {
            (SelectItem::ExprWithAlias { expr, alias }, Expr::Identifier(name)) => {
                fold(&alias.value) == fold(&name.value) && tree::subject(expr).is_none()
            }
            _ => false,
        };
        match expr.to_string().parse::<usize>() {
            Ok(position) => {
                self.sort_result(select, position.wrapping_sub(1), is_single.then_some(expr));
            }
            Err(_) if select.projection.iter().any(is_result) => self.add(expr, Role::Neutral),
            Err(_) if matches!(&select.distinct, Some(Distinct::On(all)) if all.contains(expr)) => {
            }
            Err(_) => self.add(expr, Role::Sorted),
        }
    }

    /// Adds a sort by the result's column at `position`, from 0. `written`: that position in the query.
    fn sort_result(&mut self, select: &Select, position: usize, written: Option<&Expr>) {
        let items = select.projection.iter().take(position.saturating_add(1));
        match items.map(expression).collect::<Option<Vec<_>>>() {
            Some(all) if !all.is_empty() => match (all.get(position), written) {
                (Some(column), Some(written)) => self.add_at(written, column, Role::Sorted),
                (Some(column), None) => tree::name(column)
                    .into_iter()
                    .for_each(|it| self.uses.sort_by_position(&it.value)),
                (None, _) => {}
            },
            _ => {
                self.uses.hides_names = true;
                if select.projection.len() <= 1 && self.reads(&select.from) {
                    self.uses.positions.push((position, None));
                }
            }
        }
    }

    /// Adds a list of aliases as in `t(a, b)`, for the columns of a query or else of the table.
    fn rename(&mut self, alias: &TableAlias, query: Option<&Query>) {
        let items = query.and_then(|it| first_select(&it.body));
        let items = items.map_or(&[][..], |it| &it.projection);
        for (position, column) in alias.columns.iter().enumerate() {
            match items.get(position).and_then(expression) {
                Some(expr) => self.add_alias(expr, &column.name.value),
                None => {
                    self.uses.hides_names |= items.len() > 1;
                    let name = column.name.value.clone();
                    self.uses.positions.push((position, Some(name)));
                }
            }
        }
    }

    fn add_alias(&mut self, expr: &Expr, alias: &str) {
        if let Some(name) = tree::subject(expr).and_then(tree::name) {
            self.uses.add_alias(&name.value, alias);
        }
    }
}

/// The expression of a result's column; `None` for a wildcard.
fn expression(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

/// Whether an expression changes a text, beyond removing blanks and missing values.
fn rewrites_text(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(expr) | Expr::Cast { expr, .. } | Expr::Trim { expr, .. } => {
            rewrites_text(expr)
        }
        Expr::Substring { .. } => true,
        Expr::Function(call) => match tree::function_name(call).as_str() {
            "btrim" | "coalesce" | "ltrim" | "nullif" | "rtrim" => {
                tree::arguments(call).any(rewrites_text)
            }
            name => TEXT_FUNCTIONS.contains(&name),
        },
        _ => false,
    }
}

/// The folded aliases of such expressions in a query. After `replace(x, ',', '.') AS x`, `x` is not the file's column.
fn rewritten_names(query: &Query) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for item in first_select(&query.body)
        .into_iter()
        .flat_map(|it| &it.projection)
    {
        if let SelectItem::ExprWithAlias { expr, alias } = item
            && rewrites_text(expr)
        {
            names.insert(fold(&alias.value));
        }
    }
    names
}

/// The `SELECT` that names the columns of a query.
fn first_select(body: &SetExpr) -> Option<&Select> {
    match body {
        SetExpr::SetOperation { left, .. } => first_select(left),
        SetExpr::Query(query) => first_select(&query.body),
        _ => body.as_select(),
    }
}

impl Visitor for Collector {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        for table in query.with.iter().flat_map(|it| &it.cte_tables) {
            if self.reads(&table.query) {
                self.sources.insert(fold(&table.alias.name.value));
                self.rename(&table.alias, Some(&table.query));
                let name = fold(&table.alias.name.value);
                self.rewritten.insert(name, rewritten_names(&table.query));
            }
        }
        let is_own = match query.body.as_select() {
            Some(select) => self.reads(&select.from),
            None => self.reads(&query.body),
        };
        self.enter(is_own, query.body.as_select());
        if let (Some(order), Some(select)) = (&query.order_by, first_select(&query.body)) {
            self.add_tables(select);
            match &order.kind {
                OrderByKind::All(_) => (0..select.projection.len())
                    .for_each(|position| self.sort_result(select, position, None)),
                OrderByKind::Expressions(all) => {
                    let is_single = query.body.as_select().is_some();
                    all.iter()
                        .for_each(|it| self.add_order(select, is_single, &it.expr));
                }
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<()> {
        self.leave();
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<()> {
        let is_own = self.reads(&select.from);
        self.enter(is_own, Some(select));
        self.add_tables(select);
        self.uses.has_wildcard |= select.projection.is_empty();
        for item in &select.projection {
            match item {
                SelectItem::UnnamedExpr(expr) => self.add(expr, Role::Neutral),
                SelectItem::ExprWithAlias { expr, alias } => {
                    self.add(expr, Role::Neutral);
                    if tree::subject(expr).is_some_and(|it| self.is_own(it)) {
                        self.add_alias(expr, &alias.value);
                    }
                }
                _ => self.uses.has_wildcard = true,
            }
        }
        if let GroupByExpr::Expressions(all, _) = &select.group_by {
            all.iter().for_each(|expr| self.group(expr));
        }
        for window in &select.named_window {
            if let NamedWindowExpr::WindowSpec(window) = &window.1 {
                self.sort(&window.order_by);
            }
        }
        select
            .selection
            .iter()
            .for_each(|it| self.add(it, Role::Condition));
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &Select) -> ControlFlow<()> {
        self.leave();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        match expr {
            Expr::Identifier(_) => self.add(expr, Role::Other),
            Expr::CompoundIdentifier(parts) => {
                self.add(expr, Role::Other);
                for part in &parts[..parts.len() - 1] {
                    self.uses.occurrences.entry(fold(&part.value)).or_default();
                }
            }
            Expr::IsNull(column) | Expr::IsNotNull(column) => {
                self.add(column, Role::Neutral);
                let name = tree::subject(column).and_then(tree::name);
                self.uses.null_tests.extend(name.map(|it| fold(&it.value)));
            }
            Expr::Like {
                expr: column,
                pattern,
                ..
            }
            | Expr::ILike {
                expr: column,
                pattern,
                ..
            }
            | Expr::SimilarTo {
                expr: column,
                pattern,
                ..
            } => {
                self.add_label(column, pattern, matches!(expr, Expr::ILike { .. }));
                self.add(column, Role::Text);
            }
            Expr::Substring { expr, .. }
            | Expr::Trim { expr, .. }
            | Expr::Position { r#in: expr, .. } => self.add(expr, Role::Text),
            Expr::InList { expr, list, .. } => {
                list.iter().for_each(|it| self.add_equality(expr, it))
            }
            Expr::IsDistinctFrom(column, other) | Expr::IsNotDistinctFrom(column, other) => {
                self.add_equality(column, other);
            }
            Expr::Between { expr, low, .. } => self.compare(expr, bounded_by(low)),
            Expr::Extract { expr, .. } => self.compare(expr, Role::Compared),
            Expr::UnaryOp {
                op: UnaryOperator::Not,
                expr,
            } => self.add(expr, Role::Condition),
            Expr::Case {
                operand,
                conditions,
                ..
            } => self.add_case(operand.as_deref(), conditions),
            Expr::Cast {
                expr,
                kind,
                data_type,
                ..
            } => self.add(expr, cast_to(kind, data_type)),
            Expr::BinaryOp { left, op, right } => {
                self.add_operand(left, op, right);
                self.add_operand(right, op, left);
            }
            Expr::Function(call) => self.add_call(call),
            _ => {}
        }
        ControlFlow::Continue(())
    }
}
