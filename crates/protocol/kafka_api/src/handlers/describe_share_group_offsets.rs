//! DescribeShareGroupOffsets: the progress of share groups. Encoded by hand, because the library lacks version 1, which
//! adds the lag.

use bytes::{BufMut, BytesMut};
use daybook_auth::{Operation, Resource};
use daybook_queues::share_group::{ShareError, StoredShareOffset};
use daybook_types::PartitionId;
use uuid::Uuid;

use super::member_ref::group_id;
use crate::answer::Answer;
use crate::broker::{Broker, Caller};
use crate::brokers_and_leaders::leader_epoch;
use crate::error_code::{self, ErrorCode};
use crate::refusal::{Refusal, code_and_text};
use crate::request_error::RequestError;
use crate::topic_ref::TopicRef;
use crate::wire::messages::DescribeShareGroupOffsetsRequest;
use crate::wire::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use crate::wire::{ResponseEncoder, uuid};

pub(super) use crate::wire::share_v2::decode_describe_offsets as decode;

const LAG_FROM: i16 = 1;
/// The offset for a partition in which the group has no stored state.
const NOT_STARTED: i64 = -1;

struct Topic {
    name: String,
    id: Uuid,
    partitions: Vec<Partition>,
}

struct Partition {
    index: i32,
    start: i64,
    lag: i64,
    error: Option<ErrorCode>,
}

pub(super) async fn answer(
    broker: &Broker,
    caller: &Caller,
    correlation_id: i32,
    request: DescribeShareGroupOffsetsRequest,
) -> Result<Answer, RequestError> {
    let mut out = ResponseEncoder::new(true);
    out.i32(correlation_id);
    out.no_tags();
    out.i32(0); // throttle time
    out.length(request.groups.len());
    for asked in &request.groups {
        out.text(&asked.group_id.0);
        let found = topics(broker, caller, asked);
        let (code, message) = code_and_text(&found);
        let topics = found.unwrap_or_default();
        out.length(topics.len());
        topics.iter().for_each(|topic| write(&mut out, caller.version, broker, topic));
        out.i16(code);
        out.optional_text(message.as_deref());
        out.no_tags();
    }
    out.no_tags();
    let body = out.split();
    let mut whole = BytesMut::with_capacity(4 + body.len());
    whole.put_i32(i32::try_from(body.len()).unwrap_or(i32::MAX));
    whole.extend_from_slice(&body);
    Ok(whole.freeze().into())
}

fn topics(
    broker: &Broker,
    caller: &Caller,
    asked: &DescribeShareGroupOffsetsRequestGroup,
) -> Result<Vec<Topic>, Refusal> {
    caller.authorize(Operation::Describe, Resource::group(&asked.group_id))?;
    let kept = broker.share().and_then(|share| share.offsets(&group_id(&asked.group_id)));
    let kept = kept.map_err(|error: ShareError| Refusal::new(error_code::of_share(&error), error.to_string()))?;
    let catalog = broker.shards.catalog();
    let Some(names) = &asked.topics else {
        let of_topic = |of_topic: &[StoredShareOffset]| {
            let topic = catalog
                .topic_by_id(of_topic.first()?.partition.topic)
                .filter(|topic| caller.may_describe(Resource::topic(topic.name.as_str())))?;
            let partitions = of_topic.iter().map(|kept| reported(kept.partition, Some(kept))).collect();
            Some(Topic { name: topic.name.to_string(), id: uuid(topic.id), partitions })
        };
        return Ok(kept
            .chunk_by(|one, next| one.partition.topic == next.partition.topic)
            .filter_map(of_topic)
            .collect());
    };
    let one =
        |name: &crate::wire::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic| {
            let topic = TopicRef::Name(name.topic_name.0.clone()).authorized(&catalog, caller, Operation::Describe);
            let partition = |index: &i32| match topic.ok().and_then(|topic| topic.partition(*index)) {
                Some(id) => reported(id, kept.iter().find(|kept| kept.partition == id)),
                None => Partition {
                    index: *index,
                    start: NOT_STARTED,
                    lag: -1,
                    error: topic.err().or(Some(ErrorCode::UnknownTopicOrPartition)),
                },
            };
            let partitions = name.partitions.iter().map(partition).collect();
            Topic {
                name: name.topic_name.to_string(),
                id: topic.map(|topic| uuid(topic.id)).unwrap_or_default(),
                partitions,
            }
        };
    Ok(names.iter().map(one).collect())
}

fn reported(id: PartitionId, kept: Option<&StoredShareOffset>) -> Partition {
    let start = kept.map_or(NOT_STARTED, |kept| kept.start.0);
    Partition { index: id.index.0, start, lag: kept.and_then(|kept| kept.lag).unwrap_or(-1), error: None }
}

fn write(out: &mut ResponseEncoder, version: i16, broker: &Broker, topic: &Topic) {
    out.text(&topic.name);
    out.uuid(topic.id);
    out.length(topic.partitions.len());
    for partition in &topic.partitions {
        out.i32(partition.index);
        out.i64(partition.start);
        out.i32(
            leader_epoch(broker.shards.of_metadata(), super::share_request::partition(topic.id, partition.index)).0,
        );
        if version >= LAG_FROM {
            out.i64(partition.lag);
        }
        out.i16(error_code::code(partition.error));
        out.null_list(); // error message
        out.no_tags();
    }
    out.no_tags();
}

pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[always(
        "groups",
        List(&Struct(&[
            always("group_id", Text),
            always("topics", List(&Struct(&[always("topic_name", Text), always("partitions", List(&Fixed(4)))]))),
        ])),
    )]
};
