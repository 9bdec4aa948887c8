//! Two functions that all uploads and downloads use.
//!
//! One reads a *sealed* object, which has a format version and a checksum, and reports a wrong one as damage. The other
//! runs a few transfers at once, because a single request to a bucket spends most of its time waiting.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use daybook_bucket::{Bucket, BucketError};
use daybook_types::codec::{DecodeError, Reader};
use parking_lot::Mutex;

use crate::error::TierError;

/// Concurrent requests of one upload, verification or restore.
pub(crate) const TRANSFERS_MAX: usize = 4;
/// A reference list of this size describes about 250 TB. No entry of the log is as large.
pub(crate) const SEALED_BYTES_MAX: u64 = 2 << 30;

/// Reads an object that was encoded with [`daybook_shard::snapshot::seal`].
pub(crate) fn get_sealed<T>(
    bucket: &Bucket,
    name: &str,
    read: impl FnOnce(&mut Reader) -> Result<T, DecodeError>,
) -> Result<T, BucketError> {
    let decoded =
        daybook_shard::snapshot::unseal(bucket.get(name, SEALED_BYTES_MAX)?).and_then(|mut from| read(&mut from));
    decoded.map_err(|error| match error {
        DecodeError::OlderFormat { .. } => {
            BucketError::Unsupported { url: bucket.below(name).to_string(), cause: error.to_string() }
        }
        _ => bucket.damaged(name, &error.to_string()),
    })
}

/// Calls `transfer` for each item on several threads, and returns the results in order. An error skips the remaining items.
pub(crate) fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    transfer: impl Fn(&T) -> Result<R, TierError> + Sync,
) -> Result<Vec<R>, TierError> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::new());
    let work = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(number) else { return };
            let result = transfer(item).inspect_err(|_| next.store(items.len(), Ordering::Relaxed));
            results.lock().push((number, result));
        }
    };
    thread::scope(|scope| {
        // Without further threads, this one does all the work.
        let start = |_| thread::Builder::new().spawn_scoped(scope, work).ok();
        let helpers: Vec<_> = (1..items.len().min(TRANSFERS_MAX)).filter_map(start).collect();
        work();
        for helper in helpers {
            helper.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    });
    let mut results = results.into_inner();
    results.sort_by_key(|(number, _)| *number);
    results.into_iter().map(|(_, result)| result).collect()
}
