//! Applies the changes of users, roles and access rules that also concern other state.
//!
//! `crate::access` decides these commands, but knows nothing of SQL definitions or topics. This file adds the rest: a
//! user that owns a definition cannot be deleted, the grants of a deleted user are removed, and readers are woken so
//! that they check their permissions again. It also appends to the audit topic.
//!
//! `ShardState` (`apply/state.rs`) is the state machine that every member builds by applying the committed entries of
//! the log. Its `derived` is the part that readers share, such as the `catalog` of topics. `changed` lists what the
//! next *checkpoint* (a snapshot of this state on disk) must write. `derived.access` is the `AccessState` with all
//! users, roles and rules. A *definition* is a SQL object such as a table or a sink, and has its owner and its grants.
//! The hidden view of the sink `s` is named `(sink) s`.

use std::sync::Arc;

use daybook_catalog::{AUDIT_TOPIC, create_audit_topic};
use daybook_command::state_machine::EntryId;
use daybook_command::{AccessRefusal, AlterMembers, AppendAudit, AuditRefusal, DeleteUser};
use daybook_types::TimestampMs;

use crate::access::{AccessChanges, AccessState};
use crate::apply::Metadata;
use crate::apply::events::circumstances;
use crate::apply::state::ShardState;
use crate::definition::Definitions;

/// The definitions that a refusal names.
const LISTED_MAX: usize = 20;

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

    pub(crate) fn delete_user(&mut self, delete: &DeleteUser) -> Result<(), AccessRefusal> {
        self.derived.access().check_deletable(&delete.name)?;
        self.remove_grants(&delete.name)?;
        self.change_access(|access, out| access.delete_user(delete, out))
    }

    pub(crate) fn create_role(&mut self, name: &str) -> Result<(), AccessRefusal> {
        self.change_access(|access, out| access.create_role(name, out))
    }

    pub(crate) fn delete_role(&mut self, name: &str) -> Result<(), AccessRefusal> {
        self.derived.access().check_role(name)?;
        self.remove_grants(name)?;
        self.change_access(|access, out| access.delete_role(name, out))
    }

    pub(crate) fn alter_members(&mut self, alter: &AlterMembers) -> Result<(), AccessRefusal> {
        self.change_access(|access, out| access.alter_members(alter, out))
    }

    /// Removes the grants of a user or role that is being deleted. Fails if it owns a definition.
    fn remove_grants(&mut self, name: &str) -> Result<(), AccessRefusal> {
        let before = self.definitions();
        // The view of a sink is given away and dropped with its sink, so the user needs to know only the sink.
        let is_owned = |sink: &str| before.get(sink).is_some_and(|sink| sink.owner.as_deref() == Some(name));
        let listed = before.owned_by(name).filter(|each| !each.name.strip_prefix("(sink) ").is_some_and(is_owned));
        let mut all = listed.map(|each| (each.kind, each.shown_name().to_owned()));
        let owned: Vec<_> = all.by_ref().take(LISTED_MAX).collect();
        if !owned.is_empty() {
            return Err(AccessRefusal::Owns { name: name.to_owned(), owned, more: all.count() });
        }

        let mut after = Definitions::clone(&before);
        after.forget_role(name);
        if after != *before {
            self.publish_definitions(Arc::new(after));
        }
        Ok(())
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
