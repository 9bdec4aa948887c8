//! The job that maintains one relation (a materialized view or a table with a key), from its start until it is closed,
//! dropped or stalled. `views/jobs.rs` starts it in the pool of threads.
//!
//! The runner opens the last checkpoint as a `Live`, and gives it *turns*. In each turn, the relation processes its new
//! input. Between turns, the job waits for a wake-up without holding a thread.
//!
//! After an error, the state in memory can be half updated. The runner therefore always drops the `Live`, and the kind
//! of the `RunError` decides what happens before it opens the relation again:
//!
//! | Error | What the runner does |
//! |---|---|
//! | `Reopen`, `Blocked` | It pauses, and continues from the last checkpoint. |
//! | `OutOfMemory`, `UnfitValue` | The same, but it skips to the latest LSN, where the data may be corrected. |
//! | `DiskShortage` | It waits until enough space is free. |
//! | `Reload`, `RestartBackfill` | It discards the state, because a new build loses nothing. |
//! | `Rebuild` | It discards the state only if the log still has all input (`rebuild.rs`). |
//! | `InputLost`, `Incomplete` | It copies the state of another member (`other_members.rs`). |
//! | `Rewrite` | It writes the rows of a table again (`table/rewrite.rs`). |
//! | `Stalled`, `InvalidRow`, a panic | It ends. Queries fail with the reason, and the state stays on disk. |
//!
//! For example, if the disk fails during a checkpoint, the error is `Blocked`. The view reports that it is stalled,
//! tries again every ten seconds, and resumes by itself when the disk works.
//!
//! The `RunContext` has what outlives each `Live`, such as the plan and the directory. To skip to the latest LSN, the
//! runner sets its `earliest_step_end`, which makes the next update cover all writes up to there.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Instant;

use daybook_query::SqlError;
use futures::FutureExt;
use futures::future::{select, select_all};

use crate::maintain::earlier_run::pass_result_to;
use crate::maintain::live::Live;
use crate::maintain::run_context::RunContext;
use crate::relation::changelog::create_changelog_topic;
use crate::relation::{Stop, StoredRelation};
use crate::resources::wake_ups::{TICK, Ticks};
use crate::store::state_dir::has_checkpoint;
use crate::types::run_error::{RunError, broken_invariant};
use crate::types::status::ViewState;

/// When an allocation fails, Arrow panics with this text. Other code ends the process.
const ARROW_OUT_OF_MEMORY: &str = "failed to allocate memory";

/// The multiplier of the retry pause when an operator must act.
const BLOCKED_PAUSE_FACTOR: u32 = 10;
/// Maximum rebuilds caused by topics changing while the view reads them.
const STARTS_MAX: usize = 10;

/// Opens a relation, gives it turns, and decides how it continues after each [`RunError`].
pub(crate) struct Runner {
    context: RunContext,
}

impl Runner {
    pub fn new(context: RunContext) -> Self {
        Self { context }
    }

    /// Runs until a stop is requested or the view stalls.
    pub async fn run(self) {
        let ended = AssertUnwindSafe(self.work()).catch_unwind().await;
        let name = self.context.shared.name();
        // Handles may outlive the runner. Drop the result, which would keep the tables open.
        self.context.shared.states.withdraw();
        self.context.shared.states.clear_frozen();
        self.context.shared.registration.set_earlier_result(None);
        self.context.shared.registration.take_open_store();

        // The *hold* makes the inputs keep the changes that this view has not stored. A stalled view keeps it, because
        // it continues after a restart. A temporary view, which belongs to a subscription, never does.
        if self.context.is_temporary {
            self.context.shared.hold.release();
        }

        let can_quote_values = matches!(ended, Ok(Err(RunError::InvalidRow(_))) | Err(_));
        let reason = match ended {
            Ok(Ok(()) | Err(RunError::Stopped)) => {
                let stop = self.context.shared.requests.stop();
                tracing::debug!(view = %name, ?stop, "view closed");
                self.context.shared.set_state(if stop == Stop::Drop { ViewState::Dropped } else { ViewState::Closed });
                return;
            }
            // Dropping a view interrupts its functions.
            Ok(Err(_)) if self.context.shared.requests.stop() == Stop::Drop => {
                return self.context.shared.set_state(ViewState::Dropped);
            }
            Ok(Err(error)) => error.to_string(),
            Err(panic) if panic_text(&*panic).starts_with(ARROW_OUT_OF_MEMORY) => {
                "a step needs more memory than sql.process_memory_bytes_max; raise it and restart the server".to_owned()
            }
            Err(panic) => broken_invariant(panic_text(&*panic)).to_string(),
        };

        // A dropped view can see the deletion of its topic before it is stopped. A temporary one reports to its client.
        if self.context.shard.definitions().get(&name).is_some() {
            let reason = if can_quote_values { "its query failed; daybook.views has the reason" } else { &reason };
            tracing::error!(view = %name, %reason, "view stalled");
            self.context.shared.note_error(reason);
        }
        self.context.shared.set_state(ViewState::Stalled { reason });
    }

    async fn work(&self) -> Result<(), RunError> {
        if self.context.is_new && !self.context.dir.exists() {
            self.context.begin_first_build();
        }

        // The previous job of this state no longer needs the changes of its inputs. If the relation is new on this
        // member, its state is copied from another one where that is faster.
        self.context.take_over_from_earlier_run()?;
        self.context.copy_arriving()?;

        let mut starts = 0;
        loop {
            let followed = self.follow().await;
            if !matches!(followed, Err(RunError::Reopen(_))) {
                self.end_reopening();
            }

            let ended = match followed {
                Err(RunError::Rewrite) => match self.context.rewrite_table() {
                    Ok(()) => continue,
                    failed => failed,
                },
                ended => ended,
            };
            // The published rows keep the store open. So the arms that open it again first withdraw them, for example
            // through `withdraw_and_pause`.
            match ended {
                Err(RunError::Rebuild(reason)) if starts < STARTS_MAX => {
                    starts += 1;
                    self.rebuild_when_possible(&reason)?;
                }
                Err(RunError::RestartBackfill(reason)) if starts < STARTS_MAX => {
                    starts += 1;
                    self.context.discard_state(&reason)?;
                }
                Err(RunError::Reload(reason)) => self.reload(&reason)?,
                Err(RunError::InputLost(reason)) => self.context.recover_from_others(reason, None)?,
                Err(RunError::Incomplete(node)) => self.context.copy_from(node)?,
                Err(RunError::Reopen(reason)) => {
                    tracing::warn!(view = %self.context.shared.name(), %reason, "resuming from the view's last checkpoint");
                    self.context.shared.note_error(&reason);
                    if self.context.withdraw_and_pause(ViewState::Opening, self.context.options.retry_pause) {
                        return Err(RunError::Stopped);
                    }
                }
                Err(RunError::Blocked(reason)) => self.pause_as_stalled(&reason)?,
                // The client of a temporary view gets the same error as for a query, and no operator needs to act.
                Err(RunError::OutOfMemory(reason)) if self.context.is_temporary => {
                    if let Some(account) = daybook_account::Account::current() {
                        account.interrupt_for_memory();
                    }
                    return Err(RunError::Stalled(reason));
                }
                Err(RunError::OutOfMemory(reason)) => {
                    self.pause_as_stalled(&reason)?;
                    *self.context.earliest_step_end.lock() = self.context.shard.applied();
                }
                Err(RunError::UnfitValue(reason)) if !self.context.is_temporary => {
                    self.pause_as_stalled(&reason)?;
                    *self.context.earliest_step_end.lock() = self.context.shard.applied();
                    self.context.must_compare_inputs.store(true, Ordering::Relaxed);
                }
                Err(RunError::DiskShortage { reason, awaited_bytes, discards_state }) => {
                    if discards_state {
                        self.context.remove_stored_state()?;
                        self.context.shared.status.details().state_bytes = 0;
                    }
                    self.wait_for_disk(&reason, awaited_bytes)?;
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
        if self.context.is_temporary {
            return Err(RunError::Stalled(format!("{reason}; subscribe again")));
        }

        pass_result_to(&self.context.shared, &self.context.shared);
        self.context.keep_earlier_result();
        self.context.shared.set_state(ViewState::Opening);
        self.context.discard_state(reason)
    }

    fn rebuild_when_possible(&self, cause: &str) -> Result<(), RunError> {
        loop {
            match self.context.rebuild_without_loss(cause) {
                Err(RunError::Blocked(reason)) => self.pause_as_stalled(&reason)?,
                result => return result,
            }
        }
    }

    /// Reports the relation as stalled, and pauses before the next attempt. Fails if it is asked to stop meanwhile.
    fn pause_as_stalled(&self, reason: &str) -> Result<(), RunError> {
        if daybook_handle::is_new_error(&format_args!("{}: {reason}", self.context.shared.name())) {
            tracing::error!(view = %self.context.shared.name(), %reason, "view stalled; retrying");
        }

        self.context.shared.note_error(reason);
        let reason = format!("{reason}; the view resumes automatically once this is fixed");
        let is_stopped = self
            .context
            .withdraw_and_pause(ViewState::Stalled { reason }, self.context.options.retry_pause * BLOCKED_PAUSE_FACTOR);
        if is_stopped { Err(RunError::Stopped) } else { Ok(()) }
    }

    /// Waits until `awaited_bytes` are free. It only measures the disk meanwhile, because another attempt would fill it
    /// again.
    fn wait_for_disk(&self, reason: &str, awaited_bytes: u64) -> Result<(), RunError> {
        tracing::error!(view = %self.context.shared.name(), %reason, "view stalled");
        self.context.shared.note_error(reason);
        while !self
            .context
            .withdraw_and_pause(ViewState::Stalled { reason: reason.to_owned() }, self.context.options.retry_pause)
        {
            if self.context.disk().make_room(awaited_bytes) {
                self.context.shared.set_state(ViewState::Opening);
                return Ok(());
            }
        }
        Err(RunError::Stopped)
    }

    /// Opens the relation, and gives it turns until it fails or is asked to stop.
    async fn follow(&self) -> Result<(), RunError> {
        // After an error, the store must be closed.
        let open_store = self.context.shared.registration.take_open_store();
        let interest = &self.context.shared.interest;
        interest.has_all_topics.store(false, Ordering::SeqCst);
        self.wait_for_topic().await?;
        interest.has_all_topics.store(!self.context.origin.topics.has_all_events, Ordering::SeqCst);
        if let Some(topic) = &self.context.definition.topic {
            create_changelog_topic(&self.context.shared, topic).await;
        }
        let mut live = Live::open(&self.context, open_store)?;
        self.end_reopening();
        self.context.shared.registration.set_earlier_result(None);
        loop {
            // Subscribe first, so that a change during this turn causes another one.
            let mut stop = self.context.shared.requests.subscribe();
            let upstreams = live.upstreams();
            let mut signals: Vec<_> = upstreams.iter().map(|view| view.lsn.subscribe()).collect();
            signals.push(interest.requested.subscribe());

            let requested = *stop.borrow_and_update();
            match requested {
                Stop::Not => {}
                Stop::Close => return live.close(),
                Stop::Abandon | Stop::Drop => return Err(RunError::Stopped),
            }

            // Which ticks the relation needs is known only after the turn, so it gets all of them meanwhile.
            *interest.ticks.lock() = Ticks::All;
            let has_more = self.take_turn(&mut live)?;
            *interest.ticks.lock() = live.needed_ticks();
            self.watch_inputs(&mut live, &upstreams);
            if has_more {
                let_others_run().await;
            } else {
                let signaled = select_all(signals.iter_mut().map(|signal| Box::pin(signal.changed())));
                select(signaled, pin!(stop.changed())).await;
            }
        }
    }

    /// Gives the relation one turn, unless an erasure or a verification has made its state invalid. Returns whether
    /// there may be more to do.
    fn take_turn(&self, live: &mut Live<'_>) -> Result<bool, RunError> {
        if self.context.is_temporary && self.context.shared.registration.has_erased_rows() {
            return Err(RunError::Stalled("records of its input were erased; subscribe again".to_owned()));
        }

        if self.context.shared.requests.wants_rebuild() {
            self.context.shared.states.withdraw();
            self.context.shared.states.clear_frozen();
            self.context.shared.requests.set_wants_rebuild(false);
            return Err(RunError::Rebuild("the stored rows differ from the topic".to_owned()));
        }

        live.take_turn()
    }

    /// Registers the topics and the timer that must wake the relation for its next turn.
    fn watch_inputs(&self, live: &mut Live<'_>, upstreams: &[Arc<StoredRelation>]) {
        let inherited = upstreams.iter().flat_map(|view| view.interest.topics.lock().clone());
        let topics = live.topics().into_iter().chain(inherited);
        self.context.wake_ups.watch(&self.context.shared.interest, topics.collect());

        if let Some(pause) = live.request_tick().filter(|pause| *pause < TICK) {
            self.context.wake_ups.set_timer(&self.context.shared.interest, Instant::now() + pause);
        }
    }

    /// A table can be older than its topic, and has no rows while the topic does not exist. Returns at once for a view.
    async fn wait_for_topic(&self) -> Result<(), RunError> {
        let Some(table) = self.context.compiled.table() else { return Ok(()) };
        loop {
            let mut stop = self.context.shared.requests.subscribe();
            let mut woken = self.context.shared.interest.requested.subscribe();
            if self.context.shard.catalog().topic(&table.topic).is_some() {
                return Ok(());
            } else if self.context.is_stopping() {
                return Err(RunError::Stopped);
            } else if has_checkpoint(&self.context.dir) {
                return Err(RunError::Rewrite);
            }
            select(pin!(stop.changed()), pin!(woken.changed())).await;
        }
    }

    /// Call it when a table is open, or when it cannot continue with its stored rows.
    fn end_reopening(&self) {
        if self.context.shared.is_table {
            self.context.shared.states.clear_frozen();
        }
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
