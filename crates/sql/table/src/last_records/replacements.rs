//! Computes the changes of rows after the last records of some keys were replaced, and stores the new records in their
//! packed form.
//!
//! `effects.rs` has collected a `Replacement` for each such key: its records before and after, and its old row. At this
//! point, the new records are stored whole. For all these keys together, `changed_rows` does the following:
//!
//! 1. It returns each old row with the weight -1. That row is the stored one, so no old record is decoded.
//! 2. It gets the new rows, and returns them with the weight +1. A record of the current batch is decoded already. But
//!    if it omits a large value, an earlier record supplies that value, and must be unpacked and decoded first.
//! 3. It updates the lists of invalid records, and of *misplaced* ones, whose key is not the one that SQL would write.
//! 4. It *packs* the new records: each value that the new row has too is replaced by a reference to its column.
//! 5. It decides where the row is stored. Usually the row is *shared*: it is only in the *result*, which has the rows
//!    that queries read, under their primary keys. Otherwise the records get their own copy of the row.
//!
//! A row cannot be shared if its key would not find it in the result. For example, a producer writes the row `id = 1`
//! under the record key `2`. Such a row is called *stray*. It gets a copy, and so does the row of the record key `1`,
//! because the result now has two rows with that primary key.
//!
//! Invariant: between two calls, only the records that determine the row of their key refer to a shared row. The
//! records of the same key in other partitions have a copy.
//!
//! A key has *unread values* if its records can have a field that no column reads, or a value that does not fit.
//! `packing.unread` lists these keys, because a migration must decode their records again.
//!
//! This file extends `LastRecords` (`last_records.rs`), which keeps the last record of each key of a table, and
//! computes how new records change the rows. Its field `rows` has these records (`KeyRecords`) for each key and
//! partition. `omitted.rejected` and `omitted.misplaced` are the two lists of step 3; SQL refuses to write a table that
//! has a misplaced record. `packing.present` has the current columns and their row format, and `packing.shared` finds
//! shared rows. A primary key is *contested* there once a stray row has it. `note_former_keys` remembers the record
//! keys of the rows that leave the table, so that a later erasure can find these rows in its history.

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
        // `leaving` has the records of each of `old_rows`, and `come` will have the origin of each new row. Both are
        // needed to find duplicate primary keys.
        let mut old_rows = Vec::new();
        let mut leaving = Vec::new();
        let mut come = Vec::new();
        let mut new = Vec::with_capacity(replacements.len());
        for replacement in replacements {
            self.retire(&replacement)?;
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
            self.mark_invalid(&new, &decoded)?;
            come = self.store(new, &decoded, batch)?;
            parts.push(ZBatch { weights: vec![1; decoded.rows.num_rows()], rows: decoded.rows });
        } else if let Some(old) = parts.first() {
            self.note_former_keys((&leaving, &old.rows), None)?;
        }

        let changes = ZBatch::concat(self.relation.schema(), parts).map_err(DataflowError::from)?;
        let gone = Vec::from_iter(leaving.iter().map(|leaving| RowOrigin::of(&leaving.records)));
        self.mark_duplicates(&changes.rows, &gone, &come)?;
        self.omitted.find_first().map_err(DataflowError::State)?;
        Ok(changes)
    }

    /// Decodes stored rows.
    pub(super) fn batch_of(&self, rows: &[Bytes]) -> Result<RecordBatch, DataflowError> {
        Ok(RecordBatch::try_new(Arc::clone(self.relation.schema()), self.packing.present.decode(rows)?)?)
    }

    /// Removes the replaced records from the lists of rejected and misplaced records, and from the count of stray rows.
    fn retire(&mut self, Replacement { key, before, after, .. }: &Replacement) -> Result<(), RelationError> {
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
    fn mark_invalid(&mut self, new: &[NewRecords], decoded: &KeyRows) -> Result<(), RelationError> {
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
                // With a `KEY FORMAT`, `mark_invalid` accepts every spelling of a key. A record is then misplaced only
                // if its key stands for another row.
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
