//! The types that the operations in a plan expect of its parameters, by PostgreSQL's rules.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::{InSubquery, SetComparison};
use datafusion::logical_expr::type_coercion::functions::{UDFCoercionExt, fields_with_udf};
use datafusion::logical_expr::{
    BinaryExpr, Case, Cast, Expr, ExprSchemable, LogicalPlan, Operator, TryCast,
    WindowFunctionDefinition,
};

use super::{places, types};

/// Types that can stand for each other. A parameter that is used as several gets the last one.
const FAMILIES: [&[u32]; 2] = [
    &[
        types::INT2,
        types::INT4,
        types::OID,
        types::INT8,
        types::FLOAT4,
        types::FLOAT8,
        types::NUMERIC,
    ],
    &[types::DATE, types::TIMESTAMP, types::TIMESTAMPTZ],
];

/// The type that an operation expects of an operand; `None` if it accepts any.
type Expected = Option<u32>;

/// The expression that stands for a parameter while its type is unknown. Like NULL, it fits everywhere. DataFusion
/// would give a bare `$1` the type of the other operand, also in `time + $1`.
pub fn marker(index: usize) -> String {
    format!("CASE WHEN true THEN ${} END", index + 1)
}

/// The type of a parameter that is used as both of these. A text literal adapts to each of its uses.
pub fn merge(one: u32, other: u32) -> u32 {
    if let (Some(one), Some(other)) = (types::element(one), types::element(other)) {
        return array_of(merge(one.id, other.id));
    }
    let is_shared = |it: &&[u32]| it.contains(&one) && it.contains(&other);
    let mut family = FAMILIES
        .into_iter()
        .find(is_shared)
        .unwrap_or_default()
        .iter();
    match family.rfind(|it| [one, other].contains(it)) {
        Some(kind) => *kind,
        None if one == other => one,
        None => types::TEXT,
    }
}

/// The type of the arrays of a type.
pub fn array_of(kind: u32) -> u32 {
    types::find(kind).map_or(types::TEXT_ARRAY, |it| it.array)
}

/// The expected types of the [markers](marker) in a plan, by their index.
///
/// # Errors
/// DataFusion cannot walk the plan.
pub fn infer(plan: &LogicalPlan) -> Result<HashMap<usize, u32>> {
    let mut found = HashMap::new();
    plan.apply_with_subqueries(|step| {
        let mut schema = DFSchema::empty();
        step.inputs()
            .iter()
            .for_each(|it| schema.merge(it.schema()));
        let found = &mut found;
        Walk { schema, found }.step(step)
    })?;
    Ok(found)
}

fn kind_of(data_type: &DataType) -> Expected {
    match types::with_arrays(data_type) {
        _ if data_type.is_null() => None,
        types::JSON => Some(types::TEXT),
        kind => Some(kind),
    }
}

fn is_time(kind: Expected) -> bool {
    kind.and_then(types::find)
        .is_some_and(|it| it.category == 'D')
}

/// Examines the expressions of one step.
struct Walk<'a> {
    /// The columns of its inputs.
    schema: DFSchema,
    found: &'a mut HashMap<usize, u32>,
}

impl Walk<'_> {
    fn step(&mut self, step: &LogicalPlan) -> Result<TreeNodeRecursion> {
        let columns = || {
            step.schema()
                .fields()
                .iter()
                .map(|it| kind_of(it.data_type()))
        };
        let expected = match step {
            LogicalPlan::Filter(_) | LogicalPlan::Join(_) => Some(types::BOOL),
            LogicalPlan::Limit(_) => Some(types::INT8),
            LogicalPlan::Union(union) => {
                for input in &union.inputs {
                    self.columns(input, &Vec::from_iter(columns()));
                }
                None
            }
            LogicalPlan::Values(rows) => {
                for (value, kind) in rows.values.iter().flat_map(|it| it.iter().zip(columns())) {
                    self.expr(value, kind);
                }
                None
            }
            _ => None,
        };
        step.apply_expressions(|expr| {
            self.expr(expr, expected);
            Ok(TreeNodeRecursion::Continue)
        })
    }

    /// Passes the types of a union to the expressions of one of its parts.
    fn columns(&mut self, part: &LogicalPlan, kinds: &[Expected]) {
        match (part, &part.inputs()[..]) {
            (LogicalPlan::Projection(it), _) => {
                let (schema, found) = (DFSchema::clone(it.input.schema()), &mut *self.found);
                let mut walk = Walk { schema, found };
                (it.expr.iter().zip(kinds)).for_each(|(expr, kind)| walk.expr(expr, *kind));
            }
            (LogicalPlan::Union(_) | LogicalPlan::Distinct(_) | LogicalPlan::Limit(_), inputs) => {
                inputs.iter().for_each(|it| self.columns(it, kinds));
            }
            _ => {}
        }
    }

    fn kind(&self, expr: &Expr) -> Expected {
        kind_of(&expr.get_type(&self.schema).ok()?)
    }

    /// Whether an expression is a `timestamp`, and not a converted `timestamptz`.
    fn is_local_time(&self, expr: &Expr) -> bool {
        self.kind(expr) == Some(types::TIMESTAMP)
            && !matches!(expr, Expr::ScalarFunction(call) if call.name() == "to_local_time")
    }

    /// Lets expressions have the type of the others; `default` if all are parameters.
    fn alike<'e>(&mut self, all: impl IntoIterator<Item = &'e Expr>, default: Expected) {
        let all: Vec<_> = all.into_iter().collect();
        let common = all.iter().filter_map(|it| self.kind(it)).reduce(merge);
        all.iter().for_each(|it| self.expr(it, common.or(default)));
    }

    fn expr(&mut self, expr: &Expr, expected: Expected) {
        match expr {
            Expr::Placeholder(it) => {
                if let (Some(index), Some(kind)) = (places::index(&it.id), expected) {
                    let known = self.found.entry(index).or_insert(kind);
                    *known = merge(*known, kind);
                }
            }
            Expr::Alias(_) | Expr::Negative(_) => self.operands(expr, expected),
            Expr::Cast(Cast { field, .. }) | Expr::TryCast(TryCast { field, .. }) => {
                self.operands(expr, kind_of(field.data_type()));
            }
            Expr::Not(_)
            | Expr::IsTrue(_)
            | Expr::IsFalse(_)
            | Expr::IsNotTrue(_)
            | Expr::IsNotFalse(_) => self.operands(expr, Some(types::BOOL)),
            Expr::Like(_) | Expr::SimilarTo(_) => self.operands(expr, Some(types::TEXT)),
            Expr::BinaryExpr(it) => self.binary(it, expected),
            Expr::Between(it) => self.alike([&*it.expr, &it.low, &it.high], None),
            Expr::InList(it) => self.alike(it.list.iter().chain([&*it.expr]), None),
            Expr::InSubquery(InSubquery { expr, subquery, .. })
            | Expr::SetComparison(SetComparison { expr, subquery, .. }) => {
                let first = subquery.subquery.schema().fields().first();
                self.expr(expr, first.and_then(|it| kind_of(it.data_type())));
            }
            Expr::Case(it) => self.case(it, expected),
            Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
                ("coalesce" | "nvl" | "nullif" | "greatest" | "least", all) => {
                    self.alike(all, expected);
                }
                ("make_array", all) => {
                    self.alike(all, expected.and_then(types::element).map(|it| it.id));
                }
                ("array_has_any" | "array_has_all", all) => self.alike(all, None),
                ("age", all) if !all.iter().any(|it| self.is_local_time(it)) => {
                    self.operands(expr, Some(types::TIMESTAMPTZ));
                }
                ("to_timestamp", [seconds]) => self.expr(seconds, Some(types::FLOAT8)),
                (_, all) => self.arguments(&*call.func, all),
            },
            Expr::AggregateFunction(call) => {
                self.arguments(&*call.func, &call.params.args);
                (call.params.filter.iter()).for_each(|it| self.expr(it, Some(types::BOOL)));
                self.operands(expr, None);
            }
            Expr::WindowFunction(call) => {
                match (&call.fun, &call.params.args[..]) {
                    (WindowFunctionDefinition::AggregateUDF(function), all) => {
                        self.arguments(&**function, all);
                    }
                    (_, [count]) if call.fun.name() == "ntile" => {
                        self.expr(count, Some(types::INT8))
                    }
                    (_, [value, offset, default @ ..]) => {
                        self.expr(offset, Some(types::INT8));
                        self.alike(default.iter().chain([value]), None);
                    }
                    _ => {}
                }
                self.operands(expr, None);
            }
            _ => self.operands(expr, None),
        }
    }

    fn operands(&mut self, expr: &Expr, expected: Expected) {
        let _ = expr.apply_children(|it| {
            self.expr(it, expected);
            Ok(TreeNodeRecursion::Continue)
        });
    }

    fn binary(&mut self, BinaryExpr { left, op, right }: &BinaryExpr, expected: Expected) {
        for (own, other) in [(left, right), (right, left)] {
            let kind = match op {
                Operator::And | Operator::Or => Some(types::BOOL),
                Operator::StringConcat => Some(types::TEXT),
                _ => match (op, self.kind(other)) {
                    (Operator::Plus, other) if is_time(other) => Some(types::INTERVAL),
                    (Operator::Plus | Operator::Minus, Some(types::INTERVAL))
                        if is_time(expected) =>
                    {
                        expected
                    }
                    (Operator::Minus, other) if is_time(other) && is_time(expected) => {
                        Some(types::INTERVAL)
                    }
                    (Operator::Multiply | Operator::Divide, Some(types::INTERVAL)) => {
                        Some(types::FLOAT8)
                    }
                    (_, None) if op.is_numerical_operators() => expected,
                    (_, other) => other,
                },
            };
            self.expr(own, kind);
        }
    }

    fn case(&mut self, case: &Case, expected: Expected) {
        let conditions = case.when_then_expr.iter().map(|it| &*it.0);
        match &case.expr {
            Some(operand) => self.alike(conditions.chain([&**operand]), None),
            None => conditions.for_each(|it| self.expr(it, Some(types::BOOL))),
        }
        let results = case.when_then_expr.iter().map(|it| &*it.1);
        self.alike(results.chain(case.else_expr.as_deref()), expected);
    }

    /// Gives each argument without a type the one to which the function would convert NULL.
    fn arguments(&mut self, function: &impl UDFCoercionExt, all: &[Expr]) {
        let field = |it: &Expr| {
            let data_type = it.get_type(&self.schema).unwrap_or(DataType::Null);
            Arc::new(Field::new("", data_type, true))
        };
        let own: Vec<FieldRef> = all.iter().map(field).collect();
        let accepted = fields_with_udf(&own, function).unwrap_or(own);
        for (argument, field) in all.iter().zip(accepted) {
            self.expr(argument, kind_of(field.data_type()));
        }
    }
}
