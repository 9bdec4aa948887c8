//! Measures this member's free disk space and the sizes of its replicas of data shards, and adds them to its report to
//! the leader.
//!
//! The leader needs them to place a replica only where it fits, and to see whether a move makes progress. Measuring
//! visits all files, so it runs in the background, and less often if there are many.
//!
//! A *data shard* is a further Raft group that stores records, and a *replica* is one member's copy of it. `Local`
//! (`local.rs`) is this member, with shard 0 in `main`. Its `replicas` include closed ones, for which `open` returns
//! `None`. The directory with the extension `incoming` has a snapshot that a replica is receiving.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use daybook_types::ShardId;
use daybook_world::{Disk, RealDisk};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::local::Local;
use crate::local_shard::StoredReplica;
use crate::peer::wire::{Report, ReportedReplica};
use crate::shard_status::sizes;

const MEASURE_INTERVAL_MIN: Duration = Duration::from_millis(500);
/// With very many files, this keeps the measurement at about one percent of a core.
const PAUSE_PER_FILE: Duration = Duration::from_micros(200);
/// The pause stays far below the timeout of a job, whose progress is measured here.
const MEASURE_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// The result of the last measurement.
#[derive(Default)]
pub(crate) struct DiskUsage {
    free_bytes: Option<u64>,
    record_bytes: BTreeMap<ShardId, u64>,
    disk_bytes: BTreeMap<ShardId, u64>,
    files: u32,
}

impl Local {
    /// Keeps `usage` current once this node has other members. Returns only if shard 0 stops before that.
    pub(crate) async fn measure_disk(&self, usage: &Mutex<DiskUsage>) {
        if self.main.shard.status().wait_for(|_| self.main.shard.is_replicated()).await.is_err() {
            return;
        }

        loop {
            let record_bytes = self.record_bytes();
            let data_dir = self.main.snapshots.data_dir.clone();
            if let Ok(measured) = spawn_blocking(move || measure(&data_dir, record_bytes)).await {
                *usage.lock() = measured;
            }
            let files = usage.lock().files;
            sleep((PAUSE_PER_FILE * files).clamp(MEASURE_INTERVAL_MIN, MEASURE_INTERVAL_MAX)).await;
        }
    }

    /// Adds the free space and the replicas to `report`.
    pub(crate) fn with_replicas(&self, report: Report, usage: &DiskUsage) -> Report {
        let describe = |(id, replica): (&ShardId, &StoredReplica)| ReportedReplica {
            shard: id.0,
            record_bytes: usage.record_bytes.get(id).copied().unwrap_or(0),
            disk_bytes: usage.disk_bytes.get(id).copied().unwrap_or(0),
            has_leader: replica.open().is_some_and(|open| open.shard.leader().is_some()),
        };

        let replicas = self.replicas.lock().clone();
        Report { disk_free_bytes: usage.free_bytes, replicas: replicas.iter().map(describe).collect(), ..report }
    }

    fn record_bytes(&self) -> BTreeMap<ShardId, u64> {
        let bytes = |replica: &StoredReplica| -> u64 {
            replica.open().map_or(0, |open| sizes(&open.shard).iter().map(|size| size.bytes).sum())
        };

        let replicas = self.replicas.lock().clone();
        replicas.iter().map(|(id, replica)| (*id, bytes(replica))).collect()
    }
}

fn measure(data_dir: &Path, record_bytes: BTreeMap<ShardId, u64>) -> DiskUsage {
    let mut usage = DiskUsage::default();
    for id in record_bytes.keys() {
        let directory = data_dir.join(daybook_shard::Storage::shard_dir(*id));
        let incoming_bytes = directory_bytes(&directory.with_extension("incoming"), &mut usage.files);
        let bytes = directory_bytes(&directory, &mut usage.files) + incoming_bytes;
        usage.disk_bytes.insert(*id, bytes);
    }

    // Measured last, so that a byte which arrives meanwhile is never counted as both stored and free.
    let free_bytes = RealDisk::open(data_dir).and_then(|disk| disk.bytes_free()).ok();
    DiskUsage { free_bytes, record_bytes, ..usage }
}

/// Returns the size of all files below `directory`, and adds their number to `files`. Links are not followed, because
/// they lead to other devices.
fn directory_bytes(directory: &Path, files: &mut u32) -> u64 {
    let mut bytes = 0;
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        *files += 1;
        bytes += match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => directory_bytes(&entry.path(), files),
            Ok(metadata) => metadata.len(),
            // The file was deleted meanwhile.
            Err(_) => 0,
        };
    }
    bytes
}
