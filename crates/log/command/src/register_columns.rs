//! The command with which a source records the columns of a table that it captures.
//!
//! After a migration in the upstream database, the topic has records with the old columns and with the new ones. Each
//! set of columns is a numbered *schema version*, which the records name in a header. Apply gives each column an id
//! that stays the same through renames, so readers can find it in records of any version.
//!
//! A *command* is a request in an entry of the replicated log. Every member executes it when the entry is committed,
//! which is called *apply*, and can then still refuse it.

use daybook_types::codec::Codec;
use daybook_types::{TopicId, UpstreamColumn, UpstreamColumns};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::ReadOnlyTopic;
use crate::declare::EstimatedSize;

/// Adds a schema version to a topic, unless it has one with these columns. The answer is the number of that version.
#[derive(Clone, Debug, PartialEq, Eq, Codec)]
pub struct RegisterColumns {
    /// It need not exist yet, because one statement can create a source together with its tables.
    pub source: String,
    pub topic: TopicId,
    pub columns: UpstreamColumns,
    /// Whether the columns were just read from the catalog of the database. Otherwise they are those of a captured
    /// change, which can be older.
    pub is_current: bool,
}

#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize, Deserialize)]
pub enum ColumnsRefusal {
    #[error("topic {topic} does not exist")]
    UnknownTopic { topic: TopicId },
    #[error("the schema versions of the topic would exceed {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
    #[error(transparent)]
    ReadOnly(#[from] ReadOnlyTopic),
}

impl EstimatedSize for RegisterColumns {
    fn bytes(&self) -> usize {
        let bytes = |UpstreamColumn { name, key_field, missing_value, .. }: &UpstreamColumn| {
            16 + name.len() + key_field.iter().chain(missing_value).map(String::len).sum::<usize>()
        };
        self.source.len() + self.columns.columns.iter().map(bytes).sum::<usize>()
    }
}
