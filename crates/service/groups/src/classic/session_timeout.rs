//! Removes the members of a classic Kafka group that have stopped sending heartbeats.
//!
//! Each member chooses its `session.timeout.ms` when it joins, within the range that the server allows. Its requests
//! restart the timer. When the timer fires, the member is removed, and a rebalance gives its partitions to the others.
//!
//! A *pending* member was given an id, but has not joined with it yet (KIP-394). A member whose JoinGroup or SyncGroup
//! waits for its answer cannot send heartbeats, so it does not expire unless it is new (`may_expire`).

use tracing::{debug, info};

use super::member::Member;
use super::{Group, Timer};
use crate::error::GroupError;
use crate::ident::{MemberId, MonotonicMs};
use crate::settings::Settings;

impl Settings {
    pub(crate) fn check_session_timeout(&self, session_timeout_ms: i32) -> Result<(), GroupError> {
        if (self.session_timeout_min_ms..=self.session_timeout_max_ms).contains(&session_timeout_ms) {
            Ok(())
        } else {
            Err(GroupError::InvalidSessionTimeout)
        }
    }
}

impl Group {
    /// Restarts the member's session timer.
    pub(super) fn touch(&mut self, id: &MemberId, now: MonotonicMs) {
        if let Some(member) = self.member_list.get(id) {
            self.timers.set(Timer::Session(id.clone()), now.plus(member.session_timeout_ms));
        }
    }

    /// Handles the session timeout of a member or a pending member.
    pub(super) fn on_session_timeout(&mut self, id: &MemberId, now: MonotonicMs) {
        if self.member_list.remove_pending(id) {
            debug!(group = %self.id, member = %id, "member id was never used");
            self.maybe_complete_join(now);
        } else if self.member_list.get(id).is_some_and(Member::may_expire) {
            info!(group = %self.id, member = %id, "member's session timed out and it is removed");
            self.expel(id);
            self.after_removal("a member's session timed out", now);
        }
    }
}
