//! Computes the *handover* of a view that is built again: the changes that take a sink from its position to the new
//! rows, so that it need not send all of them.
//!
//! If a migration gives a column that a view reads another type, the view gets a new plan. The job with the old plan
//! (its *run*) is closed, and the next run discards the stored state and builds another in the same directory. Unlike in
//! a replacement, the two states never exist together. So the procedure is:
//!
//! 1. Keep the old run open. It does not advance, because it does not know the new definitions.
//! 2. Take a frozen copy of its rows, and store the changes that the sink has not sent. Then let the run close.
//! 3. Wait until the next run is readable. If a further migration replaces that run first, wait for its successor.
//! 4. Give the stored changes and the old rows the new types, and store the difference to the new rows as one more step.
//!
//! For example, `id` changes from `int` to `bigint`. The old row `(7, 'new')` then equals the new row `(7, 'new')`, and
//! is not sent. If an old value does not fit its new type exactly, the computation fails.
//!
//! An *erasure*, which removes a person's data, needs the same procedure. It makes a table drop its changes, and a view
//! discard its state or get a replacement. The old and the next run can then be the same job, which waits for step 2.
//! If the new rows are discarded too before step 4 has ended, that step is repeated with their successors.
//!
//! `Computation::run` (`compute.rs`) calls `compute_for_next_run` on the thread of the handover. `self.old` is the old
//! run, and the `Writer` stores each change as a numbered *piece*.

use std::sync::Arc;
use std::time::Instant;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use daybook_dataflow::ZBatch;
use daybook_types::Lsn;

use super::{Computation, PieceHead, Writer, blocked};
use crate::change_history::decode_change;
use crate::columns::{batch_of, converted, nullable};
use crate::error::SnapshotError;
use crate::handover::{HandedChanges, Subject, Summary, described_columns};
use crate::links::REPLACED_KEPT;
use crate::published::Published;
use crate::row_codec::RowCodec;
use crate::run_error::{RunError, cannot_encode, state_failed};
use crate::shared::{SharedView, Stop};
use crate::snapshot::Snapshot;
use crate::upstream::before;

/// A run that has a successor. It is closed when the last handover has dropped this value.
pub(in crate::handover) struct OpenRun(pub Arc<SharedView>);

impl Drop for OpenRun {
    fn drop(&mut self) {
        self.0.requests.set_stop(Stop::Close);
    }
}

impl Computation {
    pub(super) fn compute_for_next_run(&self, open_run: Option<Arc<OpenRun>>) -> Result<HandedChanges, RunError> {
        // The next run cannot begin meanwhile, so the wait for the old one has a limit.
        let deadline = Instant::now() + REPLACED_KEPT;
        let mut frozen = self.read_old(Lsn(0), deadline, Published::frozen)?;
        // The records of a table would keep its store open, and an erasure may have to open it again.
        frozen.table = None;
        let last = frozen.lsn;
        let unchanged_until = self.unchanged_until(last);
        // `earlier` is a previous handover that the sink has not passed either. If its switch is after `last`, it would
        // wait for the old run, which no longer advances.
        if self.earlier.as_ref().is_some_and(|earlier| last < earlier.subject.at) {
            return Err(RunError::Blocked("the view has not reached an earlier change of its query".to_owned()));
        }

        let earlier = self.earlier_changes()?;
        let mut writer = Writer::new(self, &self.old.schema, earlier.as_deref())?;
        let position = writer.copy_earlier_steps(earlier.as_deref(), unchanged_until)?;
        let pieces = self.read_old(last, deadline, |published| {
            let later = published
                .window
                .pieces_after(position)
                .map_err(|gap| blocked(self.old.history_gap_error(position, gap)))?;
            Ok(Vec::from_iter(later.take_while(|piece| piece.lsn <= last)))
        })?;
        for piece in pieces {
            writer.add(PieceHead::of(&piece), &self.old.load(&piece)?.batch)?;
        }
        self.end_copying();
        drop(open_run);

        let (new, end) = self.compare_with_awaited(&mut writer, |writer, schema, scans| {
            self.compare_converted(writer, (&frozen, unchanged_until), schema, scans)
        })?;
        let input = self.handover.input.lock().clone();
        let summary = Summary {
            subject: Subject { input, ..self.handover.subject.clone() },
            oldest: self.position,
            end,
            columns: described_columns(&new.schema),
            common_columns: earlier.and_then(|earlier| earlier.summary.common_columns.clone()),
            // A sink that may load its target must do that, because the target can spell a value of the new type
            // differently.
            earlier_results: Vec::new(),
            pieces: std::mem::take(&mut writer.heads),
        };
        writer.finish(summary)
    }

    /// Calls `read` as soon as the old run has the complete rows of `lsn_min` or a later LSN. Fails if that run has
    /// stopped or was never readable, or at the `deadline`. It is stalled, for example, if a column was dropped before
    /// another one got its name.
    fn read_old<T>(
        &self,
        lsn_min: Lsn,
        deadline: Instant,
        read: impl FnOnce(&Published) -> Result<T, RunError>,
    ) -> Result<T, RunError> {
        loop {
            let guard = self.old.published.read();
            if let Some(published) = guard.as_ref().filter(|published| published.is_exact && lsn_min <= published.lsn) {
                return read(published);
            }
            let is_open = guard.is_some();
            drop(guard);

            let was_never_readable = is_open && *self.old.lsn.borrow() == Lsn(0);
            if was_never_readable || self.old.is_stopped() || Instant::now() >= deadline {
                return Err(RunError::Blocked("the view had no complete result before it was built again".to_owned()));
            }
            self.pause()?;
        }
    }

    /// The last LSN before the switch up to which the old rows of the LSN `lsn` stay the same. A sink does not wait for
    /// an idle table, so its position can be after `lsn`.
    fn unchanged_until(&self, lsn: Lsn) -> Lsn {
        let Subject { topics, at, .. } = &self.handover.subject;
        let Some(cuts) = self.old.shard.cuts_after(lsn, topics.iter().copied().collect(), 1) else { return lsn };
        before(cuts.first().map_or(*at, |cut| cut.lsn.min(*at))).max(lsn)
    }

    /// Gives the stored changes and the `old` rows the types of `schema`, and stores the step to the rows of `scans`.
    fn compare_converted(
        &self,
        writer: &mut Writer<'_>,
        (old, after): (&Published, Lsn),
        schema: &Schema,
        scans: [Snapshot; 2],
    ) -> Result<(), RunError> {
        let old_schema = nullable(&self.old.schema);
        let new_schema = nullable(schema);
        writer.change_types(&new_schema)?;

        let convert = |rows: Result<RecordBatch, SnapshotError>| -> Result<RecordBatch, SnapshotError> {
            with_types(&rows?, &old_schema, &new_schema).map_err(|error| self.old.unreadable(error))
        };
        let old_rows = self.old.snapshot_of(old, old.lsn).map_err(blocked)?;
        writer.compare(after, old_rows.with_erased_rows().map(convert), scans)
    }
}

impl Writer<'_> {
    /// Stores all pieces again, with the types of `schema`.
    fn change_types(&mut self, schema: &SchemaRef) -> Result<(), RunError> {
        let names = |schema: &Schema| Vec::from_iter(schema.fields().iter().map(|field| field.name().clone()));
        if names(self.codec.schema()) != names(schema) {
            return Err(RunError::Blocked("the view has got other columns".to_owned()));
        }

        let codec = RowCodec::new(Arc::clone(schema), None).map_err(cannot_encode)?;
        let old_codec = std::mem::replace(&mut self.codec, codec);
        let mut common = schema.fields().to_vec();
        common.retain(|field| self.common.field_with_name(field.name()).is_ok());
        self.common = Arc::new(Schema::new(common));
        self.bytes = 0;

        for (number, head) in (0_u64..).zip(std::mem::take(&mut self.heads)) {
            let stored = self.table.get(&number.to_be_bytes()).map_err(state_failed)?;
            let change = stored.and_then(|stored| decode_change(stored, &old_codec));
            let change = change.ok_or_else(|| RunError::Blocked("a stored change is malformed".to_owned()))?;
            let rows = with_types(&change.batch.rows, old_codec.schema(), schema)?;
            self.add(head, &ZBatch { rows, weights: change.batch.weights })?;
        }
        Ok(())
    }
}

/// Converts `rows`, which have the columns `old`. Fails unless each value fits its new type exactly.
fn with_types(rows: &RecordBatch, old: &SchemaRef, new: &SchemaRef) -> Result<RecordBatch, RunError> {
    let column = |at: usize| {
        converted(rows.column(at), old.field(at), new.field(at), "").map_err(|_| {
            let name = new.field(at).name();
            RunError::Blocked(format!("an earlier value of column \"{name}\" does not fit its new type"))
        })
    };
    batch_of(new, (0..rows.num_columns()).map(column).collect::<Result<_, _>>()?, rows.num_rows())
}
