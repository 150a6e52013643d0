//! Parquet files as tables. DataFusion reads and divides them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::catalog::memory::DataSourceExec;
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::datasource::file_format::parquet::ParquetFormat;
use datafusion::datasource::listing::{
    ListingOptions, ListingTable, ListingTableConfig, ListingTableUrl,
};
use datafusion::datasource::physical_plan::{FileGroup, FileScanConfig};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::prelude::{DataFrame, SessionContext, ident, lit};
use url::Url;

use crate::files::{self, Found};
use crate::guard::Guard;
use crate::partitions::Constants;
use crate::rules::meant;
use crate::schema::{self, fold};
use crate::source::Source;
use crate::syntax::mentions::Mentions;
use crate::text::table::Detection;

/// The key in the metadata of a column whose times are instants in UTC, although its type has no zone.
const INSTANTS: &str = "marline:instants";

/// Marks a column of a result as one of instants. Other programs still find the type that the result has.
pub fn mark_instants(field: Field) -> Field {
    field.with_metadata(HashMap::from([(INSTANTS.to_owned(), "UTC".to_owned())]))
}

/// A table of files, whose columns are joined by name. `declared`: its columns; `None`: those of the files.
///
/// # Errors
/// A file cannot be read, or has none of the columns.
pub async fn table(
    context: &SessionContext,
    files: &[Found],
    source: &Source,
    mentions: &Mentions,
    declared: Option<SchemaRef>,
) -> Result<(Arc<dyn TableProvider>, Detection)> {
    let options = ListingOptions::new(Arc::new(ParquetFormat::default())).with_file_extension("");
    let footers = read_footers(context, files).await?;
    let schemas = footers.schemas;
    let is_declared = declared.is_some();
    let fields = match declared {
        Some(declared) => declared
            .fields()
            .iter()
            .map(|it| Field::clone(it))
            .collect(),
        None => join(files, &schemas, source)?,
    };
    let constants = Constants::new(files, source, mentions, &fields, is_declared);
    // DataFusion reads files together that spell their columns alike and have the same constants.
    let mut groups: BTreeMap<_, Vec<ListingTableUrl>> = BTreeMap::new();
    for ((url, schema), values) in footers.urls.into_iter().zip(&schemas).zip(constants.values) {
        let names: Vec<String> = fields
            .iter()
            .map(|it| spelling(schema, it.name()).unwrap_or(it.name()).clone())
            .collect();
        groups.entry((values, names)).or_default().push(url);
    }
    let is_absent = |name: &str| schemas.iter().all(|it| spelling(it, name).is_none());
    if let Some(field) = fields.iter().find(|it| is_absent(it.name())) {
        return plan_err!(
            "{}: the declared column {} is not among its columns",
            files[0].name,
            field.name()
        );
    }
    let mut parts = Vec::new();
    for ((values, names), urls) in groups {
        let own = fields
            .iter()
            .zip(&names)
            .map(|(field, name)| field.clone().with_name(name));
        let table =
            ListingTableConfig::new_with_multi_paths(urls).with_listing_options(options.clone());
        let table = ListingTable::try_new(
            table.with_schema(Arc::new(Schema::new(own.collect::<Vec<_>>()))),
        )?;
        let mut columns: Vec<_> = fields
            .iter()
            .zip(names)
            .map(|(field, name)| ident(name).alias(field.name()))
            .collect();
        for ((field, meaning), value) in
            constants.fields.iter().zip(&constants.meanings).zip(values)
        {
            let value = lit(ScalarValue::Utf8(value).cast_to(field.data_type())?);
            columns.push(meant::attach(value, meaning).alias(field.name()));
        }
        parts.push(context.read_table(Arc::new(table))?.select(columns)?);
    }
    let mut instants: HashSet<_> = fields.iter().map(|it| it.name().clone()).collect();
    instants.retain(|it| !is_declared && footers.instants.contains(&fold(it)));
    let detection = Detection {
        layout: "Parquet".to_owned(),
        instants,
        ..Detection::default()
    };
    Ok((union(parts)?.into_view(), detection))
}

/// The address and the columns of each file.
#[derive(Default)]
struct Footers {
    urls: Vec<ListingTableUrl>,
    /// Without metadata, which may differ between files.
    schemas: Vec<SchemaRef>,
    /// The folded names of the columns that are [marked](mark_instants) in a file.
    instants: HashSet<String>,
}

async fn read_footers(context: &SessionContext, files: &[Found]) -> Result<Footers> {
    let format = ParquetFormat::default().with_skip_metadata(false);
    let options = ListingOptions::new(Arc::new(format)).with_file_extension("");
    let state = context.state();
    let mut all = Footers::default();
    for path in files.iter().map(|it| &it.file.path) {
        let url = Url::from_file_path(path).map_err(|()| files::error(path, "invalid path"))?;
        let url = ListingTableUrl::try_new(url, None)?;
        let inferred = options.infer_schema(&state, &url).await;
        let schema = inferred.map_err(|cause| files::error(path, cause.find_root()))?;
        let mut fields = Vec::new();
        for field in schema.fields() {
            if field.metadata().contains_key(INSTANTS) {
                all.instants.insert(fold(field.name()));
            }
            fields.push(Field::new(
                field.name(),
                field.data_type().clone(),
                field.is_nullable(),
            ));
        }
        all.schemas.push(Arc::new(Schema::new(fields)));
        all.urls.push(url);
    }
    Ok(all)
}

/// A union of at least one part, as a balanced tree: plans are walked recursively.
fn union(mut parts: Vec<DataFrame>) -> Result<DataFrame> {
    match parts.len() {
        1 => Ok(parts.remove(0)),
        len => {
            let later = parts.split_off(len / 2);
            union(parts)?.union(union(later)?)
        }
    }
}

/// The name of a column in a file.
fn spelling<'a>(schema: &'a Schema, name: &str) -> Option<&'a String> {
    let names = || schema.fields().iter().map(|it| it.name());
    names()
        .find(|it| *it == name)
        .or_else(|| names().find(|it| fold(it) == fold(name)))
}

/// The columns of all files, each in its first spelling.
fn join(files: &[Found], schemas: &[SchemaRef], source: &Source) -> Result<Vec<Field>> {
    let (mut first, mut renamed) = (BTreeMap::new(), Vec::new());
    for (found, schema) in files.iter().zip(schemas) {
        let known = schema
            .fields()
            .iter()
            .filter(|it| first.contains_key(&fold(it.name())))
            .count();
        let is_equal = known == first.len() && known == schema.fields().len();
        if !first.is_empty() && (known == 0 || source.needs_equal_columns && !is_equal) {
            return plan_err!(
                "{}: it has other columns than the files before it",
                found.name
            );
        }
        let rename = |field: &Arc<Field>| {
            let name = first
                .entry(fold(field.name()))
                .or_insert_with(|| field.name().clone());
            let is_taken = schema.field_with_name(name).is_ok();
            Field::clone(field).with_name(if is_taken { field.name() } else { &*name })
        };
        renamed.push(Arc::new(Schema::new(
            schema.fields().iter().map(rename).collect::<Vec<_>>(),
        )));
    }
    Ok(schema::merge(&renamed)
        .fields()
        .iter()
        .map(|it| Field::clone(it))
        .collect())
}

/// What a step reads, if it is a scan of Parquet files.
pub fn scan(plan: &Arc<dyn ExecutionPlan>) -> Option<&FileScanConfig> {
    let source = plan.downcast_ref::<DataSourceExec>()?.data_source();
    source.downcast_ref()
}

/// If `plan` reads Parquet files, checks that this node has them and may read them.
///
/// # Errors
/// One is missing, has another length than where the query was planned, or may not be read here.
pub fn check_files(guard: &Guard, plan: &Arc<dyn ExecutionPlan>) -> Result<()> {
    let check = |path: &Path, bytes| match guard.resolve(path)?.metadata()?.len() == bytes {
        true => Ok(()),
        false => Err(io::Error::other(files::CHANGED)),
    };
    for file in scan(plan)
        .into_iter()
        .flat_map(|scan| &scan.file_groups)
        .flat_map(FileGroup::iter)
    {
        let path = PathBuf::from(format!("/{}", file.object_meta.location));
        check(&path, file.object_meta.size).map_err(|cause| files::error(&path, cause))?;
    }
    Ok(())
}
