//! The periods in which entries may have got a time that is too early (decision 148).
//!
//! After a forward jump of the system clock, entries keep the old time until the jump is accepted. If the jump was correct,
//! the data of these entries is younger than its timestamps say, and must not expire by them.
//!
//! The periods are in the order of the log, and only the last one can still change.

use std::hash::Hash;
use std::sync::Arc;

use daybook_codec::Codec;
use daybook_command::{Command, Entry};
use daybook_kv::Store;
use daybook_state_machine::CheckpointContent;
use daybook_types::TimestampMs;

use super::Kind;
use crate::digest::KindHasher;
use crate::state::ShardState;
use crate::stored::{get_meta, put_meta};
use crate::{DerivedState, RestoreError};

const KEY: &str = "clock jumps";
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

pub(super) struct ClockJumpsKind;

impl Kind for ClockJumpsKind {
    fn name(&self) -> &'static str {
        KEY
    }

    fn restore(&self, state: &mut ShardState, kv: &Arc<Store>) -> Result<(), RestoreError> {
        *state.derived.clock_jumps.write() = get_meta(kv, KEY, ClockJumps::decode)?.unwrap_or_default();
        Ok(())
    }

    fn checkpoint(&self, state: &mut ShardState, content: &mut CheckpointContent) {
        let jumps = state.derived.clock_jumps.read();
        if !jumps.0.is_empty() {
            content.ops.push(put_meta(KEY, jumps.encode()));
        }
    }

    fn digest(&self, state: &ShardState, out: &mut KindHasher) {
        state.derived.clock_jumps.read().encode().hash(out);
    }
}
