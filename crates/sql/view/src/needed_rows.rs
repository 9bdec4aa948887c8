//! Decides whether a read fails because of the failing rows of a view (decision 231).
//!
//! A handle needs all rows unless its reader says otherwise. So a reader that knows nothing of this, such as a sink, never
//! gets a total that lacks a row.

use std::sync::Arc;

use daybook_dataflow::AffectedRows;
use daybook_types::Lsn;

use crate::failure_history::Period;
use crate::shared::SharedView;
use crate::{RowSelection, SnapshotError, ViewHandle};

/// Returns false if a reader discards all of these rows.
pub type NeedsRows = Arc<dyn Fn(&AffectedRows) -> bool + Send + Sync>;

#[derive(Clone, Default)]
pub(crate) struct NeededRows {
    /// `None` if all rows are needed. It can run the expressions of a user, so no lock may be held meanwhile.
    test: Option<NeedsRows>,
    /// See [`ViewHandle::comparing_only`].
    compared_columns: Option<Arc<[usize]>>,
}

impl ViewHandle {
    /// Makes reads fail only for the affected rows that `test` accepts. They still return the other affected rows, which
    /// are wrong. The caller must discard those.
    pub fn needing(mut self, test: NeedsRows) -> Self {
        self.needed.test = Some(test);
        self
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
        Self { test: Some(Arc::new(|_: &AffectedRows| false)), compared_columns: None }
    }

    /// Fails if a needed row within `selection` is affected at `at`, which the view must have reached.
    pub fn check(&self, view: &SharedView, at: Lsn, selection: Option<&RowSelection>) -> Result<(), SnapshotError> {
        let periods = view.status.failures().periods(at..=at, false);
        self.first_failure(periods, view, selection).map_or(Ok(()), |period| Err(period.error(view)))
    }

    /// The earliest of `periods` that has a needed row within `selection`.
    pub fn first_failure(
        &self,
        mut periods: Vec<Period>,
        view: &SharedView,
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
