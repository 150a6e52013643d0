//! The types and meanings of the expressions in a step of a plan, and their conversions.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, DFSchemaRef, Result, ScalarValue, plan_err};
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, try_cast};
use marline_reader::meaning::{Meaning, Sorting, Texts};

use super::meant;
use super::written::{self, Cells};
use crate::functions::intervals::Function;
use crate::instants::{self, TimeTexts};
use crate::misfit;

/// Functions that return one of the values of their first argument, or its sort key.
const SELECTING: [&str; 11] = [
    "any_value",
    "first_value",
    "lag",
    "last_value",
    "lead",
    "max",
    "min",
    "nth_value",
    "nullif",
    "sort_key",
    "key_text",
];

/// The columns that a step returns.
pub struct Relation {
    pub schema: DFSchemaRef,
    pub meanings: Vec<Meaning>,
}

/// A step whose expressions are being rewritten.
struct Level {
    relations: Vec<Relation>,
    /// Its inputs and all their columns, with the cells that were added.
    inputs: Vec<LogicalPlan>,
    schema: DFSchema,
    /// The column with the cells of each column that has one.
    cells: HashMap<Column, Column>,
}

/// What the expressions of the current step can refer to.
#[derive(Default)]
pub struct Scope {
    /// The current step, after those that have it in a subquery.
    levels: Vec<Level>,
    /// The results of the steps whose parent is not reached yet.
    pub finished: Vec<Relation>,
    /// Subqueries, each with the meaning of its first column.
    pub subqueries: Vec<(Arc<LogicalPlan>, Meaning)>,
    cells: Cells,
    /// The time zone of the session.
    pub zone: String,
    /// The texts of all steps so far.
    pub time_texts: TimeTexts,
}

fn find<'a>(
    mut relations: impl Iterator<Item = &'a Relation>,
    column: &Column,
) -> Option<(&'a FieldRef, &'a Meaning)> {
    relations.find_map(|it| {
        let at = it.schema.maybe_index_of_column(column)?;
        Some((it.schema.field(at), &it.meanings[at]))
    })
}

/// The value of a string literal.
pub fn text_literal(expr: &Expr) -> Option<&str> {
    expr.as_literal()?.try_as_str()?
}

/// The value of a literal, also behind casts.
pub fn constant(expr: &Expr) -> Option<ScalarValue> {
    match expr {
        Expr::Cast(cast) => constant(&cast.expr)?.cast_to(cast.field.data_type()).ok(),
        _ => expr.as_literal().cloned(),
    }
}

/// Fails with a message. If that rests on a sample, the query is planned again from all rows.
pub fn refuse<T>(texts: &Texts, message: &str) -> Result<T> {
    plan_err!("{}", misfit::text(texts.reading.sampled, message))
}

/// Fails if only a sample has shown that all texts have one form.
pub fn require_all_rows(texts: &Texts) -> Result<()> {
    match texts.reading.sampled {
        0 => Ok(()),
        _ => refuse(texts, "a later row may have another order"),
    }
}

impl Scope {
    /// Begins a step whose inputs are finished.
    pub fn enter(&mut self, step: &LogicalPlan) {
        let inputs: Vec<_> = step.inputs().into_iter().cloned().collect();
        let mut schema = DFSchema::empty();
        inputs.iter().for_each(|it| schema.merge(it.schema()));
        let relations = self.finished.split_off(self.finished.len() - inputs.len());
        self.levels.push(Level {
            relations,
            inputs,
            schema,
            cells: HashMap::new(),
        });
    }

    /// Ends the current step, and gives it its inputs.
    pub fn leave(&mut self, step: LogicalPlan) -> Result<LogicalPlan> {
        let mut inputs = self.levels.pop().into_iter().flat_map(|it| it.inputs);
        step.map_children(|own| Ok(Transformed::yes(inputs.next().unwrap_or(own))))
            .data()
    }

    /// The inputs of the current step, and their columns.
    pub fn inputs(&mut self) -> (&mut [LogicalPlan], &mut [Relation]) {
        let level = self.levels.last_mut().expect("a step has begun");
        (&mut level.inputs, &mut level.relations)
    }

    /// Adds the cells of a column to the input `at` of the current step, and returns them. `None`: it is computed.
    pub fn cells_of_input(&mut self, at: usize, column: &Expr) -> Option<Expr> {
        let input = &mut self.levels.last_mut()?.inputs[at];
        self.cells
            .add(input, column.try_as_col()?)
            .map(Expr::Column)
    }

    fn level(&self) -> &Level {
        self.levels.last().expect("a step has begun")
    }

    /// The inputs of the current step, and then those of the enclosing queries.
    pub fn visible_inputs(&self) -> Vec<&LogicalPlan> {
        self.levels.iter().rev().flat_map(|it| &it.inputs).collect()
    }

    /// The columns of all inputs.
    pub fn schema(&self) -> &DFSchema {
        &self.level().schema
    }

    /// A column of an enclosing query, or of the left side of a lateral join.
    pub fn outer(&self, column: &Column) -> Option<(&FieldRef, &Meaning)> {
        let enclosing = self
            .levels
            .iter()
            .rev()
            .skip(1)
            .flat_map(|it| &it.relations);
        find(enclosing.chain(self.finished.iter().rev()), column)
    }

    /// The type of an expression; that of NULL if it is invalid, which DataFusion reports later.
    pub fn data_type(&self, expr: &Expr) -> DataType {
        match expr.get_type(self.schema()) {
            Ok(DataType::Dictionary(_, values)) => *values,
            other => other.unwrap_or(DataType::Null),
        }
    }

    /// Whether an expression is a number, a time or a boolean.
    pub fn is_value(&self, expr: &Expr) -> bool {
        let data_type = self.data_type(expr);
        data_type.is_primitive() || data_type == DataType::Boolean
    }

    /// The meaning of an expression. Only one that selects among the values of columns has theirs.
    pub fn meaning(&self, expr: &Expr) -> Meaning {
        if let Some((_, meaning)) = meant::parts(expr) {
            return meaning.clone();
        }
        let known = match expr {
            Expr::Column(column) => find(self.level().relations.iter(), column).map(|it| it.1),
            Expr::OuterReferenceColumn(_, column) => self.outer(column).map(|it| it.1),
            Expr::ScalarSubquery(query) => self
                .subqueries
                .iter()
                .find(|it| Arc::ptr_eq(&it.0, &query.subquery))
                .map(|it| &it.1),
            Expr::Literal(..) => {
                return text_literal(expr).map_or(Meaning::Constant, Meaning::of_literal);
            }
            Expr::Alias(alias) => return self.meaning(&alias.expr),
            Expr::Case(case) => {
                return self.merged(
                    case.when_then_expr
                        .iter()
                        .map(|it| &*it.1)
                        .chain(case.else_expr.as_deref()),
                );
            }
            Expr::ScalarFunction(call) => return self.of_call(call.name(), &call.args),
            Expr::AggregateFunction(call) => {
                return self.of_call(call.func.name(), &call.params.args);
            }
            Expr::WindowFunction(call) => return self.of_call(call.fun.name(), &call.params.args),
            _ => None,
        };
        known.cloned().unwrap_or_default()
    }

    /// The meaning of the values of several expressions together.
    pub fn merged<'a>(&self, all: impl IntoIterator<Item = &'a Expr>) -> Meaning {
        all.into_iter()
            .map(|it| self.meaning(it))
            .fold(Meaning::Constant, Meaning::merge)
    }

    fn of_call(&self, function: &str, arguments: &[Expr]) -> Meaning {
        match (function, arguments) {
            ("get_field", [object, names @ ..]) => {
                names.iter().fold(self.meaning(object), |it, name| {
                    it.field(text_literal(name).unwrap_or_default())
                })
            }
            ("array_element", [list, _]) => self.meaning(list).element(),
            ("coalesce" | "nvl" | "greatest" | "least", _) => self.merged(arguments),
            (_, [first, ..]) if SELECTING.contains(&function) => self.meaning(first),
            _ => Meaning::Plain,
        }
    }

    /// The column of text whose values an expression has.
    pub fn texts(&self, expr: &Expr) -> Option<Arc<Texts>> {
        match self.meaning(expr) {
            Meaning::Text(texts) if self.data_type(expr).is_string() => Some(texts),
            _ => None,
        }
    }

    /// The `timestamptz` that an expression is converted to, if it is a [text with offsets](instants).
    pub fn instant_type(&self, expr: &Expr) -> Option<DataType> {
        instants::data_type(&self.zone, &self.texts(expr)?.reading)
    }

    /// Adds the texts in an expression to `time_texts`.
    pub fn find_time_texts(&mut self, expr: &Expr) -> Result<()> {
        let found = expr.apply(|part| {
            let time = self
                .texts(part)
                .and_then(|it| instants::planned_type(&self.zone, &it.reading));
            if time.is_some() || part.try_as_col().is_some() && self.data_type(part).is_string() {
                self.time_texts.add(part, time);
            }
            Ok(TreeNodeRecursion::Continue)
        });
        found.map(drop)
    }

    /// Converts a text to its value, if it has one.
    ///
    /// # Errors
    /// It has two readings.
    pub fn as_value(&self, expr: &mut Expr) -> Result<()> {
        match self.texts(expr).as_deref() {
            Some(
                texts @ Texts {
                    sorting: Sorting::Ambiguous(message),
                    ..
                },
            ) => return refuse(texts, message),
            Some(Texts { reading, .. }) if !reading.kind.is_text() => {
                *expr = instants::value_of_text(&self.zone, std::mem::take(expr), reading)
            }
            _ => {}
        }
        Ok(())
    }

    /// As [`as_value`](Self::as_value), and a column without values becomes one of integers.
    pub fn as_number(&self, expr: &mut Expr) -> Result<()> {
        if self.meaning(expr) == Meaning::Empty && self.data_type(expr).is_string() {
            *expr = try_cast(std::mem::take(expr), DataType::Int64);
        }
        self.as_value(expr)
    }

    /// Converts a text to a key in the order of its column, and an interval to its length.
    ///
    /// # Errors
    /// The column has no order.
    pub fn as_sorted(&self, expr: &mut Expr) -> Result<()> {
        let Some(texts) = self.texts(expr) else {
            if matches!(self.data_type(expr), DataType::Interval(_)) {
                *expr = Function::Length.call(std::mem::take(expr));
            }
            return Ok(());
        };
        match &texts.sorting {
            Sorting::Text => {}
            Sorting::Uniform(_) => require_all_rows(&texts)?,
            Sorting::Values { .. } => {
                *expr = instants::sort_key(&self.zone, std::mem::take(expr), &texts.reading)
            }
            Sorting::Refused(message) | Sorting::Ambiguous(message) => refuse(&texts, message)?,
        }
        Ok(())
    }

    /// Replaces a value that was converted from a cell by that cell.
    pub fn as_written(&mut self, expr: &mut Expr) {
        if matches!(self.meaning(expr), Meaning::Typed(_))
            && let Some(cells) = written::of_expr(expr, &mut |it| self.add_cells(it))
        {
            *expr = cells;
        }
    }

    fn add_cells(&mut self, expr: &Expr) -> Option<Expr> {
        let (column, is_outer) = match expr {
            Expr::OuterReferenceColumn(_, column) => (column, true),
            _ => (expr.try_as_col()?, false),
        };
        let level = self
            .levels
            .iter_mut()
            .rev()
            .skip(is_outer.into())
            .find(|it| it.schema.has_column(column))?;
        let input = level
            .inputs
            .iter_mut()
            .find(|it| it.schema().has_column(column))?;
        let cells = level
            .cells
            .get(column)
            .cloned()
            .or_else(|| self.cells.add(input, column))?;
        level.cells.insert(column.clone(), cells.clone());
        level.schema.merge(input.schema());
        let field = Arc::clone(level.schema.qualified_field_from_column(&cells).ok()?.1);
        Some(if is_outer {
            Expr::OuterReferenceColumn(field, cells)
        } else {
            Expr::Column(cells)
        })
    }
}
