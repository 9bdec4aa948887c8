//! Applies changes of users and rules, and appends to the audit topic.

use std::sync::Arc;

use daybook_access::{AccessChanges, AccessState};
use daybook_catalog::{AUDIT_TOPIC, create_audit_topic};
use daybook_command::{AppendAudit, AuditRefusal};
use daybook_state_machine::EntryId;
use daybook_types::TimestampMs;

use crate::Metadata;
use crate::events::circumstances;
use crate::state::ShardState;

impl ShardState {
    /// Wakes the subscriptions, which then check their permissions again.
    pub(crate) fn change_access<T>(&mut self, change: impl FnOnce(&mut AccessState, &mut AccessChanges) -> T) -> T {
        let mut answer = None;
        self.derived.access.send_modify(|access| {
            self.derived.note_change(Metadata::Access);
            answer = Some(change(Arc::make_mut(access), &mut self.changed.access));
        });
        answer.expect("send_modify calls its argument")
    }

    pub(crate) fn append_audit(
        &mut self,
        at: EntryId,
        time: TimestampMs,
        append: &AppendAudit,
    ) -> Result<(), AuditRefusal> {
        if self.derived.catalog().topic(AUDIT_TOPIC).is_none()
            && let Ok(topic) = self.change_catalog(|catalog| catalog.create(&create_audit_topic(append.new_topic)))
        {
            self.create_partitions(topic.partition_ids());
        }
        let catalog = self.derived.catalog();
        let topic =
            catalog.topic(AUDIT_TOPIC).filter(|topic| topic.settings.internal).ok_or(AuditRefusal::OrdinaryTopic)?;
        let id = topic.partition(0).ok_or(AuditRefusal::OrdinaryTopic)?;
        let partition = self.partitions.get_mut(&id).ok_or(AuditRefusal::OrdinaryTopic)?;
        partition.append(&append.batch, circumstances(at, time, topic)).map_err(|_| AuditRefusal::DamagedBatch)?;
        self.changed.append(id);
        partition.log().wake();
        Ok(())
    }
}
