//! Gives a running view the rows of its *upstreams*: the tables with a key and the other materialized views that its
//! query reads.
//!
//! # The problem
//!
//! The operators of a view contain the effect of the rows that they have *consumed*. To stay correct, they must get
//! exactly the difference between those rows and the upstream's rows at the end of the next step. Usually that is the
//! upstream's list of changes. But each relation has its own checkpoints, and an upstream can be replaced, erased,
//! built again or copied from another member. Its changes then no longer continue what the view has consumed.
//!
//! # How a step gets its input
//!
//! The view stores a `Cursor` and its position in its checkpoint. For each upstream, `Upstream::feed` takes the first case
//! that applies:
//!
//! 1. The cursor has the changes after the position, also across a replacement of the upstream. They are the input.
//! 2. The view has a copy of the consumed rows (`upstream/consumed.rs`). The input is the difference between that copy
//!    and a snapshot of the upstream. Only a view that also reads a topic keeps such a copy, because it may not be able
//!    to build its state again.
//! 3. The view has consumed nothing yet. The input is a snapshot.
//! 4. Otherwise the step fails with `RunError::Reload`, and the view is built again from the stored rows.
//!
//! An upstream is read through its `StoredRelation`. Its `State` has the latest rows (`result`), their `lsn`, and a
//! `window` of recent changes. A `Piece` is one change, or a part of a large one. A `Span` names the relation that is
//! the input of a step, and a `Feed` is that input. A `Projection` finds the columns that the plan reads in the
//! upstream. An upstream *holds* its changes until this view has stored their effect in a checkpoint.

mod consumed;
mod feed;
mod final_rows;
mod pass;
mod projection;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf, Bytes};
use daybook_dataflow::ZBatch;
use daybook_kv::{Tables, TablesBatch};
use daybook_types::Lsn;

use self::consumed::ConsumedRows;
pub(crate) use self::feed::Feed;
use self::feed::{FeedRows, History, Read, Reading};
pub(crate) use self::pass::{Span, next_readable};
use self::projection::Projection;
use crate::history::{Piece, new_history};
use crate::maintain::run_context::RunContext;
use crate::plan::view_input::ViewInput;
use crate::relation::StoredRelation;
use crate::relation::cursor::{Changes, Cursor, Obstacle, Reader};
use crate::state::State;
use crate::store::difference::encoded;
use crate::store::row_codec::RowCodec;
use crate::types::columns::with_columns;
use crate::types::run_error::{RunError, cannot_encode, state_failed};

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
    /// Encodes the columns that the plan reads.
    codec: Arc<RowCodec>,
    /// A copy of the consumed rows. `None` if the view reads no topic, and so can be built again.
    consumed: Option<ConsumedRows>,
    /// It has no history before and during a comparison.
    cursor: Cursor,
    consumed_to: ConsumedTo,
    /// Whether the plan stays the same if the input gets another key. Any other view is planned again then.
    needs_key: bool,
    /// The size of the changes since the last checkpoint.
    held_bytes: usize,
    /// The relation and the history that the last step has read.
    followed: Option<History>,
}

/// How far the changes of a history were consumed. It is after the position of the view only in the middle of a step.
#[derive(Clone, Copy, Default)]
struct ConsumedTo {
    lsn: Lsn,
    /// How many pieces of the step at `lsn` were consumed. 0 means all.
    pieces: u64,
}

impl Upstreams {
    /// Restores the history and the cursor of each upstream from `histories`, which the last checkpoint has stored.
    pub fn open(context: &RunContext, tables: &Tables, histories: Option<Bytes>) -> Result<Self, RunError> {
        let mut histories = histories.unwrap_or_default();

        let keeps_rows = !context.compiled.inputs.is_empty();
        // The runner sets this after a value did not fit. A new id matches no history, so case 1 above cannot apply.
        let must_compare = context.must_compare_inputs.swap(false, Ordering::Relaxed);
        let open = |(number, input): (usize, &ViewInput)| {
            let table = keeps_rows.then(|| tables.table(&format!("consumed {number}"))).transpose();
            let [history, lsn, pieces] = [(); 3].map(|()| histories.try_get_u64().unwrap_or(0));
            Ok(Upstream {
                input: input.clone(),
                codec: Arc::new(RowCodec::new(Arc::clone(&input.read), None).map_err(cannot_encode)?),
                consumed: table.map_err(state_failed)?.map(ConsumedRows::new),
                cursor: Cursor::new(
                    Reader::View,
                    (history != 0).then(|| if must_compare { new_history() } else { history }),
                ),
                consumed_to: ConsumedTo { lsn: Lsn(lsn), pieces },
                needs_key: context.is_temporary,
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
        let values =
            |Upstream { cursor, consumed_to: to, .. }: &Upstream| [cursor.history.unwrap_or(0), to.lsn.0, to.pieces];
        self.all.iter().flat_map(values).flat_map(u64::to_be_bytes).collect()
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Whether the view knows which rows it has consumed from each upstream. It does not if it was stopped while it
    /// read a snapshot without keeping a copy.
    pub fn can_continue(&self) -> bool {
        self.all.iter().all(|upstream| upstream.consumed.is_some() || upstream.cursor.history.is_some())
    }

    /// The size of the consumed rows that are not stored yet.
    pub fn dirty_bytes(&self) -> usize {
        self.all.iter().flat_map(|upstream| &upstream.consumed).map(|rows| rows.dirty_bytes).sum()
    }

    pub fn hold_many_changes(&self) -> bool {
        self.all.iter().any(|upstream| upstream.held_bytes > HELD_BYTES_MAX)
    }

    /// The input from each upstream for a step from `from` to `to`. `None` if one of them cannot be read at `to`.
    pub fn feeds(&self, spans: &[Span], from: Lsn, to: Lsn) -> Result<Option<Vec<Feed>>, RunError> {
        self.all.iter().zip(spans).map(|(upstream, span)| upstream.feed(&span.view, from, to)).collect()
    }

    pub fn begin_reading(&mut self, number: usize, feed: Feed) -> Reading {
        let upstream = &mut self.all[number];
        let is_compared = matches!(feed.rows, FeedRows::Snapshots(_));
        let consumed = upstream.consumed.as_ref().filter(|_| is_compared);
        let consumed = consumed.map(|rows| Box::new(rows.scan()) as Box<dyn Iterator<Item = _>>);

        // During a comparison, the consumed rows belong to no history. `end_reading` sets the new one.
        upstream.cursor.history.take_if(|_| is_compared);
        Reading { feed, codec: Arc::clone(&upstream.codec), consumed_to: upstream.consumed_to, consumed }
    }

    /// Call it before the change that `read` describes is consumed.
    pub fn note_read(&mut self, number: usize, read: Read) {
        self.all[number].consumed_to = read.consumed_to;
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
        let has_changed = upstream.cursor.history.replace(history.id) != Some(history.id);
        upstream.consumed_to = ConsumedTo { lsn, pieces: 0 };
        upstream.followed = Some(history);
        has_changed
    }
}

impl Upstream {
    /// The changes of `view` after `from` and up to `to` that are not consumed yet. `None` if they do not continue the
    /// consumed rows, or include a switch, which is passed in one step.
    fn changes(&self, view: &StoredRelation, published: &State, from: Lsn, to: Lsn) -> Option<Vec<Piece>> {
        let projection = self.projection(view, published).ok().filter(|_| published.is_readable(&view.shard))?;
        let Changes { pieces, switched_at, .. } = self.unread(view, published, &projection, [from, to])?.ok()?;
        switched_at.is_none().then_some(pieces)
    }

    /// Like [`Self::changes`], and also returns the end of their last switch. `None` if the view follows no history.
    fn unread(
        &self,
        view: &StoredRelation,
        published: &State,
        projection: &Projection,
        [from, to]: [Lsn; 2],
    ) -> Option<Result<Changes<Vec<Piece>>, Obstacle>> {
        self.cursor.history?;
        // A step with several pieces was stored before it was published, so it has the same pieces after a crash.
        let ConsumedTo { lsn, pieces } = self.consumed_to;
        let after = if pieces == 0 { from.max(lsn) } else { from };
        Some(self.cursor.changes_after(view, published, &projection.positions, after).map(|later| {
            let unread = later.pieces.skip_while(|piece| piece.lsn < lsn).skip(pieces as usize);
            let pieces = unread.take_while(|piece| piece.lsn <= to).collect();
            Changes { pieces, switched_at: later.switched_at, whole_from: later.whole_from }
        }))
    }

    /// Finds the columns that the plan reads in `view`. The result of the last step is used again, unless `view` has
    /// opened its state again since.
    fn projection(&self, view: &StoredRelation, published: &State) -> Result<Arc<Projection>, RunError> {
        match self.followed.as_ref().filter(|followed| Arc::ptr_eq(&followed.opening, &published.codec)) {
            Some(followed) => Ok(Arc::clone(&followed.projection)),
            None => Projection::new(&self.input, view, self.needs_key).map(Arc::new),
        }
    }

    /// The present history of `view`, whose published state is `published`. `None` if it cannot be read at `lsn`.
    fn history_at(
        &self,
        view: &Arc<StoredRelation>,
        published: Option<&State>,
        lsn: Lsn,
    ) -> Result<Option<History>, RunError> {
        let is_readable = |published: &&State| {
            published.is_readable(&view.shard) && lsn <= published.lsn && published.window.pieces_after(lsn).is_ok()
        };
        let Some(published) = published.filter(is_readable) else { return Ok(None) };

        let projection = self.projection(view, published)?;
        let id = published.history_of(projection.positions.iter().copied());
        Ok(Some(History { view: Arc::clone(view), opening: Arc::clone(&published.codec), id, projection }))
    }

    /// The input for a step from `from` to `to`. `None` if `view` cannot be read at `to`.
    fn feed(&self, view: &Arc<StoredRelation>, from: Lsn, to: Lsn) -> Result<Option<Feed>, RunError> {
        // The log is still being applied.
        if to < self.consumed_to.lsn {
            return Ok(None);
        }

        let guard = view.states.read();
        let Some(history) = self.history_at(view, guard.as_deref(), to)? else { return Ok(None) };
        match guard.as_deref().and_then(|published| self.unread(view, published, &history.projection, [from, to])) {
            Some(Ok(Changes { pieces, switched_at, .. })) if switched_at.is_none_or(|end| end <= to) => {
                return Ok(Some(Feed { history, rows: FeedRows::Changes(pieces) }));
            }
            Some(Ok(_) | Err(Obstacle::Pending)) => return Ok(None),
            Some(Err(Obstacle::Gap(_))) if self.consumed.is_none() => {
                let cause = match self.cursor.history == Some(history.id) {
                    true => "no longer has the changes after the position of the view",
                    false => "was erased, altered or built again",
                };
                return Err(RunError::Reload(format!("{} \"{}\" {cause}", view.kind(), view.name())));
            }
            Some(Err(Obstacle::Gap(_))) | None => drop(guard),
        }
        Ok(Feed::of_snapshots(history, to))
    }
}
