//! Decides which records a scavenge keeps when it rewrites a segment of an event topic. A scavenge is the job that
//! removes deleted events from the disk.
//!
//! Events that readers of the stream can no longer see are removed: those before its first version (truncated, beyond
//! `$maxCount`, or deleted) and those older than `$maxAge`. The last event is always kept, even for a deleted stream,
//! so that Kafka consumers see that the stream existed. A permanently deleted stream keeps its tombstone; a metadata
//! stream keeps its last event, which has the complete metadata. Records without a key belong to no stream and are
//! kept. So are the events that a sink or a view has not read yet.
//!
//! A view reads a hidden event a second time, to retract it. So an event also stays if it was visible at the position that
//! the views have stored.
//!
//! Such an event is called *hidden*. The key of a record is the name of its stream, and the *metadata stream* `$$name`
//! has the settings and deletions of the stream `name`. A [`Floor`] describes what one stream keeps. Each stream has
//! two: the present one, and the one that the views know. A record is removed only if neither keeps it.

use std::collections::HashMap;

use bytes::Bytes;
use daybook_handle::{HidingCut, ShardHandle, Stream, StreamIndex};
use daybook_record::Record;
use daybook_record::event::{Facts, METADATA_PREFIX};
use daybook_segment::{LastBatch, RewriteFilter};
use daybook_types::{Offset, PartitionId, StreamVersion, TimestampMs};
use daybook_upkeep::rewrite::Pace;

use super::ScavengeError;

/// Maximum number of streams whose bounds are cached. The cache is cleared when it is full.
const FLOORS_MAX: usize = 50_000;
/// Maximum versions scanned to find a stream's first event in this partition, if it has events in several.
const MOVED_LOOKED_MAX: u64 = 4096;
const MOVED_BLOCK: u64 = 512;

/// Filters the records of one partition.
pub(super) struct ScavengeFilter<'a> {
    shard: &'a ShardHandle,
    index: &'a StreamIndex,
    partition: PartitionId,
    /// Records from this offset on were appended after the scan began and are kept.
    end: Offset,
    /// The first offset that a sink or a view needs.
    held: Option<Offset>,
    /// Whether a record was kept only because of `held`.
    pub has_held_events: bool,
    now: TimestampMs,
    /// The present bounds of each stream, and those that the views know.
    floors: HashMap<Bytes, [Floor; 2]>,
    /// `None` if the topic has no view.
    pub views: Option<ViewPosition>,
    pace: Pace,
}

/// How far the views of a topic are.
pub(super) struct ViewPosition {
    /// A time, and an end offset for each partition. The views have retracted the events that were hidden then.
    pub cut: HidingCut,
    /// Whether the views have not yet reached the point at which this scavenge began.
    pub is_behind: bool,
}

/// The bounds of the events that a stream keeps in this partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Floor {
    /// Events before this offset are removed.
    from: Offset,
    /// Events recorded before this time are removed.
    recorded: Option<TimestampMs>,
    /// The last event, which is kept regardless of the other bounds.
    last: Option<Offset>,
}

const KEEPS_ALL: Floor = Floor { from: Offset(0), recorded: None, last: None };

impl<'a> ScavengeFilter<'a> {
    /// Creates the filter for the records that a partition has now. Returns `None` if the partition no longer exists.
    pub fn new(
        shard: &'a ShardHandle,
        partition: PartitionId,
        held: Option<Offset>,
        now: TimestampMs,
        pace: Pace,
    ) -> Option<Self> {
        let end = shard.partition(partition)?.end_offset;
        Some(Self {
            shard,
            index: shard.streams(),
            partition,
            end,
            held,
            has_held_events: false,
            now,
            floors: HashMap::new(),
            views: None,
            pace,
        })
    }

    fn floors(&mut self, name: &Bytes) -> Result<[Floor; 2], ScavengeError> {
        if let Some(floor) = self.floors.get(name) {
            return Ok(*floor);
        }
        let floor = match self.index.stream(self.partition.topic, name)? {
            Some(stream) => {
                let present = self.floor_of(name, &stream)?;
                [present, self.floor_for_views(name, &stream, present)?]
            }
            None => [KEEPS_ALL; 2],
        };
        if self.floors.len() >= FLOORS_MAX {
            self.floors.clear();
        }
        // A copy: the key is a slice of a whole batch.
        self.floors.insert(Bytes::copy_from_slice(name), floor);
        Ok(floor)
    }

    fn floor_of(&self, name: &[u8], stream: &Stream) -> Result<Floor, ScavengeError> {
        // After partitions are added to a topic, later events of a stream may be in another partition.
        let last =
            stream.last.filter(|location| location.partition == self.partition.index).map(|location| location.offset);
        let described = name.strip_prefix(METADATA_PREFIX.as_bytes()).filter(|described| !described.is_empty());
        let is_metadata = described.is_some();

        // The last event of a stream is always kept. While an earlier deletion hides it, `AS OF` needs that record too.
        if let Some(described) = described
            && self.index.stream(self.partition.topic, described)?.is_some_and(|stream| stream.is_recreated_empty())
        {
            return Ok(KEEPS_ALL);
        }

        let first = stream.first();
        let from = if stream.is_tombstoned || is_metadata || first == stream.next {
            self.end
        } else {
            self.first_offset(name, first, stream.next)?
        };
        let recorded = stream.settings.oldest_kept(self.now).map(|cutoff| self.shard.expired_before(cutoff));
        Ok(Floor { from, recorded, last })
    }

    /// The bounds that the stream had at the position of the views.
    fn floor_for_views(&self, name: &[u8], stream: &Stream, present: Floor) -> Result<Floor, ScavengeError> {
        let removes_events = present.from > KEEPS_ALL.from || present.recorded.is_some();
        let Some(ViewPosition { cut, .. }) = self.views.as_ref().filter(|_| removes_events) else { return Ok(present) };
        let is_read = |stream: &Stream| stream.last.is_none_or(|last| cut.has_event(&last));

        // The views step through the unread metadata, and any of it can make earlier events visible again.
        let metadata = match name.starts_with(METADATA_PREFIX.as_bytes()) {
            true => Some(stream.clone()),
            false => self.index.stream(self.partition.topic, &[METADATA_PREFIX.as_bytes(), name].concat())?,
        };
        if metadata.is_some_and(|metadata| !is_read(&metadata)) {
            return Ok(KEEPS_ALL);
        }
        if is_read(stream) && present.recorded.is_none() {
            return Ok(present);
        }

        let visible = self.shard.visible_events_at(self.partition.topic, name, cut);
        let visible = visible.map_err(|error| ScavengeError::Files(error.to_string()))?;
        let from =
            if is_read(stream) { present.from } else { self.first_offset(name, visible.versions.start, stream.next)? };
        Ok(Floor { from, recorded: visible.oldest, last: present.last })
    }

    /// The offset of the first event in this partition with a version of at least `first`, or the partition's end.
    fn first_offset(&self, name: &[u8], first: StreamVersion, next: StreamVersion) -> Result<Offset, ScavengeError> {
        if first == StreamVersion(0) {
            return Ok(KEEPS_ALL.from);
        }
        let mut at = first;
        // Nearly always the first one.
        let mut count = 1;
        while at < next {
            if at.0 - first.0 >= MOVED_LOOKED_MAX {
                return Ok(KEEPS_ALL.from);
            }
            let to = StreamVersion(at.0.saturating_add(count)).min(next);
            let locations = self.index.locations(self.partition.topic, name, at, to)?;
            if locations.len() as u64 != to.0 - at.0 {
                // The index was dropped or rebuilt meanwhile.
                return Ok(KEEPS_ALL.from);
            }
            if let Some((_, location)) =
                locations.iter().find(|(_, location)| location.partition == self.partition.index)
            {
                return Ok(location.offset);
            }
            at = to;
            count = MOVED_BLOCK;
        }
        Ok(self.end)
    }
}

impl Floor {
    fn keeps(&self, record: &Record) -> bool {
        let is_current = record.offset >= self.from && self.recorded.is_none_or(|from| record.timestamp >= from);
        is_current || self.last == Some(record.offset)
    }
}

impl RewriteFilter for ScavengeFilter<'_> {
    type Error = ScavengeError;

    fn keep(&mut self, record: &Record) -> Result<bool, ScavengeError> {
        let Some(name) = record.key.as_ref().filter(|_| record.offset < self.end) else { return Ok(true) };
        let [present, of_views] = self.floors(name)?;
        let views = self.views.as_ref().filter(|views| views.cut.includes(self.partition.index.0, record.offset));
        if let Some(views) = views.filter(|_| of_views.keeps(record) && !present.keeps(record)) {
            self.has_held_events |= views.is_behind;
            return Ok(true);
        }

        // A Kafka producer may have written to a stream after its end, so the tombstone need not be the last.
        if present.keeps(record) || Facts::of(record).is_ok_and(|facts| facts.is_tombstone()) {
            return Ok(true);
        }

        let is_held = self.held.is_some_and(|held| record.offset >= held);
        self.has_held_events |= is_held;
        Ok(is_held)
    }

    /// A single event may have to be erased.
    fn is_thorough(&self) -> bool {
        true
    }

    fn last_batch(&self) -> LastBatch {
        LastBatch::KeepLastRecord
    }

    fn worked(&mut self, bytes: u64) -> Result<(), ScavengeError> {
        Ok(self.pace.worked(bytes)?)
    }
}
