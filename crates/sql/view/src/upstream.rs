//! Reads the stored rows of tables and of other materialized views (decisions 75 and 177).
//!
//! A view holds the changes of each input, and follows them while they continue what it has consumed. If they do not, a view
//! that reads only stored rows is built again. A view that also reads a topic cannot be, so it stores the consumed rows and
//! compares them with a snapshot.
//!
//! When an input is replaced, the rows of the replaced view are the consumed rows.

mod consumed;
mod feed;
mod final_rows;
mod pass;

use std::sync::Arc;

use bytes::{Buf, Bytes};
use datafusion::arrow::datatypes::FieldRef;
use daybook_dataflow::ZBatch;
use daybook_kv::{Tables, TablesBatch};
use daybook_types::Lsn;

use self::consumed::ConsumedRows;
pub(crate) use self::feed::Feed;
use self::feed::{FeedRows, History, Read, Reading};
pub(crate) use self::pass::{Span, before, next_readable};
use crate::change_history::Piece;
use crate::columns::{key_names, with_columns};
use crate::difference::encoded;
use crate::links::Role;
use crate::published::Published;
use crate::row_codec::RowCodec;
use crate::run_context::RunContext;
use crate::run_error::{RunError, cannot_encode, state_failed};
use crate::shared::SharedView;
use crate::snapshot::Snapshot;
use crate::view_input::ViewInput;

/// A view takes a checkpoint after it has consumed this much of an input, so that the input need not hold these changes.
const HELD_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The materialized views and the tables whose stored rows a view reads.
pub(crate) struct Upstreams {
    all: Vec<Upstream>,
    /// The last LSN at which all of them were asked to end a step.
    awaited: Lsn,
}

struct Upstream {
    input: ViewInput,
    /// For the columns that the plan reads.
    codec: Arc<RowCodec>,
    /// `None` if the view can be built again.
    consumed: Option<ConsumedRows>,
    /// The history whose changes were consumed. `None` before and during a comparison.
    history: Option<u64>,
    cursor: Cursor,
    /// The size of the changes since the last checkpoint.
    held_bytes: usize,
    /// What the last step has read.
    followed: Option<History>,
}

/// How far the changes of a history were consumed. It is after the position of the view only in the middle of a step.
#[derive(Clone, Copy, Default)]
struct Cursor {
    lsn: Lsn,
    /// How many pieces of the step at `lsn` were consumed. 0 means all.
    pieces: u64,
}

impl Upstreams {
    /// `histories` are those of the last checkpoint.
    pub fn open(context: &RunContext, tables: &Tables, histories: Option<Bytes>) -> Result<Self, RunError> {
        let mut histories = histories.unwrap_or_default();

        let keeps_rows = !context.compiled.inputs.is_empty();
        let open = |(number, input): (usize, &ViewInput)| {
            let table = keeps_rows.then(|| tables.table(&format!("consumed {number}"))).transpose();
            let [history, lsn, pieces] = [(); 3].map(|()| histories.try_get_u64().unwrap_or(0));
            Ok(Upstream {
                input: input.clone(),
                codec: Arc::new(RowCodec::new(Arc::clone(&input.read), None).map_err(cannot_encode)?),
                consumed: table.map_err(state_failed)?.map(ConsumedRows::new),
                history: Some(history).filter(|history| *history != 0),
                cursor: Cursor { lsn: Lsn(lsn), pieces },
                held_bytes: 0,
                followed: None,
            })
        };
        let all = context.compiled.views.iter().enumerate().map(open).collect::<Result<_, RunError>>()?;
        Ok(Self { all, awaited: Lsn(0) })
    }

    /// The caller must commit `batch`, or drop this value.
    pub fn commit_into(&mut self, batch: &mut TablesBatch) -> Result<(), RunError> {
        for upstream in &mut self.all {
            upstream.held_bytes = 0;
            upstream.consumed.iter_mut().try_for_each(|consumed| consumed.commit_into(batch))?;
        }
        Ok(())
    }

    pub fn encode_histories(&self) -> Vec<u8> {
        let values = |Upstream { history, cursor, .. }: &Upstream| [history.unwrap_or(0), cursor.lsn.0, cursor.pieces];
        self.all.iter().flat_map(values).flat_map(u64::to_be_bytes).collect()
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether a stored state knows which rows it has consumed from each of them.
    pub fn can_continue(&self) -> bool {
        self.all.iter().all(|upstream| upstream.consumed.is_some() || upstream.history.is_some())
    }

    /// The size of the consumed rows that are not stored yet.
    pub fn dirty_bytes(&self) -> usize {
        self.all.iter().flat_map(|upstream| &upstream.consumed).map(|rows| rows.dirty_bytes).sum()
    }

    pub fn hold_many_changes(&self) -> bool {
        self.all.iter().any(|upstream| upstream.held_bytes > HELD_BYTES_MAX)
    }

    /// The input of each for a step from `from` to `to`. `None` if one cannot be read at `to`.
    pub fn feeds(&self, spans: &[Span], from: Lsn, to: Lsn) -> Result<Option<Vec<Feed>>, RunError> {
        self.all.iter().zip(spans).map(|(upstream, span)| upstream.feed(&span.view, from, to)).collect()
    }

    pub fn begin_reading(&mut self, number: usize, feed: Feed) -> Reading {
        let upstream = &mut self.all[number];
        let is_compared = matches!(feed.rows, FeedRows::Snapshots { .. });
        let consumed = upstream.consumed.as_ref().filter(|_| is_compared);
        let consumed = consumed.map(|rows| Box::new(rows.scan()) as Box<dyn Iterator<Item = _>>);

        upstream.history.take_if(|_| is_compared);
        Reading { feed, codec: Arc::clone(&upstream.codec), cursor: upstream.cursor, consumed }
    }

    /// Call it before the change that `read` describes is consumed.
    pub fn note_read(&mut self, number: usize, read: Read) {
        self.all[number].cursor = read.cursor;
        self.all[number].held_bytes += read.held_bytes;
    }

    /// Records a change from [`Reading::run`], and returns it with the columns that the dataflow expects.
    pub fn consume(&mut self, number: usize, change: ZBatch) -> Result<ZBatch, RunError> {
        let upstream = &mut self.all[number];
        if let Some(consumed) = &mut upstream.consumed {
            let rows = encoded(&upstream.codec, &change.rows)?;
            rows.into_iter().zip(&change.weights).for_each(|(row, weight)| consumed.add(row, *weight));
        }
        Ok(ZBatch { rows: with_columns(&change.rows, &upstream.input.table.schema())?, ..change })
    }

    /// Records that `history` is consumed up to `lsn`. Returns whether it is another one than before.
    pub fn end_reading(&mut self, number: usize, history: History, lsn: Lsn) -> bool {
        let upstream = &mut self.all[number];
        let has_changed = upstream.history.replace(history.id) != Some(history.id);
        upstream.cursor = Cursor { lsn, pieces: 0 };
        upstream.followed = Some(history);
        has_changed
    }
}

impl Upstream {
    /// The changes of `view` after `from` and up to `to` that are not consumed yet, if they continue the consumed rows.
    fn changes(&self, view: &SharedView, kept: &Published, from: Lsn, to: Lsn) -> Option<Vec<Piece>> {
        if self.history != Some(kept.history()) || !kept.is_readable(&view.shard) {
            return None;
        }

        // A step with several pieces was stored before it was published, so it has the same pieces after a crash.
        let Cursor { lsn, pieces } = self.cursor;
        let later = kept.window.pieces_after(if pieces == 0 { from.max(lsn) } else { from }).ok()?;
        let unread = later.skip_while(|piece| piece.lsn < lsn).skip(pieces as usize);
        Some(unread.take_while(|piece| piece.lsn <= to).collect())
    }

    /// Whether the last step has read the same opening of the state.
    fn is_following(&self, kept: &Published) -> bool {
        self.followed.as_ref().is_some_and(|followed| Arc::ptr_eq(&followed.opening, &kept.codec))
    }

    /// The input for a step from `from` to `to`. `None` if `view` cannot be read at `to`.
    fn feed(&self, view: &Arc<SharedView>, from: Lsn, to: Lsn) -> Result<Option<Feed>, RunError> {
        // The log is still being applied.
        if to < self.cursor.lsn {
            return Ok(None);
        }

        let guard = view.kept.read();
        let is_readable =
            |kept: &&Published| kept.is_readable(&view.shard) && to <= kept.lsn && kept.window.pieces_after(to).is_ok();
        let Some(kept) = guard.as_ref().filter(is_readable) else { return Ok(None) };
        if !self.is_following(kept) {
            self.check_columns(view)?;
        }

        let history = History { view: Arc::clone(view), opening: Arc::clone(&kept.codec), id: kept.history() };
        if let Some(changes) = self.changes(view, kept, from, to) {
            return Ok(Some(Feed { history, rows: FeedRows::Changes(changes) }));
        }
        drop(guard);

        let old = match self.history.filter(|_| self.consumed.is_none()) {
            Some(id) => Some(self.replaced_rows(view, id, from).ok_or_else(|| {
                let cause = match id == history.id {
                    true => "no longer has the changes after the position of the view",
                    false => "was erased, altered or built again",
                };
                RunError::Reload(format!("{} \"{}\" {cause}", view.kind(), view.name()))
            })?),
            None => None,
        };

        let is_read = |column: &usize| self.input.read.index_of(view.schema.field(*column).name()).is_ok();
        let scan = || view.scan_columns(to, Vec::from_iter((0..view.schema.fields().len()).filter(is_read)));
        let (Ok(first), Ok(second)) = (scan(), scan()) else { return Ok(None) };
        let rows = FeedRows::Snapshots { old: old.map(Box::new), new: Box::new([first, second]) };
        // The table can have been written again since the lock was released.
        Ok(view.is_opened_with(&history.opening).then_some(Feed { history, rows }))
    }

    /// The rows at `lsn` of the view with the history `id`, if `successor` has replaced it a short time ago.
    fn replaced_rows(&self, successor: &SharedView, id: u64, lsn: Lsn) -> Option<Snapshot> {
        let predecessor = match &successor.links().role {
            Role::Current { predecessor, .. } => predecessor.upgrade(),
            Role::Unnamed | Role::Replaced { .. } => None,
        };
        let mut known = self.followed.iter().map(|followed| Arc::clone(&followed.view)).chain(predecessor);

        let has_history = |view: &Arc<SharedView>| view.kept.read().as_ref().is_some_and(|kept| kept.history() == id);
        let old = known.find(|view| matches!(view.links().role, Role::Replaced { .. }) && has_history(view))?;
        old.snapshot(Some(lsn)).ok().filter(|_| self.cursor.lsn <= lsn)
    }

    /// A materialized view is planned again when its input changes in this way, but a subscription is not.
    fn check_columns(&self, view: &SharedView) -> Result<(), RunError> {
        let ViewInput { key, read, .. } = &self.input;
        let exists = |field: &FieldRef| {
            view.schema.field_with_name(field.name()).is_ok_and(|found| found.data_type() == field.data_type())
        };
        let uses_key = key.as_ref().is_some_and(|key| key.iter().all(|name| read.index_of(name).is_ok()));

        if read.fields().iter().all(exists) && (!uses_key || *key == key_names(&view.schema, view.key.as_deref())) {
            return Ok(());
        }
        let kind = view.kind();
        Err(RunError::Stalled(format!("a {kind} that it reads now has other columns or another key; create it again")))
    }
}
