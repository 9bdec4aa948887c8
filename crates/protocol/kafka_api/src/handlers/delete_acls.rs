//! DeleteAcls: removes the access rules that match filters, all at once, and returns them.

use std::collections::BTreeSet;

use daybook_auth::{Acl, Operation, Resource};

use super::acl;
use crate::broker::{Broker, Caller};
use crate::error_code::ErrorCode;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use crate::wire::messages::{DeleteAclsRequest, DeleteAclsResponse};
use crate::wire::text;

/// Further filters are refused after this many matches, so that repeating a filter cannot inflate the response.
const MATCHES_MAX: usize = 100_000;

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let mut allowed = caller.authorize(Operation::Alter, Resource::CLUSTER);
    if allowed.is_ok() {
        // First apply all changes that the cluster has acknowledged. On outdated state, a filter would miss a rule and
        // still report success.
        let current = broker.shards.of_metadata().catch_up().await;
        allowed = current.map_err(|error| Refusal::new(ErrorCode::NotController, error.to_string()));
    }
    let mut by_filter = Vec::new();
    let mut matches = 0;
    for asked in request.filters {
        let found = allowed.clone().and_then(|()| acl::filter!(asked).find(broker));
        matches += found.as_ref().map_or(0, Vec::len);
        by_filter.push(found);
        if matches > MATCHES_MAX {
            let message = format!("the earlier filters match more than {MATCHES_MAX} ACLs; send another request");
            allowed = Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        // Each filter scans all rules.
        tokio::task::yield_now().await;
    }
    let all: BTreeSet<Acl> = by_filter.iter().flatten().flatten().cloned().collect();
    let deleted = match all.is_empty() {
        true => Ok(()),
        false => caller.identity.delete_acls(Vec::from_iter(all)).await.map_err(Refusal::from),
    };
    let results = by_filter.into_iter().map(|found| {
        let found = deleted.clone().and(found);
        let (code, message) = code_and_text(&found);
        let acls = found.into_iter().flatten().map(matching).collect();
        DeleteAclsFilterResult::default().with_error_code(code).with_error_message(message).with_matching_acls(acls)
    });
    DeleteAclsResponse::default().with_filter_results(results.collect())
}

fn matching(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type.code().cast_signed())
        .with_resource_name(text(acl.name))
        .with_pattern_type(acl.pattern.code().cast_signed())
        .with_principal(text(acl.principal))
        .with_host(text(acl.host))
        .with_operation(acl.operation.code().cast_signed())
        .with_permission_type(acl.permission.code().cast_signed())
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("filters", List(&Struct(acl::FIELDS)))]
};
