//! Makes reads of a view fail where its rows were computed from wrong rows of another table or view.
//!
//! A view continues without a row for which its query raises an error, and a table keeps a placeholder for a value that
//! does not fit its column. Each refuses reads of the rows concerned. A view that reads such an input (an *upstream*)
//! must do the same, or it would return wrong numbers.
//!
//! For example, an upstream reports the `Period` "the rows with `shop = 7` are wrong from LSN 100 until LSN 120".
//! `inherit_failures` translates that description through the operators of this view. If the view groups by `shop`,
//! only reads of that group at those LSNs fail. If it adds up all shops, every read there fails, which is the default
//! of `AffectedRows`.
//!
//! `advance.rs` calls this method of the open view (`Live`) before it publishes a new LSN. The result goes to
//! `status.failures().inherited`, where reads check it.

use std::collections::{BTreeMap, BTreeSet};

use daybook_dataflow::{AFFECTED_MAX, AffectedRows, forget_columns};
use daybook_types::Lsn;

use super::Live;
use crate::plan::view_input::ViewInput;
use crate::relation::StoredRelation;
use crate::relation::failure_history::Period;

/// For the number of an upstream view and some of its rows, the rows of the result that they affect. It has the answers of
/// the last step, because a row usually fails for many steps.
pub(super) type InheritedRows = BTreeMap<(usize, AffectedRows), Vec<AffectedRows>>;

impl Live<'_> {
    /// Extends the history of the inherited failures from `from` to `lsn`. Call this before `lsn` is published.
    pub(super) fn inherit_failures(&mut self, from: Lsn, lsn: Lsn) {
        if self.input.upstreams().is_empty() {
            return;
        }

        let upstreams = self.upstreams();
        let earlier = std::mem::take(&mut self.inherited);
        let mut periods = Vec::new();
        for (number, view) in upstreams.iter().enumerate() {
            let planned = &self.context.compiled.views[number];
            for period in self.periods_of(view, planned, from.min(lsn), lsn) {
                let input = (number, as_planned(&period.rows, view, planned));
                let affected = earlier.get(&input).cloned().unwrap_or_else(|| self.affected_by(number, &input.1));
                self.inherited.insert(input, affected.clone());
                periods.extend((!affected.is_empty()).then_some((period, view, affected)));
            }
        }

        // The set of affected rows changes only where a period begins or ends, so it is recorded at these LSNs.
        let changes = periods.iter().flat_map(|(period, ..)| [period.lsns.start, period.lsns.end]);
        for at in BTreeSet::from_iter(changes.filter(|at| from < *at && *at < lsn).chain([lsn])) {
            let mut reason = None;
            let mut all = BTreeMap::new();
            for (period, view, affected) in periods.iter().filter(|(period, ..)| period.lsns.contains(&at)) {
                reason.get_or_insert_with(|| period.error(view).to_string());
                all.extend(affected.iter().map(|rows| (rows.clone(), ())));
            }

            // If there are too many descriptions, they lose columns and merge. They then cover more rows.
            forget_columns(&mut all, AFFECTED_MAX, |_, _| {});
            let reason = reason.unwrap_or_default();
            self.context.shared.status.failures().inherited.set(at, all.into_keys().collect(), &reason);
        }
    }

    fn periods_of(&self, view: &StoredRelation, planned: &ViewInput, from: Lsn, lsn: Lsn) -> Vec<Period> {
        if !view.status.failures().has_had_unfit_rows() {
            return view.failure_periods(from..=lsn, false, None);
        }

        // The view skips the LSNs at which a source had not yet delivered the values for the new type of a column.
        let first = self.context.shared.links().columns.values_from.clamp(from, lsn);
        let read =
            Vec::from_iter(planned.read.fields().iter().filter_map(|field| planned.position_in(view, field.name())));
        view.failure_periods(first..=lsn, false, Some(&read))
    }

    /// If an expression lacks memory, all rows count as affected.
    fn affected_by(&self, upstream: usize, rows: &AffectedRows) -> Vec<AffectedRows> {
        let affected = self.state.dataflow().affected_by_input(self.input.source_of_upstream(upstream), rows);
        affected.unwrap_or_else(|_| vec![AffectedRows::default()])
    }
}

/// The upstream relation can have got other columns since the plan was made.
fn as_planned(rows: &AffectedRows, view: &StoredRelation, input: &ViewInput) -> AffectedRows {
    let planned = input.table.schema();
    rows.renumbered(|column| {
        planned.fields().iter().position(|field| {
            input.position_in(view, field.name()) == Some(column)
                && field.data_type() == view.schema.field(column).data_type()
        })
    })
}
