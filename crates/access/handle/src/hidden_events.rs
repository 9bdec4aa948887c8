//! Decides which events of a stream are hidden by a deletion, a tombstone, `$tb`, `$maxCount` or `$maxAge`.
//!
//! The index has only the present state of each stream, but SQL reads at a *cut*, the ends of all partitions at one
//! LSN. Suppose that a query reads at offset 10, and that the stream is deleted at offset 12. The query must still
//! return its events. If a stream has changed since the cut, its earlier state is therefore computed from the records
//! of its metadata stream.
//!
//! The *metadata stream* of `order-1` is `$$order-1`. Each of its events sets limits such as `$tb` (truncate before),
//! or deletes the stream so that it can be written again (a *soft* deletion). A *tombstone* deletes it permanently. A
//! *scavenge* later removes hidden events from the disk. In the index, a `Stream` has its `next` version, the location
//! of its `last` event, and the `settings` of its latest metadata.
//!
//! `ShardHandle` (`handle.rs`) is a member's access to the log and to that index, and `ShardClient` is the same for
//! SQL. `with_limited_streams` keeps only the topics in which some stream has metadata or a tombstone.

use std::collections::BTreeMap;
use std::ops::Range;

use daybook_record::EXPANDED_BYTES_MAX;
use daybook_record::event::{Facts, METADATA_PREFIX, StreamSettings};
use daybook_types::{Offset, PartitionId, Position, StreamVersion, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use crate::{Cut, EventLocation, PickedRecord, QueryError, RecordPicker, ShardClient, ShardHandle, Stream};

/// The most events of a metadata stream that are read to compute an earlier state.
const METADATA_EVENTS_MAX: u64 = 4096;

/// The topics that can have hidden events, each with the point as of which a reader omits them.
pub type HidingCuts = BTreeMap<TopicId, HidingCut>;

/// One topic at one time. Later events are not hidden, and later deletions hide nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HidingCut {
    /// The time from which `$maxAge` counts.
    pub time: TimestampMs,
    /// The end offset of each partition.
    pub ends: Vec<Offset>,
}

/// The events of one stream that are not hidden. The default hides none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VisibleEvents {
    pub versions: Range<StreamVersion>,
    /// Events with an earlier timestamp are hidden too.
    pub oldest: Option<TimestampMs>,
    /// The events from this version on were appended later.
    pub next: StreamVersion,
}

/// The events of one stream in the index.
struct StreamEvents<'a> {
    shard: &'a ShardHandle,
    topic: TopicId,
    name: &'a [u8],
    stream: Stream,
}

impl VisibleEvents {
    /// Whether the event with this version and this timestamp is hidden.
    pub fn hides(&self, version: StreamVersion, recorded: TimestampMs) -> bool {
        let is_expired = self.oldest.is_some_and(|oldest| recorded < oldest);
        version < self.next && (is_expired || !self.versions.contains(&version))
    }
}

impl HidingCut {
    /// Whether the record at `offset` of partition number `partition` is before the cut.
    pub fn includes(&self, partition: i32, offset: Offset) -> bool {
        usize::try_from(partition).ok().and_then(|index| self.ends.get(index)).is_some_and(|end| offset < *end)
    }

    /// Whether the event is before the cut.
    pub fn has_event(&self, event: &EventLocation) -> bool {
        self.includes(event.partition.0, event.offset)
    }
}

impl ShardClient {
    /// The points as of which a read of `topics` at `cut` and `time` omits hidden events.
    pub fn hiding_cuts(&self, topics: Vec<TopicId>, cut: &Cut, time: TimestampMs) -> Result<HidingCuts, QueryError> {
        let cut_of = |topic| (topic, HidingCut { time, ends: cut.of_topic(topic).map(|(_, cut)| cut.end).collect() });
        Ok(self.with_limited_streams(topics)?.into_iter().map(cut_of).collect())
    }
}

impl ShardHandle {
    /// The events that `stream` has at `time`. A tombstone itself stays visible, so that readers learn of the deletion.
    pub fn visible_events(&self, stream: &Stream, time: TimestampMs) -> VisibleEvents {
        let next = stream.next;
        if stream.is_tombstoned {
            return VisibleEvents {
                versions: stream.created_version..stream.created_version.next(),
                oldest: None,
                next,
            };
        }
        let oldest = stream.settings.oldest_kept(time).map(|cutoff| self.expired_before(cutoff));
        VisibleEvents { versions: stream.first()..next, oldest, next }
    }

    /// The events of the stream `name` that were not hidden as of `cut`. May read the index store and records.
    pub fn visible_events_at(&self, topic: TopicId, name: &[u8], cut: &HidingCut) -> Result<VisibleEvents, QueryError> {
        // The metadata is looked up last, so it includes every change that the state of the stream has.
        let Some(events) = StreamEvents::of(self, topic, name)? else { return Ok(VisibleEvents::default()) };
        if name.starts_with(METADATA_PREFIX.as_bytes()) {
            // A scavenge keeps only the last event of a metadata stream, and must not change the result of a query.
            let next = events.first_version(|event| cut.has_event(event))?;
            return Ok(VisibleEvents { versions: StreamVersion(next.0.saturating_sub(1))..next, oldest: None, next });
        }

        let metadata_name = [METADATA_PREFIX.as_bytes(), name].concat();
        let Some(metadata) = StreamEvents::of(self, topic, &metadata_name)? else {
            return Ok(VisibleEvents::default());
        };

        let is_unchanged =
            [&events, &metadata].iter().all(|each| each.stream.last.is_none_or(|last| cut.has_event(&last)));
        let stream = if is_unchanged { events.stream } else { events.state_at(cut, &metadata)? };
        Ok(self.visible_events(&stream, cut.time))
    }
}

impl<'a> StreamEvents<'a> {
    fn of(shard: &'a ShardHandle, topic: TopicId, name: &'a [u8]) -> Result<Option<Self>, QueryError> {
        let stream = shard.streams().stream(topic, name).map_err(failed)?;
        Ok(stream.map(|stream| Self { shard, topic, name, stream }))
    }

    /// Repeats what apply has done with the events and the metadata before `cut`.
    ///
    /// A soft-deleted stream is *recreated* by its next append, and continues with the next version. `created_version`
    /// is the first version after the last such deletion, and all earlier events are hidden.
    fn state_at(&self, cut: &HidingCut, metadata: &Self) -> Result<Stream, QueryError> {
        let next = self.first_version(|event| cut.has_event(event))?;
        let created = self.stream.created_version;
        let is_created_later = created >= next;
        let mut state = Stream {
            next,
            created_version: if is_created_later { StreamVersion(0) } else { created },
            settings: StreamSettings::default(),
            is_tombstoned: self.stream.is_tombstoned && !is_created_later,
            ..self.stream.clone()
        };
        if state.is_tombstoned || next == StreamVersion(0) {
            return Ok(state);
        }

        // The metadata before the cut is read from the newest event to the oldest. The newest one gives the settings.
        // Older ones are needed only to find the last soft deletion before the cut, and only if the stream was
        // recreated after the cut, because the index then has that later `created_version`. `appended` is the number of
        // versions that the stream had when a metadata event was written.
        let mut is_latest = true;
        let metadata_end = metadata.first_version(|event| cut.has_event(event))?.0;
        for version in (metadata_end.saturating_sub(METADATA_EVENTS_MAX)..metadata_end).rev() {
            let Some((position, settings)) = metadata.settings_at(StreamVersion(version))? else { continue };
            let appended = self.first_version(|event| event.position < position)?;
            let is_recreated = settings.is_deleted() && (appended < next || !is_latest);

            if std::mem::take(&mut is_latest) {
                let truncate_before = settings.truncate_before.filter(|_| !is_recreated);
                state.settings = StreamSettings { truncate_before, ..settings };
            }
            if is_recreated {
                state.created_version = state.created_version.max(appended);
            }
            if is_recreated || !is_created_later {
                break;
            }
        }
        Ok(state)
    }

    /// The first version whose event is not `is_earlier`, or the next version. A gap in the versions counts as earlier.
    fn first_version(&self, is_earlier: impl Fn(&EventLocation) -> bool) -> Result<StreamVersion, QueryError> {
        if self.stream.last.as_ref().is_none_or(&is_earlier) {
            return Ok(self.stream.next);
        }

        let mut low = 0;
        let mut high = self.stream.next.0;
        while low < high {
            let middle = low.midpoint(high);
            if self.location(StreamVersion(middle))?.as_ref().is_none_or(&is_earlier) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(StreamVersion(low))
    }

    /// `None` if this event of a metadata stream sets nothing, or was removed.
    fn settings_at(&self, version: StreamVersion) -> Result<Option<(Position, StreamSettings)>, QueryError> {
        let Some(event) = self.location(version)? else { return Ok(None) };
        let partition = PartitionId { topic: self.topic, index: event.partition };
        let picked = RecordPicker::new(self.shard, EXPANDED_BYTES_MAX).pick(partition, event.offset)?;

        let Some(PickedRecord::Found(record)) = picked else { return Ok(None) };
        Ok(Facts::of(&record).ok().and_then(|facts| Some((event.position, facts.settings?))))
    }

    fn location(&self, version: StreamVersion) -> Result<Option<EventLocation>, QueryError> {
        let found =
            self.shard.streams().locations_of_known(self.topic, self.name, self.stream.id, version, version.next());
        Ok(found.map_err(failed)?.pop().map(|(_, location)| location))
    }
}

fn failed(error: impl ToString) -> QueryError {
    QueryError::Failed { cause: error.to_string() }
}
