//! The kinds of deadlines in a classic Kafka group: one for each of the two phases of a rebalance (JoinGroup and
//! SyncGroup), and one for the heartbeats of each member.

use crate::ident::MemberId;

/// Timers that are due in the same millisecond fire in this order, so a rebalance ends before sessions expire.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Timer {
    /// The join phase timed out.
    Join,
    /// The sync phase timed out.
    Sync,
    /// The session of a member or pending member timed out.
    Session(MemberId),
}

pub(crate) type Timers = crate::timers::Timers<Timer>;
