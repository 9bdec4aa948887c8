//! Creates, changes and removes SQL definitions. Only the SQL engine interprets their text.

use std::fmt;

use daybook_codec::Codec;
use daybook_types::Lsn;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::EstimatedSize;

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

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
#[codec(closed)]
pub enum DefinitionChange {
    #[codec(tag = 31)]
    Create(CreateDefinition),
    #[codec(tag = 32)]
    Drop(DropDefinition),
    #[codec(tag = 33)]
    Alter(AlterDefinition),
    /// Keeps the LSN of creation. After the last change, `name` must be unused or belong to another definition.
    #[codec(tag = 34)]
    Rename { name: String, to: String },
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
}

impl DefinitionKind {
    pub const ALL: [Self; 7] =
        [Self::Table, Self::View, Self::MaterializedView, Self::Source, Self::Function, Self::Sink, Self::Schema];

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
        let changes = self.changes.iter().map(|change| match change {
            DefinitionChange::Create(create) => create.bytes(),
            DefinitionChange::Drop(drop) => drop.bytes(),
            DefinitionChange::Alter(alter) => alter.bytes(),
            DefinitionChange::Rename { name, to } => name.len() + to.len(),
        });
        changes.chain(self.expected.iter().map(|(name, _)| name.len())).map(|bytes| bytes + 16).sum()
    }
}

fn bytes(name: &str, text: &str, uses: &[String]) -> usize {
    name.len() + text.len() + uses.iter().map(|name| name.len() + 4).sum::<usize>()
}
