//! Writes a checkpoint: a copy of the shard's whole state as of one LSN, from which a restart continues.
//!
//! Records go to the segment files of their partitions, and all other state goes to the index store. A crash can come
//! between any two of these writes, so one of them must decide which checkpoint counts. That is the batch in the index
//! store, which has the LSN and the *ends*: the list of the valid segments with their lengths.
//!
//! `begin` runs on the shard's thread between two entries. The rest runs on another thread, while apply continues:
//!
//! 1. Append the records that are still in memory to their segments.
//! 2. Note the ends of all partitions that have changed. Flushes, which also append records, may continue afterwards.
//! 3. Sync those files.
//! 4. Commit one atomic batch with the ends, the changed state and the LSN.
//! 5. Show the rewritten segments to readers, and delete the files that the ends no longer list.
//!
//! For example, the last checkpoint has recorded 4,000 bytes for a segment, and step 1 extends it to 5,000. After a
//! crash before step 4, the next start truncates the file to 4,000 bytes, and applies the same entries from the WAL
//! again. After a crash between steps 4 and 5, the next start deletes the files that are not listed.
//!
//! The *index store* is an embedded key-value store. `Flusher` appends records from memory to their segment files, also
//! between checkpoints.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use daybook_command::state_machine::CheckpointContent;
use daybook_consensus::{Checkpoint, CheckpointError, RaftMeta};
use daybook_kv::{Op, Space, Store};
use daybook_segment::{FileEnds, PartitionFiles};
use daybook_types::{Offset, PartitionId};

use crate::flush::Flusher;
use crate::storage::key;

/// Called between two entries. Returns the work of writing `content`, which runs on another thread.
pub(crate) fn begin(content: CheckpointContent, kv: Arc<Store>, flusher: Arc<Flusher>) -> Checkpoint {
    // Compaction and erasure write new versions of segments, which this checkpoint installs. They are selected now, and
    // not on the other thread, so that the checkpoint also contains the commands that allowed each rewrite.
    let rewritten = flusher.files.adopt_rewritten();
    flusher.set_paused(true);

    Box::new(move |meta| {
        let began = Instant::now();
        let partitions = content.appends.len();
        let result = write(content, rewritten, &meta, &kv, &flusher);

        metrics::histogram!("daybook_checkpoint_seconds").record(began.elapsed().as_secs_f64());
        match &result {
            Ok(bytes) => {
                metrics::counter!("daybook_checkpoints_total").increment(1);
                metrics::counter!("daybook_checkpoint_bytes_total").increment(*bytes);
                tracing::debug!(partitions, bytes, elapsed = ?began.elapsed(), "checkpoint written");
            }
            Err(error) => tracing::error!(%error, "checkpoint failed; the write-ahead log keeps everything"),
        }
        result.map(drop)
    })
}

/// Takes the five steps that the top of this file lists. Returns how many bytes of records were written.
fn write(
    content: CheckpointContent,
    rewritten: Vec<Arc<PartitionFiles>>,
    meta: &RaftMeta,
    kv: &Store,
    flusher: &Flusher,
) -> Result<u64, CheckpointError> {
    let fail = |cause: &dyn std::fmt::Display| CheckpointError { cause: cause.to_string().into() };
    let CheckpointContent { appends, mut ops, deferred_ops, removed, trims, on_published } = content;

    let files = &flusher.files;
    flusher.append(appends).map_err(|error| fail(&error))?;

    let (mut touched, bytes) = flusher.take_touched();
    let trimmed = trims.iter().filter_map(|(id, _)| files.get(*id));
    touched.extend(rewritten.into_iter().chain(trimmed).map(|partition| (partition.id(), partition)));
    for partition in &removed {
        touched.remove(partition);
        ops.push(Op::Remove { space: Space::Partitions, key: FileEnds::key(*partition) });
    }

    let starts: HashMap<PartitionId, Offset> = trims.into_iter().collect();
    let mut unsynced = Vec::new();
    let mut recorded = Vec::new();
    for (id, partition) in &touched {
        let ends = partition.ends().trimmed(starts.get(id).copied().unwrap_or_default());
        ops.push(Op::Put { space: Space::Partitions, key: FileEnds::key(*id), value: ends.encode().into() });
        recorded.push(ends);
        unsynced.push(partition.take_unsynced());
    }

    // A flush would append to a last segment that is about to be removed, and so keep its deleted records.
    flusher.set_paused(recorded.iter().any(|ends| ends.segments.is_empty()));

    for (partition, unsynced) in touched.values().zip(unsynced) {
        partition.sync_taken(unsynced).map_err(|error| fail(&error))?;
    }

    ops.push(Op::Put { space: Space::Meta, key: Bytes::from_static(key::RAFT), value: meta.0.clone() });
    for deferred in deferred_ops {
        ops.extend(deferred(kv).map_err(|error| fail(&error))?);
    }
    kv.commit(ops).map_err(|error| fail(&error))?;

    for (partition, ends) in touched.values().zip(&recorded) {
        partition.publish_checkpoint(ends);
    }
    on_published.into_iter().for_each(|notify| notify());

    for (id, start) in &starts {
        // The checkpoint no longer refers to these files. If removal fails, the next start removes them.
        if let Some(Err(error)) = files.get(*id).map(|partition| partition.trim(*start)) {
            tracing::warn!(partition = %id, %error, "can't remove segments below a partition's start yet");
        }
    }
    for partition in &removed {
        // The checkpoint no longer refers to these files. If removal fails, the next start removes them.
        if let Err(error) = files.remove(*partition) {
            tracing::warn!(%partition, %error, "can't remove the files of a deleted partition yet");
        }
    }

    flusher.set_paused(false);
    Ok(bytes)
}
