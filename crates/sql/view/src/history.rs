//! The recent changes of a relation (a materialized view or a table with a key).
//!
//! # The problem
//!
//! A relation stores only its latest rows. But a query can ask for an earlier LSN, and subscriptions, sinks and
//! dependent views each need the changes after their own position. One shared list of changes serves all of them, so a
//! reader needs no queue, and a slow reader cannot delay the relation.
//!
//! # Terms
//!
//! - A *step* takes the relation from one LSN to a later one. If the relation is behind, one step can combine several
//!   writes, and then *skips* the LSNs between them.
//! - A *change* has the rows that one step has added (positive weights) and removed (negative weights).
//! - The *window* has the latest changes, within the limits of the option `retain`. It is not related to time windows
//!   or window functions in SQL.
//! - A change that leaves the window becomes a *held change* if a view or a sink has not stored it yet
//!   (`history/held.rs`). Queries never read held changes.
//! - A *piece* describes a change, or one part of a large change. Its rows can be in memory or only on disk.
//!
//! # Example
//!
//! ```text
//!       held changes       |     window
//!    90   95 95 95   100   |   104   107        the rows are those of LSN 110
//!                          ^ oldest = 100
//! ```
//!
//! A query at LSN 105 takes the latest rows and undoes the change at 107. A query at LSN 97 fails with
//! `HistoryGap::Before`. A sink at LSN 90 still gets all later changes, beginning with the three pieces of the step
//! at 95. If the step at 107 had combined several writes, LSN 105 would fail with `HistoryGap::Skipped`.
//!
//! A step that is applied in parts does not fit in the window. It empties the window, and its pieces go directly to the
//! held changes.
//!
//! Invariant: the window has every change after `oldest`, without a gap.

mod erased;
mod held;
mod inherited;
mod lineage;
mod shortened;
mod stored;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use datafusion::arrow::error::ArrowError;
use daybook_dataflow::ZBatch;
use daybook_types::{Lsn, TimestampMs};
use hashbrown::HashMap;

use self::held::UNFINISHED;
pub(crate) use self::held::{HELD_CHANGES, HeldChanges, HeldStore, Piece};
pub(crate) use self::inherited::{Inherited, InheritedStore, PieceHead, Subject, Summary, with_present_columns};
pub(crate) use self::lineage::{Lineage, Switch, SwitchId};
pub use self::shortened::{Shortened, ShortenedBy};
use self::stored::WindowStore;
pub(crate) use self::stored::{WINDOW, change_without_dropped, decode_change, encode_change};
use crate::store::row_codec::{EncodedRows, RowCodec};
use crate::types::retain_option::Retain;
use crate::types::run_error::{RunError, cannot_encode};

/// The approximate memory overhead per entry.
const ENTRY_OVERHEAD_BYTES: usize = 160;
/// The limit for the encoded rows that are kept until the next checkpoint.
const ENCODED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// See [`Window::latest_with_codec`]. New statements wait while these changes are converted.
const CONVERTED_BYTES_MAX: usize = 256 * 1024;

/// How far the window can exceed the option `retain` for the reads that have pinned an LSN.
const PINNED_BYTES_MAX: usize = 64 * 1024 * 1024;
const PINNED_AGE_MAX: Duration = Duration::from_mins(10);

/// The changes of one step.
#[derive(Clone, Debug)]
pub struct Change {
    pub lsn: Lsn,
    /// When its entry was proposed.
    pub time: TimestampMs,
    /// The LSN after which the step began. If the step skipped changes, the view is unreadable between this and `lsn`.
    pub after: Lsn,
    pub skips_lsns: bool,
    pub batch: ZBatch,
}

/// Past changes, oldest first, without a gap.
pub(crate) struct Window {
    /// The oldest readable LSN.
    oldest: Lsn,
    /// Each piece here is a whole step. The pieces whose rows were evicted from memory come first.
    changes: VecDeque<Piece>,
    bytes: usize,
    /// The part of `bytes` that is in memory.
    loaded_bytes: usize,
    /// Reads the rows of evicted changes. `None` if all rows stay in memory.
    store: Option<WindowStore>,
    retain: Retain,
    /// The LSNs of the changes on disk. The oldest may already have been removed from `changes`.
    stored: VecDeque<Lsn>,
    /// The size of the changes added since the last checkpoint, including any already removed.
    dirty_bytes: usize,
    /// The encoded rows of the changes since the last checkpoint, as far as they fit.
    encoded: BTreeMap<Lsn, Arc<EncodedRows>>,
    encoded_bytes: usize,
    /// The changes up to `oldest` that views and sinks still need.
    pub held: HeldChanges,
    /// The LSNs at which statements and transactions read. Set it before each change is added.
    pub pinned: Vec<Lsn>,
    /// When and why changes were last removed before they had reached the age in `retain`. Only a table stores this.
    pub shortened: Option<Shortened>,
    /// The LSN of the last erasure of a table. An erasure removes rows without adding a change, so a reader that
    /// continued from an earlier position would keep those rows. Only queries may use the changes before this LSN.
    pub erased_at: Lsn,
}

/// Why an earlier LSN is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HistoryGap {
    Before { oldest: Lsn },
    Skipped { before: Lsn, after: Lsn },
}

impl Window {
    /// Restores a stored window whose last change is at or before `lsn`.
    pub fn stored(changes: Vec<Piece>, lsn: Lsn, retain: Retain) -> Self {
        let oldest = changes.first().map_or(lsn, |first| first.after);
        let bytes = changes.iter().map(|change| change.bytes).sum();
        let stored = changes.iter().map(|change| change.lsn).collect();
        Self {
            oldest,
            changes: changes.into(),
            bytes,
            loaded_bytes: 0,
            store: None,
            retain,
            stored,
            dirty_bytes: 0,
            encoded: BTreeMap::new(),
            encoded_bytes: 0,
            held: HeldChanges::default(),
            pinned: Vec::new(),
            shortened: None,
            erased_at: Lsn(0),
        }
    }

    /// A copy for reads, which later changes and commits do not affect. It lacks the held changes.
    pub fn frozen(&self) -> Self {
        Self {
            changes: self.changes.clone(),
            store: self.store.as_ref().map(WindowStore::frozen),
            stored: VecDeque::new(),
            encoded: self.encoded.clone(),
            held: self.held.without_pieces(),
            pinned: Vec::new(),
            ..*self
        }
    }

    /// A copy for reads of a table whose rows have the same bytes with the `old` and the `new` codec. It has only the
    /// latest changes, which suffice for a join with a view that is a few steps behind.
    pub fn latest_with_codec(&self, old: &RowCodec, new: &RowCodec) -> Result<Self, ArrowError> {
        let mut bytes = 0;
        let last_omitted = self.changes.iter().rfind(|piece| {
            bytes += piece.bytes;
            piece.rows.is_none() || bytes > CONVERTED_BYTES_MAX
        });
        let oldest = last_omitted.map_or(self.oldest, |piece| piece.lsn);

        let mut window = Self::stored(Vec::new(), oldest, self.retain);
        for change in self.changes.iter().filter(|piece| piece.lsn > oldest).flat_map(|piece| &piece.rows) {
            let encoded = self.encoded(change, old)?;
            let weights = change.batch.weights.clone();
            let rows = new.decode((0..weights.len()).map(|index| encoded.row(index)))?;
            window.push(Arc::new(Change { batch: ZBatch { rows, weights }, ..**change }));
        }
        Ok(window)
    }

    /// Records that nothing has changed between `oldest` and the first stored change. A sink can be anywhere in between.
    pub fn extend_back_to(&mut self, oldest: Lsn) {
        self.oldest = self.oldest.min(oldest);
    }

    /// Changes that are not on disk yet.
    pub fn not_stored(&self) -> impl Iterator<Item = &Arc<Change>> {
        let last = self.stored.back().copied();
        self.changes
            .range(self.changes.partition_point(|change| Some(change.lsn) <= last)..)
            .flat_map(|change| &change.rows)
    }

    /// Changes on disk that now exceed the retention limits.
    pub fn stored_and_gone(&self) -> impl Iterator<Item = Lsn> {
        let first = self.changes.front().map(|change| change.lsn);
        self.stored.iter().copied().take_while(move |lsn| first.is_none_or(|first| *lsn < first))
    }

    /// Records that new changes were written and expired ones were deleted.
    pub fn committed(&mut self) {
        self.held.committed();
        let added = Vec::from_iter(self.not_stored().map(|change| change.lsn));
        self.stored.drain(..self.stored_and_gone().count());
        self.stored.extend(added);
        self.dirty_bytes = 0;
        self.encoded.clear();
        self.encoded_bytes = 0;
    }

    /// Keeps the encoded rows of the change at `lsn` for the next checkpoint, and for reads at an earlier LSN.
    pub fn cache_encoded(&mut self, lsn: Lsn, rows: &Arc<EncodedRows>) {
        self.encoded_bytes += rows.bytes();
        // Two changes with the same LSN could not be distinguished.
        if self.changes.back().is_some_and(|last| last.lsn >= lsn) || self.encoded_bytes > ENCODED_BYTES_MAX {
            self.encoded.remove(&lsn);
        } else {
            self.encoded.insert(lsn, Arc::clone(rows));
        }
    }

    /// The encoded rows of one of the window's changes.
    pub fn encoded(&self, change: &Change, codec: &RowCodec) -> Result<Arc<EncodedRows>, ArrowError> {
        self.encoded.get(&change.lsn).cloned().map_or_else(|| codec.encode(&change.batch.rows).map(Arc::new), Ok)
    }

    pub fn dirty_bytes(&self) -> usize {
        self.dirty_bytes + self.held.dirty_bytes()
    }

    /// The memory of the window and of the held changes.
    pub fn memory_bytes(&self) -> usize {
        let list_bytes = (self.changes.len() + self.held.piece_count()) * size_of::<Piece>();
        list_bytes + self.loaded_bytes + self.encoded_bytes.min(ENCODED_BYTES_MAX) + self.held.dirty_bytes()
    }

    /// Frees the rows of the changes that are on disk.
    pub fn evict(&mut self) {
        let last = self.stored.back().copied();
        let first = self.changes.partition_point(|change| change.rows.is_none());
        for change in self.changes.range_mut(first..).take_while(|change| Some(change.lsn) <= last) {
            change.rows = None;
            change.location = Some(self.held.location_in_window(change.lsn));
            self.loaded_bytes -= change.bytes;
        }
    }

    /// The rows of a piece from [`Self::after`] or [`Self::pieces_after`]. `None` if it was removed meanwhile.
    pub fn load(&self, piece: &Piece, held: &HeldStore) -> Result<Option<Arc<Change>>, RunError> {
        if piece.rows.is_some() || piece.location != Some(self.held.location_in_window(piece.lsn)) {
            return self.held.load(piece, held);
        }
        if self.changes.front().is_some_and(|first| first.lsn <= piece.lsn) {
            return self.store.as_ref().map_or(Ok(None), |store| store.load(piece.lsn));
        }

        let moved =
            self.held.after(piece.after).find(|held| held.lsn >= piece.lsn).filter(|held| held.lsn == piece.lsn);
        moved.map_or(Ok(None), |moved| self.held.load(moved, held))
    }

    /// Each row's change in multiplicity in `pieces`, for the storage keys that `is_wanted` accepts.
    pub fn weights_of<'w>(
        &self,
        pieces: impl Iterator<Item = &'w Piece>,
        (codec, held): (&RowCodec, &HeldStore),
        is_wanted: &dyn Fn(&[u8]) -> bool,
    ) -> Result<HashMap<Box<[u8]>, i64>, RunError> {
        let mut weights: HashMap<Box<[u8]>, i64> = HashMap::new();
        for piece in pieces {
            let change = self.load(piece, held)?.ok_or_else(held::malformed)?;
            let rows = self.encoded(&change, codec).map_err(cannot_encode)?;
            for (index, weight) in change.batch.weights.iter().enumerate() {
                if is_wanted(&rows.storage_key(index)) {
                    *weights.entry(rows.row(index).into()).or_default() += weight;
                }
            }
        }
        Ok(weights)
    }

    pub fn oldest(&self) -> Lsn {
        self.oldest
    }

    /// Discards the history before `lsn`.
    pub fn restart(&mut self, lsn: Lsn) {
        self.held.clear();
        self.empty(lsn);
    }

    /// Begins a step that is too large for the window, with its first `piece`. Only readers with a hold get its changes.
    pub fn begin_step(&mut self, piece: Change) {
        while self.remove_first() {}
        self.shortened = Some(Shortened { time: piece.time, cause: ShortenedBy::LargeStep });
        self.held.push(self.oldest, &Arc::new(Change { lsn: UNFINISHED, batch: piece.batch, ..piece }));
        self.empty(piece.lsn);
    }

    /// Adds a further piece of a step that is to end at `lsn`.
    pub fn continue_step(&mut self, lsn: Lsn, piece: Option<Change>) {
        match piece {
            _ if !self.held.is_in_step() => self.held.clear(),
            Some(piece) => self.held.push(self.oldest, &Arc::new(Change { lsn: UNFINISHED, ..piece })),
            None => {}
        }
        self.empty(lsn);
    }

    /// Adds the last piece of a step.
    pub fn end_step(&mut self, piece: &Arc<Change>) {
        if self.held.is_in_step() {
            self.held.push(self.oldest, piece)
        } else {
            self.held.clear()
        }
        self.shortened = self.shortened.map(|shortened| Shortened { time: piece.time, ..shortened });
        self.empty(piece.lsn);
    }

    fn empty(&mut self, lsn: Lsn) {
        self.changes.clear();
        self.loaded_bytes = 0;
        self.bytes = 0;
        self.dirty_bytes = 0;
        self.encoded.clear();
        self.encoded_bytes = 0;
        self.oldest = lsn;
    }

    pub fn push(&mut self, change: Arc<Change>) {
        assert!(
            self.changes.back().is_none_or(|last| last.lsn <= change.after),
            "the steps of a history do not overlap"
        );
        let bytes = bytes_of(&change);
        self.bytes += bytes;
        self.dirty_bytes += bytes;
        self.loaded_bytes += bytes;
        self.changes.push_back(Piece { bytes, ..Piece::of(&change) });
        self.trim(TimestampMs::NONE);
    }

    /// Removes changes that exceed the retention limits. The age limit applies only if `now` is known.
    pub fn trim(&mut self, now: TimestampMs) {
        let is_older = |time: TimestampMs, age_max: Duration| {
            now != TimestampMs::NONE
                && time != TimestampMs::NONE
                && u128::try_from(now.0.saturating_sub(time.0)).is_ok_and(|age_ms| age_ms > age_max.as_millis())
        };
        let Retain { changes, bytes, age } = self.retain;
        let is_old = |time: TimestampMs| is_older(time, age);

        while let Some(&Piece { lsn, time, .. }) = self.changes.front() {
            let is_retained = !is_old(time) && self.changes.len() <= changes && self.bytes <= bytes;
            // A pin before `oldest` has lost its changes, and keeps no others.
            let is_pinned = self.pinned.iter().any(|pinned| (self.oldest..lsn).contains(pinned))
                && !is_older(time, age.saturating_add(PINNED_AGE_MAX))
                && self.bytes <= bytes.saturating_add(PINNED_BYTES_MAX);
            if is_retained || is_pinned {
                break;
            }
            self.shortened = Some(Shortened { time, cause: ShortenedBy::Limits });
            self.remove_first();
        }
        self.shortened = self.shortened.filter(|shortened| !is_old(shortened.time));
        self.held.trim();
    }

    fn remove_first(&mut self) -> bool {
        let Some(first) = self.changes.pop_front() else { return false };
        self.bytes -= first.bytes;
        self.loaded_bytes -= if first.rows.is_some() { first.bytes } else { 0 };

        // If the rows can't be read, the readers that need them load their input again.
        let previous = std::mem::replace(&mut self.oldest, first.lsn);
        let is_needed = self.held.hold.is_some_and(|hold| hold < first.lsn) && self.erased_at <= first.lsn;
        let stored = || self.store.as_ref().filter(|_| is_needed)?.load(first.lsn).ok()?;
        match first.rows.clone().or_else(stored) {
            Some(rows) => self.held.push(previous, &rows),
            None => self.held.clear(),
        }
        true
    }

    /// The LSN after which [`Self::pieces_after`] has all changes.
    pub fn oldest_held(&self) -> Lsn {
        self.held.oldest().unwrap_or(self.oldest).max(self.erased_at)
    }

    /// Like [`Self::after`], and includes the changes that readers hold. No step may be unfinished.
    pub fn pieces_after(&self, lsn: Lsn) -> Result<impl Iterator<Item = Piece>, HistoryGap> {
        if lsn < self.oldest_held() {
            return Err(HistoryGap::Before { oldest: self.first_after_erasure(self.oldest_held()) });
        }

        let held = self.held.after(lsn);
        if let Some(next) = held.clone().next().filter(|next| next.skips_lsns && next.after < lsn) {
            return Err(HistoryGap::Skipped { before: next.after, after: next.lsn });
        }
        Ok(held.chain(self.after(lsn.max(self.oldest))?).cloned())
    }

    /// The changes after `lsn`, oldest first.
    pub fn after(&self, lsn: Lsn) -> Result<impl Iterator<Item = &Piece>, HistoryGap> {
        if lsn < self.oldest {
            return Err(HistoryGap::Before { oldest: self.oldest });
        }
        let first = self.changes.partition_point(|change| change.lsn <= lsn);
        match self.changes.get(first) {
            Some(next) if next.skips_lsns && next.after < lsn => {
                Err(HistoryGap::Skipped { before: next.after, after: next.lsn })
            }
            _ => Ok(self.changes.range(first..)),
        }
    }
}

fn bytes_of(change: &Change) -> usize {
    ENTRY_OVERHEAD_BYTES + change.batch.rows.get_array_memory_size() + change.batch.weights.len() * 8
}

/// An id for a new uninterrupted sequence of changes. It is never 0.
pub(crate) fn new_history() -> u64 {
    uuid::Uuid::new_v4().as_u64_pair().1.max(1)
}
