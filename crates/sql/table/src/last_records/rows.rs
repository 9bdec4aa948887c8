//! Computes the rows of some keys from their last records.
//!
//! Usually the row is simply the decoded last record. But a Debezium update omits a large value that has not changed.
//! So for each key and partition, `LastRecords` (which this file extends) keeps a `KeyRecords`: the last record first,
//! and then the earlier records that have the values which it omits.
//!
//! For example, offset 3 inserts `(7, 'draft', 'long text')`, and offset 9 updates it to `(7, 'final', omitted)`. The
//! row *inherits* its third column from offset 3, and is `(7, 'final', 'long text')`. The earlier record can also be in
//! another partition. If no stored record has the value, or if it was invalid there, the column is *unfit*: it has a
//! placeholder, and the [`Outcome`] of the key says why.
//!
//! `replacements.rs` calls `rows_of` for new records, and `migration.rs` for stored ones. Stored records are *packed*,
//! which means that they lack the values that their row has, so they must be unpacked first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use datafusion::arrow::array::{Array, RecordBatch};
use datafusion::arrow::compute::interleave;
use daybook_dataflow::DataflowError;
use daybook_record::Record;
use daybook_types::{ListedColumn, Offset, PartitionId, PartitionIndex};

use super::LastRecords;
use super::key_records::{KeyRecords, StoredRecord};
use crate::decode::{Decoded, Rejected, find_offset};
use crate::definition::{Column, ColumnOrigin};
use crate::error::RelationError;
use crate::table::omitted_columns;

/// The rows of some keys.
pub(super) struct KeyRows {
    pub rows: RecordBatch,
    /// One for each key.
    pub outcomes: Vec<Outcome>,
}

/// Whether the records of a key give a row, and whether that row is valid.
pub(super) struct Outcome {
    pub has_row: bool,
    /// Why the row is missing or unfit.
    pub reason: Option<String>,
    /// The columns that have placeholders.
    pub unfit_columns: Vec<usize>,
}

/// The index of a batch, and of a row in it.
type RowLocation = (usize, usize);

/// The results of decoding, by the partition and the offset of the record.
struct DecodedParts<'d> {
    parts: Vec<(PartitionIndex, &'d Decoded)>,
    rejected: HashMap<(PartitionIndex, Offset), &'d Rejected>,
}

impl LastRecords {
    /// Computes the row of each of `keys`, whose records must be unpacked. `known` has the records that are decoded
    /// already. The others are decoded here. They can be older than some columns, so this notes again which columns
    /// they omit.
    pub(super) fn rows_of(
        &mut self,
        keys: Vec<(&[u8], &mut KeyRecords)>,
        known: Option<(PartitionIndex, &Decoded)>,
    ) -> Result<KeyRows, RelationError> {
        let mut other_partitions = Vec::with_capacity(keys.len());
        for (key, records) in &keys {
            // Without `known`, the columns can have changed, so the stored list of omitted columns is not reliable.
            let can_inherit = known.is_none() || !records.records[0].omitted.is_empty();
            other_partitions.push(if can_inherit { self.in_other_partitions(key)? } else { Vec::new() });
        }
        let mut keys = Vec::from_iter(keys.into_iter().map(|(_, records)| records));

        let known_parts = DecodedParts::new(Vec::from_iter(known));
        let mut unknown = BTreeMap::<PartitionIndex, BTreeMap<Offset, Record>>::new();
        for key in keys.iter().map(|key| &**key).chain(other_partitions.iter().flatten()) {
            for StoredRecord { record, .. } in &key.records {
                if known_parts.row(key.partition, record).is_none() {
                    unknown.entry(key.partition).or_default().insert(record.offset, record.clone());
                }
            }
        }

        let table_columns = &self.packing.present.columns;
        let mut decoded = Vec::new();
        for (index, records) in unknown {
            let records = Vec::from_iter(records.into_values());
            let part = self.stored_decoder.decode(&records, PartitionId { topic: self.topic, index })?;
            let all = keys.iter_mut().map(|key| &mut **key).chain(other_partitions.iter_mut().flatten());
            for key in all.filter(|key| key.partition == index) {
                key.records.iter_mut().for_each(|stored| note_omitted(stored, &part, table_columns));
            }
            decoded.push((index, part));
        }
        let parts =
            DecodedParts::new(known.into_iter().chain(decoded.iter().map(|(index, part)| (*index, part))).collect());

        let schema = self.relation.schema();
        // `locations` has the decoded last record of each result row. For each column, `inherited` lists the result
        // rows that take this column from another decoded record.
        let mut inherited = vec![Vec::new(); schema.fields().len()];
        let primary_key = self.relation.key_columns().unwrap_or_default();
        let mut locations = Vec::new();
        let mut outcomes = Vec::new();
        for (records, other_partitions) in keys.into_iter().zip(&other_partitions) {
            if let Some(reason) = self.without_rows.get(&records.position()) {
                outcomes.push(Outcome { has_row: false, reason: Some(reason.clone()), unfit_columns: Vec::new() });
                continue;
            }

            let mut inherited_columns = Vec::new();
            let (reason, unfit_columns) =
                parts.inherit(records, other_partitions, table_columns, &mut inherited_columns);
            // A row cannot be stored without its primary key, so it is left out if a column of that key is unfit.
            let has_key = !unfit_columns.iter().any(|column| primary_key.contains(column));
            let location = parts.row(records.partition, records.last()).filter(|_| has_key);
            if let Some(location) = location {
                inherited_columns
                    .into_iter()
                    .for_each(|(column, from)| inherited[column].push((locations.len(), from)));
                locations.push(location);
            }
            outcomes.push(Outcome { has_row: location.is_some(), reason, unfit_columns });
        }
        if locations.is_empty() {
            return Ok(KeyRows { rows: RecordBatch::new_empty(Arc::clone(schema)), outcomes });
        }

        // Usually each record of one decoded batch gives a row.
        let whole = parts.parts.first().map(|(_, part)| &part.rows);
        let whole = whole.filter(|rows| locations.iter().copied().eq((0..rows.num_rows()).map(|row| (0, row))));
        let column = |(at, inherited): (usize, Vec<(usize, RowLocation)>)| {
            if let Some(rows) = whole.filter(|_| inherited.is_empty()) {
                return Ok(Arc::clone(rows.column(at)));
            }
            let mut locations = locations.clone();
            inherited.into_iter().for_each(|(row, from)| locations[row] = from);
            let arrays = parts.parts.iter().map(|(_, part)| part.rows.column(at).as_ref());
            interleave(&arrays.collect::<Vec<&dyn Array>>(), &locations)
        };
        let columns = inherited.into_iter().enumerate().map(column).collect::<Result<_, _>>();
        let rows = columns.and_then(|columns| RecordBatch::try_new(Arc::clone(schema), columns));
        Ok(KeyRows { rows: rows.map_err(DataflowError::from)?, outcomes })
    }

    /// The unpacked records that `key` has in the partitions that do not determine its row, since its last deletion.
    /// `versions` has one entry for each partition, and the last one determines the row. When a topic gets more
    /// partitions, a key moves, and its next update can omit a value that only these records have.
    fn in_other_partitions(&self, key: &[u8]) -> Result<Vec<KeyRecords>, RelationError> {
        let earlier = self.rows.versions(key)?.into_iter().rev().skip(1).map_while(|version| version.row);
        let mut earlier = earlier.map(KeyRecords::decode).collect::<Result<Vec<_>, _>>()?;
        self.packing.unpack(earlier.iter_mut().map(|records| (key, records)))?;
        Ok(earlier)
    }
}

impl<'d> DecodedParts<'d> {
    fn new(parts: Vec<(PartitionIndex, &'d Decoded)>) -> Self {
        let rejected = parts.iter().flat_map(|(_, part)| &part.rejected);
        Self { rejected: rejected.map(|each| ((each.partition.index, each.offset), each)).collect(), parts }
    }

    fn row(&self, partition: PartitionIndex, record: &Record) -> Option<RowLocation> {
        let mut parts = self.parts.iter().enumerate().filter(|(_, (index, _))| *index == partition);
        parts.find_map(|(at, (_, part))| Some((at, find_offset(&part.offsets, record.offset, |offset| *offset)?)))
    }

    /// Adds to `taken` each column that the last record omits, with the row that has its value. Returns why the row is
    /// missing or unfit, and its unfit columns. A value that was invalid stays so for as long as later records omit it.
    fn inherit(
        &self,
        key: &KeyRecords,
        other_partitions: &[KeyRecords],
        columns: &[Column],
        inherited_columns: &mut Vec<(usize, RowLocation)>,
    ) -> (Option<String>, Vec<usize>) {
        let rejection = |record: &Record| self.rejected.get(&(key.partition, record.offset)).copied();
        let StoredRecord { record: last, omitted, .. } = &key.records[0];
        let mut reason = rejection(last).map(|rejected| rejected.reason.clone());
        let mut unfit = rejection(last).map(|rejected| rejected.unfit_columns.clone()).unwrap_or_default();
        unfit.retain(|column| !omitted.contains(&columns[*column].id));

        let mut needed =
            Vec::from_iter(omitted.iter().filter_map(|id| columns.iter().position(|column| column.id == *id)));
        let mut earlier_records = Vec::from_iter(key.records[1..].iter().map(|stored| (key.partition, stored)));
        for other in other_partitions {
            earlier_records.extend(other.records.iter().map(|stored| (other.partition, stored)));
        }
        earlier_records.sort_by_key(|(_, stored)| Reverse(stored.lsn));

        for (partition, StoredRecord { record: earlier, omitted, .. }) in earlier_records {
            for column in needed.extract_if(.., |column| !omitted.contains(&columns[*column].id)) {
                let has_lost = |rejected: &&Rejected| !rejected.has_row || rejected.unfit_columns.contains(&column);
                if let Some(rejected) = self.rejected.get(&(partition, earlier.offset)).copied().filter(has_lost) {
                    reason.get_or_insert_with(|| rejected.reason.clone());
                    unfit.push(column);
                }
                inherited_columns.extend(self.row(partition, earlier).map(|from| (column, from)));
            }
        }

        for column in needed {
            if let Some(cause) = columns.get(column).and_then(|column| unavailable(last, column)) {
                reason.get_or_insert(cause);
                unfit.push(column);
            }
        }
        (reason, unfit)
    }
}

/// Sets the columns that a record omits, if `decoded` has that record. The decoder lists them in `change.kept`, because
/// they keep their earlier values.
fn note_omitted(stored: &mut StoredRecord, decoded: &Decoded, columns: &[Column]) {
    let offset = stored.record.offset;
    let changes = decoded.changes.as_deref().unwrap_or_default();
    let end = changes.partition_point(|change| change.offset <= offset);
    if let Some(change) = changes[..end].last().filter(|change| change.offset == offset) {
        stored.omitted = change.kept.iter().map(|column| columns[*column].id).collect();
    }
}

/// Why a column is unfit if no stored record has its value. `None` if the record can simply be older than the column.
/// The record of a *captured* table, which one of our sources writes, lists the ids of the columns that it omits. A
/// table that reads fields by name cannot match these ids, so it reports the column if the list has any.
fn unavailable(record: &Record, Column { name, origin, nullable, missing_value, .. }: &Column) -> Option<String> {
    let has_value = omitted_columns(record).iter().any(|omitted| match (omitted, origin) {
        (ListedColumn::Id(omitted), ColumnOrigin::Captured(id)) => omitted == id,
        (ListedColumn::Name(omitted), ColumnOrigin::Captured(_)) => omitted == name,
        _ => true,
    });
    (has_value || !nullable && missing_value.is_none())
        .then(|| format!("column \"{name}\": an update has omitted its large value, and no earlier record has it"))
}
