//! Subscriptions to a view's changes and progress.
//!
//! A subscription has no queue; it reads the view's window of recent changes. A slow subscription gets an error once
//! the window has moved past it, and never blocks the view.

mod switch;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use daybook_types::Lsn;
use tokio::sync::watch;

use crate::change_history::{Change, HistoryGap};
use crate::error::{SnapshotError, SubscriptionError};
use crate::shared::Shared;

/// Changes that are taken from the window at once.
const TAKEN_MAX: usize = 256;
/// A change of this size that is read from the disk is the last one that is taken.
const LOADED_BYTES_MAX: usize = 16 * 1024;

/// Follows one view.
pub struct Subscription {
    view: Arc<Shared>,
    /// Every change up to here was taken.
    at: Lsn,
    /// The last progress reported.
    reported: Option<Lsn>,
    /// The progress to report after the buffered changes.
    due: Option<Lsn>,
    from: Lsn,
    /// The changes of a copied state may not continue the rows that the subscriber has.
    copies: u64,
    taken: VecDeque<Arc<Change>>,
    lsn: watch::Receiver<Lsn>,
}

/// An item of a subscription.
#[derive(Clone, Debug)]
pub enum SubscriptionEvent {
    /// All changes of one step.
    Change(Arc<Change>),
    /// There were no other changes up to this LSN.
    Progress(Lsn),
}

impl Subscription {
    /// Starts after `from`.
    pub(crate) fn new(view: Arc<Shared>, from: Lsn) -> Self {
        let lsn = view.lsn.subscribe();
        let copies = view.copies.load(Ordering::Acquire);
        Self { view, copies, at: from, reported: None, due: None, from, taken: VecDeque::new(), lsn }
    }

    /// The last progress reported. A new subscription from this LSN continues without a gap.
    pub fn at(&self) -> Lsn {
        self.reported.unwrap_or(self.from)
    }

    /// Waits for the next change, or for progress if nothing changed. Cancel safe.
    pub async fn next(&mut self) -> Result<SubscriptionEvent, SubscriptionError> {
        loop {
            if let Some(change) = self.taken.pop_front() {
                return Ok(SubscriptionEvent::Change(change));
            }
            if let Some(lsn) = self.due.take() {
                self.reported = Some(lsn);
                return Ok(SubscriptionEvent::Progress(lsn));
            }
            self.lsn.borrow_and_update();
            if self.switch().await? || self.take()? {
                continue;
            }
            if self.lsn.changed().await.is_err() {
                return Err(SnapshotError::Dropped { view: self.view.name() }.into());
            }
        }
    }

    /// Fetches new changes. Returns false if there is nothing new.
    fn take(&mut self) -> Result<bool, SubscriptionError> {
        let kept = self.view.kept.read();
        if self.view.is_stopped() {
            return Err(self.view.refusal(self.at).into());
        }
        let Some(kept) = kept.as_ref().filter(|kept| kept.is_exact) else { return Ok(false) };
        if self.view.copies.load(Ordering::Acquire) != self.copies {
            return Err(SubscriptionError::FellBehind { view: self.view.name(), at: self.at, resume: kept.lsn });
        }
        let resume = self.view.named_since();
        if self.at < resume {
            return Err(SubscriptionError::FellBehind { view: self.view.name(), at: self.at, resume });
        }
        // The view was reopened from an older checkpoint and is catching up.
        if kept.lsn < self.at {
            return Ok(false);
        }
        let after = kept.window.after(self.at).map_err(|gone| {
            let resume = match gone {
                HistoryGap::Before { oldest } => oldest,
                HistoryGap::Skipped { after, .. } => after,
            };
            SubscriptionError::FellBehind { view: self.view.name(), at: self.at, resume }
        })?;

        // The changes before a failure are still delivered.
        let failure = self.view.first_failure(self.at, kept.lsn);
        let mut is_full = false;
        for piece in after.take_while(|piece| failure.as_ref().is_none_or(|(lsn, _)| piece.lsn < *lsn)) {
            let change = self.view.retained(kept, piece)?;
            let is_large = piece.rows.is_none() && change.batch.rows.get_array_memory_size() > LOADED_BYTES_MAX;
            self.taken.push_back(change);

            is_full = is_large || self.taken.len() == TAKEN_MAX;
            if is_full {
                break;
            }
        }
        let reached = match (self.taken.back(), failure) {
            (None, Some((_, error))) => return Err(error.into()),
            (Some(last), failure) if failure.is_some() || is_full => last.lsn,
            _ => kept.lsn,
        };
        let is_news = self.reported != Some(reached);
        if is_news {
            (self.at, self.due) = (reached, Some(reached));
        }
        Ok(is_news)
    }
}
