//! What all parts of one running table or view need: its definition, plan, directory, limits and access to the log.
//!
//! `views/jobs.rs` creates the context when it starts the relation. After an error, the runner drops everything that it
//! has opened, and opens the last checkpoint again. The context stays, so it also carries what the next attempt must
//! know, such as the first LSN at which a step may end. The *runner* is the job that maintains the relation, and a
//! *step* is one atomic update of it.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use daybook_dataflow::{MeasuredWork, Work};
use daybook_handle::ShardClient;
use daybook_table::{Decoder, HiddenEvents, Rejected, Relation};
use daybook_types::{Lsn, TimestampMs, TopicId};
use parking_lot::Mutex;

use crate::plan::compiled::Compiled;
use crate::relation::{Stop, StoredRelation};
use crate::resources::blocking_wait::park_on;
use crate::resources::disk_budget::Disk;
use crate::resources::log_chunks::LogChunks;
use crate::resources::memory_budget::MemoryShare;
use crate::resources::storage_ledger::StorageEntry;
use crate::resources::wake_ups::WakeUps;
use crate::switch::Switches;
use crate::types::definition::ViewDefinition;
use crate::types::invalid_and_late_records::RejectedRecord;
use crate::types::options::ViewOptions;
use crate::types::removed_input::ViewOrigin;
use crate::types::run_error::{RunError, relation_failed};
use crate::types::status::ViewState;

/// The context in which a view runs.
pub(crate) struct RunContext {
    pub shared: Arc<StoredRelation>,
    pub compiled: Compiled,
    pub definition: ViewDefinition,
    /// Whether it belongs to a subscription, and so is not in the catalog.
    pub is_temporary: bool,
    /// The topics that the state is computed from, and the LSN at which it was created.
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
    pub storage: StorageEntry,
    pub wake_ups: Arc<WakeUps>,
    pub switches: Arc<Switches>,
    /// No step should end before this LSN, because compaction has made the input at an earlier LSN unreadable, a column
    /// lacks its values there, or the result at such an LSN does not fit in memory.
    pub earliest_step_end: Mutex<Lsn>,
    /// Whether the next opening must not continue the changes of its stored inputs: see [`RunError::UnfitValue`].
    pub must_compare_inputs: AtomicBool,
    /// Whether it has begun to copy the state of another member before.
    pub has_copied: AtomicBool,
}

impl RunContext {
    /// Withdraws the published rows, reports `state` and pauses. Returns true if a stop was requested.
    pub fn withdraw_and_pause(&self, state: ViewState, pause: Duration) -> bool {
        self.shared.states.withdraw();
        self.shared.set_state(state);
        let mut stop = self.shared.requests.subscribe();
        let until = Instant::now() + pause;
        while *stop.borrow_and_update() == Stop::Not && Instant::now() < until {
            park_on(pin!(stop.changed()), until);
        }
        self.shared.requests.stop() != Stop::Not
    }

    /// Creates the decoder for the records of one input. It omits the events that were already deleted when the view
    /// was created, unless the view tracks deleted events itself (`retracts_events`). If the view reads tables with
    /// keys from their topics, the decoder identifies a row that a source has written by the bytes of its key, because
    /// the state of such a view has those bytes.
    pub fn decoder(&self, relation: &Relation) -> Result<Decoder, RunError> {
        let hidden = HiddenEvents::new(&self.shard, self.compiled.hiding_cuts.clone());
        let hidden = hidden.filter(|_| !self.compiled.retracts_events());
        let decoder = relation.decoder(&self.shard).map_err(relation_failed)?.omitting(hidden);
        Ok(if self.compiled.reads_stored_tables { decoder } else { decoder.with_key_bytes() })
    }

    /// The topics that the relation reads, also through other relations.
    pub fn all_topics(&self) -> Vec<TopicId> {
        let catalog = self.shard.catalog();
        self.compiled.all_inputs.iter().flat_map(|input| input.topics(&catalog).unwrap_or_default()).collect()
    }

    /// Counts the processor time of this thread as `work`, until the result is dropped.
    pub fn measure(&self, work: Work) -> MeasuredWork {
        self.shared.status.meter.enter(work)
    }

    pub fn disk(&self) -> Disk<'_> {
        Disk { dir: &self.dir, options: &self.options }
    }

    pub fn now(&self) -> TimestampMs {
        TimestampMs(self.shared.clock.now_ms())
    }

    pub fn is_stopping(&self) -> bool {
        self.shared.requests.stop() != Stop::Not
    }

    /// Notes records of `table` that the relation omits.
    pub fn reject(&self, table: impl FnOnce() -> String, records: &[Rejected]) {
        if records.is_empty() {
            return;
        }

        let table = table();
        let mut rejected = self.shared.status.rejected();
        for record in records {
            rejected.push_first_of(
                record.records,
                RejectedRecord {
                    table: table.clone(),
                    partition: record.partition,
                    offset: record.offset,
                    time: record.time,
                    reason: record.reason.clone(),
                    value: record.value.clone(),
                },
            );
        }
    }
}
