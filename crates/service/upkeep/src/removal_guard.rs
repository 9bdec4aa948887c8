//! Keeps a request that removes records, such as `DeleteRecords` or the deletion of a topic, from destroying the input
//! of a table or a view too early. `holds.rs` lists these readers. A *placed* relation is one that only some members
//! keep, because of its option `members`.
//!
//! A request is refused if a placed table or view would lose its input before a majority of the voters has its state.
//! Otherwise it waits a short time for the readers of the records. A view stores its state only every few
//! seconds, so without that wait, a crash directly after the request would leave it without its input.
//!
//! A *scavenge* removes the bytes of *hidden* events, which are those of deleted or truncated streams, or older than
//! the `$maxAge` of their stream. A view must read such an event once more to retract its rows. A reader *holds* the
//! records from the first offset that it still needs.
//!
//! A scavenge can *pass* a view or a sink whose hold has lasted too long, and remove the events anyway. The log records
//! that offset in `compaction.to`. A `HidingCut` is a time and an end offset for each partition, which together
//! determine the hidden events.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use daybook_handle::{HidingCut, ShardHandle};
use daybook_types::{NodeRole, Offset, PartitionId, TimestampMs, TopicId};
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout_at};

use crate::holds::{HoldList, Holds};

/// How long a request waits for reports that are older than the last statement, for a move that has begun, and for readers.
const WAIT_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How a request removes records.
#[derive(Clone, Copy, Debug)]
pub enum Removal {
    Trim,
    Scavenge,
    /// The topic is deleted, or stops being an event topic.
    Deletion,
}

/// Why a removal is refused. It names no relation, because the client may not be allowed to see it.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[error(
    "a table or a view with the option members could not be built again without these records, and a majority of the \
     voters has not reported a copy of it; find it with `daybook cluster status`, run ALTER … RESET (members), and try \
     again when daybook.placements shows it as live on the voters"
)]
pub struct NotOnVoters;

/// Decides which removals must be refused. It allows all of them until it is connected.
#[derive(Debug, Default)]
pub struct RemovalGuard(OnceLock<Arc<dyn Holds>>);

impl RemovalGuard {
    /// Sets the source of the reports. Only the first call has an effect.
    pub fn connect(&self, holds: Arc<dyn Holds>) {
        self.0.get_or_init(|| holds);
    }

    /// The offset up to which a scavenge may pass the sinks and views of a partition, if that ends any hold.
    pub fn end_of_overdue_holds(&self, main: &ShardHandle, id: PartitionId) -> Option<Offset> {
        let catalog = main.catalog();
        let topic = catalog.topic_by_id(id.topic)?;
        let list = HoldList::of_member(main, self.0.get()?);
        let holds = list.of(topic, id);

        let end = list.limits.apply(holds, id, topic.settings.hold_ms_limit()).first()?;
        let end = end.min(main.partition(id)?.stable_offset);
        (end > holds.first()?.max(passed_by_scavenges(main, id))).then_some(end)
    }

    /// Waits a short time until `removal` is safe for all `topics`, and returns those for which it is not.
    pub async fn refused(&self, main: &ShardHandle, removal: Removal, topics: &[TopicId]) -> BTreeSet<TopicId> {
        let Some(holds) = self.0.get().filter(|_| !topics.is_empty() && has_placement(main)) else {
            return BTreeSet::new();
        };

        // This member could miss a new view. If there is no leader, the proposal of the request reports that.
        let deadline = Instant::now() + WAIT_MAX;
        let _ = timeout_at(deadline, main.catch_up()).await;
        loop {
            let lacking = holds.lacking(removal, topics);
            if lacking.is_empty() || Instant::now() >= deadline {
                return lacking;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// False while the node starts. The readers are not known until then.
    pub fn is_connected(&self) -> bool {
        self.0.get().is_some()
    }

    /// Whether a table, a view or a sink reads the records of the partition.
    pub fn has_readers(&self, main: &ShardHandle, id: PartitionId) -> bool {
        let catalog = main.catalog();
        let known = self.0.get().zip(catalog.topic_by_id(id.topic));
        known.is_some_and(|(holds, topic)| HoldList::of_member(main, holds).of(topic, id).first().is_some())
    }

    /// The point up to which all views of this member have retracted the hidden events of `topic`, and stored that.
    /// `None` if no view reads the topic.
    pub fn retracted_up_to(&self, main: &ShardHandle, topic: TopicId, now: TimestampMs) -> Option<HidingCut> {
        let holds = self.0.get()?;
        let list = HoldList::of_member(main, holds);
        let catalog = main.catalog();
        let topic = catalog.topic_by_id(topic)?;

        // The views before this offset have exceeded the limit of their hold.
        let passed = |id| main.log(id).map_or(Offset(0), |log| log.look(|tail| tail.compaction.to));
        let end_of = |id| list.of_views(topic, id).map(|first| first.max(passed(id)));
        let ends = topic.partition_ids().map(end_of).collect::<Option<_>>()?;
        let time = holds.first_expiry(topic.id).map_or(now, |expiry| now.min(TimestampMs(expiry.0 - 1)));
        Some(HidingCut { time, ends })
    }

    /// Waits a short time until the views of `topics` have retracted the events whose `$maxAge` has passed at `time`.
    pub async fn wait_for_expiries(&self, mut topics: Vec<TopicId>, time: TimestampMs) {
        let Some(holds) = self.0.get() else { return };
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            topics.retain(|topic| holds.first_expiry(*topic).is_some_and(|expiry| expiry <= time));
            if topics.is_empty() || Instant::now() >= deadline {
                return;
            }

            // A view first needs a tick of the log's clock, so one request can be too early.
            holds.request_checkpoints(topics.clone());
            sleep(5 * CHECK_INTERVAL).await;
        }
    }

    /// Waits a short time until no reader needs the records of each partition before its offset in `ends`.
    pub async fn wait_for_readers(&self, main: &ShardHandle, ends: &[(PartitionId, Offset)]) {
        let Some(holds) = self.0.get() else { return };
        let deadline = Instant::now() + WAIT_MAX;
        let mut needed = needed_topics(main, holds, ends);
        if !needed.is_empty() {
            holds.request_checkpoints(needed.iter().copied().collect());
        }

        while !needed.is_empty() && Instant::now() < deadline {
            sleep(CHECK_INTERVAL).await;
            needed = needed_topics(main, holds, ends);
        }
    }

    /// The first offset of a partition that a sink, or a table or view of this member, still needs.
    pub fn first_held(&self, main: &ShardHandle, id: PartitionId) -> Option<Offset> {
        let catalog = main.catalog();
        let mut holds = HoldList::of_member(main, self.0.get()?).of(catalog.topic_by_id(id.topic)?, id);
        holds.limited = holds.limited.map(|from| from.max(passed_by_scavenges(main, id)));
        holds.first()
    }
}

/// The topics in which a reader needs a remaining record before one of `ends`.
fn needed_topics(main: &ShardHandle, holds: &Arc<dyn Holds>, ends: &[(PartitionId, Offset)]) -> BTreeSet<TopicId> {
    let catalog = main.catalog();
    let list = HoldList::of_member(main, holds);
    let needed_topic = |(id, end): &(PartitionId, Offset)| {
        let ends = main.partition(*id)?;
        let held = list.of(catalog.topic_by_id(id.topic)?, *id).first()?;
        // No reader passes an open transaction.
        (held.max(ends.start_offset) < ends.stable_offset.min(*end)).then_some(id.topic)
    };
    ends.iter().filter_map(needed_topic).collect()
}

/// The offset before which sinks and views no longer hold the deleted events of a partition.
fn passed_by_scavenges(main: &ShardHandle, id: PartitionId) -> Offset {
    main.log(id).map_or(Offset(0), |log| log.look(|tail| tail.compaction.to))
}

/// Whether a voter can lack a relation. In other clusters, a removal does not depend on the reports of SQL processes.
fn has_placement(main: &ShardHandle) -> bool {
    let roles = main.member_roles();
    let has_labels = |node| roles.profile(node).is_some_and(|profile| !profile.labels.is_empty());
    roles.nodes().any(|node| roles.role(node) == NodeRole::Serving || has_labels(node))
}
