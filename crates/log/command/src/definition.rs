//! Creates, changes and removes SQL definitions. Only the SQL engine interprets their text.

use std::fmt;

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::Lsn;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::declare::Body;

/// Kinds of definitions. The tags are part of the disk format: never change or reuse one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DefinitionKind {
    /// A topic's records as typed rows.
    Table,
    /// A query with a name.
    View,
    /// A query whose result is kept.
    MaterializedView,
    /// Another system whose changes are taken into the log.
    Source,
    /// A function or an aggregate. Its name ends with `()`.
    Function,
    /// Another system that receives the rows of a view, table or topic.
    Sink,
    /// A group of tables, views and functions. Its name ends with `.`, and is the prefix of their names.
    Schema,
}

/// Stores `text` under an unused name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreateDefinition {
    pub kind: DefinitionKind,
    pub name: String,
    /// The statement that made it.
    pub text: String,
    /// Names of the definitions it depends on.
    pub uses: Vec<String>,
}

/// Replaces the text of a definition without changing its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterDefinition {
    pub kind: DefinitionKind,
    pub name: String,
    pub text: String,
    pub uses: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DropDefinition {
    pub kind: DefinitionKind,
    pub name: String,
    /// Also drop dependent definitions. Otherwise they cause a refusal.
    pub cascade: bool,
}

/// Makes all changes in order, or none of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeDefinitions {
    /// The definitions that must exist, each with the LSN of its last change.
    pub expected: Vec<(String, Lsn)>,
    pub changes: Vec<DefinitionChange>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DefinitionChange {
    Create(CreateDefinition),
    Drop(DropDefinition),
    Alter(AlterDefinition),
    /// Keeps the LSN of creation. After the last change, `name` must be unused or belong to another definition.
    Rename {
        name: String,
        to: String,
    },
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
        match self {
            Self::Table => 1,
            Self::View => 2,
            Self::MaterializedView => 3,
            Self::Source => 4,
            Self::Function => 5,
            Self::Sink => 6,
            Self::Schema => 7,
        }
    }

    pub fn from_tag(tag: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.tag() == tag)
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Self::from_tag(from.u8()?).ok_or(DecodeError::Malformed)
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

impl Body for CreateDefinition {
    fn bytes(&self) -> usize {
        bytes(&self.name, &self.text, &self.uses)
    }

    fn write(&self, out: &mut Writer) {
        write(self.kind, &self.name, &self.text, &self.uses, out);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let (kind, name, text) = (DefinitionKind::read(from)?, from.text()?, from.text()?);
        Ok(Self { kind, name, text, uses: from.list(Reader::text)? })
    }
}

impl Body for AlterDefinition {
    fn bytes(&self) -> usize {
        bytes(&self.name, &self.text, &self.uses)
    }

    fn write(&self, out: &mut Writer) {
        write(self.kind, &self.name, &self.text, &self.uses, out);
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let (kind, name, text) = (DefinitionKind::read(from)?, from.text()?, from.text()?);
        Ok(Self { kind, name, text, uses: from.list(Reader::text)? })
    }
}

impl Body for DropDefinition {
    fn bytes(&self) -> usize {
        self.name.len()
    }

    fn write(&self, out: &mut Writer) {
        out.u8(self.kind.tag());
        out.text(&self.name);
        out.u8(self.cascade.into());
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let (kind, name) = (DefinitionKind::read(from)?, from.text()?);
        let cascade = match from.u8()? {
            0 => false,
            1 => true,
            _ => return Err(DecodeError::Malformed),
        };
        Ok(Self { kind, name, cascade })
    }
}

impl Body for ChangeDefinitions {
    fn bytes(&self) -> usize {
        let changes = self.changes.iter().map(|change| match change {
            DefinitionChange::Create(create) => create.bytes(),
            DefinitionChange::Drop(drop) => drop.bytes(),
            DefinitionChange::Alter(alter) => alter.bytes(),
            DefinitionChange::Rename { name, to } => name.len() + to.len(),
        });
        changes.chain(self.expected.iter().map(|(name, _)| name.len())).map(|bytes| bytes + 16).sum()
    }

    fn write(&self, out: &mut Writer) {
        out.count(self.expected.len());
        for (name, altered) in &self.expected {
            out.text(name);
            out.u64(altered.0);
        }
        out.count(self.changes.len());
        for change in &self.changes {
            match change {
                DefinitionChange::Create(create) => {
                    out.u8(31);
                    create.write(out);
                }
                DefinitionChange::Drop(drop) => {
                    out.u8(32);
                    drop.write(out);
                }
                DefinitionChange::Alter(alter) => {
                    out.u8(33);
                    alter.write(out);
                }
                DefinitionChange::Rename { name, to } => {
                    out.u8(34);
                    out.text(name);
                    out.text(to);
                }
            }
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let expected = from.list(|from| Ok((from.text()?, Lsn(from.u64()?))))?;
        let changes = from.list(|from| match from.u8()? {
            31 => Body::read(from).map(DefinitionChange::Create),
            32 => Body::read(from).map(DefinitionChange::Drop),
            33 => Body::read(from).map(DefinitionChange::Alter),
            34 => Ok(DefinitionChange::Rename { name: from.text()?, to: from.text()? }),
            _ => Err(DecodeError::Malformed),
        })?;
        Ok(Self { expected, changes })
    }
}

fn bytes(name: &str, text: &str, uses: &[String]) -> usize {
    name.len() + text.len() + uses.iter().map(|name| name.len() + 4).sum::<usize>()
}

fn write(kind: DefinitionKind, name: &str, text: &str, uses: &[String], out: &mut Writer) {
    out.u8(kind.tag());
    out.text(name);
    out.text(text);
    out.count(uses.len());
    uses.iter().for_each(|name| out.text(name));
}
