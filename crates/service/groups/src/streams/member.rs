//! What the coordinator knows about one member of a Kafka Streams group (KIP-1071). A member is one thread of the
//! application.
//!
//! It is assigned *tasks* instead of partitions. A task processes one partition number of all inputs of a
//! *subtopology*, which is an independent part of the application. The member either runs a task, or keeps a copy of
//! its state as a standby.
//!
//! `target` has the tasks that the member should have in the end, `assigned` those that it may run now, and `to_revoke`
//! those that it must still give up. Its *epoch* says which version of the group's assignment it has reached.

use std::collections::BTreeMap;
use std::sync::Arc;

use daybook_types::codec::Codec;

use super::Endpoint;
use crate::ident::{Generation, InstanceId, MemberId};

/// The processing of one partition number by one subtopology.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Codec)]
pub struct Task {
    pub subtopology: Arc<str>,
    pub partition: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Codec)]
#[codec(closed)]
pub enum Role {
    /// The member processes the task's input.
    #[codec(tag = 0)]
    Active,
    /// The member keeps a copy of the task's state.
    #[codec(tag = 1)]
    Standby,
}

pub type Tasks = BTreeMap<Task, Role>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Codec)]
pub(super) struct Held {
    pub role: Role,
    /// The epoch in which the member was given the task.
    pub since: Generation,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Codec)]
pub struct Member {
    #[codec(skip)]
    pub id: MemberId,
    pub instance: Option<InstanceId>,
    pub rack: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    /// The id of the application instance. All its threads have the same one.
    pub process: Arc<str>,
    pub endpoint: Option<Endpoint>,
    pub tags: BTreeMap<Arc<str>, Arc<str>>,
    pub(super) session_timeout_ms: u64,
    pub(super) rebalance_timeout_ms: u64,
    pub epoch: Generation,
    /// The epoch that the member had before. It is still accepted, because the response with `epoch` may have been
    /// lost.
    pub(super) previous_epoch: Generation,
    pub(super) assigned: BTreeMap<Task, Held>,
    pub(super) to_revoke: BTreeMap<Task, Held>,
    pub target: Tasks,
}

impl Member {
    /// The tasks that the member may run now.
    pub fn assignment(&self) -> Tasks {
        self.assigned.iter().map(|(task, held)| (task.clone(), held.role)).collect()
    }

    pub(super) fn holds(&self) -> impl Iterator<Item = (&Task, &Held)> {
        self.assigned.iter().chain(&self.to_revoke)
    }

    /// A member that has reached the epoch holds only tasks of its target, so it is enough to count them.
    pub(super) fn is_reconciled_to(&self, epoch: Generation) -> bool {
        self.epoch == epoch && self.assigned.len() == self.target.len()
    }

    /// Whether this static member has left temporarily.
    pub(super) fn is_away(&self) -> bool {
        self.epoch == Generation::AWAY
    }

    /// Memory held.
    pub(super) fn bytes(&self) -> usize {
        const MEMBER_BYTES: usize = 1024;
        const ENTRY_BYTES: usize = 64;
        let names = [&self.id.0, &self.client_id, &self.client_host, &self.process]
            .into_iter()
            .chain(&self.rack)
            .chain(self.instance.iter().map(|instance| &instance.0))
            .chain(self.endpoint.iter().map(|endpoint| &endpoint.host))
            .chain(self.tags.iter().flat_map(|(key, value)| [key, value]));
        let entries = self.tags.len() + self.assigned.len() + self.to_revoke.len() + self.target.len();
        MEMBER_BYTES + names.map(|name| name.len()).sum::<usize>() + entries * ENTRY_BYTES
    }
}
