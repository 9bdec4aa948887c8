//! Reads a table without a key inside a transaction that has updated or deleted some of its rows.
//!
//! In such a table, a row is removed by a record that repeats its values. Suppose that the committed rows are `(1)`,
//! `(1)` and `(2)`, and the transaction has run `UPDATE t SET a = 3 WHERE a = 2`. Its uncommitted records remove `(2)`
//! and add `(3)`. So the scan reads the committed rows, omits one `(2)`, and appends `(3)`.
//!
//! The *envelope* of a table says whether it obeys such records: `CHANGES` does (`has_removals`), and `APPEND` does
//! not. The transaction can know another envelope than the log. The committed rows are always read with that of the
//! log.
//!
//! This file extends `TopicScan` (`relations.rs`), the DataFusion table for a SQL table. Each scan tries
//! `scan_with_removals` first, and passes the records of its transaction as `uncommitted`.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::Session;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use daybook_query::SqlError;
use daybook_sql_catalog::{UNCOMMITTED, conversion_of};
use daybook_table::write::{OwnChanges, WritableTable, in_background};
use daybook_table::{Envelope, Relation, TableDefinition, Uncommitted};
use daybook_types::Lsn;
use futures::TryStreamExt;

use crate::scan::relations::TopicScan;

/// The committed rows without those that the transaction has removed, and then the rows that it has added.
#[derive(Debug)]
struct ChangedRows {
    table: Arc<WritableTable>,
    committed: Arc<dyn ExecutionPlan>,
    uncommitted: Arc<dyn Uncommitted>,
}

impl TopicScan {
    /// The plan for the rows as the transaction sees them. `None` if the ordinary scan already has the right rows.
    pub(crate) async fn scan_with_removals(
        &self,
        state: &dyn Session,
        uncommitted: Option<&Arc<dyn Uncommitted>>,
        (projection, filters): (Option<&[usize]>, &[Expr]),
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let Relation::Table { definition, .. } = &*self.relation else { return Ok(None) };
        let in_log = self.with_envelope_of_log(definition);
        if in_log.is_none() && (!definition.has_removals() || uncommitted.is_none()) {
            return Ok(None);
        }

        let mut scan = self.clone();
        if let Some(in_log) = in_log {
            scan.relation = Arc::new(Relation::table(in_log));
            // The stored rows belong to the other envelope, so the records are decoded instead.
            scan.stored = None;
        }
        let Some(uncommitted) = uncommitted else {
            return scan.scan_rows(state, None, projection, filters, None).await.map(Some);
        };

        // The transaction hides the log if it has created or truncated the table.
        let committed: Arc<dyn ExecutionPlan> = match uncommitted.hides_log() {
            true => Arc::new(EmptyExec::new(Arc::clone(self.relation.schema()))),
            false => scan.scan_rows(state, None, None, filters, None).await?,
        };
        let table = Arc::new(WritableTable::new(definition, &self.shard).map_err(external)?);
        let rows = Arc::new(ChangedRows { table, committed, uncommitted: Arc::clone(uncommitted) });
        let schema = Arc::clone(self.relation.schema());
        Ok(Some(Arc::new(StreamingTableExec::try_new(schema, vec![rows], projection, [], false, None)?)))
    }

    /// The first `UPDATE` or `DELETE` *converts* such a table from the envelope `APPEND` to `CHANGES`. Returns `table`
    /// with the envelope that it has in the log, if the open transaction has converted it, or if another one has done
    /// so since `table` was read. Otherwise `None`.
    ///
    /// The position of the statement is chosen already, so the log includes each conversion before that position.
    fn with_envelope_of_log(&self, table: &TableDefinition) -> Option<TableDefinition> {
        // `converted` is the LSN of the conversion, which has none yet if the open transaction has made it.
        let is_converting = table.converted == UNCOMMITTED;
        let is_appended = table.envelope == Envelope::Append && table.own_topic.is_some() && !table.is_late_rows;
        if !is_converting && !is_appended {
            return None;
        }

        // The transaction can also have renamed the table. If it has its own definitions, the table is therefore found
        // in the log by its id.
        let own_id = self.at.uncommitted.lock().as_ref().and_then(|own| own.get(&table.name).map(|found| found.id));
        let of_log = self.shard.definitions();
        let found = own_id.map_or_else(|| of_log.get(&table.name), |id| of_log.by_id(id));
        match found.filter(|found| found.created == table.created).and_then(|found| conversion_of(found)) {
            Some(converted) => Some(TableDefinition { envelope: Envelope::Changes, converted, ..table.clone() }),
            None if is_converting => {
                Some(TableDefinition { envelope: Envelope::Append, converted: Lsn(0), ..table.clone() })
            }
            None => None,
        }
    }
}

impl PartitionStream for ChangedRows {
    fn schema(&self) -> &SchemaRef {
        self.table.relation.schema()
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let table = Arc::clone(&self.table);
        let uncommitted = Arc::clone(&self.uncommitted);
        let committed = Arc::clone(&self.committed);
        let rows = async move {
            let changes = in_background(move || OwnChanges::read(table, uncommitted)).await.map_err(external)?;
            let committed = execute_stream(committed, context)?;
            Ok::<_, DataFusionError>(futures::stream::try_unfold((changes, Some(committed)), next_rows))
        };

        let schema = Arc::clone(self.table.relation.schema());
        Box::pin(RecordBatchStreamAdapter::new(schema, futures::stream::once(rows).try_flatten()))
    }
}

/// The changes that are still to be applied, and the committed rows until they have ended.
type RemainingInput = (OwnChanges, Option<SendableRecordBatchStream>);

async fn next_rows((mut changes, committed): RemainingInput) -> Result<Option<(RecordBatch, RemainingInput)>> {
    if let Some(mut committed) = committed
        && let Some(rows) = committed.try_next().await?
    {
        let rows = changes.remaining(rows).map_err(external)?;
        return Ok(Some((rows, (changes, Some(committed)))));
    }

    let read = in_background(move || Ok((changes.next_added().transpose()?, changes)));
    let (rows, changes) = read.await.map_err(external)?;
    Ok(rows.map(|rows| (rows, (changes, None))))
}

fn external(error: SqlError) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}
