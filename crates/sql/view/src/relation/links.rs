//! Connects a running table or view to the things around it that can change without restarting it. These *links* are
//! the relations that it reads (its *upstreams*), its sinks, its indexes, and its role in a replacement.
//!
//! Suppose that `report` reads `totals`, and that `CREATE OR REPLACE` switches `totals` to a new view at LSN 100.
//! `report` must use the old view up to LSN 99, and the new one afterwards, so it has to learn of the switch before it
//! passes LSN 100. `Links` therefore records the version of the catalog from which it was made. Once the catalog
//! changes, `current_links` returns `None`, and the relation does not advance until `views/follow.rs` has called
//! `set_links`. The links of the relations that the change does not affect are renewed first, so they hardly wait, and
//! an idle one is not woken.
//!
//! Readers use the links too. For a query of `totals` at LSN 99, `version_at` returns the old view. The methods belong
//! to `StoredRelation`, which is what one running relation shares with other threads.

use std::sync::{Arc, Weak};
use std::time::Duration;

use daybook_handle::{DefinitionId, Definitions};
use daybook_table::column_cache::SearchIndex;
use daybook_types::Lsn;

use crate::relation::StoredRelation;
use crate::state::index::IndexKey;
use crate::types::error::SnapshotError;
use crate::types::read_columns::PresentColumns;

/// How long a replaced view remains for transactions, subscriptions and dependents that have not reached the switch.
pub(crate) const REPLACED_KEPT: Duration = Duration::from_secs(60);

#[derive(Clone, Default)]
pub(crate) struct Links {
    /// `None` for a temporary view.
    pub id: Option<DefinitionId>,
    /// The definitions that these links reflect.
    pub definitions: Arc<Definitions>,
    /// In the order of `Compiled::views`.
    pub upstreams: Vec<UpstreamLink>,
    /// The names of the sinks that read it.
    pub sinks: Vec<String>,
    pub indexes: Vec<Arc<IndexKey>>,
    /// In the order of their ids.
    pub search_indexes: Vec<Arc<SearchIndex>>,
    pub columns: PresentColumns,
    pub role: Role,
    /// The entry that created the view's state.
    pub origin: Lsn,
}

#[derive(Clone)]
pub(crate) struct UpstreamLink {
    pub name: String,
    pub view: Arc<StoredRelation>,
    /// Before this LSN, another view may have had the name.
    pub since: Lsn,
}

/// Whether the relation has its name. When a view is replaced, the old and the new one both run for some time.
#[derive(Clone, Default)]
pub(crate) enum Role {
    /// A temporary view, or a replacement that is being built.
    #[default]
    Unnamed,
    /// Before `since`, the name belonged to `predecessor`.
    Current { since: Lsn, predecessor: Weak<StoredRelation> },
    /// It advances up to the LSN before `at`, for the readers that have not passed it.
    Replaced { since: Lsn, at: Lsn, successor: Arc<StoredRelation> },
}

impl StoredRelation {
    pub fn links(&self) -> Arc<Links> {
        self.registration.links()
    }

    /// Makes the upstream relations keep the changes that this view has not stored.
    pub fn hold_inputs(&self, links: &Links) {
        links.upstreams.iter().for_each(|link| link.view.holders.add_view(&self.hold));
    }

    pub fn set_links(&self, links: Links) {
        self.hold_inputs(&links);
        self.registration.set_links(links);
        self.requests.wake();
        // This wakes the readers that wait for an LSN, so that they notice if the view was replaced.
        self.lsn.send_modify(|_| {});
    }

    /// Records that the links are also valid under `definitions`.
    pub fn renew_links(&self, definitions: &Arc<Definitions>) {
        let links = self.links();
        if !Arc::ptr_eq(&links.definitions, definitions)
            && self.registration.set_links(Links { definitions: Arc::clone(definitions), ..Links::clone(&links) })
        {
            self.requests.wake();
        }
    }

    /// The links, if they are valid for every entry that was applied before this call. Otherwise the relation gets a
    /// turn when they are replaced.
    pub fn current_links(&self) -> Option<Arc<Links>> {
        let is_current = |links: &Arc<Links>| {
            matches!(links.role, Role::Replaced { .. }) || Arc::ptr_eq(&links.definitions, &self.shard.definitions())
        };
        Some(self.links()).filter(is_current).or_else(|| Some(self.registration.awaited_links()).filter(is_current))
    }

    /// The materialized views and the tables whose stored rows this view reads.
    pub fn upstreams(&self) -> Vec<Arc<Self>> {
        self.links().upstreams.iter().map(|link| Arc::clone(&link.view)).collect()
    }

    /// The tables among [`Self::upstreams`].
    pub fn tables(&self) -> Vec<Arc<Self>> {
        self.upstreams().into_iter().filter(|upstream| upstream.is_table).collect()
    }

    /// This view and those that it reads, directly or indirectly.
    pub fn with_all_upstreams(self: &Arc<Self>) -> Vec<Arc<Self>> {
        let mut found = Vec::new();
        let mut ahead = vec![Arc::clone(self)];
        while let Some(view) = ahead.pop() {
            if !found.iter().any(|known| Arc::ptr_eq(known, &view)) {
                ahead.extend(view.upstreams());
                found.push(view);
            }
        }
        found
    }

    /// The view that had this one's name at `lsn`, if it is still there and has the same columns.
    pub fn version_at(self: &Arc<Self>, lsn: Lsn) -> Result<Arc<Self>, SnapshotError> {
        let has_same_columns = |other: &Arc<Self>| other.schema == self.schema;
        match &self.links().role {
            Role::Current { since, predecessor } if lsn < *since => {
                let old = predecessor.upgrade().filter(|old| has_same_columns(old) && !old.is_stopped());
                let too_old = || SnapshotError::TooOld { view: self.name(), wanted: lsn, oldest: *since };
                old.filter(|old| lsn >= old.named_since()).ok_or_else(too_old)
            }
            Role::Replaced { at, .. } if lsn >= *at => Err(self.replaced(*at)),
            _ => Ok(Arc::clone(self)),
        }
    }

    /// The first LSN at which the view's rows were those of its name.
    pub fn named_since(&self) -> Lsn {
        match self.links().role {
            Role::Unnamed => Lsn(0),
            Role::Current { since, .. } | Role::Replaced { since, .. } => since,
        }
    }

    pub fn replaced(&self, at: Lsn) -> SnapshotError {
        SnapshotError::Replaced { view: self.name(), at }
    }
}
