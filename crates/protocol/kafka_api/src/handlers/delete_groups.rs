//! Handles Kafka's DeleteGroups request, which deletes groups together with their committed offsets. A group that still
//! has members is refused.

use daybook_auth::{Operation, Resource};
use daybook_types::GroupId;

use crate::broker::{Broker, Caller};
use crate::error_code;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::delete_groups_response::DeletableGroupResult;
use crate::wire::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for name in request.groups_names {
        let mut result = caller.authorize(Operation::Delete, Resource::group(&name));
        if result.is_ok() {
            result = delete(broker, GroupId::new(&name.0)).await;
            caller.audit("delete_group", Resource::group(&name), &result.clone().map_err(|refusal| refusal.error));
        }
        let (code, message) = code_and_text(&result);
        results.push(
            DeletableGroupResult::default().with_group_id(name).with_error_code(code).with_error_message(message),
        );
    }
    DeleteGroupsResponse::default().with_results(results)
}

async fn delete(broker: &Broker, group: GroupId) -> Result<(), Refusal> {
    if broker.is_share_group(&group) {
        return async { broker.share()?.delete(&group, None).await }
            .await
            .map_err(|error| Refusal::new(error_code::of_share(&error), error.to_string()));
    }
    Ok(broker.coordinator()?.delete(&group).await?)
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("groups_names", List(&Text))]
};
