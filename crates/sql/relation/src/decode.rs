//! Records to rows.

use std::collections::BTreeMap;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use daybook_codec::DecodeError;
use daybook_record::Record;
use daybook_shards::ShardHandle;
use daybook_text::SqlError;
use daybook_types::{Offset, PartitionId, TimestampMs};

use crate::definition::TableDefinition;
use crate::events::EventsDecoder;
use crate::relation::RelationError;
use crate::table::TableDecoder;

const FORMAT_VERSION: u8 = 1;
/// What is kept of the value of a record that was rejected.
const REJECTED_BYTES_MAX: usize = 1024;
/// A reason may quote what it found.
const REASON_BYTES_MAX: usize = 512;

/// Makes rows from records, partition by partition in the order in which they become visible. What it remembers of them is its
/// state, which whoever goes on later must keep.
#[derive(Debug)]
pub struct Decoder(Kind);

#[derive(Debug)]
enum Kind {
    Table(Box<TableDecoder>),
    Events(Box<EventsDecoder>),
}

/// What records said.
#[derive(Clone, Debug)]
pub struct Decoded {
    /// Rows with all columns of the relation.
    pub rows: RecordBatch,
    /// Where each row's record stands.
    pub offsets: Vec<Offset>,
    /// For a keyed relation what became of its keys, in the order of the records; `None` for one to which each record adds a row.
    pub changes: Option<Vec<Change>>,
    pub rejected: Vec<Rejected>,
}

/// What becomes of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// Tells one key of the relation from all others. A key belongs to a partition, so this names the partition too.
    pub key: Bytes,
    /// Its row from now on, an index into `Decoded::rows`; `None`: it is deleted.
    pub row: Option<usize>,
    /// A change that is seen later and has a lower offset was superseded before it was seen, and is to be ignored.
    pub offset: Offset,
    /// Columns that the change didn't tell, because they stay what they were in the key's last row.
    pub kept: Vec<usize>,
    /// `key` is how the keys begin that are all deleted.
    pub clears: bool,
}

/// A record that doesn't fit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected {
    pub partition: PartitionId,
    pub offset: Offset,
    /// The record's timestamp.
    pub time: TimestampMs,
    pub reason: String,
    /// The first bytes of its value.
    pub value: Option<Bytes>,
}

impl Decoder {
    pub(crate) fn table(definition: &TableDefinition, schema: SchemaRef) -> Result<Self, SqlError> {
        Ok(Self(Kind::Table(Box::new(TableDecoder::new(definition, schema)?))))
    }

    pub(crate) fn events(shard: ShardHandle) -> Self {
        Self(Kind::Events(Box::new(EventsDecoder::new(shard))))
    }

    /// Records of one partition, in the order of their offsets.
    pub fn decode(&mut self, records: &[Record], partition: PartitionId) -> Result<Decoded, RelationError> {
        match &mut self.0 {
            Kind::Table(table) => table.decode(records, partition),
            Kind::Events(events) => events.decode(records, partition),
        }
    }

    /// What it remembers, for [`Self::restore`].
    pub fn encode(&self) -> Bytes {
        let remembered = match &self.0 {
            Kind::Table(table) => table.remembered(),
            Kind::Events(events) => events.remembered(),
        };
        daybook_codec::encode(FORMAT_VERSION, |out| {
            out.count(remembered.len());
            for (partition, value) in remembered {
                out.partition(partition);
                out.i64(value);
            }
        })
    }

    pub fn restore(&mut self, state: Bytes) -> Result<(), DecodeError> {
        let remembered: Remembered = daybook_codec::decode(state, FORMAT_VERSION, |from| {
            Ok(from.list(|from| Ok((from.partition()?, from.i64()?)))?.into_iter().collect())
        })?;
        match &mut self.0 {
            Kind::Table(table) => table.remember(remembered),
            Kind::Events(events) => events.remember(remembered),
        }
        Ok(())
    }
}

/// One number a partition: the latest event time seen, or the position reached.
pub(crate) type Remembered = BTreeMap<PartitionId, i64>;

impl Rejected {
    pub(crate) fn new(record: &Record, partition: PartitionId, mut reason: String) -> Self {
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        // Copied: the value is a slice of what was read, which must not be held for so little.
        let first = |value: &Bytes| Bytes::copy_from_slice(&value[..value.len().min(REJECTED_BYTES_MAX)]);
        Self {
            partition,
            offset: record.offset,
            time: record.timestamp,
            reason,
            value: record.value.as_ref().map(first),
        }
    }
}
