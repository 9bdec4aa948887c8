//! Handles Kafka's ListPartitionReassignments request, which lists the partitions that an administrator is moving
//! between brokers. Daybook accepts no such moves, so the list is always empty.

use crate::broker::{Broker, Caller};
use crate::wire::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

pub(super) async fn handle(
    _broker: &Broker,
    _caller: &Caller,
    _request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    ListPartitionReassignmentsResponse::default()
}

pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("timeout_ms", Fixed(4)),
        always("topics", List(&Struct(&[always("name", Text), always("partition_indexes", List(&Fixed(4)))]))),
    ]
};
