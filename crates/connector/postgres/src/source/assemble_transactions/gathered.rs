//! A buffer for the records and events that the PostgreSQL source has built from the change stream, and has not passed
//! to the writer yet.
//!
//! The source has one buffer for the open transaction, and one for complete transactions. Each counts its bytes, so
//! that the source knows when it has enough for one entry of the log.
//!
//! A *record* is a change of a row, for the table's topic. An *event* comes from an *outbox*, through which the
//! application publishes to the event store.

use bytes::Bytes;
use daybook_database::{OutboxEvent, Record};
use daybook_record::RecordHeader;

use super::generated_values::UnfinishedRecord;

#[derive(Debug, Default)]
pub(super) struct Gathered {
    pub records: Vec<Record>,
    /// Those of `records` that still lack the values of their generated columns.
    pub unfinished: Vec<UnfinishedRecord>,
    pub events: Vec<OutboxEvent>,
    pub bytes: usize,
    /// The header for further records, if the application has named the user of the open transaction.
    pub user: Option<RecordHeader>,
}

impl Gathered {
    pub fn push(&mut self, mut record: Record) {
        if record.value.is_some() {
            record.cause.clone_from(&self.user);
        }
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        self.bytes += length(&record.key) + length(&record.value);
        self.records.push(record);
    }

    pub fn push_event(&mut self, event: OutboxEvent) {
        self.bytes += event.data.len() + event.metadata.len();
        self.events.push(event);
    }

    pub fn append(&mut self, mut other: Self) {
        if self.bytes == 0 && self.records.is_empty() && self.events.is_empty() {
            *self = other;
            return;
        }
        other.unfinished.iter_mut().for_each(|record| record.index += self.records.len());
        self.unfinished.extend(other.unfinished);
        self.bytes += other.bytes;
        self.records.extend(other.records);
        self.events.extend(other.events);
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.events.is_empty()
    }
}
