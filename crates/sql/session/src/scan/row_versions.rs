//! The table function `row_versions(table)`. It returns the rows of a table together with their earlier versions, as
//! far as the table retains its changes. A user can see there how a row has changed over time.
//!
//! The name is resolved like the table itself, so it needs the same rights and gets the same row policies.
//!
//! A table with a key keeps its rows and their recent changes on disk (`TableHandle`), and follows the log in the
//! background. `reach` waits until it has an LSN. If it is behind, it can apply many entries in one *step*, and then
//! lacks the versions in between. `at` has the position of the statement and its queue of notices.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::temporal_conversions::timestamp_ms_to_datetime;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result};
use datafusion::datasource::TableType;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use daybook_query::{SqlError, forward_scan};
use daybook_sql_catalog::SqlCatalog;
use daybook_table::{IndexedVersions, Relation, versions_schema};
use daybook_text::sqlstate;
use daybook_types::Lsn;
use daybook_view::{RowVersions, Shortened, ShortenedBy, SnapshotError, TableHandle};
use parking_lot::Mutex;

use crate::context::read_at::ReadAt;
use crate::scan::relations::TopicScan;
use crate::scan::scan_error::{PASSED, table_error};
use crate::scan::table_history::HistoryScan;
use crate::scan::table_lookup::key_values;

#[derive(Clone, Debug)]
pub(crate) struct VersionScan {
    relation: Arc<Relation>,
    pub table: TableHandle,
    schema: SchemaRef,
    at: Arc<ReadAt>,
    /// Whether a source copies the table from another database.
    is_captured: bool,
    /// The index of each column that has replaced another one in a migration, and the LSN from which it has its values.
    successors: Vec<(usize, Option<Lsn>)>,
}

struct VersionRows {
    schema: SchemaRef,
    table: TableHandle,
    at: Lsn,
    keys: Option<Vec<ArrayRef>>,
    /// Opened during planning, so that an unavailable position is detected then.
    first: Mutex<Option<RowVersions>>,
}

impl VersionScan {
    /// Prepares `row_versions(name)`. `rows` is what the name `name` refers to. Fails unless that is a table with
    /// stored rows.
    pub fn of(name: &str, rows: &dyn TableProvider, definitions: &SqlCatalog) -> Result<Self, SqlError> {
        let Some(scan) = rows.downcast_ref::<TopicScan>().filter(|scan| scan.relation.is_keyed()) else {
            return Err(SqlError::new(
                sqlstate::WRONG_OBJECT_TYPE,
                format!("\"{name}\" is not a table with stored rows"),
            )
            .with_hint("only a table with the envelope UPSERT or DEBEZIUM has versions; read a view with AS OF"));
        };
        // `has_same_rows` is false if the stored rows belong to another version of the definition.
        let Some(table) = scan.stored.clone().filter(|table| table.has_same_rows) else {
            let message = format!("the versions of table \"{name}\" are not available");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail("the table is temporary or suspended, or this transaction has created or altered it")
                .with_hint("COMMIT first, or see its state in daybook.tables"));
        };

        let columns = scan.relation.schema();
        let schema = versions_schema(columns, table.history.is_some());
        if let Some(column) = schema.fields()[columns.fields().len()..]
            .iter()
            .map(|field| field.name())
            .find(|column| columns.index_of(column).is_ok())
        {
            let message = format!("row_versions adds the column \"{column}\", which table \"{name}\" already has");
            return Err(SqlError::new(sqlstate::DUPLICATE_COLUMN, message).with_hint("read the table with AS OF"));
        }

        let captured = definitions.get(&table.rows.name()).and_then(|item| item.captured());
        let mut successors = Vec::new();
        if let (Some(captured), Relation::Table { definition, .. }) = (captured, &*scan.relation) {
            let replacing = definition.columns.iter().filter(|column| !column.predecessors.is_empty());
            successors
                .extend(replacing.filter_map(|column| {
                    Some((columns.index_of(&column.name).ok()?, captured.values_from(column.id)))
                }));
        }

        let relation = Arc::clone(&scan.relation);
        Ok(Self { relation, table, schema, at: Arc::clone(&scan.at), is_captured: captured.is_some(), successors })
    }

    /// Fails if `projection` has a column whose values the versions from the LSN `first` on would lack.
    fn refuse_replaced_columns(&self, projection: Option<&[usize]>, first: Lsn) -> Result<(), SqlError> {
        let mut read = self.successors.iter().filter(|(at, _)| projection.is_none_or(|columns| columns.contains(at)));
        let Some((at, _)) = read.find(|(_, from)| from.is_none_or(|from| from > first)) else { return Ok(()) };

        let message = format!(
            "the earlier versions of table \"{}\" lack column \"{}\", because a migration has replaced it",
            self.table.rows.name(),
            self.schema.field(*at).name()
        );
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("omit the column, or read the table with AS OF at a position after the migration"))
    }

    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&[usize]>,
        filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let keys = match &*self.relation {
            Relation::Table { definition, .. } => key_values(state, definition, filters),
            Relation::Events { .. } => None,
        };
        let at = self.at.lsn();
        if let Some(history) = &self.table.history {
            let versions = history.reach(at).await.map_err(external)?;
            if versions.start() <= at {
                self.refuse_replaced_columns(projection, versions.start()).map_err(external)?;
                let scan = HistoryScan {
                    schema: self.schema(),
                    reader: Arc::clone(&history.reader),
                    versions,
                    read: IndexedVersions::versions,
                    lsn: at,
                    keys,
                    projection: projection.map(<[usize]>::to_vec),
                };
                return scan.plan(&self.at);
            }
            let message =
                format!("the history of table \"{}\" begins at LSN {}", self.table.rows.name(), versions.start());
            return Err(external(SqlError::new(PASSED, message).with_hint("read a later position")));
        }

        let name = self.table.rows.name();
        let versions = self.open(at, keys.as_deref()).await.map_err(|error| unreadable(&name, error))?;
        self.refuse_replaced_columns(projection, versions.first).map_err(external)?;

        if let Some((before, after)) = versions.skipped {
            let message = format!("table \"{name}\" lacks the versions between LSN {before} and LSN {after}");
            self.at.notices.push(
                SqlError::new(sqlstate::WARNING, message)
                    .with_detail("it was behind, and has applied these changes in one step")
                    .with_hint("with the option retain, a table applies every LSN separately"),
            );
        }

        if let Some(shortened) = self.table.shortened() {
            self.at.notices.push(notice_of_start(&name, shortened));
        }
        if self.is_captured {
            let message = format!("table \"{name}\" can lack versions that were replaced soon after their commit");
            self.at.notices.push(
                SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, message)
                    .with_detail("its source stores transactions that arrive together at one LSN")
                    .with_hint("to keep every version, set the option history = 'all' of the table"),
            );
        }

        let schema = Arc::clone(&self.schema);
        let table = self.table.clone();
        let rows = Arc::new(VersionRows { schema, table, at, keys, first: Mutex::new(Some(versions)) });
        Ok(Arc::new(StreamingTableExec::try_new(self.schema(), vec![rows], projection, [], false, None)?))
    }

    async fn open(&self, at: Lsn, keys: Option<&[ArrayRef]>) -> Result<RowVersions, SnapshotError> {
        loop {
            self.table.reach(at).await?;
            match self.table.versions(at, keys, Arc::clone(&self.schema)) {
                // After `reach` returned, the table began to apply a large change. It cannot be read until that has
                // ended.
                Err(SnapshotError::NotYet { .. }) => {}
                versions => return versions,
            }
        }
    }
}

impl TableProvider for VersionScan {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(vec![TableProviderFilterPushDown::Inexact; filters.len()])
    }

    forward_scan!(VersionScan);
}

impl PartitionStream for VersionRows {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let open_again = || self.table.versions(self.at, self.keys.as_deref(), Arc::clone(&self.schema));
        let opened = self.first.lock().take().map_or_else(open_again, Ok);
        let rows: Box<dyn Iterator<Item = Result<RecordBatch, SnapshotError>> + Send> = match opened {
            Ok(rows) => Box::new(rows),
            Err(error) => Box::new(std::iter::once(Err(error))),
        };

        let name = self.table.rows.name();
        let rows = rows.map(move |rows| rows.map_err(|error| external(table_error(&name, error))));
        Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), futures::stream::iter(rows)))
    }
}

impl std::fmt::Debug for VersionRows {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("VersionRows").field("table", &self.table).field("at", &self.at).finish_non_exhaustive()
    }
}

fn notice_of_start(table: &str, Shortened { time, cause }: Shortened) -> SqlError {
    let time = timestamp_ms_to_datetime(time.0).map_or_else(|| time.to_string(), |time| format!("{time}+00"));
    let cause = match cause {
        ShortenedBy::Limits => "it has reached the size or the number of changes that retain allows",
        ShortenedBy::LargeStep => "one step changed too many rows",
        ShortenedBy::Erasure => "records of its topic were erased",
        ShortenedBy::Columns => "its earlier versions do not fit its new columns",
    };
    let message = format!("the history of table \"{table}\" begins at {time}, because {cause}");
    SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, message)
}

fn unreadable(table: &str, error: SnapshotError) -> DataFusionError {
    external(match error {
        SnapshotError::TooOld { wanted, .. } | SnapshotError::Skipped { wanted, .. } => {
            SqlError::new(PASSED, format!("table \"{table}\" does not retain its versions at LSN {wanted}"))
                .with_hint("read a later position; ALTER TABLE … SET (retain = '…') keeps more")
        }
        error => table_error(table, error),
    })
}

fn external(error: SqlError) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}
