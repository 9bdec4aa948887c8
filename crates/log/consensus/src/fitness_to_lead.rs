//! Collects the reasons why this member should not lead, such as a full disk, a wrong clock or a damaged file.
//!
//! Other parts of the node set and clear the reasons. A member with any reason is *unfit*: it hands its leadership
//! over, and lets the others campaign first. This is only a preference. If no other member can win an election, for
//! example because their logs are shorter, an unfit one leads.
//!
//! A *probe* is a message with which a member asks another for its last entry and its fitness.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_command::MemberId;
use parking_lot::Mutex;

use crate::engine::Consensus;
use crate::openraft_state_machine::ApplyTarget;

/// The reasons why this member should not lead. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Fitness(Arc<Mutex<BTreeSet<&'static str>>>);

impl Fitness {
    /// Adds or removes a reason. Returns whether that was a change.
    pub fn set_unfit(&self, reason: &'static str, is_unfit: bool) -> bool {
        let mut reasons = self.0.lock();
        if is_unfit { reasons.insert(reason) } else { reasons.remove(reason) }
    }

    /// One of the reasons, if there is any.
    pub fn problem(&self) -> Option<&'static str> {
        self.0.lock().first().copied()
    }
}

impl<M: ApplyTarget> Consensus<M> {
    pub fn fitness(&self) -> &Fitness {
        &self.fitness
    }

    /// Whether `member` was fit at the last probe; `None` if it did not answer.
    pub(crate) fn is_fit(&self, member: MemberId) -> Option<bool> {
        self.local.lock().probes.get(&member.to_u64()).map(|probed| probed.is_fit)
    }

    /// Whether this member is unfit, and could vote for one that is fit.
    pub(crate) fn has_fitter_candidate(&self) -> bool {
        let own = self.last_entry();
        let local = self.local.lock();
        self.fitness.problem().is_some() && local.probes.values().any(|probed| probed.is_fit && probed.last >= own)
    }
}
