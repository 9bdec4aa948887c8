//! Frees the unused parts of a shard's kept WAL files in the background (decision 219).

use std::sync::Weak;
use std::time::{Duration, Instant};

use daybook_segment::PartitionStore;
use daybook_wal::Wal;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// How soon the space of a removed segment is freed.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How soon the end of a pin or a read is noticed, or that the WAL has released a file.
const RUN_INTERVAL: Duration = Duration::from_secs(5);
/// Each run lists all segments. The interval is longer where that would take more than its length divided by this.
const BUSY_DIVISOR: u32 = 100;
const RUN_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Runs until the shard is closed.
pub(crate) async fn free_kept_wal(files: Weak<PartitionStore>, wal: Weak<Wal>) {
    let Some(mut collector) = files.upgrade().map(|files| files.collector()) else { return };
    let mut due = Instant::now();
    while wal.strong_count() > 0 {
        if collector.take_removal() || Instant::now() >= due {
            // Closing the shard waits for this reference, so its files are not replaced during a run.
            let Some(open) = files.upgrade() else { return };
            let wal = wal.clone();
            let began = Instant::now();
            let run = spawn_blocking(move || {
                if let Err(error) = collector.run(began, &mut |_| wal.strong_count() > 0) {
                    tracing::warn!(%error, "can't free the space of removed records yet");
                }
                drop(open);
                collector
            });

            let Ok(returned) = run.await else { return };
            collector = returned;
            due = Instant::now() + (began.elapsed() * BUSY_DIVISOR).clamp(RUN_INTERVAL, RUN_INTERVAL_MAX);
        }
        sleep(CHECK_INTERVAL).await;
    }
}
