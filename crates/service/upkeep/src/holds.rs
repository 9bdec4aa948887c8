//! The records that tables and views have not stored yet, for which retention and compaction wait (decision 185).

use std::collections::BTreeMap;
use std::fmt::Debug;

use daybook_catalog::Topic;
use daybook_handle::DefinitionKind;
use daybook_types::{Offset, PartitionId};

use crate::cleaner::Worker;

/// Knows how far the tables and views of the cluster have stored their input.
pub trait Holds: Debug + Send + Sync {
    /// `None` while that is not known.
    fn held(&self) -> Option<HeldRecords>;

    /// Whether a relation also reads the records of `topic` that later ones have replaced. Such a topic is not compacted
    /// early. Unlike a hold, this does not delay retention.
    fn needs_replaced_records(&self, topic: &str) -> bool;
}

/// The first offsets that are kept. A partition without an entry has no such reader, or is newer than the last report.
#[derive(Clone, Debug, Default)]
pub struct HeldRecords {
    /// The rows of a table can be the only copy of these records, so no limit applies.
    pub for_tables: BTreeMap<PartitionId, Offset>,
    /// For views and stalled tables, up to the limits for sinks.
    pub for_views: BTreeMap<PartitionId, Offset>,
}

impl Holds for HeldRecords {
    fn held(&self) -> Option<HeldRecords> {
        Some(self.clone())
    }

    fn needs_replaced_records(&self, _topic: &str) -> bool {
        false
    }
}

impl Worker {
    /// Returns the first offset of a partition that tables still need. It can be slow if nothing is `known` about the
    /// partition.
    pub(crate) fn held_for_tables(
        &self,
        known: Option<&HeldRecords>,
        topic: &Topic,
        id: PartitionId,
    ) -> Option<Offset> {
        let reported = known.and_then(|known| known.for_tables.get(&id).copied());
        let has_table = || (self.options.has_keyed_table)(&self.shard.definitions(), topic.name.as_str());
        reported.or_else(|| has_table().then_some(Offset(0)))
    }

    pub(crate) fn held_for_views(&self, known: Option<&HeldRecords>, id: PartitionId) -> Option<Offset> {
        let Some(HeldRecords { for_views, .. }) = known else {
            return self.shard.definitions().of_kind(DefinitionKind::MaterializedView).next().map(|_| Offset(0));
        };

        let is_topic_read = || for_views.keys().any(|other| other.topic == id.topic);
        for_views.get(&id).copied().or_else(|| is_topic_read().then_some(Offset(0)))
    }
}
