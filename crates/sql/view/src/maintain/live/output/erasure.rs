//! Removes the rows of an erased person from everything that a table shows to its readers.
//!
//! Deleting such a row is not enough. It would still be in the recent changes (`window`), from which queries read
//! earlier LSNs, in the list of rejected records, and in the files of the column cache (`chunks`).
//!
//! For example, customer 7 is erased at LSN 200. `erase` makes that row invisible at all LSNs at once, and sets
//! `identity.erased` to 200. It also gives the table's sequence of changes a new id (`history`), which tells views,
//! sinks and subscriptions that they cannot continue. The other methods serve the slower removal of the bytes from the
//! files, after which `note_cleaned` sets `identity.cleaned` to 200. `live/erasure.rs` calls them in that order.
//!
//! A scan that began before the erasure can still return the row. Each scan holds the `codec` that decodes the rows,
//! and the table gets a new one with each erasure, so the references to an old codec show whether such a scan is
//! running.
//!
//! The methods belong to `LiveOutput`, whose `read()` and `write()` lock the published state of the table.

use std::sync::Arc;

use daybook_kv::TablesBatch;
use daybook_table::LastRecords;
use daybook_types::Lsn;
use parking_lot::Mutex;

use super::LiveOutput;
use crate::history::new_history;
use crate::maintain::index_builder::IndexBuilder;
use crate::maintain::table::erasure::ErasedRows;
use crate::plan::compiled::with_output_types;
use crate::store::row_codec::RowCodec;
use crate::types::run_error::{RunError, cannot_encode, state_failed};

impl LiveOutput<'_> {
    /// For a table that has yet to apply an erasure: its records, and the last erasure that they reflect.
    pub fn awaited_erasures(&self) -> Option<(Arc<Mutex<LastRecords>>, Lsn)> {
        let published = self.read();
        let table = published.table.as_ref().filter(|table| table.identity.awaits_erasure(&self.context.shard))?;
        Some((Arc::clone(&table.records), table.identity.erased))
    }

    /// Removes the rows at all LSNs, and makes the table readable again. Its views and sinks then load it again, and its
    /// subscriptions end. Everything must be stored before this call.
    pub fn erase(&mut self, ErasedRows { lsn, change, storage_keys }: ErasedRows) -> Result<(), RunError> {
        let shared = &self.context.shared;
        shared.states.clear_frozen();
        // It can be reading the rows from before the erasure.
        self.index_builder = IndexBuilder::default();

        let change = with_output_types(change, self.codec.schema()).map_err(cannot_encode)?;
        let changes = self.codec.combine(vec![change]).map_err(cannot_encode)?;
        let was_exact = self.read().is_exact;
        let mut guard = self.apply(&changes)?;
        let published = &mut *guard;

        // A record with another key can have the same primary key. Without its changes, its row would seem to have always
        // existed, so the history cannot be kept.
        for key in &storage_keys {
            if !published.result.get(key).map_err(state_failed)?.is_empty() {
                return Err(RunError::Rewrite);
            }
        }
        published.window.erase(lsn, storage_keys);

        let table = published.table.as_mut().expect("only a table applies erasures");
        table.identity.erased = lsn;
        table.identity.history = new_history();
        table.earlier_codecs.push((lsn, Arc::downgrade(&self.codec)));
        table.publish_counts();
        shared.status.failures().note_unfit_rows(table, published.lsn, published.lsn);

        // These quote values but have no keys. Only a record that the table still has is certainly not erased.
        let records = table.records.lock();
        shared.status.rejected().retain(|record| records.is_rejected(record.partition.index, record.offset));
        drop(records);

        self.codec = Arc::new(RowCodec::clone(&self.codec));
        self.chunks = self.chunks.after_erasure(&self.codec, lsn, published.result.count());
        published.codec = Arc::clone(&self.codec);
        published.chunks = Arc::clone(&self.chunks);
        published.is_exact = was_exact;
        drop(guard);

        // This wakes the readers that wait for the table, although its LSN is the same.
        shared.lsn.send_modify(|_| {});
        Ok(())
    }

    /// Forgets the record keys of the deleted rows that have left the recent changes, because no erasure needs to find
    /// those rows any more. Call it before a checkpoint.
    pub fn forget_former_keys(&self) {
        let published = self.read();
        published.table.iter().for_each(|table| table.records.lock().forget_former_keys(published.window.oldest()));
    }

    /// Whether the files can have data that an applied erasure has hidden.
    pub fn has_erased_data(&self) -> bool {
        self.read().table.as_ref().is_some_and(|table| table.identity.cleaned < table.identity.erased)
    }

    /// The last erasure, if its data can now be removed from the files. The table must have read all records before it.
    pub fn uncleaned_erasure(&self) -> Option<Lsn> {
        let published = self.read();
        let identity = &published.table.as_ref()?.identity;
        let is_reached = || published.is_exact && identity.erased <= published.lsn.min(self.context.shard.applied());
        (identity.cleaned < identity.erased && is_reached()).then_some(identity.erased)
    }

    /// Removes erased rows from some stored changes after the LSN `after`. Returns how far it has come, or `None` at the end.
    pub fn clean_history(&self, after: Lsn) -> Result<Option<Lsn>, RunError> {
        let mut batch = TablesBatch::default();
        let published = self.read();
        let reached = published.window.clean_part(after, &published.tables, &mut batch)?;
        if !batch.is_empty() {
            published.tables.commit(batch, false).map_err(state_failed)?;
        }
        drop(published);

        if reached.is_none() {
            self.write().window.forget_erased_keys();
        }
        Ok(reached)
    }

    /// Whether a dropped index or column is still being removed. Until then, the store can have erased rows that no read
    /// returns: in the entries of that index, or in an update of only that column.
    pub fn has_dropped_data(&self) -> bool {
        let published = self.read();
        published.indexes.has_dropped()
            || published.table.as_ref().is_some_and(|table| table.identity.dropped_values.is_some())
    }

    /// Whether a scan that has begun before the erasure `erased` can still be running.
    pub fn has_scans_from_before(&self, erased: Lsn) -> bool {
        let published = self.read();
        let mut codecs = published.table.iter().flat_map(|table| &table.earlier_codecs);
        codecs.any(|(erasure, codec)| *erasure <= erased && codec.strong_count() > 0)
    }

    /// Records that no file has data of the erasures up to `erased`. The scans that have begun before them fail.
    pub fn note_cleaned(&self, erased: Lsn) {
        if let Some(table) = &mut self.write().table {
            table.identity.cleaned = erased;
            table.earlier_codecs.retain(|(erasure, _)| *erasure > erased);
        }
    }
}
