//! Decides in which topic and partition an event stream is stored.
//!
//! The *category* of a stream is the part of its name before the first hyphen, and is normally the name of its topic.
//! So `order-17` is in the topic `order`, with its name as the key. Names without a usable category share a few fixed
//! topics. Stored streams are found by these rules, so they must not change.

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
/// Topic for the streams of [`StreamName::is_standalone`].
pub const STANDALONE_TOPIC: &str = "_standalone";

/// The numbers of hexadecimal digits between the hyphens of a UUID.
const UUID_GROUPS: [usize; 5] = [8, 4, 4, 4, 12];
const UUID_BYTES: usize = 36;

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

    /// Whether the stream is listed under `category`: its own, or the name of its shared topic.
    pub fn is_in(&self, category: &str) -> bool {
        self.category() == category || (is_shared_topic(category) && self.topic().as_str() == category)
    }

    /// The topic in which a new stream of this name is created. An older standalone stream is in its category's topic.
    pub fn topic(&self) -> TopicName {
        if self.is_uuid() {
            shared_topic(OTHER_STREAMS_TOPIC)
        } else if self.is_standalone() {
            shared_topic(STANDALONE_TOPIC)
        } else {
            self.category_topic()
        }
    }

    /// The topic of the stream's category.
    pub fn category_topic(&self) -> TopicName {
        own_topic(self.category()).unwrap_or_else(|| shared_topic(OTHER_STREAMS_TOPIC))
    }

    /// Whether no `-` separates a category from the id, as in `Account17` and `cart_<uuid>`, so that a topic for the
    /// category would have only this stream. This decides where stored streams are found: a change needs a new
    /// `RulesVersion`, so that old entries of the log are still executed as before.
    pub fn is_standalone(&self) -> bool {
        let base = self.base();
        let category_has_id = match base.find('-') {
            None => !is_word(base),
            Some(hyphen) => hyphen
                .checked_sub(UUID_GROUPS[0])
                .and_then(|start| base.get(start..start + UUID_BYTES))
                .is_some_and(is_uuid),
        };
        category_has_id && !is_uuid(base) && own_topic(self.category()).is_some()
    }

    /// Whether the name, apart from the metadata prefix, is a UUID with or without its hyphens.
    pub fn is_uuid(&self) -> bool {
        is_uuid(self.base())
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

/// Whether the topic stores streams of many categories.
pub fn is_shared_topic(topic: &str) -> bool {
    topic == OTHER_STREAMS_TOPIC || topic == STANDALONE_TOPIC
}

/// Whether a standalone stream can have this category.
pub fn can_be_standalone(category: &str) -> bool {
    let ends_like_uuid = category.bytes().rev().take_while(u8::is_ascii_hexdigit).count() >= UUID_GROUPS[0];
    (ends_like_uuid || !is_word(category)) && !category.contains('-') && own_topic(category).is_some()
}

fn is_word(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphabetic())
}

fn is_uuid(text: &str) -> bool {
    let groups = || text.split('-').map(str::len);
    matches!(text.len(), 32 | UUID_BYTES)
        && (groups().eq([32]) || groups().eq(UUID_GROUPS))
        && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
}

/// Topics with a leading underscore are reserved for the system.
fn own_topic(category: &str) -> Option<TopicName> {
    TopicName::new(category).ok().filter(|topic| !topic.as_str().starts_with('_'))
}

fn shared_topic(name: &'static str) -> TopicName {
    TopicName::new(name).expect("the name of a constant is legal")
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
