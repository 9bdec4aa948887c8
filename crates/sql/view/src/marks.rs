//! The LSNs at which a sink divides a growing result into batches (decision 205).
//!
//! A mark is the LSN of the entry that sets it, so a member knows it before its views can pass it. The view of the sink,
//! and the views that this one reads, never skip a mark that they can reach.

use std::collections::BTreeSet;
use std::sync::Arc;

use daybook_command::WatermarkId;
use daybook_relation::{Relation, watermark_id};
use daybook_shards::{Cut, PartitionCut, ShardClient};
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, ProducerId, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};

use crate::holds::SinkProgress;
use crate::outbox::RowsDigest;
use crate::shared::SharedView;
use crate::sink_input::outbox_of;

/// The rows that a result has gained after the mark `start` and up to the mark `end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedBatch {
    pub start: Lsn,
    pub end: Lsn,
    /// The number of its first row. A sink numbers all its rows, as a partition does.
    pub first: Offset,
    pub digest: RowsDigest,
}

/// The input of a query at a mark. The sink stores it, because the log forgets old cuts and watermarks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkedInput {
    pub lsn: Lsn,
    time: TimestampMs,
    topics: Vec<(TopicId, Vec<MarkedPartition>)>,
    watermarks_us: Vec<(WatermarkId, Option<i64>)>,
}

/// The fields of a [`PartitionCut`]. A tuple is shorter in JSON, and each batch writes it to the log.
type MarkedPartition = (PartitionIndex, Offset, Vec<(ProducerId, Offset)>);

/// What the log says about the batches of one sink.
pub(crate) struct SinkMarks {
    /// The rows up to this mark are in the target, or parked.
    pub delivered: Lsn,
    /// Whether the target can have a part of the next batch.
    pub is_sending: bool,
    /// `delivered`, and the later marks.
    pub lsns: BTreeSet<Lsn>,
    inputs: Vec<MarkedInput>,
}

/// The marks of all sinks that append the rows of one view, directly or through other views.
#[derive(Default)]
pub(crate) struct Marks {
    definitions: Option<Arc<SqlCatalog>>,
    sinks: Vec<Arc<CatalogItem>>,
    of_sinks: Vec<SinkMarks>,
}

impl MarkedBatch {
    /// The number after that of its last row.
    pub fn next(&self) -> Offset {
        Offset(self.first.0.saturating_add(self.digest.rows))
    }
}

impl MarkedInput {
    /// Describes `relations` at `lsn`. `None` if the log no longer knows that position, or a topic is gone.
    pub(crate) fn at(lsn: Lsn, relations: &[Arc<Relation>], shard: &ShardClient) -> Option<Self> {
        let cut = shard.cut_at(lsn)?;
        let catalog = shard.catalog();

        let mut topics = BTreeSet::new();
        let mut watermarks = BTreeSet::new();
        for relation in relations {
            topics.extend(relation.topics(&catalog).ok()?);
            watermarks.extend(relation.watermark().and_then(|(_, key)| watermark_id(&key, &catalog)));
        }

        let partitions = |topic| cut.of_topic(topic).map(|(id, cut)| (id.index, cut.end, cut.open.clone())).collect();
        let exact = |id| {
            let (time_us, is_exact) = shard.watermark_at(id, lsn);
            is_exact.then_some((id, time_us))
        };
        Some(Self {
            lsn,
            time: cut.time,
            topics: topics.into_iter().map(|topic| (topic, partitions(topic))).collect(),
            watermarks_us: watermarks.into_iter().map(exact).collect::<Option<_>>()?,
        })
    }

    fn to_cut(&self) -> Cut {
        let partitions = self.topics.iter().flat_map(|(topic, partitions)| {
            let topic = *topic;
            partitions
                .iter()
                .cloned()
                .map(move |(index, end, open)| (PartitionId { topic, index }, PartitionCut { end, open }))
        });
        Cut::new(self.lsn, self.time, partitions.collect())
    }
}

impl SinkMarks {
    pub fn read(sink: &CatalogItem, shard: &ShardClient) -> Self {
        let stored = shard.sink(sink.name.clone());
        let progress: SinkProgress = serde_json::from_slice(&stored.progress).unwrap_or_default();
        let delivered = progress.committed.map(|commit| commit.lsn).unwrap_or_default();
        let end = progress.batch.map(|batch| batch.end);

        // A target can ask for only the rows after the creation of the sink.
        let created = sink.sink().is_ok_and(|sink| sink.options.contains_key("load")).then_some(sink.created);
        let lsns = [Some(delivered), created, end, stored.mark].into_iter().flatten().filter(|lsn| *lsn >= delivered);
        Self { delivered, is_sending: end > Some(delivered), lsns: lsns.collect(), inputs: progress.inputs }
    }
}

impl Marks {
    /// Reads the marks up to the last applied entry. Returns false if the definitions are changing, which can rename a
    /// sink. The view must then wait for its new links.
    pub fn refresh(&mut self, view: &SharedView) -> bool {
        // The rows of a table with keys are never appended.
        if view.is_table {
            return true;
        }
        let definitions = view.definitions.current();
        if view.current_links().is_none() {
            return false;
        }
        if !self.definitions.as_ref().is_some_and(|known| Arc::ptr_eq(known, &definitions)) {
            self.sinks = appending_sinks(view, &definitions);
            self.definitions = Some(Arc::clone(&definitions));
            self.of_sinks.clear();
        }
        if self.sinks.is_empty() {
            return true;
        }

        let read = Vec::from_iter(self.sinks.iter().map(|sink| SinkMarks::read(sink, &view.shard)));
        let has_lost_marks = read.iter().zip(&self.of_sinks).any(|(new, old)| new.lsns.last() < old.lsns.last());
        if has_lost_marks || !Arc::ptr_eq(definitions.stored(), &view.shard.definitions()) {
            return false;
        }
        self.of_sinks = read;
        true
    }

    /// For the view of a sink, the marks of that sink. `None` if it was dropped.
    pub fn of_own_sink(&self) -> Option<&SinkMarks> {
        self.of_sinks.first()
    }

    /// The marks after `after` and before `end`.
    pub fn between(&self, after: Lsn, end: Lsn) -> BTreeSet<Lsn> {
        let all = self.of_sinks.iter().flat_map(|sink| &sink.lsns);
        all.copied().filter(|lsn| after < *lsn && *lsn < end).collect()
    }

    /// The cut at `lsn`, if a sink has stored it.
    pub fn cut_at(&self, lsn: Lsn) -> Option<Cut> {
        self.inputs().find(|input| input.lsn == lsn).map(MarkedInput::to_cut)
    }

    /// A watermark at `lsn`, in microseconds. At a mark, it is exact even if the log has forgotten it.
    pub fn watermark_at(&self, shard: &ShardClient, id: WatermarkId, lsn: Lsn) -> Option<i64> {
        let stored = self.inputs().filter(|input| input.lsn <= lsn).flat_map(|input| &input.watermarks_us);
        let times_us = stored.filter(|(known, _)| *known == id).map(|(_, time_us)| *time_us);
        times_us.fold(shard.watermark_at(id, lsn).0, Ord::max)
    }

    fn inputs(&self) -> impl Iterator<Item = &MarkedInput> {
        self.of_sinks.iter().flat_map(|sink| &sink.inputs)
    }
}

/// A replacement has the sinks of the view that it will replace.
fn appending_sinks(view: &SharedView, definitions: &SqlCatalog) -> Vec<Arc<CatalogItem>> {
    if definitions.sinks().all(|sink| outbox_of(sink, definitions).is_none()) {
        return Vec::new();
    }
    let Some(own) = view.links().id.and_then(|id| definitions.by_id(id)) else { return Vec::new() };

    let name = definitions.get(&own.name).and_then(|own| own.future_name()).unwrap_or(&own.name);
    let dependents = definitions.dependents(name);
    let readers = dependents.iter().filter_map(|name| definitions.get(name));
    readers.filter(|reader| reader.sink().is_ok_and(|sink| outbox_of(sink, definitions).is_some())).cloned().collect()
}
