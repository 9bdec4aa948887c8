//! Makes the background thread of the column cache pause while the processors are busy, so that writing cached files
//! does not slow producers and queries. The thread measures the idle time of the machine during each piece of work, and
//! then calls [`Pacing::pause`].
//!
//! A low thread priority is not enough. It applies only within the SQL process, and the node process also works to read
//! the records for the cache.

use std::time::{Duration, Instant};

use daybook_world::platform;

/// On a busy machine, the pause is this many times as long as the work before it, but not longer than `PAUSE_MAX`.
const PAUSE_FACTOR: u32 = 7;
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The same factor after urgent work, which therefore uses at most half a processor of a busy machine.
const SHORT_PAUSE_FACTOR: u32 = 1;
/// The shortest time that the kernel's counters can measure well.
const MEASURED_MIN: Duration = Duration::from_millis(50);

/// Measures the idle time of the machine.
pub(crate) struct Pacing {
    began: Instant,
    idle: Option<Duration>,
    factor: u32,
}

impl Pacing {
    pub fn begin() -> Self {
        Self { began: Instant::now(), idle: platform().idle_time(), factor: PAUSE_FACTOR }
    }

    pub fn shorten(&mut self) {
        self.factor = SHORT_PAUSE_FACTOR;
    }

    pub fn is_measurable(&self) -> bool {
        self.began.elapsed() >= MEASURED_MIN
    }

    /// Returns at once if half a processor was idle beside the work. Otherwise it sleeps until one has become idle.
    pub fn pause(self) {
        let worked = self.began.elapsed();
        if self.idle_processors() >= 0.5 {
            return;
        }

        let end = Instant::now() + (worked * self.factor).min(PAUSE_MAX);
        while Instant::now() < end {
            let sleeping = Self::begin();
            std::thread::sleep(4 * MEASURED_MIN);
            if sleeping.idle_processors() >= 0.9 * usable_processors().min(1.5) {
                return;
            }
        }
    }

    /// The average since the beginning. If it is unknown, the machine counts as idle.
    fn idle_processors(&self) -> f64 {
        let idle = self.idle.zip(platform().idle_time()).map(|(before, now)| now.saturating_sub(before));
        idle.map_or(f64::INFINITY, |idle| idle.div_duration_f64(self.began.elapsed()))
    }
}

fn usable_processors() -> f64 {
    std::thread::available_parallelism().map_or(1.0, |count| count.get() as f64)
}
