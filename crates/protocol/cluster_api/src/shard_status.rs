//! The rows about data shards in `daybook cluster status` and `GET /cluster`.
//!
//! Shard 0 records the planned members and the last reported leader of each data shard. But a shard that is down cannot
//! report that. So each member also describes its own replicas when it is asked, and this file combines both.
//!
//! A *data shard* is a Raft group that stores the records of some partitions on three members. On its leader, the
//! *stager* takes new batches. It refuses to start if the logs of the data shard and of shard 0 contradict each other.
//!
//! `Local` (`local.rs`) is this member, with shard 0 in `main`. Its `replicas` include closed ones, for which `open`
//! returns `None`. `ShardInfo` is shard 0's record of a data shard, with the `wanted` members and the leader's last
//! `report`. `Safety` compares the members' answers with that record. A partition's `placement` names its data shard. A
//! shard is *abandoned* if an operator has given up its records.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use daybook_handle::{ShardHandle, ShardInfo, Stager};
use daybook_membership::{Safety, is_moving};
use daybook_types::{NodeId, PartitionId, ShardId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::local::Local;
use crate::local_shard::StoredReplica;
use crate::peer::wire::{Description, PartitionSize, ReplicaDescription};

/// One data shard. Members are named by their node ids.
#[derive(Clone, Debug, Deserialize, Serialize, ToSchema)]
pub struct ShardRow {
    pub id: u32,
    /// `None` unless the recorded leader answers that it takes writes.
    pub leader: Option<u32>,
    pub voters: Vec<u32>,
    pub in_sync: Vec<u32>,
    /// The members that should have it, with the preferred leader first.
    pub wanted: Vec<u32>,
    /// It is being created, or a replica is moving.
    pub moving: bool,
    pub abandoned: bool,
    pub partitions: u32,
    /// The size of its records on the leader.
    pub bytes: Option<u64>,
    /// How much of that a new replica has received.
    pub copied_bytes: u64,
    /// Why a wanted replica is not ready, if one is not.
    pub problem: Option<String>,
}

/// The answer of each member, or why there is none.
pub(crate) type Descriptions = BTreeMap<NodeId, Result<Description, String>>;

impl Local {
    pub(crate) fn describe_replicas(&self) -> Vec<ReplicaDescription> {
        let describe = |(id, replica): (&ShardId, &StoredReplica)| {
            let described = self.describe_replica(*id)?;
            let leading = replica.open().filter(|_| described.leads.is_some());
            Some(ReplicaDescription {
                partitions: leading.map(|open| sizes(&open.shard)).unwrap_or_default(),
                ..described
            })
        };

        let replicas = self.replicas.lock().clone();
        replicas.iter().filter_map(describe).collect()
    }

    /// Omits the sizes of the partitions. `None` if this member does not store the shard.
    pub(crate) fn describe_replica(&self, id: ShardId) -> Option<ReplicaDescription> {
        let replica = self.replicas.lock().get(&id)?.clone();
        let open = replica.open();
        let stager = self.main.shard.stager(id).ok();
        let contradicts_main_shard = stager.as_ref().is_some_and(Stager::has_refused);
        let contradiction = contradicts_main_shard.then(|| "its log or that of shard 0 has lost entries".to_owned());

        Some(ReplicaDescription {
            shard: id.0,
            problem: replica.problem().or(contradiction),
            leads: stager.filter(Stager::is_open).map(|stager| stager.term().0),
            partitions: Vec::new(),
            copied_bytes: open.map_or(0, |open| open.snapshots.received_bytes.load(Ordering::Relaxed)),
            applied_lsn: open.map(|open| open.shard.applied().0),
            contradicts_main_shard,
        })
    }

    pub(crate) fn shard_rows(&self, descriptions: &Descriptions, safety: &Safety) -> Vec<ShardRow> {
        let main = &self.main.shard;
        let map = main.shard_map().borrow().clone();
        let mut rows: BTreeMap<_, _> =
            map.shards.iter().map(|(id, info)| (*id, row(*id, info, descriptions, safety))).collect();

        for placement in
            main.catalog().topics().flat_map(|topic| topic.partition_ids()).filter_map(|id| main.placement(id))
        {
            rows.entry(placement.shard).and_modify(|row| row.partitions += 1);
        }
        rows.into_values().collect()
    }
}

pub(crate) fn sizes(replica: &ShardHandle) -> Vec<PartitionSize> {
    let size = |id: PartitionId| {
        let bytes = replica.partition_bytes(id)?;
        Some(PartitionSize { topic_id: Bytes::copy_from_slice(id.topic.as_bytes()), index: id.index.0, bytes })
    };
    replica.catalog().topics().flat_map(|topic| topic.partition_ids()).filter_map(size).collect()
}

fn row(id: ShardId, info: &ShardInfo, descriptions: &Descriptions, safety: &Safety) -> ShardRow {
    let replica_on = |node: NodeId| -> Result<&ReplicaDescription, &str> {
        let described = descriptions.get(&node).ok_or("removed")?.as_ref().map_err(String::as_str)?;
        described.replicas.iter().find(|replica| replica.shard == id.0).ok_or("starting")
    };
    let problem_on = |node: NodeId| {
        let problem = replica_on(node).map_or_else(Some, |replica| replica.problem.as_deref())?;
        Some(format!("node {node}: {problem}"))
    };

    let report = info.report.as_ref().filter(|_| !info.is_abandoned);
    let wanted = || info.wanted.iter().filter(|_| !info.is_abandoned).map(|member| member.node);
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    let leader = report.and_then(|report| {
        let replica = replica_on(report.leader.node).ok()?;
        (replica.leads == Some(report.term.0)).then_some((report.leader.node, replica))
    });

    // Without a leader, the report is not updated. It then shows which of the running replicas were in sync last.
    let is_in_sync =
        |node: NodeId| if leader.is_some() { safety.is_in_sync(id, node) } else { replica_on(node).is_ok() };
    let in_sync = report.iter().flat_map(|report| &report.in_sync).filter(|node| is_in_sync(**node));
    // Report an absent replica first. The problem of the others may only be that they wait for a leader because of it.
    let absent = wanted().filter(|node| replica_on(*node).is_err());

    ShardRow {
        id: id.0,
        leader: leader.map(|(node, _)| node.0),
        voters: report.map_or_else(Vec::new, |report| numbers(&report.voters)),
        in_sync: in_sync.map(|node| node.0).collect(),
        wanted: wanted().map(|node| node.0).collect(),
        moving: is_moving(info),
        abandoned: info.is_abandoned,
        partitions: 0,
        bytes: leader.map(|(_, replica)| replica.partitions.iter().map(|size| size.bytes).sum()),
        copied_bytes: wanted().flat_map(replica_on).map(|replica| replica.copied_bytes).max().unwrap_or(0),
        problem: absent.chain(wanted()).find_map(problem_on),
    }
}
