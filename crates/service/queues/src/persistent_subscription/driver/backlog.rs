//! Reports how far each persistent subscription is behind, for the sampler that monitors all readers.
//!
//! On the leader, it asks the tasks of the subscriptions. Other members have only the checkpoints in the log, which can
//! be somewhat behind. Unlike a client's request for statistics, this does not reset the measured rates.
//!
//! A *persistent subscription* is a work queue over events, as in KurrentDB. Its *checkpoint* is the first event that
//! was unfinished when it was last stored. An event that consumers cannot process is *parked* in a separate stream,
//! from which an operator can *replay* it.

use std::time::Duration;

use daybook_event_store::EventStore;
use tokio::time::{Instant, timeout_at};

use super::Subscriptions;
use super::feed::CHECKPOINT_INTERVAL;
use super::parked_stream::Parked;
use super::task::Request;
use crate::persistent_subscription::core::{Group, Lane, Phase};
use crate::persistent_subscription::definition::{Definition, Source};
use crate::persistent_subscription::stored_format;

/// After this time, the stored checkpoints are used for the tasks that have not answered.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// How much a persistent subscription has left to deliver. The optional fields are known only on the member that runs
/// it.
#[derive(Debug, Default)]
pub struct Backlog {
    /// The version or position of the first unfinished event.
    pub next: u64,
    /// How far `next` can be behind, because it is a stored checkpoint.
    pub uncertainty: u64,
    /// Events that were acknowledged, skipped or parked since the subscription started.
    pub finished: Option<u64>,
    /// The number of unfinished events. It is known only if the subscription has all of them in its buffer.
    pub unfinished: Option<u64>,
    pub consumers: Option<usize>,
    pub parked: u64,
    /// The parked events below this version are being replayed.
    replayed: u64,
}

/// The backlog of each stored subscription. On a follower, `running` is `None`, and the stored checkpoints are used.
pub async fn backlogs(store: &EventStore, running: Option<Subscriptions>) -> Vec<(Definition, Backlog)> {
    let mut all = Vec::new();
    let deadline = Instant::now() + WAIT_MAX;
    for (_, body) in store.shard().subscriptions() {
        let Ok((progress, definition)) = stored_format::decode(&body) else { continue };
        let name = definition.name();

        let ask = async { running.as_ref()?.ask(&name, |answer| Request::Backlog { answer }).await.ok() };
        let answer = timeout_at(deadline, ask).await.ok().flatten();
        let mut backlog = answer.unwrap_or_else(|| Backlog::at_checkpoint(progress.checkpoint, &definition));

        if let Ok(stream) = name.parked_stream()
            && let Ok((first, end)) = Parked::new(store.clone(), stream).range().await
        {
            backlog.parked = end.saturating_sub(first.max(backlog.replayed));
        }
        all.push((definition, backlog));
    }
    all
}

impl Backlog {
    pub(super) fn of(group: &Group) -> Self {
        let figures = group.figures();
        let is_all_buffered = group.phase() == Phase::Live && group.room() > figures.fresh;
        Self {
            next: figures.floor,
            finished: Some(group.finished()),
            unfinished: is_all_buffered.then_some((figures.fresh + figures.retrying + figures.held) as u64),
            consumers: Some(group.consumers()),
            replayed: group.next_number(Lane::Replay),
            ..Self::default()
        }
    }

    fn at_checkpoint(next: u64, Definition { source, settings, .. }: &Definition) -> Self {
        let has_timer = settings.checkpoint_after_ms > 0;
        // A checkpoint is stored only after some progress. A filtered source also reports the events that it has
        // skipped only at intervals.
        let unstored = if has_timer { settings.min_checkpoint_count } else { settings.max_checkpoint_count };
        let filtered = if matches!(source, Source::Stream(_)) { 0 } else { CHECKPOINT_INTERVAL as u64 };
        Self { next, uncertainty: u64::from(unstored) + filtered, ..Self::default() }
    }
}
