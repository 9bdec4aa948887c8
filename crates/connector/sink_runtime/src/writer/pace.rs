//! Decides when the next *round* of a sink begins, in which it sends its new input.
//!
//! Each round that sends rows adds an entry to the log. So a busy sink lets changes collect between its rounds. An idle
//! sink begins at once when its input changes, and so does any sink after a user's *request*, such as that of
//! `WAIT FOR SINK`. The other entries of the log do not wake it.

use std::sync::Arc;
use std::time::Duration;

use daybook_handle::{ShardClient, SinkRequest, SinkRequests};
use tokio::time::{Instant, sleep_until};

use super::Connection;

/// The least time between the starts of two rounds. It is longer if the target commits rarely.
const ROUND_MIN: Duration = Duration::from_millis(10);
const ROUND_MAX: Duration = Duration::from_millis(250);

pub(super) struct Pace {
    shard: ShardClient,
    sink: String,
    interval: Duration,
    round_started: Instant,
    /// Whether the last round has followed the pause after a busy one.
    has_paused: bool,
}

impl Pace {
    pub fn new(Connection { log, target, .. }: &Connection) -> Self {
        Self {
            shard: log.shard.clone(),
            sink: log.name.clone(),
            interval: (target.commit_interval() / 100).clamp(ROUND_MIN, ROUND_MAX),
            round_started: Instant::now(),
            has_paused: false,
        }
    }

    /// The last requests, if they were made since the node began.
    pub fn request(&self) -> SinkRequest {
        self.shard.watch_sink_requests().borrow().get(&self.sink).copied().unwrap_or_default()
    }

    /// Waits after a round that has read input. `known` has the requests that the sink has seen.
    pub async fn after_busy_round(&mut self, known: SinkRequest) {
        self.wait_for_interval(known).await;
        self.round_started = Instant::now();
        self.has_paused = true;
    }

    /// Waits for `input` after a round that has read nothing.
    pub async fn after_idle_round(&mut self, known: SinkRequest, input: impl Future) {
        tokio::select! {
            _ = input => {}
            () = self.new_request(known) => {}
        }

        // An input can also signal all the time without having rows.
        if !std::mem::take(&mut self.has_paused) {
            self.wait_for_interval(known).await;
        }
        self.round_started = Instant::now();
    }

    async fn wait_for_interval(&self, known: SinkRequest) {
        let end = self.round_started + self.interval;
        // A timer would wait for the next millisecond even if its time has passed.
        if end <= Instant::now() {
            return tokio::task::yield_now().await;
        }

        tokio::select! {
            () = sleep_until(end) => {}
            () = self.new_request(known) => {}
        }
    }

    async fn new_request(&self, known: SinkRequest) {
        let is_new = |all: &Arc<SinkRequests>| {
            all.get(&self.sink).is_some_and(|last| last.flush > known.flush || last.parked_edited > known.parked_edited)
        };
        if self.shard.watch_sink_requests().wait_for(is_new).await.is_err() {
            std::future::pending().await
        }
    }
}
