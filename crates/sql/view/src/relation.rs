//! `StoredRelation`: one table with a key or materialized view. It outlives its states, and is shared by its *runner*,
//! which is the job that maintains it, and by everything that reads it. A `ViewHandle` is a pointer to it.
//!
//! Each part has one owner, and only that type takes its locks:
//!
//! | Part | Written by |
//! |---|---|
//! | [`States`], [`RunStatus`] | the runner |
//! | [`Registration`] | the set of views |
//! | [`Requests`] | callers that need something from the runner |
//! | [`Holders`] | the views, sinks and subscriptions that read its changes |
//! | [`PinnedLsns`] | the statements and transactions that read its rows |
//!
//! Its methods are here, and in `links.rs`, `holds.rs` and `failure_history.rs`.

pub(crate) mod changelog;
pub(crate) mod cursor;
pub(crate) mod failure_history;
pub(crate) mod holds;
pub(crate) mod links;
mod registration;
mod requests;
pub(crate) mod router;
mod run_status;
pub(crate) mod selection;
pub(crate) mod sink_relations;
pub(crate) mod states;

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use daybook_connector_statements::recent_errors::RecentError;
use daybook_handle::{Presence, ShardClient};
use daybook_sql_catalog::CatalogReader;
use daybook_table::TableDefinition;
use daybook_types::{Lsn, SendSync, TimestampMs, TopicId};
use daybook_world::Clock;
use tokio::sync::watch;

pub(crate) use self::registration::Registration;
pub(crate) use self::requests::{Requests, Stop};
pub(crate) use self::run_status::RunStatus;
use crate::history::{HistoryGap, Lineage};
use crate::relation::holds::{Hold, Holders, PinnedLsns};
use crate::relation::router::Router;
use crate::relation::states::{StateGuard, States};
use crate::resources::wake_ups::Interest;
use crate::state::State;
use crate::store::row_codec::RowCodec;
use crate::types::columns::identified;
use crate::types::error::SnapshotError;
use crate::types::owner_check::{OwnerCheckSlot, OwnerVerdict};
use crate::types::status::ViewState;

const ELSEWHERE: &str = "it is placed on other members; daybook.placements lists them";

#[derive(SendSync)]
pub(crate) struct StoredRelation {
    /// The name of its state, which is that of its directory.
    pub state_name: String,
    pub schema: SchemaRef,
    pub key: Option<Vec<usize>>,
    /// Whether it is a table with keys.
    pub is_table: bool,
    /// For a table that has a plan, the version of its definition with which this run has begun. It has the ids of `schema`.
    pub table: Option<Box<TableDefinition>>,
    /// The topic its changes are written to.
    pub topic: Option<String>,
    pub states: States,
    /// The latest readable LSN. Waiters also wake when the view's state changes.
    pub lsn: watch::Sender<Lsn>,
    pub status: RunStatus,
    pub registration: Registration,
    pub requests: Requests,
    /// Wakes the runner, and has the LSN that readers want it to reach.
    pub interest: Arc<Interest>,
    /// Makes the tables and views that it reads keep the changes that it has not processed yet.
    pub hold: Arc<Hold>,
    pub holders: Holders,
    pub pinned: PinnedLsns,
    pub lineage: Arc<Lineage>,
    pub router: Router,
    pub definitions: CatalogReader,
    pub owner_check: Arc<OwnerCheckSlot>,
    pub shard: ShardClient,
    pub clock: Arc<dyn Clock>,
}

impl StoredRelation {
    pub fn name(&self) -> String {
        self.registration.name()
    }

    /// Makes the view advance to `lsn`, which must be applied, even if its inputs have not changed.
    pub fn request(&self, lsn: Lsn) {
        if *self.lsn.borrow() < lsn && *self.interest.requested.borrow() < lsn {
            self.interest.wake(lsn);
        }
    }

    /// Asks that the view becomes readable at exactly `lsn`, even if it is behind and skips other LSNs.
    pub fn stop_at(&self, lsn: Lsn) {
        let reached = *self.lsn.borrow();
        if reached < lsn {
            self.requests.await_lsn(lsn, reached);
        }
    }

    /// Whether its last checkpoint is from `lsn` on. Otherwise it asks for one, after which the readers wake.
    pub fn is_stored_at(&self, lsn: Lsn) -> bool {
        let is_stored = self.status.details().checkpoint.is_some_and(|(stored, _)| stored >= lsn);
        if !is_stored && *self.lsn.borrow() >= lsn {
            self.requests.ask_for_checkpoint();
        }
        is_stored
    }

    /// Wakes the readers that wait for it, although its LSN is the same.
    pub fn wake_readers(&self) {
        self.lsn.send_modify(|_| {});
    }

    /// See [`identified`].
    pub fn identified_columns(&self) -> SchemaRef {
        identified(&self.schema, self.table.as_deref(), &self.state_name)
    }

    /// The topics from which its rows are computed.
    pub fn all_topics(self: &Arc<Self>) -> BTreeSet<TopicId> {
        let catalog = self.shard.catalog();
        let mut topics = BTreeSet::<TopicId>::new();
        for read in self.with_all_upstreams() {
            topics.extend(read.status.details().names.keys());
            // A table does not report its topic while a migration makes it open again.
            topics.extend(read.table.as_ref().and_then(|table| catalog.topic(&table.topic)).map(|topic| topic.id));
        }
        topics
    }

    /// Its state is known to have no record that was erased up to this LSN.
    pub fn free_of_erased_up_to(&self) -> Lsn {
        self.registration.free_of_erased_up_to().max(self.links().origin)
    }

    /// Whether the store has not been opened again since it had this codec. Each opening creates a new one.
    pub fn is_opened_with(&self, codec: &Arc<RowCodec>) -> bool {
        self.states.recent().is_some_and(|published| Arc::ptr_eq(&published.codec, codec))
    }

    /// "table" or "view", for messages.
    pub fn kind(&self) -> &'static str {
        if self.is_table { "table" } else { "view" }
    }

    pub fn presence(&self) -> Presence {
        self.registration.presence()
    }

    pub fn is_elsewhere(&self) -> bool {
        self.presence() == Presence::Elsewhere
    }

    pub fn set_state(&self, state: ViewState) {
        // A relation that has moved away ends like a dropped one, but it still exists.
        let state = if state == ViewState::Dropped && self.is_elsewhere() { ViewState::Elsewhere } else { state };
        self.status.set_state(state);
        // Wake the callers waiting for an LSN that may now never be reached.
        self.lsn.send_modify(|_| {});
    }

    /// Stalls the view because a column that it reads is gone, or because an upstream relation has stopped.
    pub fn stall_for_input(&self, reason: String) {
        self.note_error(&reason);
        self.status.stall_for_input(reason);
        self.lsn.send_modify(|_| {});
    }

    /// Whether it is stopped for a cause that still exists. A view notices only in its next pass that its input has
    /// returned, and a reader must wait for that pass.
    pub fn remains_stopped(self: &Arc<Self>) -> bool {
        let has_cause =
            |view: &Arc<Self>| view.status.is_stopped_by_itself() || view.links().columns.obstacle.is_some();
        self.is_stopped() && self.with_all_upstreams().iter().any(has_cause)
    }

    /// Builds the error that explains why the view is not readable at `wanted`.
    pub fn refusal(&self, wanted: Lsn) -> SnapshotError {
        let view = self.name();
        match self.status.state() {
            ViewState::Stalled { reason } => SnapshotError::Stalled { view, reason },
            ViewState::Dropped => SnapshotError::Dropped { view },
            ViewState::Elsewhere => SnapshotError::Unreadable { view, cause: ELSEWHERE.to_owned() },
            ViewState::Closed => SnapshotError::Unreadable {
                view,
                cause: "the view is closed, because it was altered or the server is stopping; try again".to_owned(),
            },
            state => SnapshotError::NotYet { view, wanted, lsn: *self.lsn.borrow(), state: state.to_string() },
        }
    }

    /// Builds the error for a read at `wanted`, which is older than the history or was skipped by a step.
    pub fn history_gap_error(&self, wanted: Lsn, gap: HistoryGap) -> SnapshotError {
        let view = self.name();
        match gap {
            HistoryGap::Before { oldest } => SnapshotError::TooOld { view, wanted, oldest },
            HistoryGap::Skipped { before, after } => SnapshotError::Skipped { view, wanted, before, after },
        }
    }

    /// Whether the view refuses all reads.
    pub fn is_stopped(&self) -> bool {
        self.status.is_stopped()
    }

    /// Also wakes the view, because the read may have found damage.
    pub fn unreadable(&self, cause: impl ToString) -> SnapshotError {
        self.interest.wake(Lsn(0));
        SnapshotError::Unreadable { view: self.name(), cause: cause.to_string() }
    }

    /// Whether the owner of the view still has the rights to run it. The *links*, which connect the view to one version
    /// of the catalog, give its id, because another object can have taken the name since the view last advanced.
    pub fn owner_verdict(&self) -> OwnerVerdict {
        self.links().id.map_or(OwnerVerdict::Unknown, |id| self.owner_check.verdict(id, &self.shard))
    }

    /// Returns `published` if it has the rows of `at`, or later ones.
    pub fn readable<'a>(&self, published: Option<&'a State>, at: Lsn) -> Result<&'a State, SnapshotError> {
        match published {
            Some(published) if published.is_readable(&self.shard) && at <= published.lsn && !self.is_stopped() => {
                Ok(published)
            }
            _ => Err(self.refusal(at)),
        }
    }

    /// The state from which a query reads the rows at `at`. It does not wait for a large step.
    pub fn state_to_read(&self, at: Lsn) -> Result<StateGuard<'_>, SnapshotError> {
        let current = self.states.current().filter(|published| self.readable(Some(published), at).is_ok());
        match current {
            // Only the current state has chunks in the column cache.
            Some(published) if published.window.after(at).is_ok() => Ok(published),
            current => {
                let frozen = self.frozen_up_to(at).filter(|frozen| at <= frozen.lsn);
                frozen.or(current).ok_or_else(|| self.refusal(at))
            }
        }
    }

    /// See [`States::frozen_up_to`].
    pub fn frozen_up_to(&self, lsn: Lsn) -> Option<StateGuard<'_>> {
        (!self.is_stopped()).then(|| self.states.frozen_up_to(lsn, &self.shard))?
    }

    /// Whether it is a table that has only the frozen state of its earlier run.
    pub fn is_reopening(&self) -> bool {
        self.is_table && self.states.is_in_step() && self.status.state() == ViewState::Opening
    }

    /// `reason` must not quote a row.
    pub fn note_error(&self, reason: &str) {
        self.status.note_error(RecentError::new(TimestampMs(self.clock.now_ms()), reason, false));
    }
}
