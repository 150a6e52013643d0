//! Finds the [`Uses`] of a table in a statement.
//!
//! Names are not resolved, because that needs the types. An occurrence belongs to the table unless its qualifier is
//! another table, or its `SELECT` reads only other tables.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator as Operator, CaseWhen, CastKind, DataType, Distinct, Expr, Function,
    FunctionArgumentClause, FunctionArguments, GroupByExpr, NamedWindowExpr, ObjectName,
    OrderByExpr, OrderByKind, Query, Select, SelectItem, SetExpr, SetQuantifier, Statement,
    TableAlias, TableFactor, UnaryOperator, Value, Visit, Visitor, WindowType,
};
use datafusion::sql::sqlparser::tokenizer::Span;

use super::results::{Columns, Results};
use super::rewritten::Names;
use super::tree::{self, TEXT_FUNCTIONS, table_name};
use super::uses::{Role, Uses};
use super::walk;
use crate::schema::fold;
use crate::source;
use crate::text::options::Label;
use crate::text::values::{self, Notation};

/// Functions whose first argument is a number.
const NUMBER_FUNCTIONS: [&str; 10] = [
    "abs", "avg", "ceil", "floor", "mean", "median", "round", "stddev", "sum", "var",
];

/// The uses of the table with this name and these columns.
pub fn collect(statement: &Statement, table: &str, columns: &[&str]) -> Uses {
    let mut collector = Collector {
        uses: Uses::default(),
        table: fold(table),
        results: Results::new(table, columns),
        sources: BTreeSet::from([fold(table)]),
        qualifiers: Vec::new(),
        scopes: Vec::new(),
    };
    walk::read(statement, &mut collector);
    collector.uses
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

/// Visits an expression before its operands: the first role of an occurrence counts.
struct Collector {
    uses: Uses,
    /// The folded name of the table.
    table: String,
    results: Results,
    /// The table, and the common table expressions that read it.
    sources: BTreeSet<String>,
    /// The tables in scope.
    qualifiers: Vec<Qualifier>,
    /// The enclosing queries and `SELECT`s.
    scopes: Vec<Scope>,
}

/// Ends a walk at a table with one of these folded names.
struct Finder<'a>(&'a BTreeSet<String>);

impl Visitor for Finder<'_> {
    type Break = ();

    fn pre_visit_relation(&mut self, name: &ObjectName) -> ControlFlow<()> {
        match self.0.contains(&table_name(name)) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }
}

/// A table in the `FROM` of a `SELECT`.
struct Qualifier {
    /// Its alias or its name.
    name: Option<String>,
    /// Whether it reads the table.
    is_own: bool,
    rewritten: Names,
}

/// A query or a `SELECT`.
struct Scope {
    /// Whether it reads the table.
    is_own: bool,
    /// Whether it does so itself, and not through a subquery or a union.
    is_direct: bool,
    /// The number of qualifiers outside of it.
    qualifiers: usize,
}

impl Collector {
    fn enter(&mut self, is_own: bool, select: Option<&Select>) {
        let is_table = |it: &TableFactor| matches!(it, TableFactor::Table { name, .. } if table_name(name) == self.table);
        self.scopes.push(Scope {
            is_own,
            is_direct: select.into_iter().flat_map(tree::tables).any(is_table),
            qualifiers: self.qualifiers.len(),
        });
    }

    fn leave(&mut self) {
        if let Some(scope) = self.scopes.pop() {
            self.qualifiers.truncate(scope.qualifiers);
        }
    }

    fn reads(&self, part: &impl Visit) -> bool {
        walk::read(part, &mut Finder(&self.sources))
    }

    fn qualifier(&self, column: &Expr) -> Option<&Qualifier> {
        let Expr::CompoundIdentifier(parts) = column else {
            return None;
        };
        let name = Some(fold(&parts[0].value));
        self.qualifiers.iter().rfind(|it| it.name == name)
    }

    fn is_own(&self, column: &Expr) -> bool {
        match self.qualifier(column) {
            Some(table) => table.is_own,
            None => self.scopes.last().is_none_or(|it| it.is_own),
        }
    }

    /// Whether a column with this folded name is the result of a subquery that has changed its text.
    fn is_rewritten(&self, column: &Expr, name: &str) -> bool {
        let has = |table: &Qualifier| table.rewritten.contains(name);
        match (column, self.scopes.last()) {
            (Expr::Identifier(_), Some(scope)) => {
                let mut tables = self.qualifiers[scope.qualifiers..].iter();
                tables.any(|it| has(it) && (it.is_own || !scope.is_direct))
            }
            _ => self.qualifier(column).is_some_and(has),
        }
    }

    /// Adds an occurrence if `expr` is a name.
    fn add(&mut self, expr: &Expr, role: Role) {
        if let Some(column) = tree::name(expr).and(tree::subject(expr)) {
            self.add_at(tree::place(column), column, role);
        }
    }

    /// Adds an occurrence of `column` at a place in the query, if it has one.
    fn add_at(&mut self, place: Option<Span>, column: &Expr, role: Role) {
        let Some(name) = tree::name(column) else {
            return;
        };
        let role = match role {
            _ if self.is_rewritten(column, &fold(&name.value)) => Role::Neutral,
            _ if self.is_own(column) => role,
            Role::Neutral | Role::Text => Role::Neutral,
            _ => Role::Foreign,
        };
        let place = place.unwrap_or(Span::empty());
        if self.scopes.last().is_some_and(|it| it.is_direct) {
            self.uses.direct.insert(place);
        }
        let all = self.uses.occurrences.entry(fold(&name.value)).or_default();
        all.entry(place).or_insert_with(|| (role, column.clone()));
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
        } else if matches!(other, Expr::Value(it) if matches!(it.value, Value::Number(..))) {
            self.add(column, Role::Equal);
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
        for factor in tree::tables(select) {
            let (is_own, columns) = (self.reads(factor), self.results.of_table(factor));
            if let Some(alias) = tree::alias(factor).filter(|it| is_own && !it.columns.is_empty()) {
                let query = match factor {
                    TableFactor::Derived { subquery, .. } => Some(&**subquery),
                    _ => None,
                };
                self.rename(alias, &columns, query);
            }
            self.qualifiers.push(Qualifier {
                name: tree::qualifier(factor).map(|it| fold(&it.value)),
                is_own,
                rewritten: columns.rewritten,
            });
        }
    }

    /// Adds an expression of a query's `ORDER BY`. `selects`: those of the query, at least one.
    fn add_order(&mut self, selects: &[&Select], expr: &Expr) {
        let is_result = |item: &SelectItem| match (item, expr) {
            (SelectItem::ExprWithAlias { expr, alias }, Expr::Identifier(name)) => {
                fold(&alias.value) == fold(&name.value) && tree::subject(expr).is_none()
            }
            _ => false,
        };
        let first = selects[0];
        match expr.to_string().parse::<usize>() {
            Ok(position) => self.sort_result(selects, position.wrapping_sub(1), tree::place(expr)),
            Err(_) if first.projection.iter().any(is_result) => self.add(expr, Role::Neutral),
            Err(_) if matches!(&first.distinct, Some(Distinct::On(all)) if all.contains(expr)) => {}
            Err(_) => self.add(expr, Role::Sorted),
        }
    }

    /// Adds a sort by the result's column at `position`, from 0. `place`: where the query has that position.
    fn sort_result(&mut self, selects: &[&Select], position: usize, place: Option<Span>) {
        let is_own = |select: &&&Select| self.reads(&select.from);
        let select = selects.iter().find(is_own).unwrap_or(&selects[0]);
        let column = self.results.expressions(select).into_iter().nth(position);
        self.uses.hides_names |= column.is_none() && self.reads(&select.from);
        let Some(Some(column)) = column else {
            return;
        };
        // DataFusion requires the same expression in `DISTINCT ON` and `ORDER BY`.
        let name = |expr: &Expr| tree::name(expr).map(|it| fold(&it.value));
        let is_distinct = matches!(&select.distinct, Some(Distinct::On(all)) if all.iter().any(|it| name(it) == name(&column)));
        // A row such as `SELECT 'Total'` has no place among values.
        let is_label = |select: &&Select| {
            select
                .projection
                .get(position)
                .and_then(tree::expression)
                .is_some_and(is_plain_text)
        };
        if is_distinct || selects.iter().any(is_label) {
            return;
        } else if selects.len() == 1 {
            return self.add_at(place, &column, Role::Sorted);
        }
        // A union has the names of its first `SELECT`, without qualifiers. That one's columns may be unknown.
        let names = self.results.of_select(selects[0]).first;
        match names.into_iter().nth(position) {
            Some(Some(name)) if tree::subject(&column).is_some() => {
                self.add_at(place, &Expr::Identifier(name), Role::Sorted)
            }
            Some(_) => {}
            None => self.add_at(None, &column, Role::Sorted),
        }
    }

    /// Gives the columns of a later `SELECT` of a union the names that the first one has for those of other tables.
    fn unite(&mut self, first: &Select, later: &Select) {
        if !self.reads(&first.from) && self.reads(&later.from) {
            let columns = self.results.expressions(later).into_iter();
            let pairs = columns.zip(self.results.of_select(first).first);
            for (column, name) in pairs.filter_map(|it| it.0.zip(it.1)) {
                self.add_alias(&column, &name.value);
            }
        }
    }

    /// Adds a list of aliases as in `t(a, b)`, for these columns, which are those of `query` if there is one.
    fn rename(&mut self, alias: &TableAlias, columns: &Columns, query: Option<&Query>) {
        let (names, rewritten) = (&columns.first, &columns.rewritten);
        self.uses.hides_names |= names.len() < alias.columns.len();
        let select = query.and_then(|it| tree::selects(&it.body).first().copied());
        let items: Vec<_> = select
            .iter()
            .flat_map(|it| &it.projection)
            .map_while(tree::expression)
            .collect();
        for (at, (name, column)) in names.iter().zip(&alias.columns).enumerate() {
            match (name, items.get(at)) {
                (Some(name), _) if rewritten.contains(&fold(&name.value)) => {}
                (Some(name), _) => self.uses.add_alias(&name.value, &column.name.value),
                (None, item) => item
                    .into_iter()
                    .for_each(|it| self.add_alias(it, &column.name.value)),
            }
        }
    }

    fn add_alias(&mut self, expr: &Expr, alias: &str) {
        if let Some(name) = tree::subject(expr).and_then(tree::name) {
            self.uses.add_alias(&name.value, alias);
        }
    }
}

impl Visitor for Collector {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        for table in query.with.iter().flat_map(|it| &it.cte_tables) {
            let is_own = self.reads(&table.query);
            if is_own {
                self.sources.insert(fold(&table.alias.name.value));
                let columns = self.results.of_query(&table.query);
                self.rename(&table.alias, &columns, Some(&table.query));
            }
            self.results.define(table, is_own);
        }
        let is_own = match query.body.as_select() {
            Some(select) => self.reads(&select.from),
            None => self.reads(&query.body),
        };
        let selects = tree::selects(&query.body);
        self.enter(is_own, query.body.as_select());
        self.uses.has_union |= selects.len() > 1;
        let is_by_name = matches!(
            *query.body,
            SetExpr::SetOperation {
                set_quantifier: SetQuantifier::ByName
                    | SetQuantifier::AllByName
                    | SetQuantifier::DistinctByName,
                ..
            }
        );
        for later in selects.iter().skip(1).filter(|_| !is_by_name) {
            self.unite(selects[0], later);
        }
        if let (Some(OrderByKind::Expressions(all)), Some(select)) =
            (query.order_by.as_ref().map(|it| &it.kind), selects.first())
        {
            self.add_tables(select);
            all.iter().for_each(|it| self.add_order(&selects, &it.expr));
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
