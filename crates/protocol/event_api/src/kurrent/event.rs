//! Converts a stored event into the message that KurrentDB's clients receive.
//!
//! The store allows more than their protocol, such as events without a stream and any content type. These get
//! substitutes here. A *link* is an event that refers to another one, and a client can ask to get both together.
//!
//! A *revision* is the number of an event in its stream, which the store calls its *version*. `commit_position`
//! converts between the store's *positions*, which number all events from 0, and the client's, which start at 1.

use std::collections::HashMap;

use bytes::Bytes;
use daybook_event_store::Recorded;
use uuid::Uuid;

use super::commit_position;
use super::ids::{self, IdForm};
use crate::proto::event_store::client::streams::ReadResp;
use crate::proto::event_store::client::streams::read_resp::read_event::{Position, RecordedEvent};
use crate::proto::event_store::client::streams::read_resp::{Content, ReadEvent};

pub(crate) const JSON: &str = "application/json";
/// The content type reported for all data that is not JSON; clients support no other.
pub(crate) const OCTETS: &str = "application/octet-stream";
/// The stream name reported for events without a stream. Their position serves as the revision.
pub(crate) const STREAM_OF_STREAMLESS: &str = "_events";

/// Keys of the metadata that goes with an event.
pub(crate) const TYPE_KEY: &str = "type";
pub(crate) const CONTENT_TYPE_KEY: &str = "content-type";
const CREATED_KEY: &str = "created";
/// `created` counts 100 ns.
const TICKS_PER_MS: i64 = 10_000;

/// An event in the terms of the protocol, before conversion to the message of a specific service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientEvent {
    pub(crate) id: Uuid,
    pub(crate) stream: String,
    pub(crate) revision: u64,
    pub(crate) position: u64,
    pub(crate) metadata: HashMap<String, String>,
    pub(crate) custom_metadata: Bytes,
    pub(crate) data: Bytes,
}

/// An event, or a link and its target. An unresolvable link has no event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResolvedEvent {
    pub(crate) event: Option<ClientEvent>,
    pub(crate) link: Option<ClientEvent>,
    /// The position of the link if there is one, otherwise of the event.
    pub(crate) position: u64,
}

impl ClientEvent {
    pub(crate) fn of(recorded: Recorded) -> Self {
        let content_type = if recorded.content_type == JSON { JSON } else { OCTETS };
        let (stream, revision) = stream_and_revision(&recorded);
        Self {
            id: ids::event_id(&recorded.id),
            stream,
            revision,
            position: recorded.position.0,
            metadata: metadata(recorded.event_type, content_type, recorded.recorded.0),
            custom_metadata: recorded.metadata.unwrap_or_default(),
            data: recorded.data,
        }
    }

    fn message(self, form: IdForm) -> RecordedEvent {
        RecordedEvent {
            id: Some(ids::id_message(self.id, form)),
            stream_identifier: Some(ids::stream_identifier(&self.stream)),
            stream_revision: self.revision,
            prepare_position: commit_position::of(self.position),
            commit_position: commit_position::of(self.position),
            metadata: self.metadata,
            custom_metadata: self.custom_metadata,
            data: self.data,
        }
    }
}

impl ResolvedEvent {
    /// An ordinary event, or a link that is not resolved.
    pub(crate) fn plain(shown: ClientEvent) -> Self {
        Self { position: shown.position, event: Some(shown), link: None }
    }

    pub(super) fn answer(self, form: IdForm) -> ReadResp {
        let event = ReadEvent {
            event: self.event.map(|event| event.message(form)),
            link: self.link.map(|link| link.message(form)),
            position: Some(Position::CommitPosition(commit_position::of(self.position))),
        };
        ReadResp { content: Some(Content::Event(event)) }
    }
}

/// The stream name and revision that are reported to clients.
pub(crate) fn stream_and_revision(recorded: &Recorded) -> (String, u64) {
    let position = recorded.position.0;
    match &recorded.stream {
        Some(stream) => (stream.as_str().to_owned(), recorded.version.map_or(position, |version| version.0)),
        None => (STREAM_OF_STREAMLESS.to_owned(), position),
    }
}

pub(crate) fn metadata(event_type: String, content_type: &str, recorded_ms: i64) -> HashMap<String, String> {
    HashMap::from([
        (TYPE_KEY.to_owned(), event_type),
        (CONTENT_TYPE_KEY.to_owned(), content_type.to_owned()),
        (CREATED_KEY.to_owned(), recorded_ms.saturating_mul(TICKS_PER_MS).to_string()),
    ])
}
