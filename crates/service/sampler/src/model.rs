//! The rules that turn the positions of a reader into its rates, its status and the time until it loses records.
//!
//! They use no clock and no I/O, so tests can run them on invented histories. Each call gets a [`Timing`], with the
//! time of the sample and the settings. All times are in seconds.
//!
//! A *reader* is anything that follows the log, such as a consumer group, a view or a sink. The sampler measures all of
//! them at intervals, and each such measurement is a *sample*.

mod forecast;
mod hold;
mod rate;
mod reader_status;
mod timeline;

pub(crate) use forecast::{Cycle, Loss, Retention, Segment, Shape, catch_up, until_loss_by_age, until_loss_by_size};
pub use hold::Hold;
pub(crate) use hold::HoldTrack;
pub(crate) use rate::Rate;
pub use reader_status::Activity;
pub(crate) use reader_status::{Capacity, Cursor, Lag, Reading};
pub(crate) use timeline::Timeline;

/// Kafka's default for `auto.commit.interval.ms`. A shorter time without progress means nothing.
const COMMIT_INTERVAL: f64 = 5.0;
const WINDOW_SAMPLES: f64 = 12.0;

/// The time of a sample, and the settings `distance.*`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub now: f64,
    pub interval: f64,
    /// How long a reader may make no progress before it counts as stalled.
    pub stall: f64,
    /// A reader is at risk if it is predicted to lose records within this time.
    pub warning: f64,
}

impl Timing {
    /// The time over which rates are averaged, in seconds.
    pub fn window(self) -> f64 {
        WINDOW_SAMPLES * self.interval
    }

    /// The age of a record that a healthy reader can seem to leave unread, because times are sampled.
    fn tolerance(self) -> f64 {
        self.interval + 1.0
    }

    /// The longest pause that is normal for every reader.
    fn normal_pause(self) -> f64 {
        COMMIT_INTERVAL + self.tolerance()
    }
}

pub(crate) fn seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}

#[cfg(test)]
mod tests;
