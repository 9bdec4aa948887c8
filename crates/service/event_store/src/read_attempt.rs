//! Chooses the thread on which a read of events loads its records.
//!
//! Changing threads costs more than a small read, but a large read must not block a thread that serves connections. The
//! cost is not known in advance, because batches can be compressed. So a read is *attempted* with a budget, and
//! repeated with a larger one if that is not enough:
//!
//! 1. On the caller's thread, if the records are in memory.
//! 2. On a blocking thread, which may read files.
//! 3. On one of the few threads for large decompressions. If this budget is exhausted too, the page ends early.
//!
//! `EventStore` (`store.rs`) calls `read_records` for each page of events. A `RecordPicker` loads single records from
//! the `shard`, and is *exhausted* when it has decoded its limit of bytes. `scan_step` pauses after a read that has
//! competed with the log for the disk.

use std::time::{Duration, Instant};

use daybook_handle::{BLOCKING_BYTES_MAX, INLINE_BYTES_MAX, PickedRecord, RecordPicker, on_decoding_thread};
use daybook_record::EXPANDED_BYTES_MAX;
use daybook_types::{Offset, PartitionId};
use daybook_world::scan_step;

use crate::read::ReadError;
use crate::store::EventStore;

/// Bytes do not measure the work of a filter's regular expression, so the caller's thread also has a time limit.
const INLINE_TIME_MAX: Duration = Duration::from_millis(5);
/// After a longer read on the caller's thread, other tasks run first.
const YIELD_AFTER: Duration = Duration::from_micros(200);

/// How a read uses the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskUse {
    /// The records of the read are in memory.
    None,
    /// The read is of one stream, or of the events with certain tags. A writer does that before it appends, so the read
    /// must not pause for writers.
    Lookup,
    /// The read is of many old events in order, and yields to writers.
    Scan,
}

/// Loads records within the budget of one thread.
pub(crate) struct ReadAttempt<'a> {
    picker: RecordPicker<'a>,
    deadline: Option<Instant>,
    is_late: bool,
}

impl ReadAttempt<'_> {
    /// Reads the record at `offset`. Returns `None` if the time or the bytes of this attempt are used up; the read must
    /// then return what it has.
    pub fn pick(&mut self, partition: PartitionId, offset: Offset) -> Result<Option<PickedRecord>, ReadError> {
        self.is_late = self.deadline.is_some_and(|deadline| Instant::now() > deadline);
        Ok(if self.is_late { None } else { self.picker.pick(partition, offset)? })
    }
}

impl EventStore {
    /// Calls `read` up to three times, and returns its last result.
    pub(crate) async fn read_records<T: Send + 'static>(
        &self,
        disk_use: DiskUse,
        read: impl Fn(&Self, &mut ReadAttempt<'_>) -> Result<T, ReadError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let attempt = move |store: &Self, bytes_max, deadline| {
            let mut attempt =
                ReadAttempt { picker: RecordPicker::new(&store.shard, bytes_max), deadline, is_late: false };
            read(store, &mut attempt).map(|page| (page, !attempt.is_late && !attempt.picker.is_exhausted()))
        };

        if disk_use == DiskUse::None {
            tokio::task::coop::consume_budget().await;
            let begun = Instant::now();
            let (page, is_complete) = attempt(self, INLINE_BYTES_MAX, Some(begun + INLINE_TIME_MAX))?;
            if is_complete {
                if begun.elapsed() > YIELD_AFTER {
                    tokio::task::yield_now().await;
                }
                return Ok(page);
            }
        }

        // A scan pauses for writers only in this attempt. The third one uses a decoding thread, which producers need
        // too, so it must not pause.
        let blocking = self.run_blocking(move |store| {
            let read = || attempt(store, BLOCKING_BYTES_MAX, None);
            let result = if disk_use == DiskUse::Scan { scan_step(read) } else { read() };
            Ok((result?, attempt))
        });
        let attempt = match blocking.await? {
            ((page, true), _) => return Ok(page),
            (_, attempt) => attempt,
        };

        let store = self.clone();
        let last = on_decoding_thread(move || attempt(&store, EXPANDED_BYTES_MAX, None)).await;
        let (page, _) = last.ok_or_else(|| ReadError::Index { cause: "the read was interrupted".to_owned() })??;
        Ok(page)
    }
}
