//! Which rows of a view cannot be read at which LSNs, because it or a view that it reads has failing rows (decisions 77
//! and 231).
//!
//! The stored result is always that of the other input rows. The option `on_error` only decides whether clients may read
//! the affected part of it.
//!
//! Invariant: the periods cover each row at each LSN at which it was affected. Old periods can cover more.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use daybook_dataflow::AffectedRows;
use daybook_types::Lsn;
use daybook_types::codec::{Codec, Reader};

use crate::SnapshotError;
use crate::failing_rows::affected::{forget_columns, merge_into};
use crate::failing_rows::{FailingRows, malformed};
use crate::run_error::RunError;
use crate::shared::SharedView;

const FORMAT_VERSION: u8 = 1;
/// This many ended periods stay exact. The older ones are merged into at most as many.
const EXACT_PERIODS: usize = 128;
const NO_END: Lsn = Lsn(u64::MAX);

#[derive(Debug, Default)]
pub(crate) struct FailureHistory {
    own: Periods,
    /// Those of the views that it reads.
    pub inherited: Periods,
    pub skips_errors: bool,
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
    reason: Arc<str>,
}

impl FailureHistory {
    pub fn open(stored: Option<Bytes>, skips_errors: bool) -> Result<Self, RunError> {
        let read = |bytes| daybook_types::codec::decode(bytes, FORMAT_VERSION, Reader::get::<(Periods, Periods)>);

        let (own, inherited) = stored.map(read).transpose().map_err(malformed)?.unwrap_or_default();
        Ok(Self { own, inherited, skips_errors })
    }

    pub fn encode(&self) -> Bytes {
        daybook_types::codec::encode(FORMAT_VERSION, |out| {
            out.put(&self.own);
            out.put(&self.inherited);
        })
    }

    pub fn fails_by_own_rows(&self, lsn: Lsn) -> bool {
        !self.skips_errors && self.own.overlapping(lsn..=lsn, false).next().is_some()
    }

    /// The periods that include any of `lsns`. A caller that has already checked the first LSN passes `only_new`, and then
    /// does not get the current periods that began before it.
    pub fn periods(&self, lsns: RangeInclusive<Lsn>, only_new: bool) -> Vec<Period> {
        self.effective().flat_map(|periods| periods.overlapping(lsns.clone(), only_new)).collect()
    }

    fn first_at(&self, lsn: Lsn) -> Option<Period> {
        self.effective().find_map(|periods| periods.overlapping(lsn..=lsn, false).next())
    }

    fn effective(&self) -> impl Iterator<Item = &Periods> {
        std::iter::once(&self.inherited).chain((!self.skips_errors).then_some(&self.own))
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

    fn overlapping(&self, lsns: RangeInclusive<Lsn>, only_new: bool) -> impl Iterator<Item = Period> {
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
    pub fn error(&self, view: &SharedView) -> SnapshotError {
        SnapshotError::Failing { view: view.name(), reason: self.reason.to_string() }
    }

    fn extend_over(&mut self, other: Self) {
        self.lsns = self.lsns.start.min(other.lsns.start)..self.lsns.end.max(other.lsns.end);
    }
}

impl SharedView {
    /// Why not all rows can be read at `lsn`, which the view must have reached. The reason can quote values.
    pub fn failure_at(&self, lsn: Lsn) -> Option<String> {
        self.status.failures().first_at(lsn).map(|period| period.reason.to_string())
    }

    /// The check for a reader that needs all rows, such as a sink.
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
}
