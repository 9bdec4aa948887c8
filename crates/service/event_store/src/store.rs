//! The handle for all operations of the event store.

use std::sync::Arc;

use daybook_auth::Identity;
use daybook_event::StreamName;
use daybook_shards::ShardHandle;
use daybook_types::TopicName;

use crate::cache::StreamCache;
use crate::scavenge::Scavenger;

/// The event store of one shard. Clones are cheap.
#[derive(Clone, Debug)]
pub struct EventStore {
    pub(crate) shard: ShardHandle,
    pub(crate) options: Options,
    pub(crate) scavenger: Arc<Scavenger>,
    pub(crate) cache: Arc<StreamCache>,
    pub(crate) caller: Option<Identity>,
}

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Partitions of an event topic that is made by an append.
    pub default_partitions: i32,
    /// Memory for the streams and events that were read recently.
    pub cache_bytes_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { default_partitions: 1, cache_bytes_max: 16 * 1024 * 1024 }
    }
}

impl EventStore {
    pub fn new(shard: ShardHandle, options: Options) -> Self {
        let cache = Arc::new(StreamCache::new(options.cache_bytes_max));
        Self { shard, options, scavenger: Arc::default(), cache, caller: None }
    }

    /// The same store, writing through another handle of its shard. A service passes its fenced handle.
    pub fn through(&self, shard: ShardHandle) -> Self {
        Self { shard, ..self.clone() }
    }

    pub fn shard(&self) -> &ShardHandle {
        &self.shard
    }

    /// The topic that stores a stream, or in which it will be created. Earlier releases gave each stream that is named
    /// by a UUID its own topic, so for such a name the index decides.
    pub(crate) fn topic_of(&self, stream: &StreamName) -> TopicName {
        let is_in_own_topic = stream.is_uuid()
            && self.holds(&stream.category_topic(), stream) != Some(false)
            && self.holds(&stream.topic(), stream) != Some(true);
        if is_in_own_topic { stream.category_topic() } else { stream.topic() }
    }

    /// Whether the index of a topic has the stream or its metadata. `None` if the index is incomplete or unreadable;
    /// an operation on the stream in that topic then reports the cause.
    fn holds(&self, topic: &TopicName, stream: &StreamName) -> Option<bool> {
        let Some(topic) = self.shard.catalog().topic(topic.as_str()).map(|topic| topic.id) else { return Some(false) };
        let index = self.shard.streams();
        let is_complete = index.topic(topic).is_none_or(|topic| topic.is_ready());
        for name in [stream, &stream.described().unwrap_or_else(|| stream.metadata())] {
            if index.stream(topic, name.as_str().as_bytes()).ok()?.is_some() {
                return Some(true);
            }
        }
        is_complete.then_some(false)
    }
}
