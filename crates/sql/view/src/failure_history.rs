//! The LSNs at which a view cannot be read, because it or a view that it reads has failing rows (decision 77).
//!
//! The result always contains the other rows. The option `on_error` only decides whether clients may read it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use daybook_types::Lsn;
use daybook_types::codec::{Codec, Reader};

use crate::SnapshotError;
use crate::failing_rows::{FailingRows, malformed};
use crate::run_error::RunError;
use crate::shared::SharedView;

const FORMAT_VERSION: u8 = 1;
/// Beyond this many changes, the two oldest periods of failure are joined.
const CHANGES_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct FailureHistory {
    own: Periods,
    /// Those of the views that it reads.
    inherited: Periods,
    skips_errors: bool,
}

/// The LSNs at which a failure began, with a reason, and those at which it ended. The two alternate.
#[derive(Debug, Default, Codec)]
struct Periods(BTreeMap<Lsn, Option<String>>);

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
        !self.skips_errors && self.own.at(lsn).is_some()
    }

    /// The LSNs after `lsn` at which a failure begins or ends.
    fn changes_after(&self, lsn: Lsn) -> BTreeSet<Lsn> {
        let later = self.effective().flat_map(|periods| periods.0.range((Bound::Excluded(lsn), Bound::Unbounded)));
        later.map(|(lsn, _)| *lsn).collect()
    }

    fn effective(&self) -> impl Iterator<Item = &Periods> {
        std::iter::once(&self.inherited).chain((!self.skips_errors).then_some(&self.own))
    }
}

impl Periods {
    fn at(&self, lsn: Lsn) -> Option<&String> {
        self.0.range(..=lsn).next_back()?.1.as_ref()
    }

    /// `lsn` must not decrease. A period keeps its latest reason.
    fn set(&mut self, lsn: Lsn, reason: Option<String>) {
        self.0.remove(&lsn);
        match self.0.last_entry() {
            Some(mut last) if last.get().is_some() == reason.is_some() => *last.get_mut() = reason,
            None if reason.is_none() => {}
            _ => self.0.extend([(lsn, reason)]),
        }

        if self.0.len() > CHANGES_MAX {
            let gap: Vec<_> = self.0.keys().copied().skip(1).take(2).collect();
            self.0.retain(|lsn, _| !gap.contains(lsn));
        }
    }
}

impl SharedView {
    /// Why the view cannot be read at `lsn`, which it must have reached. The reason can quote values.
    pub fn failure_at(&self, lsn: Lsn) -> Option<String> {
        self.failures.lock().effective().find_map(|periods| periods.at(lsn)).cloned()
    }

    pub fn check_failure(&self, lsn: Lsn) -> Result<(), SnapshotError> {
        self.failure_at(lsn).map_or(Ok(()), |reason| Err(SnapshotError::Failing { view: self.name(), reason }))
    }

    /// The first LSN in `from..=to` at which the view fails, and the error.
    pub fn first_failure(&self, from: Lsn, to: Lsn) -> Option<(Lsn, SnapshotError)> {
        let later = self.failures.lock().changes_after(from);
        let mut candidates = std::iter::once(from).chain(later).take_while(|lsn| *lsn <= to);
        candidates.find_map(|lsn| Some((lsn, self.check_failure(lsn).err()?)))
    }

    /// Extends the history of its own failures to `lsn`. Call this before `lsn` is published.
    pub fn note_failures(&self, failing: &mut FailingRows, lsn: Lsn) -> Result<(), RunError> {
        if std::mem::take(&mut failing.has_changed) {
            let first = failing.list(1)?.first().map(ToString::to_string);
            let mut history = self.failures.lock();
            if failing.count() > 0 && !history.skips_errors && history.own.at(lsn).is_none() {
                tracing::warn!(view = %self.name(), %lsn, "view has failing rows; daybook.errors lists them");
            }
            history.own.set(lsn, (failing.count() > 0).then(|| first.unwrap_or_default()));
        }
        Ok(())
    }

    /// Like [`Self::note_failures`], for the failures of `upstreams` after `from`.
    pub fn inherit_failures(&self, upstreams: &[Arc<Self>], from: Lsn, lsn: Lsn) {
        let changes = upstreams.iter().flat_map(|view| view.failures.lock().changes_after(from));
        for at in changes.filter(|at| *at < lsn).chain([lsn]).collect::<BTreeSet<_>>() {
            let reason = upstreams.iter().find_map(|view| view.check_failure(at).err()).map(|error| error.to_string());
            self.failures.lock().inherited.set(at, reason);
        }
    }
}
