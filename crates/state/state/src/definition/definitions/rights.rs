//! Changes the owner, the grants and the properties of a SQL definition, for statements such as `ALTER … OWNER TO`,
//! `GRANT` and `COMMENT`.
//!
//! A *property* is a text under a key that the SQL engine chooses, such as the comment of a column. The session has
//! already checked that its user may make the change, so only the sizes are checked here. A refused change changes
//! nothing.
//!
//! `Definitions` (`definitions.rs`) has all SQL definitions, such as tables and views, by name. The schema `public`
//! always exists, and is kept apart in `public_schema`. The property `SQL_ONLY_TOPIC_KEY` names a topic to which only
//! SQL may write, and `restore` inserts or replaces a definition.

use std::sync::Arc;

use daybook_command::{DefinitionRefusal, Grantee, Privilege};

use super::{Definitions, check_size, other_kind};
use crate::definition::stored::key_has_role;
use crate::definition::{Definition, PUBLIC_SCHEMA, SQL_ONLY_TOPIC_KEY};

// These limits hold for each definition. All members must refuse the same commands, so they can change only with a new
// version of the rules of apply.
const ROLE_BYTES_MAX: usize = 255;
const GRANTEES_MAX: usize = 1000;
/// Enough for a comment on each column of PostgreSQL's widest table.
const PROPERTIES_MAX: usize = 2048;
const PROPERTY_BYTES_MAX: usize = 256 * 1024;

impl Definitions {
    /// All definitions, and the schema `public`.
    pub fn all_with_public_schema(&self) -> impl Iterator<Item = &Arc<Definition>> {
        self.all().chain([&self.public_schema])
    }

    /// The definitions that `role` owns, which can include the schema `public`.
    pub fn owned_by<'a>(&'a self, role: &'a str) -> impl Iterator<Item = &'a Arc<Definition>> {
        self.all_with_public_schema().filter(move |each| each.owner.as_deref() == Some(role))
    }

    /// Removes the grants to a deleted user or role, and the properties that refer to it.
    pub fn forget_role(&mut self, role: &str) {
        let grantee = Grantee::Named(role.to_owned());
        for definition in self.by_name.values_mut().chain([&mut self.public_schema]) {
            if definition.grants.contains_key(&grantee)
                || definition.properties.keys().any(|key| key_has_role(key, role))
            {
                let definition = Arc::make_mut(definition);
                definition.grants.remove(&grantee);
                definition.properties.retain(|key, _| !key_has_role(key, role));
            }
        }
    }

    pub(super) fn set_owner(&mut self, name: &str, owner: Option<&str>) -> Result<(), DefinitionRefusal> {
        check_role(name, owner)?;
        self.changeable(name)?.owner = owner.map(str::to_owned);
        Ok(())
    }

    pub(super) fn grant(
        &mut self,
        name: &str,
        grantee: &Grantee,
        privileges: &[Privilege],
    ) -> Result<(), DefinitionRefusal> {
        check_role(name, grantee.name())?;
        let grants = &mut self.changeable(name)?.grants;
        check_size(name, grants.len() + usize::from(!grants.contains_key(grantee)), "grantees", GRANTEES_MAX)?;

        if !privileges.is_empty() {
            grants.entry(grantee.clone()).or_default().extend(privileges);
        }
        Ok(())
    }

    pub(super) fn revoke(
        &mut self,
        name: &str,
        grantee: &Grantee,
        privileges: &[Privilege],
    ) -> Result<(), DefinitionRefusal> {
        let grants = &mut self.changeable(name)?.grants;
        let Some(granted) = grants.get_mut(grantee) else { return Ok(()) };

        granted.retain(|privilege| !privileges.contains(privilege));
        if granted.is_empty() {
            grants.remove(grantee);
        }
        Ok(())
    }

    pub(super) fn set_property(&mut self, name: &str, key: &str, value: Option<&str>) -> Result<(), DefinitionRefusal> {
        if key != SQL_ONLY_TOPIC_KEY {
            return self.changeable(name)?.set_property(key, value);
        }

        // This property is indexed, and `restore` updates that index.
        let mut changed = Definition::clone(self.existing(name)?);
        changed.set_property(key, value)?;
        self.restore(changed);
        Ok(())
    }

    fn changeable(&mut self, name: &str) -> Result<&mut Definition, DefinitionRefusal> {
        match self.by_name.get_mut(name) {
            // An ordinary definition has the name `public.`, which also stands for the schema. The change is refused,
            // so that the owner of either cannot change the other.
            Some(found) if name == PUBLIC_SCHEMA => Err(other_kind(found)),
            Some(found) => Ok(Arc::make_mut(found)),
            None if name == PUBLIC_SCHEMA => Ok(Arc::make_mut(&mut self.public_schema)),
            None => Err(DefinitionRefusal::Unknown { name: name.to_owned() }),
        }
    }
}

impl Definition {
    fn set_property(&mut self, key: &str, value: Option<&str>) -> Result<(), DefinitionRefusal> {
        let Self { name, properties, .. } = self;
        let Some(value) = value else {
            properties.remove(key);
            return Ok(());
        };

        let others = properties.iter().filter(|(other, _)| *other != key).map(|(key, value)| key.len() + value.len());
        check_size(name, others.clone().count() + 1, "comments and other properties", PROPERTIES_MAX)?;
        let bytes = others.sum::<usize>() + key.len() + value.len();
        check_size(name, bytes, "bytes of comments and other properties", PROPERTY_BYTES_MAX)?;

        properties.insert(key.to_owned(), value.to_owned());
        Ok(())
    }
}

fn check_role(name: &str, role: Option<&str>) -> Result<(), DefinitionRefusal> {
    check_size(name, role.map_or(0, str::len), "bytes in the name of a role", ROLE_BYTES_MAX)
}
