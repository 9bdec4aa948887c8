//! The rows of a relation that have given values in some columns, and how to read them from an index.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, UInt32Array};
use datafusion::arrow::compute::{concat_batches, take_record_batch};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::row::{RowConverter, Rows, SortField};
use daybook_dataflow::ZBatch;
use daybook_types::Lsn;
use hashbrown::HashMap;

use crate::change_history::Change;
use crate::error::SnapshotError;
use crate::handle::ViewHandle;
use crate::index::{IndexKey, KeyPart, KeyRange, LOOKUP_ROWS_MAX};
use crate::snapshot::{BATCH_BYTES, Snapshot};

/// The values of some columns, in Arrow's row format.
pub(super) type Key = Box<[u8]>;

/// Selects the rows that a subscription follows. It has keys, each with a count that is not 0. A row is selected if it
/// has any of the keys. The default selects no row.
#[derive(Clone, Debug, Default)]
pub struct RowSelection {
    /// By the numbers of their columns. No map is empty.
    keys: BTreeMap<Vec<usize>, HashMap<Key, i64>>,
}

/// Unordered batches of the selected rows at one LSN. Blocks while reading from disk.
pub struct SelectedRows {
    view: ViewHandle,
    /// The rows that indexes have found.
    found: Vec<RecordBatch>,
    /// The remaining rows of the relation, if it has to be scanned.
    scan: Option<Snapshot>,
    selection: Option<RowSelection>,
}

impl RowSelection {
    /// Adds `counts` to the counts of some keys. `values` has one array for each of `columns`, with the type of that
    /// column. A key with a NULL is ignored, because nothing equals it.
    pub fn add(&mut self, columns: &[usize], values: &[ArrayRef], counts: &[i64]) -> Result<(), ArrowError> {
        let keys = encode(values)?;
        for (row, count) in counts.iter().enumerate() {
            if values.iter().all(|values| values.is_valid(row)) {
                self.add_key(columns, keys.row(row).data(), *count);
            }
        }
        Ok(())
    }

    /// Whether it selects no row.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&[usize], &[u8], i64)> {
        self.keys
            .iter()
            .flat_map(|(columns, keys)| keys.iter().map(move |(key, count)| (&columns[..], &key[..], *count)))
    }

    pub(super) fn count(&self, columns: &[usize], key: &[u8]) -> i64 {
        self.keys.get(columns).and_then(|keys| keys.get(key)).copied().unwrap_or(0)
    }

    pub(super) fn add_all(&mut self, added: &Self) {
        for (columns, key, count) in added.iter() {
            self.add_key(columns, key, count);
            assert!(self.count(columns, key) >= 0, "a key is removed only as often as it was added");
        }
    }

    /// The keys that would appear or disappear with the counts of `added`.
    pub(super) fn switched_by(&self, added: &Self) -> Self {
        let mut switched = Self::default();
        for (columns, key, count) in added.iter() {
            let known = self.count(columns, key);
            if known == 0 || known + count == 0 {
                switched.add_key(columns, key, 1);
            }
        }
        switched
    }

    /// Adds the counts of `added`. Returns those of `rows` that enter the selection with the weight 1, and those that
    /// leave it with -1.
    pub(super) fn change(&mut self, added: &Self, rows: Vec<RecordBatch>) -> Result<Vec<ZBatch>, ArrowError> {
        let before = rows.iter().map(|rows| self.matches(rows)).collect::<Result<Vec<_>, _>>()?;
        self.add_all(added);

        let mut changes = Vec::new();
        for (rows, before) in rows.into_iter().zip(before) {
            let after = self.matches(&rows)?;
            let pairs = before.iter().zip(&after);
            let weights = Vec::from_iter(pairs.map(|(old, new)| i64::from(new.is_some()) - i64::from(old.is_some())));
            let changed = row_numbers(&weights, |weight| *weight != 0);
            changes.push(take(&ZBatch { rows, weights }, changed)?);
        }
        Ok(changes)
    }

    /// The selected rows of a change. `None` if there are none.
    pub(super) fn part_of(&self, change: &Change) -> Result<Option<Arc<Change>>, ArrowError> {
        let rows = row_numbers(&self.matches(&change.batch.rows)?, Option::is_some);
        if rows.is_empty() { Ok(None) } else { with_rows(change, rows).map(Some) }
    }

    fn add_key(&mut self, columns: &[usize], key: &[u8], count: i64) {
        let keys = self.keys.entry(columns.to_vec()).or_default();
        let sum = keys.remove(key).unwrap_or(0) + count;
        if sum != 0 {
            keys.insert(key.into(), sum);
        } else if keys.is_empty() {
            self.keys.remove(columns);
        }
    }

    /// For each row, the number of the last set of columns in which it has a selected key.
    fn matches(&self, rows: &RecordBatch) -> Result<Vec<Option<usize>>, ArrowError> {
        let mut matches = vec![None; rows.num_rows()];
        for (number, (columns, keys)) in self.keys.iter().enumerate() {
            for (row, key) in keys_of(rows, columns)?.iter().enumerate() {
                if keys.contains_key(key.data()) {
                    matches[row] = Some(number);
                }
            }
        }
        Ok(matches)
    }

    fn filter(
        &self,
        rows: &RecordBatch,
        is_wanted: impl Fn(&Option<usize>) -> bool,
    ) -> Result<RecordBatch, ArrowError> {
        take_record_batch(rows, &UInt32Array::from(row_numbers(&self.matches(rows)?, is_wanted)))
    }

    /// The selected rows at `at`. `None` if an index is missing, or finds too many rows.
    fn look_up(&self, view: &ViewHandle, at: Lsn) -> Result<Option<Vec<RecordBatch>>, SnapshotError> {
        let failed = |error: ArrowError| view.shared.unreadable(error);
        let schema = view.schema();
        let mut found = Vec::new();
        for (number, (columns, keys)) in self.keys.iter().enumerate() {
            let Some((index, column_indexes)) = view.index_for(columns) else { return Ok(None) };
            let fields = columns.iter().map(|column| SortField::new(schema.field(*column).data_type().clone()));
            let converter = RowConverter::new(fields.collect()).map_err(failed)?;
            let parser = converter.parser();
            let values = converter.convert_rows(keys.keys().map(|key| parser.parse(key))).map_err(failed)?;

            let equal = column_indexes.iter().map(|column_index| Arc::clone(&values[*column_index])).collect();
            let range = KeyRange { key: &index, equal, from: None, to: None, first: None, rows_max: LOOKUP_ROWS_MAX };
            let Some(rows) = view.range(at, &range)? else { return Ok(None) };
            // Several indexes can find the same row.
            found.push(self.filter(&rows, |matched| *matched == Some(number)).map_err(failed)?);
        }
        Ok(Some(found))
    }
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

        // Among equal ones, the last is chosen, which must be the key.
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
    pub(super) fn read(view: &ViewHandle, at: Lsn, selection: Option<&RowSelection>) -> Result<Self, SnapshotError> {
        let found = selection.map(|selection| selection.look_up(view, at)).transpose()?.flatten();
        let scan = if found.is_some() { None } else { Some(view.scan(at)?) };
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

/// The key that each row has in these columns.
pub(super) fn keys_of(rows: &RecordBatch, columns: &[usize]) -> Result<Rows, ArrowError> {
    encode(&Vec::from_iter(columns.iter().map(|column| Arc::clone(rows.column(*column)))))
}

/// The same change with only the rows that have these numbers.
pub(super) fn with_rows(change: &Change, rows: Vec<u32>) -> Result<Arc<Change>, ArrowError> {
    Ok(Arc::new(Change { batch: take(&change.batch, rows)?, ..*change }))
}

fn take(batch: &ZBatch, rows: Vec<u32>) -> Result<ZBatch, ArrowError> {
    let weights = rows.iter().map(|row| batch.weights[*row as usize]).collect();
    Ok(ZBatch { rows: take_record_batch(&batch.rows, &UInt32Array::from(rows))?, weights })
}

fn row_numbers<T>(values: &[T], is_wanted: impl Fn(&T) -> bool) -> Vec<u32> {
    (0..).zip(values).filter(|(_, value)| is_wanted(value)).map(|(row, _)| row).collect()
}

fn encode(values: &[ArrayRef]) -> Result<Rows, ArrowError> {
    let fields = values.iter().map(|values| SortField::new(values.data_type().clone()));
    RowConverter::new(fields.collect())?.convert_columns(values)
}
