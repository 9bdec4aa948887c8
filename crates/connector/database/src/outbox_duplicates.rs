//! Keeps a source from appending an event of an outbox twice.
//!
//! An *outbox* is a table whose rows the source appends to event streams. The source can read a row a second time, for
//! example when it copies the table again. The event store only recognizes a repeated id among the newest events of a
//! stream. So in these cases the writer reads all ids of the stream, and omits the events that it already has.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use daybook_event_store::{Direction, EventStore, ReadError, StreamFrom};
use daybook_record::event::StreamName;
use xxhash_rust::xxh3::xxh3_128;

use crate::OutboxEvent;

/// The ids of a stream with fewer events are not kept, but read again for each group of events. So a copy into many
/// streams needs little memory.
const PAGE_EVENTS: usize = 256;
/// The ids are forgotten after this long without a check. Ordinary changes alternate with the parts of a copy, so only
/// such a pause shows that the copy has probably ended.
const UNUSED_MAX: Duration = Duration::from_secs(60);

/// The hashes of all event ids of some streams, including the events that are proposed and not yet applied.
#[derive(Debug, Default)]
pub(crate) struct StoredEvents {
    streams: HashMap<StreamName, HashSet<u128>>,
    used: Option<Instant>,
}

impl StoredEvents {
    /// Returns the events that their streams do not have. The caller must append them.
    pub async fn only_new(
        &mut self,
        store: &EventStore,
        events: Vec<OutboxEvent>,
    ) -> Result<Vec<OutboxEvent>, ReadError> {
        let mut new = Vec::new();
        for event in events {
            let ids = match self.streams.entry(event.stream.clone()) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => unknown.insert(read_ids(store, &event.stream).await?),
            };
            if ids.insert(xxh3_128(event.id.as_bytes())) {
                new.push(event);
            }
        }

        self.streams.retain(|_, ids| ids.len() >= PAGE_EVENTS);
        self.used = Some(Instant::now());
        Ok(new)
    }

    /// Notes events that are appended without a check.
    pub fn note(&mut self, events: &[OutboxEvent]) {
        if self.used.is_some_and(|used| used.elapsed() > UNUSED_MAX) {
            *self = Self::default();
        }

        for event in events {
            if let Some(ids) = self.streams.get_mut(&event.stream) {
                ids.insert(xxh3_128(event.id.as_bytes()));
            }
        }
    }
}

async fn read_ids(store: &EventStore, stream: &StreamName) -> Result<HashSet<u128>, ReadError> {
    let mut ids = HashSet::new();
    let mut next = Some(StreamFrom::Start);
    while let Some(from) = next {
        let page = match store.read_stream(stream, from, Direction::Forwards, PAGE_EVENTS).await {
            Err(
                ReadError::NoStream { .. }
                | ReadError::SoftDeleted { .. }
                | ReadError::Tombstoned { .. }
                | ReadError::SystemStream { .. },
            ) => break,
            page => page?,
        };
        ids.extend(page.events.iter().map(|event| xxh3_128(event.id.as_bytes())));
        next = page.next.map(StreamFrom::Version);
    }
    Ok(ids)
}
