//! The commands behind `CREATE ROLE`, `DROP ROLE`, the granting of roles and `ALTER ROLE … SET`.
//!
//! As in PostgreSQL, a role is a named group of users that can receive rights. This file also lists the privileges that
//! can be granted on a SQL definition, and the limits that a user or a role can have.

use std::fmt;

use daybook_types::codec::Codec;
use serde::{Deserialize, Serialize};

use crate::AccessRefusal;
use crate::acl::coded;
use crate::declare::EstimatedSize;

coded! {
    /// What a grant allows, as in PostgreSQL.
    Privilege {
        Select = 1 "SELECT",
        Insert = 2 "INSERT",
        Update = 3 "UPDATE",
        Delete = 4 "DELETE",
        Truncate = 5 "TRUNCATE",
        References = 6 "REFERENCES",
        Trigger = 7 "TRIGGER",
        Usage = 8 "USAGE",
        Create = 9 "CREATE",
        Execute = 10 "EXECUTE",
    }
}

coded! {
    /// What `ALTER ROLE … SET` can limit. Times are in milliseconds. A larger value always allows more, so `EndUser` is 0
    /// if the defaults of end users apply, and [`Limit::NONE`] if they do not.
    Limit {
        EndUser = 1 "daybook.end_user",
        StatementTime = 2 "statement_timeout",
        ProcessorTime = 3 "daybook.processor_time_per_minute",
        Memory = 4 "daybook.memory_bytes_max",
        QueryBytes = 5 "daybook.query_bytes_max",
        ParameterBytes = 6 "daybook.parameter_bytes_max",
        TemporaryBytes = 7 "daybook.temporary_bytes_max",
        Connections = 8 "daybook.connections_max",
        Statements = 9 "daybook.statements_max",
        Subscriptions = 10 "daybook.subscriptions_max",
        Rate = 11 "daybook.statements_per_minute",
    }
}

/// The receiver of a grant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
#[codec(closed)]
pub enum Grantee {
    /// Every client that is admitted.
    #[codec(tag = 0)]
    Public,
    /// A user, a role, or the name in a certificate or a JWT.
    #[codec(tag = 1)]
    Named(String),
}

/// Creates a role without members. Users and roles have one namespace.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct CreateRole {
    pub name: String,
}

/// Deletes a role with its memberships, its grants and the rules that allow it something. It must not own a definition.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct DeleteRole {
    pub name: String,
}

/// Removes members of a role and then adds members, all or none. Removing a missing member or adding an existing one
/// has no effect.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct AlterMembers {
    pub role: String,
    pub remove: Vec<String>,
    /// The names of the new members, each with whether it must be a stored user or role.
    pub add: Vec<(String, bool)>,
}

/// Sets (`Some`) or resets (`None`) limits of a stored user or role. Its other limits are kept.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct SetLimits {
    pub name: String,
    pub values: Vec<(Limit, Option<u64>)>,
}

impl Limit {
    /// The value that allows any amount.
    pub const NONE: u64 = u64::MAX;

    /// The next step for a client that has reached this limit.
    pub fn hint(self) -> String {
        format!("an administrator can raise the limit with ALTER ROLE … SET {self}")
    }
}

impl Grantee {
    /// The name of the user or role, or `None` for `PUBLIC`.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Public => None,
            Self::Named(name) => Some(name),
        }
    }
}

impl fmt::Display for Grantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name().unwrap_or("PUBLIC"))
    }
}

impl EstimatedSize for CreateRole {
    fn bytes(&self) -> usize {
        self.name.len()
    }
}

impl EstimatedSize for DeleteRole {
    fn bytes(&self) -> usize {
        self.name.len()
    }
}

impl EstimatedSize for AlterMembers {
    fn bytes(&self) -> usize {
        let members = self.remove.iter().chain(self.add.iter().map(|(member, _)| member));
        self.role.len() + members.map(|member| member.len() + 5).sum::<usize>()
    }
}

impl EstimatedSize for SetLimits {
    fn bytes(&self) -> usize {
        self.name.len() + size_of_val(&self.values[..])
    }
}
