//! Reads a table with the option `history` from its index of versions: its rows at an LSN that its stored rows no longer
//! reach, and `row_versions`.

use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchReceiverStream;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use daybook_function::external;
use daybook_query::SqlError;
use daybook_table::{IndexedVersions, VersionBatches, VersionReader, VersionRequest};
use daybook_types::Lsn;

use crate::context::read_at::ReadAt;

/// Batches buffered ahead of the consumer.
const BATCHES_AHEAD: usize = 2;

type Read = fn(&IndexedVersions, &VersionRequest<'_>) -> Result<VersionBatches, SqlError>;

#[derive(Clone)]
pub(super) struct HistoryScan {
    pub schema: SchemaRef,
    pub reader: Arc<VersionReader>,
    pub versions: Arc<IndexedVersions>,
    /// [`IndexedVersions::rows`] or [`IndexedVersions::versions`].
    pub read: Read,
    pub lsn: Lsn,
    pub keys: Option<Vec<ArrayRef>>,
    pub projection: Option<Vec<usize>>,
}

impl HistoryScan {
    pub fn plan(self, at: &ReadAt) -> Result<Arc<dyn ExecutionPlan>> {
        note_history(at, &self.reader, self.keys.is_some() && self.versions.finds_keys());
        let schema = Arc::clone(&self.schema);
        let projection = self.projection.clone();
        Ok(Arc::new(StreamingTableExec::try_new(schema, vec![Arc::new(self)], projection.as_deref(), [], false, None)?))
    }

    fn batches(&self) -> Result<VersionBatches, SqlError> {
        let keys = self.keys.as_deref();
        let request = VersionRequest { reader: &self.reader, at: self.lsn, keys, columns: self.projection.as_deref() };
        (self.read)(&self.versions, &request)
    }
}

/// Records for EXPLAIN that a scan has used the index of versions.
pub(super) fn note_history(at: &ReadAt, reader: &VersionReader, has_keys: bool) {
    at.note_read(|| {
        format!("{} scan on the history of {}", if has_keys { "Key" } else { "Full" }, reader.table().name)
    });
}

impl PartitionStream for HistoryScan {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let mut stream = RecordBatchReceiverStream::builder(Arc::clone(&self.schema), BATCHES_AHEAD);
        let out = stream.tx();
        let scan = self.clone();
        stream.spawn_blocking(move || {
            for rows in scan.batches().map_err(external)? {
                if out.blocking_send(rows.map_err(external)).is_err() {
                    break;
                }
            }
            Ok(())
        });
        stream.build()
    }
}

impl std::fmt::Debug for HistoryScan {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HistoryScan").field("lsn", &self.lsn).finish_non_exhaustive()
    }
}
