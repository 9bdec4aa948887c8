//! The records of a consumer group, and restoring the group from them. Everything except timers is stored, so that a
//! rebalance continues where it was interrupted.

use std::sync::Arc;

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::GroupId;

use super::member::{ClassicSide, Held, Member, MemberState};
use super::{ConsumerGroup, Timer};
use crate::assignment::{Assignor, KnownTopic, Subscription, Topics};
use crate::classic::duration_ms;
use crate::ident::{Generation, InstanceId, MemberId, MonotonicMs};
use crate::settings::Settings;
use crate::stored::{
    CONSUMER, Changes, Records, Storable, read_list, read_name, read_optional_name, read_protocol, record, write_list,
    write_protocol,
};

impl Storable for ConsumerGroup {
    fn changes(&mut self) -> &mut Changes {
        &mut self.changes
    }

    fn write_state(&self, out: &mut Writer) {
        out.u8(CONSUMER);
        out.i32(self.epoch.0);
        out.i32(self.target_epoch.0);
        write_list(out, &self.topics, |out, (name, topic)| {
            out.text(name);
            out.topic(topic.id);
            out.i32(topic.partitions);
        });
    }

    fn member_ids(&self) -> Vec<MemberId> {
        self.members.keys().cloned().collect()
    }

    fn member_record(&self, id: &MemberId) -> Option<Bytes> {
        self.members.get(id).map(|member| record(|out| write_member(out, member)))
    }
}

impl ConsumerGroup {
    /// The stored group. Every timeout starts at `now`.
    pub(crate) fn restore(
        id: GroupId,
        records: &Records,
        settings: Arc<Settings>,
        topics: &dyn Topics,
        now: MonotonicMs,
    ) -> Result<Self, DecodeError> {
        let mut group = Self::new(id, settings, now);
        records.read_state(|from| {
            group.epoch = Generation(from.i32()?);
            group.target_epoch = Generation(from.i32()?);
            group.topics = read_list(from, |from| {
                Ok((read_name(from)?, KnownTopic { id: from.topic()?, partitions: from.i32()? }))
            })?;
            Ok(())
        })?;
        for mut member in records.read_members(read_member)? {
            if let Some(regex) = &member.subscription.regex {
                group.regexes.add(regex, topics).map_err(|_| DecodeError::Malformed)?;
            }
            member.subscription = group.shared_subscription(Arc::default(), (*member.subscription).clone());
            group.holders.extend(member.holds().map(|partition| (*partition, member.id.clone())));
            let session_timeout_ms =
                member.classic.as_ref().map_or(member.session_timeout_ms, |side| duration_ms(side.session_timeout_ms));
            group.timers.set(Timer::Session(member.id.clone()), now.plus(session_timeout_ms));
            if !member.to_revoke.is_empty() && member.classic.is_none() {
                group.timers.set(Timer::Rebalance(member.id.clone()), now.plus(member.rebalance_timeout_ms));
            }
            group.insert_member(member);
        }
        Ok(group)
    }
}

fn write_member(out: &mut Writer, member: &Member) {
    out.optional_text(member.instance.as_ref().map(InstanceId::as_str));
    out.optional_text(member.rack.as_deref());
    out.text(&member.client_id);
    out.text(&member.client_host);
    out.u64(member.session_timeout_ms);
    out.u64(member.rebalance_timeout_ms);
    out.optional_text(member.assignor.map(Assignor::name));
    write_list(out, &member.subscription.names, |out, name| out.text(name));
    out.optional_text(member.subscription.regex.as_deref());
    out.i32(member.epoch.0);
    out.i32(member.previous_epoch.0);
    out.u8(match member.state {
        MemberState::Stable => 0,
        MemberState::Unrevoked => 1,
        MemberState::Unreleased => 2,
    });
    for held in [&member.assigned, &member.to_revoke] {
        write_list(out, held, |out, (partition, epoch)| {
            out.partition(*partition);
            out.i32(epoch.0);
        });
    }
    write_list(out, member.target.iter().copied(), Writer::partition);
    out.bool(member.classic.is_some());
    if let Some(side) = &member.classic {
        out.i32(side.session_timeout_ms);
        write_list(out, &side.protocols, write_protocol);
    }
}

fn read_member(id: MemberId, from: &mut Reader) -> Result<Member, DecodeError> {
    Ok(Member {
        id,
        instance: read_optional_name(from)?.map(InstanceId),
        rack: read_optional_name(from)?,
        client_id: read_name(from)?,
        client_host: read_name(from)?,
        session_timeout_ms: from.u64()?,
        rebalance_timeout_ms: from.u64()?,
        assignor: from.optional_text()?.and_then(|name| Assignor::of_name(&name)),
        subscription: Arc::new(Subscription { names: read_list(from, read_name)?, regex: read_optional_name(from)? }),
        epoch: Generation(from.i32()?),
        previous_epoch: Generation(from.i32()?),
        state: match from.u8()? {
            0 => MemberState::Stable,
            1 => MemberState::Unrevoked,
            2 => MemberState::Unreleased,
            tag => return Err(DecodeError::UnknownTag { tag }),
        },
        assigned: read_held(from)?,
        to_revoke: read_held(from)?,
        target: Arc::new(read_list(from, Reader::partition)?),
        classic: match from.bool()? {
            true => Some(ClassicSide { session_timeout_ms: from.i32()?, protocols: from.list(read_protocol)? }),
            false => None,
        },
    })
}

fn read_held(from: &mut Reader) -> Result<Held, DecodeError> {
    read_list(from, |from| Ok((from.partition()?, Generation(from.i32()?))))
}
