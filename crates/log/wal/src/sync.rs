//! The thread that makes writes durable and notifies the waiting callers.
//!
//! Writers continue during an fdatasync, and the next one covers all their writes. A failed sync is never retried: the
//! kernel may have discarded the dirty pages, so a retry could falsely succeed. Any failure poisons the log until it is
//! reopened.
//!
//! A *segment* is one file of the WAL. A new one can be *provisional*: it has a temporary name until this thread has
//! synced its header. Tests can run a log without threads, and a task then does this work.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use daybook_types::Lsn;
use daybook_world::{Disk, DiskError};
use parking_lot::{Condvar, Mutex};

use crate::error::{Failure, FailureCause};
use crate::format::Seq;
use crate::index::SegmentFile;
use crate::options::{OS_SYNC_SEGMENTS, Options, SyncPolicy, UNSYNCED_BYTES_MAX, WAITING_APPENDS_MAX};
use crate::provisional;

pub(crate) type OnDurable = Box<dyn FnOnce(Result<(), Failure>) + Send>;

#[derive(Debug)]
pub(crate) struct Syncer {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Unsynced bytes at which a sync starts unasked.
    due_bytes: Option<u64>,
    unsynced_bytes_max: u64,
    state: Mutex<SyncState>,
    /// There may be something to do.
    work: Condvar,
    /// Only in a log without threads: the task that waits for work.
    task: Option<Mutex<Waker>>,
    /// A sync is done, or there won't be one.
    room: Condvar,
    durable_seq: AtomicU64,
    failed: OnceLock<Failure>,
}

#[derive(Default)]
struct SyncState {
    waiting: Vec<OnDurable>,
    /// Callers that wait only until all segments have durable headers and names.
    waiting_for_names: Vec<OnDurable>,
    /// Segments and their unsynced bytes, oldest first.
    files: Vec<(Arc<SegmentFile>, u64)>,
    /// Segments that do not have their final names.
    provisional: Vec<Arc<SegmentFile>>,
    /// A segment was renamed.
    names_changed: bool,
    /// A sync was requested, regardless of the policy.
    asked: bool,
    /// A sync or its callbacks are running. The next sync begins after that.
    syncing: bool,
    unsynced_bytes: u64,
    written: Written,
    durable_last: Option<Lsn>,
    /// Truncations so far: a sync that began before one says nothing about the LSNs after it.
    truncations: u64,
    stopping: bool,
}

impl std::fmt::Debug for SyncState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State")
            .field("waiting", &self.waiting.len())
            .field("written", &self.written)
            .finish_non_exhaustive()
    }
}

/// The write position.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Written {
    pub seq: Seq,
    pub last: Option<Lsn>,
}

/// What one sync covers. Lives as long as the thread, so that its buffers are made once.
#[derive(Default)]
struct Batch {
    waiting: Vec<OnDurable>,
    files: Vec<(Arc<SegmentFile>, u64)>,
    provisional: Vec<Arc<SegmentFile>>,
    names_changed: bool,
    bytes: u64,
    /// `None` if it covers only headers and names.
    written: Option<Written>,
    truncations: u64,
}

impl Syncer {
    /// All that was `written` so far is durable.
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf, options: &Options, written: Written, threads: bool) -> Self {
        let state = SyncState { written, durable_last: written.last, ..SyncState::default() };
        let due_bytes = (options.sync == SyncPolicy::Os).then_some(OS_SYNC_SEGMENTS * options.segment_bytes);
        Self {
            disk,
            dir,
            due_bytes,
            unsynced_bytes_max: UNSYNCED_BYTES_MAX.max(2 * due_bytes.unwrap_or(0)),
            state: Mutex::new(state),
            work: Condvar::new(),
            task: (!threads).then(|| Mutex::new(Waker::noop().clone())),
            room: Condvar::new(),
            durable_seq: AtomicU64::new(written.seq.0),
            failed: OnceLock::new(),
        }
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failed.get()
    }

    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.failed.get().map_or(Ok(()), |failure| Err(failure.clone()))
    }

    pub(crate) fn durable_seq(&self) -> Seq {
        Seq(self.durable_seq.load(Ordering::Acquire))
    }

    pub(crate) fn durable_last(&self) -> Option<Lsn> {
        self.state.lock().durable_last
    }

    /// Poisons the log if it is not already poisoned, and returns the first failure.
    pub(crate) fn fail(&self, cause: impl Into<FailureCause>) -> Failure {
        let state = self.state.lock();
        let failure = self.failed.get_or_init(|| {
            let failure = Failure::from(cause.into());
            if !matches!(failure.cause(), FailureCause::Closed) {
                tracing::error!(dir = %self.dir.display(), disk_full = failure.is_disk_full(), "{failure}; reads continue");
            }
            failure
        });
        let failure = failure.clone();
        drop(state);
        self.wake();
        self.room.notify_all();
        failure
    }

    /// Whether a quarter of both limits is still free. If not, a sync is running or due.
    pub(crate) fn has_room(&self) -> bool {
        let state = self.state.lock();
        self.failed.get().is_some()
            || (state.unsynced_bytes <= self.unsynced_bytes_max / 4 * 3
                && state.waiting.len() <= WAITING_APPENDS_MAX / 4 * 3)
    }

    /// Waits while too much is unsynced.
    pub(crate) fn wait_for_room(&self) {
        let mut state = self.state.lock();
        while self.failed.get().is_none()
            && (state.unsynced_bytes > self.unsynced_bytes_max || state.waiting.len() >= WAITING_APPENDS_MAX)
        {
            state.asked = true;
            if self.task.is_some() {
                drop(state);
                return self.run_until_idle();
            }
            self.wake();
            self.room.wait(&mut state);
        }
    }

    /// Bytes up to `written` are in `file`. Called in the order of writing.
    pub(crate) fn note_written(&self, file: &Arc<SegmentFile>, bytes: u64, written: Written) {
        let mut state = self.state.lock();
        assert!(state.written.seq < written.seq, "records are written in the order of their numbers");

        match state.files.last_mut() {
            Some((last, unsynced)) if Arc::ptr_eq(last, file) => *unsynced += bytes,
            _ => state.files.push((file.clone(), bytes)),
        }
        state.unsynced_bytes += bytes;
        state.written = written;
        let due = self.is_due(&state);
        drop(state);
        if due {
            self.wake();
        }
    }

    /// The log ends with `last` now.
    pub(crate) fn note_truncated(&self, last: Option<Lsn>) {
        let mut state = self.state.lock();
        state.truncations += 1;
        state.durable_last = state.durable_last.min(last);
    }

    /// A new segment has its name; no record in it is durable before the directory is.
    pub(crate) fn note_name(&self) {
        self.state.lock().names_changed = true;
    }

    /// `segment` needs its final name. Its sync starts at once, while the file is still nearly empty.
    pub(crate) fn note_provisional(&self, segment: &Arc<SegmentFile>) {
        self.state.lock().provisional.push(segment.clone());
        self.wake();
    }

    /// The removal of `segment` is durable, so no recovery will miss its unsynced records.
    pub(crate) fn note_removed(&self, segment: &Arc<SegmentFile>) {
        let mut state = self.state.lock();
        if let Some(at) = state.files.iter().position(|(file, _)| Arc::ptr_eq(file, segment)) {
            state.unsynced_bytes -= state.files.remove(at).1;
        }
    }

    /// Starts a sync in the background.
    pub(crate) fn ask(&self) {
        self.state.lock().asked = true;
        self.wake();
    }

    /// Calls `on_named` once the existing segments have durable headers and names. After a failure it may not be called.
    pub(crate) fn call_when_named(&self, on_named: OnDurable) -> Result<(), Failure> {
        self.state.lock().waiting_for_names.push(on_named);
        self.wake();
        self.check()
    }

    /// Arranges for `on_durable` to be called once all writes so far are durable.
    pub(crate) fn call_when_durable(&self, on_durable: OnDurable) -> Result<(), Failure> {
        let mut state = self.state.lock();
        self.check()?;
        state.waiting.push(on_durable);
        drop(state);
        self.wake();
        Ok(())
    }

    /// Syncs on the caller's thread if no sync is running or awaited; otherwise behaves like `call_when_durable`. For a
    /// single writer, switching between two threads costs as much as a sync on a fast disk.
    pub(crate) fn sync_here(&self, on_durable: OnDurable) -> Result<(), Failure> {
        let mut state = self.state.lock();
        self.check()?;
        if state.syncing || !state.waiting.is_empty() {
            state.waiting.push(on_durable);
            drop(state);
            self.wake();
            return Ok(());
        }
        let mut batch = Batch { waiting: vec![on_durable], ..Batch::default() };
        batch.take(&mut state, true);
        drop(state);
        self.sync(&mut batch);
        if self.is_work_left() {
            self.wake();
        }
        Ok(())
    }

    /// Returns once all written so far is durable.
    pub(crate) fn wait_until_durable(&self) -> Result<(), Failure> {
        let (done, result) = std::sync::mpsc::sync_channel(1);
        self.call_when_durable(Box::new(move |result| drop(done.send(result))))?;
        if self.task.is_some() {
            self.run_until_idle();
        }
        result.recv().unwrap_or_else(|_| Err(self.fail(FailureCause::Closed)))
    }

    /// Lets `run` return once nothing waits.
    pub(crate) fn stop(&self) {
        self.state.lock().stopping = true;
        self.wake();
    }

    /// The thread.
    pub(crate) fn run(&self) {
        self.work(true);
    }

    pub(crate) fn run_until_idle(&self) {
        self.work(false);
    }

    /// Ready with true if there is work, and with false if the log is closed.
    pub(crate) fn poll_due(&self, context: &Context<'_>) -> Poll<bool> {
        if let Some(task) = &self.task {
            task.lock().clone_from(context.waker());
        }
        let state = self.state.lock();
        let due = if self.failed.get().is_some() { !state.waiting.is_empty() } else { self.is_due(&state) };
        if due || state.stopping { Poll::Ready(due) } else { Poll::Pending }
    }

    fn wake(&self) {
        self.work.notify_one();
        if let Some(task) = &self.task {
            task.lock().wake_by_ref();
        }
    }

    fn work(&self, until_stopped: bool) {
        let mut batch = Batch::default();
        let mut state = self.state.lock();
        loop {
            if let Some(failure) = self.failed.get() {
                if !state.waiting.is_empty() {
                    std::mem::swap(&mut batch.waiting, &mut state.waiting);
                    drop(state);
                    notify_durable(&mut batch.waiting, &Err(failure.clone()));
                    state = self.state.lock();
                    continue;
                }
            } else if self.is_due(&state) {
                let with_records = self.are_records_due(&state);
                batch.take(&mut state, with_records);
                drop(state);
                self.sync(&mut batch);
                state = self.state.lock();
                continue;
            }
            if !until_stopped || (state.stopping && !state.syncing) {
                return;
            }
            self.work.wait(&mut state);
        }
    }

    fn sync(&self, batch: &mut Batch) {
        let result = match batch.sync(&*self.disk, &self.dir) {
            Ok(()) => {
                self.note_durable(batch);
                Ok(())
            }
            Err(error) => Err(self.fail(error)),
        };
        notify_durable(&mut batch.waiting, &result);
        // Clear the flag only now, so that callbacks of a later sync cannot run before those of this one.
        self.state.lock().syncing = false;
    }

    fn is_work_left(&self) -> bool {
        let state = self.state.lock();
        self.is_due(&state) || state.stopping
    }

    fn is_due(&self, state: &SyncState) -> bool {
        !state.syncing
            && (self.are_records_due(state) || !state.provisional.is_empty() || !state.waiting_for_names.is_empty())
    }

    fn are_records_due(&self, state: &SyncState) -> bool {
        state.asked || !state.waiting.is_empty() || self.due_bytes.is_some_and(|due| state.unsynced_bytes >= due)
    }

    fn note_durable(&self, batch: &Batch) {
        let Some(written) = batch.written else { return };
        self.durable_seq.store(written.seq.0, Ordering::Release);
        let mut state = self.state.lock();
        if state.truncations == batch.truncations {
            state.durable_last = written.last;
        }
        state.unsynced_bytes -= batch.bytes;
        drop(state);
        self.room.notify_all();
    }
}

impl Batch {
    fn take(&mut self, state: &mut SyncState, with_records: bool) {
        state.syncing = true;
        self.waiting.append(&mut state.waiting_for_names);
        std::mem::swap(&mut self.provisional, &mut state.provisional);
        self.names_changed = std::mem::take(&mut state.names_changed) || !self.provisional.is_empty();
        self.written = with_records.then_some(state.written);
        if with_records {
            self.waiting.append(&mut state.waiting);
            std::mem::swap(&mut self.files, &mut state.files);
            state.asked = false;
            self.bytes = state.unsynced_bytes;
            self.truncations = state.truncations;
        }
    }

    fn sync(&mut self, disk: &dyn Disk, dir: &std::path::Path) -> Result<(), DiskError> {
        for (segment, _) in self.files.drain(..) {
            segment.file.sync_data()?;
        }
        for segment in self.provisional.drain(..) {
            provisional::confirm(disk, &*segment.file, &segment.path)?;
        }
        if self.names_changed {
            disk.sync_dir(dir)?;
        }
        Ok(())
    }
}

fn notify_durable(waiting: &mut Vec<OnDurable>, result: &Result<(), Failure>) {
    for on_durable in waiting.drain(..) {
        // The other callbacks must run even if one panics.
        if catch_unwind(AssertUnwindSafe(|| on_durable(result.clone()))).is_err() {
            tracing::error!("a sync callback of the log panicked");
        }
    }
}
