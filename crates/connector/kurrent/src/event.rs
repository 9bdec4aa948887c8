//! An event that the source has read from KurrentDB, and its position in `$all`, the order of all events there.
//!
//! This file also recognizes the events that need special treatment in an import: tombstones, which delete a stream,
//! access lists, and the events of excluded streams.
//!
//! Daybook does not enforce access lists. So the import stops at one, unless the option `omit_acl` lets it remove the
//! list. The metadata of the stream `x` is in the stream `$$x`, and `$$` is `METADATA_PREFIX`.

use std::fmt;

use daybook_record::event::{METADATA_PREFIX, NewEvent, StreamSettings, header};
use daybook_types::{StreamVersion, TimestampMs};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use uuid::Uuid;

use crate::proto::event_store::client::streams::read_resp::read_event::RecordedEvent;
use crate::proto::event_store::client::uuid::Value;

const TICKS_PER_MS: i64 = 10_000;

/// A position in KurrentDB's `$all`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct AllPosition {
    pub commit: u64,
    pub prepare: u64,
}

pub(crate) struct UpstreamEvent {
    pub position: AllPosition,
    pub stream: String,
    pub version: StreamVersion,
    pub created: TimestampMs,
    pub content: NewEvent,
}

impl UpstreamEvent {
    /// Converts an event of KurrentDB's protocol. Returns `None` if a required field is missing.
    pub fn of(mut event: RecordedEvent) -> Option<Self> {
        let id = match event.id?.value? {
            Value::String(text) => Uuid::parse_str(&text).ok()?,
            Value::Structured(id) => {
                Uuid::from_u64_pair(id.most_significant_bits.cast_unsigned(), id.least_significant_bits.cast_unsigned())
            }
        };

        let content = NewEvent {
            id: id.to_string(),
            event_type: event.metadata.remove("type")?,
            content_type: event.metadata.remove("content-type").unwrap_or_default(),
            data: event.data,
            metadata: Some(event.custom_metadata).filter(|metadata| !metadata.is_empty()),
            ..NewEvent::default()
        };

        Some(Self {
            position: AllPosition { commit: event.commit_position, prepare: event.prepare_position },
            stream: String::from_utf8(event.stream_identifier?.stream_name.to_vec()).ok()?,
            version: StreamVersion(event.stream_revision),
            created: TimestampMs(event.metadata.get("created")?.parse::<i64>().ok()?.max(0) / TICKS_PER_MS),
            content,
        })
    }

    pub fn is_tombstone(&self) -> bool {
        self.content.event_type == header::TOMBSTONE_TYPE && self.content.data.is_empty()
    }

    /// Whether the event limits who may access a stream: by its `$acl`, or by the default for all streams in `$settings`.
    pub fn restricts_access(&self) -> bool {
        if self.stream != "$settings" {
            return self.stream.starts_with(METADATA_PREFIX) && StreamSettings::has_access_list(&self.content.data);
        }

        let settings: Json = serde_json::from_slice(&self.content.data).unwrap_or_default();
        let is_open = |roles: &Json| {
            roles.is_null() || roles == "$all" || roles.as_array().is_some_and(|roles| roles.contains(&"$all".into()))
        };
        settings["$userStreamAcl"].as_object().is_some_and(|operations| !operations.values().all(is_open))
    }

    /// Removes `$acl` from the data of a metadata event.
    pub fn remove_access_list(&mut self) {
        let mut metadata: Map<String, Json> = serde_json::from_slice(&self.content.data).unwrap_or_default();
        metadata.remove("$acl");
        self.content.data = Json::Object(metadata).to_string().into();
    }

    pub fn bytes(&self) -> usize {
        let NewEvent { event_type, data, metadata, .. } = &self.content;
        self.stream.len() + event_type.len() + data.len() + metadata.as_deref().map_or(0, <[u8]>::len)
    }
}

/// Whether the stream, or the stream that it describes, is a system stream or begins with a prefix of the list `exclude`.
pub(crate) fn is_excluded(stream: &str, exclude: &str) -> bool {
    let name = stream.strip_prefix(METADATA_PREFIX).unwrap_or(stream);
    exclude.split(',').map(str::trim_ascii).chain(["$"]).any(|prefix| !prefix.is_empty() && name.starts_with(prefix))
}

impl AllPosition {
    /// Reads `C:1/P:1`.
    pub fn parse(text: &str) -> Option<Self> {
        let (commit, prepare) = text.strip_prefix("C:")?.split_once("/P:")?;
        Some(Self { commit: commit.parse().ok()?, prepare: prepare.parse().ok()? })
    }
}

impl fmt::Display for AllPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "C:{}/P:{}", self.commit, self.prepare)
    }
}
