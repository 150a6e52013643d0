//! Translates a query of PostgreSQL's catalogs for DataFusion: its operators, casts, functions and names.

use std::ops::ControlFlow;

use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, Ident, ObjectName, Query, Select, SelectItem,
    TableFactor, VisitorMut,
};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;

use super::literals::quote;
use super::settings::VERSION;
use super::types;
use crate::request::Request;
use crate::source;
use crate::syntax::{tree, walk};

/// Ends the name of a column, before a number that makes it unique.
pub const NAME_END: char = '\0';
const SCHEMAS: [&str; 2] = ["pg_catalog", "information_schema"];
/// The catalogs of objects that Marline does not have.
const EMPTY: [&str; 11] = [
    "pg_attrdef",
    "pg_collation",
    "pg_constraint",
    "pg_enum",
    "pg_index",
    "pg_inherits",
    "pg_policy",
    "pg_publication",
    "pg_rewrite",
    "pg_statistic_ext",
    "pg_trigger",
];

/// The translated query and the catalogs that it reads; `None` if it is an ordinary one.
pub fn translate(sql: &str, request: &Request) -> Option<(Statement, Vec<String>)> {
    let [mut statement] =
        <[_; 1]>::try_from(Parser::parse_sql(&PostgreSqlDialect {}, sql).ok()?).ok()?;
    let mut translator = Translator {
        request,
        catalogs: Vec::new(),
        own_tables: Vec::new(),
        is_needed: false,
        reads_data: false,
    };
    walk::change(&mut statement, &mut translator);
    (translator.is_needed && !translator.reads_data).then(|| {
        (
            Statement::Statement(Box::new(statement)),
            translator.catalogs,
        )
    })
}

struct Translator<'a> {
    request: &'a Request,
    catalogs: Vec<String>,
    /// The names that `WITH` defines.
    own_tables: Vec<String>,
    /// Whether the query has a catalog or a function of PostgreSQL.
    is_needed: bool,
    reads_data: bool,
}

fn parser(sql: &str) -> Option<Parser<'static>> {
    Parser::new(&PostgreSqlDialect {}).try_with_sql(sql).ok()
}

fn last_part(name: &ObjectName) -> String {
    name.0
        .last()
        .and_then(|it| it.as_ident())
        .map(tree::normalized)
        .unwrap_or_default()
}

/// The name that PostgreSQL gives to a column of a result.
fn column_name(item: &SelectItem) -> Option<String> {
    Some(match item {
        SelectItem::ExprWithAlias { alias, .. } => tree::normalized(alias),
        SelectItem::UnnamedExpr(Expr::Function(call)) => last_part(&call.name),
        SelectItem::UnnamedExpr(expr) => {
            tree::name(expr).map_or("?column?".to_owned(), tree::normalized)
        }
        _ => return None,
    })
}

/// A query without rows that replaces one of an [`EMPTY`] catalog, whatever else that needs.
fn without_rows(query: &Query) -> Option<Box<Query>> {
    let is_empty = |select: &&Select| {
        let counts = select
            .projection
            .iter()
            .any(|it| it.to_string().to_lowercase().contains("count("));
        !counts && select.from.iter().any(|it| matches!(&it.relation, TableFactor::Table { name, .. } if EMPTY.contains(&&*last_part(name))))
    };
    let selects = tree::selects(&query.body);
    let first = selects.first().filter(|_| selects.iter().all(is_empty))?;
    let column = |it| {
        Some(format!(
            "NULL::TEXT AS {}",
            Ident::with_quote('"', column_name(it)?)
        ))
    };
    let columns: Vec<_> = first.projection.iter().map(column).collect::<Option<_>>()?;
    parser(&format!("SELECT {} WHERE false", columns.join(", ")))?
        .parse_query()
        .ok()
}

impl Translator<'_> {
    /// The expression for a function of PostgreSQL, or for a cast to an object id. `first`: its first argument.
    fn expand(&self, name: &str, first: Option<&Expr>) -> Option<Expr> {
        let is_name = first
            .and_then(source::text)
            .is_some_and(|it| it.parse::<u32>().is_err());
        let sql = match name {
            "version" => format!("'PostgreSQL {VERSION} (Marline)'"),
            "current_database" | "current_catalog" => format!("'{}'", self.request.db),
            "current_user" | "session_user" => quote(&self.request.postgres.as_ref()?.user),
            "current_schema" => "'public'".to_owned(),
            "current_schemas" => "ARRAY['pg_catalog', 'public']".to_owned(),
            "pg_table_is_visible" | "pg_type_is_visible" => "true".to_owned(),
            // Tables have no owners, defaults or comments.
            "pg_get_userbyid" | "pg_get_expr" | "obj_description" | "col_description" => {
                "NULL::TEXT".to_owned()
            }
            "regclass" if is_name => {
                format!("(SELECT max(oid) FROM pg_class WHERE relname = {})", first?)
            }
            "to_regtype" => format!(
                "(SELECT max(oid) FROM marline_types WHERE {} IN (name, title))",
                first?
            ),
            "regtype" if is_name => return self.expand("to_regtype", first),
            "format_type" | "regtype" => format!(
                "CASE {} {} END",
                first?,
                Vec::from_iter(
                    types::ALL
                        .iter()
                        .map(|it| format!("WHEN {} THEN '{}'", it.id, it.title))
                )
                .join(" ")
            ),
            _ => return None,
        };
        parser(&sql)?.parse_expr().ok()
    }
}

impl VisitorMut for Translator<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let own = query.with.iter().flat_map(|it| &it.cte_tables);
        self.own_tables
            .extend(own.map(|it| tree::normalized(&it.alias.name)));
        if let Some(empty) = without_rows(query) {
            (*query, self.is_needed) = (*empty, true);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let mut names = Vec::new();
        for item in &mut select.projection {
            let (
                Some(name),
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. },
            ) = (column_name(item), &*item)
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
                    alias: Ident::with_quote('"', unique),
                };
            }
            names.push(name);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_relation(&mut self, relation: &mut ObjectName) -> ControlFlow<()> {
        let name = last_part(relation);
        if relation.0.len() == 1 && self.own_tables.contains(&name) {
            return ControlFlow::Continue(());
        }
        let is_catalog = match relation.0[0].as_ident() {
            Some(schema) if relation.0.len() > 1 => SCHEMAS.contains(&&*tree::normalized(schema)),
            only => {
                only.is_some_and(|it| it.quote_style != Some('\''))
                    && name.starts_with("pg_")
                    && !self.request.tables.contains_key(&name)
            }
        };
        (self.is_needed, self.reads_data) = (true, self.reads_data || !is_catalog);
        relation.0.drain(..relation.0.len() - 1);
        self.catalogs.push(name);
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let mut expanded = None;
        match expr {
            Expr::CompoundIdentifier(parts)
                if parts.len() == 3 && SCHEMAS.contains(&&*parts[0].value) =>
            {
                drop(parts.remove(0))
            }
            Expr::Collate { expr: text, .. } => *expr = (**text).clone(),
            Expr::BinaryOp { op, .. } if op.to_string() == "OPERATOR(pg_catalog.~)" => {
                *op = BinaryOperator::PGRegexMatch
            }
            Expr::Function(call) => {
                call.name.0.drain(..call.name.0.len() - 1);
                expanded = self.expand(&last_part(&call.name), tree::arguments(call).next());
            }
            Expr::Cast {
                expr: value,
                data_type,
                kind: CastKind::Cast | CastKind::DoubleColon,
                ..
            } => {
                match data_type
                    .to_string()
                    .to_lowercase()
                    .trim_start_matches("pg_catalog.")
                {
                    "text" | "name" => *data_type = DataType::Text,
                    "oid" => *data_type = DataType::BigInt(None),
                    other => expanded = self.expand(other, Some(value)),
                }
            }
            _ => {}
        }
        if let Some(expanded) = expanded {
            (*expr, self.is_needed) = (expanded, true);
        }
        ControlFlow::Continue(())
    }
}
