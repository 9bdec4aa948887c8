//! Handles Kafka's DeleteRecords request, which advances the start offsets of partitions. Earlier records become
//! unreadable, and their files are removed.
//!
//! Tables, views and sinks may still need those records. So the request first waits a limited time for such readers. It
//! is refused if a table or a view with the option `members` needs the records to be built again, and a majority of the
//! voters has not reported a copy of that table or view.
//!
//! A *trim* is the log's command that advances one start offset. *Apply* is the step that executes it, and an *LSN* is
//! the number of a log entry. A *sink* copies records to another system.

use daybook_auth::{Operation, Resource};
use daybook_command::{TrimPartition, TrimRefusal};
use daybook_types::{Offset, PartitionId};
use daybook_upkeep::{NotOnVoters, Removal};

use crate::broker::{Broker, Caller};
use crate::error_code::{self, ErrorCode};
use crate::topic_ref::TopicRef;
use crate::wire::messages::delete_records_request::DeleteRecordsPartition;
use crate::wire::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use crate::wire::messages::{DeleteRecordsRequest, DeleteRecordsResponse, TopicName};

/// Requests the deletion of all records.
const HIGH_WATERMARK: i64 = -1;
/// The start offset that is returned with an error.
const INVALID_LOW_WATERMARK: i64 = -1;

pub(super) async fn handle(broker: &Broker, caller: &Caller, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let mut planned = Vec::new();
    for topic in &request.topics {
        for asked in &topic.partitions {
            planned.push(plan(broker, caller, &topic.name, asked));
        }
    }
    refuse_needed_records(broker, &mut planned).await;

    let commands: Vec<TrimPartition> = planned.iter().flatten().copied().collect();
    wait_for_readers(broker, &commands).await;

    // One proposal, so that the whole request takes effect at one LSN.
    let mut outcomes = match propose(broker, commands).await {
        Ok(outcomes) => outcomes.into_iter().map(Ok).collect::<Vec<_>>(),
        Err(error) => vec![Err(error); planned.len()],
    }
    .into_iter();
    let mut results = planned.into_iter().map(|plan| {
        plan?;
        match outcomes.next() {
            Some(Ok(Ok(start))) => Ok(start),
            Some(Ok(Err(refusal))) => Err(error_code::of_trim(&refusal)),
            Some(Err(error)) => Err(error),
            None => Err(ErrorCode::UnknownServerError),
        }
    });
    let mut topics: Vec<DeleteRecordsTopicResult> = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let partitions = topic.partitions.iter().zip(results.by_ref()).map(|(asked, result)| {
            if result != Err(ErrorCode::TopicAuthorizationFailed) {
                caller.audit("delete_records", Resource::topic(&topic.name), &result);
            }
            DeleteRecordsPartitionResult::default()
                .with_partition_index(asked.partition_index)
                .with_low_watermark(result.as_ref().map_or(INVALID_LOW_WATERMARK, |start| start.0))
                .with_error_code(error_code::code(result.err()))
        });
        let partitions = partitions.collect();
        topics.push(DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(partitions));
    }

    let has_deleted = topics.iter().any(|topic| topic.partitions.iter().any(|partition| partition.error_code == 0));
    if has_deleted && let Err(error) = caller.identity.access().flush_audit().await {
        for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions).filter(|each| each.error_code == 0) {
            partition.error_code = error_code::code(Some(error_code::of_propose(&error)));
            partition.low_watermark = INVALID_LOW_WATERMARK;
        }
    }
    DeleteRecordsResponse::default().with_topics(topics)
}

fn plan(
    broker: &Broker,
    caller: &Caller,
    topic: &TopicName,
    asked: &DeleteRecordsPartition,
) -> Result<TrimPartition, ErrorCode> {
    let catalog = broker.shards.catalog();
    let topic = TopicRef::Name(topic.0.clone()).authorized(&catalog, caller, Operation::Delete)?;
    let partition: PartitionId = topic.partition(asked.partition_index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    // Checked before the offset, as in Kafka. Apply makes the final decision.
    if !topic.settings.cleanup_delete {
        return Err(ErrorCode::PolicyViolation);
    }
    match asked.offset {
        HIGH_WATERMARK => Ok(TrimPartition { partition, to: None }),
        to if to >= 0 => Ok(TrimPartition { partition, to: Some(Offset(to)) }),
        _ => Err(ErrorCode::OffsetOutOfRange),
    }
}

/// Refuses the trims that would remove the input of a table or a view with the option `members`, unless a majority of
/// the voters has reported a copy of that table or view. If such a view is only on members that serve queries, it could
/// not be built again after their loss.
async fn refuse_needed_records(broker: &Broker, planned: &mut [Result<TrimPartition, ErrorCode>]) {
    let topics = Vec::from_iter(planned.iter().flatten().map(|trim| trim.partition.topic));
    let refused = broker.removals.refused(broker.shards.of_metadata(), Removal::Trim, &topics).await;

    // The response has no field for a message.
    let catalog = broker.shards.catalog();
    for topic in refused.iter().filter_map(|id| catalog.topic_by_id(*id)) {
        tracing::warn!(topic = %topic.name, cause = %NotOnVoters, "refused to delete records");
    }
    for plan in planned {
        if plan.as_ref().is_ok_and(|trim| refused.contains(&trim.partition.topic)) {
            *plan = Err(ErrorCode::PolicyViolation);
        }
    }
}

/// A reader that is still behind after this wait loses the records, and reports that.
async fn wait_for_readers(broker: &Broker, trims: &[TrimPartition]) {
    let main = broker.shards.of_metadata();
    let end_of = |trim: &TrimPartition| {
        let end = main.partition(trim.partition)?.end_offset;
        Some((trim.partition, trim.to.map_or(end, |to| to.min(end))))
    };
    let ends = Vec::from_iter(trims.iter().filter_map(end_of));
    broker.removals.wait_for_readers(main, &ends).await;
}

async fn propose(broker: &Broker, commands: Vec<TrimPartition>) -> Result<Vec<Result<Offset, TrimRefusal>>, ErrorCode> {
    if commands.is_empty() {
        return Ok(Vec::new());
    }
    broker.shards.of_whole_request().propose_all(commands).await.map_err(|error| error_code::of_propose(&error))
}

/// The fields of the request in wire order, each with its versions (`always` means all) and its encoding. The request
/// is checked against this before it is decoded, so that a false list length cannot cause a huge allocation.
pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always(
            "topics",
            List(&Struct(&[
                always("name", Text),
                always("partitions", List(&Struct(&[always("partition_index", Fixed(4)), always("offset", Fixed(8))]))),
            ])),
        ),
        always("timeout_ms", Fixed(4)),
    ]
};
