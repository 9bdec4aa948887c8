//! Converts the rows of a table or view to the columns that the plan of a dependent view expects.
//!
//! The plan was made when the dependent was created. Since then, the columns of its input can have been moved, renamed
//! or given another type. They are found by their ids in a table, and by their names in a view. A value that does not
//! fit the planned type stops the dependent with an error, so that it never computes with a wrong value.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::{Array, RecordBatch};
use datafusion::arrow::datatypes::{FieldRef, SchemaRef};

use crate::plan::view_input::ViewInput;
use crate::relation::StoredRelation;
use crate::types::columns::{batch_of, converted, key_names};
use crate::types::run_error::{RunError, broken_invariant};

/// Turns the rows of a relation, with the columns that it has now, into those that a plan reads.
pub(super) struct Projection {
    /// For each column of `read`, its index in the relation.
    pub positions: Vec<usize>,
    read: SchemaRef,
    stored: SchemaRef,
    /// The indexes in `read` of the columns that were NOT NULL when they were planned, and no longer are.
    required: Vec<usize>,
    /// For messages.
    relation: String,
}

impl Projection {
    /// Fails if `view` lacks a column. A materialized view is planned again or stalls before that, but a subscription to a
    /// replaced view is not. For that reason, the plan of a subscription also `needs_key`, if it reads all its columns.
    pub fn new(input: &ViewInput, view: &StoredRelation, needs_key: bool) -> Result<Self, RunError> {
        let ViewInput { key, read, .. } = input;
        let positions: Option<Vec<_>> =
            read.fields().iter().map(|field| input.position_in(view, field.name())).collect();

        let uses_key = needs_key && key.as_ref().is_some_and(|key| key.iter().all(|name| read.index_of(name).is_ok()));
        let has_key = view.is_table || !uses_key || *key == key_names(&view.schema, view.key.as_deref());
        let kind = view.kind();
        let Some(positions) = positions.filter(|_| has_key) else {
            let reason = format!("a {kind} that it reads now has other columns or another key; create it again");
            return Err(RunError::Stalled(reason));
        };

        let is_required = |at: &usize| {
            let planned = input.planned_table().and_then(|table| table.column(read.field(*at).name()));
            planned.is_some_and(|column| !column.nullable) && view.schema.field(positions[*at]).is_nullable()
        };
        Ok(Self {
            required: (0..positions.len()).filter(is_required).collect(),
            positions,
            read: Arc::clone(read),
            stored: Arc::clone(&view.schema),
            relation: format!("{kind} \"{}\"", view.name()),
        })
    }

    /// The columns that a scan must return. Two planned columns can have the same position, if one was dropped and the
    /// other has taken its name, so duplicates are removed.
    pub fn scanned_columns(&self) -> Vec<usize> {
        Vec::from_iter(BTreeSet::from_iter(self.positions.iter().copied()))
    }

    /// `rows` must have at least the scanned columns.
    pub fn apply(&self, rows: &RecordBatch) -> Result<RecordBatch, RunError> {
        let column = |(at, planned): (usize, &FieldRef)| {
            let stored = self.stored.field(self.positions[at]);
            let values = rows.column_by_name(stored.name());
            let values = values.ok_or_else(|| broken_invariant("the rows of an input lack one of its columns"))?;
            if self.required.contains(&at) && values.null_count() > 0 {
                return Err(RunError::UnfitValue(format!(
                    "column \"{}\" of {} has NULL, which it did not allow when the view was created. Correct the value, \
                     or create the view again",
                    stored.name(),
                    self.relation
                )));
            }
            converted(values, stored, planned, &self.relation).map_err(RunError::UnfitValue)
        };

        let columns = self.read.fields().iter().enumerate().map(column).collect::<Result<_, _>>()?;
        batch_of(&self.read, columns, rows.num_rows())
    }
}
