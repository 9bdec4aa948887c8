//! Measures the rate of a counter that advances in steps, such as the committed offset of a consumer.
//!
//! It is measured from step to step. Over a fixed time, it would vary with the number of steps that fall into that time.
//!
//! For example, a consumer commits 500 records every 5 seconds. Twelve seconds contain two or three commits, which
//! would give 83 or 125 records per second, and not 100. `Timing` has the time of the sample, the `interval` between
//! samples, the `window` over which rates are averaged, and the time without progress that counts as a `stall`, all in
//! seconds.

use std::collections::VecDeque;

use super::Timing;

#[derive(Debug, Default)]
pub(crate) struct Rate {
    /// Times and values. They are about one interval apart, and cover one window.
    points: VecDeque<(f64, f64)>,
    /// The counter began to advance at an unknown time after the first point.
    begins_at_rest: bool,
}

impl Rate {
    /// Adds a value that was exact at `time`. A lower value starts a new measurement.
    pub fn note(&mut self, time: f64, value: f64, timing: Timing) {
        let points = &mut self.points;
        let ends = points.front().zip(points.back());
        if ends.is_none_or(|(first, last)| value < last.1 || value == first.1) {
            points.clear();
            self.begins_at_rest = true;
        }

        let count = points.len();
        // The last point is too close to the one before it, so the new one replaces it.
        if count >= 2 && points[count - 1].0 - points[count - 2].0 < 0.75 * timing.interval {
            points.pop_back();
        }
        points.push_back((time, value));

        // The first step can include idle time, so it is dropped as soon as a second one is known.
        if points.len() == 3 && std::mem::take(&mut self.begins_at_rest) && value > points[1].1 {
            points.pop_front();
        }
        while points.len() > 2 && time - points[0].0 > timing.window() + timing.interval {
            points.pop_front();
        }
    }

    /// The average growth of the counter per second. It is `None` until the counter has advanced, or has not advanced
    /// for a whole window.
    pub fn per_second(&self, timing: Timing) -> Option<f64> {
        let (first, last) = self.points.front().zip(self.points.back())?;
        let is_overdue = self.is_overdue(timing);
        if is_overdue && timing.now - last.0 > timing.window() {
            return Some(0.0);
        }

        let until = if is_overdue { timing.now } else { last.0 };
        (self.steps() > 0).then(|| (last.1 - first.1) / (until - first.0).max(0.75 * timing.interval))
    }

    pub fn steps(&self) -> usize {
        self.points.len().saturating_sub(1)
    }

    /// Whether the next step is much later than the earlier ones.
    pub fn is_overdue(&self, timing: Timing) -> bool {
        self.points.front().zip(self.points.back()).is_some_and(|(first, last)| {
            // A single step can include a long outage.
            let usual = ((last.0 - first.0) / self.steps().max(1) as f64).min(timing.stall);
            timing.now - last.0 > 2.0 * usual + timing.normal_pause()
        })
    }
}
