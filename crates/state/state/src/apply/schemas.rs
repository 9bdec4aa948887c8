//! Applies `ChangeSubject`, which registers or deletes a schema or changes the settings of the schema registry.
//!
//! `crate::subject` decides the command. This file adds the one effect on other state: when a subject gains a schema,
//! it notes where all partitions end, so that tables can recognize records that are older than that schema.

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
