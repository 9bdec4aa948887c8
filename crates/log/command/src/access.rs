//! The commands that change users and API tokens, and that append to the audit topic. Users are state of the log, so
//! that every member and every protocol knows the same ones.
//!
//! The log is copied to other members and to backups. These commands therefore contain no passwords or tokens, only
//! values that are derived from them, and `Debug` hides those too.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use std::fmt;

use bytes::Bytes;
use daybook_types::codec::{Codec, Copied, Rest};
use daybook_types::{TimestampMs, TopicId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::DefinitionKind;
use crate::acl::coded;
use crate::declare::EstimatedSize;

coded! {
    /// The hash function of a SCRAM exchange. The codes are those of KIP-554.
    ScramMechanism {
        Sha256 = 1 "SCRAM-SHA-256",
        Sha512 = 2 "SCRAM-SHA-512",
    }
}

/// What the server stores instead of a password (RFC 5802, section 3).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct ScramVerifier {
    pub iterations: u32,
    #[codec(with = Copied)]
    pub salt: Bytes,
    #[codec(with = Copied)]
    pub stored_key: Bytes,
    #[codec(with = Copied)]
    pub server_key: Bytes,
}

/// A key or the hash of a token.
#[derive(Clone, PartialEq, Eq, Codec)]
pub struct SecretBytes(#[codec(with = Copied)] pub Bytes);

/// Creates or changes a user.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct PutUser {
    pub name: String,
    /// `Some(true)` only changes, `Some(false)` only creates, `None` does either.
    pub must_exist: Option<bool>,
    /// `None` keeps the current value, which is false for a new user.
    pub administrator: Option<bool>,
    /// Sets (`Some`) or removes (`None`) verifiers. Others are kept, unless Daybook has derived them from the same
    /// password as one of these.
    pub verifiers: Vec<(ScramMechanism, Option<ScramVerifier>)>,
}

/// Deletes a user with its tokens, memberships and grants, and the access rules that allow it something. Rules that
/// deny are kept, because a certificate or a JWT can still have the name. The user must not own a *definition*, which
/// is a table, a view or another SQL object.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct DeleteUser {
    pub name: String,
}

/// What the server stores about an API token.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct ApiToken {
    pub user: String,
    /// SHA-256 of the whole token.
    pub hash: SecretBytes,
    pub expires: TimestampMs,
}

/// Creates (`Some`) or revokes (`None`) a token. Creating one also removes all expired tokens.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct PutApiToken {
    pub id: String,
    pub token: Option<ApiToken>,
}

/// Sets the key from which the salts of unknown users are derived, unless it is set already. Because the key is in the
/// log, such a salt is the same on all members and after restarts, like a real one.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct SetDecoyKey(pub SecretBytes);

/// Appends a record batch to the audit topic. No other command can write to that topic.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct AppendAudit {
    /// The id of the topic, if it has to be created.
    pub new_topic: TopicId,
    #[codec(with = Rest)]
    pub batch: Bytes,
}

/// Why users, tokens or rules were not changed.
#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessRefusal {
    #[error("user {name:?} does not exist")]
    UnknownUser { name: String },
    #[error("user {name:?} already exists")]
    UserExists { name: String },
    #[error("user {name:?} has no password for {mechanism}")]
    UnknownVerifier { name: String, mechanism: ScramMechanism },
    #[error("there is no token with the id {id:?}")]
    UnknownToken { id: String },
    #[error("user {name:?} is the last administrator; create another one first")]
    LastAdministrator { name: String },
    #[error("{reason}")]
    Invalid { reason: String },
    #[error("the limit of {max} {what} is reached; delete some first")]
    TooMany {
        #[serde(deserialize_with = "daybook_types::intern")]
        what: daybook_types::ConstantText,
        max: usize,
    },
    #[error("role {name:?} does not exist")]
    UnknownRole { name: String },
    #[error("role {name:?} already exists; users and roles cannot have the same name")]
    RoleExists { name: String },
    #[error("{member:?} cannot be a member of {role:?}, because that role would be a member of itself")]
    CircularRole { role: String, member: String },
    /// `owned` has the first definitions, and `more` is the number of the others.
    #[error("{name:?} owns {}; run REASSIGN OWNED or DROP OWNED first", listed(.owned, .more))]
    Owns { name: String, owned: Vec<(DefinitionKind, String)>, more: usize },
}

fn listed(owned: &[(DefinitionKind, String)], more: &usize) -> String {
    let named = owned.iter().map(|(kind, name)| format!("{kind} \"{name}\""));
    named.chain((*more > 0).then(|| format!("and {more} more"))).collect::<Vec<_>>().join(", ")
}

/// Why audit records were not appended.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditRefusal {
    #[error("an ordinary topic has the name _audit; delete it, or set security.audit = false")]
    OrdinaryTopic,
    #[error("the batch is damaged")]
    DamagedBatch,
}

impl ScramVerifier {
    /// The iterations of a verifier that Daybook derives from a password.
    pub const DERIVED_ITERATIONS: u32 = 4096;
    /// The length of its salt.
    pub const DERIVED_SALT_BYTES: usize = 16;

    /// Whether Daybook can have derived it. Apply depends on this, so another form needs a new version of its rules.
    pub fn has_derived_form(&self) -> bool {
        self.iterations == Self::DERIVED_ITERATIONS && self.salt.len() == Self::DERIVED_SALT_BYTES
    }
}

impl PutUser {
    /// Creates the user if it does not exist, and changes nothing else.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), must_exist: None, administrator: None, verifiers: Vec::new() }
    }
}

impl fmt::Debug for ScramVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ScramVerifier(..)")
    }
}

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretBytes(..)")
    }
}

impl EstimatedSize for PutUser {
    fn bytes(&self) -> usize {
        let verifiers = self.verifiers.iter().filter_map(|(_, verifier)| verifier.as_ref());
        let secrets = verifiers.flat_map(|verifier| [&verifier.salt, &verifier.stored_key, &verifier.server_key]);
        self.name.len() + secrets.map(Bytes::len).sum::<usize>()
    }
}

impl EstimatedSize for DeleteUser {
    fn bytes(&self) -> usize {
        self.name.len()
    }
}

impl EstimatedSize for PutApiToken {
    fn bytes(&self) -> usize {
        self.id.len() + self.token.as_ref().map_or(0, |token| token.user.len() + token.hash.0.len())
    }
}

impl EstimatedSize for SetDecoyKey {}

impl EstimatedSize for AppendAudit {
    fn bytes(&self) -> usize {
        self.batch.len()
    }
}
