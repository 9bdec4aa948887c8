//! Produce: batches are checked here and handed to the log; the answer comes at the requested stage.
//!
//! All partitions of a request are in one entry, unless they have very many events to index. As in Kafka, a partition
//! that fails validation does not affect the others.

mod check;
mod checker;
mod schema_ids;
pub(super) mod stage;
mod streams;

use std::borrow::Cow;

use daybook_auth::{Operation, Resource};
use daybook_command::{
    Acknowledged, AppendBatch, AppendRefusal, AppendToTransaction, Appended, Command, Outcome, Pending, ProposeError,
    Stage, TransactionRefusal,
};
use daybook_shards::ShardHandle;
use daybook_types::{TimestampMs, TransactionalId};
use uuid::Uuid;

use crate::answer::Answer;
use crate::broker::{Broker, Caller};
use crate::cluster::{Cluster, check_leads, leading};
use crate::error_code::{self, ErrorCode};
use crate::frame::Head;
use crate::handlers::RequestError;
use crate::handlers::entry_parts::EntryParts;
use crate::handlers::produce::check::{CheckedBatch, Refusal};
pub(crate) use crate::handlers::produce::checker::BatchChecker;
use crate::session::End;
use crate::topic_ref::TopicRef;
use crate::wire::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use crate::wire::messages::{ProduceRequest, ProduceResponse, TopicName};
use crate::wire::{self, text};

/// From this version on topics are named by id (KIP-516).
const BY_ID_FROM: i16 = 13;
/// From this version on errors include a message and the invalid records (KIP-467).
const RECORD_ERRORS_FROM: i16 = 8;
/// From this version on a batch adds its partition to the transaction (KIP-890).
const JOINS_FROM: i16 = 12;
/// From this version on TRANSACTION_ABORTABLE is supported; earlier versions use INVALID_TXN_STATE.
const ABORTABLE_FROM: i16 = 11;

/// Follows the message that names a record with a wrong expected version.
const WHOLE_BATCH_HINT: &str = "; its whole batch was refused. To send one record per batch, set batch.num.messages=1 \
    (librdkafka) or batch.size=0 (Java)";
/// From this version on an error can name the leader (KIP-951).
const LEADER_FROM: i16 = 10;

/// A request that was handed to the log, and the form of its answer.
pub(crate) struct Waiting {
    acks: i16,
    topics: Vec<TopicSlots>,
    parts: EntryParts,
    /// The outcomes of the parts before `proposal`.
    earlier: Vec<Outcome>,
    proposal: Proposal,
    /// Members that must have the entry, if that is more than a majority.
    replicas: Option<usize>,
    stage: Stage,
}

enum Proposal {
    /// The request has nothing to propose.
    None,
    Pending(Pending),
    Refused(ProposeError),
}

struct TopicSlots {
    name: TopicName,
    id: Uuid,
    partitions: Vec<Slot>,
}

struct Slot {
    index: i32,
    /// The commands are in the order of the partitions that were not refused.
    refusal: Option<Refusal>,
}

/// A request whose every partition has its outcome.
pub(crate) struct Produced {
    acks: i16,
    topics: Vec<TopicSlots>,
    earlier: Vec<Outcome>,
    applied: Result<Acknowledged<Vec<Outcome>>, ProposeError>,
}

/// Checks a request. The caller must pass the commands, if any, to [`Waiting::propose`].
pub(crate) async fn begin(
    checker: &mut BatchChecker,
    broker: &Broker,
    caller: &Caller,
    request: ProduceRequest,
) -> (Vec<Command>, Waiting) {
    let catalog = broker.shards.catalog();
    let shard = broker.shards.of_whole_request();

    // Some clients send an empty id with records that are not transactional.
    let transactional_id = request.transactional_id.filter(|id| !id.is_empty()).map(|id| TransactionalId::new(&id.0));
    let denied = transactional_id
        .as_ref()
        .and_then(|id| caller.check(Operation::Write, Resource::transactional_id(id.as_str())).err());
    let request_refusal = match request.acks {
        -1..=1 => denied.or(check_leads(shard).err()),
        _ => Some(ErrorCode::InvalidRequiredAcks),
    };

    let mut replicas = None;
    // Only acks=1 allows an early answer. A mirror copies the headers of records, and must keep its own guarantee.
    let mut stage = if request.acks == 1 { Stage::Accepted } else { Stage::Applied };
    let now = TimestampMs(shard.clock().record_time_ms());

    let joins = caller.version >= JOINS_FROM;
    let (mut commands, mut parts) = (Vec::new(), EntryParts::default());
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for asked in request.topic_data {
        let named = if caller.version >= BY_ID_FROM {
            TopicRef::Id(asked.topic_id)
        } else {
            TopicRef::Name(asked.name.0.clone())
        };
        let topic = named.authorized(&catalog, caller, Operation::Write).and_then(|topic| {
            if request.acks == -1 {
                replicas = replicas.max(replicas_above_majority(broker, topic.settings.min_insync_replicas)?);
            }
            Ok(topic)
        });

        let mut partitions = Vec::with_capacity(asked.partition_data.len());
        for data in asked.partition_data {
            let checked = match (request_refusal, &topic) {
                (Some(error), _) => Err(error.into()),
                (None, Err(error)) => Err((*error).into()),
                (None, Ok(topic)) => match topic.partition(data.index) {
                    Some(partition) => checker
                        .check(shard, &catalog, topic, data.records, caller, now)
                        .await
                        .map(|batch| (partition, batch)),
                    None => Err(ErrorCode::UnknownTopicOrPartition.into()),
                },
            };

            let index_work = checked.as_ref().map_or(0, |(_, batch)| batch.index_work);
            let refusal = match checked.inspect(|(_, batch)| stage = stage.and(batch.stage)) {
                Ok((partition, CheckedBatch { batch, is_transactional: false, .. })) => {
                    commands.push(Command::AppendBatch(AppendBatch { partition, batch }));
                    None
                }
                Ok((partition, CheckedBatch { batch, .. })) => match transactional_id.clone() {
                    Some(transactional_id) => {
                        let append = AppendToTransaction { transactional_id, partition, joins, batch };
                        commands.push(Command::AppendToTransaction(append));
                        None
                    }
                    None => {
                        let refusal = TransactionRefusal::NoTransactionalId;
                        Some(Refusal::new(error_code::of_transaction(&refusal), refusal.to_string()))
                    }
                },
                Err(refusal) => Some(refusal),
            };

            if refusal.is_none() {
                parts.add(index_work);
            }
            partitions.push(Slot { index: data.index, refusal });
        }
        topics.push(TopicSlots { name: asked.name, id: asked.topic_id, partitions });
    }

    (
        commands,
        Waiting { acks: request.acks, topics, parts, earlier: Vec::new(), proposal: Proposal::None, replicas, stage },
    )
}

/// `min.insync.replicas`, if it asks for more than a commit does. As in Kafka, it is limited to the number of replicas.
fn replicas_above_majority(broker: &Broker, configured: usize) -> Result<Option<usize>, ErrorCode> {
    // Of several voters, a majority is at least two.
    if configured <= 2 {
        return Ok(None);
    }
    let Cluster { replicas, in_sync, .. } = Cluster::of(broker);
    let wanted = configured.min(replicas.len());
    if in_sync.len() < wanted {
        return Err(ErrorCode::NotEnoughReplicas);
    }
    Ok((wanted > replicas.len() / 2 + 1).then_some(wanted))
}

impl Waiting {
    /// Whether the request must be applied before the next one is read. Otherwise many such requests could share an entry.
    pub fn fills_entry(&self) -> bool {
        self.parts.is_last_full()
    }

    /// The handle through which to propose the commands.
    pub fn shard<'a>(&self, broker: &'a Broker) -> Cow<'a, ShardHandle> {
        let mut shard = leading(broker.shards.of_whole_request());
        if self.stage != Stage::Applied {
            shard = Cow::Owned(shard.acknowledging(self.stage));
        }
        match self.replicas {
            Some(replicas) => Cow::Owned(shard.with_replicas(replicas)),
            None => shard,
        }
    }

    /// Waits until all parts but the last are applied, and the last is queued.
    pub async fn propose(&mut self, shard: &ShardHandle, mut commands: Vec<Command>) {
        for length in std::mem::take(&mut self.parts.earlier) {
            let part: Vec<_> = commands.drain(..length).collect();
            match shard.propose_all(part).await {
                // The handle may add a command of its own.
                Ok(outcomes) => self.earlier.extend(outcomes.into_iter().take(length)),
                Err(error) => {
                    self.proposal = Proposal::Refused(error);
                    return;
                }
            }
        }

        self.proposal = match shard.submit_all(commands).await {
            Ok(pending) => Proposal::Pending(pending),
            Err(error) => Proposal::Refused(error),
        };
    }

    /// Waits for the result of the request. Cancel-safe; must not be called again after it has returned.
    pub async fn outcome(&mut self) -> Produced {
        let applied = match &mut self.proposal {
            Proposal::None => Ok(Acknowledged::Early(Stage::Accepted)),
            Proposal::Pending(pending) => pending.reached(self.stage).await,
            Proposal::Refused(error) => Err(error.clone()),
        };

        Produced {
            acks: self.acks,
            topics: std::mem::take(&mut self.topics),
            earlier: std::mem::take(&mut self.earlier),
            applied,
        }
    }
}

/// The response; `None` for a successful request with acks=0.
pub(crate) fn answer(
    broker: &Broker,
    head: &Head,
    produced: Produced,
    throttle_ms: u32,
) -> Result<Option<Answer>, End> {
    let Produced { acks, topics, earlier, applied } = produced;
    let mut earlier = earlier.into_iter();
    let version = head.version;
    let mut outcomes = applied.map(|acknowledged| match acknowledged {
        Acknowledged::Early(_) => None,
        Acknowledged::Applied(applied) => Some(applied.answer.into_iter()),
    });

    let mut first_error = None;
    let mut responses = Vec::with_capacity(topics.len());
    for topic in topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for slot in topic.partitions {
            let result = match (slot.refusal, &mut outcomes) {
                (Some(refusal), _) => Err(refusal),
                (None, _) if !earlier.as_slice().is_empty() => appended(version, earlier.next()).map(Some),
                (None, Ok(None)) => Ok(None),
                (None, Ok(Some(outcomes))) => appended(version, outcomes.next()).map(Some),
                (None, Err(error)) => Err(Refusal::new(error_code::of_propose(error), error.to_string())),
            };
            if let Err(refusal) = &result {
                first_error.get_or_insert(refusal.error);
            }
            partitions.push(partition_response(version, slot.index, result));
        }

        let response = TopicProduceResponse::default().with_name(topic.name).with_topic_id(topic.id);
        responses.push(response.with_partition_responses(partitions));
    }

    match (acks, first_error) {
        (0, Some(error)) => Err(End::Unacknowledged(error)),
        (0, None) => Ok(None),
        _ => {
            let mut response =
                ProduceResponse::default().with_responses(responses).with_throttle_time_ms(throttle_ms as i32);
            if version >= LEADER_FROM && first_error.is_some_and(error_code::asks_for_leader) {
                name_leader(&mut response, Cluster::of(broker));
            }
            let bytes = wire::encode(head.correlation_id, version, &response).map_err(RequestError::from)?;
            Ok(Some(bytes.into()))
        }
    }
}

fn name_leader(response: &mut ProduceResponse, cluster: Cluster) {
    if !cluster.has_leader() {
        return;
    }

    let Cluster { leader, leader_epoch, .. } = cluster;
    for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses) {
        if partition.error_code == ErrorCode::NotLeaderOrFollower.code() {
            partition.current_leader =
                LeaderIdAndEpoch::default().with_leader_id(leader.node).with_leader_epoch(leader_epoch);
        }
    }

    let endpoint = NodeEndpoint::default().with_node_id(leader.node).with_host(leader.host).with_port(leader.port);
    response.node_endpoints = vec![endpoint.with_rack(leader.rack)];
}

fn appended(version: i16, outcome: Option<Outcome>) -> Result<Appended, Refusal> {
    match outcome {
        Some(Outcome::AppendBatch(result) | Outcome::AppendToTransaction(result)) => result.map_err(|refusal| {
            let (records, hint) = match &refusal {
                AppendRefusal::WrongVersion { record, .. } => (vec![*record], WHOLE_BATCH_HINT),
                _ => (Vec::new(), ""),
            };
            let error = match error_code::of_append(&refusal) {
                ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => ErrorCode::InvalidTxnState,
                error => error,
            };
            Refusal { error, message: Some(format!("{refusal}{hint}")), records }
        }),
        // The shard returns one outcome of the matching kind per command; otherwise the outcome is unknown.
        _ => Err(ErrorCode::UnknownServerError.into()),
    }
}

/// `Ok(None)` is an answer before the commit, which has no offsets.
fn partition_response(version: i16, index: i32, result: Result<Option<Appended>, Refusal>) -> PartitionProduceResponse {
    let response = PartitionProduceResponse::default()
        .with_index(index)
        .with_base_offset(-1)
        .with_log_append_time_ms(-1)
        .with_log_start_offset(-1);

    match result {
        Ok(None) => response,
        Ok(Some(appended)) => response
            .with_base_offset(appended.base_offset.0)
            .with_log_append_time_ms(appended.log_append_time.0)
            .with_log_start_offset(appended.start_offset.0),
        Err(Refusal { error, message, records }) => {
            let response = response.with_error_code(error_code::code(Some(error)));
            if version < RECORD_ERRORS_FROM {
                return response;
            }

            let message = message.map(text);
            let record_errors = records.into_iter().map(|index| {
                BatchIndexAndErrorMessage::default()
                    .with_batch_index(index)
                    .with_batch_index_error_message(message.clone())
            });
            response.with_record_errors(record_errors.collect()).with_error_message(message)
        }
    }
}

pub(super) const LAYOUT: crate::layout::Layout = {
    use crate::layout::*;
    &[
        always("transactional_id", Text),
        always("acks", Fixed(2)),
        always("timeout_ms", Fixed(4)),
        always(
            "topic_data",
            List(&Struct(&[
                between(3, 12, "name", Text),
                since(13, "topic_id", Fixed(16)),
                always("partition_data", List(&Struct(&[always("index", Fixed(4)), always("records", Blob)]))),
            ])),
        ),
    ]
};
