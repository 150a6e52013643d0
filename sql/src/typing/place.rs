//! The dialect and the time zone of a query, and the types of the operands in one of its places.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Column, DFSchema, Result};
use datafusion::functions::core::expr_fn::arrow_cast;
use datafusion::logical_expr::{Expr, ExprSchemable, cast, lit};

use crate::dialects::Dialect;
use crate::instants::TimeTexts;
use crate::nominal;
use crate::rules::postponed;
use crate::zone;

/// The dialect and the time zone of a query, and its notices.
#[derive(Debug)]
pub struct Typing {
    pub dialect: Dialect,
    pub zone: String,
    has_postgres_view: AtomicBool,
    notices: Mutex<BTreeSet<&'static str>>,
    time_texts: Mutex<TimeTexts>,
}

impl Typing {
    /// The state before a query is planned.
    pub fn new(dialect: Dialect, zone: &str) -> Typing {
        Typing {
            dialect,
            zone: zone.to_owned(),
            has_postgres_view: AtomicBool::new(false),
            notices: Mutex::default(),
            time_texts: Mutex::default(),
        }
    }

    /// The texts with times that the first plan of the query has revealed.
    pub fn time_texts(&self) -> MutexGuard<'_, TimeTexts> {
        self.time_texts
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn notices(&self) -> MutexGuard<'_, BTreeSet<&'static str>> {
        self.notices.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether PostgreSQL's meaning applies where the dialects differ. `notice` describes the other one.
    pub fn differs(&self, notice: &'static str) -> bool {
        if self.dialect != Dialect::Postgres {
            self.notices().insert(notice);
        }
        self.dialect == Dialect::Postgres
    }

    /// Returns and forgets the places in which PostgreSQL would compute another result.
    pub fn take_notices(&self) -> Vec<String> {
        let all = std::mem::take(&mut *self.notices()).into_iter();
        all.map(|it| format!("{it}, unlike in PostgreSQL: SET sql_dialect = postgresql"))
            .collect()
    }

    /// Whether times with any zone are converted to that of the session. By default, those of files keep theirs.
    pub fn has_one_zone(&self) -> bool {
        self.dialect == Dialect::Postgres
            || self.zone != zone::UTC
            || self.has_postgres_view.load(Ordering::Relaxed)
    }

    /// Notes that the query reads a view in PostgreSQL's dialect. Its tables then need their instants as such: that
    /// dialect ignores the offset of a literal beside a time without a zone.
    pub fn note_postgres_view(&self) {
        self.has_postgres_view.store(true, Ordering::Relaxed);
    }
}

/// What the operands of an operation can refer to.
pub struct Place<'a> {
    pub typing: &'a Typing,
    pub schema: &'a DFSchema,
}

impl Place<'_> {
    pub fn is_postgres(&self) -> bool {
        self.typing.dialect == Dialect::Postgres
    }

    /// Whether PostgreSQL's meaning applies. If not, the query gets this notice.
    pub fn differs(&self, notice: &'static str) -> bool {
        self.typing.differs(notice)
    }

    /// The type of an expression; that of NULL if it is invalid, which DataFusion reports later.
    pub fn data_type(&self, expr: &Expr) -> DataType {
        match expr.get_type(self.schema) {
            Ok(DataType::Dictionary(_, values)) => *values,
            other => other.unwrap_or(DataType::Null),
        }
    }

    /// The `timestamptz` that an expression is converted to, if it is a [text with offsets](crate::instants).
    pub fn instant_type(&self, expr: &Expr) -> Option<DataType> {
        self.time_type(expr)
            .filter(|it| *it != zone::LOCAL && !zone::is_utc(&self.typing.zone))
    }

    fn time_type(&self, expr: &Expr) -> Option<DataType> {
        let time = self.typing.time_texts().get(expr)?;
        self.data_type(expr).is_string().then_some(time)
    }

    /// Gives an operand of `+` or `-` the type of its times, if it is a text with such.
    pub fn as_time(&self, expr: &mut Expr) {
        self.as_instant(expr);
        if let Some(time) = self.time_type(expr) {
            change(expr, |it| postponed::hide(it, time));
        }
    }

    /// Converts an operand of an operation on times, if it is a text with offsets.
    pub fn as_instant(&self, expr: &mut Expr) {
        if let Some(instant) = self.instant_type(expr) {
            change(expr, |it| nominal::like(cast(it.clone(), instant), it));
        }
    }

    /// Casts an expression. Unlike a plain cast, the result has another name than its operand.
    pub fn convert(&self, expr: &mut Expr, to: &DataType) -> Result<()> {
        *expr = match expr.as_literal() {
            Some(value) => lit(value.cast_to(to)?),
            None if self.data_type(expr) == *to => return Ok(()),
            None => arrow_cast(std::mem::take(expr), lit(to.to_string())),
        };
        Ok(())
    }

    /// The column of a table that an alias hides, or else the alias.
    pub fn column_of_table(&self, column: Column) -> Column {
        let mut found = self
            .schema
            .qualified_fields_with_unqualified_name(&column.name);
        found.retain(|it| it.0.is_some());
        match found[..] {
            [only]
                if column.relation.is_none()
                    && self.differs("an alias hides a column in HAVING and ORDER BY") =>
            {
                only.into()
            }
            _ => column,
        }
    }
}

/// Replaces an expression by a function of it.
pub fn change(expr: &mut Expr, function: impl FnOnce(Expr) -> Expr) {
    *expr = function(std::mem::take(expr));
}

/// Casts an expression, which keeps its name.
pub fn cast_to(expr: &mut Expr, to: &DataType) {
    change(expr, |it| cast(it, to.clone()));
}
