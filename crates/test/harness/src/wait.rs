//! Waiting for a condition, never for a time.

use std::time::{Duration, Instant};

/// The polling interval: short compared to the wait, long compared to one check.
const PAUSE: Duration = Duration::from_millis(5);

/// Polls until `look` returns a value. Returns `None` on timeout.
pub fn wait_until<T>(timeout: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(seen) = look() {
            return Some(seen);
        }
        if Instant::now() >= deadline {
            return None;
        }
        std::thread::sleep(PAUSE);
    }
}

/// Polls until `look` succeeds. On timeout, fails the test with the last error.
pub fn eventually<T>(what: &str, timeout: Duration, mut look: impl FnMut() -> Result<T, String>) -> T {
    let mut last = String::new();
    let seen = wait_until(timeout, || look().map_err(|reason| last = reason).ok());
    seen.unwrap_or_else(|| panic!("{what}: timed out after {timeout:?}; last result: {last}"))
}
