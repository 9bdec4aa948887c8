//! Stores the *parked* events of a persistent subscription: those that its consumers could not process.
//!
//! Each subscription has an ordinary event stream for them, with one link to each parked event and the reason. A replay
//! reads these links, and identifies each event by the version of its link. When the replayed events are finished, the
//! stream is truncated up to them.
//!
//! As in KurrentDB, a *link* is an event whose data names another event, such as `3@order-17`, and `follow` reads that
//! event. A stream is truncated by appending `$tb` (truncate before) to its metadata stream.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use chrono::DateTime;
use daybook_event_store::{
    Append, AppendError, AppendError::Propose, Direction, EventStore, Expected, NewEvent, ProposeError, ReadError,
    Recorded, StreamAppend, StreamFrom, StreamName, StreamState,
};
use daybook_types::StreamVersion;
use daybook_world::Backoff;
use tracing::warn;
use uuid::Uuid;

use super::consumer::Item;
use super::resolve_links::{LINK_TYPE, follow, link_to};

const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// A consumer's reason is truncated to this length.
const REASON_BYTES_MAX: usize = 4096;
const METADATA_TYPE: &str = "$metadata";

/// A group's parked events. Clones are cheap.
#[derive(Clone, Debug)]
pub(super) struct Parked {
    store: EventStore,
    stream: StreamName,
}

impl Parked {
    pub fn new(store: EventStore, stream: StreamName) -> Self {
        Self { store, stream }
    }

    /// The first existing version and the next version.
    pub async fn range(&self) -> Result<(u64, u64), ReadError> {
        match self.store.stream_info(&self.stream).await {
            Ok(info) if matches!(info.state, StreamState::At(_)) => Ok((info.first_version.0, info.next_version.0)),
            Ok(info) => Ok((info.next_version.0, info.next_version.0)),
            Err(ReadError::NoStream { .. } | ReadError::SoftDeleted { .. } | ReadError::Tombstoned { .. }) => {
                Ok((0, 0))
            }
            Err(error) => Err(error),
        }
    }

    /// Parks an item and waits, without a time limit, until that is durable. Returns `false` if the store is closed.
    pub async fn park(&self, item: Arc<Item>, number: u64, reason: String) -> bool {
        let Some(original) = item.event.as_ref().or(item.link.as_ref()) else { return true };
        let event = NewEvent {
            id: Uuid::new_v4().to_string(),
            event_type: LINK_TYPE.to_owned(),
            data: link_to(original),
            metadata: Some(why(number, &reason)),
            ..NewEvent::default()
        };
        self.append_with_retry(&self.stream, Expected::Any, event).await.is_ok()
    }

    /// Durably deletes the parked events below `version`. Returns `false` if the store is closed.
    ///
    /// A replay and a truncation can do this at the same time. The lower version must not be written last, because the
    /// events that the other call has deleted would return. So the append expects the metadata that was compared.
    pub async fn cut(&self, version: u64) -> bool {
        let metadata = self.stream.metadata();
        loop {
            let expected = match self.store.stream_info(&metadata).await.map(|info| info.state) {
                Ok(StreamState::At(last)) => Expected::Exact(last),
                Ok(StreamState::None) | Err(ReadError::NoStream { .. }) => Expected::NoStream,
                Ok(_) | Err(_) => Expected::Any,
            };
            if let Ok(info) = self.store.stream_info(&self.stream).await
                && info.settings.truncate_before.is_some_and(|before| before.0 >= version)
            {
                return true;
            }

            let appended = self.append_with_retry(&metadata, expected, truncation(version)).await;
            if !matches!(appended, Err(AppendError::Conflict(_))) {
                return appended.is_ok();
            }
        }
    }

    /// The links with these versions.
    pub async fn links(&self, mut versions: Range<u64>) -> Result<Vec<Recorded>, ReadError> {
        let mut links = Vec::new();
        while !versions.is_empty() {
            let from = StreamFrom::Version(StreamVersion(versions.start));
            let max = (versions.end - versions.start) as usize;
            let page = self.store.read_stream(&self.stream, from, Direction::Forwards, max).await?;
            versions.start = page.next.map_or(versions.end, |next| next.0);
            links.extend(page.events);
        }
        Ok(links)
    }

    /// Atomically replaces all links. Fails unless `last` is still the last version.
    pub async fn replace(&self, last: u64, links: Vec<Recorded>) -> Result<(), AppendError> {
        let copies = links.into_iter().map(|link| NewEvent {
            id: Uuid::new_v4().to_string(),
            event_type: link.event_type,
            data: link.data,
            metadata: link.metadata,
            ..NewEvent::default()
        });

        let streams = vec![
            StreamAppend {
                stream: self.stream.clone(),
                expected: Expected::Exact(StreamVersion(last)),
                events: copies.collect(),
            },
            StreamAppend {
                stream: self.stream.metadata(),
                expected: Expected::Any,
                events: vec![truncation(last + 1)],
            },
        ];
        self.store.append(Append { streams, ..Append::default() }).await.map(drop)
    }

    /// Reads parked events from `version`, and returns the next version. An item is `None` if its event was deleted.
    pub async fn read(&self, version: u64, max: usize) -> Result<(Vec<(u64, Option<Item>)>, u64), ReadError> {
        let at = StreamFrom::Version(StreamVersion(version));
        let page = match self.store.read_stream(&self.stream, at, Direction::Forwards, max).await {
            Ok(page) => page,
            Err(ReadError::NoStream { .. } | ReadError::SoftDeleted { .. } | ReadError::Tombstoned { .. }) => {
                return Ok((Vec::new(), u64::MAX));
            }
            Err(error) => return Err(error),
        };
        let next = page.next.map_or(page.info.next_version.0, |next| next.0);
        let mut items = Vec::with_capacity(page.events.len());
        for link in page.events {
            let Some(number) = version_of(&link) else { continue };
            let item = follow(&self.store, link).await?;
            items.push((number, Some(item).filter(|item| item.event.is_some())));
        }
        Ok((items, next))
    }

    /// Retries after temporary refusals, because an event that must be parked cannot be handled in any other way.
    /// Fails only if the store is closed, or if the stream is not as `expected`.
    async fn append_with_retry(
        &self,
        stream: &StreamName,
        expected: Expected,
        event: NewEvent,
    ) -> Result<(), AppendError> {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let part = StreamAppend { stream: stream.clone(), expected, events: vec![event.clone()] };
            match self.store.append(Append { streams: vec![part], ..Append::default() }).await {
                Ok(_) => return Ok(()),
                Err(error @ (Propose(ProposeError::Closed | ProposeError::NotLeader) | AppendError::Conflict(_))) => {
                    return Err(error);
                }
                Err(error) => self.complain(&error),
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }

    fn complain(&self, error: &AppendError) {
        warn!(stream = %self.stream, %error, "can't write to the parked events of a subscription; trying again");
    }
}

fn truncation(before: u64) -> NewEvent {
    NewEvent {
        id: Uuid::new_v4().to_string(),
        event_type: METADATA_TYPE.to_owned(),
        content_type: "application/json".to_owned(),
        data: serde_json::json!({ "$tb": before }).to_string().into(),
        ..NewEvent::default()
    }
}

fn version_of(event: &Recorded) -> Option<u64> {
    event.version.map(|version| version.0)
}

/// Metadata of a parked event, in KurrentDB's fields.
fn why(number: u64, reason: &str) -> Bytes {
    let millis = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
    let added = i64::try_from(millis).ok().and_then(DateTime::from_timestamp_millis).unwrap_or_default().to_rfc3339();
    let end = reason.floor_char_boundary(REASON_BYTES_MAX);
    serde_json::json!({ "added": added, "reason": &reason[..end], "subscriptionEventNumber": number })
        .to_string()
        .into()
}
