//! Handles Kafka's DescribeAcls request, with which tools such as `kafka-acls` list access rules. The response has the
//! rules that match the request's filter, grouped by their resource.

use std::collections::BTreeMap;

use super::acl;
use crate::broker::{Broker, Caller};
use crate::refusal::code_and_text;
use crate::wire::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use crate::wire::messages::{DescribeAclsRequest, DescribeAclsResponse};
use crate::wire::text;

/// The dispatcher has already checked the right DESCRIBE on the cluster.
pub(super) async fn handle(broker: &Broker, _caller: &Caller, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let found = acl::filter!(request).find(broker);
    let (code, message) = code_and_text(&found);
    let mut by_resource: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for acl in found.into_iter().flatten() {
        let description = AclDescription::default()
            .with_operation(acl.operation.code().cast_signed())
            .with_permission_type(acl.permission.code().cast_signed())
            .with_principal(text(acl.principal))
            .with_host(text(acl.host));
        by_resource.entry((acl.resource_type, acl.name, acl.pattern)).or_default().push(description);
    }
    let resources = by_resource.into_iter().map(|((resource_type, name, pattern), acls)| {
        DescribeAclsResource::default()
            .with_resource_type(resource_type.code().cast_signed())
            .with_resource_name(text(name))
            .with_pattern_type(pattern.code().cast_signed())
            .with_acls(acls)
    });
    DescribeAclsResponse::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_resources(resources.collect())
}

/// The fields of the request in wire order. The request is checked against this before it is decoded, so that a
/// malformed one is refused early.
pub(super) const LAYOUT: crate::layout::Layout = acl::FIELDS;
