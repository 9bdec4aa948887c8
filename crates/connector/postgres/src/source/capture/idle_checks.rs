//! Lets the PostgreSQL source skip its periodic checks of the catalog, which find new and altered tables, while the
//! database is idle.
//!
//! A check reads the columns and the grants of all tables, which is expensive for both sides if there are hundreds.
//! Only a transaction can change them, and the end of each transaction that has written changes
//! `pg_current_snapshot()`. So if that snapshot is the same as before the last check, and the source has no unfinished
//! work, a check would find nothing.
//!
//! A check also reads a few things that need no transaction, such as settings. Therefore not all checks are skipped.
//!
//! These are methods of [`Capture`] (`capture.rs`), the main loop. Its `assembly` has the state of all tables, and
//! numbers the *steps*, the atomic writes of the source: `assembly.last` is the newest one, and `kept` the newest that
//! is stored. `copier` reads existing rows. To *compare* a table is to copy it again and to correct its topic. An
//! *obstacle* is a reason in the catalog for which a table is stopped, such as a missing grant.

use super::Capture;
use crate::source::CaptureError;

/// With fewer tables, a check is cheap.
const TABLES_MIN: usize = 50;
const SKIPPED_CHECKS_MAX: u32 = 5;

#[derive(Debug, Default)]
pub(super) struct IdleChecks {
    /// As of the beginning of the last check. `None` if the capture had work then.
    checked: Option<Activity>,
    skipped: u32,
    /// The last check could not set a replica identity. The lock that prevented it can belong to a reader.
    pub has_unset_identities: bool,
}

#[derive(Debug, PartialEq, Eq)]
struct Activity {
    snapshot: String,
    /// The position of the change stream, which can be far behind the snapshot.
    lsn: u64,
    last_step: u64,
}

impl Capture {
    /// Whether the check that is due can be skipped. If not, the caller must make it now.
    pub(super) fn skips_check(&mut self) -> Result<bool, CaptureError> {
        let may_skip = self.assembly.tables.len() >= TABLES_MIN && !self.has_unfinished_work();
        let assembly = &mut self.assembly;
        let snapshot = if may_skip { assembly.connection.value("SELECT pg_current_snapshot()")? } else { None };
        let activity =
            snapshot.map(|snapshot| Activity { snapshot, lsn: assembly.progress.lsn, last_step: assembly.last.number });

        let checks = &mut self.idle_checks;
        let skips = activity.is_some() && activity == checks.checked && checks.skipped < SKIPPED_CHECKS_MAX;
        checks.skipped = if skips { checks.skipped + 1 } else { 0 };
        checks.checked = activity;
        Ok(skips)
    }

    /// Whether a check has something to do even in an idle database. That is so if a *step* (one atomic write of the
    /// source) is not stored yet, if a table is being copied or compared, if a topic was refused, or if a stopped table
    /// waits for its next attempt.
    fn has_unfinished_work(&self) -> bool {
        let assembly = &self.assembly;
        self.needs_catalog()
            || self.kept.borrow().number < assembly.last.number
            || self.copier.due(assembly).is_some()
            || !assembly.refusals.is_empty()
            || assembly.stopped.has_obstacles()
            || assembly.stopped.due().is_some()
            || assembly.progress.tables.has_comparisons()
            || assembly.comparison_inputs.has_requests()
            || self.idle_checks.has_unset_identities
    }
}
