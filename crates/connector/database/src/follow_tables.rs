//! Finds the table of the database that a SQL table of a source follows, also after a rename or a replacement.
//!
//! The source needs this whenever it updates the columns of its SQL tables. Names do not answer it, because after
//! `ALTER TABLE orders RENAME TO sales`, the SQL table is still called `orders`.
//!
//! A table keeps its topic when it is renamed, and a table that replaces another takes over its topic. So the topic
//! identifies it. A SQL table moves to another topic only if its own is no longer written, as after a change of the option
//! `topic`.

use std::collections::{BTreeMap, BTreeSet};

use daybook_command::{Derivation, DerivedFrom, NoteDerivation};
use daybook_connector_api::source::CaptureError;
use daybook_connector_statements::source::{CapturedTable, DatabaseSource, TableName, UpstreamTable};
use daybook_handle::ShardHandle;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_types::Lsn;

/// One reading of the catalog of the source's database (*upstream*), for lookups. `definitions` is the SQL catalog of
/// Daybook. In it, a `CapturedTable` describes a SQL table over a topic of the source, and its `upstream` is the name
/// of the table in the database.
pub(crate) struct UpstreamTables<'a> {
    source: &'a DatabaseSource,
    definitions: &'a SqlCatalog,
    by_name: BTreeMap<&'a TableName, &'a UpstreamTable>,
    by_topic: BTreeMap<&'a str, &'a UpstreamTable>,
    renamed_topics: BTreeSet<String>,
    replacing: BTreeMap<String, &'a TableName>,
}

impl<'a> UpstreamTables<'a> {
    /// `source` has the *lineage* of the running source, which records the renames that it has seen, and can be older
    /// than `tables`. `renamed_topics` are the topics of tables that were ever renamed or have reused the name of such
    /// a table. `replacing` has each table that has replaced another, by the topic that it has left.
    pub fn new(source: &'a DatabaseSource, definitions: &'a SqlCatalog, tables: &'a [UpstreamTable]) -> Self {
        Self {
            source,
            definitions,
            by_name: tables.iter().map(|table| (&table.name, table)).collect(),
            by_topic: tables.iter().map(|table| (table.topic.as_str(), table)).collect(),
            renamed_topics: source.renamed_topics(),
            replacing: source.replacing_tables(),
        }
    }

    /// The upstream table that a SQL table follows, or `None` if that is no longer captured.
    pub fn find(&self, definition: &CatalogItem, table: &CapturedTable) -> Option<UpstreamTable> {
        let found = self.with_topic(definition, table).or_else(|| self.with_other_topic(definition, table))?;

        // The SQL table takes the new name only when the lineage has it too. Otherwise, if the rename were reversed
        // before the source has seen it, nothing would restore the old name.
        let is_name_known = self.source.topic_of(&found.name) == found.topic;
        let name = if is_name_known { &found.name } else { &table.upstream };
        Some(UpstreamTable { name: name.clone(), ..found.clone() })
    }

    /// Finds the upstream table by the topic of the SQL table. That needs evidence that the topic is from this source,
    /// because a dropped source with the same name can have used it for another table.
    fn with_topic(&self, definition: &CatalogItem, table: &CapturedTable) -> Option<&'a UpstreamTable> {
        let is_of_this_source =
            self.definitions.get(&self.source.name).is_some_and(|own| own.created <= definition.created)
                || self.renamed_topics.contains(&table.topic)
                || self.source.topic_of(&table.upstream) == table.topic;
        self.by_topic.get(table.topic.as_str()).copied().filter(|_| is_of_this_source)
    }

    /// Finds the upstream table by its name, if the topic of the SQL table does not identify one. A SQL table that
    /// `is_missing` has lost its upstream table, and must not adopt a renamed one.
    fn with_other_topic(&self, definition: &CatalogItem, table: &CapturedTable) -> Option<&'a UpstreamTable> {
        let Some(name) = self.replacing.get(&table.topic) else {
            let found = self.by_name.get(&table.upstream).copied();
            return found.filter(|found| !(table.is_missing && self.renamed_topics.contains(&found.topic)));
        };

        // It has replaced another table, whose SQL table has its rows now. A second one is needed only for its dependents.
        let found = *self.by_name.get(name)?;
        let is_followed =
            self.definitions.all().filter_map(|item| item.captured()).any(|other| other.topic == found.topic);
        let has_dependents = self.definitions.users(&definition.name).any(|user| user.as_policy().is_none());
        (has_dependents || !is_followed).then_some(found)
    }
}

/// Records that the topic `other` has rows of the table that is captured into `topic`, so that an *erasure*, a request
/// to remove personal data, reaches them. Does nothing if `other` does not exist, or if that is already known.
pub(crate) async fn note_same_table(shard: &ShardHandle, topic: &str, other: &str) -> Result<(), CaptureError> {
    let mut from = DerivedFrom::default();
    from.add(topic, Derivation::SameTable, Lsn(0));

    let other = shard.catalog().topic(other).filter(|other| !other.derived_from.includes(&from)).map(|other| other.id);
    if let Some(other) = other {
        shard.propose(NoteDerivation { topic: other, from }).await?;
    }
    Ok(())
}
