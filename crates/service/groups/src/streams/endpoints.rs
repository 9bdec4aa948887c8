//! Tells the instances of a Kafka Streams application which of them has which partitions (KIP-1071).
//!
//! An application that answers queries from its local state must forward a query to the instance that has the key. Each
//! instance announces its address, its *endpoint*, in its heartbeat. This file builds the table of all endpoints with
//! their partitions, which the responses to heartbeats contain when it has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use daybook_types::codec::Codec;

use super::{Role, StreamsGroup};

/// The `application.server` of an instance.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Codec)]
pub struct Endpoint {
    pub host: Arc<str>,
    pub port: u16,
}

type PartitionsByTopic = BTreeMap<Arc<str>, BTreeSet<i32>>;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    /// Clients repeat this number to show which content they have. It is a hash, so that it need not be stored.
    pub epoch: i32,
    /// The input partitions of the active tasks and of the standbys, in this order.
    pub partitions: BTreeMap<Endpoint, [PartitionsByTopic; 2]>,
}

impl StreamsGroup {
    pub(super) fn endpoints(&mut self) -> Arc<Endpoints> {
        if let Some(cached) = &self.endpoints {
            return cached.clone();
        }
        let mut all = Endpoints::default();
        for member in self.members.values() {
            let Some(endpoint) = &member.endpoint else { continue };
            let by_role = all.partitions.entry(endpoint.clone()).or_default();
            for (task, held) in &member.assigned {
                for (topic, _) in self.inputs_of(task) {
                    by_role[usize::from(held.role == Role::Standby)]
                        .entry(topic.clone())
                        .or_default()
                        .insert(task.partition);
                }
            }
        }
        all.epoch = (BuildHasherDefault::<DefaultHasher>::new().hash_one(&all.partitions) >> 33) as i32;
        self.endpoints.insert(Arc::new(all)).clone()
    }
}
