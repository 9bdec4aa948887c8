//! The types of the schema registry that several layers share: ids, versions, and a schema with its references.
//!
//! Commands carry them, the state stores them, and tables read them. Here a schema is only text in Avro, JSON Schema or
//! Protobuf. `daybook-format` parses it.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::codec::Codec;

/// The number by which records name their schema. It is the same in all subjects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
pub struct SchemaId(pub i32);

/// The number of a schema within a subject, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Codec)]
pub struct SchemaVersion(pub i32);

/// The language of a schema. The codes are disk format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, Codec)]
#[codec(closed)]
pub enum SchemaType {
    #[default]
    Avro = 1,
    Json = 2,
    Protobuf = 3,
}

/// Everything that identifies a schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Codec)]
pub struct Schema {
    pub schema_type: SchemaType,
    pub text: String,
    /// A JSON object with `metadata` and `ruleSet`, which only clients interpret.
    pub annotations: Option<String>,
    pub references: Vec<SchemaReference>,
}

/// Another schema that a schema uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Codec)]
pub struct SchemaReference {
    /// What the text calls it: an Avro type, the URI in a `$ref`, or an imported file.
    pub name: String,
    pub subject: String,
    pub version: SchemaVersion,
}

/// A schema with all that is needed to parse it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaSource {
    pub schema: Arc<Schema>,
    /// Direct and indirect references by name. Each comes after those that it uses.
    pub dependencies: Vec<(String, Arc<Schema>)>,
}

/// How to find a schema.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SchemaKey {
    Id(SchemaId),
    Guid(Uuid),
    /// The last version of a subject that is not deleted.
    Latest(String),
    Version(String, SchemaVersion),
}

/// A schema that was found in the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredSchema {
    pub id: SchemaId,
    pub guid: Uuid,
    pub source: SchemaSource,
}

impl SchemaType {
    pub const ALL: [Self; 3] = [Self::Avro, Self::Json, Self::Protobuf];

    /// The name in the REST API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }

    /// The schema type that has this name in the REST API, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(name))
    }
}

impl Schema {
    pub fn new(schema_type: SchemaType, text: impl Into<String>) -> Self {
        Self { schema_type, text: text.into(), references: Vec::new(), annotations: None }
    }

    /// The size that counts for limits. A replay of the log must accept the same schemas, so a change of this formula
    /// needs a new `RulesVersion`.
    pub fn bytes(&self) -> usize {
        let references = self.references.iter().map(|reference| reference.name.len() + reference.subject.len() + 64);
        self.text.len() + self.annotations.as_ref().map_or(0, String::len) + references.sum::<usize>()
    }
}

/// For a schema without references.
impl From<Schema> for SchemaSource {
    fn from(schema: Schema) -> Self {
        Self { schema: Arc::new(schema), dependencies: Vec::new() }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for SchemaVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for SchemaType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
