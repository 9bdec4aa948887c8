//! CreateAcls: each of the creations is refused with SECURITY_DISABLED.

use crate::broker::{Broker, Caller};
use crate::handlers::acl;
use crate::wire::messages::create_acls_response::AclCreationResult;
use crate::wire::messages::{CreateAclsRequest, CreateAclsResponse};

pub(super) async fn handle(_broker: &Broker, _caller: &Caller, request: CreateAclsRequest) -> CreateAclsResponse {
    let (code, message) = acl::security_disabled();
    let result = AclCreationResult::default().with_error_code(code).with_error_message(message);
    CreateAclsResponse::default().with_results(vec![result; request.creations.len()])
}

pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("creations", List(&Struct(acl::FIELDS)))]
};
