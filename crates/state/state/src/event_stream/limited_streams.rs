//! Lists the streams of a topic that can have hidden events. A deletion or a setting such as `$maxCount` hides events
//! whose records still exist, and a SQL scan must omit them. Most streams have neither, so with this list the scan need
//! not look up each stream.
//!
//! A stream is *limited* from its first metadata event or its tombstone on. In both cases the index has an entry for
//! its metadata stream, whose name begins with `METADATA_PREFIX`. So one scan finds these entries in the stored part of
//! the index. Those since the last checkpoint are in the *generations* in memory.

use daybook_kv::{KvError, Space};
use daybook_record::event::METADATA_PREFIX;
use daybook_types::TopicId;

use crate::event_stream::generation::stream_key;
use crate::event_stream::index::StreamIndex;

impl StreamIndex {
    /// Whether any stream of the topic is limited. Once this is true, it stays true.
    pub fn has_limited_streams(&self, topic: TopicId) -> Result<bool, KvError> {
        Ok(self.limited_streams(topic, 0)?.is_none())
    }

    /// The names of the limited streams, possibly with duplicates. `None` if they have more than `bytes_max` bytes.
    pub fn limited_streams(&self, topic: TopicId, bytes_max: usize) -> Result<Option<Vec<Vec<u8>>>, KvError> {
        let Some(number) = self.topics.read().get(topic).map(|topic| topic.number) else { return Ok(Some(Vec::new())) };
        let mut names = Vec::new();
        let mut bytes = 0;
        let mut add = |name: &[u8]| {
            names.push(name.to_vec());
            bytes += size_of::<Vec<u8>>() + name.len();
            bytes <= bytes_max
        };

        let memory = self.memory.read();
        let fits = memory
            .generations()
            .filter_map(|generation| generation.limited.get(&number))
            .flatten()
            .all(|name| add(name));
        drop(memory);
        if !fits {
            return Ok(None);
        }

        let prefix = stream_key(number, METADATA_PREFIX.as_bytes());
        for item in self.kv.iter().flat_map(|kv| kv.scan(Space::Streams, &prefix)) {
            if !add(&item?.0[prefix.len()..]) {
                return Ok(None);
            }
        }
        Ok(Some(names))
    }
}
