//! The supervisor of this member's replicas: creates, reopens and deletes them as shard 0 has planned.
//!
//! A *data shard* is a Raft group that stores the records of some partitions, and its *plan* lists the members that
//! should have a replica. Each new replica gets another *incarnation*, so that Raft treats it as a new member.
//!
//! Each data shard has its own task, so a replica that cannot open delays no other. A stored replica opens without
//! waiting for shard 0. One is created or deleted only after a read barrier, because an old plan could bring back an
//! incarnation that has voted, or delete the only copy. The exception is a *standby*, a member in a second region that
//! never votes ([`needs_current_plan`]).
//!
//! `local.main` is this member's running shard 0, the Raft group of all members, and its *shard map* has the plans.
//! `replica_action` compares a plan with the stored replica, and says whether to keep, start or delete one. A voter
//! that the plan still names, but whose files are gone, must *ask for a copy* under a new incarnation. A *read barrier*
//! waits until shard 0 has applied all that its leader has committed. A server that *follows a bucket* is a read-only
//! copy of another cluster.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use daybook::{DataDir, ReplicaFile, ShardBudget};
use daybook_cluster_api::{Local, LocalShard, StoredReplica};
use daybook_command::{MemberId, Role};
use daybook_handle::{ConsistentPrefix, StopSignal};
use daybook_membership::{RETRY_PAUSE, ReplicaAction, ask_for_new_copy, needs_current_plan, replica_action};
use daybook_settings::Settings;
use daybook_shard::ClusterOptions;
use daybook_types::ShardId;
use futures::future::join_all;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;
use tracing::Instrument;

use crate::member::replica::Replica;
use crate::member::stop_reason::hand_over;

const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a replica could not be created, opened or deleted.
pub(crate) const FAILURE_PAUSE: Duration = Duration::from_secs(5);

/// What the replicas of a member have in common.
pub(crate) struct Replicas {
    pub local: Arc<Local>,
    pub data: Arc<DataDir>,
    pub settings: Settings,
    /// The limits of memory that all replicas share.
    pub budget: ShardBudget,
    /// On a standby, delays each shard until the others have the entries that it refers to.
    pub prefix: ConsistentPrefix,
    /// The options of consensus for all replicas. Each adds its own identity and transport.
    pub cluster: ClusterOptions,
}

impl Replicas {
    /// Runs one task for each data shard that is `stored` here or planned, which keeps its replica in line with the
    /// plan. Returns after `stop`, when all replicas have stopped.
    pub async fn supervise(self: Arc<Self>, stored: Vec<ShardId>, stop: StopSignal) {
        let mut map = self.local.main.shard.shard_map();
        let mut known = BTreeSet::new();
        let mut tasks = JoinSet::new();
        // Staged batches are stored in a log but not yet in their partitions. They count as bytes that the disk must
        // take.
        let mut staged = self.data.pending.new_part();

        loop {
            let planned = Arc::clone(&map.borrow_and_update());
            for id in stored.iter().chain(planned.shards.keys()).filter(|id| known.insert(**id)) {
                let span = tracing::error_span!("replica", shard = id.0);
                tasks.spawn(Arc::clone(&self).follow_plan(*id, stop.clone()).instrument(span));
            }

            staged.set(self.open().iter().map(|open| open.shard.stage_progress().borrow().staged_bytes as u64).sum());
            self.open().iter().for_each(|open| self.refresh(open));
            self.set_gauges();

            tokio::select! {
                () = stop.wait() => break,
                Ok(()) = map.changed() => {}
                () = sleep(REFRESH_INTERVAL), if !known.is_empty() => {}
                Some(Err(error)) = tasks.join_next() => tracing::error!(%error, "a replica has panicked; restart the server"),
            }
        }

        while tasks.join_next().await.is_some() {}
    }

    /// Gives up the leadership of all data shards, and keeps it from being handed back.
    pub async fn hand_over(&self) {
        let hand_over_one = |open: Arc<LocalShard>| async move {
            // Producers first get the answers for the batches that are stored but have no offsets yet, so that they
            // need not send them again.
            let stager = self.local.main.shard.stager(open.shard.id()).ok();
            let _paused = match &stager {
                Some(stager) => Some(stager.pause().await),
                None => None,
            };

            open.control.set_unfit_to_lead("its member is stopping", true);
            hand_over(&open).await;
        };
        join_all(self.open().into_iter().map(hand_over_one)).await;
    }

    /// Shows the state of a replica to the other members; `None` after its deletion.
    pub fn publish(&self, id: ShardId, replica: Option<StoredReplica>) {
        if replica.is_none() {
            self.prefix.set_stored(id, false);
        }

        let mut all = self.local.replicas.lock();
        match replica {
            Some(replica) => all.insert(id, replica),
            None => all.remove(&id),
        };
        self.budget.share.set_shards(all.len());
    }

    /// Passes the state of the member on to a replica.
    pub fn refresh(&self, replica: &LocalShard) {
        let is_starting = self.local.info.borrow().listeners.is_none();
        replica.control.set_unfit_to_lead("its member does not serve clients yet", is_starting);
        self.budget.limit_caches(&replica.shard);
    }

    /// Runs a change of the data directory on a blocking thread.
    pub async fn on_disk<T: Send + 'static, E: Into<anyhow::Error> + Send + 'static>(
        &self,
        change: impl FnOnce(&DataDir) -> Result<T, E> + Send + 'static,
    ) -> anyhow::Result<T> {
        let data = Arc::clone(&self.data);
        let span = tracing::Span::current();
        spawn_blocking(move || span.in_scope(|| change(&data))).await?.map_err(Into::into)
    }

    async fn follow_plan(self: Arc<Self>, id: ShardId, stop: StopSignal) {
        loop {
            let continues = match self.data.replica_file(id) {
                Ok(file) => self.run_and_delete(id, file, &stop).await,
                Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {
                    self.create_when_planned(id, &stop).await
                }
                Err(error) => Err(error.into()),
            };

            match continues {
                Ok(true) => continue,
                Ok(false) => return,
                Err(error) => self.report_failure(id, &error),
            }
            tokio::select! {
                () = stop.wait() => return,
                () = sleep(FAILURE_PAUSE) => {}
            }
        }
    }

    /// Shows the replica to the other members as closed by `error`. Logs the error only if the cause has changed.
    pub fn report_failure(&self, id: ShardId, error: &anyhow::Error) {
        let cause = error.to_string();
        let before = self.local.replicas.lock().get(&id).and_then(StoredReplica::problem);
        if before.as_ref() != Some(&cause) {
            tracing::error!(cause, "the replica does not run; trying again");
        }
        self.publish(id, Some(StoredReplica::Closed(cause)));
    }

    /// Returns false if the member stops first.
    async fn create_when_planned(&self, shard: ShardId, stop: &StopSignal) -> anyhow::Result<bool> {
        self.publish(shard, None);
        if self.local.main.shard.follows_bucket() {
            // The replica is restored from the bucket, so look for its files again soon.
            return Ok(tokio::time::timeout(REFRESH_INTERVAL, stop.wait()).await.is_err());
        }

        let Some(ReplicaAction::Start { id, founds }) = self.next_action(shard, None, stop).await else {
            return Ok(false);
        };

        let file = ReplicaFile { incarnation: id.incarnation, founds, ..ReplicaFile::default() };
        self.on_disk(move |data| data.set_replica_file(shard, &file)).await?;
        tracing::info!(incarnation = id.incarnation, founds, "created a replica");
        Ok(true)
    }

    /// Returns false if the member stops first.
    async fn run_and_delete(&self, shard: ShardId, file: ReplicaFile, stop: &StopSignal) -> anyhow::Result<bool> {
        let id = MemberId { node: self.local.main.member.id.node, incarnation: file.incarnation };
        let (is_needed, needed) = watch::channel(());
        // The judge ends when the replica must be deleted, or the member stops. That drops `is_needed`, which makes the
        // replica close.
        let judge = async {
            let _is_needed = is_needed;
            tokio::select! {
                action = self.next_action(shard, Some(id), stop) => action,
                () = self.until_reported_obsolete(shard, id) => Some(ReplicaAction::Delete),
            }
        };

        self.publish(shard, Some(StoredReplica::Closed("starting".to_owned())));
        let replica = Replica { all: self, shard, id, file, needed, stop };
        let (Some(_), true) = tokio::join!(judge, replica.run_while_needed()) else { return Ok(false) };

        self.on_disk(move |data| data.delete_replica(shard)).await?;
        tracing::info!("deleted a replica");
        Ok(true)
    }

    /// Waits until the leader of shard 0 says that the replica must be deleted. It does so for a member whose disk is
    /// full, and for a standby, because these may be unable to apply the new plan.
    async fn until_reported_obsolete(&self, shard: ShardId, id: MemberId) {
        let obsolete =
            || self.local.main.shard.member_reports().get(&id.node)?.obsolete_replicas.get(&shard.0).copied();
        while obsolete() != Some(id.incarnation) {
            sleep(REFRESH_INTERVAL).await;
        }
    }

    /// Waits until the current plan requires a change of the files. Without a `stored` replica, a voter asks for a new
    /// copy meanwhile. Returns `None` if the member stops first.
    pub async fn next_action(
        &self,
        shard: ShardId,
        stored: Option<MemberId>,
        stop: &StopSignal,
    ) -> Option<ReplicaAction> {
        let main = &self.local.main.shard;
        let node = self.local.main.member.id.node;
        let planned = || {
            if main.follows_bucket() {
                // The plan is that of the followed cluster. This server has all shards that are in use.
                return main.shard_map().borrow().shards.get(&shard)?.is_abandoned.then_some(ReplicaAction::Delete);
            }
            let action = replica_action(main.shard_map().borrow().shards.get(&shard)?, node, stored);
            (!matches!(action, ReplicaAction::Keep)).then_some(action)
        };

        let without_barrier = || {
            let map = main.shard_map().borrow().clone();
            let info = map.shards.get(&shard).filter(|info| !needs_current_plan(info, node, stored))?;
            Some(replica_action(info, node, stored))
        };

        let confirmed = async {
            let mut map = main.shard_map();
            loop {
                // Unless no barrier is needed, the plan is read twice: first to see whether there is anything to do,
                // and again after the barrier, because only that result is current.
                if let Some(action) = without_barrier().filter(|_| !main.follows_bucket()) {
                    return Some(action);
                } else if planned().is_none() {
                    map.changed().await.ok()?;
                } else if main.read_barrier().await.is_err() {
                    sleep(RETRY_PAUSE).await;
                } else if planned() == Some(ReplicaAction::AskForCopy) {
                    // For a moment no plan will name this member, and it must not count as ready then.
                    let _ = self.local.file.update(|file| file.awaits_copies = true);
                    if ask_for_new_copy(main, shard, node).await.is_err() {
                        sleep(RETRY_PAUSE).await;
                    }
                } else if let Some(action) = planned().filter(|action| *action != ReplicaAction::AskForCopy) {
                    return Some(action);
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.wait() => None,
            action = confirmed => action,
        }
    }

    fn open(&self) -> Vec<Arc<LocalShard>> {
        self.local.replicas.lock().values().filter_map(StoredReplica::open).cloned().collect()
    }

    fn set_gauges(&self) {
        let stored = self.local.replicas.lock().len();
        let statuses: Vec<_> = self.open().iter().map(|open| open.shard.status().borrow().clone()).collect();
        let working = statuses.iter().filter(|status| status.failure.is_none() && status.leader.is_some());
        let leading = || statuses.iter().filter(|status| status.leadership.is_some());
        let behind = leading().flat_map(|status| &status.members).filter(|one| one.role == Role::Voter && !one.in_sync);

        metrics::gauge!("daybook_replicas").set(stored as f64);
        metrics::gauge!("daybook_replicas_leading").set(leading().count() as f64);
        metrics::gauge!("daybook_replicas_unavailable").set(stored.saturating_sub(working.count()) as f64);
        metrics::gauge!("daybook_replicas_behind").set(behind.count() as f64);
    }
}
