//! Plans the scan of all rows of a stored table or a materialized view.
//!
//! These relations are stored row by row, which is slow for large scans. The column cache has copies of ranges of rows
//! in columnar files, called *chunks*. The scan reads the chunks where they exist, and the store for the rest.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::Session;
use datafusion::common::Result;
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::ExecutionPlan;
use daybook_table::column_cache::ChunkScan;
use daybook_view::{ExplainError, ScanParts, ViewHandle};

use crate::context::read_at::ReadAt;

/// How a query sees a stored relation.
pub(crate) struct StoredScan<'a> {
    pub relation: &'a ViewHandle,
    pub at: &'a ReadAt,
    pub schema: SchemaRef,
    /// Whether the user may learn the number of rows.
    pub reports_size: bool,
    pub explain: ExplainError,
}

impl StoredScan<'_> {
    /// Plans a scan of the stored rows. The plan returns at least the rows that pass `filters`, in no order.
    pub fn plan(
        self,
        state: &dyn Session,
        parts: ScanParts,
        projection: Option<&[usize]>,
        filters: &[Expr],
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let indexes = self.relation.search_indexes(&self.schema);
        for index in indexes.iter().filter(|index| filters.iter().any(|filter| index.is_used_by(filter))) {
            self.at.note_search(self.relation, index);
        }

        let scan = ChunkScan {
            name: self.relation.name(),
            parts: parts.into_parts(&self.schema, self.explain),
            schema: self.schema,
            projection,
            filters,
            indexes: &indexes,
            threads: state.config().target_partitions(),
            source_metric: "rows_from_store",
            shows_counts: self.reports_size,
        };
        scan.plan()
    }
}
