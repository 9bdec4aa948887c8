//! Converts a classic Kafka group into the records that the log stores, and back. So its members can continue without a
//! rebalance after a restart or a change of leader.
//!
//! A group is stored when it becomes stable or empty. It is also stored before a static member learns a new member id:
//! otherwise, the old id would fence that member after a restart, which is fatal for its client.
//!
//! `Group` (`classic.rs`) is the state machine of one group. Through `Storable`, the coordinator gets one record for
//! the group and one for each member, and `changes` says which of them to write. A *static* member has a configured
//! instance id. The *leader* of a group is the member that computes the assignment. `touch` starts the session timeout
//! of a member.

use std::sync::Arc;

use bytes::Bytes;
use daybook_types::GroupId;
use daybook_types::codec::{DecodeError, Writer};

use super::member::Member;
use super::{Group, GroupState};
use crate::ident::{MemberId, MonotonicMs};
use crate::settings::Settings;
use crate::stored::{CLASSIC, Changes, Records, Storable, record};

impl Storable for Group {
    fn changes(&mut self) -> &mut Changes {
        &mut self.changes
    }

    fn write_state(&self, out: &mut Writer) {
        out.u8(CLASSIC);
        out.put(&self.generation);
        out.put(&self.protocol_type);
        out.put(&self.protocol_name);
        out.put(&self.member_list.leader().cloned());
        out.bool(self.state == GroupState::Stable);
    }

    fn member_ids(&self) -> Vec<MemberId> {
        self.member_list.ids()
    }

    fn member_record(&self, id: &MemberId) -> Option<Bytes> {
        self.member_list.get(id).map(|member| record(|out| out.put(member)))
    }
}

impl Group {
    /// The stored group. Every session starts at `now`.
    pub(crate) fn restore(
        id: GroupId,
        records: &Records,
        settings: Arc<Settings>,
        now: MonotonicMs,
    ) -> Result<Self, DecodeError> {
        let mut group = Self::new(id, settings);
        let (leader, is_stable) = records.read_state(|from| {
            group.generation = from.get()?;
            group.protocol_type = from.get()?;
            group.protocol_name = from.get()?;
            from.get::<(Option<MemberId>, bool)>()
        })?;
        let mut members = records.read_members(|id, member: Member| Member { id, ..member })?;
        if members.is_empty() {
            return Ok(group);
        }
        // The first member that is added becomes the leader.
        members.sort_by_key(|member| Some(&member.id) != leader.as_ref());
        for member in members {
            let id = member.id.clone();
            group.member_list.add(member);
            group.touch(&id, now);
        }
        // The waiting requests of a rebalance are not stored, so an interrupted one begins again from the stable state.
        group.state = GroupState::Stable;
        if !is_stable {
            group.prepare_rebalance("the coordinator changed during a rebalance", now);
        } else if group.member_list.len() > group.settings.group_size_max {
            group.prepare_rebalance("the group has more members than group.size_max allows", now);
        }
        Ok(group)
    }
}
