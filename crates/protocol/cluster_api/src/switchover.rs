//! Checks that the standbys can take over, before `daybook cluster switchover` makes their region the primary one. A
//! *standby* is a member in a second region that copies the log, but does not vote.
//!
//! A standby that is far behind or lacks a replica would leave the cluster halfway between two regions. So the leader
//! asks each of them, and waits a few seconds for it to catch up. Otherwise it refuses, and nothing has changed.

use std::time::Duration;

use daybook_command::MemberStatus;
use daybook_membership::{ChangeError, Refusal, Switchover, SwitchoverCheck};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::can_stop::answer_of;
use crate::local::Local;

/// A standby is too far behind if it needs longer than this for the writes from before the request.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Local {
    /// Fails unless every standby of the requested region is ready, and is close behind the leaders of all shards.
    pub(crate) async fn require_ready_standbys(&self, switchover: &Switchover) -> Result<(), ChangeError> {
        let check = switchover.check(&self.main.shard)?;
        let mut standbys = self.main.shard.members();
        standbys.retain(|member| check.standbys.contains(&member.id.node));

        let obstacles = join_all(standbys.iter().map(|standby| self.lasting_obstacle(&check, standby))).await;
        let reasons = Vec::from_iter(obstacles.into_iter().flatten()).join("; ");
        match reasons.is_empty() {
            true => Ok(()),
            false => Err(ChangeError::Refused(Refusal::StandbysNotReady { reasons })),
        }
    }

    /// Returns why `standby` cannot take over, if it still has a reason after [`CATCH_UP_TIME_MAX`]. Its *description*
    /// has the state of its replica of each shard, and in `waiting_for` why it does not serve clients yet.
    async fn lasting_obstacle(&self, check: &SwitchoverCheck, standby: &MemberStatus) -> Option<String> {
        let deadline = Instant::now() + CATCH_UP_TIME_MAX;
        loop {
            let described = self.description_of(standby).await;
            let obstacle = check.obstacle(|shard| answer_of(&described, shard));
            let obstacle = obstacle.or_else(|| described.ok()?.waiting_for)?;
            if Instant::now() >= deadline {
                return Some(format!("node {}: {obstacle}", standby.id.node));
            }
            sleep(CHECK_INTERVAL).await;
        }
    }
}
