//! Creates, revokes and checks API tokens, with which a program signs in as a user without knowing its password.
//!
//! A token is `dbk_`, a public id, `_` and 256 random bits. It is shown once. The log contains only its hash, so a
//! backup does not reveal it.
//!
//! The methods extend two types. `Identity` (`identity.rs`) is a client that has signed in, and its `propose` writes a
//! command to the log and audits it. `Access` (`access.rs`) signs clients in. Its `state` has the users and tokens that
//! this member has applied, and `confirmed_state` first catches up with the leader. `accept` and `refuse` audit the
//! result of a sign-in, and `admit` fails if the token has expired or was revoked.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use daybook_command::{AccessRefusal, ApiToken, PutApiToken, ScramMechanism, SecretBytes};
use daybook_types::TimestampMs;

use crate::access::{random, secrets_match};
use crate::identity::Proof;
use crate::password::hash;
use crate::{Access, ChangeError, Identity, Origin, Resource, SignInError};

pub(crate) const PREFIX: &str = "dbk_";
const LIFETIME_MAX: Duration = Duration::from_secs(3650 * 24 * 3600);

/// A token that was just created. The server cannot show `token` again.
pub struct NewApiToken {
    pub id: String,
    pub token: String,
    pub expires: TimestampMs,
}

impl Identity {
    /// Creates a token with which its holder signs in as `user`. Requires the password of `user`, or the permission to change
    /// that user. A token of an ordinary user therefore cannot renew itself.
    pub async fn create_token(&self, user: &str, lifetime: Duration) -> Result<NewApiToken, ChangeError> {
        if !self.knows_password_of(user) {
            self.authorize_user_change(user).await?;
        }
        if lifetime.is_zero() || lifetime > LIFETIME_MAX {
            let reason = "the lifetime of a token must be above zero and at most 3650 days".to_owned();
            return Err(AccessRefusal::Invalid { reason }.into());
        }
        let id = format!("{:016x}", u64::from_be_bytes(random()));
        let token = format!("{PREFIX}{id}_{}", URL_SAFE_NO_PAD.encode(random::<32>()));
        let expires = TimestampMs(self.access().now().0 + lifetime.as_millis() as i64);
        let stored = ApiToken { user: user.to_owned(), hash: hash_of(&token), expires };
        let events = vec![self.change_event("create_token", Resource::user(user)).with_detail(&id)];
        self.propose(PutApiToken { id: id.clone(), token: Some(stored) }, events).await?;
        Ok(NewApiToken { id, token, expires })
    }

    /// Revokes a token of this user, or of one that it may change.
    pub async fn revoke_token(&self, id: &str) -> Result<(), ChangeError> {
        // The caller can give the whole token instead of its id.
        let id = id_of(id).unwrap_or(id);
        let Some(owner) = self.access().confirmed_state().await?.token(id).map(|token| token.user.clone()) else {
            return Err(AccessRefusal::UnknownToken { id: id.to_owned() }.into());
        };
        if owner != self.name() || self.check().is_err() {
            self.authorize_user_change(&owner).await?;
        }
        let events = vec![self.change_event("revoke_token", Resource::user(&owner)).with_detail(&id)];
        self.propose(PutApiToken { id: id.to_owned(), token: None }, events).await
    }
}

impl Access {
    pub(crate) async fn sign_in_api_token(&self, from: Origin, token: &str) -> Result<Identity, SignInError> {
        let id = id_of(token).unwrap_or_default();
        // The token may just have been created through another member, so this one catches up before it refuses.
        if !id.is_empty() && self.state().token(id).is_none() {
            self.catch_up().await?;
        }

        let state = self.state();
        let hash = hash_of(token);
        let Some(stored) = state.token(id).filter(|stored| secrets_match(&stored.hash.0, &hash.0)) else {
            return Err(self.refuse(from, "", SignInError::Invalid, &"unknown token"));
        };
        let proof = Proof::ApiToken { id: id.to_owned(), expires: stored.expires };
        let identity = Identity::new(self, from, &stored.user, proof);
        identity.admit().map(|()| self.accept(identity, &format!("token {id}")))
    }
}

fn id_of(token: &str) -> Option<&str> {
    Some(token.strip_prefix(PREFIX)?.split_once('_')?.0)
}

fn hash_of(token: &str) -> SecretBytes {
    SecretBytes(hash(ScramMechanism::Sha256, token.as_bytes()))
}
