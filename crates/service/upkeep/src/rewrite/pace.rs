//! Keeps background work on files, such as compaction, from slowing down the writers, and lets the node stop it.
//!
//! That work runs on ordinary threads, which cannot be canceled like a task. It reports the bytes that it reads and
//! writes to a `Pace`, which sleeps as long as the rate limit requires. It also checks a `Stop` signal regularly, and
//! returns `Stopped` when that is set.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use daybook_command::StatusWatch;
use thiserror::Error;

/// The longest sleep between checks of the stop signal.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// The work was stopped on request.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error("stopped on request")]
pub struct Stopped;

/// A signal that stops the work. Clones share the same signal.
#[derive(Clone, Debug, Default)]
pub struct Stop {
    is_requested: Arc<AtomicBool>,
    shard: Option<StatusWatch>,
}

struct StopOnDrop(Stop);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.request_stop();
    }
}

impl Stop {
    /// Requests the stop when the result is dropped, so that a thread ends also if its task is cancelled.
    pub fn on_drop(&self) -> impl Send + use<> {
        StopOnDrop(self.clone())
    }

    /// This signal, which also stops the work when a shard closes. A replica cannot reopen while its files are in use.
    pub(crate) fn or_closed(&self, shard: StatusWatch) -> Self {
        Self { shard: Some(shard), ..self.clone() }
    }

    pub fn request_stop(&self) {
        self.is_requested.store(true, Ordering::Relaxed);
    }

    /// Withdraws the request, so that the signal can be used for further work.
    pub fn take_back(&self) {
        self.is_requested.store(false, Ordering::Relaxed);
    }

    /// Fails if the work must stop.
    pub fn look(&self) -> Result<(), Stopped> {
        let is_closed = self.shard.as_ref().is_some_and(|status| status.has_changed().is_err());
        if is_closed || self.is_requested.load(Ordering::Relaxed) { Err(Stopped) } else { Ok(()) }
    }

    pub fn sleep(&self, time: Duration) -> Result<(), Stopped> {
        let began = Instant::now();
        loop {
            self.look()?;
            let left = time.saturating_sub(began.elapsed());
            if left.is_zero() {
                return Ok(());
            }
            thread::sleep(left.min(SLEEP_MAX));
        }
    }
}

/// Counts the bytes of one piece of work.
#[derive(Debug)]
pub struct Pace {
    bytes_per_second_max: u64,
    stop: Stop,
    began: Instant,
    bytes: u64,
}

impl Pace {
    pub fn new(bytes_per_second_max: u64, stop: Stop) -> Self {
        Self { bytes_per_second_max, stop, began: Instant::now(), bytes: 0 }
    }

    /// Counts bytes read or written, and sleeps as long as the rate limit requires.
    pub fn worked(&mut self, bytes: u64) -> Result<(), Stopped> {
        self.bytes += bytes;
        let due = Duration::from_secs_f64(self.bytes as f64 / self.bytes_per_second_max.max(1) as f64);
        self.stop.sleep(due.saturating_sub(self.began.elapsed()))
    }
}
