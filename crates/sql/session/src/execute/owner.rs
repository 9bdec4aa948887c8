//! Who owns a definition (decision 170).
//!
//! Invariant: the entry that creates a definition for a user also sets its owner.

use daybook_command::{CreateDefinition, DefinitionChange, DefinitionKind};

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
}
