//! [`Readable`] names a piece of data for which a reader needs a right, such as a table, a view or a topic.
//!
//! The planner records one for each input of a query. The rights can then be checked again without planning, for
//! example when a cached plan runs, or while a subscription continues.

use daybook_auth::Identity;
use daybook_handle::Definition;
use daybook_sql_catalog::{SqlCatalog, has_forced_row_security, has_row_security};
use daybook_table::TableDefinition;

/// Data that a statement reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Readable {
    /// A table reads the records of a topic. Access rules (ACLs) for its name and for that topic apply, and so do
    /// denials for the subjects in the schema registry with which it decodes them.
    Table {
        name: String,
        topic: String,
        subjects: Vec<String>,
    },
    /// A view or a function. It can also be a name that does not exist, so that a denial does not reveal whether it
    /// does.
    View(String),
    Topic(String),
    /// All topics that have event streams.
    AllEvents,
    /// The rows of a relation with row security, including those that its policies hide. Errors and statistics can reveal them.
    AllRows {
        name: String,
        /// Whether the query applies the user's own policies, and these depend only on the row and the session.
        allows_history: bool,
    },
}

impl Readable {
    /// The rows of `table`, which the rules know as `name`.
    pub fn table(name: String, table: &TableDefinition) -> Self {
        Self::Table { name, topic: table.topic.clone(), subjects: table.subjects() }
    }

    /// The same data, with the name that it has in `current`.
    pub fn renamed(&self, earlier: &SqlCatalog, current: &SqlCatalog) -> Self {
        let mut readable = self.clone();
        if let Self::Table { name, .. } | Self::View(name) | Self::AllRows { name, .. } = &mut readable
            && let Some(found) = earlier.get(name).and_then(|found| current.by_id(found.id))
        {
            name.clone_from(&found.name);
        }
        readable
    }
}

/// Whether the policies of `relation` decide which rows `identity` gets.
pub(crate) fn is_restricted(identity: &Identity, relation: &Definition) -> bool {
    has_row_security(relation)
        && !identity.is_administrator()
        && (has_forced_row_security(relation) || !identity.owns(relation))
}
