//! A table that all engines read, and whose rows one engine receives.
//!
//! Some plans must run in a single task, for example `NOT IN` and recursive queries. Keys can be read only beside their
//! leaders, so their scan becomes a distributed query of its own.

use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::Session;
use datafusion::common::Result;
use datafusion::datasource::{TableProvider, TableType};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::expr_rewriter::unnormalize_col;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::prelude::{DataFrame, ident};
use futures::TryStreamExt;

/// The rows of a distributed query, as a table of a local one.
#[derive(Debug)]
pub struct Gathered(pub DataFrame);

#[async_trait]
impl TableProvider for Gathered {
    fn schema(&self) -> SchemaRef {
        Arc::clone(self.0.schema().inner())
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(filters.iter().copied().map(crate::keys::pushdown).collect())
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let mut filters = filters.iter().cloned().map(unnormalize_col);
        let mut rows = filters.try_fold(self.0.clone(), DataFrame::filter)?;
        if let Some(columns) = projection {
            rows = rows.select(
                columns
                    .iter()
                    .map(|&column| ident(self.0.schema().field(column).name())),
            )?;
        }
        // All scans of keys must be known before the first one runs.
        rows.clone().create_physical_plan().await?;
        let schema = Arc::clone(rows.schema().inner());
        let plan = StreamingTableExec::try_new(
            schema,
            vec![Arc::new(Gathered(rows))],
            None,
            [],
            false,
            limit,
        )?;
        Ok(Arc::new(plan))
    }
}

impl PartitionStream for Gathered {
    fn schema(&self) -> &SchemaRef {
        self.0.schema().inner()
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let batches = futures::stream::once(self.0.clone().execute_stream()).try_flatten();
        Box::pin(RecordBatchStreamAdapter::new(
            TableProvider::schema(self),
            batches,
        ))
    }
}
