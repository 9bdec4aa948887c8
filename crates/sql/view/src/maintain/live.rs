//! A materialized view or a table with a key while it is open. Its runner (`runner.rs`) calls `take_turn` whenever
//! there may be work. A turn follows the log, takes a checkpoint if one is due, and does periodic maintenance once in
//! each *tick*, which is about a second.
//!
//! An open relation has three parts, and only this module and its submodules connect them:
//!
//! - [`LiveInput`] knows what it reads, and how far it has read.
//! - [`LiveState`] has the operators and the store.
//! - [`LiveOutput`] publishes the rows, their indexes and their changes.
//!
//! A *step* applies the input up to a later LSN, and readers see all its changes at once. `pass.rs` chooses the steps,
//! `advance.rs` takes one, and `store.rs` writes all three parts in one batch.

mod advance;
mod erasure;
mod hidden_events;
mod inherited_failures;
mod input;
mod output;
mod pace;
mod pass;
mod state;
mod store;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_dataflow::Work;
use daybook_handle::CLOCK_TOPIC;
use daybook_types::{TimestampMs, TopicId};

use self::erasure::Cleaning;
use self::inherited_failures::InheritedRows;
use self::input::LiveInput;
use self::output::LiveOutput;
use self::pace::Pace;
use self::state::LiveState;
use crate::maintain::run_context::RunContext;
use crate::relation::StoredRelation;
use crate::resources::disk_budget::DiskBudget;
use crate::resources::wake_ups::{TICK, Ticks};
use crate::types::phase::Phase;
use crate::types::run_error::RunError;

pub(crate) struct Live<'a> {
    context: &'a RunContext,
    phase: Phase,
    input: LiveInput<'a>,
    state: LiveState<'a>,
    output: LiveOutput<'a>,
    disk: DiskBudget,
    cleaning: Option<Cleaning>,
    inherited: InheritedRows,
    /// Whether it has reported that a table lacks a column which it reads.
    lacks_column: bool,
    pace: Pace,
    ticked: Instant,
    /// When its input has last changed. `None` if it has been idle since, and has freed its memory.
    changed_at: Option<Instant>,
}

impl Live<'_> {
    /// Does the work that is due. Returns whether there may be more to do.
    pub fn take_turn(&mut self) -> Result<bool, RunError> {
        let _measured = self.context.measure(Work::Other);
        // `catch_up` takes the steps that are due. `clean_erased` does a part of removing the data of erased records
        // (usually those of one person) from the store.
        let has_moved = self.catch_up()? | self.clean_erased()?;
        if self.context.shared.requests.take_checkpoint() {
            self.checkpoint()?;
            self.context.shared.wake_readers();
        }
        self.checkpoint_if_due()?;
        self.output.notice_load();

        // An idle view is woken once in each tick, but not always equally late.
        if self.ticked.elapsed() >= TICK.mul_f32(0.9) {
            self.tick();
            self.checkpoint_if_input_compacted()?;
            self.fit_memory_share()?;
            self.evict_if_idle()?;
            // If input was removed before this member read it, this fails so that the state of a member that has missed
            // less is copied.
            self.input.prefer_better_state()?;
        }
        Ok(has_moved)
    }

    /// Which ticks must wake the relation. One without pending work is woken rarely, so that it costs little.
    pub fn needed_ticks(&self) -> Ticks {
        let shared = &self.context.shared;
        let has_timed_work = !self.phase.is_exact()
            || !self.state.is_stored()
            || self.awaits_idle_eviction()
            || self.due().is_some()
            || self.output.has_work()
            || self.output.has_erased_data()
            || self.input.missed().count > 0
            || self.context.is_temporary;

        if has_timed_work {
            Ticks::All
        } else if shared.is_table && shared.links().sinks.is_empty() {
            Ticks::WhileWatched
        } else {
            Ticks::WhileLogAdvances
        }
    }

    /// The relations that this one waits for.
    pub fn upstreams(&self) -> Vec<Arc<StoredRelation>> {
        self.input.upstream_relations()
    }

    /// The topics that this one waits for.
    pub fn topics(&self) -> BTreeSet<TopicId> {
        self.input.topics().chain(self.due().map(|_| CLOCK_TOPIC)).collect()
    }

    /// Proposes an entry that only advances the clock of the log, if a row of a query with `now()` is due to enter or
    /// leave. (That entry is also called a tick, but is not related to the ticks of maintenance.) Returns the time
    /// until the next call is needed.
    pub fn request_tick(&mut self) -> Option<Duration> {
        let due = self.due()?;
        Some(self.input.request_tick(due))
    }

    /// The first value of the clock at which a row enters or leaves, or an event expires.
    fn due(&self) -> Option<TimestampMs> {
        self.state.due().into_iter().chain(self.input.next_expiry()).min()
    }

    /// Periodic maintenance.
    fn tick(&mut self) {
        self.ticked = Instant::now();
        self.output.trim_changes();
        self.state.report();
    }
}
