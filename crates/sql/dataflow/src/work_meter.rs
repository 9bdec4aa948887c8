//! Measures the processor time of one view, divided by the parts of its work, so that a user can find the operator that
//! makes it slow.
//!
//! The thread of the view says which part it enters, and the time since the previous change is added to the part that it
//! leaves. Parts can be nested, and each moment belongs to exactly one of them, so their times add up to the total.
//!
//! Other threads can read the meter at any time. An operator that has been running for a minute therefore shows that minute
//! before its step has ended, which is when a user asks.
//!
//! The processor clock of a thread needs a system call, and a step of one row changes its part about twenty times. So a
//! short interval is measured with the ordinary clock, and only a long one with the processor clock.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_world::CpuClock;
use parking_lot::Mutex;

/// A thread that has waited for the disk or for a processor has usually been away for longer than this.
const SHORT_INTERVAL_MAX: Duration = Duration::from_micros(100);
/// The time constant of [`ProcessorUse::share`]. With it, the last minute has 95% of the weight.
const DECAY_SECONDS: f64 = 20.0;

/// Clones share their figures. Only one thread at a time may work in it.
#[derive(Clone, Default)]
pub struct WorkMeter(Arc<Mutex<Accounts>>);

/// A part of the work of a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Reading and decoding records, and the changes of other relations.
    Input,
    /// Changing the result and its indexes, and passing the changes to subscribers.
    Result,
    Checkpoint,
    /// Opening, erasing and freeing memory.
    Other,
    /// The operator with this [`crate::OperatorStatus::node`].
    Operator(usize),
}

/// The processor time of a view, or of a part of its work.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProcessorUse {
    pub total: Duration,
    /// The recent share of one core, from 0 to 1.
    pub share: f64,
}

/// The figures of all parts at one moment.
pub struct MeterReading(Vec<ProcessorUse>);

/// The thread returns to its previous part when this is dropped. It must stay on that thread, whose clock is being read.
#[must_use]
pub struct MeasuredWork(WorkMeter, Option<Work>, PhantomData<*const ()>);

#[derive(Default)]
struct Accounts {
    /// By [`Work::index`], each with the time at which it had these figures.
    parts: Vec<(Instant, ProcessorUse)>,
    running: Option<Running>,
}

struct Running {
    work: Work,
    since: Instant,
    /// The processor clock of the thread, and its value at `since`. Without one, waiting counts as work.
    clock: Option<(CpuClock, Duration)>,
}

impl WorkMeter {
    /// Counts the time of the calling thread as `work`, until the result is dropped.
    pub fn enter(&self, work: Work) -> MeasuredWork {
        let previous = self.0.lock().switch(Some(work));
        MeasuredWork(self.clone(), previous, PhantomData)
    }

    /// The figures up to now, including those of work that has not ended.
    pub fn read(&self) -> MeterReading {
        let mut accounts = self.0.lock();
        let now = Instant::now();
        accounts.charge(now);
        MeterReading(accounts.parts.iter().map(|(at, used)| used.after(now - *at, 0.0)).collect())
    }
}

impl MeterReading {
    pub fn of(&self, work: Work) -> ProcessorUse {
        self.0.get(work.index()).copied().unwrap_or_default()
    }

    /// The sum of all parts.
    pub fn total(&self) -> ProcessorUse {
        ProcessorUse {
            total: self.0.iter().map(|part| part.total).sum(),
            share: self.0.iter().fold(0.0, |sum, part| sum + part.share),
        }
    }
}

impl Drop for MeasuredWork {
    fn drop(&mut self) {
        let Self(meter, previous, _) = self;
        meter.0.lock().switch(*previous);
    }
}

impl Accounts {
    /// Returns the previous work.
    fn switch(&mut self, next: Option<Work>) -> Option<Work> {
        let now = Instant::now();
        self.charge(now);

        let start_clock = || daybook_world::platform().thread_clock().and_then(|clock| Some((clock, clock.read()?)));
        let previous = self.running.take();
        let clock = previous.as_ref().map_or_else(start_clock, |previous| previous.clock);
        self.running = next.map(|work| Running { work, since: now, clock });
        previous.map(|previous| previous.work)
    }

    /// Adds the time up to `now` to the present part.
    fn charge(&mut self, now: Instant) {
        let Some(running) = &mut self.running else { return };
        let since = std::mem::replace(&mut running.since, now);
        let elapsed = now - since;
        if elapsed.is_zero() {
            return;
        }

        let mut used = elapsed;
        if let Some((clock, value)) = &mut running.clock {
            if elapsed > SHORT_INTERVAL_MAX {
                used = clock.read().unwrap_or(*value).saturating_sub(*value).min(elapsed);
            }
            *value += used;
        }

        let index = running.work.index();
        if self.parts.len() <= index {
            self.parts.resize(index + 1, (since, ProcessorUse::default()));
        }
        let (at, part) = &mut self.parts[index];
        let share = part.after(since - *at, 0.0).after(elapsed, used.div_duration_f64(elapsed)).share;
        *part = ProcessorUse { total: part.total + used, share };
        *at = now;
    }
}

impl ProcessorUse {
    /// Moves the share towards `load`, which is the share of a core during the time `elapsed`.
    fn after(self, elapsed: Duration, load: f64) -> Self {
        let weight = (-elapsed.as_secs_f64() / DECAY_SECONDS).exp();
        Self { share: self.share * weight + load * (1.0 - weight), ..self }
    }
}

impl Work {
    fn index(self) -> usize {
        match self {
            Self::Input => 0,
            Self::Result => 1,
            Self::Checkpoint => 2,
            Self::Other => 3,
            Self::Operator(node) => 4 + node,
        }
    }
}

#[cfg(test)]
mod tests;
