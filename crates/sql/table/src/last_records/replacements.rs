//! Computes the changes of rows after the last records of some keys were replaced, and stores the new records.
//!
//! A table with a key keeps both its rows, in the *result* that queries read, and the last records of each key
//! (`LastRecords`, which this file extends). To store no value twice, a record is *packed*: each value that its row has
//! too is replaced by a reference to the column.
//!
//! For example, the row is `(7, 'Ann')`, and the record `{"id":7,"name":"Bob"}` arrives. `effects.rs` stores it whole,
//! and calls `changed_rows` with a `Replacement`: the records of the key before and after, and its old row. For all
//! such keys together, `changed_rows` does the following:
//!
//! 1. It returns the stored row `(7, 'Ann')` with the weight -1, which means that the row is removed.
//! 2. It returns `(7, 'Bob')` with the weight +1. If the record had omitted a large value, an earlier record would be
//!    unpacked and decoded to supply it.
//! 3. It updates two lists in `omitted`. A record is *rejected* if it is invalid, and *misplaced* if its key is not the
//!    one that SQL would write for its row. SQL refuses to write a table that has a misplaced record.
//! 4. It packs the new record. If the record can have *unread values*, such as a field `age` that no column reads or a
//!    value that does not fit, its key is listed in `packing.unread`, because a migration must decode it again.
//! 5. It decides where the packed record finds its row. Usually the row is *shared*: it is only in the result, under
//!    the primary key 7. But if the record had the key `2`, that key would not find the row there. Such a row is
//!    *stray*, and its records get their own copy of it. So do the records of the key `7`, because the result can now
//!    have two rows with this primary key, which is then called *contested*.
//!
//! Invariant: between two calls, only the records that determine the row of their key refer to a shared row. The
//! records of the same key in other partitions have a copy.

use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::row::Rows;
use daybook_dataflow::{DataflowError, ZBatch};

use super::duplicates::RowOrigin;
use super::effects::Replacement;
use super::erasure::Leaving;
use super::key_records::{KeyRecords, RowPlace};
use super::rejected::UnfitRow;
use super::rows::{KeyRows, Outcome};
use super::{LastRecords, RecordBatchChanges};
use crate::error::RelationError;
use crate::relation::Relation;

/// The records that determine the row of a key from now on.
struct NewRecords {
    key: Bytes,
    records: KeyRecords,
    /// Whether the replaced records had a shared row. `was_listed` says whether the key was in the list of keys with
    /// unread values.
    was_shared: bool,
    was_listed: bool,
}

impl LastRecords {
    /// Returns the removed rows with the weight -1, and then the added rows with +1. `batch` has decoded some of the
    /// new records already.
    pub(super) fn changed_rows(
        &mut self,
        replacements: Vec<Replacement>,
        batch: Option<&RecordBatchChanges>,
    ) -> Result<ZBatch, RelationError> {
        // `leaving` has the records of each of `old_rows`. Their keys are saved, so that a later erasure can find these
        // rows among the earlier ones that the table retains. The *origin* of a row identifies its record, and is
        // needed to find duplicate primary keys.
        let mut old_rows = Vec::new();
        let mut leaving = Vec::new();
        let mut added_origins = Vec::new();
        let mut new = Vec::with_capacity(replacements.len());
        for replacement in replacements {
            self.unlist_replaced(&replacement)?;
            let Replacement { key, before, old_row, after } = replacement;
            let was_shared = before.as_ref().is_some_and(|before| before.row == RowPlace::Shared);
            let was_listed = before.as_ref().is_some_and(|before| before.has_unread_values);

            let successor = after.is_some().then_some(new.len());
            leaving.extend(before.filter(|_| old_row.is_some()).map(|records| Leaving { records, successor }));
            old_rows.extend(old_row);
            match after {
                Some(records) => new.push(NewRecords { key, records, was_shared, was_listed }),
                None if was_listed => self.packing.unread.set(&key, false),
                None => {}
            }
        }

        let mut parts = Vec::new();
        if !old_rows.is_empty() {
            parts.push(ZBatch { rows: self.batch_of(&old_rows)?, weights: vec![-1; old_rows.len()] });
        }
        if !new.is_empty() {
            self.packing.unpack(new.iter_mut().map(|new| (&new.key[..], &mut new.records)))?;
            let known = batch.map(|batch| (batch.partition, &batch.decoded));
            let decoded = self.rows_of(new.iter_mut().map(|new| (&new.key[..], &mut new.records)).collect(), known)?;
            if let Some(old) = parts.first() {
                let records = new.iter().map(|new| &new.records).collect();
                self.note_former_keys((&leaving, &old.rows), Some((records, &decoded)))?;
            }
            self.list_rejected_and_misplaced(&new, &decoded)?;
            added_origins = self.store(new, &decoded, batch)?;
            parts.push(ZBatch { weights: vec![1; decoded.rows.num_rows()], rows: decoded.rows });
        } else if let Some(old) = parts.first() {
            self.note_former_keys((&leaving, &old.rows), None)?;
        }

        let changes = ZBatch::concat(self.relation.schema(), parts).map_err(DataflowError::from)?;
        let removed_origins = Vec::from_iter(leaving.iter().map(|leaving| RowOrigin::of(&leaving.records)));
        self.mark_duplicates(&changes.rows, &removed_origins, &added_origins)?;
        self.omitted.find_first().map_err(DataflowError::State)?;
        Ok(changes)
    }

    /// Decodes stored rows.
    pub(super) fn batch_of(&self, rows: &[Bytes]) -> Result<RecordBatch, DataflowError> {
        Ok(RecordBatch::try_new(Arc::clone(self.relation.schema()), self.packing.present.decode(rows)?)?)
    }

    /// Removes the replaced records from the lists of rejected and misplaced records, and from the count of stray rows.
    fn unlist_replaced(&mut self, Replacement { key, before, after, .. }: &Replacement) -> Result<(), RelationError> {
        let Some(before) = before else { return Ok(()) };
        self.omitted.rejected.remove(before.position())?;
        self.omitted.misplaced.set(before.position(), None).map_err(DataflowError::State)?;
        self.packing.counts.stray -= u64::from(before.is_stray);

        // If another partition now determines the row, the records are still stored, but the result loses their row.
        if before.row == RowPlace::Shared && after.as_ref().is_none_or(|after| after.partition != before.partition) {
            self.stop_sharing(key)?;
        }
        Ok(())
    }

    /// Notes which of the new records are rejected, and which have another key than SQL would write. `keys_of_rows`
    /// computes the keys that SQL would write, and is `None` if SQL cannot write the table.
    fn list_rejected_and_misplaced(&mut self, new: &[NewRecords], decoded: &KeyRows) -> Result<(), RelationError> {
        let expected_keys =
            self.keys_of_rows.as_ref().filter(|_| !self.has_key_format()).map(|keys_of| keys_of(&decoded.rows));
        let mut row = 0;
        for (NewRecords { key, records, .. }, Outcome { has_row, reason, unfit_columns }) in
            new.iter().zip(&decoded.outcomes)
        {
            if let Some(reason) = reason {
                let unfit = UnfitRow { rows: &decoded.rows, row, columns: Some(unfit_columns) };
                self.omitted.rejected.insert(records.position(), reason.clone(), has_row.then_some(unfit))?;
            }

            let expected = expected_keys.as_ref().filter(|_| *has_row);
            if expected.is_some_and(|keys| keys.as_ref().map(|keys| &keys[row]) != records.last().key.as_ref())
                && !self.accepts_spelling(key, &decoded.rows.slice(row, 1))?
            {
                self.omitted.misplaced.set(records.position(), Some(Bytes::new())).map_err(DataflowError::State)?;
            }
            row += usize::from(*has_row);
        }
        Ok(())
    }

    /// Replaces the new records by their packed form. Returns the origins of the rows.
    fn store(
        &mut self,
        mut new: Vec<NewRecords>,
        decoded: &KeyRows,
        batch: Option<&RecordBatchChanges>,
    ) -> Result<Vec<RowOrigin>, RelationError> {
        let KeyRows { rows, outcomes } = decoded;
        let encoded = self.packing.present.format.encode(rows.columns(), rows.num_rows());
        let encoded = encoded.map_err(DataflowError::from)?;
        let cells = self.packing.present.cells(rows.columns())?;

        let primary_keys = self.primary_keys_of(rows)?;
        // All stray rows are noted first, because each forbids sharing the row with the same primary key, which can be
        // earlier in this batch.
        let mut origins = Vec::new();
        let with_rows = new.iter_mut().zip(outcomes).filter(|(_, outcome)| outcome.has_row);
        for ((new, _), primary_key) in with_rows.zip(primary_keys.iter().flatten()) {
            new.records.is_stray = primary_key.data() != &new.key[..];
            if new.records.is_stray {
                self.note_stray(primary_key.data())?;
                // With a `KEY FORMAT`, every spelling of a key is accepted. A record is then misplaced only if its key
                // stands for another row.
                if self.has_key_format() && self.keys_of_rows.is_some() {
                    self.omitted
                        .misplaced
                        .set(new.records.position(), Some(Bytes::new()))
                        .map_err(DataflowError::State)?;
                }
            }
            origins.push(RowOrigin::of(&new.records));
        }

        let mut row = 0;
        for (NewRecords { key, mut records, was_shared, was_listed }, outcome) in new.into_iter().zip(outcomes) {
            records.has_unread_values = outcome.reason.is_some() || !outcome.has_row;
            if outcome.has_row {
                let decoder = self.stored_decoder.of_table();
                let own_batch = batch.filter(|batch| batch.partition == records.partition);
                let located = own_batch.and_then(|batch| batch.located.as_deref());
                let has_other_fields = self.packing.pack(&mut records, decoder, located, self.topic, (&cells, row))?;
                records.has_unread_values |= has_other_fields;

                let has_own_key = primary_keys.is_some() && !records.is_stray;
                records.row = if has_own_key && self.try_to_share(&key, encoded.row(row), was_shared)? {
                    RowPlace::Shared
                } else {
                    RowPlace::Inline(Bytes::copy_from_slice(encoded.row(row)))
                };
                row += 1;
            }

            if records.has_unread_values != was_listed {
                self.packing.unread.set(&key, records.has_unread_values);
            }
            self.rows.replace_row(&key, records.partition.0, records.encode())?;
        }
        Ok(origins)
    }

    /// Whether SQL can change `row`, whose record has this `identity` but not the key that SQL would write. In a topic of
    /// producers, that needs a `KEY FORMAT`, because its consumers may not understand the keys of SQL.
    fn accepts_spelling(&self, identity: &[u8], row: &RecordBatch) -> Result<bool, DataflowError> {
        let owns_topic =
            matches!(&*self.relation, Relation::Table { definition, .. } if definition.own_topic.is_some());
        Ok(owns_topic && self.primary_keys_of(row)?.is_some_and(|keys| keys.row(0).data() == identity))
    }

    /// Whether the table has a `KEY FORMAT`. SQL can then change a row whose key has any spelling, because the
    /// consumers of such a topic decode keys too.
    fn has_key_format(&self) -> bool {
        matches!(&*self.relation, Relation::Table { definition, .. } if definition.key_format.is_some())
    }

    /// `None` if the table has no primary key.
    pub(super) fn primary_keys_of(&self, rows: &RecordBatch) -> Result<Option<Rows>, DataflowError> {
        let Some((format, columns)) = self.primary_key.as_ref().zip(self.relation.key_columns()) else {
            return Ok(None);
        };
        Ok(Some(format.encode(&Vec::from_iter(columns.iter().map(|at| Arc::clone(rows.column(*at)))))?))
    }

    /// Counts a stray row, marks its primary key as contested, and gives a copy of its row to the key that has shared
    /// one under that primary key.
    fn note_stray(&mut self, primary_key: &[u8]) -> Result<(), DataflowError> {
        self.packing.counts.stray += 1;
        self.packing.shared.iter_mut().for_each(|shared| shared.contest(primary_key));
        if self.packing.counts.has_shared { self.stop_sharing(primary_key) } else { Ok(()) }
    }

    /// Tries to store `row` only in the result. Returns false if the result can have a second row under `key`, or if
    /// there is no result.
    fn try_to_share(&mut self, key: &Bytes, row: &[u8], was_shared: bool) -> Result<bool, DataflowError> {
        let Some(shared) = &mut self.packing.shared else { return Ok(false) };
        if self.packing.counts.stray > 0 && !shared.is_uncontested(key, was_shared)? {
            return Ok(false);
        }

        shared.insert(key.clone(), row);
        self.packing.counts.has_shared = true;
        Ok(true)
    }

    /// Copies the row of `key` from the result to the records that refer to it, if there are any.
    fn stop_sharing(&mut self, key: &[u8]) -> Result<(), DataflowError> {
        for encoded in self.rows.versions(key)?.into_iter().filter_map(|version| version.row) {
            let mut records = KeyRecords::decode(encoded)?;
            if records.row == RowPlace::Shared {
                self.packing.load_row(key, &mut records)?;
                self.rows.replace_row(key, records.partition.0, records.encode())?;
            }
        }
        Ok(())
    }
}
