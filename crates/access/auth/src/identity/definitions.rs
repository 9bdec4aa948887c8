//! Answers whether a client owns a SQL object, or has been granted a privilege on it.
//!
//! A *definition* is the stored form of a table, a view or another SQL object, and includes its owner and its grants,
//! as in PostgreSQL. These exist beside the *rules*, which are Kafka's ACLs.
//!
//! Except for [`Identity::describes`], these methods do not read the rules.
//! A caller also asks [`Identity::denies`], because a denial overrides every grant.
//!
//! `decide` answers true for an administrator, and false for a client that is no longer signed in. Otherwise it calls
//! its argument with the client's current `Rights`.
//!
//! `Identity` and `Rights` are defined in `identity.rs`. The first is a client that has signed in with some `proof`,
//! and has a `role` after `SET ROLE`. The second is that client together with its roles at one moment, and `include`
//! says whether a name is the current user or one of those roles. A node is *open* while it has no users.

use daybook_command::{DefinitionChange, Grantee, Operation, Privilege};
use daybook_handle::Definition;

use super::{Identity, Proof, Rights};
use crate::Resource;

impl Identity {
    /// Whether `name` is the current user or one of its roles. True for an administrator.
    pub fn has_role(&self, name: &str) -> bool {
        self.decide(|rights| rights.include(name))
    }

    /// Whether the owner is the current user or one of its roles. True for an administrator.
    pub fn owns(&self, definition: &Definition) -> bool {
        self.decide(|rights| rights.own(definition))
    }

    /// Whether the client owns the definition, or the privilege is granted to it, to one of its roles or to `PUBLIC`.
    pub fn has_privilege(&self, definition: &Definition, privilege: Privilege) -> bool {
        self.decide(|rights| rights.own(definition) || rights.granted(definition).any(|each| each == privilege))
    }

    /// Like [`Self::has_privilege`], for at least one privilege.
    pub fn has_any_privilege(&self, definition: &Definition) -> bool {
        self.decide(|rights| rights.own(definition) || rights.granted(definition).next().is_some())
    }

    /// Like [`Self::has_privilege`], but owning the definition does not count.
    pub fn is_granted(&self, definition: &Definition, privilege: Privilege) -> bool {
        self.decide(|rights| rights.granted(definition).any(|each| each == privilege))
    }

    /// Whether the client may see the view or the sink with this name: by a rule, as its owner, or by any grant.
    pub fn describes(&self, resource: Resource<'_>) -> bool {
        if self.allows(Operation::Describe, resource) {
            return true;
        }
        let definitions = self.access().definitions();
        definitions.get(resource.name).is_some_and(|found| self.has_any_privilege(found))
            && !self.denies(Operation::Describe, &[resource])
    }

    /// The change that gives a new definition to the current user. It belongs in the command that creates `name`. `None`
    /// if the server is the owner: for the node itself, and on an open node.
    pub fn ownership_of(&self, name: &str) -> Option<DefinitionChange> {
        let state = self.access().state();
        let is_acting = self.0.role.is_some();
        let is_server = !is_acting && self.is_unrestricted_in(&state);
        if is_server {
            return None;
        }

        // The user can be deleted between the authorization of its statement and the moment at which this change is
        // applied. With `must_exist`, apply then refuses the change. It cannot always be set, because the name in a
        // certificate or a JWT need not be a stored user.
        let was_stored = is_acting || matches!(self.0.proof, Proof::Password { .. } | Proof::ApiToken { .. });
        let must_exist = was_stored || state.knows(self.current_user());
        Some(DefinitionChange::SetOwner {
            name: name.to_owned(),
            owner: Some(self.current_user().to_owned()),
            must_exist,
        })
    }
}

impl Rights<'_> {
    fn own(&self, definition: &Definition) -> bool {
        definition.owner.as_deref().is_some_and(|owner| self.include(owner))
    }

    fn granted(&self, definition: &Definition) -> impl Iterator<Item = Privilege> {
        let applies = move |grantee: &Grantee| grantee.name().is_none_or(|name| self.include(name));
        definition.grants.iter().filter(move |(grantee, _)| applies(grantee)).flat_map(|(_, all)| all.iter().copied())
    }
}
