//! Runs the decoding of large record batches away from the threads that serve connections.
//!
//! A small compressed batch can expand to 100 MB, which would delay all other clients of its thread. That cost is not
//! known in advance. So a caller first tries with a small budget on its own thread, and repeats the work on a *decoding
//! thread* if that is not enough. Only one such job runs for each processor, which also limits their memory.

use std::num::NonZero;
use std::sync::LazyLock;

use daybook_record::InvalidRecords;
use daybook_types::PartitionId;
use tokio::sync::{Semaphore, oneshot};

use crate::is_new_error;

/// The bytes after expansion that a task may decode before it lets other tasks run: about a millisecond of work.
pub const INLINE_BYTES_MAX: usize = 1024 * 1024;
/// The budget on a thread that reads files. There can be hundreds of these threads.
pub const BLOCKING_BYTES_MAX: usize = 8 * 1024 * 1024;

/// One for each processor. This also limits how many batches of the largest size are in memory.
static THREADS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, NonZero::get)));

/// Runs `work` when it is the caller's turn. It should expand about one batch of the largest size at most, so that
/// callers alternate. Returns `None` if it panics or the runtime stops.
pub async fn on_decoding_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, result) = oneshot::channel();

    // A separate task waits for the permit. The caller could hold it unused while it writes to a slow client.
    tokio::spawn(async move {
        let _permit = THREADS.acquire().await;
        if !sender.is_closed() {
            let _ = tokio::task::spawn_blocking(move || drop(sender.send(work()))).await;
        }
    });
    result.await.ok()
}

/// Reports records that `reader` skips, if it cannot report them to a client.
pub fn report_invalid(reader: &'static str, partition: PartitionId, invalid: &InvalidRecords) {
    metrics::counter!("daybook_invalid_records_skipped_total", "reader" => reader).increment(invalid.count());

    if is_new_error(&format!("{reader} skips invalid records of {partition}")) {
        let offset = invalid.offsets.start.0;
        let reason = &invalid.reason;
        tracing::warn!(reader, %partition, offset, records = invalid.count(), reason, "skipped invalid records");
    }
}
