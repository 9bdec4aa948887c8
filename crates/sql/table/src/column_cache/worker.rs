//! The one background thread that writes the files (*chunks*) of the column cache.
//!
//! Each relation can have one job, which is a closure from `ChunkSet::request`. A `ChunkSet` has the chunks of one
//! relation. A call of the closure writes about one chunk, and returns a [`WorkStatus`] that says when to call it
//! again. So all relations take turns. Every two seconds, the thread also deletes the chunks of dropped relations, and
//! checks the free space of the disk. It sleeps while the cache has no files and no jobs.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use crate::column_cache::cache::CacheInner;
use crate::column_cache::pacing::Pacing;
use crate::column_cache::set::UNSCANNED_FULL_PAUSE;
use crate::column_cache::{CacheError, CachedRelation, ChunkSet};

/// How often the free space of the disk and the existence of relations are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The statement whose scan has requested a chunk is still running, and needs the processor and the disk. If it changes
/// the rows, the chunk would also be outdated at once.
pub(super) const REQUEST_DELAY: Duration = Duration::from_millis(500);
/// Lowers the priority of the thread, to about a tenth of the share that the other threads of the process get.
const NICE_INCREMENT: i32 = 10;
/// The stack of the thread. It is large because decoding a nested value is recursive.
const STACK_BYTES: usize = 64 << 20;

type Work = Box<dyn FnMut(&ChunkSet) -> Result<WorkStatus, CacheError> + Send>;

/// Whether the work of a [`crate::column_cache::ChunkSet::request`] must be called again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkStatus {
    More,
    /// Like `More`, with only a short pause on a busy machine.
    Urgent,
    /// Like `More`, without any pause.
    Required,
    /// Call again after this time. With `CacheOptions::is_immediate`, which is for tests, it means `Done`.
    After(Duration),
    Done,
}

#[derive(Default)]
pub(crate) struct Worker {
    queue: Mutex<Queue>,
    changed: Condvar,
    /// Held from taking a job until it is back in the queue. It is locked before `queue`.
    working: Mutex<()>,
}

#[derive(Default)]
struct Queue {
    jobs: BTreeMap<CachedRelation, Job>,
    /// Whether to check although the cache has no files.
    needs_check: bool,
    is_closed: bool,
}

struct Job {
    set: ChunkSet,
    work: Work,
    due: Instant,
}

impl Worker {
    pub fn start(cache: &Arc<CacheInner>) -> io::Result<()> {
        let worker = Arc::clone(&cache.worker);
        let cache = Arc::downgrade(cache);
        let thread = std::thread::Builder::new().name("column-cache".to_owned()).stack_size(STACK_BYTES);

        // The thread can drop the cache, so the cache cannot join it. `daybook_world::spawn_detached` explains why the
        // handle must not be dropped.
        thread.spawn(move || worker.run(&cache)).map(std::mem::forget)
    }

    pub fn add(&self, set: ChunkSet, work: Work, delay: Duration) {
        let relation = set.identity().relation.clone();
        let mut queue = self.queue.lock();

        // The set keeps its turn.
        let due = Instant::now() + delay;
        let due = queue.jobs.get(&relation).map_or(due, |earlier| earlier.due.min(due));
        let _earlier = queue.jobs.insert(relation, Job { set, work, due });
        drop(queue);
        self.changed.notify_one();
    }

    pub fn request_check(&self) {
        self.queue.lock().needs_check = true;
        self.changed.notify_one();
    }

    /// Waits for the current call, and removes all work.
    pub fn clear(&self) {
        let _working = self.working.lock();
        let _jobs = std::mem::take(&mut self.queue.lock().jobs);
    }

    pub fn close(&self) {
        self.queue.lock().is_closed = true;
        self.changed.notify_one();
    }

    fn run(&self, cache: &Weak<CacheInner>) {
        daybook_world::platform().lower_thread_priority(NICE_INCREMENT);

        let mut checked_at = Instant::now();
        let mut pacing: Option<Pacing> = None;
        while let Some(inner) = cache.upgrade() {
            if std::mem::take(&mut self.queue.lock().needs_check) | (checked_at.elapsed() >= CHECK_INTERVAL) {
                checked_at = Instant::now();
                inner.check();
            }
            let next_check = (inner.files.total().disk_bytes > 0).then(|| checked_at + CHECK_INTERVAL);
            drop(inner);

            if self.work_once(&mut pacing) {
                pacing.take_if(|pacing| pacing.is_measurable()).into_iter().for_each(Pacing::pause);
            } else {
                pacing = None;
                self.wait(next_check);
            }
        }
    }

    /// Returns whether a job was due.
    fn work_once(&self, pacing: &mut Option<Pacing>) -> bool {
        let _working = self.working.lock();
        let Some(mut job) = self.take_due() else { return false };
        let pacing = pacing.get_or_insert_with(Pacing::begin);

        // A set accepts no work after it was deleted, and for some time after a failure.
        let call = || if job.set.accepts_work() { (job.work)(&job.set) } else { Ok(WorkStatus::Done) };
        let pause = match catch_unwind(AssertUnwindSafe(call)) {
            Ok(Ok(WorkStatus::More)) => Some(Duration::ZERO),
            Ok(Ok(WorkStatus::Urgent)) => {
                pacing.shorten();
                Some(Duration::ZERO)
            }
            Ok(Ok(WorkStatus::Required)) => {
                *pacing = Pacing::begin();
                Some(Duration::ZERO)
            }
            Ok(Ok(WorkStatus::After(pause))) => Some(pause),
            Ok(Ok(WorkStatus::Done)) => None,
            Ok(Err(error)) => {
                job.set.note_failure(&error);
                None
            }
            Err(_) => {
                tracing::error!(relation = ?job.set.identity().relation, "writing a chunk has failed; please report this");
                job.set.pause_work(UNSCANNED_FULL_PAUSE);
                None
            }
        };

        let mut queue = self.queue.lock();
        let relation = job.set.identity().relation.clone();
        if let Some(pause) = pause.filter(|_| !queue.jobs.contains_key(&relation)) {
            queue.jobs.insert(relation, Job { due: Instant::now() + pause, ..job });
        }
        true
    }

    fn take_due(&self) -> Option<Job> {
        let mut queue = self.queue.lock();
        let (relation, job) = queue.jobs.iter().min_by_key(|(_, job)| job.due)?;
        let relation = (job.due <= Instant::now()).then(|| relation.clone())?;
        queue.jobs.remove(&relation)
    }

    fn wait(&self, next_check: Option<Instant>) {
        let mut queue = self.queue.lock();
        if queue.is_closed || queue.needs_check {
            return;
        }

        match queue.jobs.values().map(|job| job.due).chain(next_check).min() {
            Some(time) => {
                self.changed.wait_until(&mut queue, time);
            }
            None => self.changed.wait(&mut queue),
        }
    }
}
