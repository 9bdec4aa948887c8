//! The handle with which a program reads the states of a running *fold*, such as the balance of each account, which the
//! engine computes from the events of a category.
//!
//! A read notes where the log ends, and waits until the fold has published its states as of that point or a later one.
//!
//! A *category* is the group of event streams whose names have the same part before the first hyphen, such as `order`
//! for `order-17`. The *position* of an event is its number in the order of all events. A *scavenge* removes deleted
//! events from the disk. An *erasure* permanently removes chosen records, usually those of one person.

use std::marker::PhantomData;
use std::sync::Arc;

use daybook_event_store::StreamName;
use daybook_types::Position;
use tokio::sync::{Notify, watch};

use super::checkpoint::States;
use super::input::{LogEnd, LogWatch};
use super::{FoldError, FoldState, run_blocking};

/// Reads the states of a fold. Clones are cheap. The fold runs until it fails or its [`Daybook`](crate::Daybook) is
/// closed, even if all handles are dropped. A handle does not keep the directory open.
#[derive(Debug)]
pub struct FoldHandle<S> {
    progress: watch::Receiver<FoldProgress>,
    log: LogWatch,
    /// Makes an idle fold check its files.
    wake: Arc<Notify>,
    /// If the keys are the names of streams, the category whose topic the fold reads. `None` if the fold computes its keys.
    category: Option<String>,
    state: PhantomData<fn() -> S>,
}

/// How far a fold is, and what its states lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FoldStatus {
    /// The fold has handled all events before this position. Compare it with [`Daybook::end`](crate::Daybook::end).
    pub position: Position,
    /// Whether the fold has continued from a checkpoint, or why it has begun with the first event.
    pub start: FoldStart,
    /// The events that the states lack because retention or a scavenge had removed them.
    pub missing_events: u64,
    /// The events that the states lack, and that precede an erasure in the category. The log does not record which of
    /// them were erased, so this includes those that a scavenge has removed.
    pub erased_events: u64,
}

/// Where the present states of a fold come from. In all cases but the first, it has begun with the first event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FoldStart {
    /// The fold has continued from its checkpoint.
    Checkpoint,
    /// No state was stored under this name.
    New,
    /// The stored states belonged to another version.
    VersionChanged,
    /// The files of the stored states were damaged.
    Damaged,
    /// The states were computed from events that the category does not have. The log was restored or replaced, the
    /// topic was deleted or indexed again, or the fold had another category.
    OtherEvents,
    /// Data of the category was erased.
    Erasure,
}

/// What a fold publishes after each step.
#[derive(Clone, Debug)]
pub(super) struct FoldProgress {
    pub status: FoldStatus,
    /// The states as of an earlier end of the log. `None` while they are being built.
    pub readable: Option<(LogEnd, States)>,
    /// Why the fold has stopped.
    pub error: Option<FoldError>,
}

impl<S: FoldState> FoldHandle<S> {
    /// Returns the state of `key`, or `None` if no event has this key or its stream was deleted.
    ///
    /// The state includes every append, deletion and erasure that returned before this call, and never a part of an
    /// append. While the fold is being built, the call waits. It can be cancelled, for example by a timeout.
    ///
    /// # Errors
    /// The error that has stopped the fold, [`FoldError::State`] if the type of the state has changed without a new
    /// version, and [`FoldError::Storage`] if the files cannot be read. If the keys are streams,
    /// [`FoldError::OtherStream`] for a stream whose events the fold does not read.
    pub async fn get(&self, key: &str) -> Result<Option<S>, FoldError> {
        self.check_stream(key)?;
        let (_, states) = self.wait().await?;
        let key = key.to_owned();
        let found = run_blocking(move || states.get::<S>(&key)).await;

        if matches!(found, Err(FoldError::Storage { .. })) {
            self.wake.notify_one();
        }
        Ok(found?.map(|(state, _)| state))
    }

    /// Waits like [`Self::get`], and returns the status. Call it at the start of a program to wait for a build.
    ///
    /// # Errors
    /// The error that has stopped the fold.
    pub async fn caught_up(&self) -> Result<FoldStatus, FoldError> {
        Ok(self.wait().await?.0)
    }

    /// The status now, without waiting.
    pub fn status(&self) -> FoldStatus {
        self.progress.borrow().status
    }

    pub(super) fn new(
        progress: watch::Receiver<FoldProgress>,
        log: LogWatch,
        wake: Arc<Notify>,
        category: Option<String>,
    ) -> Self {
        Self { progress, log, wake, category, state: PhantomData }
    }

    /// A stream such as `cart_<uuid>` is not in the topic `cart`, so a fold over that category has no state for it. The
    /// answer `None` would tell the program that the stream has no events.
    fn check_stream(&self, key: &str) -> Result<(), FoldError> {
        let Some(category) = &self.category else { return Ok(()) };
        match StreamName::new(key).map(|stream| stream.topic().to_string()) {
            Ok(topic) if topic != *category => {
                Err(FoldError::OtherStream { stream: key.to_owned(), topic, category: category.clone() })
            }
            _ => Ok(()),
        }
    }

    async fn wait(&self) -> Result<(FoldStatus, States), FoldError> {
        let wanted = self.log.end();
        let mut receiver = self.progress.clone();
        loop {
            // A dropped engine cancels the task, which then publishes no error.
            let has_ended = receiver.has_changed().is_err();
            let FoldProgress { status, readable, error } = receiver.borrow_and_update().clone();
            if let Some(error) = error.or(has_ended.then_some(FoldError::Closed)) {
                return Err(error);
            }
            if let Some((_, states)) = readable.filter(|(end, _)| end.includes(wanted)) {
                return Ok((status, states));
            }
            receiver.changed().await.map_err(|_| FoldError::Closed)?;
        }
    }
}

impl<S> Clone for FoldHandle<S> {
    fn clone(&self) -> Self {
        Self {
            progress: self.progress.clone(),
            log: self.log.clone(),
            wake: Arc::clone(&self.wake),
            category: self.category.clone(),
            state: PhantomData,
        }
    }
}
