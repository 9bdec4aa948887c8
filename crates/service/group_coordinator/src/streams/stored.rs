//! The records of a streams group, and restoring the group from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use daybook_codec::{DecodeError, Reader, Writer};
use daybook_types::GroupId;

use super::member::Held;
use super::{Endpoint, InternalTopic, Member, Role, StreamsGroup, Subtopology, Task, Timer, Topology};
use crate::assignment::Topics;
use crate::ident::{Generation, InstanceId, MemberId, MonotonicMs};
use crate::settings::Settings;
use crate::stored::{
    Changes, Records, STREAMS, Storable, read_list, read_name, read_optional_name, record, write_list,
};

impl Storable for StreamsGroup {
    fn changes(&mut self) -> &mut Changes {
        &mut self.changes
    }

    fn write_state(&self, out: &mut Writer) {
        out.u8(STREAMS);
        out.i32(self.epoch.0);
        out.i32(self.target_epoch.0);
        out.u64(self.standby_replicas);
        out.optional_text(self.shutdown_by.as_ref().map(MemberId::as_str));
        write_list(out, &self.task_counts, |out, (id, count)| {
            out.text(id);
            out.i32(*count);
        });
        write_list(out, &self.topology.0, |out, (id, part)| {
            out.text(id);
            write_subtopology(out, part);
        });
    }

    fn member_ids(&self) -> Vec<MemberId> {
        self.members.keys().cloned().collect()
    }

    fn member_record(&self, id: &MemberId) -> Option<Bytes> {
        self.members.get(id).map(|member| record(|out| write_member(out, member)))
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
                epoch: Generation(from.i32()?),
                target_epoch: Generation(from.i32()?),
                standby_replicas: from.u64()?,
                shutdown_by: read_optional_name(from)?.map(MemberId),
                task_counts: read_list(from, |from| Ok((read_name(from)?, from.i32()?)))?,
                topology: Arc::new(Topology(read_list(from, |from| Ok((read_name(from)?, read_subtopology(from)?)))?)),
                ..Self::new(id, settings)
            })
        })?;
        group.resolved = group.topology.resolve(topics);
        for member in records.read_members(read_member)? {
            group.timers.set(Timer::Session(member.id.clone()), now.plus(member.session_timeout_ms));
            if !member.to_revoke.is_empty() {
                group.timers.set(Timer::Rebalance(member.id.clone()), now.plus(member.rebalance_timeout_ms));
            }
            group.members.insert(member.id.clone(), member);
        }
        Ok(group)
    }
}

fn write_subtopology(out: &mut Writer, part: &Subtopology) {
    write_names(out, &part.sources);
    write_names(out, &part.repartition_sinks);
    for topics in [&part.repartition_sources, &part.changelogs] {
        write_list(out, topics, |out, (name, topic)| {
            out.text(name);
            out.i32(topic.partitions);
            out.i16(topic.replication_factor);
            write_pairs(out, &topic.configs);
        });
    }
    write_list(out, &part.copartitioned, write_names);
}

fn read_subtopology(from: &mut Reader) -> Result<Subtopology, DecodeError> {
    let topic = |from: &mut Reader| {
        let name = read_name(from)?;
        Ok((
            name,
            InternalTopic { partitions: from.i32()?, replication_factor: from.i16()?, configs: read_pairs(from)? },
        ))
    };
    Ok(Subtopology {
        sources: read_list(from, read_name)?,
        repartition_sinks: read_list(from, read_name)?,
        repartition_sources: read_list(from, topic)?,
        changelogs: read_list(from, topic)?,
        copartitioned: read_list(from, |from| read_list(from, read_name))?,
    })
}

fn write_member(out: &mut Writer, member: &Member) {
    out.optional_text(member.instance.as_ref().map(InstanceId::as_str));
    out.optional_text(member.rack.as_deref());
    out.text(&member.client_id);
    out.text(&member.client_host);
    out.text(&member.process);
    out.bool(member.endpoint.is_some());
    if let Some(endpoint) = &member.endpoint {
        out.text(&endpoint.host);
        out.u16(endpoint.port);
    }
    write_pairs(out, &member.tags);
    out.u64(member.session_timeout_ms);
    out.u64(member.rebalance_timeout_ms);
    out.i32(member.epoch.0);
    out.i32(member.previous_epoch.0);
    for tasks in [&member.assigned, &member.to_revoke] {
        write_list(out, tasks, |out, (task, held)| {
            write_task(out, (task, &held.role));
            out.i32(held.since.0);
        });
    }
    write_list(out, &member.target, write_task);
}

fn read_member(id: MemberId, from: &mut Reader) -> Result<Member, DecodeError> {
    let held = |from: &mut Reader| {
        let (task, role) = read_task(from)?;
        Ok((task, Held { role, since: Generation(from.i32()?) }))
    };
    Ok(Member {
        id,
        instance: read_optional_name(from)?.map(InstanceId),
        rack: read_optional_name(from)?,
        client_id: read_name(from)?,
        client_host: read_name(from)?,
        process: read_name(from)?,
        endpoint: if from.bool()? { Some(Endpoint { host: read_name(from)?, port: from.u16()? }) } else { None },
        tags: read_pairs(from)?,
        session_timeout_ms: from.u64()?,
        rebalance_timeout_ms: from.u64()?,
        epoch: Generation(from.i32()?),
        previous_epoch: Generation(from.i32()?),
        assigned: read_list(from, held)?,
        to_revoke: read_list(from, held)?,
        target: read_list(from, read_task)?,
    })
}

fn write_task(out: &mut Writer, (task, role): (&Task, &Role)) {
    out.text(&task.subtopology);
    out.i32(task.partition);
    out.bool(*role == Role::Standby);
}

fn read_task(from: &mut Reader) -> Result<(Task, Role), DecodeError> {
    let task = Task { subtopology: read_name(from)?, partition: from.i32()? };
    Ok((task, if from.bool()? { Role::Standby } else { Role::Active }))
}

fn write_names(out: &mut Writer, names: &BTreeSet<Arc<str>>) {
    write_list(out, names, |out, name| out.text(name));
}

fn write_pairs(out: &mut Writer, pairs: &BTreeMap<Arc<str>, Arc<str>>) {
    write_list(out, pairs, |out, (key, value)| {
        out.text(key);
        out.text(value);
    });
}

fn read_pairs(from: &mut Reader) -> Result<BTreeMap<Arc<str>, Arc<str>>, DecodeError> {
    read_list(from, |from| Ok((read_name(from)?, read_name(from)?)))
}
