//! Tells retention, compaction and the requests that remove records what the tables and views of all members have
//! stored (decision 185).

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_command::Role;
use daybook_handle::{DefinitionKind, ShardHandle};
use daybook_sql_catalog::CatalogReader;
use daybook_types::{Offset, PartitionId, TopicId};
use daybook_upkeep::{HeldRecords, Holds, Removal, VoterCopies};
use daybook_view::{Copies, RetentionHolds, StoredOffsets};

#[derive(Clone, Debug)]
pub(crate) struct ClusterHolds {
    /// Shard 0. Its members store the tables, also those over the partitions of data shards.
    pub shard: ShardHandle,
    pub definitions: CatalogReader,
    pub known: Arc<RetentionHolds>,
    pub has_bucket: bool,
}

impl Holds for ClusterHolds {
    fn held(&self) -> Option<HeldRecords> {
        let mut held = self.known.held(&self.copies(), &self.shard.definitions())?;
        held.for_all.extend(self.partitions_with_needed_versions().into_iter().map(|id| (id, Offset(0))));
        Some(HeldRecords { for_tables: held.for_tables, for_views: held.for_all })
    }
}

impl VoterCopies for ClusterHolds {
    fn lacking(&self, removal: Removal, topics: &[TopicId]) -> BTreeSet<TopicId> {
        let lacks = match removal {
            Removal::Trim => StoredOffsets::lacks_reader,
            Removal::Scavenge => StoredOffsets::lacks_reader_of_every_record,
            Removal::Deletion => StoredOffsets::lacks_view,
        };
        self.known.lacking(&self.copies(), &self.shard.definitions(), topics, lacks)
    }
}

impl ClusterHolds {
    /// The partitions that must not be compacted early, because a relation reads their replaced records too. A table without
    /// a key does so in each query, and a view with `FOR SYSTEM_TIME AS OF` whenever it is built again.
    fn partitions_with_needed_versions(&self) -> Vec<PartitionId> {
        let definitions = self.definitions.current();
        let of_tables = definitions.tables().filter(|table| !table.is_keyed()).map(|table| &table.topic);
        let bindings = definitions.of_kind(DefinitionKind::MaterializedView).filter_map(|view| view.binding());
        let inputs = bindings.flat_map(|binding| &binding.topics.named);
        let of_views = inputs.filter(|(_, needs_every_record)| **needs_every_record).map(|(name, _)| name);

        let catalog = self.shard.catalog();
        let mut partitions = Vec::new();
        for topic in of_tables.chain(of_views).filter_map(|name| catalog.topic(name)) {
            // A hold would also delay retention.
            if topic.settings.compaction_delay_ms.is_some() && !topic.settings.cleanup_delete {
                partitions.extend(topic.partition_ids());
            }
        }
        partitions
    }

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
