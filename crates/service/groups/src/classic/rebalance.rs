//! The phases of a rebalance, in which the members of a classic Kafka group divide their partitions again.
//!
//! 1. A member joins, leaves or times out. The group enters `PreparingRebalance`, and the others learn that from their
//!    heartbeats.
//! 2. The group waits until all members have sent JoinGroup again, or until the rebalance timeout. The first rebalance
//!    of an empty group instead waits for a short delay, so that consumers that start together cause only one.
//! 3. Members that have not joined are removed, unless they are static (they have an instance id). The *generation*,
//!    which numbers the rebalances, increases, and all joins are answered.
//! 4. In `CompletingRebalance`, the group waits for SyncGroup, with which the leading member submits the assignment. A
//!    member that does not sync in time is removed, and step 1 follows.
//!
//! These are methods of `Group` (`classic.rs`), the state machine of one group. `gathering` is set during the delay of
//! step 2. It is extended while new members keep coming (`member_came`), up to the rebalance timeout. `Timer::Join`
//! ends step 2, and `Timer::Sync` ends step 4. A member `owes_sync` until it has sent SyncGroup in this generation. A
//! *waiter* is a request whose answer is outstanding. `touch` restarts a member's session timeout, and `changes.all`
//! has the whole group stored in the log before the answers are sent.

use bytes::Bytes;
use tracing::{info, warn};

use super::timers::Timer;
use super::{Group, GroupState, InitialDelay};
use crate::error::GroupError;
use crate::ident::{MemberId, MonotonicMs};

/// The minimum time before a group checks again for rejoined members, so that a zero rebalance timeout causes no busy
/// loop.
const REJOIN_WAIT_MS_MIN: u64 = 1_000;

impl Group {
    /// Asks all members to join again. Not for a group that is preparing already.
    pub(super) fn prepare_rebalance(&mut self, reason: &'static str, now: MonotonicMs) {
        if self.state == GroupState::CompletingRebalance {
            self.take_back_assignments(now);
        }
        for member in self.member_list.iter_mut() {
            member.owes_sync = false;
        }
        self.timers.cancel(&Timer::Sync);
        info!(group = %self.id, generation = %self.generation, reason, "rebalance begins");
        let was_empty = self.state == GroupState::Empty;
        self.state = GroupState::PreparingRebalance;
        if was_empty {
            self.gather(now);
        } else if self.member_list.have_all_joined() || self.member_list.is_empty() {
            self.complete_join(now);
        } else {
            self.timers.set(Timer::Join, now.plus(self.member_list.rebalance_timeout_ms()));
        }
    }

    fn gather(&mut self, now: MonotonicMs) {
        let delay_ms = self.settings.initial_rebalance_delay_ms;
        let remaining_ms = self.member_list.rebalance_timeout_ms().saturating_sub(delay_ms);
        self.gathering = Some(InitialDelay { remaining_ms, member_came: false });
        self.timers.set(Timer::Join, now.plus(delay_ms));
    }

    /// Members that wait in a sync must rejoin instead.
    fn take_back_assignments(&mut self, now: MonotonicMs) {
        for id in self.member_list.ids() {
            self.member_list.assign(&id, Bytes::new());
            if self.member_list.get(&id).is_some_and(|member| member.sync_waiter.is_some()) {
                self.refuse_waiting_sync(&id, GroupError::RebalanceInProgress);
                self.touch(&id, now);
            }
        }
    }

    pub(super) fn on_join_time_over(&mut self, now: MonotonicMs) {
        if let Some(gathering) = &mut self.gathering
            && gathering.member_came
            && gathering.remaining_ms > 0
        {
            let delay_ms = self.settings.initial_rebalance_delay_ms.min(gathering.remaining_ms);
            gathering.remaining_ms -= delay_ms;
            gathering.member_came = false;
            self.timers.set(Timer::Join, now.plus(delay_ms));
        } else {
            self.complete_join(now);
        }
    }

    /// Ends the join phase if all members have joined. The first rebalance still waits for its delay, unless the group
    /// is empty.
    pub(super) fn maybe_complete_join(&mut self, now: MonotonicMs) {
        let is_complete = self.member_list.have_all_joined() && self.gathering.is_none();
        if self.state == GroupState::PreparingRebalance && (is_complete || self.member_list.is_empty()) {
            self.complete_join(now);
        }
    }

    /// Ends the join phase. Members that have not rejoined are removed; static members stay until their session times
    /// out.
    fn complete_join(&mut self, now: MonotonicMs) {
        self.timers.cancel(&Timer::Join);
        self.gathering = None;
        for id in self.member_list.ids_where(|member| !member.is_joining() && member.instance.is_none()) {
            info!(group = %self.id, member = %id, "member did not rejoin in time and is removed");
            self.member_list.remove(&id);
            self.timers.cancel(&Timer::Session(id));
        }
        if self.member_list.is_empty() {
            self.become_empty();
        } else if self.member_list.elect_joined_leader() {
            self.begin_generation(now);
        } else {
            // Only static members remain and none has rejoined, so there is no leader. Wait until one rejoins or all
            // expire.
            warn!(group = %self.id, "no member rejoined in time; continuing to wait");
            let wait_ms = self.member_list.rebalance_timeout_ms().max(REJOIN_WAIT_MS_MIN);
            self.timers.set(Timer::Join, now.plus(wait_ms));
        }
    }

    fn become_empty(&mut self) {
        self.changes.all = true;
        self.generation = self.generation.next();
        self.protocol_name = None;
        self.state = GroupState::Empty;
        self.timers.cancel(&Timer::Sync);
        info!(group = %self.id, generation = %self.generation, "group is empty");
    }

    fn begin_generation(&mut self, now: MonotonicMs) {
        self.generation = self.generation.next();
        self.protocol_name = self.member_list.elect_protocol();
        self.state = GroupState::CompletingRebalance;
        // If a static member is about to learn a new id, the whole group must be stored first. After a restart, the
        // stored old id would otherwise fence it.
        self.changes.all |= std::mem::take(&mut self.has_new_static_id);
        info!(
            group = %self.id, generation = %self.generation, members = self.member_list.len(),
            "generation begins"
        );
        for id in self.member_list.ids() {
            if let Some(waiter) = self.member_list.take_join_waiter(&id) {
                let joined = self.joined(&id);
                self.accept_join(waiter, joined);
            }
            if let Some(member) = self.member_list.get_mut(&id) {
                member.is_new = false;
                member.owes_sync = true;
            }
            self.touch(&id, now);
        }
        self.timers.set(Timer::Sync, now.plus(self.member_list.rebalance_timeout_ms()));
    }

    /// Removes members that did not sync; they would otherwise block the group for as long as they heartbeat.
    pub(super) fn on_sync_timeout(&mut self, now: MonotonicMs) {
        let unsynced = self.member_list.ids_where(|member| member.owes_sync);
        if unsynced.is_empty() {
            return;
        }
        for id in unsynced {
            info!(group = %self.id, member = %id, "member did not sync in time and is removed");
            self.expel(&id);
        }
        self.prepare_rebalance("a member did not sync in time", now);
    }

    /// Removes a member and answers its waiting requests.
    pub(super) fn expel(&mut self, id: &MemberId) {
        self.refuse_waiting_join(id, GroupError::UnknownMemberId, MemberId::none());
        self.refuse_waiting_sync(id, GroupError::UnknownMemberId);
        self.member_list.remove(id);
        self.timers.cancel(&Timer::Session(id.clone()));
    }

    pub(super) fn after_removal(&mut self, reason: &'static str, now: MonotonicMs) {
        match self.state {
            GroupState::Stable | GroupState::CompletingRebalance => self.prepare_rebalance(reason, now),
            GroupState::PreparingRebalance => self.maybe_complete_join(now),
            GroupState::Empty | GroupState::Dead => {}
        }
    }
}
