//! Handles Kafka's CreateAcls request, which adds access rules. Each rule is validated and gets its own result. The
//! valid rules of a request take effect together.

use daybook_auth::{Acl, Operation, Resource};

use super::acl;
use crate::broker::{Broker, Caller};
use crate::error_code::ErrorCode;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::create_acls_request::AclCreation;
use crate::wire::messages::create_acls_response::AclCreationResult;
use crate::wire::messages::{CreateAclsRequest, CreateAclsResponse};

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: CreateAclsRequest) -> CreateAclsResponse {
    let allowed = caller.authorize(Operation::Alter, Resource::CLUSTER).and(acl::check_enabled(broker));
    let plans: Vec<_> =
        request.creations.iter().map(|asked| allowed.clone().and_then(|()| plan(caller, asked))).collect();
    let valid: Vec<Acl> = plans.iter().flatten().cloned().collect();
    let created =
        if valid.is_empty() { Ok(()) } else { caller.identity.create_acls(valid).await.map_err(Refusal::from) };
    let results = plans.into_iter().map(|plan| {
        let (code, message) = code_and_text(&plan.and(created.clone()));
        AclCreationResult::default().with_error_code(code).with_error_message(message)
    });
    CreateAclsResponse::default().with_results(results.collect())
}

fn plan(caller: &Caller, asked: &AclCreation) -> Result<Acl, Refusal> {
    let acl = Acl {
        resource_type: acl::resource_type(asked.resource_type)?,
        pattern: acl::pattern(asked.resource_pattern_type)?,
        name: asked.resource_name.to_string(),
        principal: asked.principal.to_string(),
        host: asked.host.to_string(),
        operation: acl::operation(asked.operation)?,
        permission: acl::permission(asked.permission_type)?,
    };
    let checked = caller.identity.access().check_new_rule(&acl);
    checked.map_err(|refusal| Refusal::new(ErrorCode::InvalidRequest, refusal.to_string()))?;
    Ok(acl)
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("creations", List(&Struct(acl::FIELDS)))]
};
