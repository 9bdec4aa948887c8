//! Reports which topics a table or view depends on, and how far it has read each of them.
//!
//! Monitoring needs this to show the lag of a view, and to warn before retention removes records that it has not read.
//! The view's own position is not enough, because it can read topics indirectly, through tables and other views (its
//! *upstreams*).
//!
//! For example, `report` reads the view `totals`, which has read a partition of the topic `orders` up to offset 500.
//! `inputs` for `report` then lists the view `totals`, and the offset 500 for that partition. If several relations in
//! the chain read a partition, the lowest offset counts. `derived_from` follows the same chain for a topic that
//! receives the rows of the view, so that an erasure in `orders` can find those copies.
//!
//! These are methods of `ViewHandle`, a reader's handle to one relation. They take the offsets from the `status` that
//! each running relation publishes.

use std::collections::{BTreeMap, BTreeSet};

use daybook_command::{Derivation, DerivedFrom};
use daybook_handle::{NearestCut, PastPosition};
use daybook_types::{Lsn, Offset, PartitionId, TopicId};

use crate::read::handle::ViewHandle;
use crate::relation::StoredRelation;
use crate::types::invalid_and_late_records::{COMPACTED_UNREAD, REMOVED_UNSTORED};
use crate::types::status::ViewState;

/// What a view reads, and how far it has read.
#[derive(Debug)]
pub struct ViewInputs {
    /// The topics, the stored tables and the views that it reads directly.
    pub topics: Vec<TopicId>,
    pub tables: Vec<String>,
    pub views: Vec<String>,
    /// For each partition, the lowest next offset among this view and the relations that it reads, also indirectly.
    /// `None` if nothing was read yet.
    pub offsets: BTreeMap<PartitionId, Option<Offset>>,
    /// The topics among those whose records only a table reads for it. Retention can remove them without a loss.
    pub stored_topics: BTreeSet<TopicId>,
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
        for view in self.shared.with_all_upstreams().into_iter().filter(|view| !view.is_table || self.is_table()) {
            // `read_at` is the LSN up to which the rows reflect all erasures. A view keeps the records that were erased
            // after its state was created (`origin`), whereas a table applies each erasure in place.
            let erased =
                view.states.read().as_deref().and_then(|published| Some(published.table.as_ref()?.identity.erased));
            let read_at = Lsn(view.links().origin.0.saturating_sub(1)).max(erased.unwrap_or_default());
            view.status.details().names.values().for_each(|topic| from.add(topic, derivation, read_at));
        }
        from
    }

    /// Whether it reads the records of one of `topics`, or has not opened its input yet.
    pub fn may_read_any(&self, topics: &[TopicId]) -> bool {
        let is_new = matches!(self.shared.status.state(), ViewState::Opening | ViewState::Backfilling { .. });
        let about = self.shared.status.details();
        is_new && about.topics.is_empty() || about.topics.iter().any(|topic| topics.contains(topic))
    }

    /// Whether a limit or a request has removed records that it needed, before it had read them.
    pub fn has_lost_records(&self) -> bool {
        let is_stalled = matches!(self.shared.status.state(), ViewState::Stalled { .. });
        let has_ended = is_stalled && self.shared.status.details().report.has_lost_input;
        has_ended || self.shared.status.rejected().has_any_reason(&[COMPACTED_UNREAD, REMOVED_UNSTORED])
    }

    /// Describes what the view reads.
    pub fn inputs(&self) -> ViewInputs {
        let shared = &self.shared;
        let catalog = self.shared.shard.catalog();
        let mut offsets = BTreeMap::<PartitionId, Option<Offset>>::new();
        let mut read_topics = BTreeSet::new();
        for view in shared.with_all_upstreams() {
            if !view.is_table || shared.is_table {
                read_topics.extend(view.status.details().topics.iter().copied());
            }

            let (topics, ends) = read_offsets(&view);
            let topics = topics.iter().filter_map(|id| catalog.topic_by_id(*id));
            for partition in topics.flat_map(|topic| topic.partition_ids()) {
                let next = ends.get(&partition).copied().map(Offset);
                offsets.entry(partition).and_modify(|slowest| *slowest = next.min(*slowest)).or_insert(next);
            }
        }

        let is_stalled = matches!(shared.status.state(), ViewState::Stalled { .. });
        let latest = self.latest();
        let failure = shared.failure_at(latest).or_else(|| shared.holders.changelog_failure());
        let has_failed = is_stalled || failure.is_some() || self.lacks_rights();
        let can_skip_rows = !is_stalled && shared.status.failures().fails_by_own_rows(latest);

        let views = shared.upstreams().iter().filter(|view| !view.is_table).map(|view| view.name()).collect();
        let tables = shared.tables().iter().map(|table| table.name()).collect();
        let topics = shared.status.details().topics.clone();
        let stored_topics = offsets.keys().map(|id| id.topic).filter(|id| !read_topics.contains(id)).collect();
        ViewInputs {
            stored_topics,
            topics,
            tables,
            views,
            offsets,
            output: shared.topic.clone(),
            has_failed,
            can_skip_rows,
        }
    }
}

/// The topics that the view reads directly or through its tables, and the next offset in each partition that it has read.
pub(crate) fn read_offsets(relation: &StoredRelation) -> (Vec<TopicId>, BTreeMap<PartitionId, i64>) {
    let about = relation.status.details();
    let mut topics = about.topics.clone();
    let mut ends = about.ends.clone();
    drop(about);

    let mut of_tables =
        Vec::from_iter(relation.tables().iter().flat_map(|table| table.status.details().topics.clone()));
    of_tables.retain(|topic| !topics.contains(topic));
    let lsn = *relation.lsn.borrow();
    // The view has no offsets of its own in the topics of its tables. They are taken from the *cut* at its LSN,
    // which says where each partition ended then.
    let cut = if of_tables.is_empty() || lsn == Lsn(0) {
        None
    } else if !of_tables.iter().any(|topic| relation.shard.may_have_changed(*topic, lsn)) {
        Some(relation.shard.cut_of(&of_tables))
    } else if let NearestCut::Exact(cut) | NearestCut::Earlier(cut) = relation.shard.nearest_cut(PastPosition::Lsn(lsn))
    {
        Some(cut)
    } else {
        None
    };

    let read = cut.iter().flat_map(|cut| cut.partitions()).filter(|(id, _)| of_tables.contains(&id.topic));
    ends.extend(read.map(|(id, cut)| (id, cut.end.0)));
    topics.append(&mut of_tables);
    topics.sort_unstable();
    topics.dedup();
    (topics, ends)
}
