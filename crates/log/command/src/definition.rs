//! The commands that create, change and remove SQL definitions.
//!
//! A *definition* is any object that a `CREATE` statement makes, such as a table, a view, a source or a sink. The log
//! stores it as the text of that statement, with the names of the definitions that it uses. Only the SQL engine
//! interprets the text. Apply checks only the names and the dependencies, and stores owners, grants and properties.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use std::fmt;

use daybook_types::Lsn;
use daybook_types::codec::Codec;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;
use crate::{Grantee, Privilege, SequenceValue};

/// Identifies a definition through renames and replacements. A later definition with the same name has another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
pub struct DefinitionId {
    pub created: Lsn,
    /// Distinguishes the definitions that one entry has created.
    pub number: u64,
}

/// Kinds of definitions. The tags are part of the disk format: never change or reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
#[codec(closed)]
pub enum DefinitionKind {
    /// A topic's records as typed rows.
    Table = 1,
    /// A query with a name.
    View = 2,
    /// A query whose result is kept.
    MaterializedView = 3,
    /// Another system whose changes are taken into the log.
    Source = 4,
    /// A function or an aggregate. Its name ends with `()`.
    Function = 5,
    /// Another system that receives the rows of a view, table or topic.
    Sink = 6,
    /// A group of tables, views and functions. Its name ends with `.`, and is the prefix of their names.
    Schema = 7,
    /// The address and the secrets of another system. Its name ends with ` (connection)`.
    Connection = 8,
    /// Limits the rows of the table or view that is its first dependency. Its name is `TABLE (policy NAME)`.
    Policy = 9,
}

/// Stores `text` under an unused name.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct CreateDefinition {
    pub kind: DefinitionKind,
    pub name: String,
    /// The statement that made it.
    pub text: String,
    /// Names of the definitions it depends on.
    pub uses: Vec<String>,
}

/// Replaces the text of a definition without changing its kind.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct AlterDefinition {
    pub kind: DefinitionKind,
    pub name: String,
    pub text: String,
    pub uses: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct DropDefinition {
    pub kind: DefinitionKind,
    pub name: String,
    /// Also drop dependent definitions. Otherwise they cause a refusal.
    pub cascade: bool,
}

/// Makes all changes in order, or none of them.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct ChangeDefinitions {
    /// The definitions that must exist, each with the LSN of its last change.
    pub expected: Vec<(String, Lsn)>,
    pub changes: Vec<DefinitionChange>,
}

/// One change to the SQL definitions. Each definition stores the LSN of its last change as `altered`. The variants
/// after `Alter` do not advance that LSN for any definition.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
#[codec(closed)]
pub enum DefinitionChange {
    #[codec(tag = 31)]
    Create(CreateDefinition),
    #[codec(tag = 32)]
    Drop(DropDefinition),
    #[codec(tag = 33)]
    Alter(AlterDefinition),
    /// A rename that the dependents follow. So do policies, the members of a schema, and the progress of a connector.
    #[codec(tag = 35)]
    Move { name: String, to: String },
    /// `None` is the server. With `must_exist`, the owner must be a stored user or role.
    #[codec(tag = 37)]
    SetOwner { name: String, owner: Option<String>, must_exist: bool },
    /// With `must_exist`, a named grantee must be a stored user or role.
    #[codec(tag = 38)]
    Grant { name: String, grantee: Grantee, privileges: Vec<Privilege>, must_exist: bool },
    /// Privileges that were not granted are ignored.
    #[codec(tag = 39)]
    Revoke { name: String, grantee: Grantee, privileges: Vec<Privilege> },
    /// `None` removes the property. `must_exist` has the users and roles that must be stored.
    #[codec(tag = 40)]
    SetProperty { name: String, key: String, value: Option<String>, must_exist: Vec<String> },
    /// `None` removes the counter, so that its next value is its start.
    #[codec(tag = 41)]
    SetSequence { name: String, column: String, value: Option<SequenceValue> },
    /// A condition: `name` is the definition with this id.
    #[codec(tag = 42)]
    ExpectId { name: String, id: DefinitionId },
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefinitionRefusal {
    #[error("{kind} \"{name}\" already exists")]
    Exists { kind: DefinitionKind, name: String },
    #[error("\"{name}\" does not exist")]
    Unknown { name: String },
    #[error("\"{name}\" is a {kind}")]
    OtherKind { kind: DefinitionKind, name: String },
    #[error("\"{name}\" is used by {}; drop these first, or use CASCADE", listed(.by))]
    Used { name: String, by: Vec<String> },
    #[error("\"{name}\" would depend on itself")]
    Circular { name: String },
    #[error("the limit of {max} definitions is reached; drop some first")]
    TooMany { max: usize },
    #[error("another session has changed \"{name}\"")]
    Changed { name: String },
    #[error("role \"{name}\" does not exist")]
    UnknownRole { name: String },
    #[error("\"{name}\" can have at most {max} {what}; remove some first")]
    TooLarge { name: String, what: String, max: usize },
    #[error("{reason}")]
    Invalid { reason: String },
}

impl DefinitionChange {
    /// The definition that it refers to, by its name before the change.
    pub fn name(&self) -> &String {
        match self {
            Self::Create(CreateDefinition { name, .. })
            | Self::Drop(DropDefinition { name, .. })
            | Self::Alter(AlterDefinition { name, .. })
            | Self::Move { name, .. }
            | Self::SetOwner { name, .. }
            | Self::Grant { name, .. }
            | Self::Revoke { name, .. }
            | Self::SetProperty { name, .. }
            | Self::SetSequence { name, .. }
            | Self::ExpectId { name, .. } => name,
        }
    }

    /// The names that must be stored users or roles.
    pub fn required_roles(&self) -> &[String] {
        match self {
            Self::SetOwner { owner: Some(role), must_exist: true, .. }
            | Self::Grant { grantee: Grantee::Named(role), must_exist: true, .. } => std::slice::from_ref(role),
            Self::SetProperty { must_exist, .. } => must_exist,
            _ => &[],
        }
    }

    /// Its approximate size in an entry.
    pub fn bytes(&self) -> usize {
        let optional = |text: &Option<String>| text.as_ref().map_or(0, String::len);
        let rest = match self {
            Self::Create(create) => return create.bytes(),
            Self::Alter(alter) => return alter.bytes(),
            Self::Drop(_) | Self::ExpectId { .. } => 0,
            Self::Move { to: other, .. } | Self::SetSequence { column: other, .. } => other.len(),
            Self::SetOwner { owner, .. } => optional(owner),
            Self::Grant { grantee, privileges, .. } | Self::Revoke { grantee, privileges, .. } => {
                grantee.name().map_or(0, str::len) + privileges.len()
            }
            Self::SetProperty { key, value, must_exist, .. } => {
                key.len() + optional(value) + must_exist.iter().map(String::len).sum::<usize>()
            }
        };
        self.name().len() + rest
    }
}

impl fmt::Display for DefinitionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.created, self.number)
    }
}

impl DefinitionKind {
    pub const ALL: [Self; 9] = [
        Self::Table,
        Self::View,
        Self::MaterializedView,
        Self::Source,
        Self::Function,
        Self::Sink,
        Self::Schema,
        Self::Connection,
        Self::Policy,
    ];

    /// Whether it is a table or a view of either kind.
    pub fn is_relation(self) -> bool {
        matches!(self, Self::Table | Self::View | Self::MaterializedView)
    }

    pub fn tag(self) -> u8 {
        self as u8
    }
}

impl fmt::Display for DefinitionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Table => "table",
            Self::View => "view",
            Self::MaterializedView => "materialized view",
            Self::Source => "source",
            Self::Function => "function",
            Self::Sink => "sink",
            Self::Schema => "schema",
            Self::Connection => "connection",
            Self::Policy => "policy",
        })
    }
}

fn listed(names: &[String]) -> String {
    names.iter().map(|name| format!("\"{name}\"")).collect::<Vec<_>>().join(", ")
}

impl EstimatedSize for CreateDefinition {
    fn bytes(&self) -> usize {
        bytes(&self.name, &self.text, &self.uses)
    }
}

impl EstimatedSize for AlterDefinition {
    fn bytes(&self) -> usize {
        bytes(&self.name, &self.text, &self.uses)
    }
}

impl EstimatedSize for DropDefinition {
    fn bytes(&self) -> usize {
        self.name.len()
    }
}

impl EstimatedSize for ChangeDefinitions {
    fn bytes(&self) -> usize {
        let changes = self.changes.iter().map(DefinitionChange::bytes);
        changes.chain(self.expected.iter().map(|(name, _)| name.len())).map(|bytes| bytes + 16).sum()
    }
}

fn bytes(name: &str, text: &str, uses: &[String]) -> usize {
    name.len() + text.len() + uses.iter().map(|name| name.len() + 4).sum::<usize>()
}
