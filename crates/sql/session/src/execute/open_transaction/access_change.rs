//! A change of access rules, users or roles that waits for the commit of its request.
//!
//! Such a change is an entry of its own in the log, and cannot be rolled back. If a request has several statements, a
//! later one can still fail. So the change is kept as an [`AccessChange`], and `execute/grant.rs` makes it after the
//! commit.

use daybook_auth::{Acl, PutUser, Resource, SetLimits};
use daybook_statement::Rules;

/// A change of rules, users or roles. Each is an entry of its own in the log, so none can be part of a transaction block.
#[derive(Debug)]
pub(crate) enum AccessChange {
    Rules(RuleChange),
    Acls {
        remove: Vec<Acl>,
        create: Vec<Acl>,
    },
    Members {
        role: String,
        remove: Vec<String>,
        add: Vec<String>,
    },
    User(PutUser),
    Limits(SetLimits),
    /// Deletes the user or the role with this name.
    Delete(String),
}

#[derive(Debug)]
pub(crate) struct RuleChange {
    pub revokes: bool,
    pub rules: Rules,
    /// `*` is PUBLIC.
    pub users: Vec<String>,
}

impl RuleChange {
    pub fn granted_rules(&self) -> Vec<Acl> {
        let Rules { operations, resource_type, pattern, names } = &self.rules;
        let mut acls = Vec::new();
        for resource in names.iter().map(|name| Resource { resource_type: *resource_type, name }) {
            for user in &self.users {
                acls.extend(operations.iter().map(|each| Acl { pattern: *pattern, ..resource.allow(user, *each) }));
            }
        }
        acls
    }
}
