//! A replaceable source of the time, and the system's implementation of it. Code that reads `SystemTime` directly, as
//! for statistics of sessions, is not affected by a replacement.
//!
//! Tests and simulations pass a clock of their own, so that they can make it jump or stop. The trait separates the time
//! of day, which an operator can set wrongly, from the elapsed time, which cannot be set.

use std::fmt;
use std::path::PathBuf;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// A shorter suspension of the machine is counted together with later ones.
const SUSPENSION_MS_MIN: u64 = 1000;

/// The environment variable with which `daybook test` sets the time of its server. It names a file that contains the
/// milliseconds since the Unix epoch. The time changes only when that file changes.
pub const CLOCK_FILE_VARIABLE: &str = "_DAYBOOK_CLOCK_FILE";

/// Wall-clock time.
pub trait Clock: Send + Sync + fmt::Debug + 'static {
    /// Milliseconds since the Unix epoch.
    fn now_ms(&self) -> i64;

    /// The time for deciding that data has expired. An implementation returns `None` while it suspects that the system
    /// clock is wrong. Nothing may then be deleted by age.
    fn trusted_ms(&self) -> Option<i64> {
        Some(self.now_ms())
    }

    /// The timestamp for a new record. While the time is in doubt it is the later one, so that no record expires early.
    fn record_time_ms(&self) -> i64 {
        self.now_ms()
    }

    /// Milliseconds since an arbitrary moment, including time in which the machine was suspended. Setting the system clock
    /// does not change it. The default is for a clock that is never set.
    fn elapsed_ms(&self) -> i64 {
        self.now_ms()
    }
}

/// The system clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealClock;

impl RealClock {
    /// Microseconds since the Unix epoch.
    pub fn now_us() -> i64 {
        // A clock before 1970 is wrong, but not a reason to stop.
        let system_us = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros() as i64);
        time_of_test_ms().map_or_else(system_us, |ms| ms.saturating_mul(1000))
    }
}

impl Clock for RealClock {
    fn now_ms(&self) -> i64 {
        Self::now_us() / 1000
    }

    fn elapsed_ms(&self) -> i64 {
        // When a test sets a later time, that time has passed. Otherwise the log would take the clock for a wrong one.
        if let Some(ms) = time_of_test_ms() {
            return ms;
        }

        static ORIGIN: LazyLock<(Instant, Option<i64>)> = LazyLock::new(|| (Instant::now(), uptime_ms()));
        static LAST_CHECK: Mutex<(i64, i64)> = Mutex::new((0, 0));

        let (checked_offset_ms, suspended_ms) = &mut *LAST_CHECK.lock().unwrap_or_else(PoisonError::into_inner);
        let awake_ms = ORIGIN.0.elapsed().as_millis() as i64;
        let offset_ms = self.now_ms() - awake_ms;

        // `Instant` stops during a suspension. The uptime does not, but reading it is too slow for every call.
        if offset_ms.abs_diff(*checked_offset_ms) >= SUSPENSION_MS_MIN {
            *checked_offset_ms = offset_ms;
            *suspended_ms = uptime_ms().zip(ORIGIN.1).map_or(*suspended_ms, |(now, first)| now - first - awake_ms);
        }
        awake_ms + *suspended_ms
    }
}

/// The time that `daybook test` has set, if it runs this process. See [`CLOCK_FILE_VARIABLE`].
pub fn time_of_test_ms() -> Option<i64> {
    static FILE: LazyLock<Option<PathBuf>> = LazyLock::new(|| std::env::var_os(CLOCK_FILE_VARIABLE).map(PathBuf::from));
    std::fs::read_to_string(FILE.as_ref()?).ok()?.parse().ok()
}

fn uptime_ms() -> Option<i64> {
    crate::platform().uptime().map(|uptime| uptime.as_millis() as i64)
}
