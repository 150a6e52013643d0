//! Names of columns in any letter case.
//!
//! DataFusion converts names without quotes to lower case and compares exactly. So each name in the query is replaced
//! by the spelling of its column. If tables spell a column differently, that of the first one is used in all.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use datafusion::arrow::datatypes::{DataType, Fields, SchemaRef};
use datafusion::sql::sqlparser::ast::{
    ExceptSelectItem, ExcludeSelectItem, Expr, Ident, JoinConstraint, JoinOperator, ObjectName,
    ObjectNamePart, Query, Select, SelectItem, Statement, TableFactor, TableWithJoins, VisitorMut,
    WildcardAdditionalOptions,
};

use super::tree::{self, normalized};
use super::walk;
use crate::partitions::FILENAME;
use crate::schema::fold;

/// The spellings of the columns of a query's tables, by their folds.
#[derive(Default)]
pub struct Spellings {
    columns: HashMap<String, String>,
    /// Fields of objects, by the folds of the object and the field. With an empty object: of any object.
    fields: HashMap<(String, String), Vec<String>>,
    /// Names that one table has in several spellings. They are compared exactly.
    exact: HashMap<String, HashSet<String>>,
    /// Columns that the query names.
    used: HashSet<String>,
    /// Whether `filename` is a column only because the query names it.
    pub has_implied_filename: bool,
}

impl Spellings {
    /// Adds a table.
    pub fn add(&mut self, schema: &SchemaRef) {
        let mut own = HashMap::new();
        for field in schema.fields() {
            let (name, key) = (field.name(), fold(field.name()));
            if let Some(other) = own.insert(key.clone(), name.clone()) {
                self.exact
                    .entry(key.clone())
                    .or_default()
                    .extend([other, name.clone()]);
            }
            self.add_fields(&key, field.data_type());
            self.columns.entry(key).or_insert_with(|| name.clone());
        }
    }

    fn add_fields(&mut self, object: &str, data_type: &DataType) {
        let fields: &Fields = match data_type {
            DataType::Struct(fields) => fields,
            DataType::List(element) => return self.add_fields(object, element.data_type()),
            _ => return,
        };
        for field in fields {
            for object in [object, ""] {
                self.fields
                    .entry((object.to_owned(), fold(field.name())))
                    .or_default()
                    .push(field.name().clone());
            }
            self.add_fields(&fold(field.name()), field.data_type());
        }
    }

    /// The name that a column needs in the rewritten query.
    pub fn of_column<'a>(&'a self, name: &'a str) -> &'a str {
        let key = fold(name);
        let is_replaced = self.used.contains(&key) && !self.exact.contains_key(&key);
        self.columns
            .get(&key)
            .filter(|_| is_replaced)
            .map_or(name, String::as_str)
    }

    /// Replaces the names in a statement. Returns the aliases of its result that have changed: new and old.
    pub fn apply(&mut self, statement: &mut Statement) -> Vec<(String, String)> {
        let before = aliases(statement);
        walk::change(statement, self);
        aliases(statement)
            .into_iter()
            .zip(before)
            .filter(|(new, old)| new != old)
            .collect()
    }

    /// The spelling of a field of an object.
    fn field(&self, object: &str, name: &Ident) -> Option<String> {
        let all = self.fields.get(&(fold(object), fold(&name.value)))?;
        let exact = [name.value.clone(), normalized(name)]
            .into_iter()
            .find(|it| all.contains(it));
        exact.or_else(|| all.first().cloned())
    }

    fn replace(&mut self, name: &mut Ident, object: Option<&str>) {
        let key = fold(&name.value);
        let spelling = match (
            object.and_then(|it| self.field(it, name)),
            self.exact.get(&key),
        ) {
            (Some(field), _) => Some(field),
            (None, Some(all)) => all.get(&name.value).cloned(),
            (None, None) => {
                self.used.insert(key.clone());
                self.columns
                    .get(&key)
                    .cloned()
                    .or_else(|| self.field("", name))
            }
        };
        if let Some(spelling) = spelling.filter(|it| *it != normalized(name) || *it != name.value) {
            *name = Ident::with_quote('"', spelling);
        }
    }

    fn replace_last(&mut self, name: &mut ObjectName) {
        if let Some(ObjectNamePart::Identifier(name)) = name.0.last_mut() {
            self.replace(name, None);
        }
    }

    fn replace_in_joins(&mut self, table: &mut TableWithJoins) {
        use JoinOperator as J;
        for join in &mut table.joins {
            if let J::Join(on)
            | J::Inner(on)
            | J::Left(on)
            | J::LeftOuter(on)
            | J::Right(on)
            | J::RightOuter(on)
            | J::FullOuter(on)
            | J::LeftSemi(on)
            | J::RightSemi(on)
            | J::LeftAnti(on)
            | J::RightAnti(on) = &mut join.join_operator
            {
                match on {
                    JoinConstraint::Using(names) => {
                        names.iter_mut().for_each(|it| self.replace_last(it))
                    }
                    JoinConstraint::Natural => self.used.extend(self.columns.keys().cloned()),
                    _ => {}
                }
            }
        }
    }

    fn replace_in_wildcard(&mut self, options: &mut WildcardAdditionalOptions) {
        match &mut options.opt_exclude {
            Some(ExcludeSelectItem::Single(name)) => self.replace_last(name),
            Some(ExcludeSelectItem::Multiple(names)) => {
                names.iter_mut().for_each(|it| self.replace_last(it))
            }
            None => {}
        }
        let except = options.opt_except.iter_mut().flat_map(|it| {
            [&mut it.first_element]
                .into_iter()
                .chain(&mut it.additional_elements)
        });
        let replaced = options
            .opt_replace
            .iter_mut()
            .flat_map(|it| &mut it.items)
            .map(|it| &mut it.column_name);
        except
            .chain(replaced)
            .for_each(|name| self.replace(name, None));
    }
}

/// The aliases in the result of a statement.
fn aliases(statement: &Statement) -> Vec<String> {
    let Statement::Query(query) = statement else {
        return Vec::new();
    };
    let alias = |item: &SelectItem| match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(normalized(alias)),
        _ => None,
    };
    tree::selects(&query.body)
        .iter()
        .take(1)
        .flat_map(|it| &it.projection)
        .filter_map(alias)
        .collect()
}

impl VisitorMut for Spellings {
    type Break = ();

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        let tables = query.with.iter_mut().flat_map(|it| &mut it.cte_tables);
        tables
            .flat_map(|it| &mut it.alias.columns)
            .for_each(|it| self.replace(&mut it.name, None));
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let is_filename = |item: &SelectItem| match item {
            SelectItem::UnnamedExpr(Expr::Identifier(name)) => fold(&name.value) == FILENAME,
            _ => false,
        };
        let repeats_filename =
            self.has_implied_filename && select.projection.iter().any(is_filename);
        for item in &mut select.projection {
            match item {
                SelectItem::ExprWithAlias { alias, .. } => self.replace(alias, None),
                SelectItem::Wildcard(options)
                    if repeats_filename
                        && options.opt_except.is_none()
                        && options.opt_exclude.is_none() =>
                {
                    options.opt_except = Some(ExceptSelectItem {
                        first_element: FILENAME.into(),
                        additional_elements: Vec::new(),
                    });
                }
                SelectItem::Wildcard(options) | SelectItem::QualifiedWildcard(_, options) => {
                    self.replace_in_wildcard(options)
                }
                _ => {}
            }
        }
        select
            .from
            .iter_mut()
            .for_each(|it| self.replace_in_joins(it));
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        match factor {
            TableFactor::NestedJoin {
                table_with_joins, ..
            } => self.replace_in_joins(table_with_joins),
            TableFactor::Table {
                alias: Some(alias), ..
            }
            | TableFactor::Derived {
                alias: Some(alias), ..
            }
            | TableFactor::UNNEST {
                alias: Some(alias), ..
            } => {
                alias
                    .columns
                    .iter_mut()
                    .for_each(|it| self.replace(&mut it.name, None));
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        match expr {
            Expr::Identifier(name) => self.replace(name, None),
            Expr::CompoundIdentifier(parts) => {
                // The first part is a table, unless it is an object with the second as a field.
                if parts.len() > 1 && self.field(&parts[0].value, &parts[1]).is_some() {
                    self.replace(&mut parts[0], None);
                }
                for at in 1..parts.len() {
                    let object = parts[at - 1].value.clone();
                    self.replace(&mut parts[at], Some(&object));
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}
