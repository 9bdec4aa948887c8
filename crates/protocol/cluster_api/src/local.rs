//! `Local`, which gives the handlers of this crate access to everything on this member: its open shards, its member
//! file, and its views, sinks and sources.
//!
//! The member port opens before most of these have started, so the node fills them in later. Other files add methods to
//! this type, for the requests that they answer.
//!
//! The *member port* is where the members call each other. The *member file* has what this node must know before its
//! log is open, such as the addresses of the others. `replicas` are its copies of *data shards*, which are further Raft
//! groups with the records of some partitions.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use daybook_command::MemberInfo;
use daybook_connector_statements::options::SecretKeys;
use daybook_event_store::EventStore;
use daybook_membership::{MemberFile, Readiness};
use daybook_types::{NodeId, ShardId};
use daybook_view::ViewStates;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::following::BucketFollower;
use crate::forward_http::SharedRoutes;
use crate::forward_queries::QueryServer;
use crate::local_shard::{LocalShard, StoredReplica};
use crate::verify_sink::SinkVerifier;

const PEERS_INTERVAL: Duration = Duration::from_millis(200);

/// This member: its shards, and what it has only once.
pub struct Local {
    /// Shard 0, whose members are those of the cluster.
    pub main: Arc<LocalShard>,
    pub replicas: Mutex<BTreeMap<ShardId, StoredReplica>>,
    pub info: watch::Sender<MemberInfo>,
    pub file: Arc<MemberFile>,
    pub secret_keys: SecretKeys,
    pub readiness: Readiness,
    pub store: EventStore,
    /// Set when the views have started.
    pub views: OnceLock<Arc<dyn ViewStates>>,
    pub sinks: OnceLock<Arc<dyn SinkVerifier>>,
    pub sources: OnceLock<Weak<dyn daybook_connector_statements::source::SourceControl>>,
    pub queries: OnceLock<Arc<dyn QueryServer>>,
    /// Set only on a server that follows a bucket.
    pub follower: OnceLock<Arc<dyn BucketFollower>>,
    pub routes: OnceLock<Weak<SharedRoutes>>,
}

impl Local {
    pub fn info(&self) -> MemberInfo {
        self.info.borrow().clone()
    }

    /// The member port of a node, unless it was removed.
    pub fn address_of_node(&self, node: NodeId) -> Option<String> {
        let members = self.main.shard.members();
        members.iter().find(|member| member.id.node == node).map(|member| self.main.address_of(member))
    }

    /// Returns the shard if it is open on this member. Use the result for one request only.
    pub(crate) fn open_shard(&self, id: ShardId) -> Option<Arc<LocalShard>> {
        match id == self.main.shard.id() {
            true => Some(Arc::clone(&self.main)),
            false => self.replicas.lock().get(&id)?.open().cloned(),
        }
    }

    /// Stores the addresses of the other members in the member file whenever they change, together with the standbys
    /// that the next start asks whether they were promoted. Never returns.
    pub async fn remember_peers(&self) {
        loop {
            let has_caught_up = self.main.shard.status().borrow().caught_up;
            if has_caught_up
                && let peers = self.main.peer_addresses()
                && let Err(error) = self.file.update(|file| {
                    file.peers = peers;
                    self.note_standbys(file);
                })
                && daybook_handle::is_new_error(&error)
            {
                tracing::warn!(%error, "cannot store the addresses of the other members");
            }

            let recorded = self.main.shard.members().into_iter().map(|member| (member.id.node, member.address));
            self.main.network.set_recorded_addresses(recorded.collect());
            sleep(PEERS_INTERVAL).await;
        }
    }
}
