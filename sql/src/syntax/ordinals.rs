//! `ORDER BY 2` after `GROUP BY`, for which DataFusion finds a computed column only by an alias.

use std::ops::ControlFlow;

use datafusion::common::DataFusionError;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{Ident, OrderByKind, Query, SelectItem, SetExpr, VisitorMut};

use super::{tree, walk};

/// The statement with aliases for these columns, if an error may be due to their lack.
pub fn with_aliases(statement: &Statement, error: &DataFusionError) -> Option<Statement> {
    let Statement::Statement(own) = statement else {
        return None;
    };
    let mut changed = error
        .to_string()
        .contains("Column in ORDER BY must be in GROUP BY")
        .then(|| own.clone())?;
    walk::change(&mut changed, &mut Ordinals);
    (changed != *own).then_some(Statement::Statement(changed))
}

struct Ordinals;

impl VisitorMut for Ordinals {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if let (SetExpr::Select(select), Some(OrderByKind::Expressions(keys))) =
            (&mut *query.body, query.order_by.as_ref().map(|it| &it.kind))
        {
            for at in keys
                .iter()
                .filter_map(|it| it.expr.to_string().parse::<usize>().ok()?.checked_sub(1))
            {
                if let Some(item) = select.projection.get_mut(at)
                    && let SelectItem::UnnamedExpr(expr) = &*item
                    && tree::name(expr).is_none()
                {
                    *item = SelectItem::ExprWithAlias {
                        alias: Ident::with_quote('"', expr.to_string()),
                        expr: expr.clone(),
                    };
                }
            }
        }
        ControlFlow::Continue(())
    }
}
