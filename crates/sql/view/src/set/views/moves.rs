//! Moves tables and views between members when their placement changes, without a time in which no member can answer.
//!
//! A background task on each member changes the *presence* of its relations. One that is new here is `Arriving` until
//! it is stored and has caught up, and is then `Kept`. One that is no longer wanted here is `Leaving` until the wanted
//! members report it as kept. It is then `HandedOver`, so that new queries go elsewhere, and is removed after five
//! seconds without a scan, or after ten minutes at most. Wanted members that are down or stalled are not awaited.
//!
//! A move is not stored. Each member derives its part from the placement, its own files and the reports of the others, so
//! a move continues after any crash, and can be reversed at any time.
//!
//! Invariant: a readable state is removed only after a wanted member has reported a stored one that has missed no more
//! records. (A state has *missed* the records that retention removed before it read them.) If the log may be unable to
//! produce the state again, it is *irreplaceable*, and a majority of the voters must have it too. A state that is
//! stalled or not built yet leaves at once, unless it is irreplaceable.
//!
//! The *placement* says which members should keep each relation, and an `Assignment` has those of one relation. `Views`
//! (`views.rs`) has all relations of this member. Its lock `following` keeps the definitions from being followed
//! meanwhile, and `follow_moves` applies a new placement and removes the `released` states. A relation's
//! `report_of(&shared)` is what this member tells the others about it, where `is_live` means readable.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use daybook_handle::{DefinitionId, MemberReport, Presence, ViewReport};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_types::{Lsn, NodeId};

use super::{Inner, Views};
use crate::read::handle::ViewHandle;
use crate::read::outbox::continues_at;
use crate::relation::StoredRelation;
use crate::relation::sink_relations::sink_of_outbox;
use crate::set::placement::location::report_of;
use crate::set::placement::{Placement, with_inputs};
use crate::store::state_dir::{has_checkpoint, state_name};
use crate::types::status::ViewState;

const INTERVAL: Duration = Duration::from_millis(250);
/// A relation has arrived when it is at most this far behind.
const LAG_MS_MAX: u64 = 1000;
/// How long it waits for sinks whose positions are older than its changes. After that, they load their targets again.
const SINKS_WAIT_MAX: Duration = Duration::from_secs(30);
/// How long a relation remains after it was handed over or last scanned, and how long scans can extend that time.
const UNREAD_KEPT: Duration = Duration::from_secs(5);
const SCANNED_KEPT_MAX: Duration = Duration::from_secs(600);
/// The lags are measured at most this often, and in at most a hundredth of the time.
const LAG_INTERVAL: Duration = Duration::from_secs(1);
const LAG_PAUSE_FACTOR: u32 = 100;

/// What one round passes to the next.
#[derive(Default)]
struct Moves {
    handed_over: BTreeMap<DefinitionId, HandedOverTimes>,
    /// Since when each arriving relation is readable.
    readable_since: BTreeMap<DefinitionId, Instant>,
    lag_due: Option<Instant>,
}

struct HandedOverTimes {
    at: Instant,
    scanned_at: Instant,
}

/// A relation that runs on this member.
struct LocalRelation {
    item: Arc<CatalogItem>,
    shared: Arc<StoredRelation>,
    dir: PathBuf,
}

/// Runs until it is cancelled.
pub(super) async fn follow_placement(inner: Weak<Inner>) {
    let mut moves = Moves::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(views) = inner.upgrade().map(|inner| Views { inner, draft: None }) else { return };
        if !views.shard().is_replicated() {
            continue;
        }

        // A member that is behind must not remove a state because of a placement that is no longer valid.
        let may_remove = moves.handed_over.values().any(HandedOverTimes::is_over)
            && matches!(tokio::time::timeout(UNREAD_KEPT, views.shard().catch_up()).await, Ok(Ok(())));
        let round = tokio::task::spawn_blocking(move || {
            moves.advance(&views, may_remove);
            moves
        });
        moves = round.await.unwrap_or_default();
    }
}

impl Moves {
    fn advance(&mut self, views: &Views, may_remove: bool) {
        let inner = &views.inner;
        inner.follow_definitions();
        let following = inner.following.lock();
        let set = inner.running.lock();
        let Some(definitions) = set.definitions.clone() else { return };
        let placement = Arc::clone(&set.placement);
        let local = Vec::from_iter(set.views.iter().filter_map(|(name, running)| {
            let item = definitions.get(name).filter(|_| running.is_run())?;
            Some(LocalRelation {
                item: Arc::clone(item),
                shared: Arc::clone(&running.shared),
                dir: running.dir.clone(),
            })
        }));
        drop(set);

        self.complete_arrivals(&local, &definitions);
        self.hand_over(views, &local, &placement, &definitions);
        drop(following);

        let over = self.handed_over.iter().filter(|(_, times)| may_remove && times.is_over());
        let released = BTreeSet::from_iter(over.map(|(id, _)| *id));
        if !released.is_empty() || Placement::of(&definitions, &inner.shard) != *placement {
            inner.follow_moves(&placement, released);
            views.column_cache().remove_dropped();
        }
        self.measure_lags(&local);
    }

    fn complete_arrivals(&mut self, local: &[LocalRelation], definitions: &SqlCatalog) {
        let earlier = std::mem::take(&mut self.readable_since);
        for relation @ LocalRelation { item, shared, .. } in local {
            if shared.presence() != Presence::Arriving || !report_of(shared).is_live {
                continue;
            }
            let since = earlier.get(&item.id).copied().unwrap_or_else(Instant::now);
            self.readable_since.insert(item.id, since);

            if !shared.hold.has_checkpoint() {
                shared.requests.ask_for_checkpoint();
            } else if relation.measure_lag() <= LAG_MS_MAX && !relation.awaits_sinks(since.elapsed(), definitions) {
                shared.registration.set_presence(Presence::Kept);
            }
        }
    }

    /// Decides which of the leaving relations are no longer needed. That can change back until they are removed.
    fn hand_over(&mut self, views: &Views, local: &[LocalRelation], placement: &Placement, definitions: &SqlCatalog) {
        if !local.iter().any(LocalRelation::is_leaving) {
            return self.handed_over.clear();
        }

        let others = views.locator().others_in_sync();
        let needed = local.iter().filter(|relation| !relation.is_leaving() || !relation.can_leave(placement, &others));
        let needed = with_inputs(needed.map(|relation| Arc::clone(&relation.item)).collect(), definitions);

        let now = Instant::now();
        let mut earlier = std::mem::take(&mut self.handed_over);
        for LocalRelation { item, shared, .. } in local.iter().filter(|relation| relation.is_leaving()) {
            if needed.contains(&item.id) {
                shared.registration.set_presence(Presence::Leaving);
                continue;
            }

            shared.registration.set_presence(Presence::HandedOver);
            let mut times = earlier.remove(&item.id).unwrap_or(HandedOverTimes { at: now, scanned_at: now });
            if shared.registration.take_scanned() {
                times.scanned_at = now;
            }
            self.handed_over.insert(item.id, times);
        }
    }

    fn measure_lags(&mut self, local: &[LocalRelation]) {
        let began = Instant::now();
        if self.lag_due.is_none_or(|due| due <= began) {
            local.iter().for_each(|relation| _ = relation.measure_lag());
            self.lag_due = Some(began + LAG_INTERVAL.max(began.elapsed() * LAG_PAUSE_FACTOR));
        }
    }
}

impl HandedOverTimes {
    fn is_over(&self) -> bool {
        self.scanned_at.elapsed() >= UNREAD_KEPT || self.at.elapsed() >= SCANNED_KEPT_MAX
    }
}

impl LocalRelation {
    fn is_leaving(&self) -> bool {
        matches!(self.shared.presence(), Presence::Leaving | Presence::HandedOver)
    }

    /// Stores the lag for the next report, and returns it in milliseconds.
    fn measure_lag(&self) -> u64 {
        let views = self.shared.with_all_upstreams().into_iter().map(ViewHandle::new);
        let behind = views.filter(|view| view.latest() < self.shared.shard.applied());
        let (records, lag_ms) = behind.map(|view| view.lag(view.latest())).max().unwrap_or_default();

        let report = &mut self.shared.status.details().report;
        report.lag_records = records;
        report.lag_ms = lag_ms;
        lag_ms
    }

    /// Whether a sink could not continue from this state, because it was built after the position of that sink.
    fn awaits_sinks(&self, waited: Duration, definitions: &SqlCatalog) -> bool {
        // This is the own view of a sink that appends. It must know which rows follow the last delivered batch, or the
        // sink would repeat or omit rows. So there is no time limit.
        if sink_of_outbox(&self.item.name, definitions).is_some() {
            return continues_at(&self.shared).is_none();
        }

        // `held` is the position of the slowest reader. Its sink can continue if this state has all changes after it.
        let Some(held) = self.shared.held_after().filter(|_| !self.shared.links().sinks.is_empty()) else {
            return false;
        };
        waited < SINKS_WAIT_MAX
            && self.shared.states.read().as_deref().is_none_or(|published| published.window.pieces_after(held).is_err())
    }

    /// Whether readers lose nothing if this member removes its state.
    fn can_leave(&self, placement: &Placement, others: &BTreeMap<NodeId, MemberReport>) -> bool {
        let Some(assignment) = placement.assignment(self.item.id) else { return false };
        let own = report_of(&self.shared);
        if !assignment.is_irreplaceable && (own.is_stalled || self.is_unbuilt()) {
            return true;
        }

        let state = state_name(&self.dir);
        let copy_on = |node: &NodeId| others.get(node)?.views.get(&state);
        let is_complete = |copy: &ViewReport| {
            copy.presence == Presence::Kept && copy.is_live && copy.missed.count <= own.missed.count
        };
        let has_it = |node: &NodeId| copy_on(node).is_some_and(is_complete);
        let has_failed = |node: &NodeId| {
            !others.contains_key(node)
                || copy_on(node).is_some_and(|copy| copy.is_stalled && copy.presence != Presence::Elsewhere)
        };

        let is_safe =
            !assignment.is_irreplaceable || 2 * placement.voters().filter(has_it).count() > placement.voters().count();
        is_safe
            && assignment.members.keys().any(has_it)
            && assignment.members.keys().all(|node| has_it(node) || has_failed(node))
    }

    fn is_unbuilt(&self) -> bool {
        let is_backfilling = matches!(self.shared.status.state(), ViewState::Backfilling { .. });
        let was_readable = *self.shared.lsn.borrow() > Lsn(0);
        !was_readable && (is_backfilling || !has_checkpoint(&self.dir))
    }
}
