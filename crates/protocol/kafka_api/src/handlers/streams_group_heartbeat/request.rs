//! Decodes StreamsGroupHeartbeat, version 0. Fields are read in the order in which they appear here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use daybook_groups::streams::{Endpoint, InternalTopic, Role, StreamsHeartbeat, Subtopology, Task, Tasks, Topology};
use daybook_groups::{Generation, GroupError, InstanceId, MemberId};
use daybook_types::GroupId;

use crate::wire::BodyError;
use crate::wire::reader::{Read, Reader};

const NAME_BYTES_MAX: usize = 255;

pub(crate) struct Request {
    pub group: GroupId,
    /// Without the client's id and host, and without the group's configs.
    pub heartbeat: StreamsHeartbeat,
    /// Set if the request uses a feature that is not supported.
    pub refusal: Option<GroupError>,
}

pub(crate) fn decode(from: &mut Reader<'_>) -> Read<Request> {
    let mut unsupported = None;
    let group = GroupId::new(&from.text()?);
    let mut heartbeat = StreamsHeartbeat {
        member: MemberId(from.text()?),
        epoch: Generation(from.i32()?),
        endpoints_epoch: from.i32()?,
        instance: from.optional_text()?.map(InstanceId),
        rack: from.optional_text()?,
        rebalance_timeout_ms: u64::try_from(from.i32()?).ok(),
        topology: from.optional_struct(|from| topology(from, &mut unsupported))?.map(Arc::new),
        owned: owned(from)?,
        process: from.optional_text()?,
        endpoint: from
            .optional_struct(|from| Ok(Endpoint { host: from.text()?, port: from.i16()?.cast_unsigned() }))?,
        tags: from.optional_structs(pair)?.map(BTreeMap::from_iter),
        ..StreamsHeartbeat::default()
    };
    // The offsets and end offsets of tasks, which the assignor does not use.
    for _ in 0..2 {
        from.optional_structs(|from| Ok((from.text()?, from.i32()?, from.i64()?)))?;
    }
    heartbeat.shutdown = from.bool()?;
    Ok(Request { group, heartbeat, refusal: unsupported.map(|reason| GroupError::InvalidRequest { reason }) })
}

fn topology(from: &mut Reader<'_>, unsupported: &mut Option<&'static str>) -> Read<Topology> {
    if from.i32()? != 0 {
        *unsupported = Some("Topology epochs other than 0 are not supported.");
    }
    Ok(Topology(BTreeMap::from_iter(from.structs(|from| Ok((from.text()?, subtopology(from, unsupported)?)))?)))
}

fn subtopology(from: &mut Reader<'_>, unsupported: &mut Option<&'static str>) -> Read<Subtopology> {
    let sources = from.list(short_name)?;
    let patterns = from.list(short_name)?;
    if !patterns.is_empty() {
        *unsupported = Some("Patterns for source topics are not supported. Use group.protocol=classic.");
    }
    let changelogs = BTreeMap::from_iter(from.structs(internal_topic)?);
    let repartition_sinks = BTreeSet::from_iter(from.list(Reader::text)?);
    let repartition_sources = from.structs(internal_topic)?;
    let repartition_names: Vec<_> = repartition_sources.iter().map(|(name, _)| name.clone()).collect();
    let copartitioned = from.structs(|from| {
        let mut joined = BTreeSet::new();
        for names in [&sources, &patterns, &repartition_names] {
            for index in from.list(Reader::i16)? {
                let name = usize::try_from(index).ok().and_then(|index| names.get(index)).cloned();
                joined.insert(name.ok_or_else(|| BodyError::Content(format!("topic index {index} is out of range")))?);
            }
        }
        Ok(joined)
    })?;
    Ok(Subtopology {
        sources: BTreeSet::from_iter(sources),
        repartition_sinks,
        repartition_sources: BTreeMap::from_iter(repartition_sources),
        changelogs,
        copartitioned: BTreeSet::from_iter(copartitioned),
    })
}

fn internal_topic(from: &mut Reader<'_>) -> Read<(Arc<str>, InternalTopic)> {
    let name = short_name(from)?;
    let partitions = from.i32()?;
    let replication_factor = from.i16()?;
    Ok((name, InternalTopic { partitions, replication_factor, configs: BTreeMap::from_iter(from.structs(pair)?) }))
}

/// The active, standby and warm-up tasks. `None` unless all three lists are given.
fn owned(from: &mut Reader<'_>) -> Read<Option<Tasks>> {
    let mut tasks = Tasks::new();
    let mut is_complete = true;
    for role in [Role::Active, Role::Standby, Role::Standby] {
        let list = from.optional_structs(|from| Ok((short_name(from)?, from.list(Reader::i32)?)))?;
        is_complete &= list.is_some();
        for (id, partitions) in list.unwrap_or_default() {
            tasks.extend(partitions.into_iter().map(|partition| (Task { subtopology: id.clone(), partition }, role)));
        }
    }
    Ok(is_complete.then_some(tasks))
}

/// Reads a name that is compared once for each partition or index that refers to it.
fn short_name(from: &mut Reader<'_>) -> Read<Arc<str>> {
    let name = from.text()?;
    if name.len() > NAME_BYTES_MAX {
        return Err(BodyError::Content(format!("a name has {} bytes; the maximum is {NAME_BYTES_MAX}", name.len())));
    }
    Ok(name)
}

fn pair(from: &mut Reader<'_>) -> Read<(Arc<str>, Arc<str>)> {
    Ok((from.text()?, from.text()?))
}
