//! The job of one view in the pool: opens stored state, follows the log and shuts down.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use daybook_query::SqlError;
use daybook_relation::{Decoder, Relation};
use daybook_shards::ShardClient;
use daybook_types::{Lsn, NodeId, TimestampMs};
use futures::FutureExt;
use futures::future::{select, select_all};
use parking_lot::Mutex;
use thiserror::Error;

use crate::compiled::Compiled;
use crate::definition::ViewDefinition;
use crate::live::Live;
use crate::log_chunks::LogChunks;
use crate::memory_budget::MemoryShare;
use crate::options::ViewOptions;
use crate::removed_input::ViewOrigin;
use crate::shared::{SharedView, Stop};
use crate::status::ViewState;
use crate::step::{broken_invariant, relation_failed};
use crate::wake_ups::{Ticks, WakeUps};

/// When an allocation fails, Arrow panics with this text. Other code ends the process.
const ARROW_OUT_OF_MEMORY: &str = "failed to allocate memory";

/// How often a view trims its change window and updates its status.
pub(crate) const TICK: Duration = Duration::from_secs(1);
/// The multiplier of the retry pause when an operator must act.
const BLOCKED_PAUSE_FACTOR: u32 = 10;
/// Maximum rebuilds caused by topics changing while the view reads them.
const STARTS_MAX: usize = 10;

/// The context in which a view runs.
pub(crate) struct Runner {
    pub shared: Arc<SharedView>,
    pub compiled: Compiled,
    pub definition: ViewDefinition,
    /// Distinguishes this definition from earlier and later ones with the same name.
    pub version: Lsn,
    pub origin: ViewOrigin,
    /// Whether the view was created while this process was running, and does not continue the result of another state.
    pub is_new: bool,
    /// The last LSN at which a check found that the log can produce the state again.
    pub complete_at: Mutex<Option<Lsn>>,
    pub shard: ShardClient,
    pub log_chunks: LogChunks,
    pub dir: PathBuf,
    pub options: ViewOptions,
    pub memory: MemoryShare,
    pub wake_ups: Arc<WakeUps>,
    /// No step should end before this LSN, because compaction has made an earlier cut of the input unreadable, or
    /// the result at such a cut does not fit in memory.
    pub readable_from: Mutex<Lsn>,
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
    /// Input was removed, but a new build loses nothing: no client has read the result, or the log can produce it again.
    #[error("{0}")]
    RestartBackfill(String),
    /// The changes of a table no longer continue what the view has read. It has no other input than stored rows, so a new
    /// build loses nothing.
    #[error("{0}")]
    Reload(String),
    /// The stored rows of a table do not fit its definition, its topic or an erasure.
    #[error("the table is written again")]
    Rewrite,
    /// The state in memory is unusable; reopen the last checkpoint.
    #[error("{0}")]
    Reopen(String),
    /// An external failure, such as a disk error. Retry from the last checkpoint until it is fixed.
    #[error("{0}")]
    Blocked(String),
    /// Like `Blocked`, but a later change of the data can be the fix, so the retry skips to the latest position.
    #[error("{0}")]
    OutOfMemory(String),
    /// A stop was requested.
    #[error("stopped")]
    Stopped,
}

impl Runner {
    /// Runs until a stop is requested or the view stalls.
    pub async fn run(self) {
        let ended = AssertUnwindSafe(self.work()).catch_unwind().await;
        let name = self.shared.name();
        // Handles may outlive the runner. Drop the result, which would keep the tables open.
        *self.shared.kept.write() = None;

        // A stalled view keeps its hold, because it continues after a restart.
        if self.version == Lsn(0) {
            self.shared.hold.release();
        }

        let can_quote_values = matches!(ended, Ok(Err(RunError::InvalidRow(_))) | Err(_));
        let reason = match ended {
            Ok(Ok(()) | Err(RunError::Stopped)) => {
                let stop = *self.shared.stop.borrow();
                tracing::debug!(view = %name, ?stop, "view closed");
                self.shared.set_state(if stop == Stop::Drop { ViewState::Dropped } else { ViewState::Closed });
                return;
            }
            // Dropping a view interrupts its functions.
            Ok(Err(_)) if *self.shared.stop.borrow() == Stop::Drop => return self.shared.set_state(ViewState::Dropped),
            Ok(Err(error)) => error.to_string(),
            Err(panic) if panic_text(&*panic).starts_with(ARROW_OUT_OF_MEMORY) => {
                "a step needs more memory than sql.process_memory_bytes_max; raise it and restart the server".to_owned()
            }
            Err(panic) => broken_invariant(panic_text(&*panic)).to_string(),
        };

        // A dropped view can see the deletion of its topic before it is stopped. A temporary one reports to its client.
        if self.shard.definitions().get(&name).is_some() {
            let reason = if can_quote_values { "its query failed; daybook.views has the reason" } else { &reason };
            tracing::error!(view = %name, %reason, "view stalled");
        }
        self.shared.set_state(ViewState::Stalled { reason });
    }

    async fn work(&self) -> Result<(), RunError> {
        if self.is_new && !self.dir.exists() {
            self.begin_first_build();
        }

        self.copy_arriving()?;

        let mut starts = 0;
        loop {
            let ended = match self.follow().await {
                Err(RunError::Rewrite) => match self.rewrite_table() {
                    Ok(()) => continue,
                    failed => failed,
                },
                ended => ended,
            };
            // The result visible to readers uses the tables that are about to be reopened.
            match ended {
                Err(RunError::Rebuild(reason)) if starts < STARTS_MAX => {
                    starts += 1;
                    self.rebuild_when_possible(&reason)?;
                }
                Err(RunError::RestartBackfill(reason)) if starts < STARTS_MAX => {
                    starts += 1;
                    self.discard_state(&reason)?;
                }
                Err(RunError::Reload(reason)) => self.reload(&reason)?,
                Err(RunError::InputLost(reason)) => self.recover_from_others(reason, None)?,
                Err(RunError::Incomplete(node)) => self.copy_from(node)?,
                Err(RunError::Reopen(reason)) => {
                    tracing::warn!(view = %self.shared.name(), %reason, "resuming from the view's last checkpoint");
                    if self.rest(ViewState::Opening, self.options.retry_pause) {
                        return Err(RunError::Stopped);
                    }
                }
                Err(RunError::Blocked(reason)) => self.rest_blocked(&reason)?,
                Err(RunError::OutOfMemory(reason)) => {
                    self.rest_blocked(&reason)?;
                    *self.readable_from.lock() = self.shard.applied();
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

    fn reload(&self, reason: &str) -> Result<(), RunError> {
        if self.version == Lsn(0) {
            return Err(RunError::Stalled(format!("{reason}; subscribe again")));
        }

        self.shared.copies.fetch_add(1, Ordering::AcqRel);
        self.shared.set_state(ViewState::Opening);
        self.discard_state(reason)
    }

    fn rebuild_when_possible(&self, cause: &str) -> Result<(), RunError> {
        loop {
            match self.rebuild_without_loss(cause) {
                Err(RunError::Blocked(reason)) => self.rest_blocked(&reason)?,
                result => return result,
            }
        }
    }

    fn rest_blocked(&self, reason: &str) -> Result<(), RunError> {
        if daybook_shards::is_new_error(&format_args!("{}: {reason}", self.shared.name())) {
            tracing::error!(view = %self.shared.name(), %reason, "view stalled; retrying");
        }

        let reason = format!("{reason}; the view resumes automatically once this is fixed");
        let is_stopped = self.rest(ViewState::Stalled { reason }, self.options.retry_pause * BLOCKED_PAUSE_FACTOR);
        if is_stopped { Err(RunError::Stopped) } else { Ok(()) }
    }

    /// Each iteration is one turn in the pool.
    async fn follow(&self) -> Result<(), RunError> {
        self.wait_for_earlier_run()?;
        self.wait_for_topic().await?;
        if let Some(topic) = &self.definition.topic {
            self.shared.create_changelog_topic(topic).await;
        }
        let mut live = Live::open(self)?;
        let interest = &self.shared.interest;
        loop {
            // Subscribe first, so that a change during this turn causes another one.
            let mut stop = self.shared.stop.subscribe();
            let upstreams = live.upstreams();
            let mut signals: Vec<_> = upstreams.iter().map(|view| view.lsn.subscribe()).collect();
            signals.push(interest.requested.subscribe());

            let requested = *stop.borrow_and_update();
            match requested {
                Stop::Not => {}
                Stop::Close => return live.checkpoint(),
                Stop::Abandon | Stop::Drop => return Err(RunError::Stopped),
            }

            *interest.ticks.lock() = Ticks::All;
            let has_more = self.take_turn(&mut live)?;
            *interest.ticks.lock() = live.needed_ticks();
            self.watch_inputs(&mut live, &upstreams);
            if has_more {
                let_others_run().await;
            } else {
                let signaled = select_all(signals.iter_mut().map(|signal| Box::pin(signal.changed())));
                select(signaled, std::pin::pin!(stop.changed())).await;
            }
        }
    }

    /// Returns whether there may be more to do.
    fn take_turn(&self, live: &mut Live<'_>) -> Result<bool, RunError> {
        let is_temporary = self.version == Lsn(0);
        if is_temporary && self.shared.has_erased_rows.load(Ordering::Acquire) {
            return Err(RunError::Stalled("records of its input were erased; subscribe again".to_owned()));
        }

        if self.shared.wants_rebuild.load(Ordering::Acquire) {
            *self.shared.kept.write() = None;
            self.shared.wants_rebuild.store(false, Ordering::Release);
            return Err(RunError::Rebuild("the stored rows differ from the topic".to_owned()));
        }

        live.take_turn()
    }

    fn watch_inputs(&self, live: &mut Live<'_>, upstreams: &[Arc<SharedView>]) {
        let inherited = upstreams.iter().flat_map(|view| view.interest.topics.lock().clone());
        let topics = live.topics().into_iter().chain(inherited);
        self.wake_ups.watch(&self.shared.interest, topics.collect());

        if let Some(pause) = live.request_tick().filter(|pause| *pause < TICK) {
            self.wake_ups.set_timer(&self.shared.interest, Instant::now() + pause);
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

    /// The state of a view that reads the topics of tables with keys has the bytes of those keys.
    pub fn decoder(&self, relation: &Relation) -> Result<Decoder, RunError> {
        let decoder = relation.decoder(&self.shard).map_err(relation_failed)?;
        Ok(if self.compiled.reads_stored_tables { decoder } else { decoder.with_key_bytes() })
    }

    pub fn now(&self) -> TimestampMs {
        TimestampMs(self.shared.clock.now_ms())
    }

    pub fn is_stopping(&self) -> bool {
        *self.shared.stop.borrow() != Stop::Not
    }
}

/// Runs `work`, and turns a panic, such as that of an arithmetic overflow, into an error.
pub(crate) fn catching_panics<T>(work: impl FnOnce() -> Result<T, SqlError>) -> Result<T, SqlError> {
    let caught = std::panic::catch_unwind(AssertUnwindSafe(work));
    caught.unwrap_or_else(|panic| Err(SqlError::internal(panic_text(&*panic).to_owned())))
}

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no reason given")
}

/// Ends the turn, and puts the view at the end of the pool's queue.
async fn let_others_run() {
    let mut has_waited = false;
    let wait_once = |context: &mut Context<'_>| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    };
    std::future::poll_fn(wait_once).await;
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
