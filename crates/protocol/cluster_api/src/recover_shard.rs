//! Handles `daybook cluster recover-shard`. A *data shard* is a Raft group that stores the records of some partitions.
//! If it has permanently lost two of its three replicas, it cannot elect a leader. This command makes it continue from
//! the remaining replica with the longest log, which can lack the latest records.
//!
//! The main log, shard 0, assigns the offsets of these records, so it knows which should exist. Suppose that it has
//! assigned the offsets 0 to 119 of a partition, and the replica on node 3 has the records up to 99. A recovery from
//! node 3 then loses the offsets 100 to 119, and starts only if the operator accepts that.
//!
//! `recover_shard` runs on the member that gets the command (`Local`, whose `main.shard` is shard 0). It asks each
//! remaining replica for the end of its log and for its loss, which `examine_replica` computes there. It then records
//! the best replica in shard 0. The member of that replica changes its files afterwards, outside this file.

use std::collections::BTreeSet;
use std::io::{self, Error};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daybook_command::{LostOffsets, MemberId, RecoverShard};
use daybook_handle::ShardInfo;
use daybook_membership::ChangeError::{self, Refused, Retry};
use daybook_membership::Refusal;
use daybook_shard::{Replay, Storage};
use daybook_state::apply::{RecoveryPlan, ShardState};
use daybook_types::{BatchNumber, NodeId, Offset, ShardId, Term};
use daybook_wal::Witness;
use daybook_world::RealDisk;
use futures::future::join_all;
use tokio::task::spawn_blocking;

use crate::local::Local;
use crate::local_shard::{LocalShard, partition_of};
use crate::peer::wire::{BatchRange, Empty, RemainingReplica};
use crate::requests::ToMember;

/// A replica applies its log since the last checkpoint before it answers.
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(20);

/// The replica from which a shard continues, or would continue.
pub(crate) struct Recovery {
    pub node: NodeId,
    pub lost: LostOffsets,
    /// False if nothing was changed, because the loss was not accepted.
    pub is_started: bool,
}

impl Local {
    /// Starts the recovery of a shard, unless it would lose records and `accept_loss` is not set.
    pub(crate) async fn recover_shard(&self, shard: ShardId, accept_loss: bool) -> Result<Recovery, ChangeError> {
        let main = &self.main.shard;
        main.catch_up().await?;
        let map = main.shard_map().borrow().clone();
        let info = map.find(shard).map_err(|_| Refused(Refusal::NotShard { shard }))?;
        self.require_recoverable(shard, info).await?;

        let best = self.best_replica(shard, info).await?;
        let replica = MemberId::from_u64(best.member);
        let decode = |range: &BatchRange| {
            Some((partition_of(&range.topic_id, range.index)?, Offset(range.start)..Offset(range.end)))
        };
        let lost: LostOffsets = best.lost.iter().filter_map(decode).collect();

        let is_started = accept_loss || lost.is_empty();
        if is_started {
            let damaged = Vec::from_iter(BTreeSet::from_iter(lost.iter().map(|(id, _)| id.topic)));
            // `ordered` is the next batch to which shard 0 would assign offsets. If that has changed since the replica
            // answered, shard 0 refuses the command, because the loss would differ.
            let recover =
                RecoverShard { shard, replica, term: Term(best.term), ordered: BatchNumber(best.ordered), damaged };
            main.propose(recover).await?.map_err(|refusal| Retry(refusal.to_string()))?;
        }
        Ok(Recovery { node: replica.node, lost, is_started })
    }

    /// Determines what a shard would lose if it continued from this member's replica. Changes nothing. `None` if no replica
    /// with data is open.
    pub(crate) async fn examine_replica(&self, shard: ShardId) -> Option<RemainingReplica> {
        let replica = self.open_shard(shard).filter(|replica| !replica.is_main())?;
        replica.wal.upgrade()?.last()?;

        let examined = async {
            let plan = self.main.shard.recovery_plan(shard).await.map_err(Error::other)?;
            let plan = plan.ok_or_else(|| Error::other("the shard does not exist"))?;
            spawn_blocking(move || replica.try_plan(&plan)).await?
        };
        let failed = |error: Error| RemainingReplica { error: Some(error.to_string()), ..RemainingReplica::default() };
        Some(examined.await.unwrap_or_else(failed))
    }

    async fn require_recoverable(&self, shard: ShardId, info: &ShardInfo) -> Result<(), ChangeError> {
        let main = &self.main.shard;
        if !info.is_formed {
            return Err(refused(format!("data shard {shard} has no data yet, and is founded again without a command")));
        }
        if let Some((_, replica)) = main.pending_recovery(shard) {
            let node = replica.node;
            return Err(refused(format!(
                "data shard {shard} is already being recovered from node {node}; see `daybook cluster status`"
            )));
        }

        let rows = self.cluster_status().await.shards;
        match rows.iter().find(|row| row.id == shard.0).and_then(|row| row.leader) {
            Some(leader) => Err(refused(format!("data shard {shard} is not lost: node {leader} leads it"))),
            None => Ok(()),
        }
    }

    /// Returns the answer of the replica with the longest log. Refused if the replicas that answer can elect a leader.
    ///
    /// A running majority is not enough for that. A replica does not count if damage may have removed entries from its
    /// log (`is_log_incomplete`). And one of them must have the last entry to which shard 0 refers (`election_floor`).
    /// A *standby* has a replica that never votes.
    async fn best_replica(&self, shard: ShardId, info: &ShardInfo) -> Result<RemainingReplica, ChangeError> {
        let answers = join_all(info.all_replicas().map(|id| self.ask_remaining(shard, id))).await;
        let mut answers: Vec<_> = answers.into_iter().flatten().collect();

        // A standby that lacks records cannot catch up with shard 0, and then has no answer. That must not stop a recovery.
        let is_standby = |node: &NodeId| info.standbys.iter().any(|replica| replica.node == *node);
        answers.retain(|(node, answer)| !is_standby(node) || answer.error.is_none());
        if let Some((node, error)) = answers.iter().find_map(|(node, answer)| Some((node, answer.error.as_ref()?))) {
            return Err(Retry(format!(
                "cannot read the replica on node {node}: {error}; try again, or stop that node"
            )));
        }

        let voters = info.report.as_ref().map_or(&[][..], |report| &report.voters[..]);
        let voting: Vec<_> =
            answers.iter().filter(|(node, answer)| voters.contains(node) && !answer.is_log_incomplete).collect();
        let (term, at) = self.main.shard.election_floor(shard).unwrap_or_default();
        let has_candidate = voting.iter().any(|(_, answer)| answer.term >= term.0 && answer.lsn >= at.0);
        if has_candidate && 2 * voting.len() > voters.len() {
            return Err(refused(format!(
                "data shard {shard} is not lost: a majority of its replicas answers; wait until they have elected a leader"
            )));
        }

        let best = answers.into_iter().max_by_key(|(node, answer)| (answer.term, answer.lsn, !is_standby(node)));
        best.map(|(_, answer)| answer).ok_or_else(|| {
            refused(format!(
                "no replica of data shard {shard} answers with data; start a member that has one, or see `daybook cluster abandon`"
            ))
        })
    }

    async fn ask_remaining(&self, shard: ShardId, id: MemberId) -> Option<(NodeId, RemainingReplica)> {
        let answer = if id.node == self.main.member.id.node {
            self.examine_replica(shard).await?
        } else {
            let address = self.address_of_node(id.node)?;
            self.main
                .network
                .credentials()
                .ask(&address, shard, ToMember::remaining(Empty {}), EXAMINE_TIMEOUT)
                .await
                .ok()?
        };
        // Ignore the answer of another replica on that node than the one that shard 0 has recorded.
        (answer.error.is_some() || answer.member == id.to_u64()).then_some((id.node, answer))
    }
}

impl LocalShard {
    /// Finds the offsets that this replica lacks. `plan` says what it must do to agree with shard 0 again, and is
    /// carried out on a copy of its state: the last checkpoint (in `repairs.index`) with the later entries of the WAL.
    fn try_plan(&self, plan: &RecoveryPlan) -> io::Result<RemainingReplica> {
        let changed = || Error::other("it has changed meanwhile");
        let kv = self.repairs.index.upgrade().ok_or_else(changed)?;
        let wal = self.wal.upgrade().ok_or_else(changed)?;

        let checkpoint = Storage::checkpoint_id(&kv).map_err(Error::other)?;
        let mut state = ShardState::restore(&kv).map_err(Error::other)?;
        let entries = Replay::entries_after(&wal, checkpoint)?;
        // The replica keeps running. If it has written a checkpoint meanwhile, the state and the entries above may not
        // fit together.
        if Storage::checkpoint_id(&kv).map_err(Error::other)? != checkpoint {
            return Err(changed());
        }

        Replay::in_memory(&mut state, &entries)?;
        let (term, lsn) = entries.last().map(|entry| (entry.term, entry.lsn)).or(checkpoint).ok_or_else(changed)?;
        let lost = plan.carry_out(&mut state, term);
        let lost = lost.ok_or_else(|| Error::other("it and shard 0 have different histories"))?;
        let lost = lost.into_iter().map(|(id, offsets)| BatchRange {
            topic_id: Bytes::copy_from_slice(id.topic.as_bytes()),
            index: id.index.0,
            start: offsets.start.0,
            end: offsets.end.0,
        });

        let disk = Arc::new(RealDisk::open(&self.snapshots.data_dir).map_err(Error::other)?);
        // The *witness* is a small file beside the WAL, which records whether damage may have removed entries.
        let witness = Witness::open(disk, Storage::witness_path(&Storage::shard_dir(self.shard.id())));
        Ok(RemainingReplica {
            member: self.member.id.to_u64(),
            term: term.0,
            lsn: lsn.0,
            is_log_incomplete: witness.map_err(Error::other)?.get().is_some_and(|known| known.is_log_incomplete),
            ordered: plan.progress.ordered.0,
            lost: lost.collect(),
            error: None,
        })
    }
}

fn refused(cause: String) -> ChangeError {
    Refused(Refusal::Reported(cause))
}
