//! Runs a sink that appends the records of a topic to its target, as they are or through a query without state.
//!
//! Each *round* reads the committed records after the sink's offsets, converts them to rows, and writes those. A row is
//! identified by its partition, its offset and its number within the record, so it is the same row after a restart.
//!
//! A row that the target refuses, or whose record is invalid or fails the query, is *parked*: the log stores its offset, and a retry
//! reads the record again. If records were removed before the sink read them, it parks an entry that reports the loss.
//!
//! A *cut* is the end offset of each partition at one LSN. The sink's *position* has the next offset of each partition,
//! and the LSN of the last cut that it has fully sent. The target stores the position, and the log stores the sink's
//! `progress`. An *erasure* removes chosen records from the topic, usually those of one person.
//!
//! `writer` (`writer.rs`) passes the rows to the target. `writer.append` writes them, and its last argument says
//! whether they are retries. `end_round` commits if that is due, and `save` stores the progress. `read_requests` takes
//! the retries and skips that users have requested. `take_follow_ups` returns the erasures that the sink must confirm.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use arrow::array::BooleanArray;
use arrow::compute::{concat_batches, filter_record_batch};
use daybook_connector_api::sink::{Origin, RefusedRow, TargetError};
use daybook_connector_statements::sink::SinkState;
use daybook_handle::{Cut, ShardClient};
use daybook_text::{SqlError, sqlstate};
use daybook_types::{Lsn, Offset, PartitionId, TopicId};
use daybook_view::{RecordQuery, RecordRows};

use crate::fault::Fault;
use crate::lost_records::{Start, held_since, loss_in};
use crate::parking::{Parked, RowId, WHOLE_RECORD};
use crate::records::{self, Chunk, stable_end};
use crate::writer::{Connection, TargetWriter};

/// A round ends with the chunk that reaches this size, as records or as rows.
const ROUND_BYTES: usize = 4 * 1024 * 1024;
const ERASED: &str = "an erasure in its topic has removed the data and the reason; retry the row to see them again";

struct Appends {
    writer: TargetWriter,
    shard: ShardClient,
    topic: TopicId,
    query: Option<Box<RecordQuery>>,
    /// Set once the query has lacked the memory for more records at a time than this.
    records_max: Option<usize>,
    /// The partition that is read next. They take turns, so that a busy one does not delay the others.
    next_partition: usize,
    /// The compactions whose losses this connection has parked.
    reported_compactions: BTreeMap<PartitionId, Offset>,
}

pub(crate) async fn run(
    connection: Connection,
    topic: TopicId,
    query: Option<Box<RecordQuery>>,
) -> Result<Infallible, Fault> {
    let shard = connection.log.shard.clone();
    let input = connection.environment.views.watch_topic(topic);
    let mut writer = TargetWriter::resume_appends(connection, topic).await?;
    if let Some(query) = &query {
        writer.parking.retry_where(|parked| is_skipped_record(parked, topic, query));
    }
    let mut sink = Appends {
        writer,
        shard,
        topic,
        query,
        records_max: None,
        next_partition: 0,
        reported_compactions: BTreeMap::new(),
    };

    // The position gets an LSN only when the sink has sent everything before its cut. On a busy topic, it may never
    // reach the newest cut, so it also keeps an earlier one as its goal.
    let mut goal = sink.shard.cut_of(&[topic]);
    loop {
        let cut = sink.shard.cut_of(&[topic]);
        sink.writer.read_requests().await?;
        if sink.retry(cut.lsn).await? {
            sink.writer.end_round(true).await?;
            sink.writer.report(SinkState::Running, None).await?;
            continue;
        }

        let (has_read, is_behind) = sink.round(&cut).await?;
        let reached = [&cut, &goal].into_iter().find(|cut| sink.has_reached(cut)).map(|cut| cut.lsn);
        if let Some(lsn) = reached {
            sink.writer.position.lsn = lsn;
            goal = cut.clone();
        }
        sink.writer.end_round(has_read).await?;
        sink.writer.report(SinkState::Running, None).await?;
        sink.handle_erasures().await?;

        if is_behind {
            tokio::task::yield_now().await;
        } else if has_read || sink.writer.is_awaited() && sink.has_reached(&cut) {
            sink.writer.pace().await;
        } else {
            sink.writer.idle(input.changed_after(cut.lsn)).await?;
        }
    }
}

/// Whether `parked` is an invalid record that its table skips by now, so that a retry removes the entry. Such an entry
/// shows its position, while that of a record on which the query has failed shows its values.
fn is_skipped_record(parked: &Parked, topic: TopicId, query: &RecordQuery) -> bool {
    parked.origin().is_some_and(|Origin { partition, offset, ordinal }| {
        let partition = PartitionId { topic, index: partition };
        ordinal == WHOLE_RECORD && parked.shown == position_text(partition, offset) && query.skips(partition, offset)
    })
}

impl Appends {
    /// Returns whether it has read anything, and whether more is waiting.
    async fn round(&mut self, cut: &Cut) -> Result<(bool, bool), Fault> {
        let ends = self.stable_ends(cut)?;
        let rows_max = self.writer.batch_rows_max();

        let mut parts = Vec::new();
        let mut origins = Vec::new();
        let mut bytes = 0;
        let mut passed = 0;
        // `passed` counts the partitions in a row that had nothing to read.
        while passed < ends.len() && bytes < ROUND_BYTES && origins.len() < rows_max {
            let index = self.next_partition % ends.len();
            let (partition, end) = ends[index];
            let next = Offset(self.writer.position.offsets[index]);
            self.next_partition = index + 1;
            passed += 1;
            if next >= end {
                continue;
            }

            // The *column cache* has rows of the table in Parquet files, which are faster to read than records. One
            // read takes at most `rows_max` rows, because a fault repeats the whole round, and a slow target might
            // never finish a large one.
            let records_max = self.records_max.map_or(rows_max, |max| max.min(rows_max));
            let cached = match self.query.as_mut().zip(cut.partition(partition)) {
                Some((query, cut)) => query.cached_rows((partition, cut), next, records_max),
                None => Ok(None),
            };
            let Some(cached) = self.unless_divided(cached, records_max)? else {
                passed = 0;
                continue;
            };
            // The cache does not show which records compaction has removed. So it is used only if no unreported loss
            // can be ahead.
            let cached =
                cached.filter(|_| self.shard.compaction(partition).to <= next.max(self.known_compaction(partition)));
            let (found, next, read_bytes) = match cached {
                Some((found, next)) => (found, next, 0),
                None => {
                    let chunk = records::read(&self.shard, partition, next..end, records_max)?;
                    let found = self.rows_of(&chunk, partition, next, self.records_max.is_some());
                    let Some(found) = self.unless_divided(found, chunk.records.records.len())? else {
                        passed = 0;
                        continue;
                    };
                    self.park_loss(&chunk, partition, next, cut.lsn)?;
                    (found, chunk.next, chunk.records.expanded_bytes)
                }
            };
            for (offset, (shown, reason)) in found.failures {
                self.park(
                    Origin { partition: partition.index, offset, ordinal: WHOLE_RECORD },
                    cut.lsn,
                    shown,
                    reason,
                )?;
            }

            bytes += read_bytes.max(found.rows.get_array_memory_size());
            origins.extend(origins_of(partition, &found.offsets));
            parts.push(found.rows);
            self.writer.position.offsets[index] = next.0;
            passed = 0;
        }

        let rows = concat_batches(self.writer.connection.tables[0].keys.schema(), &parts)?;
        self.writer.append(&rows, &origins, cut.lsn, false).await?;
        Ok((!parts.is_empty(), passed < ends.len()))
    }

    /// Returns `None` if the query has lacked the memory for this many `records`. Later reads then take half as many.
    fn unless_divided<T>(&mut self, mapped: Result<T, SqlError>, records: usize) -> Result<Option<T>, Fault> {
        if records > 1 && mapped.as_ref().is_err_and(|error| error.sqlstate == sqlstate::OUT_OF_MEMORY) {
            self.records_max = Some(records / 2);
            return Ok(None);
        }
        Ok(Some(mapped?))
    }

    /// Confirms the erasures in the topic. The values shown for parked rows are removed, because it is unknown which of
    /// them were erased. A retry reads the record again.
    async fn handle_erasures(&mut self) -> Result<(), Fault> {
        let Some(due) = self.writer.take_follow_ups() else { return Ok(()) };
        self.writer.commit().await?;

        let earlier = self.writer.parking.rows().filter(|parked| parked.lsn < due.lsn && !parked.is_loss());
        for parked in Vec::from_iter(earlier.cloned()) {
            let Some(origin) = parked.origin() else { continue };
            let shown = position_text(PartitionId { topic: self.topic, index: origin.partition }, origin.offset);
            let reason = if parked.is_waiting { RefusedRow::WAITING } else { ERASED }.to_owned();
            self.writer.parking.park(Parked { shown, reason, ..parked }, &mut self.writer.progress.last_parked_id)?;
        }

        self.writer.save().await?;
        due.propose(&self.shard, None).await;
        Ok(())
    }

    /// The offset up to which each partition can be read. A partition that the sink sees for the first time is read
    /// from its start.
    fn stable_ends(&mut self, cut: &Cut) -> Result<Vec<(PartitionId, Offset)>, Fault> {
        let ends = Vec::from_iter(cut.partitions().map(|(partition, cut)| (partition, stable_end(cut))));
        if ends.is_empty() {
            return Err(TargetError::invalid(
                "the topic that the sink reads was deleted; create it again, or drop the sink",
            )
            .into());
        }

        let TargetWriter { connection, progress, position, .. } = &mut self.writer;
        let held_since = held_since(connection.log.created, connection.reloads, progress, &position.offsets);
        for (partition, _) in ends.iter().skip(position.offsets.len()) {
            let start = Start::of(&self.shard, *partition, held_since);
            position.offsets.push(start.next.0);
            progress.compacted.insert(partition.index.0, start.compacted);
        }
        progress.compacted.retain(|_, compacted| *compacted > Offset(0));
        Ok(ends)
    }

    /// Parks an entry for the records that were removed before `chunk` was read from offset `from`.
    fn park_loss(&mut self, chunk: &Chunk, partition: PartitionId, from: Offset, lsn: Lsn) -> Result<(), Fault> {
        let Some((origin, reason)) = loss_in(chunk, partition, from, self.known_compaction(partition)) else {
            return Ok(());
        };
        tracing::error!(sink = self.writer.connection.log.name, %partition, reason, "sink has missed records");
        self.reported_compactions.insert(partition, chunk.compacted_to);
        self.park(origin, lsn, position_text(partition, from), reason)
    }

    /// The offset up to which missing records are not a new loss.
    fn known_compaction(&self, partition: PartitionId) -> Offset {
        let reported = self.reported_compactions.get(&partition).copied().unwrap_or_default();
        reported.max(self.writer.progress.compacted_before_start(partition))
    }

    fn has_reached(&self, cut: &Cut) -> bool {
        cut.partitions().zip(&self.writer.position.offsets).all(|((_, cut), next)| *next >= cut.end.0)
    }

    /// Sends the parked rows of one chunk that are due. Returns false if there are none.
    async fn retry(&mut self, lsn: Lsn) -> Result<bool, Fault> {
        let due = self.writer.parking.due().into_iter();
        let mut due = BTreeSet::from_iter(
            due.filter_map(|row| if let RowId::Append(origin) = row { Some(origin) } else { None }),
        );
        let Some(&first) = due.first() else { return Ok(false) };

        // Lost records cannot be sent, so their entries stay as they are.
        let is_due_loss = |parked: &&Parked| parked.is_loss() && parked.origin().is_some_and(|at| due.contains(&at));
        let losses = Vec::from_iter(self.writer.parking.rows().filter(is_due_loss).cloned());
        if !losses.is_empty() {
            for loss in losses {
                self.writer.parking.park(loss, &mut self.writer.progress.last_parked_id)?;
            }
            return Ok(true);
        }

        let partition = PartitionId { topic: self.topic, index: first.partition };
        due.retain(|origin| origin.partition == first.partition);
        let offsets = first.offset..due.last().unwrap_or(&first).offset.next();
        let chunk =
            records::read(&self.shard, partition, offsets, self.records_max.unwrap_or(self.writer.batch_rows_max()))?;
        let found = self.rows_of(&chunk, partition, first.offset, true)?;

        for origin in due.iter().filter(|origin| origin.offset < chunk.next) {
            if let Some((shown, reason)) = found.failures.get(&origin.offset).cloned() {
                self.park(*origin, lsn, shown, reason)?;
            } else if chunk.records.records.binary_search_by_key(&origin.offset, |record| record.offset).is_ok()
                || chunk.records.invalid.as_ref().is_some_and(|skipped| skipped.offsets.contains(&origin.offset))
            {
                self.writer.parking.deliver(&RowId::Append(*origin));
            } else {
                let reason = "its record is no longer available, so it can only be skipped".to_owned();
                self.park(*origin, lsn, position_text(partition, origin.offset), reason)?;
            }
        }

        let is_due =
            |origin: &Origin| due.contains(origin) || due.contains(&Origin { ordinal: WHOLE_RECORD, ..*origin });
        let mut origins = origins_of(partition, &found.offsets);
        let rows = filter_record_batch(&found.rows, &BooleanArray::from(Vec::from_iter(origins.iter().map(is_due))))?;
        origins.retain(is_due);
        self.writer.append(&rows, &origins, lsn, true).await.map(|()| true)
    }

    /// An invalid batch counts as a failure, so that its records are not lost silently.
    fn rows_of(
        &mut self,
        chunk: &Chunk,
        partition: PartitionId,
        from: Offset,
        is_repeated: bool,
    ) -> Result<RecordRows, SqlError> {
        let mut found = match &mut self.query {
            Some(query) => query.rows(&chunk.records, partition, is_repeated)?,
            None => RecordRows {
                rows: records::to_rows(&chunk.records.records, partition.index)
                    .map_err(|error| SqlError::internal(error.to_string()))?,
                offsets: chunk.records.records.iter().map(|record| record.offset).collect(),
                failures: BTreeMap::new(),
            },
        };

        if let Some(invalid) = &chunk.records.invalid {
            let offset = invalid.offsets.start.max(from);
            if !self.query.as_ref().is_some_and(|query| query.skips(partition, offset)) {
                found.failures.insert(offset, (position_text(partition, offset), invalid.reason.clone()));
            }
        }
        Ok(found)
    }

    fn park(&mut self, origin: Origin, lsn: Lsn, shown: String, reason: String) -> Result<(), Fault> {
        let row = RowId::Append(origin);
        let time = self.shard.now();
        let parked = Parked { row, order_key: None, is_waiting: false, is_delete: false, lsn, time, shown, reason };
        self.writer.parking.park(parked, &mut self.writer.progress.last_parked_id)
    }
}

fn origins_of(partition: PartitionId, offsets: &[Offset]) -> Vec<Origin> {
    let numbered = offsets.chunk_by(Offset::eq).flat_map(|of_record| of_record.iter().zip(0..));
    numbered.map(|(offset, ordinal)| Origin { partition: partition.index, offset: *offset, ordinal }).collect()
}

fn position_text(partition: PartitionId, offset: Offset) -> String {
    format!(r#"{{"partition":{},"offset":{offset}}}"#, partition.index.0)
}
