//! What must change outside the list of transactions when one commits or aborts.
//!
//! This module only decides, and knows neither partitions nor groups. So it returns this description.
//! `apply/transactions.rs` then writes a marker to each partition, and commits or discards the offsets that the
//! transaction has sent for each group.

use std::collections::BTreeSet;

use daybook_types::{GroupId, PartitionId, ProducerEpoch, ProducerId};

/// The markers and offsets that the end of a transaction must settle. Must be carried out in the same apply that ended
/// the transaction, so that the end is atomic.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    pub producer: ProducerId,
    /// The epoch of the markers: older ones are fenced by them.
    pub epoch: ProducerEpoch,
    pub commits: bool,
    /// Each gets a marker, whether it has records of the transaction or not.
    pub partitions: BTreeSet<PartitionId>,
    /// Each may have offsets that wait for this end.
    pub groups: BTreeSet<GroupId>,
}
