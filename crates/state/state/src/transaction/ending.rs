//! The changes to partitions and groups when a transaction ends.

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
