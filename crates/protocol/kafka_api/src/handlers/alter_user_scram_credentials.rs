//! AlterUserScramCredentials (KIP-554): sets and deletes the verifiers of users. The changes to one user take effect
//! together or not at all. Setting a verifier creates the user.
//!
//! A *verifier* is what the server stores for SCRAM instead of the password.

use daybook_auth::{
    Operation, PutUser, Resource, SCRAM_ITERATIONS, ScramMechanism, ScramVerifier, verifier_of_salted_password,
};
use indexmap::IndexMap;

use crate::broker::{Broker, Caller};
use crate::error_code::ErrorCode;
use crate::refusal::{Refusal, code_and_text};
use crate::wire::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use crate::wire::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use crate::wire::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use crate::wire::text;

/// The code of a mechanism, and its new credential or `None` to delete it.
type Change<'a> = (i8, Option<&'a ScramCredentialUpsertion>);

pub(super) async fn handle(
    _broker: &Broker,
    caller: &Caller,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let mut by_user: IndexMap<&str, Vec<Change<'_>>> = IndexMap::new();
    for deletion in &request.deletions {
        by_user.entry(deletion.name.as_str()).or_default().push((deletion.mechanism, None));
    }
    for upsertion in &request.upsertions {
        by_user.entry(upsertion.name.as_str()).or_default().push((upsertion.mechanism, Some(upsertion)));
    }
    // Changing the caller's own password ends its sign-in, so that comes last.
    by_user.sort_by_cached_key(|name, _| *name == caller.identity.name());
    let mut results = Vec::new();
    for (name, changes) in by_user {
        let (code, message) = code_and_text(&alter(caller, name, changes).await);
        let result = AlterUserScramCredentialsResult::default().with_user(text(name));
        results.push(result.with_error_code(code).with_error_message(message));
    }
    AlterUserScramCredentialsResponse::default().with_results(results)
}

async fn alter(caller: &Caller, name: &str, changes: Vec<Change<'_>>) -> Result<(), Refusal> {
    caller.authorize(Operation::Alter, Resource::CLUSTER)?;
    let mut user = PutUser::new(name);
    for (code, upsertion) in changes {
        let mechanism = ScramMechanism::from_code(code.cast_unsigned()).ok_or_else(|| {
            Refusal::new(ErrorCode::UnsupportedSaslMechanism, format!("{code} is not a SCRAM mechanism"))
        })?;
        if user.verifiers.iter().any(|(other, _)| *other == mechanism) {
            let message = format!("the request changes {} of user {name} twice", mechanism.name());
            return Err(Refusal::new(ErrorCode::DuplicateResource, message));
        }
        user.verifiers.push((mechanism, upsertion.map(|asked| verifier(mechanism, asked)).transpose()?));
    }
    caller.identity.put_user(user).await.map_err(|error| match Refusal::from(error) {
        Refusal { error: ErrorCode::InvalidRequest, message } => {
            Refusal { error: ErrorCode::UnacceptableCredential, message }
        }
        refusal => refusal,
    })
}

fn verifier(mechanism: ScramMechanism, asked: &ScramCredentialUpsertion) -> Result<ScramVerifier, Refusal> {
    let unacceptable = |message| Err(Refusal::new(ErrorCode::UnacceptableCredential, message));
    let iterations = asked.iterations.cast_unsigned();
    if !SCRAM_ITERATIONS.contains(&iterations) {
        let (min, max) = SCRAM_ITERATIONS.into_inner();
        return unacceptable(format!("{} iterations are not between {min} and {max}", asked.iterations));
    }
    let verifier = verifier_of_salted_password(mechanism, iterations, &asked.salt, &asked.salted_password);
    match (asked.salted_password.len(), verifier.stored_key.len()) {
        (bytes, wanted) if bytes == wanted => Ok(verifier),
        (bytes, wanted) => unacceptable(format!("the salted password has {bytes} bytes instead of {wanted}")),
    }
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    const UPSERTION: Layout = &[
        always("name", Text),
        always("mechanism", Fixed(1)),
        always("iterations", Fixed(4)),
        always("salt", Blob),
        always("salted_password", Blob),
    ];
    &[
        always("deletions", List(&Struct(&[always("name", Text), always("mechanism", Fixed(1))]))),
        always("upsertions", List(&Struct(UPSERTION))),
    ]
};
