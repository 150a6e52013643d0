//! Nested calls of `coalesce`. DataFusion turns each into a `CASE` that has all but its last argument twice, so the
//! size of the plan doubles with each level.

use std::ops::ControlFlow;

use datafusion::common::{Result, plan_err};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{Expr, Function, VisitorMut};

use crate::syntax::{tree, walk};

/// Calls that are nested more deeply in their first arguments become one. Ordinary queries stay as they are.
const PLAIN_DEPTH_MAX: usize = 8;
/// With one level more, a plan would take the default memory of an engine.
const DOUBLINGS_MAX: usize = 17;

/// Joins such calls.
///
/// # Errors
/// Too many of them are nested with other operations in between.
pub fn correct(statement: &mut Statement) -> Result<()> {
    let mut doublings = Doublings::default();
    if let Statement::Statement(tree) = statement {
        walk::change(tree, &mut doublings);
    }
    match doublings.most > DOUBLINGS_MAX {
        true => plan_err!(
            "more than {DOUBLINGS_MAX} calls of coalesce are nested with other operations between them: compute it in steps"
        ),
        false => Ok(()),
    }
}

/// The call, if an expression is one of `coalesce` or its aliases.
fn as_call(expr: &Expr) -> Option<&Function> {
    let Expr::Function(call) = tree::unwrapped(expr) else {
        return None;
    };
    matches!(&*tree::function_name(call), "coalesce" | "ifnull" | "nvl").then_some(call)
}

/// One call for those that are nested in their first arguments, if they are many.
fn joined(expr: &Expr) -> Option<Expr> {
    let calls = Vec::from_iter(std::iter::successors(as_call(expr), |&call| {
        as_call(tree::arguments(call).next()?)
    }));
    let first = tree::arguments(calls.get(PLAIN_DEPTH_MAX..)?.last()?).take(1);
    let others = calls
        .iter()
        .rev()
        .flat_map(|it| tree::arguments(it).skip(1));
    Some(tree::call("coalesce", first.chain(others).cloned()))
}

#[derive(Default)]
struct Doublings {
    /// For each expression that is being visited: those of its operands so far.
    operands: Vec<Vec<usize>>,
    most: usize,
}

impl VisitorMut for Doublings {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Some(call) = joined(expr) {
            *expr = call;
        }
        self.operands.push(Vec::new());
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let mut operands = self.operands.pop().expect("its visit has begun");
        let last = operands.pop().unwrap_or(0);
        let doubles = usize::from(matches!(expr, Expr::Function(_)) && as_call(expr).is_some());
        let own = operands
            .iter()
            .map(|it| it + doubles)
            .fold(last, usize::max);
        self.most = self.most.max(own);
        if let Some(outer) = self.operands.last_mut() {
            outer.push(own);
        }
        ControlFlow::Continue(())
    }
}
