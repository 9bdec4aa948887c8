//! Threads for futures that may block, such as the jobs of tables, views and sinks.
//!
//! A node can have thousands of jobs, so a thread for each is too much. But a pool of fixed size would let a few slow
//! jobs block all others, because one step can take hours and cannot always yield.
//!
//! One poll of a job is a *turn*. An idle job holds no thread. A turn may block or compute without limit: if jobs are
//! waiting and no turn has begun for [`STALL_MAX`], a thread is added. The number of threads is therefore at most that
//! of the busy jobs, plus one idle thread for each core.
//!
//! Waking another thread costs more than a short turn. So a job that a turn wakes is *deferred*: the same thread takes
//! it next. One small change thus passes through its tables and their views on one thread. The other threads get the
//! deferred jobs if these are many, if the next turn was slow the last time, or after [`DEFERRAL_MAX`].

use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::num::NonZero;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// Longer than the step of a live view, and short compared with the 10 ms within which it should be fresh.
const STALL_MAX: Duration = Duration::from_millis(2);
/// A busy pool looks for deferred jobs this often, so a shorter time would cost the wake-ups that deferring saves.
const DEFERRAL_MAX: Duration = Duration::from_millis(8);
const DEFERRED_JOBS_MAX: usize = 16;
/// No job is deferred behind one whose last turn took longer.
const SHORT_TURN_MAX: Duration = Duration::from_millis(1);

thread_local! {
    /// The pool to which this thread belongs.
    static OWN_POOL: Cell<*const Threads> = const { Cell::new(std::ptr::null()) };
}

/// Runs jobs. Its threads end when it is dropped and all jobs have finished.
pub struct Pool(Arc<Threads>);

/// A future that runs in a pool. Dropping this does not stop it.
pub struct Job(Arc<Task>);

struct Threads {
    name: &'static str,
    stack_bytes: usize,
    cores: usize,
    queue: Mutex<Queue>,
    has_work: Condvar,
    /// Wakes the *watcher*, the thread that adds others and passes deferred jobs to them.
    needs_watcher: Condvar,
}

#[derive(Default)]
struct Queue {
    ready: VecDeque<Arc<Task>>,
    threads: usize,
    idle_threads: usize,
    turns: u64,
    unfinished_jobs: usize,
    /// Whether a job was deferred since the watcher began its last wait.
    has_deferred: bool,
    /// Whether the watcher waits without a time limit.
    is_watcher_asleep: bool,
    is_closed: bool,
}

struct Task {
    threads: Arc<Threads>,
    phase: Mutex<Phase>,
    was_slow: AtomicBool,
    has_finished: Condvar,
    work: Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    /// In the queue, or woken during its turn.
    Woken,
    Running,
    Finished,
}

impl Pool {
    /// Starts a pool whose threads have this name and this much stack.
    pub fn start(name: &'static str, stack_bytes: usize) -> io::Result<Self> {
        let threads = Arc::new(Threads {
            name,
            stack_bytes,
            cores: std::thread::available_parallelism().map_or(1, NonZero::get),
            queue: Mutex::default(),
            has_work: Condvar::new(),
            needs_watcher: Condvar::new(),
        });

        let watched = Arc::clone(&threads);
        crate::spawn_detached("pool-watcher", move || watched.watch())?;
        Ok(Self(threads))
    }

    /// Runs `future` until it is ready or panics.
    pub fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) -> Job {
        let task = Arc::new(Task {
            threads: Arc::clone(&self.0),
            phase: Mutex::new(Phase::Idle),
            was_slow: AtomicBool::new(true),
            has_finished: Condvar::new(),
            work: Mutex::new(Some(Box::pin(future))),
        });

        self.0.queue.lock().unfinished_jobs += 1;
        task.wake_by_ref();
        Job(task)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.needs_watcher.notify_one();
    }
}

impl Job {
    pub fn is_finished(&self) -> bool {
        *self.0.phase.lock() == Phase::Finished
    }

    /// Blocks until the future has finished and is dropped.
    pub fn join(self) {
        self.0.has_finished.wait_while(&mut self.0.phase.lock(), |phase| *phase != Phase::Finished);
    }
}

impl Threads {
    fn watch(self: Arc<Self>) {
        let mut queue = self.queue.lock();
        let mut has_failed = false;
        while !queue.has_ended() {
            if queue.has_backlog() {
                let turns = queue.turns;
                MutexGuard::unlocked(&mut queue, || std::thread::sleep(STALL_MAX));
                if queue.has_backlog() && (queue.turns == turns || queue.threads < self.cores) {
                    let added = self.add(&mut queue);
                    if let Some(error) = added.as_ref().err().filter(|_| !has_failed) {
                        tracing::error!(pool = self.name, %error, "cannot start a thread; work is delayed until resources are free");
                    }
                    has_failed = added.is_err();
                }
            } else if std::mem::take(&mut queue.has_deferred) {
                self.needs_watcher.wait_for(&mut queue, DEFERRAL_MAX);
            } else {
                queue.is_watcher_asleep = true;
                self.needs_watcher.wait(&mut queue);
                queue.is_watcher_asleep = false;
                continue;
            }

            if !queue.ready.is_empty() {
                self.has_work.notify_all();
            }
        }
        self.has_work.notify_all();
    }

    fn add(self: &Arc<Self>, queue: &mut Queue) -> io::Result<()> {
        let threads = Arc::clone(self);
        let thread = std::thread::Builder::new().name(self.name.to_owned()).stack_size(self.stack_bytes);
        thread.spawn(move || threads.work())?;
        queue.threads += 1;
        queue.idle_threads += 1;
        Ok(())
    }

    fn work(&self) {
        OWN_POOL.set(self);
        let mut queue = self.queue.lock();
        loop {
            let Some(task) = queue.ready.pop_front() else {
                if queue.has_ended() || queue.idle_threads > self.cores {
                    break;
                }
                self.has_work.wait(&mut queue);
                continue;
            };

            queue.turns += 1;
            queue.idle_threads -= 1;
            if !queue.ready.is_empty() {
                self.announce(&mut queue, !task.was_slow.load(Ordering::Relaxed));
            }

            match MutexGuard::unlocked(&mut queue, || task.take_turn()) {
                Phase::Woken => queue.ready.push_back(task),
                Phase::Finished => queue.unfinished_jobs -= 1,
                Phase::Idle | Phase::Running => {}
            }
            queue.idle_threads += 1;
        }

        queue.threads -= 1;
        queue.idle_threads -= 1;
        self.needs_watcher.notify_one();
    }

    /// Makes sure that the ready jobs get a turn. `may_defer` if the calling thread will soon take them.
    fn announce(&self, queue: &mut Queue, may_defer: bool) {
        let needs_watcher = if may_defer && queue.ready.len() <= DEFERRED_JOBS_MAX {
            queue.has_deferred = true;
            queue.is_watcher_asleep
        } else {
            self.has_work.notify_one();
            queue.has_backlog()
        };

        if needs_watcher {
            self.needs_watcher.notify_one();
        }
    }
}

impl Queue {
    fn has_backlog(&self) -> bool {
        self.ready.len() > self.idle_threads
    }

    fn has_ended(&self) -> bool {
        self.is_closed && self.unfinished_jobs == 0
    }
}

impl Task {
    /// Returns the new phase.
    fn take_turn(self: &Arc<Self>) -> Phase {
        *self.phase.lock() = Phase::Running;
        let began = Instant::now();
        let waker = Waker::from(Arc::clone(self));
        let finished = self.work.lock().take_if(|future| {
            let poll = || future.as_mut().poll(&mut Context::from_waker(&waker)).is_ready();
            catch_unwind(AssertUnwindSafe(poll)).unwrap_or(true)
        });
        let is_finished = finished.is_some();
        drop(finished);
        self.was_slow.store(began.elapsed() > SHORT_TURN_MAX, Ordering::Relaxed);

        let mut phase = self.phase.lock();
        if is_finished {
            *phase = Phase::Finished;
            self.has_finished.notify_all();
        } else if *phase == Phase::Running {
            *phase = Phase::Idle;
        }
        *phase
    }
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        let mut phase = self.phase.lock();
        if *phase == Phase::Finished || std::mem::replace(&mut *phase, Phase::Woken) != Phase::Idle {
            return;
        }
        drop(phase);

        let mut queue = self.threads.queue.lock();
        queue.ready.push_back(Arc::clone(&self));
        self.threads.announce(&mut queue, OWN_POOL.get() == Arc::as_ptr(&self.threads));
    }
}

#[cfg(test)]
mod tests;
