//! `LocalShard`, one open shard of this member together with its connections to the other members: shard 0, or a
//! replica of a data shard. Reports, snapshots and repairs work in the same way for both, and their files add methods
//! to this type.
//!
//! A replica can be reopened only after every reference to it is dropped, so its requests end when it stops.
//!
//! Shard 0 is the log that all members have. A *data shard* is a further Raft group, which stores the records of some
//! partitions on three members. The copy on each of them is a *replica*. A *report* has the facts that a member sends
//! to the leader outside of the log, such as a full disk.
//!
//! An *incarnation* is a number that distinguishes a replica or a data directory from an earlier one on the same node.
//! `pins` are the checkpoints that stay readable while another member or a backup copies them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use daybook_command::{Member, MemberStatus};
use daybook_handle::ShardHandle;
use daybook_shard::snapshot::Pins;
use daybook_shard::{ShardControl, Storage};
use daybook_types::{NodeId, PartitionId, PartitionIndex, ShardId, TopicId};
use daybook_wal::Wal;
use parking_lot::Mutex;

use crate::peer::wire::Report;
use crate::peer::{Network, PeerError};
use crate::repair::Repairs;
use crate::reports::ReceivedReports;
use crate::send_rate::SendRate;
use crate::snapshot::SnapshotTarget;

/// A member can have replicas of many data shards, so each does its periodic work less often than shard 0.
const REPLICA_INTERVAL_FACTOR: u32 = 8;

pub struct LocalShard {
    /// With the incarnation that this member has in the shard.
    pub member: Member,
    pub snapshots: SnapshotTarget,
    pub network: Network,
    pub shard: ShardHandle,
    pub control: ShardControl,
    pub pins: Pins,
    pub wal: Weak<Wal>,
    /// Shared by all shards of the member.
    pub send_rate: Arc<SendRate>,
    pub repairs: Repairs,
    pub reports: Mutex<ReceivedReports>,
    /// For each member, the encoded offsets from which its tables and views would read again after a crash, so that
    /// retention keeps those records. They come from the last reports. Only the reports of shard 0 have any.
    pub stored_offsets: Mutex<BTreeMap<NodeId, Bytes>>,
}

/// A replica of a data shard in this member's data directory.
#[derive(Clone)]
pub enum StoredReplica {
    Open(Arc<LocalShard>),
    /// With the reason.
    Closed(String),
}

impl StoredReplica {
    pub fn open(&self) -> Option<&Arc<LocalShard>> {
        if let Self::Open(replica) = self { Some(replica) } else { None }
    }

    /// Why it does not work normally, in a few words.
    pub fn problem(&self) -> Option<String> {
        match self {
            Self::Open(replica) => replica.problem(),
            Self::Closed(reason) => Some(reason.clone()),
        }
    }
}

impl LocalShard {
    /// Runs the handler of a request about this shard. If a replica of a data shard stops first, the request fails.
    pub(crate) async fn until_stopped<T>(
        &self,
        answer: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        let stopped = async { drop(self.shard.status().wait_for(|_| false).await) };

        tokio::select! {
            answered = answer => answered,
            () = stopped, if !self.is_main() => Err(PeerError::closed()),
        }
    }

    /// Exchanges the reports of a data shard until it stops.
    pub async fn exchange_replica_reports(&self) {
        self.exchange_reports(&Report::default).await;
    }

    /// Whether the directory of this shard was deleted. Writes to its open files still succeed, but they are lost.
    pub fn is_deleted(&self) -> bool {
        matches!(self.snapshots.data_dir.join(Storage::shard_dir(self.shard.id())).try_exists(), Ok(false))
    }

    pub(crate) fn is_main(&self) -> bool {
        self.shard.id() == ShardId(0)
    }

    pub(crate) fn interval(&self, of_main: Duration) -> Duration {
        if self.is_main() { of_main } else { of_main * REPLICA_INTERVAL_FACTOR }
    }

    pub(crate) fn address_of(&self, member: &MemberStatus) -> String {
        match member.id == self.member.id {
            true => self.member.address.to_string(),
            false => {
                self.network.address_of(&Member { id: member.id, address: Arc::clone(&member.address) }).to_string()
            }
        }
    }

    /// The member ports of the other members, ordered by id.
    pub(crate) fn peer_addresses(&self) -> Vec<String> {
        let members = self.shard.members();
        members.iter().filter(|member| member.id != self.member.id).map(|member| self.address_of(member)).collect()
    }

    pub(crate) fn leader_address(&self) -> Option<String> {
        let leader = self.shard.leader()?;
        self.shard.members().iter().find(|member| member.id == leader).map(|member| self.address_of(member))
    }
}

/// Decodes the two fields by which messages name a partition.
pub(crate) fn partition_of(topic_id: &Bytes, index: i32) -> Option<PartitionId> {
    Some(PartitionId { topic: TopicId::from_bytes(topic_id[..].try_into().ok()?), index: PartitionIndex(index) })
}
