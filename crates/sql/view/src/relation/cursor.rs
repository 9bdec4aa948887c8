//! How views, sinks and subscriptions read the changes of a relation, and the one decision whether they can continue.
//!
//! A reader has the rows of some LSN. Later changes are useful only if they continue exactly those rows. Each
//! uninterrupted sequence of changes therefore has a random id, its *history*, and a [`Cursor`] remembers the one that
//! its reader follows. If the state of the relation is replaced, the cursor leads through the changes that the new state
//! has inherited (`history/inherited.rs`), and the reader gets the difference as an ordinary change.
//!
//! Invariants:
//! - Inherited changes reach only a reader that has followed the earlier state. A new query can hide rows and columns.
//! - Changes that can contain an erased value reach only a sink with `load = 'false'`, which uses only their keys.

use std::sync::Arc;

use daybook_types::Lsn;
use uuid::Uuid;

use crate::history::{HistoryGap, Inherited, Piece, Switch};
use crate::relation::StoredRelation;
use crate::state::State;
use crate::types::continuity::Need;

/// What one reader follows. The reader stores its LSN itself, together with the effect of the changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor {
    reader: Reader,
    /// `None` if the reader takes the history that it finds first.
    pub history: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    /// It can read a replacement before that has its name.
    View,
    Subscription,
    /// The task that distributes changes among subscriptions. It passes no switch.
    Router,
    /// Its position is in the log, and is valid on every member, so it finds its switches by their LSNs.
    Sink {
        id: Uuid,
        passes_erasures: bool,
    },
}

/// The changes after a position.
pub(crate) struct Changes<I> {
    /// Oldest first.
    pub pieces: I,
    /// The end of the last switch among them.
    pub switched_at: Option<Lsn>,
    /// The steps before this LSN lack columns or have erased values, so a reader of whole rows must not stop at them.
    pub whole_from: Lsn,
}

/// Why a reader cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The difference of a switch is being computed. The relation wakes its readers afterwards.
    Pending,
    Gap(HistoryGap),
}

/// A reader can use the inherited changes of these switches.
struct Path {
    switches: Vec<Arc<Inherited>>,
    whole_from: Lsn,
}

impl Cursor {
    pub fn new(reader: Reader, history: Option<u64>) -> Self {
        Self { reader, history }
    }

    pub fn reader(&self) -> Reader {
        self.reader
    }

    /// The changes after `lsn`. `published` is the state of `view`, and must be readable. `columns` are those that the
    /// reader needs: for a sink, its key.
    pub fn changes_after<'p>(
        &self,
        view: &StoredRelation,
        published: &'p State,
        columns: &[usize],
        mut lsn: Lsn,
    ) -> Result<Changes<impl Iterator<Item = Piece> + use<'p>>, Obstacle> {
        let Path { switches, whole_from } = self.path(view, published, columns, lsn)?;
        let has_followed = |first: &Arc<Inherited>| self.history == first.summary.histories.map(|[earlier, _]| earlier);
        assert!(
            self.reader.sink().is_some() || switches.first().is_none_or(has_followed),
            "inherited changes reach only the readers of the earlier state"
        );

        let mut inherited = Vec::new();
        for switch in &switches {
            inherited.extend(switch.pieces_after(lsn).map_err(Obstacle::Gap)?);
            lsn = switch.summary.end;
        }

        if self.reader != Reader::View && lsn < view.named_since() {
            return Err(Obstacle::Gap(HistoryGap::Before { oldest: view.named_since() }));
        }
        let own = published.window.pieces_after(lsn).map_err(Obstacle::Gap)?;
        Ok(Changes { pieces: inherited.into_iter().chain(own), switched_at: switches.last().map(|_| lsn), whole_from })
    }

    /// Whether the reader is at `lsn` in the present history, and has no switch before it. Fails like
    /// [`Self::changes_after`], except for changes that are no longer kept.
    pub fn is_current(
        &self,
        view: &StoredRelation,
        published: &State,
        columns: &[usize],
        lsn: Lsn,
    ) -> Result<bool, Obstacle> {
        self.path(view, published, columns, lsn).map(|path| path.switches.is_empty())
    }

    /// Follows the history that `published` has now.
    pub fn follow(&mut self, published: &State, columns: &[usize]) {
        self.history = Some(self.present_history(published, columns));
    }

    /// Notes that the reader has got the whole step of `piece`.
    pub fn pass(&mut self, piece: &Piece) {
        if let Some(switch) = piece.inherited.as_ref().filter(|switch| switch.summary.end == piece.lsn) {
            self.history = switch.summary.histories.map(|[_, new]| new);
        }
    }

    /// The switches that are stored for this reader between `lsn` and the present state, whether it can use them or not.
    pub fn switches_after(&self, view: &StoredRelation, lsn: Lsn) -> Vec<Switch> {
        self.reader.switches_after(view, lsn)
    }

    fn path(&self, view: &StoredRelation, published: &State, columns: &[usize], lsn: Lsn) -> Result<Path, Obstacle> {
        let present = self.present_history(published, columns);
        let is_sink = self.reader.sink().is_some();
        let is_present = self.history.is_none_or(|history| history == present);
        let gap = Obstacle::Gap(HistoryGap::Before { oldest: published.lsn });

        let switches = if is_sink || !is_present { self.switches_after(view, lsn) } else { Vec::new() };
        let mut path = Path { switches: Vec::new(), whole_from: Lsn(0) };
        if switches.is_empty() {
            return if is_present { Ok(path) } else { Err(gap) };
        }
        let complete: Option<Vec<_>> = switches.into_iter().map(|switch| switch.changes).collect();
        path.switches = complete.ok_or(Obstacle::Pending)?;

        // Each switch must end in the history, and is converted to the columns, with which the next one begins.
        let present_columns = view.identified_columns();
        let need = if is_sink { Need::Values } else { Need::Type };
        let mut following = (Some(present), &present_columns);
        for switch in path.switches.iter().rev() {
            let histories = switch.summary.histories;
            let is_joined = histories.zip(following.0).is_none_or(|([_, new], next)| new == next);
            let [earlier_columns, _] = switch.columns(following.1).filter(|_| is_joined).ok_or(gap)?;
            following = (histories.map(|[earlier, _]| earlier), earlier_columns);

            if !columns.iter().all(|column| switch.has_column(present_columns.field(*column), need)) {
                return Err(gap);
            }
            let has_whole_rows = present_columns.fields().iter().all(|column| switch.has_column(column, Need::Values))
                && !switch.summary.subject.has_erased_rows(&view.shard.erasures());
            if !has_whole_rows {
                path.whole_from = path.whole_from.max(switch.summary.end);
            }
        }

        if is_present || self.history == following.0 { Ok(path) } else { Err(gap) }
    }

    /// A sink looks its rows up, so it is not affected if the changes of a table lack the values of a column.
    fn present_history(&self, published: &State, columns: &[usize]) -> u64 {
        match self.reader {
            Reader::Sink { .. } => published.history(),
            Reader::View | Reader::Subscription | Reader::Router => published.history_of(columns.iter().copied()),
        }
    }
}

impl Reader {
    pub fn sink(self) -> Option<Uuid> {
        if let Self::Sink { id, .. } = self { Some(id) } else { None }
    }

    /// See [`Cursor::switches_after`]. The list is empty if the reader may not pass one of them.
    pub fn switches_after(self, view: &StoredRelation, lsn: Lsn) -> Vec<Switch> {
        let (sink, passes_erasures) = match self {
            Self::Sink { id, passes_erasures } => (Some(id), passes_erasures),
            Self::View | Self::Subscription => (None, false),
            Self::Router => return Vec::new(),
        };

        let switches = view.lineage.path(&view.state_name, sink, lsn);
        let is_erased = |switch: &Switch| switch.subject.has_erased_rows(&view.shard.erasures());
        if !passes_erasures && switches.iter().any(is_erased) { Vec::new() } else { switches }
    }
}
