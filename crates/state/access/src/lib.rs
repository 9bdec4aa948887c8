//! Users, API tokens and access rules. Pure; changed only by commands.
//!
//! Invariants: every token belongs to an existing user; once there is an administrator, there always is one.

mod acl_index;
mod state;
mod stored;

pub use acl_index::{AclIndex, AclQuery};
pub use state::{AccessState, User};
pub use stored::AccessChanges;

#[cfg(test)]
mod tests;
