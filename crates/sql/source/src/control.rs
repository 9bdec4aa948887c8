//! The interface between the SQL engine and the service that runs sources.

use async_trait::async_trait;

use crate::{SourceDefinition, SourceStatus, SqlError, TableName};

/// A column of a table upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceColumn {
    pub name: String,
    /// The column's type in Daybook SQL.
    pub sql_type: String,
    pub is_key: bool,
}

#[async_trait]
pub trait SourceControl: Send + Sync {
    /// Checks that a source can work as defined and returns warnings. Creates nothing. With `is_new`, the objects it
    /// would create upstream must not exist yet.
    async fn examine(&self, source: &SourceDefinition, is_new: bool) -> Result<Vec<String>, SqlError>;

    /// Returns the columns of an upstream table with their Daybook SQL types. Also ensures that the table's topic
    /// exists.
    async fn columns(&self, source: &SourceDefinition, table: &TableName) -> Result<Vec<SourceColumn>, SqlError>;

    /// Removes the upstream objects of a dropped source and returns their descriptions.
    async fn remove_upstream(&self, source: &SourceDefinition) -> Result<Vec<String>, SqlError>;

    /// Returns `None` if the source is not known yet or has been removed.
    fn status(&self, name: &str) -> Option<SourceStatus>;
}
