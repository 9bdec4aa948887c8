//! Omits from the rows of `events()` the events that are *hidden*: their stream was deleted, or a limit such as
//! `$maxCount` or `$maxAge` excludes them. Their records stay in the topic until a job (the *scavenge*) removes them.
//!
//! A reader has a `HidingCut` for each topic, which fixes the moment as of which deletions and limits count. For each
//! batch of rows, it asks the node (`ShardClient`) which events of these streams were visible then.
//!
//! The column cache, which keeps decoded rows in files, has all events, because each deletion would otherwise make its
//! files outdated. So cached rows are filtered here too.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use datafusion::arrow::array::{Array, AsArray, BooleanArray, RecordBatch};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::{Int64Type, TimestampMicrosecondType};
use daybook_handle::{HidingCut, HidingCuts, ShardClient, VisibleEvents};
use daybook_record::event::METADATA_PREFIX;
use daybook_text::SqlError;
use daybook_types::{Offset, PartitionId, StreamVersion, TimestampMs, TopicId};
use parking_lot::Mutex;

use crate::decode::Decoded;
use crate::error::RelationError;

/// The columns `stream`, `version` and `time`.
pub(crate) const DECIDING_COLUMNS: [usize; 3] = [0, 1, 5];
/// Streams that one request to the shard looks up.
const REQUEST_STREAMS_MAX: usize = 1024;
/// Looking up this many streams costs less than listing the limited streams of their topic.
const FEW_STREAMS: usize = 16;

/// The streams of a topic that can have hidden events. `None` if there are too many to keep their names.
type LimitedStreams = Arc<Option<HashSet<Vec<u8>>>>;

/// The hidden events of some topics, each as of its cut. Clones are cheap.
#[derive(Clone, Debug)]
pub struct HiddenEvents {
    shard: ShardClient,
    cuts: Arc<HidingCuts>,
    limited: Arc<Mutex<BTreeMap<TopicId, LimitedStreams>>>,
}

impl HiddenEvents {
    /// `None` if no topic has a cut.
    pub fn new(shard: &ShardClient, cuts: HidingCuts) -> Option<Self> {
        (!cuts.is_empty()).then(|| Self { shard: shard.clone(), cuts: Arc::new(cuts), limited: Arc::default() })
    }

    /// The cut of the topic, if the record at `offset` was written before it. Only such records can be hidden.
    pub fn cut_after(&self, partition: PartitionId, offset: Offset) -> Option<&HidingCut> {
        self.cuts.get(&partition.topic).filter(|cut| cut.includes(partition.index.0, offset))
    }

    pub(crate) fn can_be_in(&self, topic: TopicId) -> bool {
        self.cuts.contains_key(&topic)
    }

    /// Like [`Self::omit`], for ascending records of one partition.
    pub(crate) fn omit_in(&self, partition: PartitionId, decoded: Decoded) -> Result<Decoded, RelationError> {
        let is_before_cut = decoded.offsets.first().is_some_and(|offset| self.cut_after(partition, *offset).is_some());
        if is_before_cut { self.omit(partition.topic, decoded) } else { Ok(decoded) }
    }

    /// Removes the rows of hidden events.
    pub(crate) fn omit(&self, topic: TopicId, decoded: Decoded) -> Result<Decoded, RelationError> {
        let internal = |error| SqlError::internal(format!("cannot omit hidden events: {error}"));
        let visible = self.visible(topic, &decoded.rows.project(&DECIDING_COLUMNS).map_err(internal)?)?;

        let offsets = visible.set_indices().map(|row| decoded.offsets[row]).collect();
        let rows = filter_record_batch(&decoded.rows, &BooleanArray::new(visible, None)).map_err(internal)?;
        Ok(Decoded { rows, offsets, ..decoded })
    }

    /// For each of `rows`, which have the [`DECIDING_COLUMNS`], whether its event is visible.
    pub(crate) fn visible(&self, topic: TopicId, rows: &RecordBatch) -> Result<BooleanBuffer, RelationError> {
        let Some(cut) = self.cuts.get(&topic) else { return Ok(BooleanBuffer::new_set(rows.num_rows())) };
        let streams = rows.column(0).as_string::<i32>();
        let versions = rows.column(1).as_primitive::<Int64Type>();
        let times = rows.column(2).as_primitive::<TimestampMicrosecondType>();

        let limits = self.look_up(topic, cut, streams.iter().flatten().collect())?;
        let is_hidden = |row: usize| {
            let recorded = TimestampMs(if times.is_valid(row) { times.value(row) / 1000 } else { i64::MAX });
            let version = StreamVersion(versions.value(row).cast_unsigned());
            versions.is_valid(row) && limits.get(streams.value(row)).is_some_and(|kept| kept.hides(version, recorded))
        };
        Ok(BooleanBuffer::collect_bool(rows.num_rows(), |row| !is_hidden(row)))
    }

    /// The visible events of those of the streams `names` that can have hidden ones.
    pub fn look_up<'a>(
        &self,
        topic: TopicId,
        cut: &HidingCut,
        mut names: Vec<&'a str>,
    ) -> Result<HashMap<&'a str, VisibleEvents>, RelationError> {
        names.dedup();
        if names.len() > FEW_STREAMS
            && let Some(limited) = &*self.limited_streams(topic)?
        {
            names.retain(|name| limited.contains(name.as_bytes()) || name.starts_with(METADATA_PREFIX));
        }
        names.sort_unstable();
        names.dedup();

        let mut found = HashMap::new();
        for part in names.chunks(REQUEST_STREAMS_MAX) {
            let owned = part.iter().map(|name| (*name).to_owned()).collect();
            found.extend(part.iter().copied().zip(self.shard.visible_events_at(topic, owned, cut.clone())?));
        }
        Ok(found)
    }

    /// The streams of `topic` that have a deletion or a limit. The list is read after the cut was taken, and it only
    /// grows. So it has all streams that were limited at the cut.
    fn limited_streams(&self, topic: TopicId) -> Result<LimitedStreams, RelationError> {
        let mut known = self.limited.lock();
        if let Some(limited) = known.get(&topic) {
            return Ok(Arc::clone(limited));
        }

        let limited = Arc::new(self.shard.limited_streams(topic)?.map(HashSet::from_iter));
        known.insert(topic, Arc::clone(&limited));
        Ok(limited)
    }
}
