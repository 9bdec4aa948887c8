//! The reads that SQL can make of a shard, such as cuts, record batches and events.
//!
//! SQL runs in another process, so each read of a [`ShardClient`] must be a message. One row of the table below
//! declares a request, its answer, and how the shard computes it. The macro generates the client's method from it.
//!
//! The shard's side runs in the process that takes writes, so it must not interpret the values of records.
//!
//! A *cut* has the end and the open transactions of each partition at one LSN. A *watermark* is the event time up to
//! which a table assumes that all records have arrived. A *limited* event stream has metadata or a tombstone, which can
//! hide some of its events. A *captured* table is one that a source copies from a database. A *parked* row is one that
//! a sink could not deliver.
//!
//! The *shard* is the replicated log with its state, which `shard.derived` holds. `inspect_steps` reads how the recent
//! entries have moved the ends of partitions and the clock. The *stream index* (`shard.streams()`) says where each
//! event is stored, by its stream and version or by its position among all events.
//!
//! A row of the table has the form `Variant fn method(arguments) -> Answer = expression in the shard;`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use daybook_command::{
    AdvisoryLock, CompactionBounds, DefinitionId, Leadership, MemberId, SubjectRefusal, WatermarkId,
};
use daybook_record::EXPANDED_BYTES_MAX;
use daybook_state::apply::StoredLockHolder;
use daybook_state::definition::{SequencesOfDefinition, StoredLease, StoredParkedRow, StoredSink};
use daybook_state::partition::OffsetGaps;
use daybook_state::subject::SubjectState;
use daybook_types::{
    LeaderEpoch, Lsn, NodeId, Offset, PartitionId, PartitionIndex, Position, ProducerId, RegisteredSchema,
    RulesVersion, Schema, SchemaHistory, SchemaId, SchemaKey, SchemaSource, ShardId, StreamVersion, Timelines,
    TimestampMs, TopicId,
};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::ShardClient;
use crate::{
    Abilities, Ability, BLOCKING_BYTES_MAX, BatchRange, Cut, ErasureLocation, EventLocation, HidingCut, Located,
    LocationReport, MemberReport, NearestCut, Order, PartitionEnds, PastPosition, PickedRecord, ReadError,
    RecordPicker, ShardHandle, StoredForm, Stream, TopicHistory, VisibleEvents, Work, WorkKind,
};

/// An answer exceeds this by at most one batch or record.
const READ_BYTES: usize = 512 * 1024;
/// Entries of the stream index that one query examines.
const INDEX_ENTRIES: usize = 4096;
/// The most memory for the names of the limited streams of a topic.
const LIMITED_STREAMS_BYTES_MAX: usize = 4 * 1024 * 1024;

daybook_net::ipc::requests! {
    /// A request for a read. The methods block, and those without a description are described at [`ShardHandle`].
    pub enum Query, enum Answer;
    impl ShardClient;
    shard: &ShardHandle;

    Cut pub fn cut() -> Cut = shard.cut();
    CutOf pub(super) fn cut_of_topics(topics: Vec<TopicId>) -> Cut = shard.cut_of(&topics);
    CutAt pub fn cut_at(lsn: Lsn) -> Option<Cut> = shard.cut_at(lsn);
    NearestCut pub fn nearest_cut(position: PastPosition) -> NearestCut = shard.nearest_cut(position);
    LastRemoval pub fn last_removal(topic: TopicId, counts_compaction: bool) -> Lsn =
        shard.last_removal(topic, counts_compaction);
    TopicHistory pub fn topic_history(topic: TopicId) -> TopicHistory = shard.topic_history(topic);
    LastEventTopicRemoval pub fn last_event_topic_removal() -> Lsn = shard.last_event_topic_removal();
    CutsAfter pub fn cuts_after(lsn: Lsn, topics: Vec<TopicId>, max: usize) -> Option<Vec<Cut>> =
        shard.cuts_after(lsn, &topics, max);

    /// The time that an entry would get now, even if the system clock is wrong.
    Now pub fn now() -> TimestampMs = TimestampMs(shard.clock().now_ms());
    /// The timestamp for a new record. While the system clock is ahead and in doubt, it is later than [`Self::now`].
    RecordTime pub fn record_time() -> TimestampMs = TimestampMs(shard.clock().record_time_ms());
    /// The first recent LSN at which the clock is at least `time`, with the clock there.
    ClockReaches pub fn clock_reaches(time: TimestampMs) -> Option<(Lsn, TimestampMs)> =
        shard.derived.inspect_steps(|steps| steps.clock_reaches(time));
    /// A watermark as of `lsn` in microseconds, and whether it is exact. Otherwise it is an earlier one.
    WatermarkAt pub fn watermark_at(id: WatermarkId, lsn: Lsn) -> (Option<i64>, bool) =
        shard.derived.inspect_watermarks(|all| all.at(id, lsn));
    /// For each of the visible `batches`, the time before which its records are late.
    LateBefore pub fn late_before_us(id: WatermarkId, partition: PartitionIndex, batches: Vec<(Offset, Option<ProducerId>)>)
        -> Vec<Option<i64>> = shard.derived.inspect_watermarks(|all| {
            batches.iter().map(|(base, transaction)| all.late_before_us(id, partition, *base, *transaction)).collect()
        });

    Partition pub fn partition(id: PartitionId) -> Option<PartitionEnds> = shard.partition(id);
    /// How far a partition is to be compacted.
    Compaction pub fn compaction(id: PartitionId) -> CompactionBounds =
        shard.log(id).map(|log| log.look(|tail| tail.compaction)).unwrap_or_default();
    /// False if it is certain that the partition has never had a record with a timestamp after `time`.
    MayHaveLater pub fn may_have_later_record(id: PartitionId, time: TimestampMs) -> bool = shard.log(id).is_none_or(|log| {
        log.look(|tail| tail.placement.is_some() || tail.max_timestamp.is_some_and(|(latest, _)| latest > time))
    });
    /// The first offset and the LSN of the first appends that have any of `offsets`. See [`Self::lsns_of`].
    AppendLsns pub fn append_lsns(id: PartitionId, offsets: Range<Offset>) -> Result<Vec<(Offset, Lsn)>, QueryError> =
        shard.derived.append_lsns(id, offsets).map_err(failed);
    /// The next commits of a topic whose table keeps all versions. `None` for any other topic.
    KeptSteps pub fn kept_steps(topic: TopicId, after: Lsn) -> Result<Option<crate::KeptSteps>, QueryError> =
        shard.derived.kept_steps(topic, after).map_err(failed);
    /// The ends of those of `ids` that exist, and their approximate bytes if known.
    PartitionSizes pub fn partition_sizes(ids: Vec<PartitionId>) -> BTreeMap<PartitionId, (PartitionEnds, Option<u64>)> =
        ids.into_iter().filter_map(|id| Some((id, (shard.partition(id)?, shard.partition_bytes(id))))).collect();
    /// The stored forms of those of `ids` that exist.
    StoredForms pub fn stored_forms(ids: Vec<PartitionId>) -> BTreeMap<PartitionId, StoredForm> =
        ids.into_iter().filter_map(|id| Some((id, shard.stored_form(id)?))).collect();
    LocalFrom pub fn local_from(id: PartitionId) -> Option<Offset> = shard.local_from(id);
    EpochAt pub fn epoch_at(id: PartitionId, offset: Offset) -> Result<Option<LeaderEpoch>, QueryError> =
        shard.epoch_at(id, offset).map_err(QueryError::from);
    OffsetForTimestamp pub fn offset_for_timestamp(id: PartitionId, at: TimestampMs)
        -> Result<Option<(Offset, TimestampMs)>, QueryError> = shard.offset_for_timestamp(id, at).map_err(QueryError::from);
    /// The first batches that have records in `offsets`. The caller must apply the erasures to their records.
    Batches pub fn batches(id: PartitionId, offsets: Range<Offset>) -> Result<BatchRange, QueryError> =
        shard.read_batches(id, offsets, READ_BYTES).map_err(QueryError::from);
    /// The records at the first of `locations`, at least one.
    Records pub fn records(locations: Vec<(PartitionId, Offset)>) -> Result<Vec<PickedRecord>, QueryError> =
        pick_records(shard, &locations).map_err(QueryError::from);

    /// Whether the stream index covers the whole topic.
    IsIndexed pub fn is_indexed(topic: TopicId) -> bool = shard.streams().topic(topic).is_some_and(|topic| topic.is_ready());
    /// `None` if the stream does not exist.
    Stream pub fn stream(topic: TopicId, name: String) -> Result<Option<Stream>, QueryError> =
        shard.streams().stream(topic, name.as_bytes()).map_err(failed);
    /// At most `max` streams whose names sort after `after`.
    Streams pub fn streams(topic: TopicId, after: Vec<u8>, max: usize) -> Result<Vec<(Vec<u8>, Stream)>, QueryError> =
        shard.streams().streams(topic, &after, max.min(INDEX_ENTRIES)).map_err(failed);
    /// Where the events of a stream are stored.
    StreamEvents pub fn stream_events(topic: TopicId, name: String, versions: Range<StreamVersion>)
        -> Result<Vec<(StreamVersion, EventLocation)>, QueryError> =
        shard.streams().locations(topic, name.as_bytes(), versions.start, versions.end).map_err(failed);
    /// Up to `max` events of a partition at or after `from`, and the position at which to continue. `None` at the end.
    PartitionEvents pub fn partition_events(id: PartitionId, from: Position, max: usize)
        -> Result<Option<(Vec<Located>, Position)>, QueryError> = find_events(shard, id, from, max);
    /// For each tag, the event of `topic` that has it and follows that many others. The tags must be unique to that topic.
    NthWithTags pub fn nth_with_tags(topic: TopicId, tags: Vec<(String, usize)>)
        -> Result<Vec<Option<Located>>, QueryError> =
        tags.iter().map(|(tag, earlier)| shard.streams().nth_with_tag(topic, tag.as_bytes(), *earlier).map_err(failed)).collect();
    /// Those of `topics` in which a stream has metadata or a tombstone.
    WithLimitedStreams pub fn with_limited_streams(topics: Vec<TopicId>) -> Result<Vec<TopicId>, QueryError> =
        topics_with_limited_streams(shard, topics);
    /// The names of those streams. `None` if there are too many.
    LimitedStreams pub fn limited_streams(topic: TopicId) -> Result<Option<Vec<Vec<u8>>>, QueryError> =
        shard.streams().limited_streams(topic, LIMITED_STREAMS_BYTES_MAX).map_err(failed);
    /// For each of the streams `names`, the events that were not hidden at `cut`.
    VisibleEventsAt pub fn visible_events_at(topic: TopicId, names: Vec<String>, cut: HidingCut)
        -> Result<Vec<VisibleEvents>, QueryError> =
        names.iter().map(|name| shard.visible_events_at(topic, name.as_bytes(), &cut)).collect();

    Schema pub fn schema(key: SchemaKey) -> Option<RegisteredSchema> = shard.schema(key);
    /// The entry that first registered a schema in `subject`, which can end in `*`.
    FirstRegistration pub fn first_registration(id: SchemaId, subject: String) -> Option<Lsn> =
        shard.inspect_schemas(|all| all.first_registration(id, &subject));
    /// The first offset that was written after the registration at `lsn`.
    EndAtRegistration pub fn end_at_registration(partition: PartitionId, lsn: Lsn) -> Offset =
        shard.derived.end_at_registration(partition, lsn);
    /// The schema versions of the table that is captured into `topic`.
    SchemaVersions pub fn schema_history(topic: TopicId) -> Arc<SchemaHistory> = shard.derived.schema_history(topic);
    /// Adds what a schema refers to. The schema itself need not be registered.
    ResolveSchema pub fn resolve_schema(schema: Arc<Schema>) -> Result<SchemaSource, SubjectRefusal> =
        shard.inspect_schemas(|all| all.resolve(schema));
    /// A subject that does not exist has no versions.
    Subject pub fn subject(name: String) -> SubjectState = shard.inspect_schemas(|all| all.state(&name));

    /// The counters of the identity columns of a definition.
    Sequences pub fn sequences(id: DefinitionId) -> SequencesOfDefinition = shard.derived.inspect_sequences(|all| all.of(id));

    GroupsOfTopic pub fn groups_of_topic(topic: TopicId) -> Vec<String> = shard.groups_of_topic(topic);

    /// The last lease that was taken for each definition. The leader runs those that have none.
    Leases pub fn leases() -> BTreeMap<DefinitionId, StoredLease> = shard.derived.leases();
    /// The sessions of all members that hold advisory locks.
    AdvisoryLockHolders pub fn advisory_lock_holders() -> Vec<StoredLockHolder> =
        shard.derived.advisory_lock_holders(TimestampMs(shard.clock().now_ms()));
    /// Whether a holder with another id than `own` has a lock that conflicts with `lock`.
    IsAdvisoryLockTaken pub fn is_advisory_lock_taken(lock: AdvisoryLock, own: u64) -> bool =
        shard.derived.is_advisory_lock_taken(lock, own, TimestampMs(shard.clock().now_ms()));
    Abilities pub fn abilities() -> Abilities = shard.abilities();
    ReportAbilities pub(crate) fn report_abilities(kind: WorkKind, results: BTreeMap<Work, Ability>) -> () =
        shard.report_abilities(kind, results);
    ReportSinkLags pub fn report_sink_lags(lags: Vec<(DefinitionId, u64)>) -> () = shard.report_sink_lags(lags);
    Sink pub fn sink(name: String) -> StoredSink = shard.sink(&name);
    /// The parked rows of a sink, by id.
    ParkedRows pub fn parked_rows(name: String) -> BTreeMap<u64, StoredParkedRow> =
        shard.derived.inspect_sinks(|all| all.parked(&name));

    /// For each topic: whether it had all rows of its captured table at `lsn`.
    AreComplete pub fn are_complete(topics: Vec<String>, lsn: Lsn) -> Vec<bool> =
        shard.derived.inspect_sources(|all| topics.iter().map(|topic| all.is_complete(topic, lsn)).collect());
    /// Whether the topic had all rows of its captured table at `lsn` or before.
    HasBeenComplete pub fn has_been_complete(topic: String, lsn: Lsn) -> bool =
        shard.derived.inspect_sources(|all| all.has_been_complete(&topic, lsn));
    /// The source that captures a table into the topic with this name.
    CapturingSource pub fn capturing_source(topic: String) -> Option<String> = shard.capturing_source(&topic);
    /// What the source with this name has stored in order to continue.
    ProgressOfSource pub fn source_progress(source: String) -> Vec<u8> = shard.source_progress(&source).body.to_vec();

    ReportLocations pub fn report_locations(reporter: String, locations: Vec<LocationReport>) -> () = shard.report_locations(reporter, locations);
    ErasureLocations pub fn erasure_locations(lsn: Lsn) -> Vec<ErasureLocation> = shard.erasure_locations(lsn);

    Timelines pub fn timelines() -> Arc<Timelines> = shard.timelines();
    GapsOfPartition pub fn offset_gaps(id: PartitionId) -> OffsetGaps = shard.offset_gaps(id);
    Rules pub fn rules() -> RulesVersion = shard.rules();

    Node pub fn node() -> NodeId = shard.node();
    NodeDescription pub fn node_description() -> Option<String> = shard.node_description();
    FollowsBucket pub fn follows_bucket() -> bool = shard.follows_bucket();
    ServesStaleReads pub fn serves_stale_reads() -> bool = shard.serves_stale_reads();
    ServesWithoutLeader pub fn serves_without_leader() -> bool = shard.serves_without_leader();
    IsIsolated pub fn is_isolated() -> bool = shard.is_isolated();
    Leads pub fn leads() -> Option<Leadership> = shard.leads();
    Leader pub fn leader() -> Option<MemberId> = shard.leader();
    MemberReports pub fn member_reports() -> Arc<BTreeMap<NodeId, MemberReport>> = shard.member_reports();
}

/// Why a read has no result.
#[derive(Debug, Error, Serialize, Deserialize)]
pub enum QueryError {
    #[error("partition {partition} does not exist")]
    UnknownPartition { partition: PartitionId },
    #[error("offset {asked} is out of range: the partition holds {start} up to {end}")]
    OffsetOutOfRange { asked: Offset, start: Offset, end: Offset },
    #[error("no replica of data shard {} can serve this read; check `daybook cluster status`, then try again", shard.0)]
    Unavailable { shard: ShardId },
    /// A disk, the bucket or the stored data is faulty.
    #[error("{cause}")]
    Failed { cause: String },
}

impl From<ReadError> for QueryError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::UnknownPartition { partition } => Self::UnknownPartition { partition },
            ReadError::OffsetOutOfRange { asked, start, end } => Self::OffsetOutOfRange { asked, start, end },
            ReadError::Unavailable { shard } => Self::Unavailable { shard },
            error => failed(error),
        }
    }
}

impl From<daybook_record::BatchError> for QueryError {
    fn from(error: daybook_record::BatchError) -> Self {
        failed(ReadError::from(error))
    }
}

fn failed(error: impl ToString) -> QueryError {
    QueryError::Failed { cause: error.to_string() }
}

/// Reads the records at the first of `locations`. It first tries with a small budget for decompression. An empty result
/// means that the first batch exceeds it, and the read is then repeated with the largest budget.
fn pick_records(shard: &ShardHandle, locations: &[(PartitionId, Offset)]) -> Result<Vec<PickedRecord>, ReadError> {
    /// Any number of queries can run, but only one at a time expands a large batch in this process.
    static LARGE: Mutex<()> = Mutex::new(());

    let found = pick_within(RecordPicker::new(shard, BLOCKING_BYTES_MAX), locations)?;
    if !found.is_empty() {
        return Ok(found);
    }

    let _turn = LARGE.lock().unwrap_or_else(PoisonError::into_inner);
    pick_within(RecordPicker::new(shard, EXPANDED_BYTES_MAX), locations)
}

fn pick_within(
    mut picker: RecordPicker<'_>,
    locations: &[(PartitionId, Offset)],
) -> Result<Vec<PickedRecord>, ReadError> {
    let mut found = Vec::new();
    let mut bytes = 0;
    for (partition, offset) in locations {
        let Some(picked) = picker.pick(*partition, *offset)? else { break };
        if let PickedRecord::Found(record) = &picked {
            bytes += record.expanded_bytes();
        }

        found.push(picked);
        if bytes >= READ_BYTES {
            break;
        }
    }
    Ok(found)
}

fn topics_with_limited_streams(shard: &ShardHandle, topics: Vec<TopicId>) -> Result<Vec<TopicId>, QueryError> {
    let mut found = Vec::new();
    for topic in topics {
        if shard.streams().has_limited_streams(topic).map_err(failed)? {
            found.push(topic);
        }
    }
    Ok(found)
}

/// The index lists the events of all topics in one order. This skips to the next event of the topic, and then examines
/// a limited number of entries. It can therefore return no events together with a position to continue at.
fn find_events(
    shard: &ShardHandle,
    id: PartitionId,
    from: Position,
    max: usize,
) -> Result<Option<(Vec<Located>, Position)>, QueryError> {
    let Some(from) = shard.streams().nearest_in(&[id.topic], from, Order::Ascending).map_err(failed)? else {
        return Ok(None);
    };

    let mut found = Vec::new();
    let mut next = None;
    for event in shard.streams().located(from, Order::Ascending, INDEX_ENTRIES).map_err(failed)? {
        next = Some(Position(event.position.0 + 1));
        if event.topic == Some(id.topic) && event.partition == id.index {
            found.push(event);
        }
        if found.len() >= max {
            break;
        }
    }
    Ok(next.map(|next| (found, next)))
}
