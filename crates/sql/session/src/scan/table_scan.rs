//! Scans a table with a key. Daybook stores the current row of each key apart from the topic, so the scan reads these
//! *stored rows*, and replaces those that the open transaction has written.
//!
//! To *replay* the topic means to compute the rows from all its records instead. That is slow, and is done only if the
//! stored rows cannot be used: for example, if they do not reach back to the position, or have other columns than the
//! statement.
//!
//! For example, the stored rows are `(1, 'a')` and `(2, 'b')`, and the transaction has updated key 2 to `'c'`. The scan
//! waits until the stored rows, which follow the log in the background, have reached the LSN of the statement. It reads
//! them, omits key 2, and appends `(2, 'c')`.
//!
//! This file extends `TopicScan` (`relations.rs`), the DataFusion table for a SQL table, which calls `scan_table` when
//! the physical plan is built. Its field `at` has that LSN, the *position*, and the other state of the statement.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result};
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use daybook_handle::Cut;
use daybook_query::SqlError;
use daybook_table::write::{KeySet, WritableTable};
use daybook_table::{IndexedVersions, Relation, RelationTable, TableDefinition, Uncommitted};
use daybook_text::sqlstate;
use daybook_view::{ScanParts, SnapshotError, TableHandle};
use futures::{StreamExt, TryStreamExt};

use crate::context::read_at::{ReadAt, lacks_offsets};
use crate::scan::as_of_removed_records::last_loss;
use crate::scan::index_scan::read_range;
use crate::scan::relations::TopicScan;
use crate::scan::scan_error::{PASSED, table_error};
use crate::scan::stored_scan::StoredScan;
use crate::scan::table_history::HistoryScan;
use crate::scan::table_lookup::key_values;

/// The stored rows that a scan returns.
enum StoredRows {
    Found(Vec<RecordBatch>),
    All(ScanParts),
}

/// What the transaction has written to the table.
struct OwnRows {
    table: Arc<WritableTable>,
    keys: KeySet,
    rows: Arc<dyn ExecutionPlan>,
}

/// One partition of the stored rows, without those that the transaction has replaced. The first one also has its rows.
struct WithOwnRows {
    schema: SchemaRef,
    stored: Arc<dyn ExecutionPlan>,
    partition: usize,
    own: Arc<OwnRows>,
}

impl TopicScan {
    /// The scan of a table with keys. `None` if the caller has to replay its topic.
    pub(crate) async fn scan_table(
        &self,
        state: &dyn Session,
        definition: &TableDefinition,
        uncommitted: Option<&Arc<dyn Uncommitted>>,
        (projection, filters): (Option<&[usize]>, &[Expr]),
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        // If the filters give the whole primary key, `lookup` can find the rows without waiting for the stored ones.
        let keys = key_values(state, definition, filters);
        let is_as_of = self.at.rules().is_as_of;
        if let Some((lookup, keys)) = self.lookup.as_ref().filter(|_| !is_as_of).zip(keys.as_deref())
            && let Some(rows) = lookup.rows(keys).await
        {
            self.stored.iter().for_each(|table| self.at.note_index(&table.rows, None));
            let plan =
                MemorySourceConfig::try_new_exec(&[vec![rows]], self.schema(), projection.map(<[usize]>::to_vec))?;
            return Ok(Some(plan));
        }

        let has_topic = self.shard.catalog().topic(&definition.topic).is_some();
        // The transaction hides the log if it has created or truncated the table. A replay then reads only its own
        // records.
        if !has_topic || uncommitted.is_some_and(|uncommitted| uncommitted.hides_log()) {
            return Ok(None);
        }
        let Some(table) = &self.stored else {
            return self.fall_back_to_replay(definition, "its stored rows are suspended");
        };
        if !table.has_same_rows {
            return self.fall_back_to_replay(definition, "the transaction has changed its columns; COMMIT that first");
        }

        let own = match (uncommitted, &self.lookup) {
            (None, _) => None,
            (Some(uncommitted), Some(lookup)) => Some(self.own_rows(state, &lookup.table, uncommitted).await?),
            (Some(_), None) => {
                return self
                    .fall_back_to_replay(definition, "the transaction has written to its topic; COMMIT that first");
            }
        };

        // The stored rows would have to undo all later changes, also those of other keys.
        if is_as_of
            && own.is_none()
            && keys.is_some()
            && let Some(scan) = self.history_scan(table, keys.clone(), projection).await
            && scan.versions.finds_keys()
        {
            return scan.plan(&self.at).map(Some);
        }

        // A value that does not fit its column (an *unfit* one) fails the scan only if the query reads that column.
        let table = &table.with_rows(|rows| rows.reading_only(projection));
        let stored = match self.stored_rows(state, table, (keys.as_deref(), filters)).await {
            Ok(stored) => stored,
            // The table no longer retains the position, or has applied it in one step together with later entries.
            Err(error @ (SnapshotError::TooOld { .. } | SnapshotError::Skipped { .. })) => {
                // After the internal error `PASSED`, the statement tries a later position.
                if self.at.rules().may_choose_again {
                    return Err(external(SqlError::new(PASSED, error.to_string())));
                }
                if own.is_none()
                    && let Some(scan) = self.history_scan(table, keys, projection).await
                {
                    return scan.plan(&self.at).map(Some);
                }
                return self.fall_back_to_replay(
                    definition,
                    "its changes since then are no longer retained; use a new transaction",
                );
            }
            // After a migration, the stored table stops and is opened again with the new columns. Planning the
            // statement again is much faster than a replay.
            Err(SnapshotError::Unreadable { .. }) if table.rows.is_stopping() && self.at.rules().may_plan_again => {
                let message = format!("table \"{}\" was altered while the statement began", definition.name);
                let error = SqlError::new(sqlstate::SERIALIZATION_FAILURE, message);
                return Err(external(error.with_hint("run the statement again")));
            }
            Err(SnapshotError::Stalled { reason: cause, .. } | SnapshotError::Unreadable { cause, .. }) => {
                return self.fall_back_to_replay(definition, &cause);
            }
            Err(error @ SnapshotError::Unfit { .. }) => return Err(external(table_error(&definition.name, error))),
            Err(_) => return self.fall_back_to_replay(definition, "it was dropped"),
        };
        report_omitted(&self.at, &self.relation, table);

        // The rows that the transaction has replaced are recognized by their keys, which the query may not select. So
        // all columns are read then.
        let stored = self.plan_stored(state, table, stored, (projection.filter(|_| own.is_none()), filters))?;
        let Some(own) = own.map(Arc::new) else { return Ok(Some(stored)) };

        let partitions = (0..stored.properties().partitioning.partition_count()).map(|partition| {
            let rows =
                WithOwnRows { schema: self.schema(), stored: Arc::clone(&stored), partition, own: Arc::clone(&own) };
            Arc::new(rows) as Arc<dyn PartitionStream>
        });
        let plan = StreamingTableExec::try_new(self.schema(), partitions.collect(), projection, [], false, None)?;
        Ok(Some(Arc::new(plan)))
    }

    /// `None` unless the table has all versions of its rows back to the LSN of the statement.
    async fn history_scan(
        &self,
        table: &TableHandle,
        keys: Option<Vec<ArrayRef>>,
        projection: Option<&[usize]>,
    ) -> Option<HistoryScan> {
        let history = table.history.as_ref()?;
        let lsn = self.at.lsn();
        let versions = history.reach(lsn).await.ok().filter(|versions| versions.start() <= lsn)?;
        report_omitted(&self.at, &self.relation, table);

        let reader = Arc::clone(&history.reader);
        let projection = projection.map(<[usize]>::to_vec);
        Some(HistoryScan {
            schema: self.schema(),
            reader,
            versions,
            read: IndexedVersions::rows,
            lsn,
            keys,
            projection,
        })
    }

    fn plan_stored(
        &self,
        state: &dyn Session,
        table: &TableHandle,
        stored: StoredRows,
        (projection, filters): (Option<&[usize]>, &[Expr]),
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let schema = self.schema();
        match stored {
            StoredRows::All(parts) => {
                let scan = StoredScan {
                    relation: &table.rows,
                    at: &self.at,
                    schema,
                    reports_size: self.reports_size,
                    explain: table_error,
                };
                scan.plan(state, parts, projection, filters)
            }
            StoredRows::Found(batches) => {
                // The stored rows can have an earlier version of the metadata, such as the labels of an enum.
                let current = |rows: &RecordBatch| RecordBatch::try_new(Arc::clone(&schema), rows.columns().to_vec());
                let batches = batches.iter().map(current).collect::<Result<Vec<_>, _>>()?;
                Ok(MemorySourceConfig::try_new_exec(&[batches], schema, projection.map(<[usize]>::to_vec))?)
            }
        }
    }

    /// Waits for the position, and reads by `keys`, else by an index, else all rows.
    async fn stored_rows(
        &self,
        state: &dyn Session,
        table: &TableHandle,
        (keys, filters): (Option<&[ArrayRef]>, &[Expr]),
    ) -> Result<StoredRows, SnapshotError> {
        let at = self.at.lsn();
        let read = || {
            if let Some(keys) = keys {
                let rows = table.lookup(at, keys)?;
                self.at.note_index(&table.rows, None);
                return Ok(StoredRows::Found(rows));
            }
            match read_range(state, (&table.rows, &self.at), at, filters)? {
                Some(rows) => Ok(StoredRows::Found(vec![rows])),
                None => Ok(StoredRows::All(table.rows.scan_parts(at, state.config().target_partitions())?)),
            }
        };

        loop {
            table.reach_rows(at).await?;
            match read() {
                // A table that is opening again after a migration serves only lookups. `reach` waits until it can be
                // scanned.
                Err(SnapshotError::NotYet { .. }) if table.is_reopening() => table.reach(at).await?,
                // After `reach_rows` returned, the table began to apply a large change. It cannot be read until that
                // has ended.
                Err(SnapshotError::NotYet { .. }) => {}
                rows => return rows,
            }
        }
    }

    /// Returns `None`, so that the caller replays the topic. Fails instead if the table has rows whose records are
    /// gone. `cause` says why the stored rows cannot be read.
    fn fall_back_to_replay<T>(&self, table: &TableDefinition, cause: &str) -> Result<Option<T>> {
        let topic = self.shard.catalog().topic(&table.topic).map(|topic| topic.id);
        let has_lost_records =
            topic.is_some_and(|topic| last_loss(table, &self.shard.topic_history(topic)) > table.stored_since());
        // A query with `AS OF` has its own check for lost records, which `daybook.partial_history` can turn off. A
        // position without the offsets of the partitions allows no replay at all.
        if (!has_lost_records || self.at.rules().is_past) && !lacks_offsets(&self.at.cut()) {
            return Ok(None);
        }

        let message = format!("cannot read table \"{}\" at LSN {}: {cause}", table.name, self.at.lsn());
        let error = SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
        Err(external(error.with_detail("its topic no longer has the records of all its rows")))
    }

    async fn own_rows(
        &self,
        state: &dyn Session,
        table: &Arc<WritableTable>,
        uncommitted: &Arc<dyn Uncommitted>,
    ) -> Result<OwnRows> {
        let definition = &table.definition;
        let keys = self.at.read_writes(&self.shard, definition, |writes| Ok(writes.written_keys(&definition.topic)));

        // With an empty cut, this replay reads no committed record, and so returns only the rows of the transaction.
        let replay = RelationTable::new(Arc::clone(&self.relation), self.shard.clone(), Cut::empty());
        let replay = replay.with_uncommitted(Some(Arc::clone(uncommitted)));
        let rows = replay.scan(state, None, &[], None).await?;
        Ok(OwnRows { table: Arc::clone(table), keys: keys.map_err(external)?, rows })
    }
}

/// Records, for a notice to the client, how many records are not in the rows: those that the table has *rejected* as
/// invalid, and those that are *superseded* by a record with the same key in another partition.
pub(crate) fn report_omitted(at: &ReadAt, relation: &Relation, table: &TableHandle) {
    let (mut records, superseded) = table.counts();
    if records.rejected == 0 && superseded == 0 {
        return;
    }

    let cut = at.cut();
    records.first_rejected.take_if(|first| cut.partition(first.partition).is_none_or(|cut| first.offset >= cut.end));
    at.stored_report(relation).set_table(records, superseded);
}

impl PartitionStream for WithOwnRows {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let own = Arc::clone(&self.own);
        let stored = futures::stream::iter([self.stored.execute(self.partition, Arc::clone(&context))]).try_flatten();
        let stored = stored.map(move |rows| own.without_written(&rows?));

        let own = (self.partition == 0).then(|| self.own.rows.execute(0, context));
        let rows = stored.chain(futures::stream::iter(own).try_flatten());
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), rows))
    }
}

impl OwnRows {
    fn without_written(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        // The tombstones of the rows are made only to get the hashes of their keys.
        let keys = self.table.deletions(rows).map_err(external)?.hashes;
        let is_kept = BooleanArray::from(Vec::from_iter(keys.iter().map(|key| !self.keys.contains(key))));
        Ok(filter_record_batch(rows, &is_kept)?)
    }
}

impl std::fmt::Debug for WithOwnRows {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WithOwnRows").field("stored", &self.stored).finish_non_exhaustive()
    }
}

fn external(error: SqlError) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}
