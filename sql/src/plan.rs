//! From the text of a query to its logical plan, and the names in its result.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{ArrayRef, RecordBatch, StringArray};
use datafusion::arrow::datatypes::{DataType, Field, Fields, Schema, SchemaRef};
use datafusion::common::{Column, DataFusionError, Result, TableReference, plan_datafusion_err};
use datafusion::datasource::ViewTable;
use datafusion::execution::context::{SQLOptions, SessionState};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::prelude::{DataFrame, Expr, SessionContext, cast, ident};
use datafusion::sql::parser::Statement;
use datafusion_functions_json::JSON_UNION_DATA_TYPE;
use datafusion_functions_json::functions::json_union_to_text;
use marline_reader::meaning::Meaning;
use regex::Regex;

use crate::config::Config;
use crate::corrections::{self, aliases, common_columns, using::References};
use crate::dialects::Dialect;
use crate::errors;
use crate::files::InputFile;
use crate::functions::tag;
use crate::instants::{self, TimeTexts};
use crate::keys::TABLES;
use crate::misfit::{self, Tables};
use crate::nominal;
use crate::request::Request;
use crate::rules::{self, postponed, recursion::Mismatch};
use crate::session::{self, Session};
use crate::sift;
use crate::statement::split_word;
use crate::syntax::names::Spellings;
use crate::syntax::views::{self, Dialects};
use crate::syntax::{chains, ordinals, parse, repeated};
use crate::tables::{self, Table};
use crate::typing::{json, marks, place::Typing};
use crate::{depth, laterals, orders, parquet, zone};

/// A query that can run.
pub struct Plan {
    pub rows: DataFrame,
    /// The names of its columns.
    pub names: Vec<String>,
    traits: Traits,
    /// The files that it reads.
    pub files: Vec<InputFile>,
    /// The tables whose types follow from a sample.
    pub sampled: Tables,
    /// Whether it has a table of keys.
    pub reads_keys: bool,
    /// Where PostgreSQL would compute another result.
    pub notices: Vec<String>,
}

/// What the types of the columns in a result do not show.
#[derive(Default)]
struct Traits {
    meanings: Vec<Meaning>,
    /// The columns with their [tags](tag).
    tagged: Fields,
    /// For each column, whether it has instants in UTC. The result may have them without a zone.
    are_instants: Vec<bool>,
}

impl Plan {
    /// Plans a query, `DESCRIBE` or `SHOW TABLES`.
    ///
    /// # Errors
    /// The query is invalid, or one of its tables.
    pub async fn new(
        config: &Config,
        session: &Session,
        request: &Request,
        sql: &str,
    ) -> Result<Plan> {
        let (first, rest) = split_word(sql);
        let is = |word: &str, expected: &str| word.eq_ignore_ascii_case(expected);
        if is(first, "SHOW") && is(rest.trim(), "TABLES") {
            let built_in = TABLES.iter().map(|name| (*name, "built-in"));
            let defined = request
                .tables
                .iter()
                .map(|(name, definition)| (name.as_str(), definition.as_str()));
            let rows: Vec<_> = built_in
                .chain(defined)
                .map(|(name, definition)| [name, definition].map(str::to_owned))
                .collect();
            return Plan::of_texts(
                &session.context,
                ["table_name", "definition"],
                &rows,
                Vec::new(),
            );
        }
        if !is(first, "DESCRIBE") && !is(first, "DESC") {
            return Ok(Plan::of_query(config, session, request, sql).await?.0);
        }
        let sql = match split_word(rest) {
            (word, _)
                if ["SELECT", "WITH", "FROM", "VALUES"]
                    .iter()
                    .any(|it| is(word, it)) =>
            {
                rest.to_owned()
            }
            (word, name) if is(word, "TABLE") => format!("SELECT * FROM {name}"),
            _ => format!("SELECT * FROM {rest}"),
        };
        let (plan, tables) = Plan::of_query(config, session, request, &sql).await?;
        plan.describe(session, &tables)
    }

    /// The result of `DESCRIBE`.
    fn describe(self, session: &Session, tables: &[Table]) -> Result<Plan> {
        let layouts: Vec<_> = tables
            .iter()
            .map(|it| it.detection.layout.as_str())
            .filter(|it| !it.is_empty())
            .collect();
        let (mut layout, mut tagged) = (layouts.join("; "), self.traits.tagged.iter());
        let describe = |((field, name), meaning): ((&Arc<Field>, &String), &Meaning)| {
            let note = tables.iter().find_map(|it| it.detection.notes.get(name));
            let note = note.map(String::as_str).filter(|it| !it.is_empty());
            let note = Vec::from_iter(note.into_iter().chain(meaning.describe_order())).join("; ");
            let is_nullable =
                if tagged.next().is_none_or(|it| it.is_nullable()) && field.is_nullable() {
                    "YES"
                } else {
                    "NO"
                };
            [
                name.clone(),
                field.data_type().to_string(),
                is_nullable.to_owned(),
                note,
                std::mem::take(&mut layout),
            ]
        };
        let rows: Vec<_> = self
            .rows
            .schema()
            .fields()
            .iter()
            .zip(&self.names)
            .zip(&self.traits.meanings)
            .map(describe)
            .collect();
        Plan::of_texts(
            &session.context,
            [
                "column_name",
                "data_type",
                "is_nullable",
                "detected",
                "file",
            ],
            &rows,
            self.files,
        )
    }

    /// A result with these columns and rows of text.
    pub fn of_texts<const N: usize>(
        context: &SessionContext,
        names: [&str; N],
        rows: &[[String; N]],
        files: Vec<InputFile>,
    ) -> Result<Plan> {
        let column = |at: usize| {
            Arc::new(StringArray::from_iter_values(
                rows.iter().map(|row| &row[at]),
            )) as ArrayRef
        };
        let batch = RecordBatch::try_from_iter(names.iter().zip((0..N).map(column)))?;
        Ok(Plan {
            rows: context.read_batch(batch)?,
            names: names.map(str::to_owned).into(),
            traits: Traits::default(),
            files,
            sampled: 0,
            reads_keys: false,
            notices: Vec::new(),
        })
    }

    /// Plans a statement that reads no table.
    ///
    /// # Errors
    /// It is invalid.
    pub async fn of_statement(context: &SessionContext, statement: Statement) -> Result<Plan> {
        let (rows, traits) = to_rows(context, statement).await?;
        let names = rows
            .schema()
            .fields()
            .iter()
            .map(|it| it.name().clone())
            .collect();
        Ok(Plan {
            rows,
            names,
            traits,
            files: Vec::new(),
            sampled: 0,
            reads_keys: false,
            notices: Vec::new(),
        })
    }

    /// The names and types of the result, after DataFusion's own conversions.
    ///
    /// # Errors
    /// An operation does not accept its types.
    pub fn columns(&self) -> Result<Vec<Field>> {
        let (state, plan) = self.rows.clone().into_parts();
        let plan = state
            .analyzer()
            .execute_and_check(plan, state.config_options(), |_, _| {})?;
        let column = |(at, (field, name)): (usize, (&Arc<Field>, &String))| {
            let tagged = self.traits.tagged.get(at).unwrap_or(field);
            tag::copy(Field::clone(field).with_name(name), tagged)
        };
        Ok(plan
            .schema()
            .fields()
            .iter()
            .zip(&self.names)
            .enumerate()
            .map(column)
            .collect())
    }

    async fn of_query(
        config: &Config,
        session: &Session,
        request: &Request,
        sql: &str,
    ) -> Result<(Plan, Vec<Table>)> {
        let context = &session.context;
        let dialects = Dialects {
            of_query: request.dialect,
            of_command: request.command_dialect,
        };
        let query = parse::parse(sql, &request.tables, dialects)?;
        let tables = tables::find(config, session, request, &query).await?;
        let mut spellings = Spellings::default();
        tables
            .iter()
            .for_each(|it| spellings.add(&it.provider.schema()));
        spellings.has_implied_filename = tables.iter().any(|it| it.implies_filename);
        let mut statement = query.statement.clone();
        let aliases = match &mut statement {
            Statement::Statement(tree) => spellings.apply(tree),
            _ => Vec::new(),
        };
        if views::has_dialect(&mut statement, Dialect::Postgres) {
            typing_of(context).note_postgres_view();
        }
        for table in &tables {
            register(context, table, &spellings)?;
        }
        let ((rows, traits), aliases) = match to_rows(context, statement).await {
            Ok(rows) => (rows, aliases),
            // An alias may differ from a column by its letter case alone.
            Err(error) => match to_rows(context, query.statement).await {
                Ok(rows) => (rows, Vec::new()),
                Err(_) => return Err(explain_failure(&error, &tables)),
            },
        };
        let name = |field: &Arc<Field>| match aliases.iter().find(|it| it.0 == *field.name()) {
            Some((_, written)) => written.clone(),
            None => without_zones(&without_paths(field.name(), &tables)),
        };
        let mut names: Vec<_> = rows.schema().fields().iter().map(name).collect();
        query.titles.apply(&mut names);
        let plan = Plan {
            names,
            traits,
            rows: for_output(rows, request)?,
            files: tables.iter().flat_map(|it| it.files.clone()).collect(),
            notices: typing_of(context).take_notices(),
            reads_keys: tables.iter().any(|it| it.files.is_empty()),
            sampled: tables.iter().fold(0, |all, it| all | it.detection.sampled),
        };
        Ok((plan, tables))
    }

    /// The steps that compute the result.
    ///
    /// # Errors
    /// DataFusion cannot plan them.
    pub async fn steps(&self) -> Result<Arc<dyn ExecutionPlan>> {
        let steps = self.rows.clone().create_physical_plan().await?;
        if !sift::has_partial_filter(&steps)? {
            return sift::apply(steps);
        }
        let (mut state, plan) = self.rows.clone().into_parts();
        let options = &mut state.config_mut().options_mut().optimizer;
        options.enable_join_dynamic_filter_pushdown = false;
        state.create_physical_plan(&plan).await
    }

    /// The columns of the result. `is_unique`: a repeated name gets `_1` and so on, as objects and hashes need it.
    pub fn schema(&self, is_unique: bool) -> SchemaRef {
        let mut fields: Vec<Field> = Vec::new();
        for (field, first) in self.rows.schema().fields().iter().zip(&self.names) {
            let (mut name, mut number) = (first.clone(), 0);
            while is_unique
                && (fields.iter().any(|it| *it.name() == name)
                    || number > 0 && self.names.contains(&name))
            {
                number += 1;
                name = format!("{first}_{number}");
            }
            let field = Field::clone(field).with_name(name);
            fields.push(match self.traits.are_instants.get(fields.len()) {
                Some(true) => parquet::mark_instants(field),
                _ => field,
            });
        }
        Arc::new(Schema::new(fields))
    }
}

/// Registers a table with the spellings that the query uses, and the time zone of the session.
fn register(context: &SessionContext, table: &Table, spellings: &Spellings) -> Result<()> {
    let (mut provider, schema) = (Arc::clone(&table.provider), table.provider.schema());
    let typing = typing_of(context);
    let column = |field: &Arc<Field>| {
        let (name, mut value) = (spellings.of_column(field.name()), ident(field.name()));
        if let DataType::Timestamp(unit, own) = field.data_type()
            && typing.has_one_zone()
            && own
                .as_ref()
                .map_or(table.detection.instants.contains(field.name()), |it| {
                    **it != typing.zone
                })
        {
            value = instants::from_utc(&typing.zone, value, *unit);
            // Only the time of a stream is an instant that is neither declared nor detected.
            if own.is_none() && !table.detection.notes.contains_key(field.name()) {
                value = nominal::mark(value, field.data_type());
            }
        } else if !zone::is_utc(&typing.zone) {
            let nested = zone::replace(field.data_type(), &|_| Some(typing.zone.as_str().into()));
            if nested != *field.data_type() {
                value = cast(value, nested);
            }
        }
        if value == ident(name) {
            value
        } else {
            value.alias(name)
        }
    };
    let columns: Vec<_> = schema.fields().iter().map(column).collect();
    if columns.iter().any(|it| it.try_as_col().is_none()) {
        provider = context.read_table(provider)?.select(columns)?.into_view();
    }
    context.deregister_table(TableReference::bare(&*table.name))?;
    context
        .register_table(TableReference::bare(&*table.name), provider)
        .map(drop)
}

/// The rows of a statement, and the traits of their columns.
async fn to_rows(context: &SessionContext, statement: Statement) -> Result<(DataFrame, Traits)> {
    match plan_with_times(context, statement.clone()).await {
        Err(error) if let Some(nested) = chains::nested(&statement, &error) => {
            plan_with_times(context, nested).await
        }
        planned => planned,
    }
}

/// Repeats [`plan_widened`] if it finds texts with times.
async fn plan_with_times(
    context: &SessionContext,
    statement: Statement,
) -> Result<(DataFrame, Traits)> {
    let typing = typing_of(context);
    let mut found = TimeTexts::default();
    if !typing.has_one_zone() {
        return plan_widened(context, statement, &mut found).await;
    }
    let first = plan_widened(context, statement.clone(), &mut found).await;
    if found.is_empty() {
        return first;
    }
    typing.take_notices();
    *typing.time_texts() = found;
    let second = plan_widened(context, statement, &mut TimeTexts::default()).await;
    *typing.time_texts() = TimeTexts::default();
    // An alias may hide such a text in `GROUP BY`, whose expressions then differ from those of `SELECT`.
    second.or(first)
}

/// Repeats [`plan_once`] for each column of a recursive query that needs microseconds.
async fn plan_widened(
    context: &SessionContext,
    mut statement: Statement,
    found: &mut TimeTexts,
) -> Result<(DataFrame, Traits)> {
    let mut widened = Vec::new();
    loop {
        let planned = plan_once(context, statement.clone(), found).await;
        match planned.as_ref().err().and_then(Mismatch::of) {
            Some(mut column) if !widened.contains(&column) => {
                column.widen(&mut statement);
                widened.push(column);
            }
            _ => return planned,
        }
    }
}

/// One pass of [`to_rows`]. `found` receives the [texts with times](instants).
async fn plan_once(
    context: &SessionContext,
    mut statement: Statement,
    found: &mut TimeTexts,
) -> Result<(DataFrame, Traits)> {
    corrections::clauses::correct(&mut statement)?;
    corrections::defaults::correct(&mut statement)?;
    let references = References::of(&mut statement);
    let typing = typing_of(context);
    if orders::has_ignored(&mut statement) {
        typing.differs("ORDER BY has no effect in a subquery without LIMIT");
    }
    let mut plan = resolve_with_views(context, statement.clone()).await;
    for remedy in [repeated::with_marks, ordinals::with_aliases] {
        if let Some(changed) = plan.as_ref().err().and_then(|it| remedy(&statement, it)) {
            statement = changed;
            plan = resolve_with_views(context, statement.clone()).await;
        }
    }
    let plan = plan?;
    depth::check_plan(&plan)?;
    // Only queries: no statement may read, write or configure anything else.
    let allowed = SQLOptions::new()
        .with_allow_ddl(false)
        .with_allow_dml(false)
        .with_allow_statements(false);
    allowed.verify_plan(&plan)?;
    let tagged = plan.schema().fields().clone();
    let plan = json::sort(laterals::inline(references.correct(plan)?)?)?;
    let (plan, meanings) = rules::apply(orders::inherit(plan)?, &typing.zone, found)?;
    let is_instant = |(field, meaning): (&Arc<Field>, &Meaning)| match (field.data_type(), meaning)
    {
        (DataType::Timestamp(_, Some(own)), _) => **own == *zone::UTC,
        (DataType::Timestamp(..), Meaning::Typed(reading)) => reading.has_offsets,
        _ => false,
    };
    let columns = plan.schema().fields().iter().zip(&meanings);
    let are_instants = columns.map(is_instant).collect();
    Ok((
        DataFrame::new(context.state(), corrections::apply(plan)?),
        Traits {
            meanings,
            tagged,
            are_instants,
        },
    ))
}

/// [Resolves](resolve) a statement, and each of its views in the dialect of that view.
async fn resolve_with_views(
    context: &SessionContext,
    mut statement: Statement,
) -> Result<LogicalPlan> {
    let typing = typing_of(context);
    for view in views::detach(&mut statement, typing.dialect) {
        let state = session::in_dialect(context, &typing, view.dialect);
        let plan = resolve(&state, &view.statement, view.dialect).await?;
        // DataFusion inlines this table, so the later corrections see one plan.
        let table = Arc::new(ViewTable::new(plan, None));
        let name = TableReference::bare(view.name);
        context.deregister_table(name.clone())?;
        context.register_table(name, table)?;
    }
    resolve(&context.state(), &statement, typing.dialect).await
}

/// Lets DataFusion resolve the names in a statement. Checks of types that fail are [postponed].
async fn resolve(
    state: &SessionState,
    statement: &Statement,
    dialect: Dialect,
) -> Result<LogicalPlan> {
    let to_plan = |statement| {
        let marked = aliases::mark(common_columns::mark(statement));
        state.statement_to_plan(marks::mark(marked, dialect))
    };
    match to_plan(statement.clone()).await {
        Ok(plan) => Ok(plan),
        Err(_) => match to_plan(postponed::mark(statement.clone(), false)).await {
            Ok(plan) => Ok(plan),
            Err(error) => {
                (to_plan(postponed::mark(statement.clone(), true)).await).map_err(|_| error)
            }
        },
    }
}

fn typing_of(context: &SessionContext) -> Arc<Typing> {
    let config = context.state_ref().read().config().get_extension();
    config.expect("each session has a dialect")
}

/// The error for a query that cannot be planned, with what its files have to do with that.
fn explain_failure(error: &DataFusionError, tables: &[Table]) -> DataFusionError {
    let text = without_paths(&errors::message(error), tables);
    let lacks_column = errors::lacks_column(error);
    let incomplete = tables
        .iter()
        .map(|it| &it.detection)
        .filter(|it| it.lacks_types || lacks_column && it.may_lack_columns);
    match incomplete.fold(misfit::tables(error), |all, it| all | it.sampled) {
        0 => plan_datafusion_err!("{text}"),
        tables => plan_datafusion_err!("{}", misfit::text(tables, &text)),
    }
}

/// A text of DataFusion without marks, and without files as qualifiers: `sum(x)` for `sum(data/a.csv.x)`.
fn without_paths(text: &str, tables: &[Table]) -> String {
    let paths = tables
        .iter()
        .map(|it| &it.name)
        .filter(|it| !it.chars().all(|c| c.is_alphanumeric() || c == '_'));
    let mut paths: Vec<_> = paths.collect();
    paths.sort_by_key(|it| std::cmp::Reverse(it.len()));
    paths
        .iter()
        .fold(postponed::without_marks(text), |text, path| {
            text.replace(&format!("\"{path}\"."), "")
                .replace(&format!("{path}."), "")
        })
}

/// A name without `AT TIME ZONE`, which keeps the name of its operand.
fn without_zones(name: &str) -> String {
    static ZONE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(" AT TIME ZONE '[^']*'").expect("it is valid"));
    ZONE.replace_all(name, "").into_owned()
}

/// Converts the results of `->`, which are a union of Arrow, to JSON. Outside of PostgreSQL's protocol and dialect,
/// a time in the zone of the session is written without an offset.
fn for_output(rows: DataFrame, request: &Request) -> Result<DataFrame> {
    let hides_zone = request.postgres.is_none() && request.dialect == Dialect::DataFusion;
    let column = |(table, field): (Option<&TableReference>, &Arc<Field>)| {
        let column = Expr::Column(Column::new(table.cloned(), field.name()));
        match field.data_type() {
            own if *own == *JSON_UNION_DATA_TYPE => json_union_to_text(column),
            own if hides_zone && zone::without_utc(own) != *own => {
                cast(column, zone::without_utc(own))
            }
            _ => column,
        }
    };
    let columns: Vec<_> = rows.schema().iter().map(column).collect();
    if columns.iter().all(|it| it.try_as_col().is_some()) {
        return Ok(rows);
    }
    let numbered = columns
        .into_iter()
        .enumerate()
        .map(|(at, it)| it.alias(at.to_string()));
    rows.select(Vec::from_iter(numbered))
}
