//! Decides whether a read fails because some rows of a table or view are wrong.
//!
//! In a view, a row is wrong if an expression has failed for one of its input rows (a *failing row*). In a table, a row
//! is *unfit* if a value does not fit its column, and it then has a *placeholder* such as NULL. The relation describes
//! these *affected* rows by their known values, such as `shop = 7`. A reader says here which rows and columns it needs,
//! so that a query with `WHERE shop = 8` still succeeds.
//!
//! A handle needs all rows and columns unless its reader says otherwise. So a reader that knows nothing of this never gets
//! a placeholder, or a total that lacks a row.
//!
//! A `Period` has such a description, and the range of LSNs in which those rows were wrong.
//!
//! `ViewHandle` (`handle.rs`) is a reader's handle to one table or view. Its `shared` is the relation itself, and its
//! `needed` is the `NeededRows` of this file. A `RowSelection` is the set of keys that a subscription follows.

use std::ops::RangeInclusive;
use std::sync::Arc;

use daybook_dataflow::AffectedRows;
use daybook_table::NeedsRows;
use daybook_types::Lsn;

use crate::read::handle::ViewHandle;
use crate::relation::StoredRelation;
use crate::relation::failure_history::Period;
use crate::relation::selection::RowSelection;
use crate::types::error::SnapshotError;

#[derive(Clone, Default)]
pub(crate) struct NeededRows {
    /// `None` if all rows are needed. It can run the expressions of a user, so no lock may be held meanwhile.
    test: Option<NeedsRows>,
    /// See [`ViewHandle::comparing_only`].
    compared_columns: Option<Arc<[usize]>>,
    /// See [`ViewHandle::reading_only`].
    read_columns: Option<Arc<[usize]>>,
}

impl ViewHandle {
    /// Makes reads fail only for the affected rows that `test` accepts. They still return the other affected rows, which
    /// are wrong. The caller must discard those.
    pub fn needing(mut self, test: NeedsRows) -> Self {
        self.needed.test = Some(test);
        self
    }

    /// The argument of [`Self::needing`].
    pub fn needed_rows(&self) -> Option<NeedsRows> {
        self.needed.test.clone()
    }

    /// Makes reads of a table fail only for the unfit values of these columns. `None` means all. The other columns can
    /// have placeholders, which the caller must not use.
    pub fn reading_only(mut self, columns: Option<&[usize]>) -> Self {
        self.needed.read_columns = columns.map(Arc::from);
        self
    }

    /// Makes reads return wrong rows and placeholders instead of failing.
    pub fn unchecked(self) -> Self {
        Self { needed: NeededRows::none(), ..self }
    }

    /// Limits the columns in which the keys of a subscription are compared with affected rows. Otherwise a subscriber could
    /// guess the values of a hidden row, and see which guess fails.
    pub fn comparing_only(mut self, columns: Vec<usize>) -> Self {
        self.needed.compared_columns = Some(columns.into());
        self
    }

    /// Whether a read through this handle fails at `at` because of failing rows.
    pub fn fails_at(&self, at: Lsn) -> bool {
        self.shared.version_at(at).is_ok_and(|view| self.needed.check(&view, at, None).is_err())
    }
}

impl NeededRows {
    /// For a reader that leaves the check to its caller.
    pub fn none() -> Self {
        Self { test: Some(Arc::new(|_: &AffectedRows| false)), ..Self::default() }
    }

    /// For a reader that continues after a migration has reopened its table with other columns. `positions` has the new
    /// index of each of its present columns.
    pub fn moved(&self, positions: Vec<Option<usize>>) -> Self {
        let moved =
            |columns: &[usize]| columns.iter().filter_map(|column| positions[*column]).collect::<Arc<[usize]>>();
        let compared_columns = self.compared_columns.as_deref().map(moved);
        let read_columns = self.read_columns.as_deref().map(moved);

        let old_index = move |column: usize| positions.iter().position(|new| *new == Some(column));
        let test = self
            .test
            .clone()
            .map(|test| -> NeedsRows { Arc::new(move |rows: &AffectedRows| test(&rows.renumbered(&old_index))) });
        Self { test, compared_columns, read_columns }
    }

    /// See [`StoredRelation::failure_periods`].
    pub fn periods(&self, view: &StoredRelation, lsns: RangeInclusive<Lsn>, only_new: bool) -> Vec<Period> {
        view.failure_periods(lsns, only_new, self.read_columns.as_deref())
    }

    /// Fails if a needed row within `selection` is affected at `at`, which the view must have reached.
    pub fn check(&self, view: &StoredRelation, at: Lsn, selection: Option<&RowSelection>) -> Result<(), SnapshotError> {
        let periods = self.periods(view, at..=at, false);
        self.first_failure(periods, view, selection).map_or(Ok(()), |period| Err(period.error(view)))
    }

    /// The earliest of `periods` that has a needed row within `selection`.
    pub fn first_failure(
        &self,
        mut periods: Vec<Period>,
        view: &StoredRelation,
        selection: Option<&RowSelection>,
    ) -> Option<Period> {
        let is_compared =
            |column: usize| self.compared_columns.as_ref().is_none_or(|columns| columns.contains(&column));
        periods.sort_by_key(|period| period.lsns.start);
        periods.into_iter().find(|Period { rows, .. }| {
            selection.is_none_or(|selection| selection.overlaps(&rows.with_columns(is_compared), &view.schema))
                && self.test.as_ref().is_none_or(|test| test(rows))
        })
    }
}
