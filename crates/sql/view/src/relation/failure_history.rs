//! Records which rows of a table or view could not be read at which LSNs.
//!
//! If an expression of a view fails for an input row, the view continues without that *failing row*. The result rows
//! that it would have *affected*, such as the total of its group, are then wrong, and reading them must fail unless the
//! view has `on_error = 'skip'`. A query can read an earlier LSN, and a subscription passes many LSNs. So the present
//! failures are not enough, and this file keeps *periods*, such as "the rows with `shop = 7`, from LSN 100 until LSN
//! 120".
//!
//! A view has periods for its own failing rows, and for those that it inherits from its inputs. A table has periods for
//! each column with *unfit* values, which are values that the type of the column cannot hold. They concern only the
//! readers of that column.
//!
//! Invariant: the periods cover each row at each LSN at which it was affected. Old periods are merged, and can cover
//! more.
//!
//! `AffectedRows` describes rows by the values of some columns, and its default describes all rows. `forget_columns`
//! merges such descriptions by dropping columns from them, until few enough remain. This file also extends
//! `StoredRelation` (`relation.rs`), which is what a running relation shares with its readers. Its `status.failures()`
//! locks the `FailureHistory`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use daybook_connector_statements::recent_errors::RecentError;
use daybook_dataflow::{AffectedRows, forget_columns, merge_into};
use daybook_table::{ColumnTags, UnfitColumn, UnfitRows};
use daybook_types::codec::{Codec, Reader};
use daybook_types::{ColumnId, Lsn, TimestampMs};

use crate::relation::StoredRelation;
use crate::state::failing_rows::{FailingRows, malformed};
use crate::state::table::StoredTable;
use crate::types::error::SnapshotError;
use crate::types::run_error::RunError;

const FORMAT_VERSION: u8 = 1;
/// This many ended periods stay exact. The older ones are merged into at most as many.
const EXACT_PERIODS: usize = 128;
const NO_END: Lsn = Lsn(u64::MAX);

#[derive(Debug, Default)]
pub(crate) struct FailureHistory {
    own: Periods,
    /// The periods that the view inherits from the tables and views that it reads.
    pub inherited: Periods,
    unfit: UnfitHistory,
    pub skips_errors: bool,
}

/// The unfit rows of a table.
#[derive(Debug, Default, Codec)]
struct UnfitHistory {
    /// The periods of each column. Their rows name columns by tags instead of positions, because a migration can move a
    /// column.
    columns: BTreeMap<ColumnId, Periods>,
    /// The last erasure whose values are gone from the periods.
    erased: Lsn,
}

#[derive(Debug, Default, Codec)]
pub(crate) struct Periods {
    /// The rows that are affected now, and since when.
    current: BTreeMap<AffectedRows, Lsn>,
    /// The error of one of the rows that fail now.
    reason: Arc<str>,
    /// The latest ones are last.
    ended: Vec<Period>,
}

/// The LSNs at which some rows cannot be read.
#[derive(Clone, Debug, Codec)]
pub(crate) struct Period {
    pub rows: AffectedRows,
    pub lsns: Range<Lsn>,
    /// Can quote the values of any row that has failed at that time.
    pub reason: Arc<str>,
}

impl FailureHistory {
    pub fn open(stored: Option<Bytes>, skips_errors: bool) -> Result<Self, RunError> {
        let read = |bytes| {
            daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get::<((Periods, Periods), UnfitHistory)>)
        };

        let ((own, inherited), unfit) = stored.map(read).transpose().map_err(malformed)?.unwrap_or_default();
        Ok(Self { own, inherited, unfit, skips_errors })
    }

    pub fn encode(&self) -> Bytes {
        daybook_types::codec::encode(FORMAT_VERSION, |out| {
            out.put(&self.own);
            out.put(&self.inherited);
            out.put(&self.unfit);
        })
    }

    /// Whether the query has failing rows now, which the view skips.
    pub fn omits_own_rows(&self) -> bool {
        self.skips_errors && !self.own.current.is_empty()
    }

    /// Whether some rows of the latest result cannot be read.
    pub fn fails_now(&self) -> bool {
        self.effective().any(|periods| !periods.current.is_empty())
    }

    pub fn fails_by_own_rows(&self, lsn: Lsn) -> bool {
        !self.skips_errors && self.own.overlapping(lsn..=lsn, false).next().is_some()
    }

    /// Extends the history of the unfit rows of `table` to `lsn`. Call this before `lsn` is published. The rows that were
    /// not unfit before count from `since`.
    pub fn note_unfit_rows(&mut self, table: &StoredTable, since: Lsn, lsn: Lsn) {
        let changed = table.records.lock().take_unfit_rows();
        changed.into_iter().for_each(|rows| self.unfit.set(rows, since, lsn));

        if self.is_before_erasure(table) {
            self.unfit.erased = table.identity.erased;
            let ended = self.unfit.columns.values_mut().flat_map(|periods| &mut periods.ended);
            // A description can have erased values, so each ended period now covers all rows instead.
            ended.for_each(|period| period.rows = AffectedRows::default());
        }
    }

    pub fn has_had_unfit_rows(&self) -> bool {
        !self.unfit.columns.is_empty()
    }

    /// Whether it can have values that `table` has erased.
    pub fn is_before_erasure(&self, table: &StoredTable) -> bool {
        self.unfit.erased < table.identity.erased
    }

    fn first_at(&self, lsn: Lsn) -> Option<Period> {
        self.effective().find_map(|periods| periods.overlapping(lsn..=lsn, false).next())
    }

    fn effective(&self) -> impl Iterator<Item = &Periods> {
        std::iter::once(&self.inherited).chain((!self.skips_errors).then_some(&self.own))
    }
}

impl UnfitHistory {
    fn set(&mut self, mut unfit: UnfitRows, since: Lsn, lsn: Lsn) {
        for (column, all) in &unfit {
            let current = &mut self.columns.entry(*column).or_default().current;
            for rows in all {
                current.entry(rows.clone()).or_insert(since);
            }
        }
        for (column, periods) in &mut self.columns {
            periods.set(lsn, unfit.remove(column).unwrap_or_default(), "");
        }
    }
}

impl Periods {
    /// Records the rows that are affected from `lsn` on, which must not decrease.
    pub fn set(&mut self, lsn: Lsn, affected: BTreeSet<AffectedRows>, reason: &str) {
        let mut earlier = std::mem::take(&mut self.current);
        for rows in affected {
            let since = earlier.remove(&rows).unwrap_or(lsn);
            self.current.insert(rows, since);
        }

        // Subscriptions have not passed the periods that end now, so those stay exact however many they are.
        if !earlier.is_empty() && self.ended.len() > 2 * EXACT_PERIODS {
            self.merge_oldest();
        }
        for (rows, since) in earlier.into_iter().filter(|(_, since)| *since < lsn) {
            self.ended.push(Period { rows, lsns: since..lsn, reason: Arc::clone(&self.reason) });
        }
        self.reason = reason.into();
    }

    /// The periods that include any of `lsns`. With `only_new`, it omits the current ones that began earlier.
    pub fn overlapping(&self, lsns: RangeInclusive<Lsn>, only_new: bool) -> impl Iterator<Item = Period> {
        let (first, last) = lsns.into_inner();
        let start_min = if only_new { first } else { Lsn(0) };
        let starts = start_min..=last;
        let current = self
            .current
            .iter()
            .filter(move |(_, since)| starts.contains(*since))
            .map(|(rows, since)| Period { rows: rows.clone(), lsns: *since..NO_END, reason: Arc::clone(&self.reason) });
        let ended = self.ended.iter().filter(move |period| period.lsns.start <= last && first < period.lsns.end);
        current.chain(ended.cloned())
    }

    fn has_reason(&self, reason: &str) -> bool {
        &*self.reason == reason || self.ended.iter().any(|period| &*period.reason == reason)
    }

    fn merge_oldest(&mut self) {
        let latest = self.ended.split_off(self.ended.len() - EXACT_PERIODS);
        let mut merged = BTreeMap::new();
        for period in self.ended.drain(..) {
            merge_into(&mut merged, period.rows.clone(), period, Period::extend_over);
        }

        forget_columns(&mut merged, EXACT_PERIODS, Period::extend_over);
        self.ended = merged.into_iter().map(|(rows, period)| Period { rows, ..period }).chain(latest).collect();
    }
}

impl Period {
    /// The caller must not hold the lock of the failures of `view`.
    pub fn error(&self, view: &StoredRelation) -> SnapshotError {
        let reason = self.reason.to_string();
        if view.is_table {
            SnapshotError::Unfit { reason }
        } else {
            let is_inherited = view.status.failures().inherited.has_reason(&self.reason);
            SnapshotError::Failing { view: view.name(), reason, is_inherited }
        }
    }

    fn extend_over(&mut self, other: Self) {
        self.lsns = self.lsns.start.min(other.lsns.start)..self.lsns.end.max(other.lsns.end);
    }
}

impl StoredRelation {
    /// The periods that include any of `lsns`, for a reader of `columns` or of all columns. A caller that has already checked
    /// the first LSN passes `only_new`, and then does not get the current periods that began before it.
    pub fn failure_periods(&self, lsns: RangeInclusive<Lsn>, only_new: bool, columns: Option<&[usize]>) -> Vec<Period> {
        let without_placeholder = |(column, period): (Option<usize>, Period)| Period {
            rows: period.rows.with_columns(|other| Some(other) != column),
            ..period
        };
        let mut all =
            Vec::from_iter(self.unfit_periods(lsns.clone(), only_new, columns).into_iter().map(without_placeholder));

        let history = self.status.failures();
        all.extend(history.effective().flat_map(|periods| periods.overlapping(lsns.clone(), only_new)));
        all
    }

    /// Like [`Self::failure_periods`], but only for the unfit rows of a table. Each period comes with its column, and
    /// has the placeholder, which the table stores instead of an unfit value, as the value of that column.
    pub fn unfit_periods(
        &self,
        lsns: RangeInclusive<Lsn>,
        only_new: bool,
        columns: Option<&[usize]>,
    ) -> Vec<(Option<usize>, Period)> {
        let Some(table) = self.table.as_deref() else { return Vec::new() };
        let mut found = Vec::new();
        for (id, periods) in &self.status.failures().unfit.columns {
            let mut periods = periods.overlapping(lsns.clone(), only_new).peekable();
            let Some(column) = periods.peek().and_then(|_| UnfitColumn::find(table, *id, columns)) else { continue };

            let tags = ColumnTags::of(table);
            for Period { rows, lsns, .. } in periods {
                found.push((
                    column.index,
                    Period { rows: tags.to_indexes(&rows), lsns, reason: Arc::clone(&column.reason) },
                ));
            }
        }
        found
    }

    /// Why not all rows of a view can be read at `lsn`, which the view must have reached. The reason can quote values.
    pub fn failure_at(&self, lsn: Lsn) -> Option<String> {
        self.status.failures().first_at(lsn).map(|period| period.reason.to_string())
    }

    /// The check for a reader that needs all rows of a view, such as a changelog.
    pub fn check_failure(&self, lsn: Lsn) -> Result<(), SnapshotError> {
        let first = self.status.failures().first_at(lsn);
        first.map_or(Ok(()), |period| Err(period.error(self)))
    }

    /// Extends the history of its own failures to `lsn`. Call this before `lsn` is published.
    pub fn note_failures(&self, failing: &mut FailingRows, lsn: Lsn) -> Result<(), RunError> {
        if std::mem::take(&mut failing.has_changed) {
            let reason = failing.list(1)?.first().map(ToString::to_string).unwrap_or_default();
            let affected = failing.affected.rows();
            let mut history = self.status.failures();
            if !affected.is_empty() && !history.skips_errors && history.own.current.is_empty() {
                tracing::warn!(view = %self.name(), %lsn, "view has failing rows; daybook.errors lists them");
            }
            history.own.set(lsn, affected, &reason);
        }
        Ok(())
    }

    /// Remembers that the query has failed over a row. The server's log gets the code, unless this is a repeat.
    pub fn note_failing_row(&self, sqlstate: &str) {
        let mut error = RecentError::new(TimestampMs(self.clock.now_ms()), &format!("(SQLSTATE {sqlstate})"), true);
        error.message = format!("the query has failed over a row: {}", error.message);
        let code = error.code.clone();
        if self.status.note_error(error) {
            tracing::info!(view = %self.name(), code, "the query of the view has failed over a row");
        }
    }
}
