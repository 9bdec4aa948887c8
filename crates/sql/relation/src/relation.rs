//! Relations: the objects that can be read as rows.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use daybook_catalog::Catalog;
use daybook_codec::DecodeError;
use daybook_dataflow::DataflowError;
use daybook_shards::{QueryError, ShardClient, VisibleError};
use daybook_text::SqlError;
use daybook_types::TopicId;
use thiserror::Error;

use crate::decode::Decoder;
use crate::definition::TableDefinition;
use crate::events;
use crate::watermark::Lateness;

/// A table over a topic, or the events of event topics.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "relations are shared through an Arc")]
pub enum Relation {
    Table {
        definition: TableDefinition,
        schema: SchemaRef,
    },
    /// Of one event topic, or of all.
    Events {
        topic: Option<String>,
        schema: SchemaRef,
    },
}

/// Identifies a relation. Relations with the same rows have the same id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RelationId(pub Arc<str>);

/// Why a relation can't be read.
#[derive(Debug, Error)]
pub enum RelationError {
    #[error("the topic \"{topic}\" does not exist; create it with: daybook topic create {topic}")]
    UnknownTopic { topic: String },
    #[error(
        "the topic \"{topic}\" does not exist; append its first event, or create it with: daybook topic create {topic} \
         --config daybook.streams=true --config retention.ms=-1"
    )]
    UnknownEventTopic { topic: String },
    #[error("the topic \"{topic}\" has no streams; set its config daybook.streams=true, or declare a table over it")]
    NotEventTopic { topic: String },
    #[error("the streams of topic \"{topic}\" are being indexed; try again later")]
    Indexing { topic: String },
    #[error(transparent)]
    Visible(#[from] VisibleError),
    #[error(transparent)]
    Read(#[from] QueryError),
    #[error("cannot read the stream index: {cause}")]
    Index { cause: String },
    #[error(transparent)]
    Definition(#[from] SqlError),
    #[error("cannot read the stored state of a table: {0}")]
    Decoder(#[from] DecodeError),
    #[error(transparent)]
    State(#[from] DataflowError),
}

impl Relation {
    pub fn table(definition: TableDefinition) -> Self {
        let schema = definition.schema();
        Self::Table { definition, schema }
    }

    /// The events of one event topic (`events('order')`), or of all (`events()`).
    pub fn events(topic: Option<&str>) -> Self {
        Self::Events { topic: topic.map(str::to_owned), schema: events::schema() }
    }

    pub fn id(&self) -> RelationId {
        RelationId(match self {
            Self::Table { definition, .. } if definition.is_late_rows => format!("late {}", definition.name).into(),
            Self::Table { definition, .. } if definition.versions.is_some() => {
                format!("versions {}", definition.name).into()
            }
            Self::Table { definition, .. } => format!("table {}", definition.name).into(),
            Self::Events { topic: Some(topic), .. } => format!("events {topic}").into(),
            Self::Events { topic: None, .. } => "events".into(),
        })
    }

    pub fn schema(&self) -> &SchemaRef {
        match self {
            Self::Table { schema, .. } | Self::Events { schema, .. } => schema,
        }
    }

    /// Whether the relation holds the last row of each key. Otherwise each record adds a row.
    pub fn is_keyed(&self) -> bool {
        matches!(self, Self::Table { definition, .. } if definition.is_keyed())
    }

    /// The columns that identify a row, if known.
    pub fn key_columns(&self) -> Option<&[usize]> {
        match self {
            Self::Table { definition, .. } => definition.key_columns(),
            Self::Events { .. } => None,
        }
    }

    /// The topics that the relation currently reads.
    pub fn topics(&self, catalog: &Catalog) -> Result<Vec<TopicId>, RelationError> {
        let find =
            |name: &str| catalog.topic(name).ok_or_else(|| RelationError::UnknownTopic { topic: name.to_owned() });
        match self {
            Self::Table { definition, .. } => Ok(vec![find(&definition.topic)?.id]),
            Self::Events { topic: Some(topic), .. } => {
                let found = find(topic).map_err(|_| RelationError::UnknownEventTopic { topic: topic.clone() })?;
                if !found.settings.streams {
                    return Err(RelationError::NotEventTopic { topic: topic.clone() });
                }
                Ok(vec![found.id])
            }
            Self::Events { topic: None, .. } => {
                Ok(catalog.topics().filter(|topic| topic.settings.streams).map(|topic| topic.id).collect())
            }
        }
    }

    /// Creates the relation's decoder, which looks up event positions and watermarks in the shard.
    pub fn decoder(&self, shard: &ShardClient) -> Result<Decoder, RelationError> {
        match self {
            Self::Table { definition, .. } => {
                Ok(Decoder::table(definition, shard)?.with_lateness(Lateness::new(definition, shard)))
            }
            Self::Events { .. } => Ok(Decoder::events(shard.clone())),
        }
    }
}

/// The relation as messages name it: `table "orders"` or `events('order')`.
impl fmt::Display for Relation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Table { definition, .. } if definition.is_late_rows => write!(f, "late_rows({})", definition.name),
            Self::Table { definition, .. } => write!(f, "table \"{}\"", definition.name),
            Self::Events { topic: Some(topic), .. } => write!(f, "events('{topic}')"),
            Self::Events { topic: None, .. } => f.write_str("events()"),
        }
    }
}

impl fmt::Display for RelationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
