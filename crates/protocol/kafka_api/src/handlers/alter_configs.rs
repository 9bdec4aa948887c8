//! Handles Kafka's AlterConfigs request, which replaces all configs of a topic or another resource. Those that the
//! request omits return to their defaults, except those that protect Daybook's own data in a topic.
//!
//! Kafka has deprecated it in favor of IncrementalAlterConfigs (KIP-339). `config_change.rs` does the work for both.
//!
//! `alter` checks the rights, validates and stores the configs, and `reported!` converts its results for the response.

use crate::broker::{Broker, Caller};
use crate::handlers::config_change::{Asked, Mode, RequestedChange, alter, reported};
use crate::wire::messages::alter_configs_response::AlterConfigsResourceResponse;
use crate::wire::messages::{AlterConfigsRequest, AlterConfigsResponse};

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let asked = request.resources.into_iter().map(|resource| Asked {
        resource_type: resource.resource_type,
        name: resource.resource_name,
        requested_changes: resource
            .configs
            .into_iter()
            .map(|config| RequestedChange::set(config.name, config.value))
            .collect(),
    });
    let outcomes = alter(broker, caller, asked.collect(), Mode::Replace, request.validate_only).await;
    AlterConfigsResponse::default().with_responses(reported!(AlterConfigsResourceResponse, outcomes))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always(
            "resources",
            List(&Struct(&[
                always("resource_type", Fixed(1)),
                always("resource_name", Text),
                always("configs", List(&Struct(&[always("name", Text), always("value", Text)]))),
            ])),
        ),
        always("validate_only", Fixed(1)),
    ]
};
