//! Lets clients wait until a source has everything that its database has committed, as in `WAIT FOR SOURCE`.
//!
//! An application that writes to its own database does not learn which entry of Daybook's log will have that write, so
//! it cannot wait for that entry by its number (*LSN*). [`CatchUps`] passes its request to the running source, and the
//! answer back.
//!
//! The source works in *rounds*: it asks the database where its log ends, and reports when everything before that is
//! stored. A round answers all clients that asked before it began, so the load on the database does not depend on their
//! number.

use std::time::Duration;

use daybook_connector_statements::source::{CaughtUp, Polled, SourceState, SourceStatus, SourceTable};
use daybook_types::Lsn;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// How long one request waits. A client repeats it, so a cancelled statement leaves no work behind.
pub(crate) const REQUEST_TIME_MAX: Duration = Duration::from_millis(250);

/// The rounds that clients need, and the last complete one. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct CatchUps {
    asked: watch::Sender<Option<Instant>>,
    completed: watch::Sender<Option<Round>>,
    /// Whether the writer omits the records of a table that it could not write, while the part of the source that reads
    /// the database (the *capture*) has not stopped that table yet. Also the time at which this last changed.
    omission: watch::Sender<(bool, Option<Instant>)>,
}

#[derive(Debug)]
struct Round {
    began: Instant,
    unfinished: Vec<SourceTable>,
}

impl CatchUps {
    /// The latest time at which a client has asked.
    pub fn asked(&self) -> watch::Receiver<Option<Instant>> {
        self.asked.subscribe()
    }

    /// Reports that the log has everything that the database had committed at `began`, except in the `unfinished` tables.
    pub fn complete(&self, began: Instant, unfinished: Vec<SourceTable>) {
        // If the writer has omitted records meanwhile, `unfinished` can lack their table, so the round is repeated.
        let (is_omitting, omitted_until) = *self.omission.borrow();
        if is_omitting || omitted_until >= Some(began) {
            return self.ask(Instant::now());
        }

        self.completed.send_if_modified(|last| {
            let is_later = last.as_ref().is_none_or(|last| last.began < began);
            if is_later {
                *last = Some(Round { began, unfinished });
            }
            is_later
        });
    }

    /// Says whether the writer omits the records of a table that the capture has not stopped yet. Call it before any
    /// such write is confirmed to the capture.
    pub fn set_omitting(&self, is_omitting: bool) {
        if self.omission.borrow().0 != is_omitting {
            self.omission.send_replace((is_omitting, Some(Instant::now())));
        }
    }

    /// Waits briefly for a round that began after the client first asked, which was `age` ago. `applied` returns the
    /// newest LSN that this member has executed. After `NotYet`, the caller repeats the request.
    pub async fn wait(
        &self,
        age: Duration,
        status: &watch::Sender<SourceStatus>,
        applied: impl FnOnce() -> Lsn,
    ) -> Polled<CaughtUp> {
        let state = || status.borrow().state.clone();
        if matches!(state(), SourceState::Paused | SourceState::Stopped { .. }) {
            return Polled::NotYet(state());
        }

        // Another member can have measured the age, with a clock that is slightly faster.
        let now = Instant::now();
        let asked = now.checked_sub(age - age / 100).unwrap_or(now);
        self.ask(asked);

        let mut completed = self.completed.subscribe();
        let unfinished = async {
            let round = completed.wait_for(|round| round.as_ref().is_some_and(|round| round.began >= asked)).await;
            Some(round.ok()?.as_ref()?.unfinished.clone())
        };
        match timeout(REQUEST_TIME_MAX, unfinished).await {
            Ok(Some(unfinished)) => Polled::Reached(CaughtUp { lsn: applied(), unfinished }),
            _ => Polled::NotYet(state()),
        }
    }

    fn ask(&self, at: Instant) {
        self.asked.send_if_modified(|latest| {
            let is_later = *latest < Some(at);
            *latest = Some(at).max(*latest);
            is_later
        });
    }
}
