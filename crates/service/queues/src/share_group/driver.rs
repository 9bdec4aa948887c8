//! [`ShareDelivery`] delivers the records of Kafka's share groups, in which consumers lock and acknowledge single
//! records. The handlers of ShareFetch and ShareAcknowledge call it.
//!
//! It runs on every node, for the partitions that the node leads, because those can be in different data shards. It
//! holds the sessions of the members, and a *share-partition* for each group and partition, which knows the state of
//! each record.
//!
//! Locks are held for one event and never across an await. Persistent state has one writer per share-partition
//! (`partition`), and responses are sent after the write. One timer task releases expired record locks.
//!
//! The *main shard* is the log that every member has, and a *data shard* is a further Raft group with the records of
//! some partitions. The *window* of a share-partition is its records in flight. A *dead letter* is a copy, in another
//! topic, of a record that the group has given up.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use daybook_auth::Access;
use daybook_handle::{Services, ShardHandle};
use daybook_types::{GroupId, PartitionId};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::delivery::MonotonicMs;
use crate::share_group::config::GroupSettings;
use crate::share_group::core::{ConnectionId, SessionKey, Sessions};
use crate::share_group::settings::Settings;

mod acknowledge;
mod admin;
mod coordinator;
mod dead_letters;
mod fetch;
mod partition;
mod timer;

pub use acknowledge::{AcknowledgeAsk, Taken};
pub use admin::{AlterOutcome, Described, GroupInfo, MemberInfo, StoredShareOffset};
pub use coordinator::{ShareCoordinator, ShareService};
pub use fetch::{FetchAsk, Fetched};

use partition::SharePartition;
use timer::Timer;

/// The share sessions and the records in flight of this node. Clones are cheap and share the same state.
#[derive(Clone)]
pub struct ShareDelivery {
    inner: Arc<Inner>,
}

struct Inner {
    settings: Settings,
    /// The main shard. This handle is not tied to a term, because delivery continues across changes of its leader.
    shard: ShardHandle,
    access: Access,
    sessions: Mutex<Sessions>,
    partitions: Mutex<BTreeMap<(GroupId, PartitionId), Arc<SharePartition>>>,
    /// Per group with fetches: a counter that increases whenever records become available again.
    released: Mutex<HashMap<GroupId, watch::Sender<u64>>>,
    timer: Timer,
}

impl ShareDelivery {
    /// Starts the delivery of records on this node. It runs until `services`, which are those of the main shard, stop.
    pub fn start(services: &mut Services, settings: Settings, access: Access) -> Self {
        let inner = Arc::new(Inner {
            sessions: Mutex::new(Sessions::new(settings.sessions_max)),
            settings,
            shard: services.shard().clone(),
            access,
            partitions: Mutex::default(),
            released: Mutex::default(),
            timer: Timer::new(),
        });

        let delivery = Self { inner: Arc::clone(&inner) };
        services.add_local(|_, stop| stop.cancel(async move { inner.timer.run(|now| inner.tick(now)).await }));
        delivery
    }

    /// Releases the records that were acquired through a closed connection.
    pub fn disconnected(&self, connection: ConnectionId) {
        let keys = {
            let mut sessions = self.inner.sessions.lock();
            if sessions.is_empty() {
                return;
            }
            sessions.disconnect(connection)
        };
        for key in keys {
            self.inner.release(&key);
        }
    }
}

impl Inner {
    fn group_settings(&self, group: &GroupId) -> GroupSettings {
        GroupSettings::of(&self.shard.group_configs(group), &self.settings)
    }

    fn end_session(self: &Arc<Self>, key: &SessionKey) {
        self.sessions.lock().close(key);
        self.release(key);
    }

    /// Releases the records of a member in all partitions.
    fn release(self: &Arc<Self>, key: &SessionKey) {
        let rules = self.group_settings(&key.group).rules;
        let mut any = false;
        for partition in self.partitions_of(&key.group) {
            if partition.change(|window| window.release(&key.member, &rules)) {
                any = true;
                self.store_later(partition);
            }
        }
        if any {
            self.wake_fetches(&key.group);
        }
    }

    fn partitions_of(&self, group: &GroupId) -> Vec<Arc<SharePartition>> {
        let from = (group.clone(), PartitionId::default());
        let partitions = self.partitions.lock();
        partitions
            .range(from..)
            .take_while(|((of, _), _)| of == group)
            .map(|(_, partition)| partition.clone())
            .collect()
    }

    /// Stores, in the background, a change that no request waits for.
    fn store_later(self: &Arc<Self>, partition: Arc<SharePartition>) {
        // If this fails, the state is stored with the next change; a record may then be delivered once more than counted.
        drop(partition.store(self));
    }

    fn wake_fetches(&self, group: &GroupId) {
        if let Some(released) = self.released.lock().get(group) {
            released.send_modify(|count| *count = count.wrapping_add(1));
        }
    }

    /// Fires all timers that are due and returns the next deadline.
    fn tick(self: &Arc<Self>, now: MonotonicMs) -> Option<MonotonicMs> {
        self.partitions.lock().retain(|_, partition| partition.check_leads(self).is_ok());

        let mut next = None;
        let partitions: Vec<_> = self.partitions.lock().values().cloned().collect();
        for partition in partitions {
            let rules = self.group_settings(&partition.group).rules;
            if partition.change(|window| window.expire(&rules, now)) {
                self.wake_fetches(&partition.group);
                self.store_later(Arc::clone(&partition));
            }
            let retry = self.retry_dead_letters(&partition, now);
            next = next.into_iter().chain(partition.next_deadline()).chain(retry).min();
        }
        next
    }
}
