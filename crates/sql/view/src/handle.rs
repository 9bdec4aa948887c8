//! The handle through which other components read a view.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::scalar::ScalarValue;
use daybook_types::{Lsn, Offset};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::SnapshotError;
use crate::rejected::{RejectedRecord, RejectedSummary};
use crate::shared::{Shared, Stop};
use crate::snapshot::Snapshot;
use crate::status::{ViewState, ViewStatus};
use crate::subscription::Subscription;

/// Reads one view. Clones are cheap.
#[derive(Clone)]
pub struct ViewHandle {
    pub(crate) shared: Arc<Shared>,
}

/// A view without a definition. It is built from the log, maintained while this value lives, and removed on drop.
pub struct TemporaryView {
    pub(crate) handle: ViewHandle,
}

impl ViewHandle {
    pub fn name(&self) -> &str {
        &self.shared.name
    }

    /// False for an earlier or later view with the same name.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Without columns if the view's query can't be planned any more; then the view is stalled.
    pub fn schema(&self) -> SchemaRef {
        Arc::clone(&self.shared.schema)
    }

    /// The columns that identify a row, if known. Empty: there is one row at most.
    pub fn key(&self) -> Option<Vec<usize>> {
        self.shared.key.clone()
    }

    /// Watches the latest readable LSN. Receivers also wake when the view stalls.
    pub fn lsn(&self) -> watch::Receiver<Lsn> {
        self.shared.lsn.subscribe()
    }

    /// The latest readable LSN.
    pub fn latest(&self) -> Lsn {
        *self.shared.lsn.borrow()
    }

    /// Waits up to `wait_max` until the view is readable at `lsn`. Fails immediately if the view is stalled.
    pub async fn wait(&self, lsn: Lsn, wait_max: Duration) -> Result<(), SnapshotError> {
        let mut seen = self.lsn();
        let reached = async {
            loop {
                if self.shared.is_stopped() {
                    return Err(self.shared.refusal(lsn));
                }
                if *seen.borrow_and_update() >= lsn {
                    return Ok(());
                }
                if seen.changed().await.is_err() {
                    return Err(self.shared.refusal(lsn));
                }
            }
        };
        timeout(wait_max, reached).await.unwrap_or_else(|_| Err(self.shared.refusal(lsn)))
    }

    /// The rows as of exactly `at`, in no order, all at once.
    pub fn snapshot(&self, at: Lsn) -> Result<Vec<RecordBatch>, SnapshotError> {
        self.scan(at)?.collect()
    }

    /// The rows as of exactly `at`, in batches, unaffected by later changes. Blocks while reading from disk.
    pub fn scan(&self, at: Lsn) -> Result<Snapshot, SnapshotError> {
        self.shared.snapshot(Some(at))
    }

    /// Looks up the rows with this key as of exactly `at`, without a scan. Returns `None` if the view has no key with
    /// that number of columns.
    pub fn lookup(&self, at: Lsn, key: &[ScalarValue]) -> Result<Option<Vec<RecordBatch>>, SnapshotError> {
        self.shared.lookup(at, key)
    }

    /// Subscribes to the changes after `from`. If they are no longer retained, the first `next` fails.
    pub fn subscribe(&self, from: Lsn) -> Subscription {
        Subscription::new(Arc::clone(&self.shared), from)
    }

    /// The rows as of now, and the changes after that.
    pub fn snapshot_and_subscribe(&self) -> Result<(Snapshot, Subscription), SnapshotError> {
        let snapshot = self.shared.snapshot(None)?;
        let subscription = self.subscribe(snapshot.lsn);
        Ok((snapshot, subscription))
    }

    /// The most recently rejected records, oldest first.
    pub fn rejected(&self) -> Vec<RejectedRecord> {
        self.shared.rejected.lock().latest()
    }

    /// `None` if no record was rejected.
    pub fn rejected_summary(&self) -> Option<RejectedSummary> {
        self.shared.rejected.lock().summary()
    }

    pub fn status(&self) -> ViewStatus {
        let shared = &self.shared;
        let (oldest, rows, memory_bytes) = match &*shared.kept.read() {
            Some(kept) => (kept.window.oldest(), kept.result.count(), kept.result.bytes() as u64),
            None => (Lsn(0), 0, 0),
        };
        let lsn = *shared.lsn.borrow();
        let (lag_records, lag_ms) = self.lag(lsn);
        let about = shared.about.lock();
        ViewStatus {
            name: shared.name.clone(),
            state: shared.state.lock().clone(),
            lsn,
            oldest,
            lag_records,
            lag_ms,
            rows,
            state_bytes: about.state_bytes,
            memory_bytes,
            rejected: shared.rejected.lock().total(),
            checkpoint: about.checkpoint,
            topic: shared.topic.clone(),
            operators: about.operators.clone(),
        }
    }

    /// Makes the view's state durable, as of now or later: for a copy of the data directory, and for tests.
    pub async fn checkpoint_and_wait(&self) {
        let mut checkpoints = self.shared.checkpoints.subscribe();
        self.shared.wants_checkpoint.store(true, Ordering::Release);
        self.shared.stop.send_modify(|_| {});
        // An error means that the view has ended and there is nothing left to store.
        let _ = checkpoints.changed().await;
    }

    /// Whether the view was asked to stop.
    pub fn is_stopping(&self) -> bool {
        *self.shared.stop.borrow() != Stop::Not
    }

    /// Records that aren't in the view, and the age of the oldest of them.
    pub(crate) fn lag(&self, lsn: Lsn) -> (u64, u64) {
        let shared = &self.shared;
        let about = shared.about.lock();
        let cut = shared.shard.cut_of(&about.topics);
        let mut records = 0;
        for (partition, cut) in cut.partitions() {
            let start = || shared.shard.partition(partition).map_or(Offset(0), |ends| ends.start_offset);
            let read = about.ends.get(&partition).copied().unwrap_or_else(|| start().0);
            records += u64::try_from(cut.end.0 - read).unwrap_or(0);
        }
        if records == 0 {
            return (0, 0);
        }
        let next =
            shared.shard.cuts_after(lsn, about.topics.clone(), 1).and_then(|cuts| cuts.first().map(|cut| cut.time));
        let since = next.filter(|time| time.0 >= 0).unwrap_or(cut.time);
        let age_ms = if since.0 < 0 { 0 } else { shared.clock.now_ms() - since.0 };
        (records, u64::try_from(age_ms).unwrap_or(0))
    }
}

impl std::fmt::Debug for ViewHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ViewHandle").field("name", &self.shared.name).finish_non_exhaustive()
    }
}

impl Deref for TemporaryView {
    type Target = ViewHandle;

    fn deref(&self) -> &ViewHandle {
        &self.handle
    }
}

impl Drop for TemporaryView {
    fn drop(&mut self) {
        self.handle.shared.stop.send_replace(Stop::Drop);
        self.handle.shared.set_state(ViewState::Dropped);
    }
}
