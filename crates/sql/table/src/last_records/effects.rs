//! Collects the keys whose last records are replaced while changes are applied, and decides which earlier records must
//! stay.
//!
//! `LastRows` (in `sql/dataflow`) decides whether a change is the newest one of its key. It treats what is stored for a
//! key as opaque bytes, and calls [`Effects`] to build these bytes and to report each replacement. The result is one
//! [`Replacement`] for each changed key, from which `replacements.rs` computes the changes of rows.
//!
//! Usually a new record replaces all that was stored for its key. But a Debezium update omits a large value that has
//! not changed:
//!
//! ```text
//! offset 3   insert   id = 7, title = 'a', body = '(long text)'
//! offset 8   update   id = 7, title = 'b', body omitted           stored: offsets 8 and 3
//! offset 9   update   id = 7, title = 'c', body omitted           stored: offsets 9 and 3
//! ```
//!
//! So an earlier record stays for as long as it has the last value of some field. That also applies to a field that no
//! column reads, because such a column can be added later.
//!
//! `KeyRecords` is the decoded form of those opaque bytes: the last record of a key in one partition, followed by the
//! earlier ones that stay. Each record lists in `omitted` the ids of the table's columns whose values it lacks. A
//! `KeyedChange` lists the same columns by index in `kept`, because they keep their earlier values.

use std::collections::HashSet;

use bytes::Bytes;
use daybook_dataflow::{DataflowError, KeyReader, KeyedChange, LastRows, RowChanges};
use daybook_record::Record;
use daybook_types::{ColumnId, PartitionId, PartitionIndex, TopicId};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;

use super::key_records::{KeyRecords, StoredRecord};
use super::packing::Packing;
use crate::table::TableDecoder;

/// Once a key has this many records, further ones stay only if they have the value of a declared column. Each record
/// that stays needs a field of its own, so only a producer that invents names can reach the limit.
const RECORDS_OF_KEY_MAX: usize = 256;

/// How one run of changes has replaced the records that determine the row of one key.
pub(super) struct Replacement {
    pub key: Bytes,
    /// The records that the key had before the first of the collected changes.
    pub before: Option<KeyRecords>,
    /// The row that those records had.
    pub old_row: Option<Bytes>,
    pub after: Option<KeyRecords>,
}

pub(super) struct Effects<'e> {
    /// The new records. The field `row` of a change is an index into this slice.
    records: &'e [Record],
    topic: TopicId,
    /// Finds the stored row of a key. A stored record is *packed*: it lacks the values that its row has.
    packing: &'e Packing,
    decoder: &'e mut TableDecoder,
    old_rows: KeyReader,
    /// What [`RowChanges::row`] has encoded last, so that it need not be decoded again.
    made: Option<KeyRecords>,
    replacements: Vec<Replacement>,
    /// The index of each key in `replacements`.
    indexes: HashMap<Bytes, usize>,
    /// The size of the replaced records and rows.
    pub bytes: usize,
    error: Option<DataflowError>,
}

/// The values that the later records of a key lack, whether or not a column reads them.
enum Lacking {
    Nothing,
    /// The record of a source lists the columns that it omits, by their ids in the topic.
    Columns(Vec<ColumnId>),
    AllFieldsExcept(HashSet<String>),
}

impl<'e> Effects<'e> {
    pub fn new(records: &'e [Record], topic: TopicId, packing: &'e Packing, decoder: &'e mut TableDecoder) -> Self {
        Self {
            records,
            topic,
            packing,
            decoder,
            old_rows: KeyReader::default(),
            made: None,
            replacements: Vec::with_capacity(records.len()),
            indexes: HashMap::with_capacity(records.len()),
            bytes: 0,
            error: None,
        }
    }

    pub fn key_count(&self) -> usize {
        self.replacements.len()
    }

    /// Computes the row of `key` again if its current record omits values. Call it after a change of `key` that was
    /// older than the record in another partition. Partitions are read one after another, so that change can have an
    /// omitted value.
    pub fn inherit_again(&mut self, key: &Bytes, rows: &LastRows) -> Result<(), DataflowError> {
        let Some(current) = rows.versions(key)?.pop().and_then(|version| version.row) else { return Ok(()) };
        let records = KeyRecords::decode(current.clone())?;
        if records.records[0].omitted.is_empty() {
            return Ok(());
        }
        self.replace(key.clone(), Some(current), Some(records))
    }

    /// Returns the replacements. Each key occurs once.
    pub fn finish(self) -> Result<Vec<Replacement>, DataflowError> {
        self.error.map_or(Ok(self.replacements), Err)
    }

    fn replace(
        &mut self,
        key: Bytes,
        before: Option<Box<[u8]>>,
        after: Option<KeyRecords>,
    ) -> Result<(), DataflowError> {
        let vacant = match self.indexes.entry(key.clone()) {
            Entry::Vacant(vacant) => vacant,
            Entry::Occupied(known) => {
                self.replacements[*known.get()].after = after;
                return Ok(());
            }
        };

        self.bytes += before.as_ref().map_or(0, |before| before.len());
        let before = before.map(KeyRecords::decode).transpose()?;
        let old_row = before.as_ref().map(|before| self.packing.next_row(&key, &before.row, &mut self.old_rows));
        let old_row = old_row.transpose()?.flatten();
        self.bytes += old_row.as_ref().map_or(0, Bytes::len);

        self.replacements.push(Replacement { key, before, old_row, after });
        vacant.insert(self.replacements.len() - 1);
        Ok(())
    }

    /// Appends to `new`, which has one record, those of `previous` that have a value which all later ones omit.
    fn keep_earlier(&mut self, new: &mut KeyRecords, previous: &[u8]) -> Result<(), DataflowError> {
        let partition = PartitionId { topic: self.topic, index: new.partition };
        let mut needed = new.records[0].omitted.clone();
        // `needed` has the omitted values that a column reads. `lacking` has all omitted values, and is computed only
        // if the previous records can have fields that no column reads.
        let has_unread_values = KeyRecords::is_marked_unread(previous);
        let mut lacking = if has_unread_values { self.lacking_in(new.last(), partition) } else { Lacking::Nothing };
        if needed.is_empty() && matches!(lacking, Lacking::Nothing) {
            return Ok(());
        }

        let previous = KeyRecords::decode(previous.into())?;
        let offset = new.last().offset;
        for earlier in previous.records.into_iter().filter(|earlier| earlier.record.offset < offset) {
            let has_column = take_given(&mut needed, &earlier.omitted);
            let has_field = self.supplies(&earlier, partition, &mut lacking)?;
            if has_column || has_field && new.records.len() < RECORDS_OF_KEY_MAX {
                new.records.push(earlier);
            }
        }

        // An earlier record that stays can be restored only with the row against which it was packed.
        if new.records.iter().any(|stored| stored.is_packed) {
            new.row = previous.row;
        }
        Ok(())
    }

    /// The values that `record` omits. If one of our sources has written it ("captured"), it lists them itself.
    fn lacking_in(&mut self, record: &Record, partition: PartitionId) -> Lacking {
        if self.decoder.is_captured() {
            return record
                .omitted()
                .map_or(Lacking::Nothing, |_| Lacking::Columns(self.decoder.omitted_ids(record, self.topic)));
        }
        match self.decoder.given_fields(record, partition) {
            Some((true, names)) => Lacking::AllFieldsExcept(names.into_iter().collect()),
            _ => Lacking::Nothing,
        }
    }

    /// Returns whether `earlier` has some of the `lacking` values, and removes these.
    fn supplies(
        &mut self,
        earlier: &StoredRecord,
        partition: PartitionId,
        lacking: &mut Lacking,
    ) -> Result<bool, DataflowError> {
        let given = match lacking {
            Lacking::Nothing => return Ok(false),
            Lacking::Columns(ids) => {
                return Ok(take_given(ids, &self.decoder.omitted_ids(&earlier.record, self.topic)));
            }
            Lacking::AllFieldsExcept(given) => given,
        };

        // Only the names matter, so the value is restored without its row.
        let mut record = earlier.record.clone();
        if earlier.is_packed {
            record.value = Some(self.packing.templates.unpack(record.value.as_deref().unwrap_or_default(), &[], 0)?);
        }

        let count = given.len();
        given.extend(self.decoder.given_fields(&record, partition).into_iter().flat_map(|(_, names)| names));
        Ok(given.len() > count)
    }
}

impl RowChanges for Effects<'_> {
    fn row(&mut self, change: &KeyedChange, index: usize, previous: Option<&[u8]>) -> Result<Box<[u8]>, DataflowError> {
        let omitted = change.kept.iter().map(|column| self.packing.present.columns[*column].id).collect();
        let mut records =
            KeyRecords::new(PartitionIndex(change.partition), self.records[index].clone(), change.lsn, omitted);
        if let Some(previous) = previous {
            self.keep_earlier(&mut records, previous)?;
        }
        Ok(self.made.insert(records).encode())
    }

    fn replaced(&mut self, change: &KeyedChange, key: &[u8], before: Option<Box<[u8]>>, after: Option<&[u8]>) {
        let key = if change.key == key { change.key.clone() } else { Bytes::copy_from_slice(key) };
        // If the change has made another partition determine the row, `after` is not what it has made itself.
        let made = self
            .made
            .take()
            .filter(|made| change.row.is_some() && after.is_some_and(|after| made.has_partition_of(after)));
        let after = made.map(Ok).or_else(|| after.map(|after| KeyRecords::decode(after.into()))).transpose();
        if let Err(error) = after.and_then(|after| self.replace(key, before, after)) {
            self.error.get_or_insert(error);
        }
    }
}

/// Removes from `needed` the columns that a record does not omit. Returns whether there were any.
fn take_given(needed: &mut Vec<ColumnId>, omitted: &[ColumnId]) -> bool {
    let count = needed.len();
    needed.retain(|column| omitted.contains(column));
    needed.len() < count
}
