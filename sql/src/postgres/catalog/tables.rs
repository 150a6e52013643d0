//! Compiles the tables in `FROM`: catalogs, subqueries and functions.

use std::rc::Rc;

use datafusion::common::{Result, internal_datafusion_err, not_impl_err, plan_err};
use datafusion::sql::sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments,
    ObjectName, TableAlias, TableFactor,
};

use super::calls::SETS;
use super::compiler::{Compiler, Part, Relation, Typed};
use super::definitions::{RELATIONS, last_part, parser, qualifier, schema_of};
use super::lists;
use super::values::{BIGINT, Row, Type, Value};
use crate::syntax::{tree, views};

/// Parses `name type, …`.
fn declared(columns: &str) -> Result<Vec<(String, Type)>> {
    let column = |text: &str| {
        let (name, kind) = text.trim().split_once(' ')?;
        Some((name.to_owned(), Type::named(kind)?))
    };
    let all: Option<_> = columns
        .trim_matches(['(', ')'])
        .split(',')
        .map(column)
        .collect();
    all.ok_or_else(|| internal_datafusion_err!("the catalog with the columns {columns} is invalid"))
}

/// Gives columns the names in an alias.
pub fn rename(columns: &mut [(String, Type)], alias: &TableAlias) {
    for (column, own) in columns.iter_mut().zip(&alias.columns) {
        column.0 = tree::normalized(&own.name);
    }
}

impl Compiler<'_> {
    /// Compiles a table, and returns its names as well.
    pub fn table(&mut self, factor: &TableFactor) -> Result<(Part, Relation)> {
        let (name, alias, mut relation) = self.factor(factor)?;
        alias
            .iter()
            .for_each(|it| rename(&mut relation.columns, it));
        let columns = relation
            .columns
            .iter()
            .map(|it| (it.0.clone(), it.1.clone().known()))
            .collect();
        let name = alias.as_ref().map_or(name, |it| tree::normalized(&it.name));
        Ok((
            Part {
                name,
                columns,
                hidden: Vec::new(),
            },
            relation,
        ))
    }

    /// The own name of a table, its alias, and its rows.
    fn factor<'f>(
        &mut self,
        factor: &'f TableFactor,
    ) -> Result<(String, &'f Option<TableAlias>, Relation)> {
        Ok(match factor {
            TableFactor::Table {
                name,
                alias,
                args: Some(args),
                with_ordinality,
                ..
            } => (
                last_part(name),
                alias,
                self.table_function(name, &args.args, alias, *with_ordinality)?,
            ),
            TableFactor::Function {
                name,
                args,
                alias,
                with_ordinality,
                ..
            } => (
                last_part(name),
                alias,
                self.table_function(name, args, alias, *with_ordinality)?,
            ),
            TableFactor::UNNEST {
                alias,
                array_exprs,
                with_ordinality,
                ..
            } => {
                let arguments = Vec::from_iter(
                    array_exprs
                        .iter()
                        .cloned()
                        .map(FunctionArgExpr::Expr)
                        .map(FunctionArg::Unnamed),
                );
                let name = ObjectName::from(vec!["unnest".into()]);
                (
                    last_part(&name),
                    alias,
                    self.table_function(&name, &arguments, alias, *with_ordinality)?,
                )
            }
            TableFactor::Table {
                name,
                alias,
                sample: None,
                ..
            } => (last_part(name), alias, self.named_table(name)?),
            TableFactor::Derived {
                lateral,
                subquery,
                alias,
                sample: None,
            } => {
                let hidden = (!lateral).then(|| std::mem::take(&mut self.scope().parts));
                let relation = self.subquery(subquery);
                self.scope().parts.extend(hidden.into_iter().flatten());
                (String::new(), alias, relation?)
            }
            _ => return not_impl_err!("{factor} is not supported in this query of the catalog"),
        })
    }

    fn named_table(&mut self, whole: &ObjectName) -> Result<Relation> {
        let (name, schema) = (last_part(whole), qualifier(whole));
        if let Some((_, relation)) = self
            .named
            .iter()
            .rfind(|it| schema.is_none() && it.0 == name)
        {
            self.reach = 0;
            return Ok(relation.clone());
        }
        if let Some((columns, rows)) = lists::find(&name).filter(|_| self.is_internal) {
            return Ok(Relation::new(declared(columns)?, move |env| {
                Ok(Rc::new(rows(env.run.objects)))
            })
            .cached());
        }
        self.catalog(&name)
    }

    /// Compiles the catalog with a name.
    pub fn catalog(&self, name: &str) -> Result<Relation> {
        let Some(definition) = RELATIONS.get(&(schema_of(name), name)) else {
            return plan_err!("there is no table {name} in Marline's catalog");
        };
        match views::query_of(definition) {
            Some(query) => self.internal().subquery(&*parser(query)?.parse_query()?),
            None => Ok(Relation {
                is_empty: true,
                ..Relation::new(declared(definition)?, |_| Ok(Rc::default()))
            }),
        }
    }

    fn table_function(
        &mut self,
        whole: &ObjectName,
        arguments: &[FunctionArg],
        alias: &Option<TableAlias>,
        is_numbered: bool,
    ) -> Result<Relation> {
        let name = last_part(whole);
        if RELATIONS.contains_key(&(schema_of(&name), &name)) {
            return self.catalog(&name);
        }
        let list = FunctionArgumentList {
            duplicate_treatment: None,
            args: arguments.to_vec(),
            clauses: Vec::new(),
        };
        let call = Function {
            name: whole.clone(),
            uses_odbc_syntax: false,
            parameters: FunctionArguments::None,
            args: FunctionArguments::List(list),
            within_group: Vec::new(),
            filter: None,
            null_treatment: None,
            over: None,
        };
        let (kind, all) = if SETS.contains(&&*name) {
            let arguments = self.exprs(tree::arguments(&call))?;
            self.set(&name, arguments)?
        } else {
            let value = self.expr(&Expr::Function(call))?;
            let kind = value.kind.clone();
            (
                kind.clone(),
                Typed::apply(kind.list(), vec![value], |it, _| Ok(Value::List(it.into()))),
            )
        };
        let is_record = matches!(kind, Type::Record(_));
        let mut columns = match kind {
            Type::Record(fields) => fields,
            _ => vec![(
                alias.as_ref().map_or(name, |it| tree::normalized(&it.name)),
                kind,
            )],
        };
        columns.extend(is_numbered.then(|| ("ordinality".to_owned(), BIGINT)));
        Ok(Relation::new(columns, move |env| {
            let row = |(number, value): (u32, &Value)| {
                let own = if is_record {
                    value.elements()
                } else {
                    std::slice::from_ref(value)
                };
                let row: Row = own
                    .iter()
                    .cloned()
                    .chain(is_numbered.then(|| number.into()))
                    .collect();
                env.run
                    .spend(2 * size_of::<Row>() + size_of_val(&*row))
                    .map(|()| row)
            };
            Ok(Rc::new(
                (1..)
                    .zip((all.eval)(env)?.elements())
                    .map(row)
                    .collect::<Result<_>>()?,
            ))
        }))
    }
}
