//! Who owns a definition (decision 170).
//!
//! Invariant: the entry that creates a definition for a user also sets its owner. Only that owner, its members and
//! administrators change what the definition reads or writes.

use std::sync::Arc;

use daybook_auth::Operation;
use daybook_command::{AlterDefinition, CreateDefinition, DefinitionChange, DefinitionKind};
use daybook_query::SqlError;
use daybook_shards::Definition;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_view::Draft;

use super::pending::Change;
use crate::owner_rights::{described, missing_right, own_loss};
use crate::privileges::{INSUFFICIENT_PRIVILEGE, resource_of};
use crate::session::Session;

impl Session {
    /// Adds the owner after each definition that `changes` create. Every command that creates one passes through here.
    pub(super) fn with_owners(&self, changes: Vec<DefinitionChange>) -> Vec<DefinitionChange> {
        let with_owner = |change: DefinitionChange| {
            let owner = if let DefinitionChange::Create(create) = &change { self.ownership(create) } else { None };
            [change].into_iter().chain(owner)
        };
        changes.into_iter().flat_map(with_owner).collect()
    }

    /// `None` if the server is the owner.
    pub(super) fn ownership(&self, create: &CreateDefinition) -> Option<DefinitionChange> {
        // While users are added to a running system, anonymous clients are administrators. Their views must outlast that.
        let identity = &self.privileges.identity;
        let is_server = identity.is_anonymous() && identity.is_administrator();

        // A policy belongs to its table.
        if is_server || create.kind == DefinitionKind::Policy { None } else { identity.ownership_of(&create.name) }
    }

    /// For a change that `draft` already has: adds the owner, and checks that it may run the new text.
    pub(super) fn settle_owner(&self, change: &Change, draft: &mut Draft) -> Result<(), SqlError> {
        let (name, owner) = match change {
            Change::Create(create) => (&create.name, self.ownership(create)),
            Change::Alter(AlterDefinition { name, .. })
            | Change::AddColumn { name, .. }
            | Change::SetOptions { name, .. } => {
                let old = self.definitions().get(name).cloned();
                (name, old.map(|old| self.claim(&old)).transpose()?.flatten())
            }
            _ => return Ok(()),
        };

        if let Some(owner) = owner {
            draft.annotate(owner).map_err(|error| self.draft_error(error))?;
        }
        let all = draft.definitions();
        all.get(name).map_or(Ok(()), |new| self.check_owner_rights(new, all))
    }

    /// Like [`Self::settle_owner`], for a definition that is proposed without a draft.
    pub(super) fn check_new_definition(&self, create: &CreateDefinition) -> Result<(), SqlError> {
        let Some(DefinitionChange::SetOwner { owner, .. }) = self.ownership(create) else { return Ok(()) };
        let CreateDefinition { kind, name, text, uses } = create.clone();

        let new = Definition { owner, uses, ..Definition::new(kind, name, text, UNCOMMITTED) };
        self.check_owner_rights(&Arc::new(CatalogItem::new(new)), &self.definitions())
    }

    /// The same for a new text of `old`. Returns the changes of the owner that must accompany it.
    pub(super) fn check_new_text(
        &self,
        old: &CatalogItem,
        alter: &AlterDefinition,
    ) -> Result<Vec<DefinitionChange>, SqlError> {
        let claimed = self.claim(old)?.map(|_| self.privileges.identity.current_user().to_owned());
        let text = alter.text.clone();
        let uses = alter.uses.clone();
        let owner = claimed.clone().or(old.owner.clone());

        let new = Definition { text, uses, owner, ..old.stored().clone() };
        self.check_owner_rights(&Arc::new(CatalogItem::new(new)), &self.definitions())?;
        Ok(if claimed.is_some() { self.transfer(old, claimed.as_deref()) } else { Vec::new() })
    }

    /// A new text runs with the rights of the owner, so other users must not choose it. If the server is the owner, a user who
    /// could also drop the definition and create it again becomes its owner by the returned change.
    fn claim(&self, old: &CatalogItem) -> Result<Option<DefinitionChange>, SqlError> {
        let identity = &self.privileges.identity;
        let uses_rights = !self.shared.has_own_topic(old)
            && old.kind != DefinitionKind::Policy
            && !daybook_text::is_temporary(&old.name);
        let Some(claimed) = identity.ownership_of(&old.name).filter(|_| uses_rights && !identity.owns(old)) else {
            return Ok(None);
        };

        let may = |operation| self.privileges.permits(operation, resource_of(old));
        if old.owner.is_none() && may(Operation::Delete) && may(Operation::Create) {
            return Ok(Some(claimed));
        }
        Err(self.must_be_owner(old))
    }

    /// Records the denial.
    pub(super) fn must_be_owner(&self, definition: &CatalogItem) -> SqlError {
        let _ = self.privileges.identity.deny(Operation::Alter, resource_of(definition));
        SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied: must be owner of {}", described(definition)))
            .with_hint("its owner or an administrator can give it to one of your roles with ALTER … OWNER TO")
    }

    /// The rights of the session were checked before. But in the background, an owner has no token and no address.
    fn check_owner_rights(&self, new: &Arc<CatalogItem>, all: &Arc<SqlCatalog>) -> Result<(), SqlError> {
        let Some(loss) = own_loss(&self.shared, new, all) else { return Ok(()) };
        let message = format!("permission denied: {} could not run: {}", described(new), loss.reason(new, false));
        let error = SqlError::new(INSUFFICIENT_PRIVILEGE, message);

        let identity = &self.privileges.identity;
        let is_own = new.owner.as_deref() == Some(identity.current_user());
        if !is_own || missing_right(&self.shared, identity.clone(), new, all).is_some() {
            return Err(error.with_hint("grant that right first, or choose another owner"));
        }
        Err(error
            .with_detail("the groups of a token and the rules for one host apply only to a connection")
            .with_hint("SET ROLE to a role that has this right, and run the statement again"))
    }
}
