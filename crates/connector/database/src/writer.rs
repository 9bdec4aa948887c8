//! Writes the output of a database source to the log, so that a crash neither loses nor repeats a change.
//!
//! The *capture*, which reads the database, produces *steps*. A step has records, events of an outbox, and the
//! *progress*, which says where the capture continues after them. [`StepWriter`] encodes the records, groups them into
//! batches for their partitions, and proposes them together with the progress, as one numbered command. Apply accepts
//! only the next number, so after one refused step it refuses all later ones.
//!
//! An upstream transaction can be too large for one entry. Suppose that it arrives as three steps, of which the first
//! two are *open*:
//!
//! 1. The records of the open steps are appended to a Kafka transaction, so readers of committed data do not see them.
//! 2. The last step commits that transaction and stores the progress, in one command.
//! 3. After a crash in between, [`StepWriter::open`] aborts the transaction, and the capture reads all three parts
//!    again.
//!
//! Events cannot wait in a transaction. They are visible at once, and their ids identify them if they are read again.
//!
//! If a record cannot be written, for example because its schema is refused, the writer omits all records of that topic
//! until the capture has stopped the table. The other tables continue. See `refused_topics`.
//!
//! An *outbox* is a table whose rows become events in streams instead of records. *Apply* is the step in which the log
//! executes a committed command. A topic is *complete* if it has all rows of its table, and the log records that for
//! readers. A *comparison* copies a table again and corrects its topic.

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use daybook_catalog::Topic;
use daybook_command::{
    AdvanceCopies, AdvanceRefusal, AdvanceSource, Advanced, AppendBatch, AppendEvents, AppendToTransaction,
    EndTransaction, InitProducer, Pending, ProducerIdAllocated, SOURCE_TRANSACTION_PREFIX, TransactionalProducer,
};
use daybook_connector_api::source::{CaptureError, SourceContext, create_table_topics, ensure_table_topic};
use daybook_connector_statements::source::{DatabaseSource, SnapshotMode};
use daybook_event_store::{Append, Expected, NewEvent, StreamAppend, StreamState};
use daybook_format::NamedShape;
use daybook_handle::ShardHandle;
use daybook_record::{BatchBuilder, Compression, PARTIAL_HEADER, partition_of_key, schema_version_header};
use daybook_table::{RecordEncoder, refuse_validating_topic};
use daybook_text::sqlstate;
use daybook_types::{Offset, PartitionId, PartitionIndex, TimestampMs, TopicId, TransactionalId};

use crate::outbox::skip_event;
use crate::outbox_duplicates::StoredEvents;
use crate::refused_topics::RefusedTopics;
use crate::{CaptureStep, CapturedTopics, OutboxEvent, Record};

/// Records are gathered into batches of about this size before compression. Kafka's consumers fetch more by default.
const BATCH_BYTES: usize = 512 * 1024;
/// Half of what one entry of the log can have, which also holds the other records of the step.
const RECORD_BYTES_MAX: usize = 512 * 1024 * 1024;

/// A step that was proposed and is not applied yet.
pub(crate) type PendingStep = Pending<Result<Advanced, AdvanceRefusal>>;

/// Writes the steps of one connection.
pub struct StepWriter {
    pub(crate) context: SourceContext,
    pub(crate) source: Arc<DatabaseSource>,
    /// The number of the last proposed step.
    step: u64,
    /// The progress of the last step that was not open.
    progress: Bytes,
    /// Which topics have all their rows: as of that step, and as last proposed to the log.
    topics: Option<CapturedTopics>,
    proposed_topics: Option<CapturedTopics>,
    pub(crate) refused: RefusedTopics,
    /// The version of `refused` when the topics were last proposed.
    proposed_refusals: (u64, usize),
    producer: TransactionalProducer,
    /// The next sequence number of the producer in each partition.
    sequences: HashMap<PartitionId, i32>,
    /// Whether the last step was open, so that an upstream transaction is partly written.
    is_open: bool,
    /// Whether the open steps have put records into a transaction of the log.
    has_parts: bool,
    /// Whether this writer has completed an upstream transaction with several steps. Until then, it checks the events
    /// of such a transaction for duplicates, because an earlier writer may have stored some of them.
    has_ended_parts: bool,
    stored_events: StoredEvents,
    /// Topics to which this writer has written records.
    written: HashSet<TopicId>,
    /// For each topic, the fields of its last change event and their encoder.
    encoders: BTreeMap<TopicId, (Arc<[NamedShape]>, RecordEncoder)>,
}

impl std::fmt::Debug for StepWriter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer").field("step", &self.step).finish_non_exhaustive()
    }
}

impl StepWriter {
    /// Resumes after the last step in the log. Aborts a transaction that was left open.
    pub async fn open(context: &SourceContext) -> Result<Self, CaptureError> {
        let source = Arc::new(DatabaseSource::of(&context.source)?);
        let transactional_id = TransactionalId::new(&format!("{SOURCE_TRANSACTION_PREFIX}{}", source.name));
        // No timeout: the transaction ends with its last step, however long the upstream transaction is.
        let init = InitProducer { transactional_id: transactional_id.clone(), timeout_ms: i32::MAX, expected: None };
        let ProducerIdAllocated { id, epoch } = context.shard().propose(init).await??;
        let kept = context.shard().source_progress(&source.name);
        Ok(Self {
            context: context.clone(),
            source,
            step: kept.step,
            refused: RefusedTopics::of(&kept.body),
            proposed_refusals: (0, 0),
            progress: kept.body,
            topics: None,
            proposed_topics: None,
            producer: TransactionalProducer { transactional_id, id, epoch },
            sequences: HashMap::new(),
            is_open: false,
            has_parts: false,
            has_ended_parts: false,
            stored_events: StoredEvents::default(),
            written: HashSet::new(),
            encoders: BTreeMap::new(),
        })
    }

    /// The stored progress of the source.
    pub fn progress(&self) -> Bytes {
        self.progress.clone()
    }

    /// Proposes a step. Returns `None` if the step is already applied and did not advance the source. Steps are applied
    /// in the order of the calls; if one is refused, all later ones are refused too.
    pub(crate) async fn write(&mut self, step: CaptureStep) -> Result<Option<PendingStep>, CaptureError> {
        let CaptureStep {
            records,
            mut events,
            may_repeat,
            is_open,
            progress,
            topics,
            refusals_handled,
            first_topics,
            ..
        } = step;
        // A new source creates the topics of its tables with keys together. `true` says that a table has a key.
        let first_topics = Vec::from_iter(first_topics.into_iter().map(|topic| (topic, true)));
        create_table_topics(self.context.shard(), &self.source, &first_topics).await?;

        if may_repeat || ((is_open || self.is_open) && !self.has_ended_parts) {
            let new = self.stored_events.only_new(&self.context.store, events).await;
            events = new.map_err(|error| CaptureError::new(format!("can't read a stream of the outbox: {error}")))?;
        } else {
            self.stored_events.note(&events);
        }
        self.has_ended_parts |= self.is_open && !is_open && !may_repeat;

        let mut appends = Vec::with_capacity(events.len());
        for event in events {
            if self.is_tombstoned(&event).await {
                let error = CaptureError::quoting(format!("its stream {} was deleted permanently", event.stream));
                skip_event(&self.source, error, "discard such events")?;
            } else {
                appends.push(self.event(event).await?);
            }
        }
        self.is_open = is_open;
        // A transaction is needed for an open step, and for the step that commits the records of earlier ones.
        let producer = (is_open || self.has_parts).then(|| self.producer.clone());
        let batches = self.accepted_batches(&records, producer.as_ref()).await?;
        if !is_open {
            self.refused.forget(refusals_handled);
            self.progress = self.refused.added_to(progress);
            self.topics = topics.or(self.topics.take());
        }
        let Some(producer) = producer else {
            let batches = batches.into_iter().map(|(partition, batch)| AppendBatch { partition, batch }).collect();
            return Ok(Some(self.advance(batches, appends, None).await?));
        };
        // All records must be known to be accepted before the transaction is committed.
        self.has_parts = is_open && (self.has_parts || !batches.is_empty());
        let commands: Vec<_> = batches
            .into_iter()
            .map(|(partition, batch)| {
                let transactional_id = producer.transactional_id.clone();
                AppendToTransaction { transactional_id, partition, joins: true, batch }
            })
            .collect();
        if !commands.is_empty() {
            for answer in self.context.shard().propose_all(commands).await? {
                answer?;
            }
        }
        if is_open {
            if !appends.is_empty() {
                // Events are visible immediately. If the transaction is captured again, their ids identify them as
                // duplicates.
                check(self.advance(Vec::new(), appends, None).await?.await?.answer)?;
            }
            return Ok(None);
        }
        let end = EndTransaction { producer, commits: true, bumps_epoch: false, seen: None };
        Ok(Some(self.advance(Vec::new(), appends, Some(end)).await?))
    }

    pub(crate) fn has_parts(&self) -> bool {
        self.has_parts
    }

    /// Waits until all proposed steps are applied.
    pub(crate) async fn wait_stored(&self) -> Result<(), CaptureError> {
        let is_stored = self.context.progress().await?.step == self.step;
        if is_stored { Ok(()) } else { Err(CaptureError::new("the log has refused a step")) }
    }

    /// Omits the records of a topic until the capture has stopped its table. Fails if the whole source must stop instead.
    pub(crate) fn refuse(&mut self, topic: &str, error: CaptureError) -> Result<(), CaptureError> {
        if !self.can_omit(topic) {
            return Err(error);
        }
        if !self.refused.contains(topic) {
            self.refused.add(topic, error);
        }
        Ok(())
    }

    async fn advance(
        &mut self,
        batches: Vec<AppendBatch>,
        events: Vec<AppendEvents>,
        end: Option<EndTransaction>,
    ) -> Result<PendingStep, CaptureError> {
        self.step += 1;
        let advance = AdvanceSource {
            source: self.source.name.clone(),
            step: self.step,
            progress: self.progress.clone(),
            end,
            batches,
            events,
        };

        let shard = self.context.shard();
        let is_proposed = |topics| self.proposed_topics.as_ref().is_some_and(|last| Arc::ptr_eq(last, topics));
        match &self.topics {
            Some(topics) if !is_proposed(topics) || self.proposed_refusals != self.refused.version() => {
                self.proposed_topics = Some(Arc::clone(topics));
                self.proposed_refusals = self.refused.version();
                let mut complete = Vec::new();
                let mut copying = Vec::new();
                // The log would refuse the whole step for a topic of another source.
                for (name, is_complete) in topics.iter().filter(|(name, _)| self.other_source(name).is_none()) {
                    let list = if *is_complete && !self.refused.contains(name) { &mut complete } else { &mut copying };
                    list.push(name.clone());
                }
                Ok(shard.submit(AdvanceCopies { complete, copying, step: advance }).await?)
            }
            _ => Ok(shard.submit(advance).await?),
        }
    }

    fn other_source(&self, topic: &str) -> Option<String> {
        self.context.shard().capturing_source(topic).filter(|source| *source != self.source.name)
    }

    /// Like [`Self::batches`], but omits all records of a table if one of them cannot be written.
    async fn accepted_batches(
        &mut self,
        records: &[Record],
        producer: Option<&TransactionalProducer>,
    ) -> Result<Vec<(PartitionId, Bytes)>, CaptureError> {
        loop {
            // The batches of a failed attempt are discarded, so the sequence numbers that they took must be given back.
            let sequences = producer.map(|_| self.sequences.clone());
            let mut current = 0;
            match self.batches(records, producer, &mut current).await {
                Err(error) if error.concerns_table && self.can_omit(&records[current].topic) => {
                    self.refused.add(&records[current].topic, error);
                    if let Some(sequences) = sequences {
                        self.sequences = sequences;
                    }
                }
                batches => return batches,
            }
        }
    }

    /// Whether the records of `topic` may be omitted, because a comparison can replace them later. See
    /// [`can_stop_alone`](crate::can_stop_alone).
    fn can_omit(&self, topic: &str) -> bool {
        let source = &self.source;
        source.snapshot == SnapshotMode::Initial
            && topic != source.description_topic()
            && source.outbox.as_ref().is_none_or(|outbox| source.topic_of(&outbox.table) != topic)
    }

    /// The topic of a table, if this source may write to it. Creates it if necessary.
    pub(crate) async fn writable_topic(&self, name: &str, has_key: bool) -> Result<Arc<Topic>, CaptureError> {
        let shard = self.context.shard();
        let topic = ensure_table_topic(shard, &self.source, name, has_key).await?;
        refuse_validating_topic(&topic).map_err(|error| CaptureError::from(error).of_table())?;

        let owner = match self.other_source(name).or_else(|| topic.settings.mirror_of.clone()) {
            Some(other) => format!("the source {other}"),
            None if shard.definitions().is_sql_only(name) => "a table with a unique index".to_owned(),
            None => return Ok(topic),
        };
        let error = CaptureError::new(format!("the topic {name} is read-only, because it belongs to {owner}"));
        Err(error.remedy("Change the source's option \"topic\".").of_table())
    }

    /// Groups records by partition, preserving their order. In a transaction the batches carry the producer's id.
    /// After an error, `current` is the index of the record that caused it.
    async fn batches(
        &mut self,
        records: &[Record],
        producer: Option<&TransactionalProducer>,
        current: &mut usize,
    ) -> Result<Vec<(PartitionId, Bytes)>, CaptureError> {
        let mut open: BTreeMap<PartitionId, (Arc<Topic>, BatchBuilder)> = BTreeMap::new();
        let mut done = Vec::new();
        // Each with whether this step has a record for it.
        let mut topics: BTreeMap<&str, (Arc<Topic>, bool)> = BTreeMap::new();
        for (index, record) in records.iter().enumerate() {
            if self.refused.contains(&record.topic) {
                continue;
            }
            *current = index;
            let (topic, is_in_step) = match topics.entry(&*record.topic) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => {
                    unknown.insert((self.writable_topic(&record.topic, record.is_keyed).await?, false))
                }
            };
            // Such a record invalidates all earlier ones of its topic, so an empty topic does not need it.
            if record.is_beginning && !*is_in_step && !self.has_records(topic) {
                continue;
            }
            *is_in_step = true;

            let value = self.encode(topic.id, record).await?;
            check_size(record, value.as_deref())?;
            // The header `daybook-partial` tells compaction that a record does not replace the earlier ones. That is so
            // if it omits unchanged values, or has no key, as with a truncation.
            let omitted = record.omitted.clone().or_else(|| record.key.is_none().then(|| Bytes::from_static(b"[]")));
            let partial = omitted.map(|omitted| (Bytes::from_static(PARTIAL_HEADER.as_bytes()), Some(omitted)));
            let version = value.as_ref().and_then(|_| schema_version_header(record.version));
            let headers = Vec::from_iter(
                partial.into_iter().chain(version).chain(record.link.clone()).chain(record.cause.clone()),
            );
            let chosen = match &record.key {
                _ if record.is_for_all => 0..topic.partitions,
                Some(key) => {
                    let PartitionIndex(index) = partition_of_key(key, topic.partitions);
                    index..index + 1
                }
                None => 0..1,
            };
            for index in chosen {
                let id = PartitionId { topic: topic.id, index: PartitionIndex(index) };
                let (_, batch) = open.entry(id).or_insert_with(|| (Arc::clone(topic), self.new_batch(id, producer)));
                let key = record.key.as_deref();
                let value = value.as_deref();
                batch.push(TimestampMs(record.time_ms), key, value, &headers);
                if producer.is_some() {
                    let next = self.sequences.entry(id).or_default();
                    *next = next.checked_add(1).unwrap_or_default();
                }
                if batch.bytes() >= BATCH_BYTES
                    && let Some((_, full)) = open.remove(&id)
                {
                    done.push((id, stored_batch(topic, full)?));
                }
            }
        }
        for (id, (topic, batch)) in open {
            done.push((id, stored_batch(&topic, batch)?));
        }
        self.written.extend(done.iter().map(|(partition, _)| partition.topic));
        Ok(done)
    }

    fn new_batch(&self, partition: PartitionId, producer: Option<&TransactionalProducer>) -> BatchBuilder {
        let batch = BatchBuilder::new(Compression::None);
        let Some(producer) = producer else { return batch };

        let sequence = self.sequences.get(&partition).copied().unwrap_or_default();
        batch.transactional(true).producer(producer.id, producer.epoch, sequence)
    }

    /// The record's value in the format of the source. New columns register a new schema.
    async fn encode<'r>(&mut self, topic: TopicId, record: &'r Record) -> Result<Option<Cow<'r, [u8]>>, CaptureError> {
        let (Some(value), Some(fields)) = (&record.value, &record.fields) else {
            return Ok(record.value.as_deref().map(Cow::from));
        };

        match self.encoders.get_mut(&topic) {
            Some((known, _)) if Arc::ptr_eq(known, fields) => {}
            Some((known, _)) if known == fields => *known = Arc::clone(fields),
            _ => {
                let shard = self.context.shard().clone().into();
                let encoder = RecordEncoder::of_shapes(&shard, &record.topic, self.source.format, fields).await;
                let encoder = encoder.map_err(|error| CaptureError {
                    concerns_table: error.sqlstate != sqlstate::SERIALIZATION_FAILURE,
                    ..error.into()
                })?;
                self.encoders.insert(topic, (Arc::clone(fields), encoder));
            }
        }

        let encoded = self.encoders[&topic].1.value(value);
        encoded.map(Some).map_err(|cause| {
            // The next attempt uses the schema that the subject has then.
            self.encoders.remove(&topic);
            let error = CaptureError::quoting(format!("topic {}: {cause}", record.topic));
            error.remedy("Register a schema that fits the rows, or change the row in the database.").of_table()
        })
    }

    /// Whether a topic has records, or will have once pending steps are applied.
    fn has_records(&self, topic: &Topic) -> bool {
        self.written.contains(&topic.id) || has_records(self.context.shard(), topic)
    }

    /// Apply would refuse such an event, but accept the progress of its step.
    async fn is_tombstoned(&self, event: &OutboxEvent) -> bool {
        let info = self.context.store.stream_info(&event.stream).await;
        info.is_ok_and(|info| info.state == StreamState::Tombstoned)
    }

    async fn event(&self, event: OutboxEvent) -> Result<AppendEvents, CaptureError> {
        let stream = event.stream;
        let event = NewEvent {
            id: event.id,
            event_type: event.event_type,
            content_type: if event.is_json { "application/json".to_owned() } else { String::new() },
            data: event.data,
            metadata: (!event.metadata.is_empty()).then_some(event.metadata),
            ..NewEvent::default()
        };
        let streams = vec![StreamAppend { stream, expected: Expected::Any, events: vec![event] }];
        Ok(self.context.store.command(Append { streams, ..Append::default() }).await?)
    }
}

pub(crate) fn has_records(shard: &ShardHandle, topic: &Topic) -> bool {
    let mut partitions =
        (0..topic.partitions).map(|index| PartitionId { topic: topic.id, index: PartitionIndex(index) });
    partitions
        .any(|id| shard.partition(id).is_some_and(|ends| shard.offset_gaps(id).first_from(Offset(0)) < ends.end_offset))
}

/// Checks that all proposed commands were accepted. An event that its stream refuses is logged and skipped.
pub(crate) fn check(answer: Result<Advanced, AdvanceRefusal>) -> Result<(), CaptureError> {
    for refusal in answer?.events.iter().filter_map(|event| event.as_ref().err()) {
        tracing::error!(%refusal, "an event of an outbox was refused by its stream");
    }
    Ok(())
}

fn check_size(record: &Record, value: Option<&[u8]>) -> Result<(), CaptureError> {
    let bytes = record.key.as_ref().map_or(0, Bytes::len) + value.map_or(0, <[u8]>::len);
    if bytes <= RECORD_BYTES_MAX {
        return Ok(());
    }
    let error = CaptureError::new(format!("a row has {bytes} bytes; a record may have at most {RECORD_BYTES_MAX}"));
    Err(error.remedy("Shorten the row in the database, or omit its large column in the option tables.").of_table())
}

fn stored_batch(topic: &Topic, batch: BatchBuilder) -> Result<Bytes, CaptureError> {
    let stored = batch.build().and_then(|batch| topic.settings.compress_own(batch));
    stored.map_err(|_| CaptureError::new("a change exceeds the maximum record size"))
}
