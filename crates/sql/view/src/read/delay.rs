//! Finds out how far a table or view is behind its topics, and which relation is the cause. Status reports and the
//! error of a query that has timed out use this.
//!
//! Suppose that `report` reads `totals`, which reads the table `calls`. If `totals` is slow, both views are equally far behind,
//! and a query of `report` times out. The relation to correct is `totals`: it is behind although its own input is not.
//!
//! The LSNs of the relations do not show this, because an idle one stays at an old LSN. So the measure is the age of the
//! first write that a relation lacks.
//!
//! `ViewHandle` (`handle.rs`) is a reader's handle to a table or view. It wraps the `StoredRelation` (`relation.rs`),
//! which the thread that maintains the relation shares with all readers. Its *upstreams* are the tables and views that
//! it reads. A *cut* has the end of each partition at one LSN, and the time of that entry. `cuts_after(lsn, topics, 1)`
//! returns the first cut after `lsn` at which one of the topics can have changed, or `None` if the log no longer knows
//! it.

use std::sync::Arc;
use std::time::Duration;

use daybook_handle::{NearestCut, PastPosition};
use daybook_types::{Lsn, TopicId};

use crate::read::handle::ViewHandle;
use crate::relation::StoredRelation;

/// A relation that is behind.
#[derive(Clone, Debug)]
pub struct Delay {
    pub relation: ViewHandle,
    /// The age of the first write that it lacks. `None` while it has no result, because it is being opened or built.
    pub age: Option<Duration>,
}

impl ViewHandle {
    /// How far this relation is behind the topics that it reads, directly or through other relations.
    pub fn delay(&self) -> Delay {
        let lsn = self.latest();
        Delay { relation: self.clone(), age: (lsn > Lsn(0)).then(|| age_of_first_write_after(&self.shared, lsn)) }
    }
}

impl Delay {
    /// The age, by which a relation without a result is further behind than any other.
    pub fn length(&self) -> Duration {
        self.age.unwrap_or(Duration::MAX)
    }

    /// Follows the inputs that explain at least half of the delay, and returns the last one. That can be this relation.
    pub fn cause(&self) -> Self {
        let mut cause = self.clone();
        loop {
            let inputs = cause.relation.shared.upstreams().into_iter().map(|input| ViewHandle::new(input).delay());
            match inputs.max_by_key(Self::length) {
                Some(input) if input.length() > cause.length() / 2 => cause = input,
                _ => return cause,
            }
        }
    }
}

fn age_of_first_write_after(relation: &Arc<StoredRelation>, lsn: Lsn) -> Duration {
    let relations = relation.with_all_upstreams();
    let mut topics: Vec<TopicId> = relations.iter().flat_map(|each| each.status.details().topics.clone()).collect();
    topics.sort_unstable();
    topics.dedup();
    topics.retain(|topic| relation.shard.may_have_changed(*topic, lsn));
    if topics.is_empty() {
        return Duration::ZERO;
    }

    // The log forgets most of its old steps. The time of the relation's own position is then the best estimate.
    let since = match relation.shard.cuts_after(lsn, topics, 1) {
        Some(cuts) => cuts.first().map(|cut| cut.time),
        None => match relation.shard.nearest_cut(PastPosition::Lsn(lsn)) {
            NearestCut::Exact(cut) | NearestCut::Earlier(cut) => Some(cut.time),
            NearestCut::BeforeHistory { .. } => None,
        },
    };
    let age_ms = since.filter(|time| time.0 >= 0).map_or(0, |time| relation.clock.now_ms().saturating_sub(time.0));
    Duration::from_millis(u64::try_from(age_ms).unwrap_or(0))
}
