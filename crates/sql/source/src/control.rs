//! What the SQL door asks of whoever runs the sources.

use async_trait::async_trait;

use crate::{SourceDefinition, SourceStatus, SqlError, TableName};

/// A column of a table upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceColumn {
    pub name: String,
    /// A type of our SQL.
    pub sql_type: String,
    pub is_key: bool,
}

#[async_trait]
pub trait SourceControl: Send + Sync {
    /// Whether a source can work as it is defined; returns what to mind about it. Nothing is made. `is_new`: what it would make in its
    /// database must not be there.
    async fn examine(&self, source: &SourceDefinition, is_new: bool) -> Result<Vec<String>, SqlError>;

    /// The columns of a table of its database, as our SQL has them. The table's topic is there afterwards.
    async fn columns(&self, source: &SourceDefinition, table: &TableName) -> Result<Vec<SourceColumn>, SqlError>;

    /// Removes what a source that is no longer defined had made in its database, and says what that was.
    async fn remove_upstream(&self, source: &SourceDefinition) -> Result<Vec<String>, SqlError>;

    /// `None`: it isn't known yet, or no longer.
    fn status(&self, name: &str) -> Option<SourceStatus>;
}
