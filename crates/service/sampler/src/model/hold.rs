//! Warns before a view or a sink falls so far behind that it must load its input again.
//!
//! A table or a view keeps its changes on disk until its readers have processed them. What it keeps for one reader is
//! that reader's *hold*, which has a limit in bytes. This file predicts from the growth of a hold when it will reach
//! the limit, and adds that to the reader's status.
//!
//! That report is the reader's `Distance`. Its statuses are ordered from the best to the worst, so `Idle` never
//! replaces another one. `Timing` has the time of the sample and the settings: `stall` is how long a reader may make no
//! progress, and `warning` is how far ahead a loss is announced. All times are in seconds.

use daybook_distance::{Distance, LossCause, ReaderStatus};
use serde::{Deserialize, Serialize};

use super::{Rate, Timing, until_loss_by_size};

/// A loss is predicted only from this share of the limit on, because a healthy reader also holds some changes.
const PREDICTED_SHARE: f64 = 0.1;
/// One large statement can take the rest of the limit, so from here on the present rate does not matter.
const WARNED_SHARE: f64 = 0.5;

/// The changes that a relation keeps for one reader, beyond its own history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    pub bytes: u64,
    pub bytes_max: u64,
    /// Changes that it has not read were removed, so it loads its input again.
    pub is_lost: bool,
}

#[derive(Debug, Default)]
pub(crate) struct HoldTrack {
    growth: Rate,
    lost_until: f64,
}

impl HoldTrack {
    /// Returns `distance` with the hold, and with the worse of both statuses.
    pub fn note(&mut self, hold: Hold, mut distance: Distance, timing: Timing) -> Distance {
        let bytes = hold.bytes as f64;
        let bytes_max = hold.bytes_max as f64;
        self.growth.note(timing.now, bytes, timing);
        if hold.is_lost {
            self.lost_until = timing.now + timing.stall;
        }

        let share = bytes / bytes_max.max(1.0);
        let growth = self.growth.per_second(timing).filter(|_| share >= PREDICTED_SHARE);
        let until_loss = growth.and_then(|growth| until_loss_by_size(bytes_max - bytes, 0.0, growth));
        let status = if timing.now < self.lost_until {
            ReaderStatus::Lost
        } else if share >= WARNED_SHARE || until_loss.is_some_and(|seconds| seconds <= timing.warning) {
            ReaderStatus::AtRisk
        } else {
            ReaderStatus::Idle
        };

        let is_first = until_loss.is_some_and(|own| distance.until_loss_seconds.is_none_or(|other| own < other));
        if is_first || status > distance.status {
            distance.until_loss_seconds = until_loss;
            distance.loss_cause = Some(LossCause::HeldChanges);
        }
        Distance {
            status: distance.status.max(status),
            held_bytes: Some(hold.bytes),
            held_bytes_max: Some(hold.bytes_max),
            ..distance
        }
    }
}

#[cfg(test)]
mod tests;
