//! Moves records from memory to their segment files between two checkpoints. This is called a *flush*.
//!
//! Apply keeps the new batches of a partition in memory, in its *tail*. If only checkpoints freed that memory, fast
//! writers would have to wait for their fsyncs.
//!
//! A flush frees memory, but only the next checkpoint makes its records durable and frees the WAL. Recovery truncates the
//! files to the last checkpoint as usual. One flush or checkpoint appends at a time, but flushes continue while a
//! checkpoint waits for its fsyncs.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use daybook_command::state_machine::PartitionAppend;
use daybook_consensus::BudgetShare;
use daybook_segment::{PartitionFiles, PartitionStore};
use daybook_types::{Lsn, PartitionId};
use daybook_wal::SyncPolicy;
use daybook_world::DiskError;
use parking_lot::Mutex;

/// Where writers wait for syncs of the WAL, a partition is synced after this many bytes, so that they do not wait behind a
/// whole checkpoint. Shards that share a budget divide it, because they sync to one disk at the same time.
const BYTES_PER_SYNC: u64 = 2 * 1024 * 1024;
/// Smaller syncs would mostly write the metadata of the file system.
const BYTES_PER_SYNC_MIN: u64 = 128 * 1024;

pub(crate) type Partitions = BTreeMap<PartitionId, Arc<PartitionFiles>>;

/// Appends to the partition files of a shard.
pub(crate) struct Flusher {
    pub files: Arc<PartitionStore>,
    policy: SyncPolicy,
    share: BudgetShare,
    state: Mutex<FlushState>,
}

#[derive(Default)]
struct FlushState {
    /// The partitions that the next checkpoint must record, and the bytes of records that they gained.
    touched: (Partitions, u64),
    /// The LSN and the bytes of each flush after the last checkpoint.
    flushes: VecDeque<(Lsn, u64)>,
    is_paused: bool,
}

impl Flusher {
    pub fn new(files: Arc<PartitionStore>, policy: SyncPolicy, share: BudgetShare) -> Arc<Self> {
        Arc::new(Self { files, policy, share, state: Mutex::default() })
    }

    /// No flush may begin from the start of a checkpoint until it has noted the ends of the files.
    pub fn set_paused(&self, is_paused: bool) {
        self.state.lock().is_paused = is_paused;
    }

    pub fn is_paused(&self) -> bool {
        self.state.lock().is_paused
    }

    /// Appends the tails as of `lsn`, unless the disk is nearly full. An error would stop the shard.
    pub fn flush(&self, lsn: Lsn, appends: Vec<PartitionAppend>) -> Result<(), DiskError> {
        let bytes = appends.iter().flat_map(|append| &append.batches).map(|batch| batch.bytes.len() as u64).sum();
        if self.files.bytes_free().is_ok_and(|free| free / 2 > bytes) {
            self.append(appends)?;
            self.state.lock().flushes.push_back((lsn, bytes));
        }
        Ok(())
    }

    /// Bytes of records after the checkpoint at `checkpoint` that are already in files.
    pub fn bytes_after(&self, checkpoint: Lsn) -> u64 {
        let flushes = &mut self.state.lock().flushes;
        flushes.retain(|(lsn, _)| *lsn > checkpoint);
        flushes.iter().map(|(_, bytes)| bytes).sum()
    }

    /// Writes batches, shows them to readers and releases their memory.
    pub fn append(&self, appends: Vec<PartitionAppend>) -> Result<(), DiskError> {
        for PartitionAppend { partition, batches, roll, on_written } in appends {
            let files = self.files.get_or_create(partition);
            // A checkpoint can begin during a flush, and then has the same batches.
            let next = files.next_offset();
            let batches = &batches[batches.partition_point(|batch| Some(batch.header.base_offset) < next)..];

            files.append_syncing(batches, roll, self.bytes_per_sync())?;
            files.publish_appends();
            on_written();

            let bytes: u64 = batches.iter().map(|batch| batch.bytes.len() as u64).sum();
            let touched = &mut self.state.lock().touched;
            touched.0.insert(partition, files);
            touched.1 += bytes;
        }
        Ok(())
    }

    /// The partitions that were appended to since the last call, and the bytes of those records.
    pub fn take_touched(&self) -> (Partitions, u64) {
        std::mem::take(&mut self.state.lock().touched)
    }

    fn bytes_per_sync(&self) -> Option<u64> {
        let bytes = (BYTES_PER_SYNC / self.share.shards() as u64).max(BYTES_PER_SYNC_MIN);
        (self.policy == SyncPolicy::Always).then_some(bytes)
    }
}
