//! DescribeUserScramCredentials (KIP-554): the mechanisms and iteration counts of users. Never their verifiers.
//!
//! A *verifier* is what the server stores for SCRAM instead of the password.

use indexmap::IndexMap;

use crate::broker::{Broker, Caller};
use crate::error_code::ErrorCode;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use crate::wire::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use crate::wire::text;

/// The dispatcher has already checked the right DESCRIBE on the cluster.
pub(super) async fn handle(
    broker: &Broker,
    _caller: &Caller,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let state = broker.access.state();
    let mut times: IndexMap<&str, usize> = IndexMap::new();
    for user in request.users.iter().flatten() {
        *times.entry(user.name.as_str()).or_default() += 1;
    }
    if times.is_empty() {
        times.extend(state.users().filter(|(_, user)| !user.verifiers.is_empty()).map(|(name, _)| (name.as_str(), 1)));
    }
    let results = times.into_iter().map(|(name, times)| {
        let verifiers = match state.user(name) {
            _ if times > 1 => Err(Refusal::new(ErrorCode::DuplicateResource, format!("user {name} is named twice"))),
            Some(user) if !user.verifiers.is_empty() => Ok(&user.verifiers),
            _ => Err(Refusal::new(ErrorCode::ResourceNotFound, format!("user {name} has no SCRAM credentials"))),
        };
        let (code, message) = code_and_text(&verifiers);
        let credentials = verifiers.into_iter().flatten().map(|(mechanism, verifier)| {
            CredentialInfo::default()
                .with_mechanism(mechanism.code().cast_signed())
                .with_iterations(verifier.iterations.cast_signed())
        });
        DescribeUserScramCredentialsResult::default()
            .with_user(text(name))
            .with_error_code(code)
            .with_error_message(message)
            .with_credential_infos(credentials.collect())
    });
    DescribeUserScramCredentialsResponse::default().with_error_message(None).with_results(results.collect())
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always("users", List(&Struct(&[always("name", Text)])))]
};
