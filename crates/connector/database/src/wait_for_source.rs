//! Lets the running source of a database answer `WAIT FOR SOURCE`, which returns when Daybook has everything that the
//! database had committed.
//!
//! The source works in *rounds*. Between two transactions, it asks the database where its log ends. When it has read
//! and stored everything up to there, the round answers all clients that asked before it began. [`Rounds`] keeps the
//! open rounds, and pauses between them, so that many clients cause no more queries than one.
//!
//! Invariant: a round is reported only after every step up to its position is stored. A round writes no step itself.
//!
//! A *step* is one atomic write of the source, and a `Mark` has the number of the last stored one. The *capture* is the
//! part of the source that reads the database. `CatchUps` says when a client has last asked, and passes the answers
//! back.

use std::collections::VecDeque;
use std::time::Duration;

use daybook_connector_api::source::CatchUps;
use daybook_connector_statements::source::SourceStatus;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::Mark;

/// The pause after the queries of a round, as a multiple of their duration. It limits what clients can cause.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A source that is behind has several open rounds.
const OPEN_MAX: usize = 1024;

/// The rounds of one connection. `P` is a position in the log of the database.
#[derive(Debug)]
pub struct Rounds<P> {
    catch_ups: CatchUps,
    asked: watch::Receiver<Option<Instant>>,
    last_began: Option<Instant>,
    not_before: Instant,
    /// When each round began, and where the log ended after that. The oldest is first.
    open: VecDeque<(Instant, P)>,
}

impl<P: Ord> Rounds<P> {
    pub fn new(catch_ups: CatchUps) -> Self {
        let asked = catch_ups.asked();
        Self { catch_ups, asked, last_began: None, not_before: Instant::now(), open: VecDeque::new() }
    }

    /// Whether the capture must begin a round now.
    pub fn is_due(&self) -> bool {
        *self.asked.borrow() > self.last_began && self.open.len() < OPEN_MAX && Instant::now() >= self.not_before
    }

    /// Waits until [`Self::is_due`]. Cancel-safe.
    pub async fn due(&mut self) {
        let last_began = self.last_began;
        let has_room = self.open.len() < OPEN_MAX;
        // This cannot fail, because `self` holds a sender.
        let _ = self.asked.wait_for(|asked| has_room && *asked > last_began).await;
        if Instant::now() < self.not_before {
            sleep_until(self.not_before).await;
        }
    }

    /// Opens a round. The database has named `end` as the end of its log, in a query that was sent after `began`.
    pub fn begin(&mut self, began: Instant, end: P) {
        self.last_began = Some(began);
        self.not_before = Instant::now() + (began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
        self.open.push_back((began, end));
    }

    pub fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether a capture that has read up to `position` can finish a round.
    pub fn is_reached(&self, position: &P) -> bool {
        self.open.front().is_some_and(|(_, end)| end <= position)
    }

    /// Reports the rounds up to `position` once the step `last_step` is `stored`. That step must be the end of a
    /// transaction, and `status` must describe the tables as of that step.
    pub fn finish(&mut self, position: &P, status: &SourceStatus, last_step: u64, mut stored: watch::Receiver<Mark>) {
        let reached = self.open.iter().take_while(|(_, end)| end <= position).count();
        let Some((began, _)) = self.open.drain(..reached).next_back() else { return };

        let unfinished = status.tables.iter().filter(|table| !table.is_current()).cloned().collect();
        let catch_ups = self.catch_ups.clone();
        tokio::spawn(async move {
            // If the connection ends first, the next one repeats the round.
            if stored.wait_for(|mark| mark.number >= last_step).await.is_ok() {
                catch_ups.complete(began, unfinished);
            }
        });
    }
}

#[cfg(test)]
mod tests;
