//! The command that changes a *subject* of the schema registry: a named list of schema versions, such as
//! `orders-value`.
//!
//! Parsing a schema and checking its compatibility take too long for apply, so the member that proposes the command
//! does both. Apply only verifies that the registry state that it has read, `read_at`, is still current for the
//! subject.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use std::fmt;
use std::sync::Arc;

use daybook_types::codec::Codec;
use daybook_types::{Schema, SchemaId, SchemaVersion};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

use crate::AccessRefusal;
use crate::acl::coded;
use crate::declare::EstimatedSize;

coded! {
    /// Which earlier versions a new one must be able to read (backward), or be readable by (forward).
    Compatibility {
        None = 1 "NONE",
        Backward = 2 "BACKWARD",
        BackwardTransitive = 3 "BACKWARD_TRANSITIVE",
        Forward = 4 "FORWARD",
        ForwardTransitive = 5 "FORWARD_TRANSITIVE",
        Full = 6 "FULL",
        FullTransitive = 7 "FULL_TRANSITIVE",
    }
}

coded! {
    /// Which changes a subject accepts. `ReadOnlyOverride` for the whole registry overrides the modes of subjects.
    SubjectMode {
        ReadWrite = 1 "READWRITE",
        ReadOnly = 2 "READONLY",
        ReadOnlyOverride = 3 "READONLY_OVERRIDE",
        Import = 4 "IMPORT",
    }
}

/// Counts the changes of the registry. An LSN would not do, because readers can see a part of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Codec)]
pub struct RegistryRevision(pub u64);

/// Changes one subject, unless the change was decided on outdated state.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct ChangeSubject {
    /// The empty name holds the settings of the whole registry.
    pub subject: String,
    pub read_at: RegistryRevision,
    pub change: SubjectChange,
}

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
#[codec(closed)]
pub enum SubjectChange {
    #[codec(tag = 1)]
    Register(NewVersion),
    /// Versions that do not exist are ignored.
    #[codec(tag = 2)]
    Delete { is_permanent: bool, versions: Vec<SchemaVersion> },
    #[codec(tag = 3)]
    Configure(SubjectSettings),
}

#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct NewVersion {
    pub version: SchemaVersion,
    /// Only an import sets it.
    pub id: Option<SchemaId>,
    /// A hash of `schema`.
    pub guid: Uuid,
    pub schema: Arc<Schema>,
}

/// The settings of a subject, or of the whole registry. A field that is `None` takes its value from the registry, or
/// for the registry itself from the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct SubjectSettings {
    pub compatibility: Option<Compatibility>,
    pub mode: Option<SubjectMode>,
    pub normalizes: Option<bool>,
    /// Whether JSON Schemas may gain and lose optional properties, regardless of `additionalProperties`.
    pub is_lenient: Option<bool>,
}

/// The schema of a new version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionAdded {
    pub id: SchemaId,
    /// Whether the subject has never had this schema before.
    pub is_new_in_subject: bool,
}

/// Why a subject was not changed.
#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum SubjectRefusal {
    #[error("other requests changed the subject at the same time; try again")]
    Outdated,
    #[error("a subject name must have 1 to {max} bytes and no control characters")]
    InvalidName { max: usize },
    #[error("version {version} is already in use or is not positive")]
    VersionUnavailable { version: SchemaVersion },
    #[error("the id {id} is negative or has been used for a different schema")]
    IdUnavailable { id: SchemaId },
    #[error("the schema refers to version {version} of subject {subject:?}, which does not exist; register it first")]
    UnknownReference { subject: String, version: SchemaVersion },
    #[error("the schema with id {by} refers to version {version}; delete that schema first")]
    Referenced { version: SchemaVersion, by: SchemaId },
    #[error("the limit of {max} {what} is exceeded")]
    Limit {
        #[serde(deserialize_with = "daybook_types::intern")]
        what: daybook_types::ConstantText,
        max: usize,
    },
}

impl SubjectSettings {
    /// Takes what is not set from `defaults`.
    pub fn or(self, defaults: Self) -> Self {
        let overriding = defaults.mode.filter(|mode| *mode == SubjectMode::ReadOnlyOverride);
        Self {
            compatibility: self.compatibility.or(defaults.compatibility),
            mode: overriding.or(self.mode).or(defaults.mode),
            normalizes: self.normalizes.or(defaults.normalizes),
            is_lenient: self.is_lenient.or(defaults.is_lenient),
        }
    }

    pub fn compatibility(self) -> Compatibility {
        self.compatibility.unwrap_or(Compatibility::Backward)
    }

    pub fn mode(self) -> SubjectMode {
        self.mode.unwrap_or(SubjectMode::ReadWrite)
    }
}

impl EstimatedSize for ChangeSubject {
    fn bytes(&self) -> usize {
        let change = match &self.change {
            SubjectChange::Register(new) => new.schema.bytes(),
            SubjectChange::Delete { versions, .. } => 4 * versions.len(),
            SubjectChange::Configure(_) => 0,
        };
        self.subject.len() + change
    }
}
