//! Compiles expressions other than calls: literals, comparisons, conditions, casts, arrays and subqueries.

use std::cmp::Ordering;

use datafusion::common::{DataFusionError, Result, exec_datafusion_err, not_impl_err, plan_err};
use datafusion::sql::sqlparser::ast::{
    self, AccessExpr, BinaryOperator, CaseWhen, CastKind, Expr, Query, SelectItem, Subscript,
    UnaryOperator,
};

use super::compiler::{Compiler, Typed};
use super::definitions::last_part;
use super::values::{BIGINT, INTEGER, TEXT, Type, Value};
use crate::syntax::{row_values, tree};

/// Whether the order of two values satisfies an operator.
type Test = fn(Ordering) -> bool;

fn test_of(operator: &BinaryOperator) -> Option<Test> {
    Some(match operator {
        BinaryOperator::Eq => Ordering::is_eq,
        BinaryOperator::NotEq => Ordering::is_ne,
        BinaryOperator::Lt => Ordering::is_lt,
        BinaryOperator::LtEq => Ordering::is_le,
        BinaryOperator::Gt => Ordering::is_gt,
        BinaryOperator::GtEq => Ordering::is_ge,
        _ => return None,
    })
}

fn compare(left: &Value, right: &Value, test: Test) -> Option<bool> {
    let are_known = *left != Value::Null && *right != Value::Null;
    left.partial_cmp(right).filter(|_| are_known).map(test)
}

/// A comparison of two expressions of the same type.
pub fn comparison(operands: Vec<Typed>, test: Test) -> Typed {
    Typed::apply(Type::Bool, operands, move |it, _| {
        Ok(compare(&it[0], &it[1], test).into())
    })
}

/// `OR` of conditions if `decisive` is true, otherwise `AND`.
fn connect(all: Vec<Typed>, decisive: bool) -> Typed {
    Typed::new(Type::Bool, move |env| {
        let mut result = Value::Bool(!decisive);
        for condition in &all {
            match (condition.eval)(env)? {
                Value::Bool(truth) if truth == decisive => return Ok(truth.into()),
                Value::Null => result = Value::Null,
                _ => {}
            }
        }
        Ok(result)
    })
}

fn negate(condition: Typed, is_negated: bool) -> Typed {
    Typed::apply(Type::Bool, vec![condition], move |it, _| {
        Ok(match it[0] {
            Value::Bool(truth) => Value::Bool(truth != is_negated),
            _ => Value::Null,
        })
    })
}

/// The operands in a chain of `AND` or of `OR`.
pub fn operands<'a>(expr: &'a Expr, operator: &BinaryOperator) -> Vec<&'a Expr> {
    let (mut found, mut rest) = (Vec::new(), vec![expr]);
    while let Some(part) = rest.pop() {
        match part {
            Expr::BinaryOp { left, op, right } if op == operator => {
                rest.extend([&**right, &**left])
            }
            Expr::Nested(inner) => rest.push(inner),
            _ => found.push(part),
        }
    }
    found
}

/// The operator that `OPERATOR(pg_catalog.~)` and its kin stand for.
pub fn plain_operator(operator: &BinaryOperator) -> BinaryOperator {
    use BinaryOperator as B;
    let B::PGCustomBinaryOperator(parts) = operator else {
        return operator.clone();
    };
    let known = [
        B::Eq,
        B::NotEq,
        B::Lt,
        B::LtEq,
        B::Gt,
        B::GtEq,
        B::StringConcat,
        B::PGRegexMatch,
        B::PGRegexIMatch,
        B::PGRegexNotMatch,
        B::PGRegexNotIMatch,
    ];
    let found = known
        .into_iter()
        .find(|it| parts.last() == Some(&it.to_string()));
    found.unwrap_or_else(|| operator.clone())
}

/// The name that PostgreSQL gives to a column of a result; `None` for `*`.
pub fn item_name(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::UnnamedExpr(expr) => Some(column_name(expr).unwrap_or("?column?".to_owned())),
        SelectItem::ExprWithAlias { alias, .. } => Some(tree::normalized(alias)),
        _ => None,
    }
}

fn column_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Function(call) => Some(last_part(&call.name)),
        Expr::Cast { expr, .. } | Expr::Nested(expr) | Expr::Collate { expr, .. } => {
            column_name(expr)
        }
        Expr::CompoundFieldAccess { root, access_chain } => match access_chain.last()? {
            AccessExpr::Dot(field) => column_name(field),
            AccessExpr::Subscript(_) => column_name(root),
        },
        Expr::Subquery(query) => item_name(tree::selects(&query.body).first()?.projection.first()?),
        Expr::Extract { .. } => Some("extract".to_owned()),
        Expr::Position { .. } => Some("position".to_owned()),
        Expr::Substring { .. } => Some("substring".to_owned()),
        Expr::Case { .. } => Some("case".to_owned()),
        Expr::Exists { .. } => Some("exists".to_owned()),
        Expr::Array(_) => Some("array".to_owned()),
        _ => tree::name(expr).map(tree::normalized),
    }
}

fn literal(value: &ast::Value) -> Option<Typed> {
    Some(match value {
        ast::Value::Null => Typed::constant(Type::Unknown, Value::Null),
        ast::Value::Boolean(truth) => Typed::constant(Type::Bool, (*truth).into()),
        ast::Value::Number(digits, _) => {
            let kind = if digits.parse::<i32>().is_ok() {
                INTEGER
            } else {
                BIGINT
            };
            Typed::constant(kind, Value::Int(digits.parse().ok()?))
        }
        ast::Value::Placeholder(name) => Typed {
            parameter: Some(name.as_str().into()),
            ..Typed::constant(Type::Unknown, Value::Null)
        },
        ast::Value::HexStringLiteral(_) => return None,
        _ => Typed::constant(Type::Unknown, value.clone().into_string()?.into()),
    })
}

impl Compiler<'_> {
    /// Compiles an expression. If its `SELECT` never has rows, it may use functions that Marline lacks.
    pub fn expr(&mut self, expr: &Expr) -> Result<Typed> {
        let by_fields = row_values::by_fields(expr)?;
        let expr = by_fields.as_ref().unwrap_or(expr);
        match self.nested(|this| this.node(expr)) {
            Err(DataFusionError::NotImplemented(cause))
                if self.scopes.iter().any(|it| it.is_empty) =>
            {
                Ok(Typed::new(Type::Unknown, move |_| {
                    Err(DataFusionError::NotImplemented(cause.clone()).into())
                }))
            }
            result => result,
        }
    }

    /// Compiles several expressions.
    pub fn exprs<'e>(&mut self, all: impl IntoIterator<Item = &'e Expr>) -> Result<Vec<Typed>> {
        all.into_iter().map(|it| self.expr(it)).collect()
    }

    /// Compiles an expression, and converts it.
    pub fn expr_as(&mut self, expr: &Expr, kind: &Type) -> Result<Typed> {
        let value = self.expr(expr)?;
        Ok(self.convert(value, kind))
    }

    fn node(&mut self, expr: &Expr) -> Result<Typed> {
        match expr {
            Expr::Value(it) => literal(&it.value).map_or_else(|| self.delegate(expr), Ok),
            Expr::Identifier(name) => match (tree::normalized(name), name.quote_style) {
                (name, None) if name == "current_schema" || name == "current_role" => {
                    self.function(&name, Vec::new())
                }
                (name, _) => self.column(None, &name),
            },
            Expr::CompoundIdentifier(parts) => match &parts[..] {
                [.., table, name] => {
                    self.column(Some(&tree::normalized(table)), &tree::normalized(name))
                }
                _ => not_impl_err!("{expr} is no name of a column"),
            },
            Expr::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain),
            Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => self.expr(inner),
            Expr::Function(call) => self.call(call),
            Expr::BinaryOp { left, op, right } => self.binary(expr, left, op, right),
            Expr::UnaryOp {
                op: UnaryOperator::Minus,
                expr: inner,
            } if matches!(**inner, Expr::Value(_)) => {
                let negative = literal(&ast::Value::Number(format!("-{inner}"), false));
                negative.map_or_else(|| self.delegate(expr), Ok)
            }
            Expr::Cast {
                expr: value,
                data_type,
                kind: CastKind::Cast | CastKind::DoubleColon,
                ..
            } => self.cast(expr, value, Type::named(&data_type.to_string())),
            Expr::Case {
                operand,
                conditions,
                else_result,
                ..
            } => self.case(operand.as_deref(), conditions, else_result.as_deref()),
            Expr::Array(array) => {
                let all = self.exprs(&array.elem)?;
                self.array(all)
            }
            Expr::Subquery(query) => {
                let (kind, all) = self.column_of(query)?;
                Ok(Typed::apply(kind, vec![all], |it, _| {
                    match it[0].elements() {
                        [_, _, ..] => Err(exec_datafusion_err!(
                            "a subquery that is used as a value has several rows"
                        )),
                        all => Ok(all.first().cloned().into()),
                    }
                }))
            }
            _ => self.predicate(expr),
        }
    }

    /// `kind`: the target, if the evaluator has that type.
    fn cast(&mut self, whole: &Expr, operand: &Expr, kind: Option<Type>) -> Result<Typed> {
        let Some(kind) = kind else {
            return self.delegate(whole);
        };
        let mut value = self.expr(operand)?;
        // The dialect decides how numbers are rounded, and how times are read and written.
        if matches!(value.kind, Type::Other(_))
            || matches!(kind, Type::Other(_)) && !self.is_internal
        {
            value = self.delegate_cast(whole, value)?;
            if let Type::Other(_) = kind {
                return Ok(value);
            }
        }
        Ok(self.convert(value, &kind))
    }

    fn predicate(&mut self, expr: &Expr) -> Result<Typed> {
        if let Expr::IsNull(row) | Expr::IsNotNull(row) = expr
            && let Some(fields) = row_values::fields(row)
        {
            let expects_null = matches!(expr, Expr::IsNull(_));
            return Ok(Typed::apply(
                Type::Bool,
                self.exprs(fields)?,
                move |all, _| {
                    let holds = all.iter().all(|it| (*it == Value::Null) == expects_null);
                    Ok(holds.into())
                },
            ));
        }
        let mut is = |operand: &Expr, value: Value, expected: bool| {
            Ok(Typed::apply(
                Type::Bool,
                vec![self.expr(operand)?],
                move |it, _| Ok(((it[0] == value) == expected).into()),
            ))
        };
        match expr {
            Expr::IsNull(it) => is(it, Value::Null, true),
            Expr::IsNotNull(it) => is(it, Value::Null, false),
            Expr::UnaryOp {
                op: UnaryOperator::Not,
                expr,
            } => Ok(negate(self.expr_as(expr, &Type::Bool)?, true)),
            Expr::Exists { subquery, negated } => {
                let (rows, negated) = (self.subquery(subquery)?.rows, *negated);
                Ok(Typed::new(Type::Bool, move |env| {
                    Ok((rows(env)?.is_empty() == negated).into())
                }))
            }
            Expr::InList {
                expr,
                list,
                negated,
            } => {
                let all = self.exprs([&**expr].into_iter().chain(list))?;
                let mut all = self.unify(all)?.0;
                let (value, list) = (all.remove(0), self.array(all)?);
                Ok(negate(
                    self.quantified(value, &BinaryOperator::Eq, list, true)?,
                    *negated,
                ))
            }
            Expr::InSubquery {
                expr,
                subquery,
                negated,
            } => {
                let (value, list) = (self.expr(expr)?, self.column_of(subquery)?.1);
                Ok(negate(
                    self.quantified(value, &BinaryOperator::Eq, list, true)?,
                    *negated,
                ))
            }
            Expr::AnyOp {
                left,
                compare_op,
                right,
                ..
            }
            | Expr::AllOp {
                left,
                compare_op,
                right,
            } => {
                let list = match &**right {
                    Expr::Subquery(query) => self.column_of(query)?.1,
                    _ => self.expr(right)?,
                };
                let value = self.expr(left)?;
                self.quantified(value, compare_op, list, matches!(expr, Expr::AnyOp { .. }))
            }
            _ => self.delegate(expr),
        }
    }

    fn binary(
        &mut self,
        whole: &Expr,
        left: &Expr,
        operator: &BinaryOperator,
        right: &Expr,
    ) -> Result<Typed> {
        if matches!(operator, BinaryOperator::And | BinaryOperator::Or) {
            let all = operands(whole, operator)
                .into_iter()
                .map(|it| self.expr_as(it, &Type::Bool));
            return Ok(connect(
                all.collect::<Result<_>>()?,
                *operator == BinaryOperator::Or,
            ));
        }
        let op = plain_operator(operator);
        if let Some(test) = test_of(&op) {
            let both = self.exprs([left, right])?;
            return Ok(comparison(self.unify(both)?.0, test));
        }
        if op != BinaryOperator::StringConcat {
            return self.delegate(&Expr::BinaryOp {
                left: left.clone().into(),
                op,
                right: right.clone().into(),
            });
        }
        let both = self.exprs([left, right])?;
        if both.iter().all(|it| !matches!(it.kind, Type::List(_))) {
            let texts = both.into_iter().map(|it| self.convert(it, &TEXT)).collect();
            return Ok(Typed::apply(TEXT, texts, |it, _| {
                Ok(it[0]
                    .text()
                    .zip(it[1].text())
                    .map(|(left, right)| [left, right].concat())
                    .into())
            }));
        }
        let list = |it: Typed| match it.kind {
            Type::List(_) | Type::Unknown => Ok(it),
            _ => self.array(vec![it]),
        };
        let lists = both.into_iter().map(list).collect::<Result<_>>()?;
        let (lists, kind) = self.unify(lists)?;
        Ok(Typed::apply(kind, lists, |it, _| {
            Ok(match it {
                [Value::Null, Value::Null] => Value::Null,
                _ => Value::List(it.iter().flat_map(Value::elements).cloned().collect()),
            })
        }))
    }

    /// `value operator ANY (list)`, or with `ALL`.
    fn quantified(
        &mut self,
        value: Typed,
        operator: &BinaryOperator,
        list: Typed,
        is_any: bool,
    ) -> Result<Typed> {
        let Some(test) = test_of(&plain_operator(operator)) else {
            return not_impl_err!("the operator {operator} cannot precede ANY or ALL");
        };
        let kind = match &list.kind {
            Type::List(element) => value.kind.common(element)?.known(),
            _ => value.kind.clone().known(),
        };
        let both = vec![self.convert(value, &kind), self.convert(list, &kind.list())];
        Ok(Typed::apply(Type::Bool, both, move |it, _| {
            let mut results = it[1]
                .elements()
                .iter()
                .map(|element| compare(&it[0], element, test));
            if results.clone().any(|it| it == Some(is_any)) {
                return Ok(is_any.into());
            }
            Ok((it[1] != Value::Null && results.all(|it| it.is_some()))
                .then_some(!is_any)
                .into())
        }))
    }

    fn array(&mut self, elements: Vec<Typed>) -> Result<Typed> {
        let (elements, kind) = self.unify(elements)?;
        Ok(Typed::apply(kind.list(), elements, |it, _| {
            Ok(Value::List(it.into()))
        }))
    }

    /// The type of the only column of a query, and its values as an array.
    pub fn column_of(&mut self, query: &Query) -> Result<(Type, Typed)> {
        let relation = self.subquery(query)?;
        let [(_, kind)] = &relation.columns[..] else {
            return not_impl_err!("a subquery in an expression must have one column");
        };
        let (kind, rows) = (kind.clone().known(), relation.rows);
        let all = Typed::new(kind.clone().list(), move |env| {
            Ok(Value::List(
                rows(env)?.iter().map(|it| it[0].clone()).collect(),
            ))
        });
        Ok((kind, all))
    }

    fn case(
        &mut self,
        operand: Option<&Expr>,
        branches: &[CaseWhen],
        otherwise: Option<&Expr>,
    ) -> Result<Typed> {
        let (operand, mut conditions) = (operand.map(|it| self.expr(it)).transpose()?, Vec::new());
        for branch in branches {
            let condition = self.expr(&branch.condition)?;
            conditions.push(match &operand {
                Some(operand) => comparison(
                    self.unify(vec![operand.clone(), condition])?.0,
                    Ordering::is_eq,
                ),
                None => self.convert(condition, &Type::Bool),
            });
        }
        let results = self.exprs(branches.iter().map(|it| &it.result).chain(otherwise))?;
        // The inference of types puts each parameter into a `CASE`, and evaluates nothing.
        if let [
            only @ Typed {
                parameter: Some(_), ..
            },
        ] = &results[..]
        {
            return Ok(only.clone());
        }
        let (results, kind) = self.unify(results)?;
        Ok(Typed::new(kind, move |env| {
            for (condition, result) in conditions.iter().zip(&results) {
                if (condition.eval)(env)? == Value::Bool(true) {
                    return (result.eval)(env);
                }
            }
            results
                .get(conditions.len())
                .map_or(Ok(Value::Null), |it| (it.eval)(env))
        }))
    }

    /// Elements of arrays and fields of records. The parser also puts the column of `t.a[1]` into the chain.
    fn access(&mut self, root: &Expr, chain: &[AccessExpr]) -> Result<Typed> {
        let (mut value, chain) = match (root, chain) {
            (Expr::Identifier(table), [AccessExpr::Dot(Expr::Identifier(name)), rest @ ..]) => (
                self.column(Some(&tree::normalized(table)), &tree::normalized(name))?,
                rest,
            ),
            _ => (self.expr(root)?, chain),
        };
        for step in chain {
            let (kind, position) = match (step, &value.kind) {
                (AccessExpr::Subscript(Subscript::Index { index }), Type::List(element)) => {
                    ((**element).clone(), self.expr_as(index, &INTEGER)?)
                }
                (AccessExpr::Dot(Expr::Identifier(name)), Type::Record(fields)) => {
                    let Some((position, field)) = (1u32..)
                        .zip(fields)
                        .find(|it| it.1.0 == tree::normalized(name))
                    else {
                        return plan_err!("there is no column {name}");
                    };
                    (field.1.clone(), Typed::constant(INTEGER, position.into()))
                }
                _ => return not_impl_err!("{step} cannot follow {root}"),
            };
            value = Typed::apply(kind, vec![value, position], |it, _| {
                let at = it[1].integer().and_then(|it| usize::try_from(it - 1).ok());
                Ok(at.and_then(|at| it[0].elements().get(at)).cloned().into())
            });
        }
        Ok(value)
    }
}
