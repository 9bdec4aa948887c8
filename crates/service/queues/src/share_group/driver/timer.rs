//! The timer with which share groups expire record locks and silent members.
//!
//! There can be very many deadlines, so they do not each get a task. One task sleeps until the earliest, and a callback
//! then handles all that are due. Code that adds an earlier deadline wakes the task.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::delivery::MonotonicMs;

pub(super) struct Timer {
    start: Instant,
    notify: Notify,
    /// `None` without a deadline, and during a tick, which can miss a deadline that is added meanwhile.
    wakes_at: Mutex<Option<MonotonicMs>>,
}

impl Timer {
    pub fn new() -> Self {
        Self { start: Instant::now(), notify: Notify::new(), wakes_at: Mutex::default() }
    }

    pub fn now(&self) -> MonotonicMs {
        MonotonicMs(u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    pub fn wake_for(&self, deadline: MonotonicMs) {
        if self.wakes_at.lock().is_none_or(|wakes_at| deadline < wakes_at) {
            self.notify.notify_one();
        }
    }

    /// Calls `tick` at each deadline and whenever the timer is woken. `tick` must handle everything that is due, and
    /// return the next deadline.
    pub async fn run(&self, tick: impl Fn(MonotonicMs) -> Option<MonotonicMs>) {
        loop {
            *self.wakes_at.lock() = None;
            let next = tick(self.now());
            *self.wakes_at.lock() = next;

            // A deadline that overflows the clock is treated as no deadline.
            match next.and_then(|deadline| self.start.checked_add(Duration::from_millis(deadline.0))) {
                Some(at) => drop(timeout_at(at, self.notify.notified()).await),
                None => self.notify.notified().await,
            }
        }
    }
}
