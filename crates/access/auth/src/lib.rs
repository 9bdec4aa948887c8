//! Sign-in, authorization and auditing for all protocols. `docs/design/security.md` explains the design, and
//! `docs/reference/security.md` describes it for users.
//!
//! A protocol gives a client's credentials to [`Access`] and receives an [`Identity`]. An identity holds no permissions: each
//! decision reads the current users and rules, so a revocation also applies to open connections.
//!
//! Files:
//! - `access.rs`: the options, and what all methods of signing in share.
//! - `password.rs`, `scram.rs`, `api_token.rs`, `jwt.rs`: one method each.
//! - `token_users.rs`: the name and the roles that the holder of a JWT gets.
//! - `catch_up.rs`: what a member that is behind answers to credentials that it does not know.
//! - `failure_limit.rs`: the limit on password guessing.
//! - `identity.rs`, `resource.rs`, `roles.rs`, `rule_names.rs`, `topic_decisions.rs`: whether a request is allowed.
//! - `change_users_and_rules.rs`: who may change users and rules.
//! - `limits.rs`: which limits apply to a client.
//! - `audit.rs`: the topic `_audit`.

mod access;
mod api_token;
mod audit;
mod catch_up;
mod change_users_and_rules;
mod failure_limit;
mod identity;
mod jwt;
mod limits;
mod password;
mod resource;
mod roles;
mod rule_names;
mod scram;
mod token_users;
mod topic_decisions;

pub use access::{Access, AccessOptions, Origin, SignInError};
pub use api_token::NewApiToken;
pub use audit::{AuditEvent, AuditForwarder};
pub use change_users_and_rules::ChangeError;
pub use daybook_command::{
    AccessRefusal, Acl, Grantee, Limit, Operation, PatternType, Permission, Privilege, PutUser, ResourceType,
    ScramMechanism, ScramVerifier, SetLimits,
};
pub use daybook_state::access::{AccessState, User};
pub use identity::{Denied, Identity, SignedIn};
pub use jwt::{JwksError, JwtOptions};
pub use limits::RoleLimits;
pub use password::{PASSWORD_BYTES_MAX, SCRAM_ITERATIONS, verifier_of_salted_password, verifiers_of_password};
pub use resource::Resource;
pub use scram::{ChannelBinding, ScramExchange};
pub use token_users::{Holder, TokenUsers, name_in_sql};
