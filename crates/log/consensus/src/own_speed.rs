//! Notices that this member is alive, but too slow to lead.
//!
//! A member whose machine swaps, or whose container gets little processor time, can still answer each heartbeat in
//! time. As the leader, it would delay all writes for as long as that lasts. So each member checks once per heartbeat
//! whether its timers are late, and a leader also whether it applies committed entries late. If that holds most of the
//! time, the member is unfit to lead (`fitness_to_lead.rs`). If all members are that slow, the leader stays.

use std::time::Duration;

use daybook_types::Lsn;
use tokio::time::Instant;

pub(crate) const TOO_SLOW: &str = "this member is too slow";
/// A check counts as slow after a delay of this many heartbeats.
const DELAY_HEARTBEATS_MAX: u32 = 3;
/// The member is unfit when it has been slow for this much longer than fast, until that difference is zero again.
const SLOW_TIME_MAX: Duration = Duration::from_secs(10);
/// One pause of the process counts for no more than this, because it says nothing about the time after it.
const PAUSE_COUNTED_MAX: Duration = Duration::from_secs(1);

pub(crate) struct OwnSpeed {
    checked_at: Instant,
    /// An entry that was committed but not applied at the last check, and when it was first seen.
    unapplied: Option<(Lsn, Instant)>,
    slow_for: Duration,
    is_too_slow: bool,
}

impl OwnSpeed {
    pub fn new(now: Instant) -> Self {
        Self { checked_at: now, unapplied: None, slow_for: Duration::ZERO, is_too_slow: false }
    }

    /// Returns whether the member is too slow. `committed` is `None` unless it leads, because a follower can be
    /// catching up.
    pub fn check(&mut self, now: Instant, heartbeat: Duration, applied: Lsn, committed: Option<Lsn>) -> bool {
        let elapsed = now - std::mem::replace(&mut self.checked_at, now);
        let oldest = self.unapplied.filter(|(lsn, _)| *lsn > applied);
        self.unapplied = committed.filter(|lsn| *lsn > applied).map(|lsn| oldest.unwrap_or((lsn, now)));

        let delay = elapsed.max(self.unapplied.map_or(Duration::ZERO, |(_, since)| now - since));
        self.slow_for = match delay > heartbeat * DELAY_HEARTBEATS_MAX {
            true => (self.slow_for + elapsed.min(PAUSE_COUNTED_MAX)).min(SLOW_TIME_MAX),
            false => self.slow_for.saturating_sub(elapsed),
        };
        self.is_too_slow = self.slow_for == SLOW_TIME_MAX || self.is_too_slow && !self.slow_for.is_zero();
        self.is_too_slow
    }
}

#[cfg(test)]
mod tests;
