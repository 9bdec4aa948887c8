//! [`Access`] turns the credentials of a client into an [`Identity`], with which its requests are then authorized.
//! Every listener has a clone of it.
//!
//! This file has the options, and the parts that all methods of signing in share. Passwords, SCRAM, API tokens and JWTs
//! each have their own file. It also creates the identities for work without a client, such as a sink that runs with
//! the rights of its owner.
//!
//! A node is *open* while it has no users and no other way to sign in. Every client may then do everything.
//!
//! An identity keeps its `Proof`, which says how it signed in. `Identity::check` tests whether that proof is still
//! valid, and `admit` also audits a failure. A *qualified* name, `ISSUER::SUBJECT`, is reserved for the holders of
//! JWTs.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_command::ProposeError;
use daybook_handle::{Definition, Definitions, ShardClient};
use daybook_state::access::AccessState;
use daybook_types::{SendSync, TimestampMs};
use daybook_world::{Clock, RealClock};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::audit::{AuditEvent, AuditForwarder, AuditQueue, AuditResult, SIGN_IN};
use crate::catch_up::CatchUp;
use crate::failure_limit::FailureLimit;
use crate::identity::{Identity, Proof, SignedIn};
use crate::jwt::{JwtOptions, JwtVerifier};
use crate::password::PasswordChecks;
use crate::token_users::{TokenUsers, is_qualified};

/// The name of a client that has not signed in, as in Kafka.
pub(crate) const ANONYMOUS: &str = "ANONYMOUS";
pub(crate) const USER_NAME_BYTES_MAX: usize = 255;

/// Signs clients in. Clones are cheap.
#[derive(Clone, SendSync)]
pub struct Access(pub(crate) Arc<AccessInner>);

/// What the clones of an [`Access`] share.
pub(crate) struct AccessInner {
    /// The replicated log and its state, which has the users, tokens and access rules (Kafka's ACLs).
    pub shard: ShardClient,
    pub options: AccessOptions,
    pub audit: AuditQueue,
    /// Counts wrong passwords by address and user name, to limit guessing.
    pub failures: FailureLimit,
    /// Lets a member that is behind the leader apply the latest changes before it refuses credentials.
    pub catch_up: CatchUp,
    pub passwords: PasswordChecks,
    pub issuers: Vec<Arc<JwtVerifier>>,
}

/// The settings in `[security]`. The default is a node on loopback without auditing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AccessOptions {
    /// If false, the node is never open, whatever its log contains.
    pub open_without_users: bool,
    /// Whether clients that do not sign in are admitted as `User:ANONYMOUS` when the node is not open.
    pub allow_anonymous: bool,
    pub audit: bool,
    /// Whether `audit` includes accepted sign-ins.
    pub audit_sign_ins: bool,
    /// Whether `audit` includes every SQL statement.
    pub audit_statements: bool,
    /// Names of administrators in addition to those in the log.
    pub administrators: Vec<String>,
    /// The issuers whose JWTs are accepted.
    pub issuers: Vec<JwtOptions>,
    /// The people who sign in to the console by OpenID Connect.
    pub staff: Option<TokenUsers>,
    /// The time after which a Kafka client must sign in again.
    pub session_max: Option<Duration>,
    /// Wrong passwords per minute for one user name from one address.
    pub sign_in_failures_max: u32,
    /// For the expiry of API tokens and sessions, and the time of audit records.
    #[serde(skip, default = "real_clock")]
    pub clock: Arc<dyn Clock>,
}

/// Where a request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// `kafka`, `http` or `sql`; `local` for the node itself.
    #[serde(deserialize_with = "daybook_types::intern")]
    pub protocol: daybook_types::ConstantText,
    pub address: IpAddr,
}

/// Why a client is not signed in. The messages can be sent to the client: without valid credentials, it does not
/// learn whether a user exists.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum SignInError {
    #[error("this server requires clients to sign in; provide a user and password, a token or a client certificate")]
    Required,
    #[error("the credentials are not valid")]
    Invalid,
    #[error("the name belongs to a role, which cannot sign in; sign in as one of its members")]
    Role,
    #[error(
        "the subject of the token is also the name of a user or a role of this server; use another subject, or set \
         security.jwt_stored_users if the issuer may sign in as every user"
    )]
    NameTaken,
    #[error("user {user:?} does not exist; ask an administrator to create it")]
    NotStored { user: String },
    #[error("user {user:?} has no role on this server; ask an administrator for a group that is listed in oidc.roles")]
    NoRole { user: String },
    #[error("the token has expired; sign in with a new one")]
    Expired,
    #[error("the credentials of this connection were changed or revoked; sign in again")]
    Revoked,
    #[error("too many failed sign-ins from this address; try again in a minute")]
    TooManyFailures,
    #[error("the sign-in message is malformed: {reason}")]
    Malformed { reason: &'static str },
    #[error("the server cannot check the credentials at the moment; try again")]
    Unavailable,
}

impl Access {
    /// Like [`Self::new`] with the default options, which allow everything until a user exists.
    pub fn open(shard: impl Into<ShardClient>) -> Self {
        Self::new(shard, AccessOptions::default())
    }

    /// Signs clients in against the users that `shard` stores. Audit records are written only while [`Self::run`] runs.
    pub fn new(shard: impl Into<ShardClient>, options: AccessOptions) -> Self {
        Self::with_audit(shard.into(), options, AuditQueue::default())
    }

    /// Like [`Self::new`], for another process of the node, which does not write audit records itself.
    pub fn auditing_to(shard: ShardClient, options: AccessOptions, forward: impl AuditForwarder) -> Self {
        Self::with_audit(shard, options, AuditQueue::forwarding(Arc::new(forward)))
    }

    fn with_audit(shard: ShardClient, options: AccessOptions, audit: AuditQueue) -> Self {
        Self(Arc::new(AccessInner {
            shard,
            audit,
            failures: FailureLimit::new(options.sign_in_failures_max, Instant::now()),
            catch_up: CatchUp::default(),
            passwords: PasswordChecks::new(),
            issuers: options.issuers.iter().cloned().map(JwtVerifier::new).collect(),
            options,
        }))
    }

    /// The addresses of this node's listeners, which every client that is signed in may know. `None` until they are open.
    pub fn node_description(&self) -> Option<String> {
        self.0.shard.node_description()
    }

    /// Whether every client may do everything. This ends when the first user is created.
    pub fn is_open(&self) -> bool {
        self.is_open_in(&self.state())
    }

    /// Whether there is a way to sign in: a user, a JWT issuer, or an administrator who is named in the configuration.
    pub fn has_identities(&self) -> bool {
        self.has_identities_in(&self.state())
    }

    pub fn accepts_jwt(&self) -> bool {
        !self.0.issuers.is_empty()
    }

    pub fn session_max(&self) -> Option<Duration> {
        self.0.options.session_max
    }

    /// The users, tokens and rules as they are now.
    pub fn state(&self) -> Arc<AccessState> {
        self.0.shard.access()
    }

    /// The definitions, with their owners and grants, as they are now.
    pub fn definitions(&self) -> Arc<Definitions> {
        self.0.shard.definitions()
    }

    /// Like [`Self::state`], with every change that another member has acknowledged. Fails without a leader.
    pub async fn confirmed_state(&self) -> Result<Arc<AccessState>, ProposeError> {
        self.0.shard.catch_up().await.map(|()| self.state())
    }

    /// The node itself, which may do everything.
    pub fn internal(&self) -> Identity {
        Identity::new(self, Origin { protocol: "local", address: Ipv4Addr::LOCALHOST.into() }, "", Proof::Internal)
    }

    /// The user `name`, for work that it has set up earlier from `address`. It has the user's current rights.
    pub fn on_behalf_of(&self, name: &str, address: IpAddr) -> Identity {
        Identity::new(self, Origin { protocol: "local", address }, name, Proof::Delegated)
    }

    /// The owner of `definition`, for work in the background. It has the owner's current rights and stored roles, but
    /// neither the groups of a JWT nor the rules for a single host.
    pub fn owner_of(&self, definition: &Definition) -> Identity {
        let on_behalf = |owner| self.on_behalf_of(owner, Ipv4Addr::UNSPECIFIED.into());
        definition.owner.as_deref().map_or_else(|| self.internal(), on_behalf)
    }

    /// A client that another process of this node has signed in.
    pub fn import(&self, client: SignedIn) -> Identity {
        Identity::with_role(self, client.origin, &client.name, client.proof, client.role)
    }

    /// A client that has not signed in. [`Identity::check`] reports whether it is admitted.
    pub fn anonymous(&self, from: Origin) -> Identity {
        Identity::new(self, from, ANONYMOUS, Proof::Anonymous)
    }

    /// Signs a client in as `user`, the name in a certificate that the listener has verified. The user need not exist.
    pub fn sign_in_certificate(&self, from: Origin, user: &str) -> Result<Identity, SignInError> {
        if !is_user_name(user) || is_qualified(user) {
            return Err(self.refuse(
                from,
                user,
                SignInError::Invalid,
                &"the name in the certificate is not a user name",
            ));
        }
        let identity = Identity::new(self, from, user, Proof::Certificate);
        identity.admit().map(|()| self.accept(identity, "certificate"))
    }

    /// Signs a client in with an API token or a JWT. An open node ignores the token. Failed attempts are not limited,
    /// because tokens cannot be guessed.
    pub async fn sign_in_bearer(&self, from: Origin, token: &str) -> Result<Identity, SignInError> {
        if self.is_open() {
            return Ok(self.anonymous(from));
        }
        if !self.accepts_jwt() || token.starts_with(crate::api_token::PREFIX) {
            return self.sign_in_api_token(from, token).await;
        }

        let verified = crate::jwt::verify(&self.0.issuers, token).await;
        let (user, proof) = verified.map_err(|fault| self.refuse(from, "", fault.for_client(), &fault))?;
        let identity = Identity::new(self, from, &user, proof);
        // The user may just have been created through another member, so this one catches up before it refuses.
        if matches!(identity.check(), Err(SignInError::NotStored { .. })) {
            self.catch_up().await?;
        }
        identity.admit().map(|()| self.accept(identity, "JWT"))
    }

    /// Records a sign-in whose message cannot be used, and returns its error.
    pub fn malformed(&self, from: Origin, reason: &'static str) -> SignInError {
        self.refuse(from, "", SignInError::Malformed { reason }, &reason)
    }

    pub(crate) fn is_open_in(&self, state: &AccessState) -> bool {
        self.0.options.open_without_users && !self.has_identities_in(state)
    }

    fn has_identities_in(&self, state: &AccessState) -> bool {
        state.has_users() || self.accepts_jwt() || self.staff().is_some() || !self.0.options.administrators.is_empty()
    }

    pub(crate) fn names_administrator(&self, state: &AccessState, name: &str) -> bool {
        state.user(name).is_some_and(|user| user.administrator)
            || self.0.options.administrators.iter().any(|named| named == name)
    }

    pub(crate) fn now(&self) -> TimestampMs {
        TimestampMs(self.0.options.clock.now_ms())
    }

    /// Records a successful sign-in.
    pub(crate) fn accept(&self, identity: Identity, method: &str) -> Identity {
        if self.0.options.audit_sign_ins {
            let from = identity.origin();
            let user = identity.name();
            self.audit(|| AuditEvent::new(from, user, SIGN_IN, None, AuditResult::Ok).with_detail(&method));
        }
        identity
    }

    /// Records a failed sign-in. Only the audit record contains `reason`.
    pub(crate) fn refuse(
        &self,
        from: Origin,
        user: &str,
        error: SignInError,
        reason: &dyn fmt::Display,
    ) -> SignInError {
        metrics::counter!("daybook_sign_in_failures_total", "protocol" => from.protocol).increment(1);
        self.audit(|| AuditEvent::new(from, user, SIGN_IN, None, AuditResult::Denied).with_detail(reason));
        error
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Access").field(&self.0.options).finish()
    }
}

impl Default for AccessOptions {
    fn default() -> Self {
        Self {
            open_without_users: true,
            allow_anonymous: false,
            audit: false,
            audit_sign_ins: false,
            audit_statements: false,
            administrators: Vec::new(),
            issuers: Vec::new(),
            staff: None,
            session_max: None,
            sign_in_failures_max: 30,
            clock: real_clock(),
        }
    }
}

fn real_clock() -> Arc<dyn Clock> {
    Arc::new(RealClock)
}

/// Excludes the names that have a special meaning in rules.
pub(crate) fn is_user_name(name: &str) -> bool {
    (1..=USER_NAME_BYTES_MAX).contains(&name.len())
        && !name.contains(char::is_control)
        && name != "*"
        && name != ANONYMOUS
}

/// Whether SQL reads `name` as a keyword in the place of a user or a role. A `GRANT` that was meant for a user with this
/// name would then give the right to others.
pub(crate) fn is_reserved_word(name: &str) -> bool {
    let words = [ANONYMOUS, "public", "none", "current_user", "current_role", "session_user"];
    words.iter().any(|word| name.eq_ignore_ascii_case(word))
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the operating system provides random numbers");
    bytes
}

/// Takes the same time wherever the values differ.
pub(crate) fn secrets_match(a: &[u8], b: &[u8]) -> bool {
    aws_lc_rs::constant_time::verify_slices_are_equal(a, b).is_ok()
}
