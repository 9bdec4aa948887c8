//! Decides which member may run the sink, the changelog or the watermark of a definition.
//!
//! Such work must run on one member at a time, so each definition has a numbered *lease*. A member can take the next
//! one if the current one has not been renewed for some time. Each proposal of the holder begins with a check of its
//! lease, which also renews it. A former holder that still runs can therefore no longer write.
//!
//! Invariants:
//! - the number of a definition's lease never decreases, so a lease that has ended never returns;
//! - no command under a lease is applied after that lease has ended.
//!
//! `ShardState` (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of
//! the log. Its `derived` is the part that readers share, such as the `catalog` of topics. A *definition* is a SQL
//! object such as a sink, a view or a table, and its `altered` is the LSN of its last change. A `LeaseId` has the
//! definition, that LSN, and the number of the lease. A *standby* is a member in a second region. The list of members
//! is empty on a single node.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use daybook_command::{DefinitionId, LeaseId, TakeLease};
use daybook_types::codec::Codec;
use daybook_types::{NodeId, NodeRole, TimestampMs};

use crate::apply::DerivedState;
use crate::apply::state::ShardState;
use crate::definition::StoredLease;

const FORMAT_VERSION: u8 = 1;

#[derive(Debug, Default, Codec)]
#[codec(version = FORMAT_VERSION)]
pub(crate) struct Leases(BTreeMap<DefinitionId, StoredLease>);

impl Leases {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl DerivedState {
    /// The last lease that was taken for each definition. Those of dropped definitions stay until another is taken.
    pub fn leases(&self) -> BTreeMap<DefinitionId, StoredLease> {
        self.leases.read().0.clone()
    }
}

impl ShardState {
    pub(crate) fn take_lease(&mut self, time: TimestampMs, take: &TakeLease) -> bool {
        let TakeLease { replaces, holder, unused_ms } = *take;
        if !self.is_latest(replaces) || !self.may_hold_leases(holder) {
            return false;
        }

        let definitions = self.definitions();
        let leases = &mut self.derived.leases.write().0;
        if leases.get(&replaces.definition).is_some_and(|lease| !lease.is_unused_for(unused_ms, time)) {
            return false;
        }

        leases.retain(|id, _| definitions.by_id(*id).is_some());
        leases.insert(replaces.definition, StoredLease { number: replaces.number + 1, holder, renewed_at: time });
        true
    }

    /// Renews a lease. Returns false instead if the lease has ended.
    pub(crate) fn renew_lease(&mut self, time: TimestampMs, id: LeaseId) -> bool {
        let holder = self.derived.leases.read().0.get(&id.definition).map(|lease| lease.holder);
        let is_held = self.is_latest(id) && holder.is_none_or(|holder| self.may_hold_leases(holder));

        if is_held && let Some(lease) = self.derived.leases.write().0.get_mut(&id.definition) {
            lease.renewed_at = time;
        }
        is_held
    }

    /// Whether `id` names the current lease. A change of the definition also ends it. The number 0 means that no lease
    /// was ever taken.
    fn is_latest(&self, id: LeaseId) -> bool {
        let number = self.derived.leases.read().0.get(&id.definition).map_or(0, |lease| lease.number);
        let altered = self.definitions().by_id(id.definition).map(|found| found.altered);
        number == id.number && altered == Some(id.altered)
    }

    fn may_hold_leases(&self, node: NodeId) -> bool {
        let members = self.derived.members();
        members.is_empty() || (members.get(node).is_some() && members.roles().role(node) != NodeRole::Standby)
    }
}
