//! Computes one *handover*: the changes that take a sink from its position in a replaced view to the rows of the new
//! view. With them, the sink need not send all rows again.
//!
//! For example, a sink has committed LSN 90, and its view is replaced at LSN 100 (`subject.at`). `Computation::compute`
//! then does this:
//!
//! 1. It takes a snapshot of the `old` view at LSN 99. A view that is behind can combine many LSNs in one update (a
//!    *step*), so `stop_at` first asks it to end a step there.
//! 2. It copies the steps of the old view from LSN 91 to 99, each as one or more *pieces*. If the sink has not passed
//!    an `earlier` handover either, it copies the changes of that one first.
//! 3. It compares the snapshot with the `new` view at LSN 100, and stores the difference as one more step. Only the
//!    columns that both views have are compared.
//!    If an erasure makes the new view discard its rows before this step has ended, the step is repeated with the next ones.
//! 4. It stores the summary, which marks the handover as complete.
//!
//! `set.rs` starts this on its own thread, so that neither the two relations nor their queries wait for it. Another
//! thread cancels it by changing the `State` of the handover. If it fails, the sink sends all rows again.
//! `compute/next_run.rs` has the procedure for a relation that is built again, for example after an erasure.

mod next_run;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use daybook_dataflow::ZBatch;
use daybook_kv::{KvTable, Tables, TablesBatch};
use daybook_types::{Lsn, TimestampMs};
use parking_lot::Mutex;

pub(super) use self::next_run::OpenRun;
use super::{HandedChanges, Handover, PieceHead, SUMMARY, State, Subject, Summary, TABLE, described_columns};
use crate::change_history::{Change, HistoryGap, Piece, encode_change};
use crate::checkpoint::open_tables;
use crate::columns::{has_same_type, nullable, with_columns};
use crate::difference::{counted_once, difference};
use crate::error::SnapshotError;
use crate::holds::Hold;
use crate::links::REPLACED_KEPT;
use crate::options::ViewOptions;
use crate::published::Published;
use crate::row_codec::RowCodec;
use crate::run_error::{RunError, cannot_encode, state_failed};
use crate::shared::SharedView;
use crate::snapshot::Snapshot;
use crate::state_dir::remove_state;
use crate::upstream::before;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A comparison has a hash of each row in memory, so only one runs at a time.
static COMPARING: Mutex<()> = Mutex::new(());

pub(super) struct Computation {
    pub handover: Arc<Handover>,
    pub old: Arc<SharedView>,
    pub new: Arc<SharedView>,
    /// What the sink has committed.
    pub position: Lsn,
    /// The handover to `old`, if the sink has not passed it either.
    pub earlier: Option<Arc<Handover>>,
    /// Keeps the changes of `old` until they are copied.
    pub hold: Arc<Hold>,
    /// Set if `old` and `new` are two runs of a relation. It keeps `old` open.
    pub open_run: Option<Arc<OpenRun>>,
    pub options: ViewOptions,
}

/// Stores the pieces of a handover.
struct Writer<'a> {
    computation: &'a Computation,
    tables: Tables,
    table: KvTable,
    /// Has the columns of the new input.
    codec: RowCodec,
    /// The columns that both inputs have.
    common: SchemaRef,
    heads: Vec<PieceHead>,
    bytes: usize,
}

impl Computation {
    pub fn run(mut self) {
        let open_run = self.open_run.take();
        let computed = if self.handover.is_rebuilt { self.compute_for_next_run(open_run) } else { self.compute() };
        let mut state = self.handover.state.lock();
        match (computed, &*state) {
            (Ok(changes), State::Computing) => *state = State::Ready(Arc::new(changes)),
            (Err(cause), State::Computing) => {
                tracing::warn!(view = %self.new.name(), %cause, "a sink cannot get only the difference to its earlier input");
            }
            _ => {}
        }
    }

    fn compute(&self) -> Result<HandedChanges, RunError> {
        let at = self.handover.subject.at;
        let last = before(at);
        self.old.stop_at(last);
        // A replaced view normally remains only this long, which also limits the wait for it.
        let deadline = Instant::now() + REPLACED_KEPT;
        let freeze = || self.old.readable(self.old.published.read().as_ref(), last).map(Published::frozen);
        let mut frozen = self.when_readable(&self.old, last, Some(deadline), freeze)??;
        // The records of a table would keep its store open, and an erasure may have to open it again.
        frozen.table = None;

        let earlier = self.earlier_changes()?;
        let mut writer = Writer::new(self, &self.new.schema, earlier.as_deref())?;
        writer.copy_steps(earlier.as_deref(), last)?;
        self.end_copying();

        self.new.stop_at(at);
        let (_, end) = self.compare_with_awaited(&mut writer, |writer, schema, scans| {
            if nullable(schema) != nullable(&self.new.schema) {
                return Err(RunError::Blocked("the view has got other columns".to_owned()));
            }
            let old_rows = self.old.snapshot_of(&frozen, last).map_err(blocked)?;
            writer.compare(last, old_rows.with_erased_rows(), scans)
        })?;

        let earlier = earlier.as_ref().map(|earlier| &earlier.summary);
        let has_same_columns = nullable(&self.old.schema) == nullable(&self.new.schema)
            && earlier.is_none_or(|earlier| earlier.common_columns.is_none());
        // These identify the earlier results: each by a hash of its plan, and a checksum of the records that it has
        // missed.
        let mut earlier_results = Vec::new();
        if has_same_columns && !self.old.is_table {
            earlier_results.extend(earlier.iter().flat_map(|earlier| &earlier.earlier_results));
            let report = self.old.status.details().report;
            earlier_results.push([report.fingerprint, report.missed.checksum]);
        }

        let common = writer.common.fields().iter().map(|field| field.name().clone());
        let input = self.handover.input.lock().clone();
        let summary = Summary {
            subject: Subject { input, ..self.handover.subject.clone() },
            oldest: self.position,
            end,
            columns: described_columns(&self.new.schema),
            common_columns: (!has_same_columns).then(|| BTreeSet::from_iter(common)),
            earlier_results,
            pieces: std::mem::take(&mut writer.heads),
        };
        writer.finish(summary)
    }

    /// Lets the old input discard its changes and its state.
    fn end_copying(&self) {
        self.hold.release();
        self.handover.is_copying.store(false, Ordering::Release);
    }

    /// Waits for the `earlier` handover, if there is one. Fails if it is unavailable, or has other columns than `old`.
    fn earlier_changes(&self) -> Result<Option<Arc<HandedChanges>>, RunError> {
        let Some(earlier) = &self.earlier else { return Ok(None) };
        loop {
            match earlier.state() {
                State::Computing => self.pause()?,
                State::Ready(changes) if changes.summary.columns == described_columns(&self.old.schema) => {
                    return Ok(Some(changes));
                }
                _ => return Err(RunError::Blocked("the difference of an earlier replacement is missing".to_owned())),
            }
        }
    }

    /// Waits until the awaited rows can be read, and calls `compare` with their columns and two scans of them. Returns the
    /// relation that has them, and their LSN.
    fn compare_with_awaited(
        &self,
        writer: &mut Writer<'_>,
        compare: impl Fn(&mut Writer<'_>, &Schema, [Snapshot; 2]) -> Result<(), RunError>,
    ) -> Result<(Arc<SharedView>, Lsn), RunError> {
        let copied = writer.heads.len();
        let copied_bytes = writer.bytes;
        loop {
            let awaited = self.handover.awaited.lock().clone().expect("only this function ends the wait");
            let new = &awaited.run;
            new.request(new.shard.applied());
            let compared = match new_rows(new, awaited.lsn_min) {
                Err(SnapshotError::NotYet { .. }) => None,
                // A further migration can end a stall.
                Err(SnapshotError::Stalled { .. }) if self.handover.is_rebuilt => None,
                Err(error) => Some(Err(blocked(error))),
                Ok(scans) => {
                    writer.heads.truncate(copied);
                    writer.bytes = copied_bytes;
                    let end = scans[0].lsn;
                    Some(compare(writer, &new.schema, scans).map(|()| end))
                }
            };

            // If other rows are awaited by now, the compared ones are being discarded, and the comparison is repeated.
            if let Some(end) = compared
                && self.handover.awaited.lock().take_if(|present| Arc::ptr_eq(present, &awaited)).is_some()
            {
                return Ok((Arc::clone(new), end?));
            }
            self.pause()?;
        }
    }

    /// Repeats `read` until `view` has reached `lsn`.
    fn when_readable<T>(
        &self,
        view: &SharedView,
        lsn: Lsn,
        deadline: Option<Instant>,
        read: impl Fn() -> Result<T, SnapshotError>,
    ) -> Result<T, RunError> {
        loop {
            view.request(lsn);
            match read() {
                Err(SnapshotError::NotYet { .. }) if deadline.is_none_or(|end| Instant::now() < end) => self.pause()?,
                result => return result.map_err(blocked),
            }
        }
    }

    fn pause(&self) -> Result<(), RunError> {
        std::thread::sleep(POLL_INTERVAL);
        self.check_cancelled()
    }

    fn check_cancelled(&self) -> Result<(), RunError> {
        if matches!(self.handover.state(), State::Computing) { Ok(()) } else { Err(RunError::Stopped) }
    }
}

impl Drop for Computation {
    /// This also runs after a panic, and if the thread could not be started.
    fn drop(&mut self) {
        self.end_copying();
        *self.handover.awaited.lock() = None;
        let mut state = self.handover.state.lock();
        if !matches!(*state, State::Ready(_)) {
            remove_state(&self.handover.dir);
            *state = State::Unavailable;
        }
    }
}

impl<'a> Writer<'a> {
    /// Its pieces get the columns of `schema`.
    fn new(computation: &'a Computation, schema: &Schema, earlier: Option<&HandedChanges>) -> Result<Self, RunError> {
        let Computation { handover, old, options, .. } = computation;
        let schema = nullable(schema);

        let earlier_columns = earlier.and_then(|earlier| earlier.summary.common_columns.as_ref());
        let mut common = schema.fields().to_vec();
        common.retain(|field| {
            let former = old.schema.field_with_name(field.name());
            former.is_ok_and(|former| former.data_type() == field.data_type() && has_same_type(former, field))
                && earlier_columns.is_none_or(|columns| columns.contains(field.name()))
        });
        if common.is_empty() {
            return Err(RunError::Blocked("the two inputs have no column in common".to_owned()));
        }

        let tables = open_tables(&handover.dir, options)?;
        Ok(Self {
            computation,
            table: tables.table(TABLE).map_err(state_failed)?,
            tables,
            codec: RowCodec::new(schema, None).map_err(cannot_encode)?,
            common: Arc::new(Schema::new(common)),
            heads: Vec::new(),
            bytes: 0,
        })
    }

    /// Stores the changes of the old input after the position of the sink and up to `last`.
    fn copy_steps(&mut self, earlier: Option<&HandedChanges>, last: Lsn) -> Result<(), RunError> {
        let computation = self.computation;
        let old = &computation.old;
        let position = self.copy_earlier_steps(earlier, last)?;

        let later = || -> Result<Vec<Piece>, SnapshotError> {
            let guard = old.published.read();
            let pieces = old.readable(guard.as_ref(), last)?.window.pieces_after(position);
            Ok(pieces
                .map_err(|gap| old.history_gap_error(position, gap))?
                .take_while(|piece| piece.lsn <= last)
                .collect())
        };
        for piece in computation.when_readable(old, last, None, later)? {
            self.add(PieceHead::of(&piece), &old.load(&piece)?.batch)?;
        }
        Ok(())
    }

    /// Stores the unsent changes of an `earlier` handover. Returns the LSN after which those of the old input follow.
    fn copy_earlier_steps(&mut self, earlier: Option<&HandedChanges>, last: Lsn) -> Result<Lsn, RunError> {
        let Computation { old, position, .. } = self.computation;
        let mut position = *position;
        if let Some(earlier) = earlier {
            let codec = RowCodec::new(nullable(&old.schema), None).map_err(cannot_encode)?;
            for piece in earlier.pieces_after(position).map_err(|gap| blocked(old.history_gap_error(position, gap)))? {
                let change = earlier.load(&piece, &codec).expect("a handover has its own pieces")?;
                self.add(PieceHead::of(&piece), &change.batch)?;
            }
            position = earlier.summary.end;
        }

        // Before `named_since`, another state had the name of the view, so `old` lacks the changes that the sink needs.
        if position < old.named_since() || position > last {
            return Err(RunError::Blocked("the sink is not at an LSN of its earlier input".to_owned()));
        }
        Ok(position)
    }

    /// Stores the step from the `old` rows, which are those of the LSN `after`, to the `new` ones.
    fn compare(
        &mut self,
        after: Lsn,
        old: impl Iterator<Item = Result<RecordBatch, SnapshotError>>,
        new: [Snapshot; 2],
    ) -> Result<(), RunError> {
        let computation = self.computation;
        let lsn = new[0].lsn;
        let head = PieceHead { lsn, time: TimestampMs::NONE, after, skips_lsns: lsn > after.next(), is_empty: false };

        let common = Arc::clone(&self.common);
        let codec = RowCodec::new(Arc::clone(&common), None).map_err(cannot_encode)?;
        let narrow = |rows: Result<RecordBatch, SnapshotError>| {
            computation.check_cancelled()?;
            with_columns(&rows.map_err(blocked)?, &common)
        };

        let _turn = COMPARING.lock();
        let steps = self.heads.len();
        let old = counted_once(&codec, old.map(narrow));
        difference(&codec, old, new.map(|rows| rows.map(narrow)), |change| self.add(head, &change))?;

        // Even without rows, the step tells the sink which LSNs were skipped.
        if self.heads.len() == steps {
            self.add(head, &ZBatch::inserts(RecordBatch::new_empty(Arc::clone(&common))))?;
        }
        Ok(())
    }

    fn add(&mut self, head: PieceHead, change: &ZBatch) -> Result<(), RunError> {
        self.computation.check_cancelled()?;
        let rows = with_columns(&with_columns(&change.rows, &self.common)?, self.codec.schema())?;
        let encoded = self.codec.encode(&rows).map_err(cannot_encode)?;

        let PieceHead { lsn, time, after, skips_lsns, .. } = head;
        let batch = ZBatch { rows, weights: change.weights.clone() };
        let stored = encode_change(&Change { lsn, time, after, skips_lsns, batch }, &encoded);
        self.bytes += stored.len();
        if self.bytes > self.computation.options.held_bytes_max {
            return Err(RunError::Blocked("the difference exceeds sql.held_changes_bytes_max".to_owned()));
        }

        self.put(&(self.heads.len() as u64).to_be_bytes(), stored, false)?;
        self.heads.push(PieceHead { is_empty: change.is_empty(), ..head });
        Ok(())
    }

    /// The summary is written last, so a directory without it has an incomplete handover.
    fn finish(self, summary: Summary) -> Result<HandedChanges, RunError> {
        self.put(SUMMARY, serde_json::to_vec(&summary).expect("plain values become JSON"), true)?;
        Ok(HandedChanges::new(summary, self.tables, self.table))
    }

    fn put(&self, key: &[u8], value: Vec<u8>, is_durable: bool) -> Result<(), RunError> {
        let mut batch = TablesBatch::default();
        batch.put(&self.table, key, value).map_err(state_failed)?;
        self.tables.commit(batch, is_durable).map_err(state_failed)
    }
}

impl PieceHead {
    fn of(piece: &Piece) -> Self {
        let Piece { lsn, time, after, skips_lsns, is_empty, .. } = *piece;
        Self { lsn, time, after, skips_lsns, is_empty }
    }
}

/// Two equal scans of the new input, at the first LSN from `lsn_min` on whose later changes a sink can read. The
/// comparison needs both.
fn new_rows(new: &Arc<SharedView>, lsn_min: Lsn) -> Result<[Snapshot; 2], SnapshotError> {
    let guard = new.published.read();
    let at = guard.as_ref().map_or(lsn_min, |published| lsn_min.max(published.window.erased_at));
    let published = new.readable(guard.as_ref(), at)?;
    let lsn = match published.window.after(at).err() {
        None => at,
        Some(HistoryGap::Before { oldest }) => oldest,
        Some(HistoryGap::Skipped { after, .. }) => after,
    };
    Ok([new.snapshot_of(published, lsn)?, new.snapshot_of(published, lsn)?])
}

fn blocked(error: SnapshotError) -> RunError {
    match error {
        // The reason can quote values, and the failure of a handover is logged.
        SnapshotError::Stalled { view, .. } => RunError::Blocked(format!("view \"{view}\" is stalled")),
        error => RunError::Blocked(error.to_string()),
    }
}
