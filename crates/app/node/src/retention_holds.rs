//! Tells retention and compaction what the tables and views of all members have stored (decision 185).

use std::sync::Arc;

use daybook_command::Role;
use daybook_shards::ShardHandle;
use daybook_types::RulesVersion;
use daybook_upkeep::{HeldRecords, Holds};
use daybook_view::{Copies, RetentionHolds};

#[derive(Debug)]
pub(crate) struct ClusterHolds {
    /// Shard 0. Its members store the tables, also those over the partitions of data shards.
    pub shard: ShardHandle,
    pub known: Arc<RetentionHolds>,
    pub has_bucket: bool,
}

impl Holds for ClusterHolds {
    fn held(&self) -> Option<HeldRecords> {
        // Members of release 0.1 store no tables, and report no offsets.
        let members =
            if self.shard.rules() >= RulesVersion::CLUSTER_OPERATIONS { self.shard.members() } else { Vec::new() };
        let copies = Copies {
            this_node: self.shard.node(),
            members: members.iter().map(|member| (member.id.node, member.role == Role::Voter)).collect(),
            catalog: self.shard.catalog(),
            has_bucket: self.has_bucket,
            leader: self.shard.leader().map(|leader| leader.node),
        };

        let held = self.known.held(&copies, &self.shard.definitions())?;
        Some(HeldRecords { for_tables: held.for_tables, for_views: held.for_all })
    }
}
