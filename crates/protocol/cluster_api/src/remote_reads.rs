//! Both sides of a read from another member's data shard. The records of a spread partition are on only three members,
//! but queries, views and consumers can be on any.
//!
//! Connections are reused, because a view asks again for every few entries. Each carries one read at a time.
//!
//! A *data shard* is a further Raft group beside shard 0, and a partition is *spread* if such a group stores its
//! records. `Local` (`local.rs`) is this member. `main.shard` reads shard 0, whose `shard_map` has the last `report` of
//! each data shard, with its leader and the members that are in sync. `SnapshotPart` is the general message for bytes
//! or an error, and has nothing to do with snapshots here.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use daybook_handle::{RemoteReplicas, ReplicaAnswer, ReplicaRead};
use daybook_types::{NodeId, PartitionId, ShardId};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::local::Local;
use crate::local_shard::partition_of;
use crate::peer::wire::snapshot_part::Kind;
use crate::peer::wire::{Empty, ShardRead, SnapshotPart};
use crate::peer::{MemberStream, PeerError};
use crate::requests::ToMember;
use crate::snapshot::{TransferError, receive, to_part};

/// To each other member, so that one which does not answer delays no reads of the others.
const CONNECTIONS_MAX: usize = 32;
const IDLE_CONNECTIONS_MAX: usize = 8;
/// The replica may have to download a segment first. Pings detect a member that is gone earlier.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const SIZES_INTERVAL: Duration = Duration::from_secs(5);

/// Reaches the replicas that this member does not have.
pub struct RemoteReader {
    /// Weak, because the handle of shard 0 holds this.
    local: Weak<Local>,
    runtime: Handle,
    pools: Mutex<HashMap<NodeId, Arc<Pool>>>,
    sizes: Mutex<HashMap<PartitionId, u64>>,
}

/// The connections to one member.
struct Pool {
    turns: Semaphore,
    idle: Mutex<Vec<MemberStream<ShardRead, SnapshotPart>>>,
}

impl RemoteReader {
    /// Creates a reader without connections. Panics outside a Tokio runtime.
    pub fn new(local: &Arc<Local>) -> Self {
        Self {
            local: Arc::downgrade(local),
            runtime: Handle::current(),
            pools: Mutex::default(),
            sizes: Mutex::default(),
        }
    }

    /// Asks the leaders for the sizes of their partitions at intervals, for as long as the member exists.
    pub async fn follow_sizes(self: Arc<Self>) {
        while let Some(local) = self.local.upgrade() {
            let sizes = local.remote_sizes().await;
            *self.sizes.lock() = sizes;
            self.pools.lock().retain(|node, _| local.address_of_node(*node).is_some());

            drop(local);
            sleep(SIZES_INTERVAL).await;
        }
    }
}

impl RemoteReplicas for RemoteReader {
    /// Blocks the calling thread, while a task on the runtime makes the request.
    fn read(&self, node: NodeId, shard: ShardId, read: &ReplicaRead) -> io::Result<ReplicaAnswer> {
        let local = self.local.upgrade().ok_or_else(|| io::Error::other("this member is stopping"))?;
        let new_pool = || Arc::new(Pool { turns: Semaphore::new(CONNECTIONS_MAX), idle: Mutex::default() });
        let pool = Arc::clone(self.pools.lock().entry(node).or_insert_with(new_pool));

        let read = ShardRead { shard: shard.0, read: read.encode() };
        let (sender, receiver) = mpsc::sync_channel(1);
        let task = self.runtime.spawn(async move { drop(sender.send(pool.ask(&local, node, &read).await)) });
        let answer = receiver.recv_timeout(READ_TIMEOUT).inspect_err(|_| task.abort()).map_err(io::Error::other)?;

        let answer = answer.map_err(io::Error::other)?;
        metrics::counter!("daybook_replica_read_bytes_total").increment(answer.len() as u64);
        ReplicaAnswer::decode(answer).map_err(io::Error::other)
    }

    fn partition_bytes(&self, id: PartitionId) -> Option<u64> {
        self.sizes.lock().get(&id).copied()
    }
}

impl Pool {
    async fn ask(&self, local: &Local, node: NodeId, read: &ShardRead) -> Result<Bytes, TransferError> {
        let _turn = self.turns.acquire().await;

        let idle = self.idle.lock().pop();
        if let Some(stream) = idle {
            match self.exchange(stream, read).await {
                // The member may have restarted since the last read.
                Err(TransferError::Peer(_)) => self.idle.lock().clear(),
                answer => return answer,
            }
        }

        let address = local.address_of_node(node).ok_or(TransferError::Removed)?;
        let credentials = local.main.network.credentials();
        let stream = credentials.open(&address, local.main.shard.id(), ToMember::reads(Empty {})).await?;
        self.exchange(stream, read).await
    }

    async fn exchange(
        &self,
        mut stream: MemberStream<ShardRead, SnapshotPart>,
        read: &ShardRead,
    ) -> Result<Bytes, TransferError> {
        stream.send(read).await?;
        let Kind::Data(answer) = receive(&mut stream).await? else { return Err(PeerError::Protocol.into()) };

        let mut idle = self.idle.lock();
        if idle.len() < IDLE_CONNECTIONS_MAX {
            idle.push(stream);
        }
        Ok(answer)
    }
}

impl Local {
    /// Clients wait for these reads, so the rate limit of transfers does not apply.
    pub(crate) async fn answer_reads(
        &self,
        mut stream: MemberStream<SnapshotPart, ShardRead>,
    ) -> Result<(), PeerError> {
        loop {
            let answer = self.answer_read(stream.receive().await?).await;
            stream.send(&to_part(answer.map(Kind::Data))).await?;
        }
    }

    async fn answer_read(&self, request: ShardRead) -> Result<Bytes, TransferError> {
        let read = ReplicaRead::decode(request.read).map_err(|_| PeerError::Protocol)?;
        let replica = self.main.shard.replica(ShardId(request.shard)).ok_or(TransferError::NotOpen)?.handle;
        Ok(spawn_blocking(move || replica.answer_read(&read).encode()).await?)
    }

    /// A partition whose leader does not answer has no size.
    async fn remote_sizes(&self) -> HashMap<PartitionId, u64> {
        let map = self.main.shard.shard_map().borrow().clone();
        let own = self.main.member.id.node;
        let reports = map.shards.values().filter_map(|info| info.report.as_ref());
        // If this member has a replica that is in sync, it knows the sizes itself.
        let leaders: BTreeSet<_> =
            reports.filter(|report| !report.in_sync.contains(&own)).map(|report| report.leader.node).collect();

        let mut members = self.main.shard.members();
        members.retain(|member| leaders.contains(&member.id.node));
        let answers = join_all(members.iter().map(|member| self.description_of(member))).await;

        let replicas = answers.into_iter().flatten().flat_map(|answer| answer.replicas);
        let sizes = replicas.flat_map(|replica| replica.partitions);
        sizes.filter_map(|size| Some((partition_of(&size.topic_id, size.index)?, size.bytes))).collect()
    }
}

impl fmt::Debug for RemoteReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RemoteReader").finish_non_exhaustive()
    }
}
