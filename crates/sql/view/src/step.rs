//! What the parts of a running view pass to each other during a step, and the errors of a step.

use daybook_dataflow::{DataflowError, Input, SourceId, ZBatch};
use daybook_kv::TablesError;
use daybook_relation::{Rejected, Relation, RelationError};
use daybook_shards::Cut;

use crate::failing_rows::InputOffsets;
use crate::memory_budget::LargeStep;
use crate::rebuild::USE_REMAINING_RECORDS;
use crate::rejected::RejectedRecord;
use crate::runner::{RunError, Runner};

/// The target of a step.
#[derive(Clone, Copy)]
pub(crate) struct Goal<'c> {
    pub cut: &'c Cut,
    /// Whether the cut is an exact cut of the log.
    pub is_exact: bool,
    /// Whether the step skips LSNs at which inputs changed.
    pub skips_lsns: bool,
}

/// Input that was read but is not published yet.
#[derive(Default)]
pub(crate) struct Step {
    pub inputs: Vec<(SourceId, Input)>,
    pub offsets: InputOffsets,
    pub records: usize,
    pub input_bytes: usize,
    pub changes: Vec<ZBatch>,
    pub changes_bytes: usize,
    /// Set once the step has more than one chunk of input.
    pub reservation: Option<LargeStep>,
    /// Progress counters: records read and records in total.
    pub done: u64,
    pub of: u64,
}

pub(crate) fn table_name(relation: &Relation) -> String {
    match relation {
        Relation::Table { definition, .. } => definition.name.clone(),
        Relation::Events { .. } => relation.id().to_string(),
    }
}

pub(crate) fn reject(runner: &Runner, table: impl FnOnce() -> String, records: &[Rejected]) {
    if records.is_empty() {
        return;
    }

    let table = table();
    let mut rejected = runner.shared.rejected.lock();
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

pub(crate) fn step_failed(error: DataflowError) -> RunError {
    match error {
        DataflowError::State(error) => state_failed(error),
        DataflowError::RecursionMemory { .. } => RunError::OutOfMemory(format!(
            "{error}; if the data has a cycle, remove it, or else raise sql.process_memory_bytes_max"
        )),
        DataflowError::Malformed => RunError::Rebuild(error.to_string()),
        DataflowError::NegativeCount { .. } | DataflowError::RetractedFinalRow { .. } => broken_invariant(error),
        error => RunError::InvalidRow(format!("{error}; restart the server, or replace the view with another query")),
    }
}

/// Stalls the view without a checkpoint, so that the wrong state is neither read nor stored.
pub(crate) fn broken_invariant(what: impl std::fmt::Display) -> RunError {
    RunError::Stalled(format!(
        "internal error: {what}. The view keeps its last checkpoint. Report this, and replace the view with CREATE OR \
         REPLACE MATERIALIZED VIEW"
    ))
}

pub(crate) fn relation_failed(error: RelationError) -> RunError {
    match error {
        RelationError::Indexing { .. } | RelationError::Index { .. } => RunError::Reopen(error.to_string()),
        RelationError::Decoder(_) => RunError::Rebuild(error.to_string()),
        RelationError::Definition(error) if error.sqlstate == daybook_text::sqlstate::FEATURE_NOT_SUPPORTED => {
            RunError::Stalled(error.to_string())
        }
        RelationError::State(error) => step_failed(error),
        RelationError::UnknownTopic { .. }
        | RelationError::UnknownEventTopic { .. }
        | RelationError::NotEventTopic { .. } => RunError::Stalled(format!("{error}. {USE_REMAINING_RECORDS}")),
        error => RunError::Blocked(error.to_string()),
    }
}

pub(crate) fn state_failed(error: TablesError) -> RunError {
    if error.is_damage() { RunError::Rebuild(error.to_string()) } else { RunError::Blocked(error.to_string()) }
}

pub(crate) fn cannot_encode(error: impl std::fmt::Display) -> RunError {
    RunError::InvalidRow(format!(
        "the result can't be stored: {error}; drop the view and create it without columns of that type"
    ))
}
