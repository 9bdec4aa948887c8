//! Applies changes of the schema registry.

use daybook_command::{ChangeSubject, SubjectRefusal, VersionAdded};
use daybook_types::{Lsn, TimestampMs};

use crate::apply::state::ShardState;

impl ShardState {
    pub(crate) fn change_subject(
        &mut self,
        lsn: Lsn,
        time: TimestampMs,
        change: &ChangeSubject,
    ) -> Result<Option<VersionAdded>, SubjectRefusal> {
        let mut schemas = self.derived.schemas.write();
        let added = schemas.change(change, lsn, time)?;

        if added.as_ref().is_some_and(|added| added.is_new_in_subject) {
            self.mark_registration(lsn);
        }
        Ok(added)
    }
}
