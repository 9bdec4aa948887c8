//! StreamsGroupDescribe (KIP-1071): the topology, members and tasks of streams groups.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_groups::InstanceId;
use daybook_groups::streams::{Member, Topology};
use daybook_types::GroupId;

use crate::broker::{Broker, Caller};
use crate::wire::ResponseEncoder;
use crate::wire::reader::{Read, Reader};
use crate::wire::streams::{write_endpoint, write_error, write_tasks};

/// The only topology epoch that members may use.
const TOPOLOGY_EPOCH: i32 = 0;

pub(super) struct Request {
    groups: Vec<Arc<str>>,
    include_authorized_operations: bool,
}

pub(super) fn decode(from: &mut Reader<'_>) -> Read<Request> {
    Ok(Request { groups: from.list(Reader::text)?, include_authorized_operations: from.bool()? })
}

pub(super) async fn handle(broker: &Broker, caller: &Caller, mut request: Request, out: &mut ResponseEncoder) {
    // Each group is reported once, so that repeating a name cannot inflate the response.
    let mut seen = HashSet::new();
    request.groups.retain(|id| seen.insert(id.clone()));
    out.structs(&request.groups, |out, id| {
        let found = caller.authorize(Operation::Describe, Resource::group(id)).and_then(|()| {
            let group = broker.coordinator()?.describe_streams(&GroupId::new(id))?;
            caller.authorize_group_topics(group.topology.topic_names())?;
            Ok(group)
        });
        write_error(out, &found);
        let group = found.as_ref().ok();
        out.text(id);
        out.text(group.map_or("", |group| group.state));
        out.i32(group.map_or(0, |group| group.epoch.0));
        out.i32(group.map_or(0, |group| group.target_epoch.0));
        write_optional(out, group.map(|group| &group.topology), write_topology);
        out.structs(group.map_or(&[][..], |group| &group.members[..]), write_member);
        out.i32(
            caller.authorized_operations(group.is_some() && request.include_authorized_operations, Resource::group(id)),
        );
    });
}

fn write_topology(out: &mut ResponseEncoder, topology: &Topology) {
    out.i32(TOPOLOGY_EPOCH);
    out.structs(&topology.0, |out, (id, part)| {
        out.text(id);
        for names in [&part.sources, &part.repartition_sinks] {
            out.list(names, |out, name| out.text(name));
        }
        for topics in [&part.changelogs, &part.repartition_sources] {
            out.structs(topics, |out, (name, topic)| {
                out.text(name);
                out.i32(topic.partitions);
                out.i16(topic.replication_factor);
                write_pairs(out, &topic.configs);
            });
        }
    });
    out.no_tags();
}

fn write_member(out: &mut ResponseEncoder, member: &Member) {
    out.text(member.id.as_str());
    out.i32(member.epoch.0);
    out.optional_text(member.instance.as_ref().map(InstanceId::as_str));
    out.optional_text(member.rack.as_deref());
    out.text(&member.client_id);
    out.text(&member.client_host);
    out.i32(TOPOLOGY_EPOCH);
    out.text(&member.process);
    write_optional(out, member.endpoint.as_ref(), write_endpoint);
    write_pairs(out, &member.tags);
    // The offsets and end offsets of tasks are not kept.
    out.length(0);
    out.length(0);
    for tasks in [&member.assignment(), &member.target] {
        write_tasks(out, tasks);
        out.no_tags();
    }
    // The member does not use the classic protocol.
    out.i8(0);
}

fn write_optional<T>(out: &mut ResponseEncoder, value: Option<&T>, write: fn(&mut ResponseEncoder, &T)) {
    out.i8(if value.is_some() { 1 } else { -1 });
    if let Some(value) = value {
        write(out, value);
    }
}

fn write_pairs(out: &mut ResponseEncoder, pairs: &BTreeMap<Arc<str>, Arc<str>>) {
    out.structs(pairs, |out, (key, value)| {
        out.text(key);
        out.text(value);
    });
}
