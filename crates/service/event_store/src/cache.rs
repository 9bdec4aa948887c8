//! Caches the events that were read recently, already decoded, and the state of their streams.
//!
//! Each event of a stream is usually in another batch, so without this cache, reading 20 events takes 20 reads of
//! files. Reads of `$all` are sequential, and do not use it.
//!
//! Writers never update or remove an entry. Each entry has what is needed to detect that it is out of date, and every
//! use checks that against the current state. For an event, that is the number of rewrites of its partition, and the
//! last erasure of its topic. For a stream, it is the `StoreEpoch`, which identifies the state of the index on disk
//! from which it was read.

use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use daybook_handle::{ShardHandle, StoreEpoch, Stream, StreamId};
use daybook_record::event::StreamName;
use daybook_types::{Lsn, Offset, PartitionId, StreamVersion};
use hashbrown::DefaultHashBuilder;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::recorded::Recorded;

/// Larger events are not cached. Finding such an event costs little compared with sending it.
const EVENT_BYTES_MAX: usize = 64 * 1024;
/// Memory of an entry apart from its variable parts: its fields, its slot, and the rounding of its allocations.
const EVENT_OVERHEAD_BYTES: usize = 500;
const STREAM_OVERHEAD_BYTES: usize = 300;
/// The memory of a tag or a header, apart from its text.
const PART_OVERHEAD_BYTES: usize = 64;

#[derive(Debug)]
pub(crate) struct StreamCache {
    streams: Cache<StreamName, (StoreEpoch, Stream), ByBytes, DefaultHashBuilder>,
    events: Cache<EventKey, Arc<CachedEvent>, ByBytes, DefaultHashBuilder>,
    pub hits: metrics::Counter,
    pub misses: metrics::Counter,
}

/// Always names the same record, because neither the id of a stream nor a version is ever reused.
type EventKey = (StreamId, StreamVersion);

#[derive(Debug)]
struct CachedEvent {
    event: Recorded,
    rewrite_count: u64,
    last_erasure: Lsn,
}

/// What had been removed from each partition when one read first used it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Removals(Vec<PartitionRemovals>);

#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionRemovals {
    partition: PartitionId,
    /// `None` if the topic was deleted.
    start: Option<Offset>,
    rewrite_count: u64,
    last_erasure: Lsn,
}

impl Removals {
    pub fn of(&mut self, shard: &ShardHandle, partition: PartitionId) -> PartitionRemovals {
        if let Some(known) = self.0.iter().find(|known| known.partition == partition) {
            return *known;
        }
        // In this order, because the count of a deleted partition returns to zero.
        let rewrite_count = shard.rewrite_count(partition);
        let start = shard.partition(partition).map(|ends| ends.start_offset);
        let last_erasure = shard.erasures().last_of(partition.topic);
        let removals = PartitionRemovals { partition, start, rewrite_count, last_erasure };
        self.0.push(removals);
        removals
    }
}

impl StreamCache {
    pub fn new(bytes_max: u64) -> Self {
        let for_streams = bytes_max / 8;
        Self {
            streams: limited(for_streams, STREAM_OVERHEAD_BYTES),
            events: limited(bytes_max - for_streams, EVENT_OVERHEAD_BYTES),
            hits: metrics::counter!("daybook_event_cache_hits_total"),
            misses: metrics::counter!("daybook_event_cache_misses_total"),
        }
    }

    pub fn stream(&self, name: &StreamName, epoch: StoreEpoch) -> Option<Stream> {
        self.streams.get(name).and_then(|(cached_in, stream)| (cached_in == epoch).then_some(stream))
    }

    /// Caches the state of a stream. The caller must have obtained `epoch` before it read `stream`.
    pub fn add_stream(&self, name: &StreamName, epoch: StoreEpoch, stream: &Stream) {
        self.streams.insert(name.clone(), (epoch, stream.clone()));
    }

    /// The event, if it is cached and its record still exists unchanged.
    pub fn event(&self, key: EventKey, shard: &ShardHandle, removals: &mut Removals) -> Option<Recorded> {
        let cached = self.events.get(&key)?;
        let now = removals.of(shard, cached.event.partition);
        let is_unchanged = cached.rewrite_count == now.rewrite_count && cached.last_erasure == now.last_erasure;
        (is_unchanged && cached.event.offset >= now.start?).then(|| cached.event.clone())
    }

    /// Caches a copy of an event, unless it is too large. The caller must have obtained `removals` before it read the
    /// batch of the event.
    pub fn add_event(&self, key: EventKey, removals: PartitionRemovals, event: &Recorded) {
        if event_bytes(event) > EVENT_BYTES_MAX {
            return;
        }
        // A slice would keep its whole batch in memory.
        let mut event = event.clone();
        let headers = event.headers.iter_mut().filter_map(|(_, value)| value.as_mut());
        for part in headers.chain(&mut event.metadata).chain([&mut event.data]) {
            *part = Bytes::copy_from_slice(part);
        }
        let PartitionRemovals { rewrite_count, last_erasure, .. } = removals;
        self.events.insert(key, Arc::new(CachedEvent { event, rewrite_count, last_erasure }));
    }
}

fn limited<K: Eq + Hash, V: Clone>(bytes_max: u64, entry_bytes_min: usize) -> Cache<K, V, ByBytes, DefaultHashBuilder>
where
    ByBytes: Weighter<K, V>,
{
    Cache::with(bytes_max as usize / entry_bytes_min, bytes_max, ByBytes, Default::default(), Default::default())
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<StreamName, (StoreEpoch, Stream)> for ByBytes {
    fn weight(&self, name: &StreamName, _: &(StoreEpoch, Stream)) -> u64 {
        (STREAM_OVERHEAD_BYTES + name.as_str().len()) as u64
    }
}

impl Weighter<EventKey, Arc<CachedEvent>> for ByBytes {
    fn weight(&self, _: &EventKey, cached: &Arc<CachedEvent>) -> u64 {
        event_bytes(&cached.event) as u64
    }
}

fn event_bytes(event: &Recorded) -> usize {
    let texts = [&event.id, &event.event_type, &event.content_type].into_iter().chain(&event.time).chain(&event.tags);
    let headers = event.headers.iter().map(|(name, value)| name.len() + value.as_ref().map_or(0, Bytes::len));
    EVENT_OVERHEAD_BYTES
        + PART_OVERHEAD_BYTES * (event.tags.len() + event.headers.len())
        + texts.map(String::len).chain(headers).sum::<usize>()
        + event.stream.as_ref().map_or(0, |name| name.as_str().len())
        + event.metadata.as_ref().map_or(0, Bytes::len)
        + event.data.len()
}
