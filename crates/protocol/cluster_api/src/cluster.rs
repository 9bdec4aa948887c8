//! Gets a change of the cluster to the leader from any member, and keeps this member's own entry in the list of members
//! current.
//!
//! An operator's request, such as a removal, is repeated across an election. Each member also *registers* every two
//! seconds: it sends its addresses and its version to the leader. From the answer, it learns if it was removed while it
//! was away, or if a copy of it is running.
//!
//! The *member port* is where the members call each other. A *data shard* is a further Raft group beside shard 0, which
//! is `local.main`. A *serving* member never votes, and a *switchover* moves the votes to another region.

use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_handle::ServiceHandle;
use daybook_membership::{Change, ChangeError, Leader, RETRY_PAUSE, Refusal};
use daybook_types::NodeRole;
use tokio::time::{sleep, timeout};

use crate::change::{decode, registration, send};
use crate::local::Local;
use crate::peer::wire::{ChangeAnswer, Changed, Retry, change, change_answer};

/// How often a member repeats its registration. This is also how it learns of a removal that it has missed.
const REGISTER_INTERVAL: Duration = Duration::from_secs(2);
/// How long an operator's change is retried. It covers an election.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);

/// Answers the requests that arrive at the member port.
pub struct Cluster {
    pub local: Arc<Local>,
    pub leader: ServiceHandle<Arc<Leader>>,
}

impl Cluster {
    /// Has the leader make a change, and retries across a change of leader.
    pub(crate) async fn change(&self, change: &change::Kind) -> Result<Changed, ChangeError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let mut attempt = 0;
        loop {
            match self.try_change(change, attempt).await {
                Err(ChangeError::Retry(_)) if Instant::now() < deadline => sleep(RETRY_PAUSE).await,
                result => return result,
            }
            attempt += 1;
        }
    }

    /// The first attempt goes to the leader. Later ones ask each member in turn, because this member's view may be old.
    async fn try_change(&self, change: &change::Kind, attempt: usize) -> Result<Changed, ChangeError> {
        if let Ok(leader) = self.leader.get() {
            return self.change_as_leader(&leader, change.clone()).await;
        }
        let local = &self.local;
        let mut others = local.main.shard.members();
        others.retain(|member| member.id != local.main.member.id);
        let mut addresses: Vec<_> = local
            .main
            .leader_address()
            .into_iter()
            .chain(others.iter().map(|member| local.main.address_of(member)))
            .collect();
        // A member that has not caught up may lack the list of members, so it also tries the addresses of
        // `cluster.join`.
        if !local.main.shard.status().borrow().caught_up {
            addresses.extend(local.file.get().joined_at);
        }
        let address = addresses.get(attempt % addresses.len().max(1)).ok_or_else(no_leader)?;
        send(local.main.network.credentials(), address, local.main.shard.id(), change).await
    }

    async fn change_as_leader(&self, leader: &Leader, change: change::Kind) -> Result<Changed, ChangeError> {
        self.require_fsync(&change).await?;
        let change = decode(change)?;
        match &change {
            Change::Remove(node) => self.local.require_safe_removal(*node).await?,
            Change::Switchover(switchover) => self.local.require_ready_standbys(switchover).await?,
            _ => {}
        }

        let node = leader.change(change).await?;
        let cluster_id = self.local.main.network.credentials().cluster_id.clone();
        let promotions = self.local.main.network.credentials().promotions.clone();
        Ok(Changed { node: node.0, promotions, rules: self.local.main.shard.rules().0, cluster_id, secret: None })
    }

    /// With data shards, one log refers to entries of another, so no member may lose writes that it has acknowledged.
    async fn require_fsync(&self, change: &change::Kind) -> Result<(), ChangeError> {
        let refuse = |who: &str| {
            let cause =
                format!(r#"{who} has wal.sync = "os", but data shards need "always"; change it and restart that node"#);
            Err(ChangeError::Refused(Refusal::Reported(cause)))
        };

        let is_serving = || matches!(decode(change.clone()), Ok(Change::Join { info, .. }) if info.profile.is_serving);
        match (change, self.local.main.shard.has_data_shards()) {
            (change::Kind::Join(joining), true) if joining.is_unsynced && !is_serving() => {
                return refuse("the new node");
            }
            (change::Kind::Shards(_), false) => {}
            _ => return Ok(()),
        }

        let roles = self.local.main.shard.member_roles();
        let mut members = self.local.main.shard.members();
        members.retain(|member| roles.role(member.id.node) != NodeRole::Serving);
        for member in members {
            let who = format!("node {}", member.id.node);
            let unknown = |cause| ChangeError::Retry(format!("{who}: {cause}; start or remove it first"));
            if self.local.description_of(&member).await.map_err(unknown)?.is_unsynced {
                return refuse(&who);
            }
        }
        Ok(())
    }

    /// Reports this member's addresses and versions to the leader, repeatedly. Returns `Removed` or `Duplicate`
    /// when the member has to stop.
    pub async fn register_until_refused(&self) -> ChangeError {
        let local = &self.local;
        let mut info = local.info.subscribe();
        let mut failures = 0;
        let _ = local
            .main
            .shard
            .status()
            .wait_for(|status| !local.main.shard.member_infos().is_empty() || !status.caught_up)
            .await;
        while !local.main.shard.member_infos().is_removed(local.main.member.id.node) {
            let update = change::Kind::Update(registration(&info.borrow_and_update(), &local.main.member.address));
            failures = match self.try_change(&update, failures).await {
                Ok(_) => 0,
                Err(ChangeError::Removed) => break,
                // A member that has served clients is the original. It returns when its copy has been stopped.
                Err(ChangeError::Duplicate) if !local.main.shard.status().borrow().caught_up => {
                    return ChangeError::Duplicate;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot register with the leader");
                    failures + 1
                }
            };
            let _ = timeout(if failures == 0 { REGISTER_INTERVAL } else { RETRY_PAUSE }, info.changed()).await;
        }
        ChangeError::Removed
    }

    pub(crate) async fn answer_change(&self, change: Option<change::Kind>, has_secret: bool) -> ChangeAnswer {
        let result = match (self.leader.get(), change) {
            (Ok(leader), Some(change)) => self.change_as_leader(&leader, change).await,
            (Ok(_), None) => Err(ChangeError::Refused(Refusal::Unsupported)),
            (Err(_), _) => Err(no_leader()),
        };
        let kind = match result {
            Ok(changed) if has_secret => change_answer::Kind::Changed(changed),
            // A node that joins on the loopback interface need not have the cluster's secret, and receives it here.
            Ok(changed) => change_answer::Kind::Changed(Changed { secret: self.local.file.get().secret, ..changed }),
            Err(ChangeError::Retry(cause)) => {
                change_answer::Kind::Retry(Retry { cause, leader_address: self.local.main.leader_address() })
            }
            Err(error) => change_answer::Kind::Refused(error.to_string()),
        };
        ChangeAnswer { kind: Some(kind) }
    }
}

fn no_leader() -> ChangeError {
    ChangeError::Retry("the cluster has no leader; a majority of the voters must be running".to_owned())
}
