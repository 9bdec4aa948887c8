//! Serves the *catch-up subscriptions* of KurrentDB's clients: the existing events of a stream or of `$all`, and then
//! new ones as they are appended.
//!
//! The server stores nothing for such a subscription, so the client remembers its own position. With a filter, it could
//! receive nothing for a long time. It is therefore also sent *checkpoints*, which say how far the server has searched.
//! Further messages tell it when it has caught up or fallen behind.
//!
//! A *revision* is the number of an event in its stream. `commit_position` converts between the store's *positions*,
//! which number all events from 0, and the client's, which start at 1. A *virtual* stream (`$ce-<category>` or
//! `$et-<type>`) is `$all` with a filter, and uses positions as its revisions.

use std::time::SystemTime;

use daybook_auth::Operation;
use daybook_event_store::{AllFrom, EventScope, EventStore, FollowFrom, Followed, Recorded, StreamFrom, Target};
use daybook_handle::PositionGaps;
use daybook_types::{Position, StreamVersion};
use prost_types::Timestamp;
use uuid::Uuid;

use super::category_and_type_streams::Virtual;
use super::commit_position;
use super::error_code;
use super::filter::EventFilter;
use super::links;
use super::read::{EventFormat, Source};
use super::response_stream::{Answers, End};
use crate::proto::event_store::client::streams::ReadResp;
use crate::proto::event_store::client::streams::read_resp::{
    self, CaughtUp, Checkpoint, Content, FellBehind, SubscriptionConfirmation,
};

/// The type of the event that permanently deletes a stream.
const TOMBSTONE_TYPE: &str = "$streamDeleted";
/// The store reports its progress after scanning this many events.
const SCAN_EVENTS_MAX: usize = 4096;

pub(super) async fn follow(
    store: &EventStore,
    source: Source,
    how: EventFormat,
    answers: &Answers<ReadResp>,
) -> Result<(), End> {
    let begun = begin(store, source).await?;
    store.authorize(Operation::Read, begun.target.scope()).map_err(|error| error_code::denied(&error))?;
    let confirmation = SubscriptionConfirmation { subscription_id: Uuid::new_v4().to_string() };
    answers.send(ReadResp { content: Some(Content::Confirmation(confirmation)) }).await?;
    let gaps = store.shard().streams().gaps();
    let mut follower =
        Follower { store, how, answers, what: begun.what, last: begun.last, last_checkpoint: begun.last, gaps };
    let mut subscription = store.subscribe(begun.target, begun.from, SCAN_EVENTS_MAX);
    while let Some(followed) = subscription.next().await {
        follower.take(followed.map_err(|error| error_code::of_read(&error))?).await?;
    }
    Err(error_code::shutting_down().into())
}

/// The target of a subscription.
enum SubscriptionTarget {
    Stream { name: daybook_event_store::StreamName },
    Virtual(Virtual),
    All { wanted: EventFilter, checkpoint_interval: Option<usize> },
}

struct Start {
    what: SubscriptionTarget,
    target: Target,
    from: FollowFrom,
    /// Revision or position after which it begins, where that is known.
    last: Option<u64>,
}

struct Follower<'a> {
    store: &'a EventStore,
    how: EventFormat,
    answers: &'a Answers<ReadResp>,
    what: SubscriptionTarget,
    /// Revision, or position in `$all`, up to which everything wanted has been sent.
    last: Option<u64>,
    /// The position of the last checkpoint; at first, the position after which the subscription begins.
    last_checkpoint: Option<u64>,
    gaps: PositionGaps,
}

impl SubscriptionTarget {
    fn checkpoint_interval(&self) -> Option<usize> {
        match self {
            Self::All { checkpoint_interval, .. } => *checkpoint_interval,
            Self::Stream { .. } | Self::Virtual(_) => None,
        }
    }
}

async fn begin(store: &EventStore, source: Source) -> Result<Start, End> {
    Ok(match source {
        Source::Stream { name, from } => {
            // `stream_info` below refuses a system stream that does not exist, before the subscription is confirmed.
            store.authorize(Operation::Read, EventScope::Stream(&name)).map_err(|error| error_code::denied(&error))?;
            let info = store.stream_info(&name).await.map_err(|error| error_code::of_read(&error))?;
            let (from, last) = match from {
                StreamFrom::Start => (FollowFrom::Start, None),
                StreamFrom::Version(version) => (FollowFrom::AfterVersion(version), Some(version.0)),
                // Determine the end now, before the confirmation is sent, so that later appends are delivered.
                StreamFrom::End => match info.next_version.0.checked_sub(1) {
                    Some(last) => (FollowFrom::AfterVersion(StreamVersion(last)), Some(last)),
                    None => (FollowFrom::Start, None),
                },
            };
            Start { target: Target::Stream(name.clone()), what: SubscriptionTarget::Stream { name }, from, last }
        }
        Source::Virtual { stream, from, .. } => {
            let target = Target::All(stream.filter.clone());
            let (from, last) = match from {
                StreamFrom::Start => (FollowFrom::Start, None),
                StreamFrom::Version(version) => (FollowFrom::AfterPosition(Position(version.0)), Some(version.0)),
                StreamFrom::End => after_end(store),
            };
            Start { what: SubscriptionTarget::Virtual(stream), target, from, last }
        }
        Source::All { from, wanted, checkpoint_interval } => {
            let target = Target::All(wanted.filter.clone());
            let (from, last) = match from {
                AllFrom::Start => (FollowFrom::Start, None),
                AllFrom::Position(position) => (FollowFrom::AfterPosition(position), Some(position.0)),
                AllFrom::End => after_end(store),
            };
            Start { what: SubscriptionTarget::All { wanted, checkpoint_interval }, target, from, last }
        }
    })
}

/// The start position after the current last event.
fn after_end(store: &EventStore) -> (FollowFrom, Option<u64>) {
    match store.end().0.checked_sub(1) {
        Some(last) => (FollowFrom::AfterPosition(Position(last)), Some(last)),
        None => (FollowFrom::Start, None),
    }
}

impl Follower<'_> {
    async fn take(&mut self, followed: Followed) -> Result<(), End> {
        match followed {
            Followed::Event(recorded) => self.event(*recorded).await,
            Followed::Checkpoint(position) => self.scanned_up_to(position.0).await,
            Followed::CaughtUp { .. } => {
                self.checkpoint_end_of_history().await?;
                let (stream_revision, position) = self.resume_point();
                let caught_up = CaughtUp { timestamp: Some(now()), stream_revision, position };
                Ok(self.answers.send(ReadResp { content: Some(Content::CaughtUp(caught_up)) }).await?)
            }
            Followed::FellBehind { .. } => {
                let (stream_revision, position) = self.resume_point();
                let fell_behind = FellBehind { timestamp: Some(now()), stream_revision, position };
                Ok(self.answers.send(ReadResp { content: Some(Content::FellBehind(fell_behind)) }).await?)
            }
        }
    }

    async fn event(&mut self, recorded: Recorded) -> Result<(), End> {
        let position = recorded.position.0;
        let follow_links = self.how.follow_links;
        match &self.what {
            SubscriptionTarget::Stream { name } => {
                let ended = (recorded.event_type == TOMBSTONE_TYPE).then(|| error_code::stream_deleted(name));
                self.last = Some(recorded.version.map_or(position, |version| version.0));
                self.send(recorded).await?;
                ended.map_or(Ok(()), |status| Err(status.into()))
            }
            SubscriptionTarget::Virtual(stream) => {
                let answer = stream.show(recorded, follow_links).answer(self.how.id_form);
                self.last = Some(position);
                Ok(self.answers.send(answer).await?)
            }
            SubscriptionTarget::All { wanted, .. } => {
                if wanted.passes(&recorded)? {
                    if let Some(previous) = position.checked_sub(1) {
                        self.scanned_up_to(previous).await?;
                    }
                    self.send(recorded).await?;
                }
                self.scanned_up_to(position).await
            }
        }
    }

    async fn send(&self, recorded: Recorded) -> Result<(), End> {
        let resolved = links::resolve(self.store, recorded, self.how.follow_links).await;
        let resolved = resolved.map_err(|error| error_code::of_read(&error))?;
        Ok(self.answers.send(resolved.answer(self.how.id_form)).await?)
    }

    /// Called when the store has scanned all events up to and including `position`, and the matching ones were sent.
    async fn scanned_up_to(&mut self, position: u64) -> Result<(), End> {
        self.last = self.last.max(Some(position));
        let Some(interval) = self.what.checkpoint_interval() else { return Ok(()) };
        let interval = interval as u64;
        loop {
            let due = self.last_checkpoint.map_or(interval.checked_sub(1), |last| last.checked_add(interval));
            // A restore from a backup can have skipped billions of positions. `gaps` has these ranges, and `first_from`
            // jumps over them, so that no checkpoints are sent for them.
            let due = due.map(|due| self.gaps.first_from(Position(due)).0);
            let Some(due) = due.filter(|due| *due <= position) else { return Ok(()) };
            self.checkpoint(due).await?;
        }
    }

    /// Sends a checkpoint at the end of the existing events, so that a client can resume there even if few matched.
    async fn checkpoint_end_of_history(&mut self) -> Result<(), End> {
        match self.last {
            Some(last) if self.what.checkpoint_interval().is_some() => self.checkpoint(last).await,
            _ => Ok(()),
        }
    }

    async fn checkpoint(&mut self, position: u64) -> Result<(), End> {
        if self.last_checkpoint >= Some(position) {
            return Ok(());
        }
        self.last_checkpoint = Some(position);
        let position = commit_position::of(position);
        let checkpoint = Checkpoint { commit_position: position, prepare_position: position, timestamp: Some(now()) };
        Ok(self.answers.send(ReadResp { content: Some(Content::Checkpoint(checkpoint)) }).await?)
    }

    /// Where a new subscription would resume: a revision for a stream, a position for `$all`.
    fn resume_point(&self) -> (Option<i64>, Option<read_resp::Position>) {
        match self.what {
            SubscriptionTarget::Stream { .. } | SubscriptionTarget::Virtual(_) => {
                (self.last.and_then(|last| i64::try_from(last).ok()), None)
            }
            SubscriptionTarget::All { .. } => {
                let position = self
                    .last
                    .map(commit_position::of)
                    .map(|last| read_resp::Position { commit_position: last, prepare_position: last });
                (None, position)
            }
        }
    }
}

fn now() -> Timestamp {
    Timestamp::from(SystemTime::now())
}
