//! Why an operation of the schema registry fails, such as registering an incompatible schema or naming an unknown
//! version. The HTTP layer maps each variant to one of Confluent's error codes.

use daybook_command::{Compatibility, ProposeError, SubjectRefusal};
use daybook_format::schema::InvalidSchema;
use daybook_types::SchemaVersion;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum RegistryError {
    // Some clients recognize these three by their text.
    #[error("Subject '{subject}' not found.")]
    UnknownSubject { subject: String },
    #[error("Version {version} not found.")]
    UnknownVersion { version: SchemaVersion },
    #[error("Schema not found")]
    UnknownSchema,

    #[error("{} is already soft deleted; only a permanent deletion is left", named(*.version))]
    AlreadyDeleted { version: Option<SchemaVersion> },
    #[error("{} must be soft deleted before it is deleted permanently", named(*.version))]
    NotDeleted { version: Option<SchemaVersion> },
    #[error("{}; without their schema, consumers cannot decode them. Wait until retention has removed them, or force the deletion", match .topic {
        Some(topic) => format!("records in topic {topic} may need the schema"),
        None => "retained records may need the schema".to_owned(),
    })]
    InUse { topic: Option<String> },

    #[error("the schema is incompatible with subject {subject:?}, whose level is {level}: {}", .problems.join("; "))]
    Incompatible { subject: String, level: Compatibility, problems: Vec<String> },
    #[error("the next version of the subject is {next}; other numbers need the mode IMPORT")]
    NotNextVersion { next: SchemaVersion },
    #[error("the subject or the registry is in read-only mode; set the mode to READWRITE first")]
    ReadOnly,
    #[error("a schema must be registered with an id in the mode IMPORT, and without one in other modes")]
    IdAndMode,

    #[error(transparent)]
    Invalid(#[from] InvalidSchema),
    #[error(transparent)]
    Refused(#[from] SubjectRefusal),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl RegistryError {
    /// Whether the same request can succeed later, without an action by the user.
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Propose(_) | Self::Refused(SubjectRefusal::Outdated))
    }
}

fn named(version: Option<SchemaVersion>) -> String {
    version.map_or_else(|| "the subject".to_owned(), |version| format!("version {version}"))
}
