//! Stream names, and their mapping to topics and partitions.

use std::borrow::Borrow;
use std::fmt;
use std::sync::Arc;

use daybook_types::TopicName;
use thiserror::Error;

/// A stream's metadata is itself a stream, named with this prefix followed by the stream's name.
pub const METADATA_PREFIX: &str = "$$";
/// Limited because the name is an index key.
pub const STREAM_NAME_BYTES_MAX: usize = 1024;

/// Topic for streams whose name is a UUID, or whose category is not a valid topic name.
pub const OTHER_STREAMS_TOPIC: &str = "_streams";

/// A legal name of a stream: 1 to 1,024 bytes of UTF-8.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamName(Arc<str>);

#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum IllegalStreamName {
    #[error("a stream's name can't be empty")]
    Empty,
    #[error("a stream name can have at most {STREAM_NAME_BYTES_MAX} bytes, this one has {bytes}")]
    TooLong { bytes: usize },
}

impl StreamName {
    pub fn new(name: &str) -> Result<Self, IllegalStreamName> {
        match name.len() {
            0 => Err(IllegalStreamName::Empty),
            bytes if bytes > STREAM_NAME_BYTES_MAX => Err(IllegalStreamName::TooLong { bytes }),
            _ => Ok(Self(name.into())),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The part before the first `-`; the whole name if there is none. A metadata stream has its stream's category.
    pub fn category(&self) -> &str {
        let base = self.base();
        base.split_once('-').map_or(base, |(category, _)| category)
    }

    /// Whether the stream is listed under `category`: its own, or `_streams` if it is stored there.
    pub fn is_in(&self, category: &str) -> bool {
        self.category() == category || (category == OTHER_STREAMS_TOPIC && self.topic().as_str() == category)
    }

    /// The topic in which a new stream of this name is created.
    pub fn topic(&self) -> TopicName {
        if self.is_uuid() { other_streams_topic() } else { self.category_topic() }
    }

    /// The topic of the stream's category.
    pub fn category_topic(&self) -> TopicName {
        // Topics with a leading underscore are reserved for the system.
        let topic = TopicName::new(self.category()).ok().filter(|topic| !topic.as_str().starts_with('_'));
        topic.unwrap_or_else(other_streams_topic)
    }

    /// Whether the name, apart from the metadata prefix, is a UUID with or without its hyphens.
    pub fn is_uuid(&self) -> bool {
        let base = self.base();
        let groups = || base.split('-').map(str::len);
        matches!(base.len(), 32 | 36)
            && (groups().eq([32]) || groups().eq([8, 4, 4, 4, 12]))
            && base.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
    }

    /// The key that selects the partition. A metadata stream shares its stream's partition, so their events have one
    /// order.
    pub fn partition_key(&self) -> &[u8] {
        self.base().as_bytes()
    }

    /// The stream whose metadata this stream holds.
    pub fn described(&self) -> Option<Self> {
        let base = self.0.strip_prefix(METADATA_PREFIX).filter(|base| !base.is_empty())?;
        Some(Self(base.into()))
    }

    /// The stream that holds this stream's metadata. Its name may be a few bytes longer than others.
    #[must_use]
    pub fn metadata(&self) -> Self {
        Self(format!("{METADATA_PREFIX}{}", self.0).into())
    }

    fn base(&self) -> &str {
        self.0.strip_prefix(METADATA_PREFIX).filter(|base| !base.is_empty()).unwrap_or(&self.0)
    }
}

fn other_streams_topic() -> TopicName {
    TopicName::new(OTHER_STREAMS_TOPIC).expect("the name of a constant is legal")
}

impl fmt::Display for StreamName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Borrow<str> for StreamName {
    fn borrow(&self) -> &str {
        &self.0
    }
}
