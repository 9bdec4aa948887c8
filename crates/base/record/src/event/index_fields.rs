//! Extracts from a record what apply needs to append it as an event: its stream, the hash of its id, its type and tags,
//! and the version that a Kafka producer expects.
//!
//! These are called its *facts*. The index of the streams is built from them. The value of the record is read only for
//! a metadata event, which changes how long its stream keeps events.
//!
//! *Apply* is the step in which each member executes the committed entries of the log, one after the other.

use bytes::Bytes;
use daybook_types::StreamVersion;
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64;

use crate::event::{METADATA_PREFIX, StreamSettings, header};
use crate::{BatchError, Record, Records, records_for_apply};

/// A record as the index sees it. Names, types and tags are slices of the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// Name of the stream; `None` for an event without a stream.
    pub stream: Option<Bytes>,
    /// [`event_hash`] of the event's id; 0 without one.
    pub id: u64,
    pub event_type: Option<Bytes>,
    pub tags: Vec<Bytes>,
    /// The stream state that a Kafka client expects.
    pub expected: Option<Expectation>,
    /// New retention settings for the stream that this metadata event describes; `None` if they cannot be parsed.
    pub settings: Option<StreamSettings>,
    /// The record's value is null.
    pub is_null: bool,
}

/// The header [`header::EXPECTED_VERSION`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expectation {
    Any,
    NoStream,
    Exact(StreamVersion),
}

#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum FactsFault {
    #[error("the header daybook-expected-version must be a version, -1 (no stream), or any")]
    Expectation,
    #[error("the header daybook-expected-version needs a key: the stream's name")]
    ExpectationWithoutStream,
}

/// Why the facts of a batch cannot be extracted.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum BatchFactsFault {
    #[error(transparent)]
    Batch(#[from] BatchError),
    #[error("record {record}: {fault}")]
    Record {
        /// Index of the record in the batch.
        record: i32,
        #[source]
        fault: FactsFault,
    },
}

/// Maximum number of records to preallocate for.
const PREALLOCATED_RECORDS_MAX: usize = 1024;

/// The hash that represents an event id in the index. Never 0.
pub fn event_hash(id: &[u8]) -> u64 {
    xxh3_64(id).max(1)
}

impl Facts {
    pub fn of(record: &Record) -> Result<Self, FactsFault> {
        Self::of_parts(record, Bytes::clone)
    }

    /// The facts of a batch's records, each with its distance from the first offset. Only for apply: the
    /// expansion is not limited.
    pub fn of_batch(batch: &Bytes) -> Result<Vec<(i64, Self)>, BatchFactsFault> {
        Self::of_records(records_for_apply(batch)?)
    }

    /// Like [`Self::of_batch`], for a batch that is already decompressed.
    pub fn of_records(mut records: Records) -> Result<Vec<(i64, Self)>, BatchFactsFault> {
        let base = records.header().base_offset;
        let body = records.body().clone();
        // The count is untrusted input.
        let count = usize::try_from(records.header().record_count).unwrap_or_default();
        let mut facts = Vec::with_capacity(count.min(PREALLOCATED_RECORDS_MAX));
        while let Some(record) = records.next_borrowed() {
            let record = record?;
            let found = Self::of_parts(&record, |part| body.slice_ref(part));
            let found = found.map_err(|fault| BatchFactsFault::Record { record: facts.len() as i32, fault })?;
            facts.push((record.offset.0 - base.0, found));
        }
        Ok(facts)
    }

    /// `keep` converts a part of the record into the owned bytes that the facts store.
    fn of_parts<P: AsRef<[u8]>>(record: &Record<P>, keep: impl Fn(&P) -> Bytes) -> Result<Self, FactsFault> {
        let mut facts = Self {
            stream: record.key.as_ref().map(&keep),
            id: 0,
            event_type: None,
            tags: Vec::new(),
            expected: None,
            settings: None,
            is_null: record.value.is_none(),
        };
        for (name, value) in &record.headers {
            let (Some(value), name) = (value, name.as_ref()) else { continue };
            if name == header::ID.as_bytes() {
                facts.id = event_hash(value.as_ref());
            } else if name == header::TYPE.as_bytes() {
                facts.event_type = Some(keep(value));
            } else if name == header::TAG.as_bytes() {
                facts.tags.push(keep(value));
            } else if name == header::EXPECTED_VERSION.as_bytes() {
                facts.expected = Some(expectation(value.as_ref())?);
            }
        }
        if facts.expected.is_some() && facts.stream.is_none() {
            return Err(FactsFault::ExpectationWithoutStream);
        }
        if facts.described().is_some() && facts.event_type.as_deref() == Some(header::METADATA_TYPE.as_bytes()) {
            let value = record.value.as_ref().map(AsRef::as_ref);
            facts.settings = StreamSettings::parse(value.unwrap_or_default()).ok();
        }
        Ok(facts)
    }

    /// The stream that this event describes, if the event is in a metadata stream.
    pub fn described(&self) -> Option<&[u8]> {
        self.stream.as_deref()?.strip_prefix(METADATA_PREFIX.as_bytes()).filter(|name| !name.is_empty())
    }

    /// Whether the record permanently deletes its stream.
    pub fn is_tombstone(&self) -> bool {
        self.is_null && self.event_type.as_deref() == Some(header::TOMBSTONE_TYPE.as_bytes())
    }
}

fn expectation(value: &[u8]) -> Result<Expectation, FactsFault> {
    match std::str::from_utf8(value).map(str::trim) {
        Ok("any") => Ok(Expectation::Any),
        Ok("-1") => Ok(Expectation::NoStream),
        Ok(number) => number
            .parse()
            .map(|version| Expectation::Exact(StreamVersion(version)))
            .map_err(|_| FactsFault::Expectation),
        Err(_) => Err(FactsFault::Expectation),
    }
}
