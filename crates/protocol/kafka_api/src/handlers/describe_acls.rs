//! DescribeAcls: refused with SECURITY_DISABLED.

use crate::broker::{Broker, Caller};
use crate::handlers::acl;
use crate::wire::messages::{DescribeAclsRequest, DescribeAclsResponse};

pub(super) async fn handle(_broker: &Broker, _caller: &Caller, _request: DescribeAclsRequest) -> DescribeAclsResponse {
    let (code, message) = acl::security_disabled();
    DescribeAclsResponse::default().with_error_code(code).with_error_message(message)
}

pub(super) const LAYOUT: crate::layout::Layout = acl::FIELDS;
