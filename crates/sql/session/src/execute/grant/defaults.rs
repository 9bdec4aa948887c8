//! ALTER DEFAULT PRIVILEGES: the grants that an object gets when a certain role creates it.
//!
//! They are properties of their schema. Those for all schemas are properties of `public`, with another prefix.

use std::collections::BTreeSet;

use daybook_auth::{Grantee, Operation, Privilege, Resource};
use daybook_command::{CreateDefinition, DefinitionChange};
use daybook_query::SqlError;
use daybook_shards::{Definition, Definitions, property_key};
use daybook_text::is_temporary;

use super::objects::grantee;
use super::{RULES_MAX, too_many};
use crate::define_error::refusal;
use crate::execute::pending::Change;
use crate::privileges::INSUFFICIENT_PRIVILEGE;
use crate::search_path::unknown_schema;
use crate::session::Session;
use crate::statement::ObjectClass;

const CLASSES: [ObjectClass; 3] = [ObjectClass::Relation, ObjectClass::Function, ObjectClass::Schema];

/// The privileges that one grantee gets on the new objects of one creator.
#[derive(Clone, Debug)]
pub(crate) struct DefaultGrant {
    pub creator: String,
    /// `None` means every schema.
    pub schema: Option<String>,
    pub class: ObjectClass,
    pub grantee: Grantee,
    pub privileges: BTreeSet<Privilege>,
}

/// All default privileges.
pub(crate) fn default_grants(definitions: &Definitions) -> Vec<DefaultGrant> {
    let schemas =
        definitions.all_with_public_schema().filter(|each| ObjectClass::of(each.kind) == Some(ObjectClass::Schema));
    let mut all = stored_in(definitions.public_schema(), false);
    all.extend(schemas.flat_map(|schema| stored_in(schema, true)));
    all
}

impl DefaultGrant {
    fn key(&self) -> String {
        let roles: Vec<&str> = [self.creator.as_str()].into_iter().chain(self.grantee.name()).collect();
        property_key(&prefix(self.class, self.schema.is_some()), &roles)
    }
}

impl Session {
    /// `creators` and `users` are names of roles, and `*` is PUBLIC.
    pub(super) async fn grant_defaults(
        &mut self,
        (creators, schemas): (&[String], &[String]),
        (class, privileges): (ObjectClass, &[Privilege]),
        users: &[String],
        revokes: bool,
    ) -> Result<(), SqlError> {
        let definitions = self.definitions();
        let state = self.shared.access.state();
        let identity = &self.privileges.identity;
        if creators.len().saturating_mul(schemas.len().max(1)).saturating_mul(users.len()) > RULES_MAX {
            return Err(too_many("ALTER DEFAULT PRIVILEGES"));
        }
        let may_grant_all = identity.allows(Operation::Alter, Resource::CLUSTER);
        if let Some(other) = creators.iter().find(|creator| !may_grant_all && !identity.has_role(creator)) {
            let message = format!("permission denied to change the default privileges of \"{other}\"");
            return Err(
                SqlError::new(INSUFFICIENT_PRIVILEGE, message).with_hint("omit FOR ROLE, or name one of your roles")
            );
        }

        let places: Vec<_> = if schemas.is_empty() { vec![None] } else { schemas.iter().map(Some).collect() };
        let mut changes = Vec::new();
        for schema in places {
            let holder = match schema {
                Some(schema) => definitions.schema(schema).ok_or_else(|| unknown_schema(schema))?,
                None => definitions.public_schema(),
            };
            // A schema has room for a limited number of properties.
            let may_create = identity.has_privilege(holder, Privilege::Create)
                || identity.allows(Operation::Create, Resource::view(&holder.name));
            if !may_grant_all && !may_create && !revokes {
                let message = format!("permission denied: this needs CREATE on schema \"{}\"", holder.shown_name());
                return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message)
                    .with_hint("use IN SCHEMA with a schema in which you may create objects"));
            }

            for (creator, user) in creators.iter().flat_map(|creator| users.iter().map(move |user| (creator, user))) {
                let schema = schema.cloned();
                let grantee = grantee(user);
                let key =
                    DefaultGrant { creator: creator.clone(), schema, class, grantee, privileges: BTreeSet::new() }
                        .key();
                let mut kept = holder.properties.get(&key).map(|value| parsed(value)).unwrap_or_default();
                if revokes {
                    kept.retain(|privilege| !privileges.contains(privilege));
                } else {
                    kept.extend(privileges);
                }

                let value = (!kept.is_empty()).then(|| Vec::from_iter(kept.iter().map(|each| each.name())).join(","));
                let must_exist = [creator, user].into_iter().filter(|role| state.knows(role)).cloned().collect();
                changes.push(DefinitionChange::SetProperty { name: holder.name.clone(), key, value, must_exist });
            }
        }
        self.change(Change::Annotate(changes)).await?.map(drop).map_err(|error| refusal(&error))
    }

    /// The grants that belong in the command that creates a definition.
    pub(in crate::execute) fn default_grants_of(&self, create: &CreateDefinition) -> Vec<DefinitionChange> {
        let definitions = self.definitions();
        let state = self.shared.access.state();
        let mut all = stored_in(definitions.public_schema(), false);
        if let Some(schema) = definitions.schema(definitions.split_name(&create.name).0) {
            all.extend(stored_in(schema, true));
        }

        let creator = self.privileges.identity.current_user();
        let class = ObjectClass::of(create.kind).filter(|_| !is_temporary(&create.name));
        let grant = |DefaultGrant { grantee, privileges, .. }| DefinitionChange::Grant {
            name: create.name.clone(),
            must_exist: grantee.name().is_some_and(|name| state.knows(name)),
            grantee,
            privileges: privileges.into_iter().collect(),
        };
        all.into_iter().filter(|each| each.creator == creator && Some(each.class) == class).map(grant).collect()
    }
}

/// `is_local` selects those for this schema instead of those for all schemas.
fn stored_in(schema: &Definition, is_local: bool) -> Vec<DefaultGrant> {
    let mut found = Vec::new();
    for class in CLASSES.into_iter().filter(|_| !schema.properties.is_empty()) {
        let prefix = prefix(class, is_local);
        for (roles, value) in schema.properties_of_roles(&prefix) {
            let Some(creator) = roles.first() else { continue };
            found.push(DefaultGrant {
                creator: (*creator).to_owned(),
                schema: is_local.then(|| schema.shown_name().to_owned()),
                class,
                grantee: roles.get(1).map_or(Grantee::Public, |user| grantee(user)),
                privileges: parsed(value),
            });
        }
    }
    found
}

fn prefix(class: ObjectClass, is_local: bool) -> String {
    format!("{}_default_{}_privileges", if is_local { "local" } else { "global" }, class.word())
}

fn parsed(value: &str) -> BTreeSet<Privilege> {
    value.split(',').filter_map(|name| name.parse().ok()).collect()
}
