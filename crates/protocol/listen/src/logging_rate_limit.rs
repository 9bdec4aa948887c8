//! Limits the rate of log lines about misbehaving clients. Anyone who can reach a port can cause such a line, and must
//! not be able to fill the disk or hide other messages with them. The next line that is written says how many were
//! omitted.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Allows a fixed number of lines per window and counts the rest.
#[derive(Debug)]
pub struct LogLimit {
    lines_max: u32,
    window: Duration,
    state: Mutex<RateLimitState>,
}

#[derive(Debug)]
struct RateLimitState {
    window_start: Instant,
    lines: u32,
    suppressed: u64,
}

impl LogLimit {
    pub fn new(lines_max: u32, window: Duration, now: Instant) -> Self {
        Self { lines_max, window, state: Mutex::new(RateLimitState { window_start: now, lines: 0, suppressed: 0 }) }
    }

    /// If a line may be written now, returns the number of lines suppressed since the last one.
    pub fn admit(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        if now.saturating_duration_since(state.window_start) >= self.window {
            state.window_start = now;
            state.lines = 0;
        }
        if state.lines == self.lines_max {
            state.suppressed += 1;
            return None;
        }
        state.lines += 1;
        Some(std::mem::take(&mut state.suppressed))
    }
}

#[cfg(test)]
mod tests;
