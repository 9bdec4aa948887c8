//! What the parts of a running view pass to each other during a step.

use daybook_dataflow::{Input, SourceId, ZBatch};
use daybook_handle::Cut;
use daybook_table::Relation;

use crate::failing_rows::InputOffsets;
use crate::memory_budget::LargeStep;

/// The target of a step.
#[derive(Clone, Copy)]
pub(crate) struct Goal<'c> {
    pub cut: &'c Cut,
    /// Whether the step skips LSNs at which inputs changed.
    pub skips_lsns: bool,
}

/// Input that was read but is not published yet.
#[derive(Default)]
pub(crate) struct StepBuffer {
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
