//! Reads the grants of `ALTER DEFAULT PRIVILEGES`, which a role's future objects get when they are created.
//!
//! The log has no special record for them. Each is a property (a key with a value) of the definition of a schema, and
//! this file has the format of these keys. Grants for all schemas are properties of the schema `public`.
//! `execute/grant/defaults.rs` executes the statement.

use std::collections::BTreeSet;

use daybook_auth::{Grantee, Privilege};
use daybook_handle::{Definition, Definitions, property_key};
use daybook_statement::ObjectClass;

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
    pub fn key(&self) -> String {
        let roles: Vec<&str> = [self.creator.as_str()].into_iter().chain(self.grantee.name()).collect();
        property_key(&prefix(self.class, self.schema.is_some()), &roles)
    }
}

/// `is_local` selects those for this schema instead of those for all schemas.
pub(crate) fn stored_in(schema: &Definition, is_local: bool) -> Vec<DefaultGrant> {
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

pub(crate) fn parsed(value: &str) -> BTreeSet<Privilege> {
    value.split(',').filter_map(|name| name.parse().ok()).collect()
}

pub(crate) fn grantee(user: &str) -> Grantee {
    if user == "*" { Grantee::Public } else { Grantee::Named(user.to_owned()) }
}
