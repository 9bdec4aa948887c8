//! Tells a query at which LSN it can read a relation without waiting, and whether a wait would be long.

use std::sync::Arc;

use daybook_handle::CLOCK_TOPIC;
use daybook_types::Lsn;

use crate::history::HistoryGap;
use crate::read::handle::ViewHandle;
use crate::relation::StoredRelation;
use crate::relation::states::StateGuard;

impl ViewHandle {
    /// The last LSN up to `lsn` at which a query can read the rows without waiting.
    pub fn last_readable(&self, lsn: Lsn) -> Option<Lsn> {
        let last_in = |published: StateGuard<'_>| match published.window.after(lsn.min(published.lsn)).err() {
            None => Some(lsn.min(published.lsn)),
            Some(HistoryGap::Skipped { before, .. }) => Some(before),
            Some(HistoryGap::Before { .. }) => None,
        };

        let shared = &self.shared;
        let current =
            shared.states.current().filter(|published| published.is_readable(&shared.shard) && !shared.is_stopped());
        current.and_then(last_in).or_else(|| shared.frozen_up_to(lsn).and_then(last_in))
    }

    /// Whether it, or a relation that it reads, still has to pass a large step or a *comparison*. In a comparison, a
    /// source reads a whole table again after a migration; `values_from` is the LSN from which those values are
    /// complete.
    pub fn is_behind_bulk_work(&self) -> bool {
        let latest = self.latest();
        let has_later_work = |relation: &Arc<StoredRelation>| {
            relation.links().columns.values_from > latest || relation.states.has_step_after(latest)
        };
        self.shared.with_all_upstreams().iter().any(has_later_work)
    }

    /// Whether its rows can change without a change of its topics, because it or a view that it reads calls `now()`.
    pub fn reads_clock(&self) -> bool {
        self.shared.interest.topics.lock().contains(&CLOCK_TOPIC)
    }
}
