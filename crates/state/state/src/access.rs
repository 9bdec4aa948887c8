//! The state of users, roles, API tokens and access rules. It is part of the log, so every member and every protocol
//! decides a sign-in or a permission in the same way. Only commands change it, and it does no I/O.
//!
//! Invariants: every token belongs to an existing user; once there is an administrator, there always is one; no name is
//! both a user and a role; every membership is in an existing role; no role is a member of itself, even indirectly.
//!
//! Files:
//! - `state.rs`, `roles.rs`, `limits.rs`: deciding the commands.
//! - `acl_index.rs`: which rules match a request.
//! - `stored.rs`: the encoding in checkpoints.

mod acl_index;
mod limits;
mod roles;
mod state;
mod stored;

pub use acl_index::{AclIndex, AclQuery};
pub use state::{AccessState, User};
pub use stored::AccessChanges;

#[cfg(test)]
mod tests;
