//! [`Decoder`], through which queries, views and sinks turn records into rows, and the types of its result.
//!
//! A batch of records gives a [`Decoded`]. It has the rows in Arrow's format, and a [`Rejected`] for each record that
//! does not match the definition. For a table with a key, it also has a [`Change`] for each record, which says which
//! key gets which row or is deleted. The decoder does not know the earlier rows of a key; `last_records` applies the
//! changes.
//!
//! The work is done in `table.rs` for tables, and in `events.rs` for the events of event topics.
//!
//! # Terms
//!
//! - A *captured* table is one that a source copies from PostgreSQL or MySQL. Its columns have ids that survive a
//!   rename, and its records are change events in Debezium's format.
//! - The *identity* of a record decides which row it changes. It is usually the encoded primary key, so the record keys
//!   `7` and `{"id":7}` have the same one.
//! - A *placeholder* stands in a row for a value that does not fit its column, or that an update has omitted.
//! - A record is *late* if its time is before the watermark of its table. The table omits it.
//! - A *chunk* is here the records of one partition that one read of the log has returned.

use std::collections::BTreeMap;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_dataflow::Placeholders;
use daybook_handle::ShardClient;
use daybook_record::{DecodedRecords, InvalidRecords, Record};
use daybook_text::SqlError;
use daybook_types::codec::DecodeError;
use daybook_types::{ColumnId, Lsn, Offset, PartitionId, TimestampMs};

use crate::definition::TableDefinition;
use crate::error::RelationError;
use crate::events::{EventsDecoder, HiddenEvents};
use crate::table::TableDecoder;
use crate::uncommitted::UNCOMMITTED_OFFSET;
use crate::watermark::Lateness;

const FORMAT_VERSION: u8 = 1;
/// Maximum bytes retained from the value of a rejected record.
const REJECTED_BYTES_MAX: usize = 1024;
/// Limits a rejection reason, which may quote input.
const REASON_BYTES_MAX: usize = 512;

/// Decodes records into rows. It must get the records of each partition in the order in which they become visible.
///
/// A decoder of events has state: it looks up each event in an index, and remembers where the next lookup begins. A
/// caller that wants to resume later stores that with [`Self::encode`]. A decoder of a table stores nothing.
#[derive(Debug)]
pub struct Decoder(Kind);

#[derive(Debug)]
enum Kind {
    Table(Box<TableDecoder>),
    Events(Box<EventsDecoder>),
}

/// The result of decoding records.
#[derive(Clone, Debug)]
pub struct Decoded {
    /// Rows with all columns of the relation.
    pub rows: RecordBatch,
    /// The offset of each row's record.
    pub offsets: Vec<Offset>,
    /// The key changes of a keyed relation, in record order. `None` for an append-only relation.
    pub changes: Option<Vec<Change>>,
    pub rejected: Vec<Rejected>,
}

/// A change to one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The identity of the changed row. Can be a slice of a whole batch of records.
    pub key: Bytes,
    /// The index of the new row in `Decoded::rows`, or `None` for a deletion.
    pub row: Option<usize>,
    /// Orders the changes within a partition. One that arrives later with a lower offset must be ignored.
    pub offset: Offset,
    /// Orders the last changes of a key in different partitions. Only [`Decoder::decode_chunk`] sets it.
    pub lsn: Lsn,
    /// The record's timestamp.
    pub time: TimestampMs,
    /// Columns omitted from the change, which keep their values from the key's previous row.
    pub kept: Vec<usize>,
    /// If set, `key` is a prefix and all keys of the partition with that prefix are deleted.
    pub clears: bool,
    /// If set, the table has no key, and `key` identifies all equal rows. The change adds or removes one of them.
    pub is_copy: bool,
}

/// A record that does not match the table definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected {
    pub partition: PartitionId,
    pub offset: Offset,
    /// The number of records from `offset` on. More than one only for a batch that cannot be decoded.
    pub records: u64,
    /// The record's timestamp.
    pub time: TimestampMs,
    pub reason: String,
    /// Whether the record still gives a row.
    pub has_row: bool,
    /// The columns in which that row has a placeholder, because their values do not fit or cannot be read. A column of the
    /// primary key is then also in [`Change::kept`].
    pub unfit_columns: Vec<usize>,
    /// The first bytes of its value.
    pub value: Option<Bytes>,
}

impl Decoder {
    pub(crate) fn table(definition: &TableDefinition, shard: &ShardClient) -> Result<Self, SqlError> {
        Ok(Self(Kind::Table(Box::new(TableDecoder::new(definition, shard)?))))
    }

    /// For a decoder that [`Self::table`] has made.
    pub(crate) fn of_table(&mut self) -> &mut TableDecoder {
        let Kind::Table(table) = &mut self.0 else { unreachable!("the decoder belongs to a table") };
        table
    }

    /// Makes a decoder of a table reject late records. `lateness` finds the watermark that applies to each.
    pub(crate) fn with_lateness(mut self, lateness: Option<Lateness>) -> Self {
        if let Kind::Table(table) = &mut self.0 {
            table.lateness = lateness;
        }
        self
    }

    pub(crate) fn events(shard: ShardClient) -> Self {
        Self(Kind::Events(Box::new(EventsDecoder::new(shard))))
    }

    /// Makes a decoder of events omit those in `hidden`. These are the events of deleted or truncated streams whose
    /// records are still in the topic.
    #[must_use]
    pub fn omitting(mut self, hidden: Option<HiddenEvents>) -> Self {
        if let Kind::Events(events) = &mut self.0 {
            events.hidden = hidden;
        }
        self
    }

    /// For a captured table, uses the bytes of a record's key as its identity, instead of the encoded primary key.
    /// Those bytes stay the same when the columns of the key get other types. This is for a view that keeps its own
    /// copy of the table.
    #[must_use]
    pub fn with_key_bytes(mut self) -> Self {
        if let Kind::Table(table) = &mut self.0 {
            table.key_decoder.take_if(|keys| keys.is_captured());
        }
        self
    }

    /// For a view that reads a column of a captured table which was dropped after the view was created. A later column
    /// that has taken its name is its *successor*, and the view continues with that. From a record that lacks the
    /// dropped column, the decoder reads the first of its `successors` that the record has.
    #[must_use]
    pub fn with_successors(mut self, successors: BTreeMap<ColumnId, Vec<ColumnId>>) -> Self {
        if let Kind::Table(table) = &mut self.0 {
            table.set_successors(successors);
        }
        self
    }

    /// The [`Change::key`] of new records with these keys.
    pub(crate) fn identities(&mut self, keys: &[Bytes], partition: PartitionId) -> Result<Vec<Bytes>, RelationError> {
        let Kind::Table(table) = &mut self.0 else { return Ok(keys.to_vec()) };
        let Some(decoder) = &mut table.key_decoder else { return Ok(keys.to_vec()) };
        Ok(decoder.identities_of_keys(keys, partition).map_err(|error| SqlError::internal(error.to_string()))?)
    }

    /// Like [`Self::decode`], but it also rejects late records, reports the batches that the read could not parse, and
    /// sets [`Change::lsn`].
    pub fn decode_chunk(&mut self, chunk: &DecodedRecords, partition: PartitionId) -> Result<Decoded, RelationError> {
        if let Kind::Table(table) = &mut self.0
            && let Some(lateness) = &mut table.lateness
        {
            lateness.begin_chunk(chunk, partition);
        }

        let mut decoded = self.decode(&chunk.records, partition)?;
        if let (Kind::Table(table), Some(changes)) = (&self.0, &mut decoded.changes) {
            let offsets = Vec::from_iter(changes.iter().map(|change| change.offset));
            let lsns = table.shard.lsns_of(partition, &offsets)?;
            for (change, lsn) in changes.iter_mut().zip(lsns) {
                // The records of an open SQL transaction follow all others.
                change.lsn = if change.offset < UNCOMMITTED_OFFSET { lsn } else { Lsn(u64::MAX) };
            }
        }
        decoded.rejected.extend(chunk.invalid.iter().map(|invalid| Rejected::of_invalid(invalid, partition)));
        Ok(decoded)
    }

    /// Decodes records of one partition, which must be in the order of their offsets.
    pub fn decode(&mut self, records: &[Record], partition: PartitionId) -> Result<Decoded, RelationError> {
        match &mut self.0 {
            Kind::Table(table) => table.decode(records, partition),
            Kind::Events(events) => events.decode(records, partition),
        }
    }

    /// Encodes the decoder's state for [`Self::restore`].
    pub fn encode(&self) -> Bytes {
        let remembered = match &self.0 {
            Kind::Table(_) => Remembered::new(),
            Kind::Events(events) => events.remembered(),
        };
        daybook_types::codec::encode(FORMAT_VERSION, |out| out.put(&remembered))
    }

    pub fn restore(&mut self, state: Bytes) -> Result<(), DecodeError> {
        let remembered: Remembered =
            daybook_types::codec::decode(state, FORMAT_VERSION, daybook_types::codec::Reader::get)?;
        if let Kind::Events(events) = &mut self.0 {
            events.remember(remembered);
        }
        Ok(())
    }
}

/// The position that a decoder of events has reached in each partition.
pub(crate) type Remembered = BTreeMap<PartitionId, i64>;

impl Decoded {
    /// Lists the cells of the rows that have a placeholder instead of a real value. That includes the omitted values of
    /// NOT NULL columns.
    pub fn placeholders(&self, primary_key: &[usize]) -> Placeholders {
        let mut columns = BTreeMap::<usize, Vec<usize>>::new();
        for rejected in self.rejected.iter().filter(|rejected| !rejected.unfit_columns.is_empty()) {
            columns.extend(
                self.offsets.binary_search(&rejected.offset).ok().map(|row| (row, rejected.unfit_columns.clone())),
            );
        }

        for Change { row, kept, .. } in self.changes.iter().flatten() {
            let required = kept.iter().filter(|column| !self.rows.schema_ref().field(**column).is_nullable());
            for (row, column) in required.filter_map(|column| row.zip(Some(*column))) {
                columns.entry(row).or_default().push(column);
            }
        }
        Placeholders { columns, primary_key: primary_key.to_vec() }
    }
}

impl Rejected {
    /// False for a record that is only reported, because it has none of the table's fields.
    pub fn is_invalid(&self) -> bool {
        !self.has_row || !self.unfit_columns.is_empty()
    }

    pub(crate) fn of_invalid(invalid: &InvalidRecords, partition: PartitionId) -> Self {
        Self {
            partition,
            offset: invalid.offsets.start,
            records: invalid.count(),
            time: invalid.timestamp,
            reason: invalid.reason.clone(),
            has_row: false,
            unfit_columns: Vec::new(),
            value: None,
        }
    }

    pub(crate) fn new(record: &Record, partition: PartitionId, mut reason: String) -> Self {
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        // Copy the bytes, so that a small slice does not keep the whole read buffer alive.
        let first = |value: &Bytes| Bytes::copy_from_slice(&value[..value.len().min(REJECTED_BYTES_MAX)]);
        Self {
            partition,
            offset: record.offset,
            records: 1,
            time: record.timestamp,
            reason,
            has_row: false,
            unfit_columns: Vec::new(),
            value: record.value.as_ref().map(first),
        }
    }
}

/// The index of the element of `items` that has `offset`. Their offsets must ascend, and usually have no gaps.
pub(crate) fn find_offset<T>(items: &[T], offset: Offset, offset_of: impl Fn(&T) -> Offset) -> Option<usize> {
    let without_gaps = usize::try_from(offset.0 - offset_of(items.first()?).0).ok()?;
    if items.get(without_gaps).is_some_and(|item| offset_of(item) == offset) {
        return Some(without_gaps);
    }
    items.binary_search_by_key(&offset, offset_of).ok()
}
