//! DeleteAcls: each of the filters is refused with SECURITY_DISABLED.

use crate::broker::{Broker, Caller};
use crate::handlers::acl;
use crate::wire::messages::delete_acls_response::DeleteAclsFilterResult;
use crate::wire::messages::{DeleteAclsRequest, DeleteAclsResponse};

pub(super) async fn handle(_broker: &Broker, _caller: &Caller, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let (code, message) = acl::security_disabled();
    let result = DeleteAclsFilterResult::default().with_error_code(code).with_error_message(message);
    DeleteAclsResponse::default().with_filter_results(vec![result; request.filters.len()])
}

pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("filters", List(&Struct(acl::FIELDS)))]
};
