//! Builds the stream index of a topic that already had records when it became an event topic.
//!
//! The index gives each event its version and position. Apply indexes new records itself, but it never reads old ones
//! from files. So this service on the leader reads them, a part at a time. The topic stays available meanwhile.
//!
//! The records pass through the log again as `IndexRecords`, so that every member indexes them at the same LSN. After a
//! restart, indexing resumes where it stopped.
//!
//! An *event topic* is one whose records can also be read as events of streams. *Apply* is the step in which every
//! member executes the commands of the log. For each partition that is not indexed yet, `pending` has the next offset.
//! A command covers the offsets `from..to`, and one with an empty `batch` skips them.

use std::time::Duration;

use bytes::Bytes;
use daybook_command::IndexRecords;
use daybook_handle::{Service, ShardHandle, StopSignal, report_invalid};
use daybook_record::{BatchError, InvalidRecords, batches, filter_batch, records};
use daybook_types::{Offset, PartitionId};

/// Bytes read and proposed per step.
const STEP_BYTES: usize = 512 * 1024;
/// Records indexed per step. All other writers wait meanwhile, and compressed bytes can hold millions of records.
const STEP_RECORDS: usize = 4096;
/// Bytes after expansion per step, unless one record has more.
const STEP_EXPANDED_BYTES: usize = 4 * 1024 * 1024;
/// Delay after a failed step.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The service that builds the stream index of topics that already hold records.
#[derive(Debug)]
pub struct IndexBuilder;

impl Service for IndexBuilder {
    const NAME: &'static str = "index_builder";
    type Api = ();

    fn start(&self, shard: ShardHandle, stop: StopSignal) -> ((), impl Future<Output = ()> + Send + 'static) {
        ((), stop.cancel(keep_indexing(shard)))
    }
}

/// Runs until dropped.
async fn keep_indexing(shard: ShardHandle) {
    let mut building = shard.streams().building();
    // An error means that the log is closed.
    while building.wait_for(|building| *building).await.is_ok() {
        for (topic, found) in shard.streams().topics() {
            for (index, from) in found.pending {
                let partition = PartitionId { topic, index };
                if let Err(cause) = advance(&shard, partition, from).await {
                    if daybook_handle::is_new_error(&cause) {
                        tracing::warn!(%partition, offset = from.0, %cause, "can't build the index of streams; trying again");
                    }
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }
}

/// Indexes a partition up to its end as of the last step.
async fn advance(shard: &ShardHandle, partition: PartitionId, mut from: Offset) -> Result<(), String> {
    loop {
        let handle = shard.clone();
        let read = move || daybook_world::scan_step(|| step(&handle, partition, from));
        let step = tokio::task::spawn_blocking(read).await;
        let commands = step.map_err(|error| error.to_string())??;
        let Some(last) = commands.last() else { return Ok(()) };
        from = last.to;
        shard.propose_all(commands).await.map_err(|error| error.to_string())?;
        if shard.streams().topic(partition.topic).is_none_or(|topic| !topic.pending.contains_key(&partition.index)) {
            tracing::info!(%partition, "the index of streams is built");
            return Ok(());
        }
    }
}

fn step(shard: &ShardHandle, partition: PartitionId, from: Offset) -> Result<Vec<IndexRecords>, String> {
    let Some(ends) = shard.partition(partition) else { return Ok(Vec::new()) };
    if from < ends.start_offset {
        // Records that were trimmed meanwhile are not indexed.
        let to = ends.start_offset;
        return Ok(vec![IndexRecords { partition, from, to, batch: Bytes::new() }]);
    }
    let fetched = shard.read(partition, from, STEP_BYTES, true).map_err(|error| error.to_string())?;
    let whole = fetched.to_bytes().map_err(|error| error.to_string())?;
    commands(partition, from, whole).map_err(|error| error.to_string())
}

/// The commands for one step through the batches in `whole`, beginning at `from`.
fn commands(partition: PartitionId, mut from: Offset, whole: Bytes) -> Result<Vec<IndexRecords>, BatchError> {
    let mut commands = Vec::new();
    let mut count = 0;
    let mut expanded_bytes = 0;
    for batch in batches(whole) {
        let (header, batch) = batch?;
        let command = IndexRecords { partition, from, to: header.next_offset(), batch };

        count += header.record_count.unsigned_abs() as usize;
        match records(&command.batch).and_then(|records| records.check()) {
            Ok(bytes) => expanded_bytes += bytes,
            Err(fault) => {
                report_invalid("index", partition, &InvalidRecords::of(&command.batch, fault)?);
                commands.push(IndexRecords { batch: Bytes::new(), ..command });
                break;
            }
        }

        if count > STEP_RECORDS || expanded_bytes > STEP_EXPANDED_BYTES {
            if commands.is_empty() {
                commands.push(first_records(&command)?);
            }
            break;
        }
        from = command.to;
        commands.push(command);
    }
    Ok(commands)
}

/// Reduces a command to the records of one step, which keep their offsets.
fn first_records(whole: &IndexRecords) -> Result<IndexRecords, BatchError> {
    let mut to = whole.to;
    let mut count = 0;
    let mut expanded_bytes = 0;
    let part = filter_batch::<BatchError>(&whole.batch, |record| {
        if count >= STEP_RECORDS || expanded_bytes >= STEP_EXPANDED_BYTES {
            to = to.min(record.offset);
        }

        let is_kept = (whole.from..to).contains(&record.offset);
        if is_kept {
            count += 1;
            expanded_bytes += record.expanded_bytes();
        }
        Ok(is_kept)
    })?;

    let batch = if part.kept_records() == 0 { Bytes::new() } else { part.build()? };
    Ok(IndexRecords { partition: whole.partition, from: whole.from, to, batch })
}

#[cfg(test)]
mod tests;
