//! The records of a classic group, and restoring the group from them.
//!
//! A group is stored when it becomes stable or empty. It is also stored before a static member learns a new member id:
//! otherwise, the old id would fence that member after a restart, which is fatal for its client.

use std::sync::Arc;

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::GroupId;

use super::member::Member;
use super::{Group, GroupState, Protocols};
use crate::ident::{Generation, InstanceId, MemberId, MonotonicMs};
use crate::settings::Settings;
use crate::stored::{
    CLASSIC, Changes, Records, Storable, read_name, read_optional_name, read_protocol, record, write_list,
    write_protocol,
};

impl Storable for Group {
    fn changes(&mut self) -> &mut Changes {
        &mut self.changes
    }

    fn write_state(&self, out: &mut Writer) {
        out.u8(CLASSIC);
        out.i32(self.generation.0);
        out.optional_text(self.protocol_type.as_deref());
        out.optional_text(self.protocol_name.as_deref());
        out.optional_text(self.member_list.leader().map(MemberId::as_str));
        out.bool(self.state == GroupState::Stable);
    }

    fn member_ids(&self) -> Vec<MemberId> {
        self.member_list.ids()
    }

    fn member_record(&self, id: &MemberId) -> Option<Bytes> {
        let member = self.member_list.get(id)?;
        Some(record(|out| {
            out.optional_text(member.instance.as_ref().map(InstanceId::as_str));
            out.text(&member.client_id);
            out.text(&member.client_host);
            out.u64(member.session_timeout_ms);
            out.u64(member.rebalance_timeout_ms);
            write_list(out, member.protocols.list(), write_protocol);
            out.bytes(&member.assignment);
        }))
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
            group.generation = Generation(from.i32()?);
            group.protocol_type = read_optional_name(from)?;
            group.protocol_name = read_optional_name(from)?;
            Ok((read_optional_name(from)?.map(MemberId), from.bool()?))
        })?;
        let mut members = records.read_members(read_member)?;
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
        group.state = GroupState::Stable;
        if !is_stable {
            group.prepare_rebalance("the coordinator changed during a rebalance", now);
        } else if group.member_list.len() > group.settings.group_size_max {
            group.prepare_rebalance("the group has more members than group.size_max allows", now);
        }
        Ok(group)
    }
}

fn read_member(id: MemberId, from: &mut Reader) -> Result<Member, DecodeError> {
    Ok(Member {
        id,
        instance: read_optional_name(from)?.map(InstanceId),
        client_id: read_name(from)?,
        client_host: read_name(from)?,
        session_timeout_ms: from.u64()?,
        rebalance_timeout_ms: from.u64()?,
        protocols: Protocols::new(&from.list(read_protocol)?),
        assignment: from.slice()?,
        join_waiter: None,
        sync_waiter: None,
        is_new: false,
        owes_sync: false,
    })
}
