//! Appends to a changelog topic during one term, in batches that a consumer with default settings can read.
//!
//! The last record of a state has a header with the sum of the topic's end offsets. If that is still their sum, nothing
//! was written later, and so the topic has exactly that state.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;

use bytes::Bytes;
use datafusion::arrow::datatypes::Fields;
use daybook_command::{AppendBatch, AppendRefusal, CreateTopic, ProposeError, TopicRefusal};
use daybook_record::{BatchBuilder, Compression, Record, RecordHeader, batches, decode, partition_of_key};
use daybook_relation::{RecordEncoder, refuse_validating_topic};
use daybook_shards::{QueryError, ShardClient};
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, Term, TimestampMs, TopicId, TopicName};
use futures::executor::block_on;

use super::Changelog;
use super::rows::LastRow;
use crate::runner::RunError;

/// On every record: an LSN at which it is valid.
pub(super) const LSN_HEADER: &[u8] = b"daybook-lsn";
/// The number of rows with the key, if there are several.
pub(super) const COUNT_HEADER: &[u8] = b"daybook-count";
/// On the last record of a state.
pub(super) const VIEW_HEADER: &[u8] = b"daybook-view";
const HEADER_VERSION: u8 = 2;

/// Below the default of `max.partition.fetch.bytes`. A larger record gets a batch of its own.
const BATCH_BYTES_MAX: usize = 1_000_000;
/// Changes up to this size are written in one entry, and so atomically.
const ENTRY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// More than the lengths and the headers of a record.
const RECORD_OVERHEAD_BYTES: usize = 160;

pub(super) struct Writer {
    pub term: Term,
    pub topic: TopicId,
    /// What the topic contains, or will contain after [`Self::finish`].
    pub state: TopicState,
    /// If set, nothing more is written. The next writer finds out what the topic contains.
    pub has_ended: bool,
    /// Fenced to `term`.
    shard: ShardClient,
    encoder: RecordEncoder,
    name: String,
    partitions: i32,
    /// The sum of the end offsets.
    records: i64,
    time: TimestampMs,
    pending: Vec<(PartitionIndex, LastRow)>,
    pending_bytes: usize,
}

/// The result of a view at an LSN.
#[derive(Clone, Copy)]
pub(super) struct TopicState {
    /// `None` if the contents are unknown. No record is then from after `lsn`.
    pub view: Option<u64>,
    pub lsn: Lsn,
}

impl Writer {
    /// Creates the topic if needed, and finds its state. `None` if the term has ended.
    pub fn start(
        shard: &ShardClient,
        term: Term,
        changelog: &Changelog,
        columns: &Fields,
    ) -> Result<Option<Self>, RunError> {
        let (shard, name) = (shard.fenced(term), changelog.topic.as_str());
        let Some((topic, lsn)) = make_topic(&shard, name, changelog.partitions)? else { return Ok(None) };
        let partitions = shard.catalog().topic_by_id(topic).ok_or_else(|| deleted(name))?.partitions;
        let encoder = match block_on(RecordEncoder::of_rows(&shard, name, changelog.format, columns)) {
            Err(_) if shard.leads().is_none_or(|leadership| leadership.term != term) => return Ok(None),
            encoder => encoder.map_err(not_proposed)?,
        };

        let cut = shard.cut_of(&[topic]);
        let records = cut.partitions().map(|(_, cut)| cut.end.0).sum();
        let mut state = TopicState { view: None, lsn };
        for (partition, cut) in cut.partitions().filter(|(_, cut)| cut.end > Offset(0)) {
            let last = last_record(&shard, partition, cut.end).map_err(unreadable)?;
            // A record that was mirrored from another cluster can name any LSN.
            state = last.and_then(|last| state_of(&last, records)).filter(|found| found.lsn < lsn).unwrap_or(state);
        }

        let (name, time, pending) = (name.to_owned(), TimestampMs::NONE, Vec::new());
        Ok(Some(Self {
            term,
            topic,
            state,
            has_ended: false,
            shard,
            encoder,
            name,
            partitions,
            records,
            time,
            pending,
            pending_bytes: 0,
        }))
    }

    /// Begins the records that lead to `state`. Returns the previous state.
    pub fn begin(&mut self, state: TopicState, time: TimestampMs) -> TopicState {
        self.time = time;
        std::mem::replace(&mut self.state, state)
    }

    pub fn encode(&self, json: String) -> Result<Vec<u8>, RunError> {
        Ok(match self.encoder.value(json.as_bytes()).map_err(not_proposed)? {
            Cow::Owned(encoded) => encoded,
            Cow::Borrowed(_) => json.into_bytes(),
        })
    }

    pub fn partition_of(&self, key: &[u8]) -> PartitionIndex {
        partition_of_key(key, self.partitions)
    }

    pub fn push(&mut self, row: LastRow) -> Result<(), RunError> {
        self.push_to(self.partition_of(&row.key), row)
    }

    pub fn push_to(&mut self, partition: PartitionIndex, row: LastRow) -> Result<(), RunError> {
        if self.pending_bytes + bytes_of(&row) > ENTRY_BYTES_MAX {
            self.flush(false)?;
        }

        self.pending_bytes += bytes_of(&row);
        self.pending.push((partition, row));
        Ok(())
    }

    /// Writes the remaining records of the state.
    pub fn finish(&mut self) -> Result<(), RunError> {
        self.flush(true)
    }

    fn flush(&mut self, completes_state: bool) -> Result<(), RunError> {
        let rows = std::mem::take(&mut self.pending);
        (self.pending_bytes, self.records) = (0, self.records + rows.len() as i64);
        if rows.is_empty() || self.has_ended {
            return Ok(());
        }

        let answers = match block_on(self.shard.propose_all(self.commands(&rows, completes_state)?)) {
            Err(ProposeError::NotLeader | ProposeError::Unknown) => {
                self.has_ended = true;
                return Ok(());
            }
            answers => answers.map_err(not_proposed)?,
        };
        match answers.into_iter().find_map(Result::err) {
            None => Ok(()),
            Some(AppendRefusal::UnknownPartition { .. }) => Err(deleted(&self.name)),
            Some(refusal) => Err(refused(refusal)),
        }
    }

    fn commands(
        &self,
        rows: &[(PartitionIndex, LastRow)],
        completes_state: bool,
    ) -> Result<Vec<AppendBatch>, RunError> {
        let catalog = self.shard.catalog();
        let topic = catalog.topic_by_id(self.topic).ok_or_else(|| deleted(&self.name))?;
        refuse_validating_topic(topic).map_err(not_proposed)?;
        let bytes_max = topic.settings.max_message_bytes.min(BATCH_BYTES_MAX);
        let lsn = Bytes::from(self.state.lsn.to_string());

        let (mut full, mut open) = (Vec::new(), BTreeMap::<_, BatchBuilder>::new());
        for (at, (index, row)) in rows.iter().enumerate() {
            let mut headers: Vec<RecordHeader> = vec![(LSN_HEADER.into(), Some(lsn.clone()))];
            headers.extend((row.count > 1).then(|| (COUNT_HEADER.into(), Some(row.count.to_string().into()))));
            if completes_state && at + 1 == rows.len() {
                headers.push((VIEW_HEADER.into(), Some(self.state_header())));
            }

            if open.get(index).is_some_and(|batch| batch.bytes() + bytes_of(row) > bytes_max) {
                full.extend(open.remove_entry(index));
            }
            let batch = open.entry(*index).or_insert_with(|| BatchBuilder::new(Compression::None));
            batch.push(self.time, Some(&row.key[..]), (row.count > 0).then_some(&row.value[..]), &headers);
        }

        let command = |(index, batch): (PartitionIndex, BatchBuilder)| {
            Ok(AppendBatch {
                partition: PartitionId { topic: self.topic, index },
                batch: batch.build().map_err(refused)?,
            })
        };
        full.into_iter().chain(open).map(command).collect()
    }

    fn state_header(&self) -> Bytes {
        daybook_codec::encode(HEADER_VERSION, |out| {
            out.u64(self.state.view.unwrap_or_default());
            out.u64(self.state.lsn.0);
            out.i64(self.records);
        })
    }
}

pub(super) fn header<'r>(record: &'r Record, wanted: &[u8]) -> Option<&'r Bytes> {
    record.headers.iter().find(|(name, _)| name == wanted)?.1.as_ref()
}

/// The state that `record` completes, if the topic then had the given number of `records`.
fn state_of(record: &Record, records: i64) -> Option<TopicState> {
    let decoded = daybook_codec::decode(header(record, VIEW_HEADER)?.clone(), HEADER_VERSION, |from| {
        let state = TopicState { view: Some(from.u64()?), lsn: Lsn(from.u64()?) };
        Ok((from.i64()? == records).then_some(state))
    });
    decoded.ok()?
}

/// `None` if the last batch was removed or is invalid.
fn last_record(shard: &ShardClient, partition: PartitionId, end: Offset) -> Result<Option<Record>, QueryError> {
    let fetched = match shard.batches(partition, Offset(end.0 - 1)..end) {
        Err(QueryError::OffsetOutOfRange { .. }) => return Ok(None),
        fetched => fetched?,
    };
    Ok(batches(fetched.batches).last().and_then(|batch| decode(&batch.ok()?.1).ok()?.records.pop()))
}

/// Creates the topic if needed. The command is also a barrier: it is applied after all earlier proposals, so none of
/// them can reach the topic later. Returns its LSN too, or `None` if the term has ended.
fn make_topic(shard: &ShardClient, name: &str, partitions: i32) -> Result<Option<(TopicId, Lsn)>, RunError> {
    let (id, name) = (TopicId(uuid::Uuid::new_v4()), TopicName::new(name).map_err(refused)?);
    let configs = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
    let applied = match block_on(shard.propose(CreateTopic { id, name, partitions, configs })) {
        Err(ProposeError::NotLeader | ProposeError::Unknown) => return Ok(None),
        applied => applied.map_err(not_proposed)?,
    };

    block_on(shard.wait_applied(applied.lsn));
    match applied.answer {
        Ok(()) => Ok(Some((id, applied.lsn))),
        Err(TopicRefusal::Exists { id, .. }) => Ok(Some((id, applied.lsn))),
        Err(refusal) => Err(refused(refusal)),
    }
}

fn bytes_of(row: &LastRow) -> usize {
    row.key.len() + row.value.len() + RECORD_OVERHEAD_BYTES
}

pub(super) fn unreadable(cause: impl Display) -> RunError {
    RunError::Blocked(format!("its changelog topic can't be read: {cause}"))
}

pub(super) fn not_proposed(error: impl Display) -> RunError {
    RunError::Blocked(format!("its changelog topic can't be written: {error}"))
}

fn refused(cause: impl Display) -> RunError {
    RunError::Stalled(format!(
        "its changelog topic can't be written: {cause}; replace the view with another topic, or without one"
    ))
}

fn deleted(name: &str) -> RunError {
    RunError::Stalled(format!(
        "its changelog topic \"{name}\" was deleted; restart the server to write it again, or replace the view \
         with another topic"
    ))
}
