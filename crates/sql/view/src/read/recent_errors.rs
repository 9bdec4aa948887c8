//! Keeps the last errors of a table or view, so that a user can still see them after it has recovered.
//!
//! They are only in the memory of each server. A text that can quote a row is never kept, because the erasure of a
//! person's data could not reach it there. Of such an error, only the SQLSTATE remains.

use daybook_connector_statements::recent_errors::RecentError;

use crate::read::handle::ViewHandle;
use crate::types::status::ViewState;

impl ViewHandle {
    /// Oldest first, each with whether it has ended.
    pub fn recent_errors(&self) -> Vec<(RecentError, bool)> {
        let is_failing = matches!(self.shared.status.state(), ViewState::Stalled { .. })
            || self.failing_count() > 0
            || self.shared.holders.changelog_failure().is_some();
        self.shared.status.recent_errors().with_ends(|_| is_failing)
    }

    /// Remembers why the *changelog* of the view, the topic that receives its changes, could not be written.
    pub fn note_changelog_error(&self, error: RecentError) {
        let message = format!("its changelog topic cannot be written: {}", error.message);
        self.shared.status.note_error(RecentError { message, member: None, ..error });
    }
}
