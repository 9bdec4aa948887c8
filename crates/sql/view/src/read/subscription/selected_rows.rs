//! Reads the rows that a subscription has selected by their keys, at one LSN. A subscription needs them at its start,
//! when it selects further keys, and when its view is replaced.
//!
//! They are looked up through the key of the relation or an index, if one begins with a selected column. Otherwise, or
//! if there are too many rows for a lookup, the relation is scanned.
//!
//! `ViewHandle` (`handle.rs`) is a reader's handle to a table or view. `index_keys()` lists its key first, and then its
//! indexes, each with its `parts`. `RowSelection` (`selection.rs`) has the selected `keys`, grouped by their columns.
//! Its `filter` passes to the predicate the number of the last group that a row matches, or `None`.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat_batches;
use datafusion::arrow::error::ArrowError;
use daybook_types::Lsn;

use crate::read::handle::ViewHandle;
use crate::read::index_range::KeyRange;
use crate::read::needed_rows::NeededRows;
use crate::read::snapshot::SnapshotRows;
use crate::relation::selection::{RowSelection, decode};
use crate::state::index::{IndexKey, KeyPart, LOOKUP_ROWS_MAX};
use crate::store::row_codec::BATCH_BYTES;
use crate::types::error::SnapshotError;

/// Unordered batches of the selected rows at one LSN. Blocks while reading from disk.
pub struct SelectedRows {
    view: ViewHandle,
    /// The rows that indexes have found.
    found: Vec<RecordBatch>,
    /// The remaining rows of the relation, if it has to be scanned.
    scan: Option<SnapshotRows>,
    selection: Option<RowSelection>,
}

impl ViewHandle {
    /// Whether the key or an index begins with one of these columns.
    pub fn can_look_up(&self, columns: &[usize]) -> bool {
        self.index_for(columns).is_some()
    }

    /// The key or index that begins with most of `columns`, and where these first parts are in `columns`.
    fn index_for(&self, columns: &[usize]) -> Option<(Arc<IndexKey>, Vec<usize>)> {
        let schema = self.schema();
        let column_index_of = |part: &Arc<KeyPart>| {
            let name = &part.compared.try_as_col()?.name;
            let mut fields = columns.iter().map(|column| schema.field(*column));
            fields.position(|field| field.name() == name && *field.data_type() == part.data_type)
        };

        // `max_by_key` returns the last of equal candidates. The list is reversed so that this is the relation's key.
        let indexes = self.index_keys().into_iter().rev().map(|index| {
            let column_indexes = Vec::from_iter(index.parts.iter().map_while(column_index_of));
            (index, column_indexes)
        });
        let usable = indexes.filter(|(_, column_indexes)| !column_indexes.is_empty());
        usable.max_by_key(|(index, column_indexes)| (column_indexes.len(), column_indexes.len() == index.parts.len()))
    }
}

impl SelectedRows {
    /// Without a selection, it returns all rows.
    pub(crate) fn read(view: &ViewHandle, at: Lsn, selection: Option<&RowSelection>) -> Result<Self, SnapshotError> {
        // `unchecked` also returns rows that are wrong because the query of the view has failed for their input. The
        // check below then fails only if such a row is selected.
        let unchecked = ViewHandle { shared: Arc::clone(&view.shared), needed: NeededRows::none() };
        let found = selection.map(|selection| selection.look_up(&unchecked, at)).transpose()?.flatten();
        let scan = if found.is_some() { None } else { Some(unchecked.scan(at)?) };
        if selection.is_none_or(|selection| !selection.is_empty()) {
            let version = view.shared.version_at(at)?;
            view.needed.check(&version, at, selection)?;
        }

        let selection = selection.filter(|_| scan.is_some()).cloned();
        Ok(Self { view: view.clone(), found: found.unwrap_or_default(), scan, selection })
    }

    /// Scans until it has a full batch, so that a slow reader of a few rows does not keep the snapshot.
    fn scan_batch(&mut self) -> Result<Option<RecordBatch>, SnapshotError> {
        let Some(scan) = &mut self.scan else { return Ok(None) };
        let Some(selection) = &self.selection else { return scan.next().transpose() };
        let failed = |error: ArrowError| self.view.shared.unreadable(error);

        let schema = scan.schema();
        let mut parts = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES {
            if daybook_account::current_interruption().is_some() {
                return Err(self.view.shared.unreadable("the statement was interrupted"));
            }
            let Some(rows) = scan.next().transpose()? else { break };
            let rows = selection.filter(&rows, Option::is_some).map_err(failed)?;
            bytes += rows.get_array_memory_size();
            parts.push(rows);
        }

        if bytes < BATCH_BYTES {
            self.scan = None;
        }
        concat_batches(&schema, &parts).map(Some).map_err(failed)
    }
}

impl Iterator for SelectedRows {
    type Item = Result<RecordBatch, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.found.pop().map(Ok).or_else(|| self.scan_batch().transpose())
    }
}

impl RowSelection {
    /// The selected rows at `at`. `None` if an index is missing, or finds too many rows.
    fn look_up(&self, view: &ViewHandle, at: Lsn) -> Result<Option<Vec<RecordBatch>>, SnapshotError> {
        let failed = |error: ArrowError| view.shared.unreadable(error);
        let schema = view.schema();
        let mut found = Vec::new();
        for (number, (columns, keys)) in self.keys.iter().enumerate() {
            let Some((index, column_indexes)) = view.index_for(columns) else { return Ok(None) };
            let values = decode(keys, columns, &schema).map_err(failed)?;

            let equal = column_indexes.iter().map(|column_index| Arc::clone(&values[*column_index])).collect();
            let Some(rows) = view.range(at, KeyRange::of_values(&index, equal), LOOKUP_ROWS_MAX)? else {
                return Ok(None);
            };
            // Several groups can find the same row. It is kept only for the last one that it matches, so it is returned
            // once.
            found.push(self.filter(&rows, |matched| *matched == Some(number)).map_err(failed)?);
        }
        Ok(Some(found))
    }
}
