//! Lets the readers of a table continue after its columns have changed, if the columns that remain have the same values.
//!
//! A new column can make a record invalid, so only a comparison of all rows shows that.

use std::sync::Arc;

use datafusion::arrow::datatypes::{Schema, SchemaRef};
use daybook_dataflow::ZBatch;
use daybook_kv::{Tables, TablesBatch};
use daybook_relation::TableDefinition;
use daybook_types::Lsn;
use xxhash_rust::xxh3::xxh3_128;

use crate::change_history::{Change, HeldChanges, HeldStore, Window};
use crate::checkpoint::{META, OLDEST, RESULT};
use crate::result::ResultRows;
use crate::row_codec::RowCodec;
use crate::runner::{RunError, Runner};
use crate::sink_input::nullable;
use crate::step::{cannot_encode, state_failed};
use crate::upstream::with_columns;

/// Rows that are decoded at once.
const BATCH_ROWS: usize = 1024;

/// Compares the old rows of a table with the new ones.
pub(super) struct CommonColumns {
    old: RowCodec,
    common: RowCodec,
    /// The sum of the hashes of the new rows, minus those of the old rows.
    sum: u128,
}

impl CommonColumns {
    pub fn new(old: &TableDefinition, new: &SchemaRef) -> Result<Self, RunError> {
        let old = old.schema();
        let remains = |name: &str, kind| new.field_with_name(name).is_ok_and(|field| field.data_type() == kind);
        let fields = old.fields().iter().filter(|field| remains(field.name(), field.data_type())).cloned();
        let common = RowCodec::new(nullable(&Schema::new(Vec::from_iter(fields))), None).map_err(cannot_encode)?;
        Ok(Self { old: RowCodec::new(old, None).map_err(cannot_encode)?, common, sum: 0 })
    }

    /// Adds changes of the new rows.
    pub fn add(&mut self, change: &ZBatch) -> Result<(), RunError> {
        let rows = self.common.encode(&with_columns(&change.rows, self.common.schema())?).map_err(cannot_encode)?;
        for (index, weight) in change.weights.iter().enumerate() {
            self.sum = self.sum.wrapping_add(xxh3_128(rows.row(index)).wrapping_mul(i128::from(*weight) as u128));
        }
        Ok(())
    }

    /// Whether the new rows equal those in `old`.
    pub fn equals(&mut self, old: &Tables) -> Result<bool, RunError> {
        let result =
            ResultRows::open(old.table(RESULT).map_err(state_failed)?, 0, u64::MAX, 0).map_err(state_failed)?;
        let mut entries = result.stored_rest().into_iter().flatten().peekable();
        while entries.peek().is_some() {
            let part = entries.by_ref().take(BATCH_ROWS).collect::<Result<Vec<_>, _>>().map_err(state_failed)?;
            let rows = || part.iter().flat_map(|(_, rows)| rows);
            let decoded = self.old.decode(rows().map(|(row, _)| &row[..])).map_err(cannot_encode)?;
            self.add(&ZBatch { rows: decoded, weights: rows().map(|(_, count)| -count).collect() })?;
        }
        Ok(self.sum == 0)
    }

    /// Copies the changes up to `lsn` from `old` to `new`, whose rows have the encoding `codec`. They lack the new columns,
    /// so they become held changes, which no query reads.
    pub fn copy_changes(
        &self,
        runner: &Runner,
        [old, new]: [&Tables; 2],
        codec: &RowCodec,
        lsn: Lsn,
    ) -> Result<(), RunError> {
        let (window, old_store) = Window::open(runner, old, &self.old, (lsn, true))?;
        let store = HeldStore::open(new, codec)?;
        let mut held = HeldChanges::open(&store, runner.options.held_bytes_max)?;

        let mut previous = window.oldest_held();
        for piece in window.pieces_after(previous).into_iter().flatten() {
            let change = window.load(&piece, &old_store)?.expect("a closed table keeps its changes");
            let rows = with_columns(&with_columns(&change.batch.rows, self.common.schema())?, store.schema())?;
            let batch = ZBatch { rows, weights: change.batch.weights.clone() };
            let change =
                Change { lsn: piece.lsn, time: piece.time, after: piece.after, skips_lsns: piece.skips_lsns, batch };
            held.push(std::mem::replace(&mut previous, piece.lsn), &Arc::new(change));

            if held.dirty_bytes() > runner.options.dirty_bytes_max {
                commit(&mut held, &store, new, TablesBatch::default())?;
            }
        }

        // Nothing has changed since the last piece, so the new rows are valid from there on.
        let mut batch = TablesBatch::default();
        batch.put(&new.table(META).map_err(state_failed)?, OLDEST, previous.0.to_be_bytes()).map_err(state_failed)?;
        commit(&mut held, &store, new, batch)
    }
}

fn commit(held: &mut HeldChanges, store: &HeldStore, tables: &Tables, mut batch: TablesBatch) -> Result<(), RunError> {
    held.commit_into(store, &mut batch)?;
    tables.commit(batch, false).map_err(state_failed)?;
    held.committed();
    Ok(())
}
