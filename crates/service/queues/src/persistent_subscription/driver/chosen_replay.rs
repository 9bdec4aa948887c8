//! Lists the parked events of a persistent subscription, and delivers chosen ones again.
//!
//! An event is *parked* when its consumers cannot process it: a link to it is appended to the subscription's parked
//! stream. An operator can then *replay* all of them, or, with this file, only some.
//!
//! A replay takes the oldest links, and only those can be deleted from the parked stream. So one atomic append first moves the
//! chosen links to the front. The others keep their order.
//!
//! `Subscriptions` (in `driver.rs`) manages all subscriptions, each of which runs in its own task. `ask` sends a
//! request to that task and waits for its answer, `stop` ends the task, and `run` starts a new one. The lock `changes`
//! serializes such operations. A *link* is a small event that points to another one, which `follow` reads.

use std::collections::BTreeSet;

use chrono::DateTime;
use daybook_event_store::Recorded;
use daybook_types::TimestampMs;
use serde_json::Value;

use super::resolve_links::follow;
use super::{Parked, Request, Subscriptions};
use crate::persistent_subscription::{Ended, Info, Invalid, ManageError, SubscriptionName};

/// Limits the size of the append.
const MOVED_LINKS_MAX: u64 = 10_000;
/// A page ends with the event that exceeds this size.
const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;

#[derive(Debug)]
pub struct ParkedPage {
    pub events: Vec<ParkedEvent>,
    pub total: u64,
    /// The number at which the next page begins.
    pub next: Option<u64>,
}

#[derive(Debug)]
pub struct ParkedEvent {
    /// The version of its link in the parked stream.
    pub number: u64,
    pub reason: Option<String>,
    pub parked_at: TimestampMs,
    /// `None` if it was deleted.
    pub event: Option<Recorded>,
}

/// The links in `first..waiting` are being replayed, and those in `waiting..end` are parked.
struct ParkedState {
    stream: Parked,
    info: Info,
    first: u64,
    waiting: u64,
    end: u64,
}

impl Subscriptions {
    /// At most `max` events that wait for a replay, beginning at the number `from`.
    pub async fn parked(&self, name: &SubscriptionName, from: u64, max: usize) -> Result<ParkedPage, ManageError> {
        let ParkedState { stream, waiting, end, .. } = self.parked_state(name).await?;
        let from = from.clamp(waiting, end);

        let mut events = Vec::new();
        let mut bytes = 0;
        for link in stream.links(from..end.min(from.saturating_add(max as u64))).await? {
            let metadata: Value =
                link.metadata.as_ref().and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default();
            let added = metadata["added"].as_str().and_then(|text| DateTime::parse_from_rfc3339(text).ok());
            let parked_at = added.map_or(link.recorded, |time| TimestampMs(time.timestamp_millis()));
            let number = number_of(&link);
            let reason = metadata["reason"].as_str().map(str::to_owned);

            let item = follow(&self.inner.store, link).await?;
            bytes += item.bytes();
            events.push(ParkedEvent { number, reason, parked_at, event: item.event });
            if bytes > PAGE_BYTES_MAX {
                break;
            }
        }

        let next = events.last().map(|event| event.number + 1).filter(|next| *next < end);
        Ok(ParkedPage { events, total: end - waiting, next })
    }

    /// Replays the parked events with these `numbers`. Unless they are the oldest, the other parked events get new
    /// numbers. Fails if one is not parked, or if an earlier replay is still running.
    pub async fn replay_chosen(&self, name: &SubscriptionName, mut numbers: BTreeSet<u64>) -> Result<(), ManageError> {
        let _changes = self.inner.changes.lock().await;
        let ParkedState { stream, info, first, waiting, end } = self.parked_state(name).await?;
        if let Some(&number) = numbers.iter().find(|number| !(waiting..end).contains(number)) {
            return Err(Invalid::NotParked { number }.into());
        }

        // Unless the chosen links are the oldest, all links get new numbers. That is refused while a connected consumer
        // can hold an event of an earlier replay under its old number.
        let are_oldest = numbers.iter().zip(waiting..).all(|(number, oldest)| *number == oldest);
        if info.is_replaying || (!are_oldest && first < waiting && !info.connections.is_empty()) {
            return Err(Invalid::ReplayUnfinished.into());
        }

        if !are_oldest {
            if end - first > MOVED_LINKS_MAX {
                return Err(Invalid::TooManyParked { max: MOVED_LINKS_MAX }.into());
            }
            // Events of an earlier replay wait for a consumer. The task must read them again under their new numbers.
            if first < waiting {
                let progress = self.stop(name, Ended::Dropped).await?;
                self.run((*info.definition).clone(), progress)?;
                numbers.extend(first..waiting);
            }

            let mut links = stream.links(first..end).await?;
            links.sort_by_key(|link| !numbers.contains(&number_of(link)));
            // This appends the links in their new order, and deletes the old ones. `end - 1` is the expected last
            // version.
            stream.replace(end - 1, links).await?;
        }
        self.ask(name, |answer| Request::Replay { limit: Some(numbers.len() as u64), answer }).await?
    }

    async fn parked_state(&self, name: &SubscriptionName) -> Result<ParkedState, ManageError> {
        // The task reports the next number to replay in the field `parked`.
        let info: Info = self.ask(name, |answer| Request::Info { answer }).await?;
        let stream = Parked::new(self.inner.store.clone(), name.parked_stream()?);
        let (first, end) = stream.range().await?;
        Ok(ParkedState { stream, first, waiting: first.max(info.parked).min(end), end, info })
    }
}

fn number_of(link: &Recorded) -> u64 {
    link.version.map_or(0, |version| version.0)
}
