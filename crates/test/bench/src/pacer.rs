//! Wakes writers when records are due.
//!
//! The runtime's timers have millisecond resolution, which would dominate the measured latency at thousands of records
//! per second. A sleeping thread is accurate to about 50 microseconds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::sync::Notify;

/// Minimum time between wake-ups, so that the client does not take CPU time from the server.
const STEP_MIN: Duration = Duration::from_micros(200);

#[derive(Debug)]
pub struct Pacer {
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Pacer {
    /// Wakes all of `writers` every `step` from `start` on.
    pub fn start(start: Instant, step: Duration, writers: Vec<Arc<Notify>>) -> anyhow::Result<Self> {
        let step = step.max(STEP_MIN);
        let is_over = Arc::new(AtomicBool::new(false));
        let seen = is_over.clone();
        let run = move || {
            let mut next = start;
            while !seen.load(Ordering::Relaxed) {
                std::thread::sleep(next.saturating_duration_since(Instant::now()));
                writers.iter().for_each(|writer| writer.notify_one());
                // Skip missed steps: the writers know which records are due.
                next = (next + step).max(Instant::now());
            }
        };
        let thread = std::thread::Builder::new().name("pacer".to_owned()).spawn(run)?;
        Ok(Self { is_over, thread: Some(thread) })
    }
}

impl Drop for Pacer {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread cannot panic, and there is no caller to report to.
            let _ = thread.join();
        }
    }
}
