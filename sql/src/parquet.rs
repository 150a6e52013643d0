//! Parquet files as tables. DataFusion reads and divides them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::catalog::memory::DataSourceExec;
use datafusion::common::Result;
use datafusion::datasource::file_format::parquet::ParquetFormat;
use datafusion::datasource::listing::{
    ListingOptions, ListingTable, ListingTableConfig, ListingTableUrl,
};
use datafusion::datasource::physical_plan::{FileGroup, FileScanConfig};
use datafusion::execution::SessionState;
use datafusion::physical_plan::ExecutionPlan;
use url::Url;

use crate::config::Config;
use crate::files::{self, InputFile};
use crate::schema;

/// A table of files. `schema`: its columns; `None`: those of the files.
///
/// # Errors
/// A file cannot be read, or has other columns than the first one.
pub async fn table(
    state: &SessionState,
    files: &[InputFile],
    schema: Option<SchemaRef>,
) -> Result<Arc<dyn TableProvider>> {
    let options = ListingOptions::new(Arc::new(ParquetFormat::default())).with_file_extension("");
    let (mut urls, mut schemas) = (Vec::new(), Vec::new());
    for InputFile { path, .. } in files {
        let url = Url::from_file_path(path).map_err(|()| files::error(path, "invalid path"))?;
        let url = ListingTableUrl::try_new(url, None)?;
        let inferred = options.infer_schema(state, &url).await;
        schemas.push(inferred.map_err(|cause| files::error(path, cause.find_root()))?);
        urls.push(url);
    }
    let schema = match schema {
        Some(schema) => schema,
        None => {
            schema::check_names(files, &schemas)?;
            schema::merge(&schemas)
        }
    };
    let table = ListingTableConfig::new_with_multi_paths(urls).with_listing_options(options);
    Ok(Arc::new(ListingTable::try_new(table.with_schema(schema))?))
}

/// If `plan` reads Parquet files, checks that this node has them and may read them.
///
/// # Errors
/// One is missing, has another length than where the query was planned, or is outside of the allowed directories.
pub fn check_files(config: &Config, plan: &Arc<dyn ExecutionPlan>) -> Result<()> {
    let source = plan.downcast_ref::<DataSourceExec>();
    let scan = source.and_then(|source| source.data_source().downcast_ref::<FileScanConfig>());
    let check = |path: &Path, bytes| match files::resolve(config, path)?.metadata()?.len() == bytes
    {
        true => Ok(()),
        false => Err(io::Error::other(files::CHANGED)),
    };
    for file in scan
        .into_iter()
        .flat_map(|scan| &scan.file_groups)
        .flat_map(FileGroup::iter)
    {
        let path = PathBuf::from(format!("/{}", file.object_meta.location));
        check(&path, file.object_meta.size).map_err(|cause| files::error(&path, cause))?;
    }
    Ok(())
}
