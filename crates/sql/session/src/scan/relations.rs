//! The two kinds of tables that DataFusion can scan: [`TopicScan`] for a table or for the records of a topic, and
//! [`ViewScan`] for a materialized view.
//!
//! Each chooses the cheapest way to get the rows: a lookup by key, a range of an index, all stored rows, or decoding
//! the records of the topic. Plans are cached, so a scan contains no position. It takes that from the session when its
//! physical plan is built.
//!
//! `at` is the state that the session shares with its scans (`ReadAt`). Its *cut* is the position: an LSN with the end
//! offsets of the partitions. It also has the uncommitted writes, the notices, and flags such as `is_as_of`. The
//! *stored rows* are those that a materialized view or a table with a key keeps on disk. `table_scan.rs` reads those of
//! a table, and a `RelationTable` decodes records. `Relation::Events` is the table function `events()`, which lists the
//! events of event streams.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::datasource::TableType;
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, TableProviderFilterPushDown};
use datafusion::physical_plan::ExecutionPlan;
use daybook_handle::ShardClient;
use daybook_query::{SqlError, forward_scan};
use daybook_table::{ColumnOrigin, NeededRows, Relation, RelationTable, Uncommitted};
use daybook_text::{is_temporary, sqlstate};
use daybook_view::{LogChunks, SnapshotError, TableHandle, ViewHandle};

use crate::context::read_at::ReadAt;
use crate::scan::as_of_removed_records::refuse_compacted_versions;
use crate::scan::index_scan::read_range;
use crate::scan::scan_error::snapshot_error;
use crate::scan::stored_scan::StoredScan;
use crate::scan::table_lookup::TableLookup;

/// A scan of fewer records takes about as long as a lookup, and is not reported.
const REPORTED_SCAN_RECORDS_MIN: u64 = 1000;

/// A table over a topic, or events.
#[derive(Clone, Debug)]
pub(crate) struct TopicScan {
    pub relation: Arc<Relation>,
    /// Whether the user may learn the number of records.
    pub reports_size: bool,
    /// Finds rows by their key without waiting for the stored rows. Set if SQL can write the table by its key.
    pub lookup: Option<TableLookup>,
    /// The stored rows, if it is a table with keys.
    pub stored: Option<TableHandle>,
    /// For a table without stored rows, the rows for whose invalid records the query fails.
    pub needed: NeededRows,
    /// Whether the query depends on the order of the log.
    pub is_in_order: bool,
    /// The cached columnar files that can replace the records of an append-only relation.
    pub chunks: LogChunks,
    pub shard: ShardClient,
    pub at: Arc<ReadAt>,
}

impl TopicScan {
    /// A value is *unfit* if its column cannot store it. The row then has a placeholder, and reading that fails. If
    /// `provider` scans a table with keys, this makes it return the placeholders instead.
    pub(crate) fn with_placeholders(provider: Arc<dyn TableProvider>) -> Arc<dyn TableProvider> {
        let Some(scan) = provider.downcast_ref::<Self>() else { return provider };
        let stored = scan.stored.as_ref().map(|table| table.with_rows(ViewHandle::unchecked));
        Arc::new(Self { stored, ..scan.clone() })
    }

    /// Whether a client that compares this column with a value can expect a lookup. If a table declares no key, any of
    /// its columns can be the key.
    fn is_key(&self, name: &str) -> bool {
        let Relation::Table { definition, .. } = &*self.relation else {
            return matches!(name, "stream" | "id" | "position");
        };
        let columns = definition.columns.iter().enumerate();
        let mut keys = columns.filter(|(index, column)| {
            definition.primary_key.contains(index) || matches!(column.origin, ColumnOrigin::Key(_))
        });
        keys.clone().next().is_none() || keys.any(|(_, column)| column.name == name)
    }

    /// The key column that a filter compares with a constant or a parameter.
    fn compared_key<'f>(&self, filter: &'f Expr) -> Option<&'f str> {
        let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = filter else { return None };
        match (without_cast(left), without_cast(right)) {
            (Expr::Column(column), Expr::Literal(..) | Expr::Placeholder(_))
            | (Expr::Literal(..) | Expr::Placeholder(_), Expr::Column(column)) => {
                self.is_key(&column.name).then_some(column.name.as_str())
            }
            _ => None,
        }
    }

    /// `FOR SYSTEM_TIME AS OF` takes the versions of a table from its topic, so it fails once that was compacted.
    fn check_versions(&self) -> Result<()> {
        let Err(error) = refuse_compacted_versions(&self.shard, std::slice::from_ref(&self.relation)) else {
            return Ok(());
        };
        if !self.at.rules().allows_partial_history {
            let hint = "join with row_versions of the table, or SET daybook.partial_history = on to use the versions \
                        that remain";
            return Err(DataFusionError::External(Box::new(error.with_hint(hint))));
        }
        self.at.notices.push(SqlError::new(sqlstate::WARNING, error.message));
        Ok(())
    }

    fn report_scan(&self, column: &str, records: u64) {
        let relation = &*self.relation;
        let message =
            format!("{relation} has no usable index on \"{column}\", so the query scans up to {records} records");
        let hint = match relation {
            Relation::Table { .. } => {
                "a table is indexed by its PRIMARY KEY, and a materialized view by its GROUP BY columns or with CREATE INDEX"
            }
            Relation::Events { .. } => "WHERE stream = '…' uses the stream index, once that is built",
        };
        self.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, message).with_hint(hint));
    }
}

fn without_cast(expr: &Expr) -> &Expr {
    if let Expr::Cast(cast) = expr { &cast.expr } else { expr }
}

impl TableProvider for TopicScan {
    fn schema(&self) -> SchemaRef {
        Arc::clone(self.relation.schema())
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    forward_scan!(TopicScan);
}

impl TopicScan {
    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let mut uncommitted = None;
        if let Relation::Table { definition, .. } = &*self.relation
            && !self.at.rules().is_as_of
        {
            let read = self.at.read_writes(&self.shard, definition, |writes| Ok(writes.uncommitted(&definition.topic)));
            uncommitted = read.map_err(|error| DataFusionError::External(Box::new(error)))?;
        } else if matches!(&*self.relation, Relation::Table { definition, .. } if is_temporary(&definition.name)) {
            let error = SqlError::unsupported(format!("{} is temporary, and so has no history", self.relation));
            return Err(DataFusionError::External(Box::new(error.with_hint("read it in a query without AS OF"))));
        }

        // A table without a key needs its own plan if the transaction has updated or deleted rows of it.
        if let Some(plan) = self.scan_with_removals(state, uncommitted.as_ref(), (projection, filters)).await? {
            return Ok(plan);
        }
        self.scan_rows(state, uncommitted, projection, filters, limit).await
    }

    /// The rows of the relation as it is defined, with the `uncommitted` records of the transaction.
    pub(crate) async fn scan_rows(
        &self,
        state: &dyn Session,
        uncommitted: Option<Arc<dyn Uncommitted>>,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        if let Relation::Table { definition, .. } = &*self.relation
            && definition.is_keyed()
            && let Some(plan) = self.scan_table(state, definition, uncommitted.as_ref(), (projection, filters)).await?
        {
            return Ok(plan);
        }

        self.check_versions()?;
        let table = RelationTable::new(Arc::clone(&self.relation), self.shard.clone(), self.at.cut())
            .with_uncommitted(uncommitted)
            .needing(self.stored.as_ref().map_or_else(|| self.needed.0.clone(), |table| table.rows.needed_rows()))
            .with_order(self.is_in_order)
            .with_counts(self.reports_size)
            .with_report(self.at.report(&self.relation))
            .without_hidden_events(self.at.rules().is_past)?;
        // A filter `stream = '…'` on events is served by the index of that stream, without a scan of the topic.
        let stream = filters.iter().find_map(|filter| table.of_stream(fixed(filter, "stream")?.try_as_str()??));
        if stream.is_none()
            && self.reports_size
            && let Some(column) = filters.iter().find_map(|filter| self.compared_key(filter))
            && let records @ REPORTED_SCAN_RECORDS_MIN.. = table.offsets(state, filters)
        {
            self.report_scan(column, records);
        }

        // A table can be created before its topic.
        let table = stream.unwrap_or_else(|| table.with_chunks(self.chunks.of(&self.relation, &self.at.cut())));
        table.scan(state, projection, filters, limit).await.map_err(|error| {
            let Err(missing) = self.relation.topics(&self.shard.catalog()) else { return error };
            DataFusionError::External(Box::new(SqlError::new(sqlstate::UNDEFINED_TABLE, missing.to_string())))
        })
    }
}

/// A materialized view's rows.
#[derive(Clone, Debug)]
pub(crate) struct ViewScan {
    pub view: ViewHandle,
    /// Whether the user may learn the number of rows.
    pub reports_size: bool,
    pub at: Arc<ReadAt>,
}

impl ViewScan {
    /// Looks up the rows if the filters specify the key.
    fn lookup(&self, filters: &[Expr]) -> Result<Option<Vec<RecordBatch>>, SnapshotError> {
        let Some(values) = self.view.key().and_then(|key| self.values(&key, filters)) else { return Ok(None) };

        let rows = self.view.lookup(self.at.lsn(), &values)?;
        Ok(rows.inspect(|_| self.at.note_index(&self.view, None)))
    }

    /// The values of the columns, if the filters specify all of them.
    fn values(&self, columns: &[usize], filters: &[Expr]) -> Option<Vec<ScalarValue>> {
        let schema = self.view.schema();
        let value = |column: &usize| {
            let field = schema.field(*column);
            let found = filters.iter().find_map(|filter| fixed(filter, field.name()))?;
            found.cast_to(field.data_type()).ok().filter(|value| !value.is_null())
        };
        (!columns.is_empty()).then(|| columns.iter().map(value).collect()).flatten()
    }
}

/// The value that the filter requires the column to equal.
fn fixed(filter: &Expr, name: &str) -> Option<ScalarValue> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) = filter else { return None };
    match (&**left, &**right) {
        (Expr::Column(column), Expr::Literal(value, _)) | (Expr::Literal(value, _), Expr::Column(column)) => {
            (column.name == name).then(|| value.clone())
        }
        _ => None,
    }
}

impl TableProvider for ViewScan {
    fn schema(&self) -> SchemaRef {
        self.view.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        // A key's filter shortens the scan; the plan filters again.
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    forward_scan!(ViewScan);
}

impl ViewScan {
    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let at = self.at.lsn();
        let failed = |error: SnapshotError| DataFusionError::External(Box::new(snapshot_error(&error)));
        let schema = self.view.schema();
        let range = || read_range(state, (&self.view, &self.at), at, filters);
        let found = match self.lookup(filters).map_err(failed)? {
            None => range().map_err(failed)?.map(|rows| vec![rows]),
            found => found,
        };
        if let Some(rows) = found {
            return Ok(MemorySourceConfig::try_new_exec(&[rows], schema, projection.map(<[usize]>::to_vec))?);
        }

        let parts = self.view.scan_parts(at, state.config().target_partitions()).map_err(failed)?;
        let explain = |_: &str, error: SnapshotError| snapshot_error(&error);
        let scan = StoredScan { relation: &self.view, at: &self.at, schema, reports_size: self.reports_size, explain };
        scan.plan(state, parts, projection, filters)
    }
}
