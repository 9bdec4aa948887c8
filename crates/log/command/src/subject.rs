//! The command that changes a subject of the schema registry.
//!
//! The proposer parses schemas and checks compatibility and modes. Apply only verifies that what the proposer has read is still
//! current (`docs/decisions/0089-schema-registry.md`).

use std::fmt;
use std::sync::Arc;

use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::{Schema, SchemaId, SchemaReference, SchemaType, SchemaVersion};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use uuid::Uuid;

use crate::AccessRefusal;
use crate::access::{read_optional, write_optional};
use crate::acl::coded;
use crate::declare::Body;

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
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RegistryRevision(pub u64);

/// Changes one subject, unless the change was decided on outdated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangeSubject {
    /// The empty name holds the settings of the whole registry.
    pub subject: String,
    pub read_at: RegistryRevision,
    pub change: SubjectChange,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubjectChange {
    Register(NewVersion),
    /// Versions that do not exist are ignored.
    Delete {
        versions: Vec<SchemaVersion>,
        is_permanent: bool,
    },
    Configure(SubjectSettings),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewVersion {
    pub version: SchemaVersion,
    /// Only an import sets it.
    pub id: Option<SchemaId>,
    /// A hash of `schema`.
    pub guid: Uuid,
    pub schema: Arc<Schema>,
}

/// `None` means the setting of the whole registry, or there the default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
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

    pub fn write(self, out: &mut Writer) {
        write_optional(out, self.compatibility, |level, out| out.u8(level.code()));
        write_optional(out, self.mode, |mode, out| out.u8(mode.code()));
        write_optional(out, self.normalizes, |flag, out| out.bool(flag));
        write_optional(out, self.is_lenient, |flag, out| out.bool(flag));
    }

    pub fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            compatibility: read_optional(from, Compatibility::read)?,
            mode: read_optional(from, SubjectMode::read)?,
            normalizes: read_optional(from, Reader::bool)?,
            is_lenient: read_optional(from, Reader::bool)?,
        })
    }
}

impl Body for ChangeSubject {
    fn bytes(&self) -> usize {
        let change = match &self.change {
            SubjectChange::Register(new) => new.schema.bytes(),
            SubjectChange::Delete { versions, .. } => 4 * versions.len(),
            SubjectChange::Configure(_) => 0,
        };
        self.subject.len() + change
    }

    fn write(&self, out: &mut Writer) {
        out.text(&self.subject);
        out.u64(self.read_at.0);

        match &self.change {
            SubjectChange::Register(new) => {
                out.u8(1);
                out.i32(new.version.0);
                write_optional(out, new.id, |id, out| out.i32(id.0));
                write_schema(out, new.guid, &new.schema);
            }
            SubjectChange::Delete { versions, is_permanent } => {
                out.u8(2);
                out.bool(*is_permanent);
                out.count(versions.len());
                versions.iter().for_each(|version| out.i32(version.0));
            }
            SubjectChange::Configure(settings) => {
                out.u8(3);
                settings.write(out);
            }
        }
    }

    fn read(from: &mut Reader) -> Result<Self, DecodeError> {
        let (subject, read_at) = (from.text()?, RegistryRevision(from.u64()?));

        let change = match from.u8()? {
            1 => {
                let (version, id) = (SchemaVersion(from.i32()?), read_optional(from, Reader::i32)?.map(SchemaId));
                let (guid, schema) = read_schema(from)?;
                SubjectChange::Register(NewVersion { version, id, guid, schema })
            }
            2 => SubjectChange::Delete {
                is_permanent: from.bool()?,
                versions: from.list(|from| from.i32().map(SchemaVersion))?,
            },
            3 => SubjectChange::Configure(SubjectSettings::read(from)?),
            _ => return Err(DecodeError::Malformed),
        };
        Ok(Self { subject, read_at, change })
    }
}

/// The layout of a schema in commands and in checkpoints.
pub fn write_schema(out: &mut Writer, guid: Uuid, schema: &Schema) {
    out.raw(guid.as_bytes());
    out.u8(schema.schema_type as u8);
    out.text(&schema.text);
    out.optional_text(schema.annotations.as_deref());

    out.count(schema.references.len());
    for reference in &schema.references {
        out.text(&reference.name);
        out.text(&reference.subject);
        out.i32(reference.version.0);
    }
}

pub fn read_schema(from: &mut Reader) -> Result<(Uuid, Arc<Schema>), DecodeError> {
    let guid = Uuid::from_slice(&from.take(16)?).map_err(|_| DecodeError::Malformed)?;
    let code = from.u8()?;

    let schema = Schema {
        schema_type: SchemaType::ALL.into_iter().find(|known| *known as u8 == code).ok_or(DecodeError::Malformed)?,
        text: from.text()?,
        annotations: from.optional_text()?,
        references: from.list(|from| {
            Ok(SchemaReference { name: from.text()?, subject: from.text()?, version: SchemaVersion(from.i32()?) })
        })?,
    };
    Ok((guid, Arc::new(schema)))
}
