//! ALTER DEFAULT PRIVILEGES: the grants that an object gets when a certain role creates it.
//!
//! They are stored as *properties* (keys with values) in the catalog entry of their schema. The key names the creator,
//! the grantee and the class of objects, and the value lists the privileges. Those for all schemas are properties of
//! `public`, with another prefix.

use std::collections::BTreeSet;

use daybook_auth::{Operation, Privilege, Resource};
use daybook_command::DefinitionChange;
use daybook_query::SqlError;
use daybook_statement::ObjectClass;

use super::{RULES_MAX, too_many};
use crate::authorize::privileges::INSUFFICIENT_PRIVILEGE;
use crate::authorize::privileges::default_grants::{DefaultGrant, grantee, parsed};
use crate::context::define_error::{refusal, unknown_schema};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::change_definition;
use crate::execute::session_state::SessionState;

/// `creators` and `users` are names of roles, and `*` is PUBLIC.
pub(super) async fn grant_defaults(
    session: &mut SessionState,
    (creators, schemas): (&[String], &[String]),
    (class, privileges): (ObjectClass, &[Privilege]),
    users: &[String],
    revokes: bool,
) -> Result<(), SqlError> {
    let definitions = session.definitions();
    let state = session.shared.access.state();
    let identity = &session.privileges.identity;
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

    let scopes: Vec<_> = if schemas.is_empty() { vec![None] } else { schemas.iter().map(Some).collect() };
    let mut changes = Vec::new();
    for schema in scopes {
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
                DefaultGrant { creator: creator.clone(), schema, class, grantee, privileges: BTreeSet::new() }.key();
            let mut kept = holder.properties.get(&key).map(|value| parsed(value)).unwrap_or_default();
            if revokes {
                kept.retain(|privilege| !privileges.contains(privilege));
            } else {
                kept.extend(privileges);
            }

            let value = (!kept.is_empty()).then(|| Vec::from_iter(kept.iter().map(|each| each.name())).join(","));
            // If one of these roles is dropped before the change reaches the log, the change is refused.
            let must_exist = [creator, user].into_iter().filter(|role| state.knows(role)).cloned().collect();
            changes.push(DefinitionChange::SetProperty { name: holder.name.clone(), key, value, must_exist });
        }
    }
    change_definition(session, Change::Annotate(changes)).await?.map(drop).map_err(|error| refusal(&error))
}
