//! The tables that a source skips although a pattern in its option `tables` matches them, because they do not belong to
//! the application.
//!
//! These are the tables of extensions and of sinks. For example, a sink of this cluster can write into the captured
//! database. With `FOR ALL TABLES`, the source would capture the tables of that sink, and so read Daybook's own output.
//! The connector reports what has created each such table. A table that the option names explicitly is not skipped.
//!
//! Invariant: a table that the source already captures is never skipped.
//!
//! `DatabaseSource` (in `source/database.rs`) has the parsed options of a source that copies a database, and its
//! `Lineage` (in `lineage.rs`). The lineage is what the source has learned about the tables of that database, and is
//! stored with its position. `has_begun` is true once it has read the catalog. `has_decided` says whether an option
//! names the table itself. The *first name* of a sink is the one with which it was created, and the first *timeline* is
//! an id that identifies the cluster.

use std::collections::BTreeSet;

use daybook_types::TimelineId;
use serde::{Deserialize, Serialize};

use super::{Lineage, is_default};
use crate::source::{DatabaseSource, TableName};

/// What has created a table, if the application has not.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TableCreator {
    Extension(String),
    /// A sink of this cluster, by its first name.
    Sink(String),
    /// Any sink, which stores its position there.
    SinkPositions,
}

/// What a source needs to recognize the tables that the sinks of its cluster have created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnSinks {
    /// The first timeline of the cluster.
    pub cluster: TimelineId,
    /// The first names of the sinks that exist.
    pub names: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SkippedTables {
    /// Sorted by name.
    tables: Vec<(TableName, TableCreator)>,
    /// The sinks that were dropped before the source began. An application can have moved to their tables.
    #[serde(skip_serializing_if = "is_default")]
    former_sinks: BTreeSet<String>,
}

impl Lineage {
    /// Replaces the skipped tables. `tables` must not have those that the source captures. Call it before
    /// [`Self::observe`].
    ///
    /// `CREATE SINK` creates its tables before its definition is stored. So after the first check, the table of an unknown
    /// sink is skipped too.
    pub fn skip_tables(&mut self, sinks: &OwnSinks, mut tables: Vec<(TableName, TableCreator)>) {
        let former_sinks = &mut self.skipped.former_sinks;
        tables.retain(|(_, creator)| {
            let TableCreator::Sink(name) = creator else { return true };
            // At the first check, an unknown sink was dropped earlier. Its tables are then ordinary ones, also in later
            // checks.
            if !self.has_begun && !sinks.names.contains(name) {
                former_sinks.insert(name.clone());
            }
            !former_sinks.contains(name)
        });

        tables.sort();
        self.skipped.tables = tables;
    }
}

impl DatabaseSource {
    /// The creator because of which the table is skipped. `None` if the options name the table.
    pub fn skipped_creator(&self, table: &TableName) -> Option<&TableCreator> {
        let tables = &self.lineage.skipped.tables;
        let at = tables.binary_search_by(|(name, _)| name.cmp(table)).ok()?;
        (!self.has_decided(table)).then_some(&tables[at].1)
    }

    /// Whether the options select the table. The source can still skip it.
    pub fn matches(&self, table: &TableName) -> bool {
        !self.excludes(table) && self.tables.iter().any(|selection| selection.takes(table))
    }
}
