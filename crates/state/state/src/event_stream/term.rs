//! The keys under which events are indexed by their type, tags, id or topic.
//!
//! For each *term*, the index has the list of the positions of its events. A term is a 64-bit hash of the name and its
//! kind, so that all keys have the same small size, however long a tag is. The hash is disk format.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::event_stream::topics::TopicNumber;

/// The hash of a name and its kind.
#[derive(Clone, Copy, Debug)]
pub struct IndexTerm(pub u64);

impl IndexTerm {
    pub fn of_type(name: &[u8]) -> Self {
        Self::new(1, name)
    }

    pub fn of_tag(tag: &[u8]) -> Self {
        Self::new(2, tag)
    }

    /// The term under which an event without a stream is indexed by the hash of its id.
    pub fn of_id(id: u64) -> Self {
        Self::new(3, &id.to_le_bytes())
    }

    /// The term of all events of a topic.
    pub fn of_topic(topic: TopicNumber) -> Self {
        Self::new(4, &topic.0.to_le_bytes())
    }

    /// A seed alone does not separate the kinds: the type `abc` and the tag `abb` would collide. So the kind is also
    /// part of the hashed bytes.
    fn new(kind: u8, name: &[u8]) -> Self {
        let mut bytes = [kind; 9];
        bytes[1..].copy_from_slice(&xxh3_64_with_seed(name, kind.into()).to_le_bytes());
        Self(xxh3_64(&bytes))
    }
}
