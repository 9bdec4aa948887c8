//! Converts a Kafka Streams group (KIP-1071) into the records that the log stores, and back: one for the group with its
//! topology, and one for each member with its tasks. So the members keep their tasks after a restart or a change of
//! leader.
//!
//! `StreamsGroup` (in `streams.rs`) is one such group, as its coordinator keeps it in memory. `epoch` increases when a
//! new assignment is needed, and `target_epoch` is the one for which the last assignment was made. The coordinator uses
//! `Storable` to write only the records that `changes` names. The timers and `resolved`, which matches the topology
//! with the existing topics, are not stored.

use std::sync::Arc;

use bytes::Bytes;
use daybook_types::GroupId;
use daybook_types::codec::{DecodeError, Writer};

use super::{Member, StreamsGroup, Timer};
use crate::assignment::Topics;
use crate::ident::{MemberId, MonotonicMs};
use crate::settings::Settings;
use crate::stored::{Changes, Records, STREAMS, Storable, record};

impl Storable for StreamsGroup {
    fn changes(&mut self) -> &mut Changes {
        &mut self.changes
    }

    fn write_state(&self, out: &mut Writer) {
        out.u8(STREAMS);
        out.put(&self.epoch);
        out.put(&self.target_epoch);
        out.put(&self.standby_replicas);
        out.put(&self.shutdown_by);
        out.put(&self.task_counts);
        out.put(&self.topology);
    }

    fn member_ids(&self) -> Vec<MemberId> {
        self.members.keys().cloned().collect()
    }

    fn member_record(&self, id: &MemberId) -> Option<Bytes> {
        self.members.get(id).map(|member| record(|out| out.put(member)))
    }
}

impl StreamsGroup {
    /// The stored group. Every timeout starts at `now`.
    pub fn restore(
        id: GroupId,
        records: &Records,
        settings: Arc<Settings>,
        topics: &dyn Topics,
        now: MonotonicMs,
    ) -> Result<Self, DecodeError> {
        let mut group = records.read_state(|from| {
            Ok(Self {
                epoch: from.get()?,
                target_epoch: from.get()?,
                standby_replicas: from.get()?,
                shutdown_by: from.get()?,
                task_counts: from.get()?,
                topology: from.get()?,
                ..Self::new(id, settings)
            })
        })?;
        group.resolved = group.topology.resolve(topics);
        for member in records.read_members(|id, member: Member| Member { id, ..member })? {
            group.timers.set(Timer::Session(member.id.clone()), now.plus(member.session_timeout_ms));
            // The member was told to give up these tasks, and must confirm that within its rebalance timeout.
            if !member.to_revoke.is_empty() {
                group.timers.set(Timer::Rebalance(member.id.clone()), now.plus(member.rebalance_timeout_ms));
            }
            group.members.insert(member.id.clone(), member);
        }
        Ok(group)
    }
}
