//! Handles Kafka's Heartbeat request, which a member of a classic consumer group sends every few seconds. It keeps the
//! member from timing out. The error code of the response tells the member when a rebalance has begun.

use super::member_ref::{claim, group_id};
use crate::broker::{Broker, Caller};
use crate::error_code;
use crate::wire::messages::{HeartbeatRequest, HeartbeatResponse};

pub(super) async fn handle(broker: &Broker, _caller: &Caller, request: HeartbeatRequest) -> HeartbeatResponse {
    let claim = claim(&request.member_id, request.group_instance_id.as_ref(), request.generation_id);
    let outcome =
        broker.coordinator().and_then(|coordinator| coordinator.heartbeat(&group_id(&request.group_id), &claim));
    HeartbeatResponse::default().with_error_code(error_code::code(outcome.err().map(error_code::of_group)))
}

pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("group_id", Text),
        always("generation_id", Fixed(4)),
        always("member_id", Text),
        since(3, "group_instance_id", Text),
    ]
};
