//! The async runtime that openraft and the other tasks of one shard use.
//!
//! They run on Tokio. But a simulation must repeat a history exactly, and must be able to crash one member of several
//! in the same process. So all tasks of a shard belong to a `TaskGroup`, which draws their random numbers from one
//! seed, and can cancel them together.

mod watch;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use openraft::rt::AsyncRuntime;
use openraft::rt::deterministic_rng::DeterministicRng;
use openraft_rt_tokio::TokioRuntime;
use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinHandle};

/// Long enough for a simulated round trip.
const INLINE_PAUSE_MS_MAX: u64 = 8;

tokio::task_local! {
    static GROUP: Arc<TaskGroup>;
}

/// A task and all tasks that consensus starts from it. They must share one thread.
#[derive(Debug)]
pub struct TaskGroup {
    rng: AtomicU64,
    is_inline: bool,
    tasks: Mutex<Vec<AbortHandle>>,
}

impl TaskGroup {
    /// Creates a group without tasks, whose random numbers come from `seed`. With `is_inline`, disk work runs in the
    /// calling task instead of on another thread.
    pub fn new(seed: u64, is_inline: bool) -> Arc<Self> {
        Arc::new(Self { rng: AtomicU64::new(seed), is_inline, tasks: Mutex::default() })
    }

    pub fn spawn<T: Send + 'static>(self: &Arc<Self>, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        let handle = tokio::spawn(GROUP.scope(Arc::clone(self), task.boxed()));
        let mut tasks = self.tasks.lock();
        if tasks.len() == tasks.capacity() {
            tasks.retain(|task| !task.is_finished());
        }
        tasks.push(handle.abort_handle());
        handle
    }

    /// Cancels every task. None is polled again.
    pub fn cancel(&self) {
        self.tasks.lock().iter().for_each(AbortHandle::abort);
    }

    /// Cancels every task and waits until all are dropped. The caller must not belong to the group.
    pub async fn close(&self) {
        while !self.tasks.lock().iter().all(AbortHandle::is_finished) {
            self.cancel();
            tokio::task::yield_now().await;
        }
        self.tasks.lock().clear();
    }
}

/// Starts a task in the caller's group.
pub(crate) fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    current().spawn(task)
}

/// Runs disk work without blocking the shard's thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    if !current().is_inline {
        return tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?;
    }
    // Other tasks run before and after the work, as they do while another thread has it.
    let pause = || tokio::time::sleep(Duration::from_millis(random() % INLINE_PAUSE_MS_MAX));
    pause().await;
    let result = work();
    pause().await;
    result
}

/// The next number of the group's sequence (SplitMix64).
pub(crate) fn random() -> u64 {
    let state = current().rng.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The log store also works without an engine, and then outside any group.
fn current() -> Arc<TaskGroup> {
    GROUP.try_with(Arc::clone).unwrap_or_else(|_| TaskGroup::new(0, false))
}

/// openraft's view of the current [`TaskGroup`].
#[derive(Debug)]
pub struct Runtime(TokioRuntime);

type Seeded = DeterministicRng<TokioRuntime>;

impl AsyncRuntime for Runtime {
    type JoinError = tokio::task::JoinError;
    type JoinHandle<T: openraft::OptionalSend + 'static> = JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = openraft_rt_tokio::TokioInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + openraft::OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = <Seeded as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = openraft_rt_tokio::TokioMpsc;
    type Watch = watch::OrderedWatch;
    type Oneshot = openraft_rt_tokio::TokioOneshot;
    type Mutex<T: openraft::OptionalSend + 'static> = openraft_rt_tokio::TokioMutex<T>;

    fn spawn<T: Future<Output: Send + 'static> + Send + 'static>(future: T) -> JoinHandle<T::Output> {
        spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(duration: Duration, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(deadline: Self::Instant, future: F) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Seeded::scope(random(), async { Seeded::thread_rng() }).now_or_never().expect("the block does not wait")
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
