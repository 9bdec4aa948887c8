//! Handles Kafka's UnregisterBroker request, with which tools remove a broker from a cluster. It is always refused,
//! because a member of Daybook is removed with `daybook cluster remove`.

use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::Cluster;
use crate::error_code::ErrorCode;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

/// The dispatcher has already checked the right ALTER on the cluster.
pub(super) async fn handle(
    broker: &Broker,
    _caller: &Caller,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let id = request.broker_id.0;
    // `replicas` are the voting members of the cluster.
    let refusal: Result<(), Refusal> = Err(if Cluster::of(broker).replicas.contains(&request.broker_id) {
        Refusal::new(ErrorCode::InvalidRequest, format!("broker {id} is a voter; use daybook cluster remove"))
    } else {
        Refusal::new(ErrorCode::BrokerIdNotRegistered, format!("broker {id} does not exist"))
    });
    let (code, message) = code_and_text(&refusal);
    UnregisterBrokerResponse::default().with_error_code(code).with_error_message(message)
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("broker_id", Fixed(4))]
};
