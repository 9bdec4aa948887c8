//! Tells retention, compaction and the other removers of records which of them tables, views and sinks still need. Such
//! a reader *holds* the records that it has not stored yet.
//!
//! `daybook-upkeep` asks through the trait `Holds`, because it cannot parse SQL definitions. This implementation finds
//! the readers of a topic in the catalog, and takes their positions from the SQL process and from the reports of the
//! other members.
//!
//! Each member computes its own tables and views, so a record is needed until all their `Copies` have stored it. A
//! relation can be *placed* on only some members. The `Binding` of a view records which topics its query reads.

use std::collections::{BTreeMap, BTreeSet};

use daybook_auth::{Access, Operation, Resource};
use daybook_catalog::{Catalog, Topic};
use daybook_command::{DefinitionChange, Role};
use daybook_connector_statements::sink::{SinkDefinition, SinkInput};
use daybook_handle::{DefinitionKind, ShardHandle};
use daybook_sql_catalog::{Binding, CatalogReader};
use daybook_types::TopicId;
use daybook_upkeep::{HeldRecords, Holds, Removal};
use daybook_view::{Copies, StoredOffsets};

use crate::sql_process::SqlProcess;

#[derive(Debug)]
pub(crate) struct ClusterHolds {
    /// Shard 0. Its members store the tables, also those over the partitions of data shards.
    pub shard: ShardHandle,
    pub definitions: CatalogReader,
    pub access: Access,
    pub sql: SqlProcess,
    pub has_bucket: bool,
}

impl Holds for ClusterHolds {
    /// The first offsets that must be kept, given what a majority of the voters and the bucket have stored. `None`
    /// while that is not known.
    fn held(&self) -> Option<HeldRecords> {
        let held = self.sql.holds.held(&self.copies(), &self.shard.definitions())?;
        Some(HeldRecords { for_tables: held.for_tables, for_views: held.for_all })
    }

    /// Like `held`, but for the readers on this member alone. A member that maintains no views takes the reports of the
    /// others.
    fn held_here(&self) -> Option<HeldRecords> {
        let mut copies = Copies { has_bucket: false, ..self.copies() };
        // `own` is the report of this member's SQL process, and `is_kept` means that it maintains tables and views.
        if self.sql.holds.own()?.is_kept() {
            copies.members.retain(|(node, _)| *node == self.shard.node());
        }
        // This omits the placed relations that only other members keep.
        let held = self.sql.holds.held(&copies, &self.shard.definitions())?;
        Some(HeldRecords { for_tables: held.for_tables, for_views: held.for_all })
    }

    /// The first time at which a view of this member must retract an event of `topic` because of its `$maxAge`.
    fn first_expiry(&self, topic: TopicId) -> Option<daybook_types::TimestampMs> {
        self.sql.holds.own()?.first_expiry(topic)
    }

    /// Whether a table with a key or a materialized view reads the records of `topic`. `topics.named` has the topics
    /// that a view reads directly, each with whether it needs every record. A topic has *moved* if a table that a
    /// source copies from a database has got another topic since the view was created.
    fn has_relation(&self, topic: &Topic) -> bool {
        let definitions = self.definitions.current();
        let name = topic.name.as_str();
        let reads_topic = |binding: &Binding| {
            binding.topics.named.contains_key(name)
                || binding.topics.needs_every_record(topic)
                || binding.moved_topics(&definitions).values().any(|moved| moved == name)
        };

        definitions.tables().any(|table| table.topic == name && table.is_keyed())
            || definitions.of_kind(DefinitionKind::MaterializedView).filter_map(|view| view.binding()).any(reads_topic)
    }

    fn retentions_to_lift(&self, catalog: &Catalog) -> BTreeMap<TopicId, Vec<DefinitionChange>> {
        let definitions = self.definitions.current();
        let mut lifts = BTreeMap::new();
        for table in definitions.of_kind(DefinitionKind::Table) {
            let Some(name) = table.unkept_topic() else { continue };
            let Some(topic) = catalog.topic(name).filter(|topic| catalog.has_unchosen_retention(topic)) else {
                continue;
            };

            if self.access.owner_of(table).allows(Operation::AlterConfigs, Resource::topic(name)) {
                let is_same_table = DefinitionChange::ExpectId { name: table.name.clone(), id: table.id };
                lifts.insert(topic.id, vec![is_same_table, table.keep_topic(name)]);
            }
        }
        lifts
    }

    /// Whether a sink of `topic` has not yet stored which of its records it needs. A sink with `FROM TOPIC` also reads
    /// a later topic with the same name, and is then new to that one.
    fn has_new_sink(&self, topic: &Topic) -> bool {
        let is_new = |sink: &SinkDefinition| match self.shard.sink(&sink.name).needed {
            Some(needed) => needed.topic != topic.id && matches!(sink.input, SinkInput::Topic(_)),
            None => true,
        };
        let definitions = self.definitions.current();
        definitions.sinks().filter(|sink| sink.reads_records_of(topic.id, topic.name.as_str())).any(is_new)
    }

    /// Whether a reader needs the records that a later one with the same key has replaced. A table without a key reads
    /// them in each query, and a view with `FOR SYSTEM_TIME AS OF` whenever it is built again.
    fn needs_replaced_records(&self, topic: &str) -> bool {
        let definitions = self.definitions.current();
        let mut bindings = definitions.of_kind(DefinitionKind::MaterializedView).filter_map(|view| view.binding());
        definitions.tables().any(|table| table.topic == topic && !table.is_keyed())
            || bindings.any(|binding| binding.topics.named.get(topic) == Some(&true))
    }

    /// Those of `topics` from which `removal` could take the input of a table or a view that is not on a majority of
    /// the voters. A trim concerns all of them, a scavenge of deleted events only those that need every record, and the
    /// deletion of a topic only views, which keep their state after it.
    fn lacking(&self, removal: Removal, topics: &[TopicId]) -> BTreeSet<TopicId> {
        let lacks = match removal {
            Removal::Trim => StoredOffsets::lacks_reader,
            Removal::Scavenge => StoredOffsets::lacks_reader_of_every_record,
            Removal::Deletion => StoredOffsets::lacks_view,
        };
        self.sql.holds.lacking(&self.copies(), &self.shard.definitions(), topics, lacks)
    }

    fn request_checkpoints(&self, topics: Vec<TopicId>) {
        let sql = self.sql.clone();
        let lsn = self.shard.applied();
        tokio::spawn(async move { sql.store_views(lsn, Some(topics)).await });
    }
}

impl ClusterHolds {
    fn copies(&self) -> Copies {
        let members = self.shard.members();
        Copies {
            this_node: self.shard.node(),
            members: members.iter().map(|member| (member.id.node, member.role == Role::Voter)).collect(),
            catalog: self.shard.catalog(),
            has_bucket: self.has_bucket,
            leader: self.shard.leader().map(|leader| leader.node),
        }
    }
}
