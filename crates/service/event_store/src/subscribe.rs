//! Subscriptions to a stream, a category or `$all`: existing events first, then new ones, without gaps or duplicates.
//!
//! Live events have no separate code path: a subscription always reads from the log and waits at its end. A slow
//! subscriber therefore lags but is never dropped.
//!
//! `EventStore` (`store.rs`) provides the reads. `$all` is the sequence of all events, in which each has a *position*.
//! A *version* is the number of an event in its stream. A *checkpoint* here is KurrentDB's message that tells a
//! filtering subscriber how far the scan has come, so that it can resume there. A filter `is_open` if every event
//! passes. `shard.isolated` resolves when this member has had no leader for some time.

use std::collections::VecDeque;

use daybook_handle::StreamWatch;
use daybook_record::event::StreamName;
use daybook_types::{Position, StreamVersion};
use tokio::sync::watch;

use crate::append::StreamState;
use crate::authorize::EventScope;
use crate::filter::Filter;
use crate::read::{AllFrom, Direction, ReadError, StreamFrom, StreamInfo};
use crate::recorded::Recorded;
use crate::store::EventStore;

#[derive(Clone, Debug)]
pub enum Target {
    Stream(StreamName),
    /// Also used for categories, which the filter selects.
    All(Filter),
}

/// Where a subscription begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowFrom {
    Start,
    /// Only events appended from now on.
    End,
    /// After this version of the stream.
    AfterVersion(StreamVersion),
    /// After this position of `$all`.
    AfterPosition(Position),
}

#[derive(Clone, Debug)]
pub enum Followed {
    Event(Box<Recorded>),
    /// All events up to and including this position were scanned, and the matching ones delivered. Only on `$all` with
    /// a filter.
    Checkpoint(Position),
    /// All existing events have been delivered. `end` is the position after the last event of the store.
    CaughtUp {
        end: Position,
    },
    /// The reader was so slow that it reads history again.
    FellBehind {
        end: Position,
    },
}

/// Events read at a time.
const PAGE: usize = 256;

/// A running subscription. Dropping it ends it.
#[derive(Debug)]
pub struct Subscription {
    store: EventStore,
    follow: Follow,
    /// It exists before the first read, so no event is missed between a read and the wait that follows.
    change: Change,
    ready: VecDeque<Followed>,
    /// The subscription has reported that it caught up, and has not fallen behind since.
    is_live: bool,
    is_over: bool,
}

/// Where the next page begins.
#[derive(Debug)]
enum Follow {
    Stream { name: StreamName, next: StreamFrom },
    All { filter: Filter, next: AllFrom, checkpoint_interval: usize, looked: u64 },
}

/// The result of one read of the log.
struct ScanResult {
    events: Vec<Recorded>,
    at_end: bool,
    checkpoint: Option<Position>,
}

impl Subscription {
    /// The next message; waits for it. `None` after an error. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Result<Followed, ReadError>> {
        loop {
            if let Some(message) = self.ready.pop_front() {
                return Some(Ok(message));
            }
            if self.is_over {
                return None;
            }
            let looked = match self.look().await {
                Ok(looked) => looked,
                Err(error) => {
                    self.is_over = true;
                    return Some(Err(error));
                }
            };
            let has_news = !looked.events.is_empty();
            if self.is_live && !looked.at_end {
                self.is_live = false;
                self.ready.push_back(Followed::FellBehind { end: self.store.end() });
            }
            self.ready.extend(looked.events.into_iter().map(|event| Followed::Event(Box::new(event))));
            self.ready.extend(looked.checkpoint.map(Followed::Checkpoint));
            if looked.at_end && !self.is_live {
                self.is_live = true;
                self.ready.push_back(Followed::CaughtUp { end: self.store.end() });
            } else if looked.at_end && !has_news && self.ready.is_empty() {
                let scope = match &self.follow {
                    Follow::Stream { name, .. } => EventScope::Stream(name),
                    Follow::All { filter, .. } => filter.scope(),
                };
                tokio::select! {
                    biased;
                    () = self.change.changed() => {}
                    // The caller has lost the right to read. The next read fails with that error.
                    () = self.store.read_revoked(scope) => {}
                    () = self.store.shard.isolated() => {
                        self.is_over = true;
                        return Some(Err(ReadError::NoLeader));
                    }
                }
            }
        }
    }

    async fn look(&mut self) -> Result<ScanResult, ReadError> {
        match &mut self.follow {
            Follow::Stream { name, next } => {
                let page = loop {
                    match self.store.read_stream(name, *next, Direction::Forwards, PAGE).await {
                        Ok(page) => break page,
                        Err(
                            ReadError::NoStream { .. } | ReadError::Indexing { .. } | ReadError::SoftDeleted { .. },
                        ) => {}
                        Err(error) => return Err(error),
                    }
                    let info = self.store.stream_info(name).await?;
                    // The stream was written after the read, so read again.
                    if matches!(info.state, StreamState::At(_)) {
                        continue;
                    }
                    // Every event written from now on is new to this subscription.
                    *next = StreamFrom::Version(next_version(*next, &info));
                    return Ok(ScanResult { events: Vec::new(), at_end: true, checkpoint: None });
                };
                let end = next_version(*next, &page.info);
                *next = StreamFrom::Version(page.next.unwrap_or(end));
                Ok(ScanResult { events: page.events, at_end: page.next.is_none(), checkpoint: None })
            }
            Follow::All { filter, next, checkpoint_interval, looked } => {
                let before = *next;
                let page = self.store.read_all(*next, Direction::Forwards, filter, PAGE, *checkpoint_interval).await?;
                *next = page.next;
                let (AllFrom::Position(to), from) = (page.next, before) else {
                    return Ok(ScanResult { events: page.events, at_end: page.at_end, checkpoint: None });
                };
                let from = match from {
                    AllFrom::Position(position) => position,
                    AllFrom::Start | AllFrom::End => Position(0),
                };
                *looked += to.0.saturating_sub(from.0);
                let is_due = !filter.is_open() && to > from && (*looked >= *checkpoint_interval as u64 || page.at_end);
                if is_due {
                    *looked = 0;
                }
                let checkpoint = is_due.then(|| Position(to.0 - 1));
                Ok(ScanResult { events: page.events, at_end: page.at_end, checkpoint })
            }
        }
    }
}

/// What a subscription waits for.
#[derive(Debug)]
enum Change {
    OfAll(watch::Receiver<Position>),
    OfStream(StreamWatch),
}

impl Change {
    async fn changed(&mut self) {
        match self {
            Self::OfAll(end) => {
                // An error means that the log is closed and no more events will arrive.
                if end.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
            Self::OfStream(watch) => watch.changed().await,
        }
    }
}

/// The version from which to continue after all existing events have been read.
fn next_version(from: StreamFrom, info: &StreamInfo) -> StreamVersion {
    match from {
        StreamFrom::Version(version) => version.max(info.next_version),
        StreamFrom::Start | StreamFrom::End => info.next_version,
    }
}

impl EventStore {
    /// Starts a subscription. Waits for a stream that does not exist yet. `checkpoint_interval` is the number of events
    /// scanned between checkpoints.
    pub fn subscribe(&self, target: Target, from: FollowFrom, checkpoint_interval: usize) -> Subscription {
        let change = match &target {
            Target::Stream(name) => Change::OfStream(self.shard.streams().watch_stream(name.as_str().as_bytes())),
            Target::All(_) => Change::OfAll(self.shard.streams().end()),
        };

        let follow = match target {
            Target::Stream(name) => {
                let next = match from {
                    FollowFrom::Start | FollowFrom::AfterPosition(_) => StreamFrom::Start,
                    // An error here occurs again, and is reported, when the stream is read.
                    FollowFrom::End => self
                        .look_up(&name)
                        .map_or(StreamFrom::End, |found| StreamFrom::Version(found.info.next_version)),
                    FollowFrom::AfterVersion(version) => {
                        StreamFrom::Version(StreamVersion(version.0.saturating_add(1)))
                    }
                };
                Follow::Stream { name, next }
            }
            Target::All(filter) => {
                let next = match from {
                    FollowFrom::Start | FollowFrom::AfterVersion(_) => AllFrom::Start,
                    FollowFrom::End => AllFrom::Position(self.end()),
                    FollowFrom::AfterPosition(position) => AllFrom::Position(Position(position.0.saturating_add(1))),
                };
                Follow::All { filter, next, checkpoint_interval: checkpoint_interval.max(1), looked: 0 }
            }
        };
        Subscription { store: self.clone(), follow, change, ready: VecDeque::new(), is_live: false, is_over: false }
    }
}
