//! The second step of a write to a data shard: has the main shard assign offsets to the stored batches.
//!
//! A batch is first *staged* in the data shard, under a number. This file sends the headers of such batches to the main
//! shard in a command called an *order*, and passes the answers on to the waiting producers. Several orders can be in
//! flight. After a failure, it continues with the first batch that the main shard has not ordered.
//!
//! The main shard queues a *decision* for each batch, which the data shard later *places* by appending or discarding
//! the batch. An order also reports which decisions are placed, so that the main shard can forget them. One without
//! headers is sent only for that purpose.
//!
//! A *data shard* is a Raft group that stores the records of some partitions. Only the *main shard*, the group of all
//! members, may assign offsets. This code runs on the leader of the data shard. In `Link`, `main` and `replica` are the
//! handles of the two shards. `OrderProgress` is the main shard's record of this data shard: `ordered` is the first
//! batch that it has not ordered, and `at` the last entry that was reported to it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::{Ordered, Pending, ShardRefusal};
use daybook_state::apply::OrderProgress;
use daybook_types::{BatchNumber, Lsn};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::{Link, backoff};

const HEADERS_MAX: usize = 1024;
/// The proposer of the main shard combines waiting orders. With only one in flight, a batch would often miss an entry.
const IN_FLIGHT_MAX: usize = 8;
/// No client waits for an order without headers. Under load, an order with headers replaces it within this time.
const REPORT_DELAY: Duration = Duration::from_millis(50);

/// The orders of one term. All methods are cancel-safe.
pub(super) struct Orders<'a> {
    link: &'a Link,
    progress: watch::Receiver<OrderProgress>,
    /// The orders that are not answered yet, each with the number after its last batch.
    in_flight: VecDeque<(BatchNumber, Pending<Result<Ordered, ShardRefusal>>)>,
    /// The first batch that was not sent.
    next: BatchNumber,
    /// The last entry of the data shard that an order has reported.
    reported: Lsn,
    report_at: Option<Instant>,
}

/// An order was refused, or its result is not known.
struct Interrupted;

impl<'a> Orders<'a> {
    pub fn new(link: &'a Link, progress: watch::Receiver<OrderProgress>) -> Self {
        let OrderProgress { ordered, at, .. } = *progress.borrow();
        Self { link, progress, in_flight: VecDeque::new(), next: ordered, reported: at, report_at: None }
    }

    /// Runs until it is cancelled.
    pub async fn run(&mut self) {
        let mut applied = self.link.replica.watch_applied();
        let mut backoff = backoff();
        loop {
            match self.step(&mut applied).await {
                Ok(true) => backoff.reset(),
                Ok(false) => {}
                Err(Interrupted) => {
                    self.receive_all().await;
                    sleep(backoff.next_pause()).await;

                    *self = Self::new(self.link, self.progress.clone());
                    self.publish_none_below(self.next);
                }
            }
        }
    }

    /// Gets the answers for which producers still wait.
    pub async fn finish(&mut self) {
        if self.link.answers.receiver_count() == 0 {
            return;
        }

        if self.has_unsent_batches() {
            let _ = self.send().await;
        }
        self.receive_all().await;
    }

    /// Sends an order or waits for one event. Returns whether an order has succeeded.
    async fn step(&mut self, applied: &mut watch::Receiver<Lsn>) -> Result<bool, Interrupted> {
        if *applied.borrow_and_update() > self.reported {
            self.report_at.get_or_insert_with(|| Instant::now() + REPORT_DELAY);
        }

        let has_room = self.in_flight.len() < IN_FLIGHT_MAX;
        if has_room && self.has_unsent_batches() {
            return self.send().await.map(|()| false);
        }

        let report_at = self.report_at.filter(|_| self.in_flight.is_empty());
        tokio::select! {
            biased;
            received = self.receive() => received.map(|()| true),
            Some(()) = async { sleep_until(report_at?).await; Some(()) } => self.send().await.map(|()| false),
            _ = applied.changed(), if has_room => Ok(false),
        }
    }

    fn has_unsent_batches(&self) -> bool {
        self.link.replica.stage_progress().borrow().staged > self.next
    }

    async fn send(&mut self) -> Result<(), Interrupted> {
        let Link { main, replica, .. } = self.link;
        // Only a replaced leader lacks ordered batches. After a recovery, its progress is that of another history.
        if replica.stage_progress().borrow().staged < self.next {
            return Err(Interrupted);
        }

        let order = replica.derived.next_order(replica.id(), self.next, HEADERS_MAX);
        assert!(order.from >= self.next, "batches are ordered in the order of their numbers");
        let next = order.from.plus(order.headers.len() as u64);
        let at = order.at;

        self.in_flight.push_back((next, main.submit(order).await.map_err(|_| Interrupted)?));
        self.next = next;
        self.reported = at;
        self.report_at = None;
        Ok(())
    }

    /// Publishes the answer to the oldest order. Never returns if there is none.
    async fn receive(&mut self) -> Result<(), Interrupted> {
        let Some((end, pending)) = self.in_flight.front_mut() else { return std::future::pending().await };
        let end = *end;
        let result = pending.await.map(|applied| applied.answer);
        self.in_flight.pop_front();

        match result {
            Ok(Ok(ordered)) if ordered.answers.is_empty() => self.publish_none_below(end),
            Ok(Ok(ordered)) => {
                // Otherwise a producer would get the offsets of another batch.
                assert_eq!(
                    ordered.from.plus(ordered.answers.len() as u64),
                    end,
                    "the last answer is for the last batch"
                );
                let _ = self.link.answers.send(Arc::new(ordered));
            }
            failure => {
                tracing::debug!(shard = self.link.replica.id().0, ?failure, "an order failed and will be repeated");
                return Err(Interrupted);
            }
        }
        Ok(())
    }

    async fn receive_all(&mut self) {
        while !self.in_flight.is_empty() {
            let _ = self.receive().await;
        }
    }

    /// Tells the producers that no more answers will come for the batches below `from`. That ends the wait for batches
    /// that were ordered by a command whose answer was lost.
    fn publish_none_below(&self, from: BatchNumber) {
        let _ = self.link.answers.send(Arc::new(Ordered { from, answers: Vec::new() }));
    }
}
