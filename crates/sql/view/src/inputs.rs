//! What a view reads, and how far it has read.

use std::collections::BTreeMap;

use daybook_command::{Derivation, DerivedFrom};
use daybook_types::{Lsn, Offset, PartitionId, TopicId};

use crate::{ViewHandle, ViewState};

/// The position of a view in the flow of data.
#[derive(Debug)]
pub struct ViewInputs {
    /// The topics and the views that it reads directly.
    pub topics: Vec<TopicId>,
    pub views: Vec<String>,
    /// The next offsets of the slowest of this view and all views before it. `None` if nothing was read yet.
    pub offsets: BTreeMap<PartitionId, Option<Offset>>,
    /// The topic to which its changes are written.
    pub output: Option<String>,
    /// It is stalled, has failing rows, or its owner has lost a right.
    pub has_failed: bool,
    /// It fails because of rows that its own `on_error` can skip.
    pub can_skip_rows: bool,
}

impl ViewHandle {
    /// The topics whose records the view has read so far, also through other views, for a topic that receives its rows.
    pub fn derived_from(&self, derivation: Derivation) -> DerivedFrom {
        let mut from = DerivedFrom::default();
        for view in self.shared.with_all_upstreams() {
            // A state keeps the records that were erased after it was created.
            let read_at = Lsn(view.links().origin.0.saturating_sub(1));
            view.about.lock().names.values().for_each(|topic| from.add(topic, derivation, read_at));
        }
        from
    }

    pub fn inputs(&self) -> ViewInputs {
        let (shared, catalog) = (&self.shared, self.shared.shard.catalog());
        let mut offsets = BTreeMap::<PartitionId, Option<Offset>>::new();
        for view in shared.with_all_upstreams() {
            let about = view.about.lock();
            let topics = about.topics.iter().filter_map(|id| catalog.topic_by_id(*id));
            for partition in topics.flat_map(|topic| topic.partition_ids()) {
                let next = about.ends.get(&partition).copied().map(Offset);
                offsets.entry(partition).and_modify(|slowest| *slowest = next.min(*slowest)).or_insert(next);
            }
        }

        let is_stalled = matches!(*shared.state.lock(), ViewState::Stalled { .. });
        let latest = self.latest();
        let has_failed = is_stalled || shared.failure_at(latest).is_some() || self.lacks_rights();
        let can_skip_rows = !is_stalled && shared.failures.lock().fails_by_own_rows(latest);

        let views = shared.upstreams().iter().map(|view| view.name()).collect();
        let topics = shared.about.lock().topics.clone();
        ViewInputs { topics, views, offsets, output: shared.topic.clone(), has_failed, can_skip_rows }
    }
}
