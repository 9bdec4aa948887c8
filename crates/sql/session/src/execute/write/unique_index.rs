//! Adds a unique index or a `UNIQUE` constraint to a table, and checks that its existing rows have no duplicates.
//!
//! The rows are checked at the snapshot of the transaction, and its commit checks the later ones. The commit of a write fails
//! if its table has a later unique index. So no row escapes both checks.
//!
//! The *snapshot* is the position in the log at which the transaction reads. A table's rows are the records of a topic,
//! and the table *rejects* (omits) a record that does not fit its columns.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use daybook_query::{SqlError, to_sql_error};
use daybook_sql_catalog::{CatalogItem, IndexDefinition, IndexKind};
use daybook_table::UniqueConstraint;
use daybook_table::write::{ExistingValues, UniqueKey, WritableTable};
use daybook_text::sqlstate;
use daybook_view::IndexKey;
use futures::TryStreamExt;

use super::begin::write_snapshot;
use super::buffer::with_writes;
use super::existing_rows::rows_of_table;
use super::table_change::apply_change;
use crate::execute::index::check::name_of_new_index;
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::session_state::SessionState;

/// A new index of a table, with the name that was written for it.
pub(super) type NewIndex = (Option<String>, IndexDefinition);

pub(super) fn index_of_constraint(UniqueConstraint { name, columns }: UniqueConstraint) -> NewIndex {
    (name, IndexDefinition::of_columns(&columns, IndexKind::Constraint))
}

/// Adds an index to the definition of `table`, without checking its rows. Returns the stored name of the index.
pub(super) async fn add_index(
    session: &mut SessionState,
    table: &str,
    (name, definition): NewIndex,
) -> Result<String, SqlError> {
    let item = session.definitions().get(table).cloned().ok_or_else(|| SqlError::unknown_relation(table))?;
    let index = name_of_new_index(session, &item, name.as_deref(), &definition)?;
    apply_change(session, Change::CreateIndex { name: table.to_owned(), index: index.clone(), definition }).await?;
    Ok(index)
}

pub(super) async fn add_unique(session: &mut SessionState, item: &CatalogItem, new: NewIndex) -> Result<(), SqlError> {
    let index = new.1.clone();
    let name = add_index(session, &item.name, new).await?;
    validate_unique(session, item, &name, &index).await
}

/// Call it after a change of the table `name` through which a record that it has omitted can become a row.
pub(super) async fn validate_unique_again(session: &mut SessionState, name: &str) -> Result<(), SqlError> {
    let Some(item) = session.definitions().get(name).cloned() else { return Ok(()) };
    let mut unique = item.indexes();
    unique.retain(|_, index| index.is_unique());

    // Only a Kafka producer can have written a record that the table rejects, and producers cannot write to a table
    // with a unique index. So if the stored table has rejected nothing up to the snapshot, no new row can appear.
    let Some(stored) = session.shared.views.table(&item).filter(|_| !unique.is_empty()) else { return Ok(()) };
    if stored.reach(write_snapshot(session).await?.lsn).await.is_ok() && stored.counts().0.rejected == 0 {
        return Ok(());
    }
    for (name, index) in &unique {
        validate_unique(session, &item, name, index).await?;
    }
    Ok(())
}

pub(super) async fn validate_unique(
    session: &mut SessionState,
    item: &CatalogItem,
    name: &str,
    index: &IndexDefinition,
) -> Result<(), SqlError> {
    let table = Arc::new(WritableTable::new(item.table()?, &session.shared.shard)?);
    let schema = table.relation.schema();
    let mut existing = ExistingValues::default();
    let key = Arc::new(IndexKey::of_table(&table.definition, index)?);

    let mut batches = rows_of_table(session, &table.definition).await?;
    while let Some(batch) = batches.try_next().await.map_err(to_sql_error)? {
        let rows = RecordBatch::try_new(Arc::clone(schema), table.stored_columns(&batch)?).map_err(to_sql_error)?;
        let values = key.hashes(&rows)?;
        // Only the hashes of the primary keys are needed from these records.
        let records = table.deletions(&rows)?;

        let is_repeated = |row: &usize| values[*row].is_some_and(|value| !existing.insert(value, records.hashes[*row]));
        if let Some(row) = (0..rows.num_rows()).find(is_repeated) {
            let message = format!("could not create unique index \"{}\"", session.definitions().split_name(name).1);
            let detail = format!("Key {} is duplicated.", key.describe(&rows, row));
            return Err(SqlError::new(sqlstate::UNIQUE_VIOLATION, message).with_detail(detail));
        }
        with_writes(&session.shared, &session.at, |writes| {
            // Lets later writes of this transaction find the values of its uncommitted rows, which no index has.
            writes.claim(&table, Arc::clone(&key) as _, &values, &records)
        });
    }
    // The commit fails if a row that was written after the snapshot repeats a value.
    with_writes(&session.shared, &session.at, |writes| writes.require_unique(&table, key, existing))
}
