//! What the names in a query stand for: keys, files, and tables that `TABLE ADD` has defined.
//!
//! A definition is `'files or keys' [(column type, ...)]`, a call such as `read_csv(…)`, or a view, which the parser has
//! replaced already. The node keeps definitions in its catalog, so that all nodes and backups have them.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::common::{DataFusionError, Result, TableReference, plan_datafusion_err, plan_err};
use marline_reader::copies;
use marline_reader::options::Format;
use tokio::task::block_in_place;

use crate::config::Config;
use crate::documents::Documents;
use crate::files::{self, Found, InputFile};
use crate::misfit::{self, Tables};
use crate::request::Request;
use crate::session::Session;
use crate::source::Source;
use crate::syntax::parse::{self, Query};
use crate::text::table::{Detection, Inputs};
use crate::{columns, parquet, text, zone};

/// Files of up to this many bytes in all are examined completely before a query is planned.
const EXAMINED_BYTES_MAX: u64 = 1 << 20;

/// A table of a query.
pub struct Table {
    pub name: String,
    pub provider: Arc<dyn TableProvider>,
    /// Empty for keys.
    pub files: Vec<InputFile>,
    /// Whether `filename` is a column only if the query names it.
    pub implies_filename: bool,
    pub detection: Detection,
}

/// The tables that a query names; those of keys first.
///
/// # Errors
/// There is no such table or file, or its columns cannot be determined.
pub async fn find(
    config: &Config,
    session: &Session,
    request: &Request,
    query: &Query,
) -> Result<Vec<Table>> {
    let state = session.context.state();
    let mut all = Vec::new();
    for (index, reference) in state
        .resolve_table_references(&query.statement)?
        .iter()
        .enumerate()
    {
        let name = reference.table();
        if all.iter().any(|it: &Table| it.name == name)
            || state.table_functions().contains_key(name)
            || reference.schema() == Some("information_schema")
        {
            continue;
        }
        let of_keys = |(provider, detection)| Table {
            name: name.to_owned(),
            provider,
            files: Vec::new(),
            implies_filename: false,
            detection,
        };
        if matches!(reference.schema(), None | Some("public"))
            && let Some(keys) = session.keys(name, request)?
        {
            let mut detection = Detection::default();
            if !zone::is_utc(&request.zone) {
                // The time in the id of a stream's entry.
                detection.instants.insert("time".to_owned());
            }
            all.insert(0, of_keys((keys, detection)));
            continue;
        }
        let (source, id) = (source(request, query, reference)?, misfit::table(index));
        let is_call = source.is_parquet || source.options.format.is_some();
        let documents = Documents::named(&source.patterns[0]).filter(|_| !is_call);
        all.push(match (documents, &source.columns) {
            (Some(keys), Some(text)) => {
                of_keys(keys.declared(session, request, &columns::of_keys(text).await?)?)
            }
            (Some(keys), None) => of_keys(keys.table(session, request, &query.mentions, id).await?),
            (None, _) => of_files(config, session, query, name, &source, id).await?,
        });
    }
    Ok(all)
}

/// The files that a name stands for.
fn source(request: &Request, query: &Query, reference: &TableReference) -> Result<Source> {
    let name = reference.table();
    if let Some(source) = query.calls.get(name) {
        return Ok(source.clone());
    }
    if let Some(definition) = request.tables.get(name) {
        return parse_definition(definition);
    }
    if reference.schema().is_some() {
        return plan_err!(
            "there is no table {reference}: names of files are in single quotes, as '{reference}'"
        );
    }
    if !name.contains(['/', '.', '*']) && !query.quoted.contains(name) {
        return plan_err!(
            "there is no table {name}: SHOW TABLES lists all, and names of files are in single quotes"
        );
    }
    Ok(Source::of_pattern(name))
}

async fn of_files(
    config: &Config,
    session: &Session,
    query: &Query,
    name: &str,
    source: &Source,
    id: Tables,
) -> Result<Table> {
    let mut files = Vec::new();
    for pattern in &source.patterns {
        files.extend(block_in_place(|| files::find(config, pattern))?);
    }
    // Links and overlapping patterns lead to the same file several times.
    let mut paths = BTreeSet::new();
    files.retain(|it| paths.insert(it.file.path.clone()));
    let format = choose_format(source, &mut files)?;
    let is_named = |path: &Path| {
        source
            .patterns
            .iter()
            .any(|it| Path::new(it).ends_with(path))
    };
    let names = files.iter().map(|it| Path::new(&it.name));
    copies::check(names, is_named).map_err(DataFusionError::Plan)?;
    // Only now: a directory may have a key beside its tables.
    files.iter().try_for_each(Found::check_secrets)?;
    let context = &session.context;
    let columns = parse_columns(source.columns.as_deref()).await?;
    let (provider, detection) = match format {
        None => parquet::table(context, &files, source, &query.mentions, columns).await?,
        Some(format) => {
            let types = parse_columns(source.types.as_deref()).await?;
            let is_small = files.iter().map(|it| it.file.bytes).sum::<u64>() <= EXAMINED_BYTES_MAX;
            let inputs = Inputs {
                files: &files,
                format,
                source,
                columns,
                types,
                mentions: &query.mentions,
                id,
            };
            let (table, detection) =
                text::table::table(&inputs, is_small || session.exact & id != 0).await?;
            (Arc::new(table) as _, detection)
        }
    };
    let files = files.into_iter().map(|it| it.file).collect();
    Ok(Table {
        name: name.to_owned(),
        provider,
        files,
        implies_filename: source.has_filename.is_none(),
        detection,
    })
}

/// The format of the files; `None`: Parquet. Files that a directory has beside its tables are removed.
fn choose_format(source: &Source, files: &mut Vec<Found>) -> Result<Option<Format>> {
    let named = |found: &Found| match files::extension(&found.file.path).as_str() {
        "parquet" => None,
        _ => Some(text::stored::format(&found.file.path)),
    };
    let given = if source.is_parquet {
        Some(None)
    } else {
        source.options.format.map(Some)
    };
    let is_wanted =
        |found: &Found| given.map_or(named(found) != Some(Format::Lines), |it| it == named(found));
    if files.iter().any(is_wanted) {
        files.retain(|it| !it.is_implied || is_wanted(it));
    }
    let first = named(&files[0]);
    let differs =
        |found: &&Found| is_wanted(found) && named(found) != first && first != Some(Format::Lines);
    match (given, files.iter().find(differs)) {
        (None, Some(other)) => plan_err!(
            "{} has another format than {}: a pattern such as '*.csv' selects one",
            other.name,
            files[0].name
        ),
        _ => Ok(given.unwrap_or(first)),
    }
}

/// The source that a definition denotes.
fn parse_definition(definition: &str) -> Result<Source> {
    let usage = || {
        plan_datafusion_err!(
            "a table is defined by 'files' [(column type, ...)], by read_csv(…) or its kin, or by AS query"
        )
    };
    let Some(rest) = definition.trim().strip_prefix('\'') else {
        let call = definition
            .trim()
            .to_ascii_lowercase()
            .starts_with("read_")
            .then_some(definition)
            .ok_or_else(usage)?;
        let query = parse::parse(
            &format!("SELECT * FROM {call}"),
            &Default::default(),
            Default::default(),
        )?;
        let is_alone = |(name, _): &(String, Source)| {
            query.statement.to_string() == format!("SELECT * FROM \"{name}\"")
        };
        return query
            .calls
            .clone()
            .pop_first()
            .filter(is_alone)
            .map(|it| it.1)
            .ok_or_else(usage);
    };
    let (pattern, columns) = rest.split_once('\'').ok_or_else(usage)?;
    let columns = Some(columns.trim()).filter(|it| !it.is_empty());
    if columns.is_some_and(|it| !(it.starts_with('(') && it.ends_with(')'))) {
        return Err(usage());
    }
    Ok(Source {
        columns: columns.map(str::to_owned),
        ..Source::of_pattern(pattern)
    })
}

/// Parses `(column type, ...)`.
async fn parse_columns(text: Option<&str>) -> Result<Option<SchemaRef>> {
    match text {
        Some(text) => columns::of_files(text).await.map(Some),
        None => Ok(None),
    }
}
