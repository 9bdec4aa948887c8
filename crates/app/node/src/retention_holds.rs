//! Tells retention, compaction and the requests that remove records what the tables and views of all members have
//! stored (decision 185).

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_command::Role;
use daybook_handle::{DefinitionKind, ShardHandle};
use daybook_sql_catalog::CatalogReader;
use daybook_types::TopicId;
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
        let held = self.known.held(&self.copies(), &self.shard.definitions())?;
        Some(HeldRecords { for_tables: held.for_tables, for_views: held.for_all })
    }

    /// A table without a key reads them in each query, and a view with `FOR SYSTEM_TIME AS OF` whenever it is built again.
    fn needs_replaced_records(&self, topic: &str) -> bool {
        let definitions = self.definitions.current();
        let mut bindings = definitions.of_kind(DefinitionKind::MaterializedView).filter_map(|view| view.binding());
        definitions.tables().any(|table| table.topic == topic && !table.is_keyed())
            || bindings.any(|binding| binding.topics.named.get(topic) == Some(&true))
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
