//! Runs this member's replica of one data shard: opens its files, starts its Raft group and its services, and closes it
//! again.
//!
//! A replica has the same reasons to stop as shard 0, such as a snapshot that must be installed. Shard 0 restarts the
//! whole process for that, whereas a replica is only closed and opened again.
//!
//! Its files are replaced or deleted only after the last reader has dropped its handle.
//!
//! A *data shard* is a Raft group that stores the records of some partitions. Shard 0 has a *plan* of the members that
//! should hold it, and gives each new replica an *incarnation*, a number that distinguishes it from earlier ones on the
//! same member. The *relay* is the service that has shard 0 assign offsets to the stored batches.
//!
//! `all.local.main` is this member's running shard 0, and a `LocalShard` is one running shard. A *checkpoint* is the
//! state of a shard on disk, with its key-value *index store*, and a *snapshot* is a copy of another member's
//! checkpoint. `maintain_files` compares and repairs the files, and returns an `Ending` if the replica must close, for
//! example to install a snapshot. The *tier* keeps copies in the bucket. `all.prefix` matters only on a member in a
//! second region, where it delays each shard until the others have the entries that it refers to.

use std::sync::Arc;
use std::time::Duration;

use daybook::{EngineStorage, OpenShard, ReplicaFile, ShardStores, recover_replica};
use daybook_cluster_api::peer::Network;
use daybook_cluster_api::{LocalShard, Repairs, SnapshotTarget, StoredReplica};
use daybook_command::{Member, MemberId};
use daybook_handle::{Relay, Services, StopSignal};
use daybook_membership::{DigestService, ReplicaAction, ReplicaService, avoid_leading_without_main};
use daybook_shard::{ClusterOptions, ElectionFloor, StartMode};
use daybook_tier::{Tier, TierDirectory, TierOptions};
use daybook_types::{Lsn, ShardId};
use daybook_upkeep::erasure::Eraser;
use futures::FutureExt;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::member::replicas::{FAILURE_PAUSE, Replicas};
use crate::member::scrub::ShardFiles;
use crate::member::stop_reason::{Ending, maintain_files};
use crate::member::tier::{snapshot_target, tier_connection, tier_directory, tier_options};

/// How long a replica that has failed keeps serving reads before it is reopened. It looks for damage meanwhile.
const FAILED_PAUSE: Duration = Duration::from_secs(30);
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a member that stops waits for the readers of a replica.
const READERS_WAIT_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Replica<'a> {
    /// What the replicas of this member share. Its `publish` shows the state of a replica to the other members.
    pub all: &'a Replicas,
    pub shard: ShardId,
    pub id: MemberId,
    /// What the replica remembers outside its log.
    pub file: ReplicaFile,
    /// Closed when the replica must be deleted, or the member stops.
    pub needed: watch::Receiver<()>,
    pub stop: &'a StopSignal,
}

impl Replica<'_> {
    /// Runs the replica, and restarts it after failures, for as long as it is needed. Returns false if the member is
    /// stopping. After true, the files of the replica are no longer in use.
    pub async fn run_while_needed(mut self) -> bool {
        while self.needed.has_changed().is_ok() {
            if let Err(error) = self.run_once().await {
                self.all.report_failure(self.shard, &error);
                self.while_needed(sleep(FAILURE_PAUSE)).await;
            }
        }
        self.stop.wait().now_or_never().is_none()
    }

    /// Opens the replica, serves until it must close, and then makes the change to its files that was the reason.
    async fn run_once(&mut self) -> anyhow::Result<()> {
        if !self.may_open().await {
            return Ok(());
        }

        let all = self.all;
        let id = self.shard;
        let snapshots = self.open_tier().await?;
        let network = all.local.main.network.for_data_shard(id);
        let Some(OpenShard { shard, handle, pins, stores }) = self.open(&snapshots, &network).await? else {
            return Ok(());
        };
        let local = Arc::new(LocalShard {
            member: Member { id: self.id, ..all.local.main.member.clone() },
            snapshots,
            network,
            shard: handle,
            control: shard.control(),
            pins,
            wal: stores.wal(),
            send_rate: Arc::clone(&all.local.main.send_rate),
            repairs: Repairs::new(stores.index()),
            reports: Default::default(),
            stored_offsets: Default::default(),
        });

        let ending = async {
            // `founds` told this replica to create the Raft group. It is cleared before the replica receives any
            // message, so that a restart cannot create the group a second time.
            self.store(ReplicaFile { founds: false, ..self.file.clone() })?;
            all.refresh(&local);
            all.prefix.follow(&local.shard);
            local.network.deliver_to(shard.inbound());
            anyhow::Ok(self.serve(&local, &stores).await)
        };
        let ending = ending.await;

        shard.stop().await;
        local.pins.release_all();
        let applied = local.shard.applied();
        let is_repair = local.has_pulled_for_repair();
        let must_recover = self.must_recover(&local);
        drop(local);
        tokio::select! {
            // Waits for the last reader. If the member stops first, the files stay as they are.
            () = stores.close() => {}
            () = self.stop.wait().then(|()| sleep(READERS_WAIT_MAX)) => return Ok(()),
        }

        match ending? {
            _ if must_recover => self.recover().await,
            // A snapshot that is not ahead of the state is installed only to repair damage, and only if the WAL still
            // has the entries after it.
            Some(Ending::Snapshot(lsn)) if lsn > applied || (is_repair && lsn >= self.purged_lsn().await?) => {
                all.on_disk(move |data| data.install_snapshot(id)).await
            }
            Some(Ending::DifferentState(replace_state_from)) => {
                self.store(ReplicaFile { replace_state_from, replace_state_at: applied.0, ..self.file.clone() })
            }
            _ => Ok(()),
        }
    }

    /// Whether the replica may be opened. A voter that has lost its files has forgotten its vote, so it must not start
    /// empty under its old incarnation. This then waits, and returns false when the plan no longer has that
    /// incarnation. The remaining files are kept until then, because the directory may return.
    async fn may_open(&self) -> bool {
        let data = &self.all.data;
        let has_vote = data.has_log_or_witness(self.shard) || self.other_voters().is_empty();
        if data.has_replica_directory(self.shard) && has_vote {
            return true;
        }

        // The other members must not count it as a replica with data.
        self.all.publish(self.shard, None);
        match self.while_needed(self.all.next_action(self.shard, None, self.stop)).await {
            Some(Some(ReplicaAction::Start { id, .. })) if id == self.id => true,
            _ => self.while_needed(std::future::pending()).await.unwrap_or(false),
        }
    }

    async fn open_tier(&self) -> anyhow::Result<SnapshotTarget> {
        let all = self.all;
        let shard = self.shard;
        let node_id = self.id.incarnation;
        let options = TierOptions { share: all.budget.share.clone(), ..tier_options(&all.settings.tier) };
        let tier =
            all.on_disk(move |data| Tier::open(&options, &TierDirectory { node_id, ..tier_directory(data, shard) }));
        Ok(snapshot_target(&all.data, shard, tier.await?))
    }

    /// Returns `None` after an attempt to replace a state that is wrong or damaged.
    async fn open(&mut self, snapshots: &SnapshotTarget, network: &Network) -> anyhow::Result<Option<OpenShard>> {
        if !self.file.replace_state_from.is_empty() {
            let majority = self.file.replace_state_from.clone();
            if self.replace_state(snapshots, majority, Lsn(self.file.replace_state_at)).await? {
                self.store(ReplicaFile { replace_state_from: Vec::new(), ..self.file.clone() })?;
            }
            return Ok(None);
        }

        if snapshots.awaits_pull_in_place() {
            self.replace_in_place(snapshots).await?;
            return Ok(None);
        }

        let main = self.all.local.main.shard.clone();
        let shard = self.shard;
        let cluster = ClusterOptions {
            // The replica votes only for a log that has every entry of this shard that shard 0 refers to.
            floor: Some(ElectionFloor(Arc::new(move || main.election_floor(shard)))),
            gate: Some(self.all.prefix.gate(shard)),
            incarnation: self.id.incarnation,
            mode: match self.file.founds {
                _ if self.all.local.main.shard.follows_bucket() => StartMode::Follow,
                true => StartMode::Found,
                false => StartMode::Join,
            },
            transport: Arc::new(network.clone()),
            ..self.all.cluster.clone()
        };
        let tier = snapshots.tier.as_deref().map(tier_connection);

        match OpenShard::open(&self.all.data, self.shard, &self.all.budget, cluster, tier.as_ref()).await {
            Err(error) if error.is_checkpoint_damaged() && !self.other_voters().is_empty() => {
                metrics::counter!("daybook_damage_found_total", "kind" => "index").increment(1);
                tracing::warn!(%error, "the checkpoint is damaged, and is replaced without a command; check the disk");
                self.replace_state(snapshots, Vec::new(), self.purged_lsn().await?).await.map(|_| None)
            }
            opened => Ok(Some(opened?)),
        }
    }

    /// Installs a snapshot from one of `preferred`, or from another voter. Returns false if it is no longer needed.
    async fn replace_state(
        &self,
        target: &SnapshotTarget,
        preferred: Vec<String>,
        lsn_min: Lsn,
    ) -> anyhow::Result<bool> {
        let id = self.shard;
        let credentials = self.all.local.main.network.credentials();
        self.all.publish(id, Some(StoredReplica::Closed("replacing its state".to_owned())));
        self.all.prefix.set_stored(id, false);

        let sources = || [preferred.clone(), self.other_voters()].concat();
        let pull = async { while target.pull_from_any(&sources(), lsn_min, credentials).await.is_none() {} };
        if self.while_needed(pull).await.is_none() {
            return Ok(false);
        }

        self.all.on_disk(move |data| data.install_snapshot(id)).await.map(|()| true)
    }

    /// Takes the snapshot that did not fit beside the old files, unless that fails.
    async fn replace_in_place(&self, target: &SnapshotTarget) -> anyhow::Result<()> {
        let id = self.shard;
        self.all.publish(id, Some(StoredReplica::Closed("pulling a snapshot".to_owned())));

        let pull = target.pull_in_place(self.purged_lsn().await?, self.all.local.main.network.credentials());
        if self.while_needed(pull).await == Some(true) {
            self.all.on_disk(move |data| data.install_snapshot(id)).await?;
        }
        Ok(())
    }

    /// Makes the open replica available, until it must be closed.
    async fn serve(&self, local: &Arc<LocalShard>, stores: &ShardStores) -> Option<Ending> {
        let all = self.all;
        let id = self.shard;
        let mut needed = self.needed.clone();
        let services = self.start_services(local, stores);
        all.publish(id, Some(StoredReplica::Open(Arc::clone(local))));

        let data = Arc::downgrade(&all.data);
        let files = ShardFiles { data, shard: local.shard.clone(), index: stores.index(), wal: stores.wal() };
        let background = async {
            tokio::join!(
                write_first_checkpoint(local),
                avoid_leading_without_main(all.local.main.shard.clone(), local.control.clone()),
                local.exchange_replica_reports(),
                files.maintain(all.settings.scrub.clone()),
            )
        };
        let ending = tokio::select! {
            ending = maintain_files(local) => ending,
            _ = needed.changed() => None,
            () = until_failed(local) => None,
            () = until_deleted(local) => None,
            () = self.until_recovery(local) => None,
            _ = background => None,
        };

        all.local.main.shard.set_replica(id, None);
        all.publish(id, Some(StoredReplica::Closed("reopening".to_owned())));
        services.stop().await;
        ending
    }

    /// Whether an operator has chosen this replica to continue the shard alone, and it has not done so yet.
    fn must_recover(&self, local: &LocalShard) -> bool {
        // Shard 0 numbers the changes that this shard must repeat, and the recovery is one of them. `placed` is the
        // number of the first one that this replica has not applied.
        let placed = local.shard.stage_progress().borrow().placed;
        let pending = self.all.local.main.shard.pending_recovery(self.shard);
        pending.is_some_and(|(number, replica)| replica == self.id && placed <= number)
    }

    async fn until_recovery(&self, local: &LocalShard) {
        let mut map = self.all.local.main.shard.shard_map();
        while !self.must_recover(local) {
            // This cannot fail, because the handle has the sender.
            let _ = map.changed().await;
        }
    }

    async fn recover(&self) -> anyhow::Result<()> {
        let Self { all, shard, id, .. } = *self;
        all.publish(shard, Some(StoredReplica::Closed("recovering the shard".to_owned())));
        let plan = self.while_needed(all.local.main.shard.recovery_plan(shard)).await;
        let Some(plan) = plan.transpose()?.flatten() else { return Ok(()) };

        let disk = self.open_tier().await?.tier.map(|tier| tier_connection(&tier).disk);
        let budget = all.budget.clone();
        let lost = all.on_disk(move |data| recover_replica(data, shard, id, &budget, disk, &plan)).await?;
        for (partition, offsets) in lost.iter().flatten() {
            tracing::warn!(%partition, from = offsets.start.0, to = offsets.end.0, "gave up lost records");
        }
        tracing::info!("the data shard continues from this replica");
        Ok(())
    }

    fn start_services(&self, local: &LocalShard, stores: &ShardStores) -> Services {
        let main = &self.all.local.main.shard;
        let control = &local.control;
        let mut services = Services::new(local.shard.clone());
        let relay = services.add(Relay { main: main.clone() });
        main.set_replica(self.shard, Some(daybook_handle::Replica { handle: local.shard.clone(), relay }));

        services.add(ReplicaService { main: main.clone(), control: control.clone() });
        services.add(DigestService { interval: Duration::from_millis(self.all.settings.cluster.compare_interval_ms) });
        if let Some(tier) = local.snapshots.tier.clone() {
            services.add_local(|shard, stop| {
                tier.run(main.clone(), shard, control.clone(), local.wal.clone(), local.pins.clone(), stop)
            });
        }

        let storage = EngineStorage {
            shard: local.shard.clone(),
            control: control.clone(),
            wal: stores.wal(),
            index: stores.index(),
            pins: local.pins.clone(),
            data: self.all.data.path.clone(),
            in_bucket: None,
            erasing_log: Arc::default(),
        };
        services.add_local(|shard, stop| Eraser::new(main.clone(), shard, storage).run(stop));
        services
    }

    /// Blocks for a few fsyncs if `file` differs.
    fn store(&mut self, file: ReplicaFile) -> anyhow::Result<()> {
        if file != self.file {
            self.all.data.set_replica_file(self.shard, &file)?;
            self.file = file;
        }
        Ok(())
    }

    async fn purged_lsn(&self) -> anyhow::Result<Lsn> {
        let id = self.shard;
        self.all.on_disk(move |data| data.purged_lsn(id).map_err(Box::new)).await
    }

    /// Their member ports, as far as shard 0 knows them.
    fn other_voters(&self) -> Vec<String> {
        let local = &self.all.local;
        let map = self.all.local.main.shard.shard_map().borrow().clone();
        let report = map.shards.get(&self.shard).and_then(|info| info.report.as_ref());
        let others = report.into_iter().flat_map(|report| &report.voters).filter(|node| **node != self.id.node);
        others.filter_map(|node| local.address_of_node(*node)).collect()
    }

    async fn while_needed<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut needed = self.needed.clone();
        tokio::select! {
            _ = needed.changed() => None,
            result = work => Some(result),
        }
    }
}

/// Writes a checkpoint as soon as a new replica has caught up. *Flushes*, which move records from memory to the
/// segments, begin only after the first checkpoint. If this one fails, a regular checkpoint follows.
async fn write_first_checkpoint(local: &LocalShard) {
    let is_due = local.shard.status().wait_for(|now| now.caught_up).await.is_ok_and(|now| now.checkpoint == Lsn(0));
    if is_due {
        let _ = local.control.checkpoint().await;
    }
}

/// Resolves when someone has deleted the directory of the running replica. Without another member, the open files are
/// the only copy, so the replica keeps serving them.
async fn until_deleted(local: &LocalShard) {
    while !local.is_deleted() || local.shard.members().len() < 2 {
        sleep(DIRECTORY_CHECK_INTERVAL).await;
    }
    tracing::error!("the directory of this replica was deleted; it is copied again from the other members");
}

/// Resolves some time after the replica has failed, so that it is reopened. It never resolves if the index store is
/// damaged, because that would interrupt the repair, which pulls a snapshot.
async fn until_failed(local: &LocalShard) {
    let _ = local.shard.status().wait_for(|status| status.failure.is_some()).await;
    sleep(FAILED_PAUSE).await;
    if local.repairs.index_damage().is_some() {
        std::future::pending().await
    }
}
