//! Handles Kafka's UnregisterBroker request, with which tools remove a broker from a cluster. It is always refused,
//! because a member of Daybook is removed with `daybook cluster remove`.

use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::Cluster;
use crate::error_code::ErrorCode;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

pub(super) async fn handle(
    broker: &Broker,
    _caller: &Caller,
    request: UnregisterBrokerRequest,
) -> UnregisterBrokerResponse {
    let id = request.broker_id.0;
    let refusal: Result<(), Refusal> = Err(if Cluster::of(broker).replicas.contains(&request.broker_id) {
        Refusal::new(ErrorCode::InvalidRequest, format!("broker {id} is a voter; use daybook cluster remove"))
    } else {
        Refusal::new(ErrorCode::BrokerIdNotRegistered, format!("broker {id} does not exist"))
    });
    let (code, message) = code_and_text(&refusal);
    UnregisterBrokerResponse::default().with_error_code(code).with_error_message(message)
}

pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("broker_id", Fixed(4))]
};
