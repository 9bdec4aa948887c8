//! The time that a shard writes into its entries, and by which it deletes old data.
//!
//! The time of the log never decreases, and deleted records do not return. If a system clock jumps a year ahead for one
//! second, retention must not delete everything. So this clock remembers the last time on which the voters agreed, and
//! advances it with [`Clock::elapsed_ms`], which cannot be set. It returns the system time only while that is within 10
//! seconds of the result. Every reading checks this, so a jump has no effect even before the next comparison.
//!
//! Clocks are compared as *offsets*: a time minus this machine's elapsed time at the same moment. The offset of a
//! correct clock stays constant. `probe.rs` regularly collects the offsets of all voters, and there are three cases:
//!
//! 1. A majority agrees. Its time is used, also on a member whose own system clock is wrong.
//! 2. A majority answers but has never agreed. The safest clock is used, and nothing is deleted by age.
//! 3. There is only one voter, which has nothing to compare with. A jump can be correct, as in a virtual machine that
//!    was suspended. It is accepted when it has lasted for 1/24 of its size, and at least a minute. For example, a jump
//!    of one day is accepted after an hour. Until then, nothing is deleted by age.

use std::sync::Arc;

use daybook_types::TimestampMs;
use daybook_world::Clock;
use parking_lot::Mutex;

/// Clocks that differ by no more than this agree.
const TOLERANCE_MS: u64 = 10_000;
/// The only voter accepts a jump that has lasted for its size divided by this: one hour for each day.
const JUMP_WAIT_DIVISOR: u64 = 24;
const JUMP_WAIT_MS_MIN: u64 = 60_000;

/// The clock of one member.
#[derive(Debug)]
pub struct ShardClock {
    system: Arc<dyn Clock>,
    /// The time of the last checkpoint. A clock that is behind it is wrong.
    floor: TimestampMs,
    state: Mutex<ClockState>,
}

#[derive(Clone, Copy, Debug)]
struct ClockState {
    /// The agreed time minus the elapsed time of this machine.
    offset_ms: i64,
    basis: Basis,
    /// The offset after a jump that is not accepted yet, and the elapsed time at which it was seen.
    jump: Option<(i64, i64)>,
}

/// How the current offset was determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Basis {
    /// No majority has answered since the start.
    Unknown,
    /// A majority has answered, but no majority has agreed.
    Disputed,
    Majority,
    /// There is no other voter.
    Alone,
}

/// What a member reports about its clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading {
    pub time_ms: i64,
    /// A majority has agreed with this clock, and it has not jumped since.
    pub is_confirmed: bool,
}

/// The [`Reading`] of a voter, as an offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    offset_ms: i64,
    is_confirmed: bool,
}

impl ShardClock {
    /// Creates a clock that starts at the time of `system`. `floor` is a time that the log has already reached.
    pub fn new(system: Arc<dyn Clock>, floor: TimestampMs) -> Self {
        let offset_ms = system.now_ms().saturating_sub(system.elapsed_ms());
        Self { system, floor, state: Mutex::new(ClockState { offset_ms, basis: Basis::Unknown, jump: None }) }
    }

    /// Whether the time may be written into an entry.
    pub fn is_known(&self) -> bool {
        self.state.lock().basis != Basis::Unknown
    }

    /// How far the system clock is ahead of the agreed time. It is 0 while the two agree.
    pub fn error_ms(&self) -> i64 {
        let (system_ms, time_ms, _) = self.read();
        system_ms.saturating_sub(time_ms)
    }

    /// What this member answers when another voter asks for its time.
    pub(crate) fn reading(&self) -> Reading {
        match self.read() {
            (_, time_ms, Basis::Alone) => Reading { time_ms, is_confirmed: true },
            (system_ms, time_ms, basis) => {
                Reading { time_ms: system_ms, is_confirmed: basis == Basis::Majority && system_ms == time_ms }
            }
        }
    }

    /// Converts a reading that was requested at the elapsed time `asked_ms` and has just arrived, unless it took too long.
    pub(crate) fn sample(&self, reading: Reading, asked_ms: i64) -> Option<Sample> {
        let answered_ms = self.elapsed_ms();
        let offset_ms = reading.time_ms.saturating_sub(asked_ms.midpoint(answered_ms));
        agree(asked_ms, answered_ms).then_some(Sample { offset_ms, is_confirmed: reading.is_confirmed })
    }

    /// Adopts the time of a majority of the `voters`, if the samples have one.
    pub(crate) fn compare(&self, samples: &[Sample], voters: usize) {
        let elapsed_ms = self.elapsed_ms();
        let own_ms = self.system.now_ms().saturating_sub(elapsed_ms);
        let offsets = || samples.iter().map(|sample| sample.offset_ms);
        let has_majority = |offset_ms: &i64| 2 * offsets().filter(|other| agree(*offset_ms, *other)).count() > voters;

        let mut state = self.state.lock();
        if let Some(offset_ms) = std::iter::once(own_ms).chain(offsets()).find(has_majority) {
            *state = ClockState { offset_ms, basis: Basis::Majority, jump: None };
            return;
        }
        // Too few answers decide nothing. A time that was established earlier is kept, because the elapsed time
        // advances it correctly.
        if 2 * samples.len() <= voters || matches!(state.basis, Basis::Majority | Basis::Alone) {
            return;
        }

        // There is no agreement, so choose the safest clock: prefer one that a majority has confirmed earlier, then one
        // that is not behind the log, and then the earliest. The time of the log never decreases, so only a time that
        // is too early can be corrected later.
        let safest = samples.iter().min_by_key(|sample| {
            (!sample.is_confirmed, self.is_behind_log(sample.offset_ms, elapsed_ms), sample.offset_ms)
        });
        let Some(safest) = safest else { return };
        if state.basis == Basis::Unknown {
            tracing::warn!("no majority of the voters agrees on the time, so retention is paused; check their clocks");
        }
        *state = ClockState { offset_ms: safest.offset_ms, basis: Basis::Disputed, jump: None };
    }

    /// Follows the system clock as the only voter. A jump can be right, as in a virtual machine whose host was suspended.
    pub(crate) fn follow_system(&self) {
        let elapsed_ms = self.elapsed_ms();
        let offset_ms = self.system.now_ms().saturating_sub(elapsed_ms);
        let mut state = self.state.lock();
        state.basis = Basis::Alone;

        if !agree(offset_ms, state.offset_ms) && !self.is_behind_log(state.offset_ms, elapsed_ms) {
            let wait_ms = (offset_ms.abs_diff(state.offset_ms) / JUMP_WAIT_DIVISOR).max(JUMP_WAIT_MS_MIN);
            let Some((_, since_ms)) = state.jump.filter(|(seen_ms, _)| agree(*seen_ms, offset_ms)) else {
                tracing::warn!(
                    jump_seconds = offset_ms.saturating_sub(state.offset_ms) / 1000,
                    pause_seconds = wait_ms / 1000,
                    "the system clock jumped, so retention is paused; correct the clock before the pause ends, or \
                     restart the server to accept the new time now"
                );
                state.jump = Some((offset_ms, elapsed_ms));
                return;
            };
            if elapsed_ms.abs_diff(since_ms) < wait_ms {
                return;
            }
        }

        state.offset_ms = offset_ms;
        if state.jump.take().is_some() {
            tracing::info!("the system clock is used again, and retention continues");
        }
    }

    fn is_behind_log(&self, offset_ms: i64, elapsed_ms: i64) -> bool {
        offset_ms.saturating_add(elapsed_ms).saturating_add_unsigned(TOLERANCE_MS) < self.floor.0
    }

    /// The system time, the time of this clock, and its basis.
    fn read(&self) -> (i64, i64, Basis) {
        let state = *self.state.lock();
        let system_ms = self.system.now_ms();
        let agreed_ms = state.offset_ms.saturating_add(self.elapsed_ms());
        (system_ms, if agree(system_ms, agreed_ms) { system_ms } else { agreed_ms }, state.basis)
    }
}

impl Clock for ShardClock {
    fn now_ms(&self) -> i64 {
        self.read().1
    }

    /// The time by which old data may be deleted, or `None` while the time is in doubt.
    fn trusted_ms(&self) -> Option<i64> {
        let (system_ms, time_ms, basis) = self.read();
        (basis == Basis::Majority || (basis == Basis::Alone && system_ms == time_ms)).then_some(time_ms)
    }

    /// The time for new records. Without a majority it is the later of the two times, because a record with too early a
    /// time would expire too early.
    fn record_time_ms(&self) -> i64 {
        match self.read() {
            (_, time_ms, Basis::Majority) => time_ms,
            (system_ms, time_ms, _) => system_ms.max(time_ms),
        }
    }

    fn elapsed_ms(&self) -> i64 {
        self.system.elapsed_ms()
    }
}

fn agree(one_ms: i64, other_ms: i64) -> bool {
    one_ms.abs_diff(other_ms) <= TOLERANCE_MS
}
