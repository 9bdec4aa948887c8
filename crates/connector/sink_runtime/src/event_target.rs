//! The target of a sink `INTO EVENTS`, which appends the rows of a query as events to the streams of one *category* of
//! this cluster, such as `order-…`.
//!
//! Suppose that a view emits `OrderExpired` for the stream `order-7` one hour after `OrderPlaced`. The row names that
//! input event as its *cause*. The sink calls `write` with batches of such rows, which become `pending` events. A row
//! that cannot be appended is refused, and the sink *parks* it for a retry. `commit` appends the events and stores the
//! position with one command, so a crash or an election neither loses nor repeats a row.
//!
//! That is not enough if a user changes the query to two hours. The stored result of the view, its *state*, is then
//! built again, and emits the event a second time for an order that expired 30 minutes ago. Therefore each event has a
//! tag, which is a hash of its cause, its stream and its type. When the state changes, the sink stores the end offsets
//! of its topic. From then on, it omits a row while more events before those offsets have its tag than the new state has
//! produced rows with it. So an order whose second item arrives after the change still gets its second event. The first
//! event of a tag can be appended while the others are parked. A row is therefore compared with the tags before it is
//! parked, and not when it is retried. A state that is built for an erasure has the same query, and continues after the
//! last batch, so it needs no such comparison.
//!
//! Each batch ends at an LSN, its *mark*. The same rule applies if a batch was interrupted, and the view then computes
//! other rows for it. So a commit must have all events of a cause or none, and the sink divides a batch only between
//! two values of `cause_position`. If one value has too many rows for that, the position records it, and the sink fails
//! instead of applying the rule.
//!
//! A sink with the option `if_unchanged` has no such batches; see `conditional`.
//!
//! An *erasure* removes the records of a key, and must also remove the events that they have caused. Two invariants
//! ensure that:
//!
//! - The topic records from which topics it is derived before it gets their events, so that a later erasure finds it.
//! - *Apply*, the code that executes the commands of the log, accepts no event whose cause was erased by its key. See
//!   `causes`.

mod causes;
mod conditional;
mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use daybook_catalog::Topic;
use daybook_command::{
    AppendEvents, CreateTopic, Derivation, DerivedFrom, EventBatch, ExpectedVersion, NoteDerivation, SinkChange,
    StreamCheck, TopicRefusal,
};
use daybook_connector_api::sink::{
    BatchRefusals, Delivery, Epoch, RefusedRow, SinkBatch, SinkPosition, Target, TargetError, last_group_start,
};
use daybook_connector_statements::sink::SinkDefinition;
use daybook_connector_statements::sink::events::{
    CATEGORY_OPTION, CAUSE_POSITION_COLUMN, CONDITION_OPTION, CYCLE_OPTION,
};
use daybook_handle::{Located, ShardClient};
use daybook_record::event::{StreamName, push};
use daybook_record::{BatchBuilder, Compression, partition_of_key};
use daybook_sql_catalog::Binding;
use daybook_table::refuse_validating_topic;
use daybook_types::{Lsn, Offset, PartitionId, TopicId, TopicName};
use daybook_view::{SinkFeed, SinkPlan, ViewHandle};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::causes::{CAUSE_TOPIC_OPTION, Causes, check_cause_topic};
pub(crate) use self::conditional::ConditionalTarget;
pub(crate) use self::rows::check_columns;
use self::rows::{DerivedEvent, EventRows};
use crate::cycles::CycleCheck;
use crate::fault::Fault;
use crate::progress::{DeliveryProgress, SinkLog, from_json, to_json};
use crate::runner::Environment;
use crate::topic_target::{COMMIT_ENTRY_BYTES_MAX, deleted, derived_from};

pub(crate) const OPTIONS: &[&str] = &[CATEGORY_OPTION, CAUSE_TOPIC_OPTION, CONDITION_OPTION, CYCLE_OPTION];

/// The same as those of a topic that the first append of a client creates.
const TOPIC_CONFIGS: [(&str, &str); 2] = [("daybook.streams", "true"), ("retention.ms", "-1")];
/// All other writers wait while apply checks the streams of one command and indexes its events.
const BATCH_ROWS_MAX: usize = 2048;
/// Events are gathered into record batches of about this size, which Kafka's consumers fetch by default.
const RECORD_BATCH_BYTES: usize = 512 * 1024;
const LOST_VIEW: &str = "the sink has lost its view; drop the sink and create it again";
const TOMBSTONED: &str = "its stream was permanently deleted, so the row can only be skipped";

/// The event of a row, or why it has none. `Ok(None)` stands for a row whose cause was erased.
type EventOfRow = Result<Option<DerivedEvent>, String>;

pub(crate) struct EventTarget {
    log: SinkLog,
    sink: SinkDefinition,
    view: ViewHandle,
    /// The input topics when the connection began, each with the LSN up to which the view reflects its erasures. A view
    /// of all events can begin to read further topics.
    inputs: DerivedFrom,
    /// Whether each event has only data of the stream or the key that it names as its cause.
    has_one_cause: bool,
    cycles: CycleCheck,
    /// The number of this connection of the sink.
    epoch: Epoch,
    stored: StoredPosition,
    /// The mark of the batch that an earlier connection has appended only in part.
    interrupted: Option<Lsn>,
    pending: Vec<DerivedEvent>,
    /// The erasures up to this LSN were considered for all pending events. `None` before the first write of a commit.
    read_at: Option<Lsn>,
}

#[derive(Serialize, Deserialize)]
struct StoredPosition {
    topic: TopicId,
    position: Option<SinkPosition>,
    /// The name of the view's state from which the events since `earlier_ends` come.
    state: String,
    /// The LSN at which the query of that state was bound. A new state for an erasure keeps it.
    #[serde(default)]
    bound_at: Option<Lsn>,
    /// By partition, where the events of earlier states end.
    earlier_ends: Vec<Offset>,
    /// The mark of the last batch from which rows were written.
    sent: Lsn,
    /// While rows are parked, the LSN up to which all of them reflect erasures. They can be older than the view's state.
    parked_read_at: Option<Lsn>,
    /// Within a batch, the `cause_position` of the last commit, if it had only one. Further rows can have it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    divided_position: Option<String>,
}

/// Checks that `sink`, which reads the topics `inputs`, may append to its category. Returns the topic, which it creates if
/// needed.
pub(crate) async fn prepare(
    shard: &ShardClient,
    sink: &SinkDefinition,
    inputs: &[TopicId],
) -> Result<Arc<Topic>, Fault> {
    let category = sink.written_topic().unwrap_or_default();
    let refused = |cause: &str| Fault::from(TargetError::Invalid(format!("category \"{category}\" {cause}")));
    let name = StreamName::new(&format!("{category}-1")).ok().map(|stream| stream.topic());
    let Some(name) = name.filter(|name| name.as_str() == category && !category.starts_with('_')) else {
        return Err(refused("is not valid; use ASCII letters, digits, dots and underscores, and begin with a letter"));
    };

    let catalog = shard.catalog();
    check_cause_topic(sink, inputs, &catalog)?;
    if catalog.is_reserved(category) || shard.capturing_source(category.to_owned()).is_some() {
        return Err(refused("has the name of a topic that is internal or captured; choose another category"));
    }
    if catalog.topic(category).is_none() {
        create_topic(shard, name).await?;
    }

    let topic = Arc::clone(shard.catalog().topic(category).ok_or_else(deleted)?);
    if topic.settings.mirror_of.is_some() {
        return Err(refused("is a read-only mirror; choose another category"));
    }
    if !topic.settings.streams {
        return Err(refused(
            "has the name of an ordinary topic; set its config daybook.streams=true, or choose another category",
        ));
    }
    refuse_validating_topic(&topic)?;
    Ok(topic)
}

async fn create_topic(shard: &ShardClient, name: TopicName) -> Result<(), Fault> {
    let configs = TOPIC_CONFIGS.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let applied = shard.propose(CreateTopic { id: TopicId(Uuid::new_v4()), name, partitions: 1, configs }).await?;
    shard.wait_applied(applied.lsn).await;

    match applied.answer {
        Ok(()) | Err(TopicRefusal::Exists { .. }) => Ok(()),
        Err(refusal) => Err(TargetError::invalid(refusal).into()),
    }
}

impl EventTarget {
    pub async fn connect(
        environment: &Environment,
        log: SinkLog,
        sink: &SinkDefinition,
        plan: &SinkPlan,
    ) -> Result<Self, Fault> {
        let view = match &plan.feed {
            SinkFeed::Growing(input) => input.view.clone(),
            SinkFeed::View(input) => input.view.clone(),
            _ => return Err(TargetError::invalid(LOST_VIEW).into()),
        };
        let inputs = derived_from(&log.shard, plan);

        let topic = prepare(&log.shard, sink, &plan.topics).await?;
        let cycles = CycleCheck::begin(environment, &sink.name)?;

        let definitions = environment.views.definitions();
        // A conditional sink compares each row with the tags, whichever state has computed it.
        let (bound_at, state) = if sink.appends_conditionally() {
            Default::default()
        } else {
            let binding = definitions.get(&sink.view_name()).map(|view| Binding::of(view)).ok_or(Fault::Incomplete)?;
            (Some(binding.bound_at()), binding.origin.ok_or(Fault::Incomplete)?.state)
        };
        Ok(Self {
            has_one_cause: environment.views.sink_planner().rows_have_one_cause(sink)?,
            log,
            sink: sink.clone(),
            view,
            inputs,
            cycles,
            epoch: Epoch::default(),
            stored: StoredPosition {
                topic: topic.id,
                position: None,
                state,
                bound_at,
                earlier_ends: Vec::new(),
                sent: Lsn(0),
                parked_read_at: None,
                divided_position: None,
            },
            interrupted: None,
            pending: Vec::new(),
            read_at: None,
        })
    }

    fn topic(&self) -> Result<Arc<Topic>, TargetError> {
        self.log.shard.catalog().topic_by_id(self.stored.topic).cloned().ok_or_else(deleted)
    }

    /// Records the present end offsets of the topic. From now on, a row is omitted if an event before them has its tag.
    fn begin_state(&mut self) {
        let cut = self.log.shard.cut_of(&[self.stored.topic]);
        self.stored.earlier_ends = cut.partitions().map(|(_, cut)| cut.end).collect();
    }

    /// Call it before the rows of the batch that ends at `lsn` are compared with tags. If the view has computed an
    /// interrupted batch again with other rows, a later batch has all those rows once more.
    fn begin_state_if_recomputed(&mut self, lsn: Lsn) -> Result<(), TargetError> {
        if self.interrupted.take_if(|mark| lsn > *mark).is_some() {
            self.refuse_divided_cause()?;
            self.begin_state();
        }
        Ok(())
    }

    /// Fails if the tags cannot tell which rows are appended, because a cause can have only some of its events.
    fn refuse_divided_cause(&self) -> Result<(), TargetError> {
        let Some(position) = &self.stored.divided_position else { return Ok(()) };
        Err(TargetError::Invalid(format!(
            "the sink was interrupted within the events with the cause_position {position}, and its query was computed \
             again since then, so it cannot tell which of them are missing; check the events of those causes, then drop \
             the sink and create it again, which omits each row whose cause has an event with that stream and type"
        )))
    }

    /// The topics from which the view has computed its rows.
    fn read_topics(&self) -> DerivedFrom {
        let mut read = self.view.derived_from(Derivation::Copy);
        read.add_all(&self.inputs);
        read
    }

    /// Converts the rows to events that the next commit may append.
    async fn events(&mut self, batch: &SinkBatch, topic: &Topic) -> Result<Vec<EventOfRow>, Fault> {
        let mut read = self.read_topics();

        // The topic first records from which topics it is derived. From that entry on, an erasure of a cause also
        // concerns this topic, so the log refuses these events if such an erasure follows `read_at`.
        let shard = self.log.shard.clone();
        let from = Causes::new(&self.sink, &read, &shard.erasures()).derived_from(self.has_one_cause);
        if !topic.derived_from.includes(&from) {
            let noted = shard.propose(NoteDerivation { topic: topic.id, from }).await?;
            shard.wait_applied(noted.lsn).await;
        }

        // A retry must not bring back the event of a cause that was erased while its row was parked.
        if let Some(parked_read_at) = self.stored.parked_read_at.filter(|_| batch.is_parked.contains(&true)) {
            for (name, derivation, _) in read.clone().iter() {
                read.add(name, derivation, parked_read_at);
            }
        }

        self.read_at = self.read_at.or(Some(shard.applied()));
        self.convert(batch, topic, &read)
    }

    /// Converts the rows, which were computed from the topics `read`, and changes nothing.
    fn convert(&self, batch: &SinkBatch, topic: &Topic, read: &DerivedFrom) -> Result<Vec<EventOfRow>, Fault> {
        let erasures = self.log.shard.erasures();
        let causes = Causes::new(&self.sink, read, &erasures);
        let rows = EventRows::of(batch)?;
        Ok((0..batch.rows.num_rows()).map(|row| rows.event(row, self.sink.first_name(), topic, &causes)).collect())
    }

    /// The tags of the `events` of `batch` that must be omitted: earlier states have appended more events with that tag
    /// than this one has produced rows before the batch.
    fn earlier_tags(&self, batch: &SinkBatch, events: &[EventOfRow]) -> Result<BTreeSet<String>, Fault> {
        if self.stored.earlier_ends.iter().all(|end| *end == Offset(0)) {
            return Ok(BTreeSet::new());
        }
        let tags = || events.iter().map(|event| Some(&event.as_ref().ok()?.as_ref()?.tag));
        let appended = self.appended_earlier(tags().flatten().map(|tag| (tag.clone(), 0)).collect())?;
        if appended.is_empty() {
            return Ok(appended);
        }

        let progress: DeliveryProgress = from_json(&self.log.stored().progress)?;
        let start = progress.batch.expect("the log has a batch before its rows are sent").start;
        let counts = tags().zip(self.view.count_equal_events(&batch.rows, start)?);
        self.appended_earlier(counts.filter_map(|(tag, count)| Some((appended.get(tag?)?.clone(), count))).collect())
    }

    /// The tags with which earlier states have appended more events than the given number.
    fn appended_earlier(&self, counts: BTreeMap<String, usize>) -> Result<BTreeSet<String>, Fault> {
        let ends = &self.stored.earlier_ends;
        let is_earlier = |found: Located| ends.get(found.partition.0 as usize).is_some_and(|end| found.offset < *end);
        let found = self.log.shard.nth_with_tags(self.stored.topic, counts.clone().into_iter().collect())?;
        let tags = counts.into_keys().zip(found).filter(|(_, found)| found.is_some_and(is_earlier));
        Ok(tags.map(|(tag, _)| tag).collect())
    }

    /// Whether `stream` was permanently deleted. `known` caches the answers. If a stream is deleted after this call,
    /// apply refuses the commit, and the next connection asks again.
    fn is_tombstoned(&self, stream: &StreamName, known: &mut BTreeMap<StreamName, bool>) -> Result<bool, Fault> {
        if let Some(is_tombstoned) = known.get(stream) {
            return Ok(*is_tombstoned);
        }

        let found = self.log.shard.stream(self.stored.topic, stream.to_string())?;
        let is_tombstoned = found.is_some_and(|found| found.is_tombstoned);
        known.insert(stream.clone(), is_tombstoned);
        Ok(is_tombstoned)
    }

    /// Turns `events` into the command that appends them if their streams are in the `expected` states. A new record batch begins whenever the partition
    /// changes, so that positions have the order of the rows too.
    fn append_command<'e>(
        &self,
        events: impl Iterator<Item = (&'e DerivedEvent, ExpectedVersion)>,
    ) -> Result<AppendEvents, Fault> {
        let topic = self.topic()?;
        refuse_validating_topic(&topic)?;
        let now = self.log.shard.record_time();

        let mut streams = Vec::new();
        let mut listed = BTreeSet::new();
        let mut builders = Vec::<(PartitionId, BatchBuilder)>::new();
        for (DerivedEvent { stream, event, .. }, expected) in events {
            if listed.insert(stream.clone()) {
                let name = Bytes::from(stream.to_string());
                streams.push(StreamCheck { topic: topic.id, name, expected });
            }

            let partition =
                PartitionId { topic: topic.id, index: partition_of_key(stream.partition_key(), topic.partitions) };
            if !builders.last().is_some_and(|(last, batch)| *last == partition && batch.bytes() < RECORD_BATCH_BYTES) {
                builders.push((partition, BatchBuilder::new(Compression::None)));
            }
            let (_, batch) = builders.last_mut().expect("one was pushed if there was none");
            push(batch, now, Some(stream.as_str()), event);
        }

        if builders.iter().map(|(_, batch)| batch.bytes()).sum::<usize>() > COMMIT_ENTRY_BYTES_MAX {
            let problem = "the parked rows are too large for one commit; retry them one at a time, or skip some";
            return Err(TargetError::invalid(problem).into());
        }

        let mut batches = Vec::new();
        for (partition, batch) in builders {
            batches.push(EventBatch { partition, batch: batch.build()? });
        }
        Ok(AppendEvents { streams, condition: None, batches })
    }
}

#[async_trait]
impl Target for EventTarget {
    /// Needs no fencing of its own. The log already refuses the writers of lower epochs, and this member has applied
    /// all their events.
    async fn claim(&mut self, epoch: Epoch) -> Result<Option<SinkPosition>, TargetError> {
        self.epoch = epoch;
        self.begin_state();

        let found: Option<StoredPosition> = from_json(&self.log.stored().position)?;
        let Some(found) = found.filter(|found| found.topic == self.stored.topic) else { return Ok(None) };
        self.stored.divided_position = found.divided_position;
        let is_interrupted = found.position.as_ref().is_some_and(|position| position.lsn < found.sent);
        if found.state == self.stored.state || found.bound_at == self.stored.bound_at && !is_interrupted {
            self.stored.earlier_ends = found.earlier_ends;
        } else {
            self.refuse_divided_cause()?;
        }

        self.interrupted = is_interrupted.then_some(found.sent);
        self.stored.sent = found.sent;
        self.stored.parked_read_at = found.parked_read_at;
        Ok(found.position)
    }

    async fn write(&mut self, batch: &SinkBatch) -> Result<Vec<RefusedRow>, TargetError> {
        self.cycles.repeat().map_err(Fault::from)?;
        self.begin_state_if_recomputed(batch.lsn)?;
        let is_retry = batch.is_parked.contains(&true);
        // A retry of parked rows does not move the position within the batch.
        if !is_retry {
            let has_one_position =
                batch.rows.num_rows() > 0 && last_group_start(&batch.rows, CAUSE_POSITION_COLUMN) == 0;
            self.stored.divided_position =
                if has_one_position { EventRows::of(batch)?.cause_position(0) } else { None };
        }
        self.stored.sent = self.stored.sent.max(batch.lsn);

        let topic = self.topic()?;
        let events = self.events(batch, &topic).await?;
        let earlier = if is_retry { BTreeSet::new() } else { self.earlier_tags(batch, &events)? };

        let mut refusals = BatchRefusals::new(&batch.order_keys);
        let mut tombstoned = BTreeMap::new();
        for (row, event) in events.into_iter().enumerate() {
            match event {
                Err(reason) => refusals.refuse(row, reason),
                Ok(Some(event)) if !earlier.contains(&event.tag) => {
                    if self.is_tombstoned(&event.stream, &mut tombstoned)? {
                        refusals.refuse(row, TOMBSTONED.to_owned());
                    } else if refusals.admits(row) {
                        self.pending.push(event);
                    }
                }
                Ok(_) => {}
            }
        }
        Ok(refusals.into_rows())
    }

    fn repeated_rows(&mut self, batch: &SinkBatch) -> Result<Vec<usize>, TargetError> {
        self.begin_state_if_recomputed(batch.lsn)?;
        let topic = self.topic()?;
        let events = self.convert(batch, &topic, &self.read_topics())?;
        let earlier = self.earlier_tags(batch, &events)?;

        let is_repeated = |row: &usize| matches!(&events[*row], Ok(Some(event)) if earlier.contains(&event.tag));
        Ok((0..events.len()).filter(is_repeated).collect())
    }

    async fn commit(&mut self, position: &SinkPosition) -> Result<(), TargetError> {
        self.interrupted = self.interrupted.filter(|mark| position.lsn < *mark);
        if position.lsn >= self.stored.sent {
            self.stored.divided_position = None;
        }
        self.stored.position = Some(position.clone());
        let oldest_input = self.inputs.iter().map(|(.., read_at)| read_at).min();
        self.stored.parked_read_at =
            self.stored.parked_read_at.or(oldest_input).filter(|_| !position.parked.is_empty());

        let epoch = self.epoch.0;
        let position = to_json(&self.stored);
        let read_at = self.read_at.take().unwrap_or_default();
        let change = if self.pending.is_empty() {
            SinkChange::Append { epoch, position, batches: Vec::new() }
        } else {
            let pending = std::mem::take(&mut self.pending);
            let events = self.append_command(pending.iter().map(|event| (event, ExpectedVersion::Any)))?;
            SinkChange::AppendEvents { epoch, position, read_at, events }
        };
        self.log.update(change).await?;
        Ok(())
    }

    fn delivery(&self) -> Delivery {
        Delivery {
            batch_rows_max: BATCH_ROWS_MAX,
            // If the query fails later, the corrected one continues at the last mark. Retention waits only from the failure
            // on, so it could already have passed the mark of a sink that has had no rows for a long time.
            needs_recent_position: true,
            // If an interrupted batch is computed again, all rows of a cause that has an event are omitted.
            group_column: Some(CAUSE_POSITION_COLUMN),
            ..Delivery::default()
        }
    }

    async fn check_idle(&mut self) -> Result<(), TargetError> {
        self.topic().map(drop)
    }
}
