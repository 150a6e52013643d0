//! Translates a query of the catalog for DataFusion, which has what the evaluator lacks: further aggregates and
//! window functions, `ROLLUP`, right and full joins.

use std::ops::ControlFlow;

use datafusion::common::Result;
use datafusion::prelude::SessionContext;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    CastKind, DataType, Expr, ObjectName, Select, SelectItem, VisitorMut,
};

use super::definitions::{SCHEMAS, last_part, parser, quoted, statement};
use super::expressions::{item_name, plain_operator};
use super::objects::{Objects, REGCLASS, REGTYPE};
use crate::plan::Plan;
use crate::postgres::literals::quote;
use crate::postgres::types;
use crate::source;
use crate::syntax::{tree, walk};

/// Ends the name of a column, before a number that makes it unique.
const NAME_END: char = '\0';

/// Plans a query whose catalogs are registered in `context` without their schemas.
///
/// # Errors
/// DataFusion cannot plan it.
pub async fn plan(context: &SessionContext, sql: &str, objects: &Objects) -> Result<Plan> {
    let mut statement = statement(sql)?;
    walk::change(&mut statement, &mut Translator(objects));
    let mut plan = Plan::of_statement(context, Statement::Statement(Box::new(statement))).await?;
    for name in &mut plan.names {
        name.truncate(name.find(NAME_END).unwrap_or(name.len()));
    }
    Ok(plan)
}

struct Translator<'a>(&'a Objects);

impl Translator<'_> {
    /// The expression for a system function, or for a cast to a reference. `first`: its first argument.
    fn expand(&self, name: &str, first: Option<&Expr>) -> Option<Expr> {
        let text = first
            .and_then(source::text)
            .filter(|it| it.parse::<u32>().is_err());
        let id = |kind, name: &str| {
            self.0
                .find(kind, name)
                .map_or("NULL::BIGINT".to_owned(), |it| it.to_string())
        };
        let sql = match (name, text) {
            ("current_schemas", _) => "ARRAY['pg_catalog', 'public']".to_owned(),
            ("pg_table_is_visible" | "pg_type_is_visible", _) => "true".to_owned(),
            ("pg_get_userbyid", _) => quote(&self.0.user),
            ("pg_get_expr" | "obj_description" | "col_description", _) => "NULL::TEXT".to_owned(),
            ("regclass" | "to_regclass", Some(name)) => id(REGCLASS, &name),
            ("regtype" | "to_regtype", Some(name)) => id(REGTYPE, &name),
            ("format_type" | "regtype", _) => {
                let ids = types::ALL.iter().flat_map(|it| [it.id, it.array]);
                let titles =
                    ids.map(|id| format!("WHEN {id} THEN '{}'", self.0.title(id.into(), None)));
                format!("CASE {} {} END", first?, Vec::from_iter(titles).join(" "))
            }
            _ => return None,
        };
        parser(&sql).ok()?.parse_expr().ok()
    }
}

impl VisitorMut for Translator<'_> {
    type Break = ();

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let mut names = Vec::new();
        for item in &mut select.projection {
            let (
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. },
                Some(name),
            ) = (&*item, item_name(item))
            else {
                continue;
            };
            let is_repeated = names.contains(&name);
            if is_repeated || tree::name(expr).is_none() {
                let unique = if is_repeated {
                    format!("{name}{NAME_END}{}", names.len())
                } else {
                    name.clone()
                };
                *item = SelectItem::ExprWithAlias {
                    expr: expr.clone(),
                    alias: quoted(unique),
                };
            }
            names.push(name);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, relation: &mut ObjectName) -> ControlFlow<()> {
        relation.0.drain(..relation.0.len() - 1);
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let mut expanded = None;
        match expr {
            Expr::CompoundIdentifier(parts)
                if parts.len() == 3 && SCHEMAS.contains(&&*parts[0].value) =>
            {
                parts.remove(0);
            }
            Expr::Collate { expr: text, .. } => expanded = Some((**text).clone()),
            Expr::BinaryOp { op, .. } => *op = plain_operator(op),
            Expr::Function(call) => {
                expanded = self.expand(&last_part(&call.name), tree::arguments(call).next())
            }
            Expr::Cast {
                expr: value,
                data_type,
                kind: CastKind::Cast | CastKind::DoubleColon,
                ..
            } => match &*data_type.to_string().to_lowercase() {
                "text" | "name" => *data_type = DataType::Text,
                "oid" => *data_type = DataType::BigInt(None),
                other => expanded = self.expand(other, Some(value)),
            },
            _ => {}
        }
        if let Some(expanded) = expanded {
            *expr = expanded;
        }
        ControlFlow::Continue(())
    }
}
