//! Makes the rows of a running write readable as small internal tables.
//!
//! `RETURNING`, `ON CONFLICT DO UPDATE` and `DEFAULT` have expressions over rows that are not stored anywhere yet. They
//! are planned as ordinary queries: `RETURNING a + 1` selects `a + 1` from the table `proposed`. The write puts each
//! batch into [`WrittenRows`], and then runs the query.
//!
//! - `proposed` has the new rows.
//! - `existing` has the stored rows with which they conflict.
//! - `defaults` has one empty row for each default value that is needed.
//!
//! The rows are kept in `ReadAt`, the state that a session shares with its plans, for as long as the write holds its
//! [`Scope`].

use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::array::{BooleanArray, RecordBatch};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result, internal_datafusion_err};
use datafusion::datasource::TableType;
use datafusion::datasource::memory::MemorySourceConfig;
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::ExecutionPlan;
use daybook_query::SqlError;
use daybook_table::write::{LastLookup, WritableTable};
use daybook_table::{UnfitColumn, unfit_error};

use crate::context::read_at::ReadAt;

/// `existing`, `proposed` and `defaults` are relations in the internal schema of a write.
#[derive(Debug)]
pub(crate) struct WrittenRows {
    pub table: Arc<WritableTable>,
    pub existing: RecordBatch,
    /// The columns in which `existing` can have a placeholder for a stored value that does not fit its type.
    pub unfit_columns: Vec<usize>,
    pub proposed: RecordBatch,
    /// The number of rows that need a default.
    pub defaults: usize,
    /// Whether the user may not read the table, and the statement shows and tests none of its values.
    pub is_blind: bool,
    pub last_lookup: Option<LastLookup>,
}

/// The relations exist until this value is dropped.
#[derive(Debug)]
pub(crate) struct Scope(Arc<ReadAt>);

#[derive(Debug)]
pub(crate) struct WrittenScan {
    pub name: String,
    schema: SchemaRef,
    at: Arc<ReadAt>,
}

pub(crate) fn written_relation(at: &Arc<ReadAt>, name: &str) -> Option<Arc<dyn TableProvider>> {
    Some(Arc::new(WrittenScan { name: name.to_owned(), schema: rows(at, name)?.schema(), at: Arc::clone(at) }))
}

/// Whether the running write finds the rows of the table `name` without the right to read them.
pub(crate) fn is_blind_target(at: &ReadAt, name: &str) -> bool {
    at.written.lock().as_ref().is_some_and(|written| written.is_blind && written.table.definition.name == name)
}

/// Fails if any of the `unfit` columns `is_read`.
pub(crate) fn refuse_unfit_columns(
    table: &WritableTable,
    unfit: &[usize],
    is_read: impl Fn(usize) -> bool,
) -> Result<(), SqlError> {
    match unfit.iter().find(|column| is_read(**column)) {
        Some(column) => Err(unfit_error(&UnfitColumn::at(&table.definition, *column).reason)),
        None => Ok(()),
    }
}

/// All columns of the relation `name`. Fails if one of the `read` columns can have a placeholder.
pub(crate) fn written_rows(at: &ReadAt, name: &str, read: Option<&[usize]>) -> Result<RecordBatch> {
    if let Some(written) = at.written.lock().as_ref().filter(|_| name == "existing") {
        let is_read = |column: usize| read.is_none_or(|columns| columns.contains(&column));
        refuse_unfit_columns(&written.table, &written.unfit_columns, is_read)
            .map_err(|error| DataFusionError::External(Box::new(error)))?;
    }
    rows(at, name).ok_or_else(|| internal_datafusion_err!("the write has ended"))
}

fn rows(at: &ReadAt, name: &str) -> Option<RecordBatch> {
    let written = at.written.lock();
    let written = written.as_ref()?;
    match name {
        "existing" => Some(written.existing.clone()),
        "proposed" => Some(written.proposed.clone()),
        "defaults" => {
            let column = BooleanArray::from(BooleanBuffer::new_unset(written.defaults));
            RecordBatch::try_from_iter([("pg_row", Arc::new(column) as _)]).ok()
        }
        _ => None,
    }
}

impl Scope {
    pub fn open(at: &Arc<ReadAt>, table: &Arc<WritableTable>) -> Self {
        *at.written.lock() = Some(WrittenRows {
            table: Arc::clone(table),
            existing: table.no_rows.clone(),
            unfit_columns: Vec::new(),
            proposed: table.no_rows.clone(),
            defaults: 0,
            is_blind: false,
            last_lookup: None,
        });
        Self(Arc::clone(at))
    }

    pub fn set(&self, change: impl FnOnce(&mut WrittenRows)) {
        if let Some(written) = &mut *self.0.written.lock() {
            change(written);
        }
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        *self.0.written.lock() = None;
    }
}

#[async_trait]
impl TableProvider for WrittenScan {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    async fn scan(
        &self,
        _state: &dyn Session,
        projection: Option<&[usize]>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let rows = written_rows(&self.at, &self.name, projection)?;
        Ok(MemorySourceConfig::try_new_exec(&[vec![rows]], self.schema(), projection.map(<[usize]>::to_vec))?)
    }
}
