//! What the log stores about the *lease* of a SQL object (a *definition*): the right of one member of the cluster to do
//! its background work. That is running a sink, writing the changes of a view to a topic, or advancing the watermark of
//! a table.
//!
//! The holder renews the lease regularly. Another member may take the next one when it has been unused for some time.
//! `apply/leases.rs` has these rules.

use daybook_types::codec::Codec;
use daybook_types::{NodeId, TimestampMs};
use serde::{Deserialize, Serialize};

/// The last lease that a member has taken for one definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct StoredLease {
    /// Each new lease has a higher number. Writes under an earlier one are refused, which fences the former holder.
    pub number: u64,
    pub holder: NodeId,
    /// The time of the last entry that has taken or checked it.
    pub renewed_at: TimestampMs,
}

impl StoredLease {
    /// Whether at least `period_ms` have passed between the last renewal and `now`.
    pub fn is_unused_for(&self, period_ms: u32, now: TimestampMs) -> bool {
        now.0.saturating_sub(self.renewed_at.0).max(0) >= i64::from(period_ms)
    }
}
