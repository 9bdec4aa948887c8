//! Handles Kafka's IncrementalAlterConfigs request (KIP-339), which changes single configs of a topic or another
//! resource, and leaves the others as they are. A config can be set or reset, and items can be added to a list or
//! removed from it. `config_change.rs` does the work.
//!
//! `alter` checks the rights, validates and stores the configs, and `reported!` converts its results for the response.

use crate::broker::{Broker, Caller};
use crate::handlers::config_change::{Asked, Mode, RequestedChange, alter, reported};
use crate::wire::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use crate::wire::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

pub(super) async fn handle(
    broker: &Broker,
    caller: &Caller,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let asked = request.resources.into_iter().map(|resource| Asked {
        resource_type: resource.resource_type,
        name: resource.resource_name,
        requested_changes: (resource.configs.into_iter())
            .map(|config| RequestedChange {
                name: config.name,
                operation: config.config_operation,
                value: config.value,
            })
            .collect(),
    });
    let outcomes = alter(broker, caller, asked.collect(), Mode::Change, request.validate_only).await;
    IncrementalAlterConfigsResponse::default().with_responses(reported!(AlterConfigsResourceResponse, outcomes))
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
                always(
                    "configs",
                    List(&Struct(&[always("name", Text), always("config_operation", Fixed(1)), always("value", Text)])),
                ),
            ])),
        ),
        always("validate_only", Fixed(1)),
    ]
};
