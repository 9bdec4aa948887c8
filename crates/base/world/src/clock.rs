//! The clock.

use std::fmt;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// A shorter suspension of the machine is counted together with later ones.
const SUSPENSION_MS_MIN: u64 = 1000;

/// Wall-clock time.
pub trait Clock: Send + Sync + fmt::Debug + 'static {
    /// Milliseconds since the Unix epoch.
    fn now_ms(&self) -> i64;

    /// The time for deciding that data has expired. `None` while it is in doubt, and nothing may be deleted by age.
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

impl Clock for RealClock {
    fn now_ms(&self) -> i64 {
        // A clock before 1970 is wrong, but not a reason to stop.
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
    }

    fn elapsed_ms(&self) -> i64 {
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

fn uptime_ms() -> Option<i64> {
    crate::platform().uptime().map(|uptime| uptime.as_millis() as i64)
}
