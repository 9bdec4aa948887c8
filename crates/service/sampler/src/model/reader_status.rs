//! Decides the status of a reader, such as `ok`, `behind`, `stalled` or `at_risk`, from how its position changes
//! between samples.
//!
//! A [`Cursor`] follows one position, such as the offset of a consumer group in one partition. [`Capacity`] measures
//! how fast the reader can read when it has enough to do.
//!
//! A healthy reader has lag between its commits, so lag alone means nothing. A reader is behind if it left old records
//! unread when it last advanced, or if it has not advanced for too long.
//!
//! A *reader* is anything that follows the log, such as a consumer group, a view or a sink. A *loss* is the removal of
//! records that it has not read, and its `Distance` is the report with its lag, rates and status. `Timing` has the time
//! of the sample and the settings: `stall` is how long a reader may make no progress, and `warning` is how far ahead a
//! loss is announced. All times are in seconds.

use daybook_distance::{Distance, ReaderStatus};
use serde::{Deserialize, Serialize};

use super::{Loss, Rate, Timing};

/// A loss is announced at most this many times the present lag in advance. A short burst says little about the next hours.
const EXTRAPOLATION_MAX: f64 = 10.0;

/// What is known about a reader apart from its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activity {
    /// The reader has connected consumers. Only its position shows whether they work.
    Consuming,
    /// The reader is not known to have failed, and would report a failure itself.
    Running,
    /// The reader has no known consumers.
    Absent,
    Paused,
    Retrying,
    Failed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Lag {
    pub records: Option<u64>,
    pub bytes: Option<u64>,
    pub seconds: Option<f64>,
}

/// One observation of a position.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub activity: Activity,
    pub position: i64,
    /// When it reached the position, if that is known.
    pub reached: Option<f64>,
    /// A counter of the records that it has read.
    pub total: f64,
    /// The age of the oldest record that it should read. `None` if there is none.
    pub age: Option<f64>,
}

/// What the samples so far have shown about one position of a reader.
#[derive(Debug, Default)]
pub(crate) struct Cursor {
    last: Option<(f64, Reading)>,
    /// When the position last advanced, or the reader last had nothing to read.
    pub moved: f64,
    /// Whether the reader left old records unread at the time `moved`.
    pub has_backlog: bool,
    /// How long it has tried to advance without success. Restarts of a failing consumer do not reset this.
    pub blocked: f64,
    rate: Rate,
    lost: u64,
    lost_until: f64,
}

/// The read rate during the last backlog. At other times a reader is limited by its input.
#[derive(Debug, Default)]
pub(crate) struct Capacity {
    rate: Rate,
    total: f64,
    measured: Option<f64>,
}

impl Lag {
    /// The part of this lag that remains valid while the end of the input is unknown. A positive value is still a lower
    /// bound, but zero says nothing and becomes `None`.
    pub fn outdated(self) -> Self {
        Self {
            records: self.records.filter(|records| *records > 0),
            bytes: self.bytes.filter(|bytes| *bytes > 0),
            seconds: self.seconds.filter(|seconds| *seconds > 0.0),
        }
    }
}

impl Cursor {
    pub fn note(&mut self, reading: Reading, timing: Timing) {
        let Timing { now, .. } = timing;
        let last = self.last.replace((now, reading));
        let has_moved = last.is_none_or(|(_, last)| last.position != reading.position);

        if has_moved || reading.age.is_none() {
            let reached = reading.reached.filter(|_| has_moved).unwrap_or(now);
            self.moved = reached.max(last.map_or(0.0, |(time, _)| time)).min(now);
            self.has_backlog = reading.age.is_some_and(|age| age - (now - self.moved) > timing.tolerance());
            self.rate.note(self.moved, reading.total, timing);
        }

        let elapsed = last.map_or(0.0, |(time, _)| now - time);
        self.blocked = match (reading.activity, reading.age) {
            _ if has_moved => 0.0,
            (Activity::Retrying | Activity::Failed, _) => self.blocked + elapsed,
            (Activity::Consuming, Some(age)) => self.blocked + elapsed.min(age),
            (Activity::Absent | Activity::Running, Some(_)) => self.blocked,
            _ => 0.0,
        };
    }

    /// Gives the status `lost` for some time, so that an alert sees it even if the reader continues at once.
    pub fn lose(&mut self, records: u64, timing: Timing) {
        self.lost = self.lost.saturating_add(records);
        self.lost_until = timing.now + timing.stall;
    }

    pub fn read_rate(&self, timing: Timing) -> Option<f64> {
        let is_at_end = self.last.is_some_and(|(_, reading)| reading.age.is_none());
        self.rate.per_second(timing).or(is_at_end.then_some(0.0))
    }

    /// Computes the status and the figures of the reader. `catch_up` is the time in seconds that it needs at the
    /// present rates. `loss` predicts a loss, at the present rate if its argument is true and otherwise for a reader
    /// that has stopped.
    pub fn distance(
        &self,
        lag: Lag,
        catch_up: Option<f64>,
        loss: impl Fn(bool) -> Option<Loss>,
        timing: Timing,
    ) -> Distance {
        let Some((_, Reading { activity, age, .. })) = self.last else { return Distance::default() };
        let read_rate = self.read_rate(timing);
        let is_reading = read_rate.is_some_and(|rate| rate > 0.0);

        // The pause is too long at the latest when it has used half of the time until a loss.
        let pause = age.map_or(0.0, |age| age.min(timing.now - self.moved));
        let is_halted = age.is_some() && matches!(activity, Activity::Paused | Activity::Failed)
            || pause > timing.stall
            || !self.has_backlog && pause > timing.normal_pause() && loss(false).is_some_and(|loss| loss.after < pause);
        let is_behind = is_halted || self.has_backlog;

        let loss = is_behind.then(|| loss(!is_halted)).flatten();
        let horizon = timing.warning.min(EXTRAPOLATION_MAX * age.unwrap_or(0.0));
        let catch_up = if is_behind { catch_up.filter(|_| !is_halted) } else { Some(0.0) };

        let status = match activity {
            _ if timing.now < self.lost_until => ReaderStatus::Lost,
            _ if loss.is_some_and(|loss| loss.after <= horizon) => ReaderStatus::AtRisk,
            _ if self.is_stalled(timing) => ReaderStatus::Stalled,
            Activity::Paused => ReaderStatus::Stopped,
            Activity::Absent if age.is_some() && (is_halted || !is_reading) => ReaderStatus::Stopped,
            Activity::Retrying => ReaderStatus::Behind,
            _ if is_behind && catch_up.is_some() => ReaderStatus::CatchingUp,
            _ if is_behind => ReaderStatus::Behind,
            _ if age.is_some() || is_reading => ReaderStatus::Ok,
            _ if lag.records > Some(0) => ReaderStatus::Behind,
            _ => ReaderStatus::Idle,
        };

        let catches_up = !self.is_stalled(timing) && !matches!(status, ReaderStatus::Behind | ReaderStatus::Stopped);
        Distance {
            status,
            lag_records: lag.records,
            lag_bytes: lag.bytes,
            lag_seconds: lag.seconds,
            lost_records: self.lost,
            read_rate,
            catch_up_seconds: catch_up.filter(|_| catches_up),
            until_loss_seconds: loss.map(|loss| loss.after),
            loss_cause: loss.map(|loss| loss.cause),
            ..Distance::default()
        }
    }

    pub fn is_stalled(&self, timing: Timing) -> bool {
        self.blocked > timing.stall || self.last.is_some_and(|(_, reading)| reading.activity == Activity::Failed)
    }
}

impl Capacity {
    /// Notes that the reader had read `total` records at the time `moved`. Returns its capacity in records per second,
    /// if that has been measured during a backlog.
    pub fn note(&mut self, moved: f64, total: f64, has_backlog: bool, timing: Timing) -> Option<f64> {
        if !has_backlog || self.rate.steps() > 0 && self.rate.is_overdue(timing) {
            self.rate = Rate::default();
        }

        if std::mem::replace(&mut self.total, total) != total && has_backlog {
            // The first step can include an outage.
            let has_started = self.rate.steps() > 0;
            self.rate.note(moved, total, timing);
            self.measured = self.rate.per_second(timing).filter(|_| has_started).or(self.measured);
        }
        self.measured
    }
}
