//! The thread of one view: opens stored state, follows the log and shuts down.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use daybook_shards::ShardClient;
use daybook_types::{Lsn, NodeId, TimestampMs};
use thiserror::Error;
use tokio::sync::watch;

use crate::compiled::Compiled;
use crate::definition::ViewDefinition;
use crate::options::ViewOptions;
use crate::shared::{Shared, Stop};
use crate::status::ViewState;
use crate::step::Live;

/// How often a view trims its change window and updates its status.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// The multiplier of the retry pause when an operator must act.
const BLOCKED_PAUSE_FACTOR: u32 = 10;
/// Maximum rebuilds caused by topics changing while the view reads them.
const STARTS_MAX: usize = 10;
/// The minimum interval between wakeups while the view has no new input.
const IDLE_PAUSE: Duration = Duration::from_millis(1);

/// The context in which a view runs.
pub(crate) struct Runner {
    pub shared: Arc<Shared>,
    pub compiled: Compiled,
    pub definition: ViewDefinition,
    /// Distinguishes this definition from earlier and later ones with the same name.
    pub version: Lsn,
    pub shard: ShardClient,
    pub dir: PathBuf,
    pub options: ViewOptions,
}

/// Why a view stopped processing. Only `InvalidRow` may quote values, because the other reasons are logged.
#[derive(Debug, Error)]
pub(crate) enum RunError {
    /// A permanent failure. The reason includes the remedy.
    #[error("{0}")]
    Stalled(String),
    /// Like `Stalled`, caused by a row.
    #[error("{0}")]
    InvalidRow(String),
    /// Like `Stalled`, unless another member has read the input that was removed.
    #[error("{0}")]
    InputLost(String),
    #[error("node {0} has built the view from other input")]
    Incomplete(NodeId),
    /// The stored state is unusable; rebuild from the beginning, if the input still exists.
    #[error("{0}")]
    Rebuild(String),
    /// Input was removed during the first build, whose result no client has read.
    #[error("{0}")]
    RestartBackfill(String),
    /// The state in memory is unusable; reopen the last checkpoint.
    #[error("{0}")]
    Reopen(String),
    /// An external failure, such as a disk error. Retry from the last checkpoint until it is fixed.
    #[error("{0}")]
    Blocked(String),
    /// A stop was requested.
    #[error("stopped")]
    Stopped,
}

impl Runner {
    /// Runs until a stop is requested or the view stalls.
    pub fn run(self) {
        let name = &self.shared.name;
        let ended = catch_unwind(AssertUnwindSafe(|| self.work()));
        // Handles may outlive the runner. Drop the result, which would keep the tables open.
        *self.shared.kept.write() = None;

        let can_quote_values = matches!(ended, Ok(Err(RunError::InvalidRow(_))) | Err(_));
        let reason = match ended {
            Ok(Ok(()) | Err(RunError::Stopped)) => {
                let stop = *self.shared.stop.borrow();
                tracing::debug!(view = %name, ?stop, "view closed");
                self.shared.set_state(if stop == Stop::Drop { ViewState::Dropped } else { ViewState::Closed });
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(panic) => {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason given");
                format!("internal error: {text}. Restart the server; if it happens again, report it")
            }
        };

        // A dropped view can see the deletion of its topic before it is stopped. A temporary one reports to its client.
        if self.shard.definitions().get(name).is_some() {
            let reason = if can_quote_values { "its query failed; daybook.views has the reason" } else { &reason };
            tracing::error!(view = %name, %reason, "view stalled");
        }
        self.shared.set_state(ViewState::Stalled { reason });
    }

    fn work(&self) -> Result<(), RunError> {
        let mut starts = 0;
        loop {
            let ended = Live::open(self).and_then(|mut live| self.follow(&mut live));
            // The result visible to readers uses the tables that are about to be reopened.
            match ended {
                Err(RunError::Rebuild(reason)) if starts < STARTS_MAX => {
                    starts += 1;
                    self.rebuild_without_loss(&reason)?;
                }
                Err(RunError::RestartBackfill(reason)) if starts < STARTS_MAX => {
                    starts += 1;
                    self.discard_state(&reason)?;
                }
                Err(RunError::InputLost(reason)) => self.recover_from_others(reason, None)?,
                Err(RunError::Incomplete(node)) => self.copy_from(node)?,
                Err(RunError::Reopen(reason)) => {
                    tracing::warn!(view = %self.shared.name, %reason, "resuming from the view's last checkpoint");
                    if self.rest(ViewState::Opening, self.options.retry_pause) {
                        return Err(RunError::Stopped);
                    }
                }
                Err(RunError::Blocked(reason)) => {
                    if daybook_shards::is_new_error(&format_args!("{}: {reason}", self.shared.name)) {
                        tracing::error!(view = %self.shared.name, %reason, "view stalled; retrying");
                    }
                    let reason = format!("{reason}; the view resumes automatically once this is fixed");
                    if self.rest(ViewState::Stalled { reason }, self.options.retry_pause * BLOCKED_PAUSE_FACTOR) {
                        return Err(RunError::Stopped);
                    }
                }
                Err(RunError::Rebuild(reason) | RunError::RestartBackfill(reason)) => {
                    return Err(RunError::Stalled(format!(
                        "{reason}; this interrupted all {STARTS_MAX} attempts to rebuild the view. Restart the \
                         server, or drop the view and create it again"
                    )));
                }
                ended => return ended,
            }
        }
    }

    fn follow(&self, live: &mut Live<'_>) -> Result<(), RunError> {
        let mut applied = self.shard.watch_applied();
        let mut stop = self.shared.stop.subscribe();
        live.resume_changelog()?;
        loop {
            match *stop.borrow_and_update() {
                Stop::Not => {}
                Stop::Close => return live.checkpoint(),
                Stop::Abandon | Stop::Drop => return Err(RunError::Stopped),
            }
            applied.borrow_and_update();
            let began = Instant::now();
            live.follow_leadership()?;
            let has_moved = live.pass()?;
            live.reconcile_changelog()?;
            if self.shared.wants_checkpoint.swap(false, Ordering::AcqRel) || live.is_checkpoint_due() {
                live.checkpoint()?;
            }
            if live.ticked.elapsed() >= TICK {
                live.tick();
                live.prefer_better_state()?;
            }
            if !has_moved {
                wait(&mut applied, &mut stop, TICK);
                thread::sleep(IDLE_PAUSE.saturating_sub(began.elapsed()));
            }
        }
    }

    /// Reports `state` and pauses. Returns true if a stop was requested.
    pub fn rest(&self, state: ViewState, pause: Duration) -> bool {
        *self.shared.kept.write() = None;
        self.shared.set_state(state);
        let mut stop = self.shared.stop.subscribe();
        let until = Instant::now() + pause;
        while *stop.borrow_and_update() == Stop::Not && Instant::now() < until {
            park_on(std::pin::pin!(stop.changed()), until);
        }
        *self.shared.stop.borrow() != Stop::Not
    }

    pub fn now(&self) -> TimestampMs {
        TimestampMs(self.shared.clock.now_ms())
    }

    pub fn is_stopping(&self) -> bool {
        *self.shared.stop.borrow() != Stop::Not
    }
}

fn wait(applied: &mut watch::Receiver<Lsn>, stop: &mut watch::Receiver<Stop>, time_max: Duration) {
    let until = Instant::now() + time_max;
    let changed = futures::future::select(Box::pin(applied.changed()), Box::pin(stop.changed()));
    park_on(std::pin::pin!(changed), until);
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Waits on this thread, without a runtime, which may be gone already while a view ends.
pub(crate) fn park_on<T>(mut future: std::pin::Pin<&mut impl Future<Output = T>>, until: Instant) -> Option<T> {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut context = Context::from_waker(&waker);
    loop {
        if let Poll::Ready(ready) = future.as_mut().poll(&mut context) {
            return Some(ready);
        }
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return None;
        }
        thread::park_timeout(left);
    }
}
