//! The periods in which entries may have got a time that is too early.
//!
//! After a forward jump of the system clock, entries keep the old time until the jump is accepted. If the jump was correct,
//! the data of these entries is younger than its timestamps say, and must not expire by them.
//!
//! The periods are in the order of the log, and only the last one can still change.
//!
//! Each entry of the log has a time from its leader. While the leader does not accept its system clock, it ends the
//! entry with the command `ClockAhead`, which has that clock's time. `ShardState` (`state.rs`) applies the entries, and
//! `DerivedState` is its part that other threads, such as retention, can read. For example, with a period from 10:00 to
//! 12:00, a cutoff of 11:00 becomes just before 10:00, because an entry with the time 10:01 may have been written at
//! 11:59.

use daybook_command::{Command, Entry};
use daybook_types::TimestampMs;
use daybook_types::codec::Codec;

use crate::apply::DerivedState;
use crate::apply::state::ShardState;

const FORMAT_VERSION: u8 = 1;
/// Enough for a virtual machine that resumes every day for several years. The oldest period is forgotten first.
const PERIODS_MAX: usize = 1024;

#[derive(Debug, Default, Codec)]
#[codec(version = FORMAT_VERSION)]
pub(crate) struct ClockJumps(Vec<Period>);

/// Entries with a time of `first` or later were written when the system clock was at `until` or earlier.
#[derive(Clone, Copy, Debug, Codec)]
struct Period {
    first: TimestampMs,
    until: TimestampMs,
}

impl ClockJumps {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl DerivedState {
    /// Given the time before which data is too old, returns the timestamp before which it may be deleted.
    pub fn expired_before(&self, cutoff: TimestampMs) -> TimestampMs {
        let keep = |cutoff: TimestampMs, period: &Period| match (period.first..period.until).contains(&cutoff) {
            true => TimestampMs(period.first.0.saturating_sub(1)),
            false => cutoff,
        };
        self.clock_jumps.read().0.iter().rev().fold(cutoff, keep)
    }
}

impl ShardState {
    /// Begins, continues or ends a period, depending on whether the entry reports a system clock that is ahead.
    pub(crate) fn note_clock_jump(&mut self, entry: &Entry) {
        let until = match entry.commands.last() {
            Some(Command::ClockAhead(ahead)) => ahead.system_time.max(entry.time),
            _ => entry.time,
        };

        let periods = &mut self.derived.clock_jumps.write().0;
        match periods.last_mut() {
            // The log has not accepted the jump. If the clock was corrected, the period shrinks to its real length.
            Some(last) if last.until > entry.time => last.until = until,
            _ if until > entry.time => periods.push(Period { first: entry.time, until }),
            _ => {}
        }
        if periods.len() > PERIODS_MAX {
            periods.remove(0);
        }
    }
}
