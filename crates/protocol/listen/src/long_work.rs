//! Keeps the parsing and handling of a large request from delaying other connections.
//!
//! The thread hands its other tasks to another thread of the runtime first (`block_in_place`), so the work can borrow
//! from its caller. One such piece of work runs per processor, which limits the memory of requests that are being
//! parsed.

use std::cell::Cell;
use std::num::NonZero;
use std::pin::pin;
use std::sync::LazyLock;

use parking_lot::{Condvar, Mutex};
use tokio::runtime::{Handle, RuntimeFlavor};

/// Parsing this many bytes takes about a millisecond.
const SHORT_BYTES_MAX: usize = 256 * 1024;

static FREE_TURNS: LazyLock<Mutex<usize>> =
    LazyLock::new(|| Mutex::new(std::thread::available_parallelism().map_or(1, NonZero::get)));
static TURN_ENDED: Condvar = Condvar::new();

thread_local! {
    static HAS_TURN: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, whose time grows with `bytes`. It must not wait for other requests.
pub fn run_sized<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    let has_threads =
        || Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread);
    if bytes <= SHORT_BYTES_MAX || HAS_TURN.get() || !has_threads() {
        return work();
    }

    tokio::task::block_in_place(|| {
        let _turn = Turn::wait();
        work()
    })
}

/// Applies [`run_sized`] to each poll of `work`.
pub async fn poll_sized<T>(bytes: usize, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    std::future::poll_fn(|context| run_sized(bytes, || work.as_mut().poll(context))).await
}

struct Turn;

impl Turn {
    fn wait() -> Self {
        let mut free = FREE_TURNS.lock();
        TURN_ENDED.wait_while(&mut free, |free| *free == 0);

        *free -= 1;
        HAS_TURN.set(true);
        Self
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        HAS_TURN.set(false);
        *FREE_TURNS.lock() += 1;
        TURN_ENDED.notify_one();
    }
}

#[cfg(test)]
mod tests;
