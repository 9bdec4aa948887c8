//! Computes how many seconds a member is behind the leader, for example a standby in another region.
//!
//! A member reports only its last applied LSN. The leader remembers when it applied each entry itself, and the lag is
//! the age of the first entry that the member lacks. Only the leader's clock is used, so a wrong clock in another
//! region cannot hide a lag.

use std::collections::BTreeMap;
use std::time::Duration;

use daybook_handle::MemberReport;
use daybook_types::{Lsn, NodeId};

/// When the history is full, old samples are merged.
const SAMPLES_MAX: usize = 4096;
/// Merging overstates a lag slightly. Samples are merged if their distance is below their age divided by this.
const PRECISION_DIVISOR: u32 = 32;

/// When the leader had applied which entry. Times count from the start of its term.
#[derive(Debug, Default)]
pub struct LagHistory {
    /// Each sample has the time at which the leader first exceeded the LSN of the previous one.
    samples: Vec<(Lsn, Duration)>,
    /// The lags that the previous leader last reported.
    inherited: BTreeMap<NodeId, Duration>,
}

impl LagHistory {
    /// Starts the history of a new term.
    pub fn continuing(reports: &BTreeMap<NodeId, MemberReport>) -> Self {
        let lags = reports.iter().filter_map(|(node, report)| Some((*node, Duration::from_millis(report.lag_ms?))));
        Self { samples: Vec::new(), inherited: lags.collect() }
    }

    /// Notes the position of the leader.
    pub fn note(&mut self, applied: Lsn, now: Duration) {
        if self.samples.len() >= SAMPLES_MAX {
            self.samples.dedup_by(|(lsn, time), (earlier_lsn, earlier_time)| {
                let is_close = time.saturating_sub(*earlier_time) <= now.saturating_sub(*time) / PRECISION_DIVISOR;
                if is_close {
                    *earlier_lsn = *lsn;
                }
                is_close
            });
        }
        if self.samples.last().is_none_or(|(last, _)| *last < applied) {
            self.samples.push((applied, now));
        }
    }

    /// The time since the leader applied the entry after `applied`, which is the position of `node`.
    pub fn lag(&self, node: NodeId, applied: Lsn, now: Duration) -> Duration {
        let reached = self.samples.partition_point(|(lsn, _)| *lsn <= applied);
        let Some((_, since)) = self.samples.get(reached) else { return Duration::ZERO };
        let before_term = self.inherited.get(&node).copied().filter(|_| reached == 0);
        now.saturating_sub(*since).saturating_add(before_term.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
