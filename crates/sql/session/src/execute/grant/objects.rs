//! `GRANT` and `REVOKE` on existing objects, as in `GRANT SELECT ON orders TO ann`. The grant is stored with the
//! definition of the object, so it follows a rename, ends with a `DROP`, and can be rolled back with its transaction.
//!
//! The same statement can also concern *access rules*, which are Kafka's ACLs and apply to names. It can name
//! operations that only rules have (`objects.operations`). And a rule can allow the same as a privilege, so `REVOKE`
//! also removes such a rule if the user may do that. Otherwise a notice says that the rule still applies.

use std::sync::Arc;

use daybook_auth::{Operation, PatternType, Privilege, Resource, ResourceType};
use daybook_command::{DefinitionChange, DefinitionRefusal};
use daybook_handle::{Definition, PUBLIC_SCHEMA};
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_statement::{ObjectClass, Objects, Rules};
use daybook_text::{is_temporary, sqlstate};

use super::{RULES_MAX, too_many};
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::default_grants::grantee;
use crate::context::define_error::{refusal, unknown_schema};
use crate::context::engine_context::EngineContext;
use crate::context::internal_relations::is_internal;
use crate::execute::grant::{change_access, notice_of_grantees, refuse_access_change_in_block, revoked_rules};
use crate::execute::open_transaction::access_change::{AccessChange, RuleChange};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::owner::not_grantor;
use crate::execute::pending::change_definition;
use crate::execute::session_state::SessionState;
use crate::resolve::search_path::schema_exists;

/// Returns a notice.
pub(super) async fn grant_objects(
    session: &mut SessionState,
    objects: &Objects,
    users: &[String],
    revokes: bool,
) -> Result<Option<String>, SqlError> {
    let tag = if revokes { "REVOKE" } else { "GRANT" };
    let names = object_names(&session.privileges, &session.definitions(), objects)?;
    if names.len().saturating_mul(users.len()) > RULES_MAX {
        return Err(too_many(tag));
    }

    let change = |rules| RuleChange { revokes, rules, users: users.to_vec() };
    // `named` has only the rules for the operations that the statement names. `equivalent` also has those that allow
    // the same as its privileges, such as a rule for READ in the case of SELECT.
    let named = change(rules(objects, &names, false));
    let equivalent = change(rules(objects, &names, true));

    // A privilege can also come from a rule for the same name, which REVOKE must not leave in effect.
    let may_change_rules = session.privileges.identity.allows(Operation::Alter, Resource::CLUSTER);
    let (removed, _, remaining) =
        if revokes { revoked_rules(&session.shared, &equivalent) } else { Default::default() };
    let removes_rules = !removed.is_empty() && may_change_rules;
    let rule_change = if removes_rules { equivalent } else { named };
    let has_rules = !rule_change.rules.operations.is_empty();
    if has_rules {
        refuse_access_change_in_block(&session.transaction, tag)?;
        session.privileges.authorize(Operation::Alter, Resource::CLUSTER)?;
    }

    let state = session.shared.access.state();
    let mut unknown = Vec::from_iter(users.iter().filter(|user| *user != "*" && !state.knows(user)));
    let mut changes = Vec::new();
    for name in names.iter().filter(|_| !objects.privileges.is_empty()) {
        match granted_object(session, objects.class, name) {
            Ok(object) => {
                unknown.retain(|user| !object.grants.contains_key(&grantee(user)));
                changes.extend(grant_changes(&session.shared, &object, &objects.privileges, users, revokes)?);
            }
            // The rule can have outlived its object.
            Err(_) if removes_rules && removed.iter().any(|acl| acl.name == *name) => {}
            Err(error) => return Err(error),
        }
    }
    if !changes.is_empty() {
        change_definition(session, Change::Annotate(changes)).await?.map_err(|error| refusal(&error))?;
    }
    if has_rules {
        return change_access(session, tag, vec![AccessChange::Rules(rule_change)]).await;
    }

    if !revokes {
        return Ok(notice_of_grantees(&session.shared, users));
    }
    let misspelled = unknown
        .first()
        .map(|user| format!("nothing was revoked from \"{user}\", which is not a user or role and has no such grant"));
    if may_change_rules {
        return Ok(remaining.or(misspelled));
    }
    let is_allowed = remaining.is_some() || !removed.is_empty();
    Ok(is_allowed
        .then(|| "an access rule still allows this; ask an administrator to remove it".to_owned())
        .or(misspelled))
}

fn object_names(privileges: &Privileges, definitions: &SqlCatalog, objects: &Objects) -> Result<Vec<String>, SqlError> {
    if let Some(schema) = objects.schemas.iter().find(|schema| !schema_exists(definitions, schema)) {
        return Err(unknown_schema(schema));
    }

    let sees_all = privileges.identity.allows(Operation::Alter, Resource::CLUSTER);
    let members = definitions
        .all()
        .filter(|each| objects.schemas.iter().any(|schema| schema == definitions.split_name(&each.name).0))
        .filter(|each| {
            ObjectClass::of(each.kind) == Some(objects.class) && !is_internal(each) && !is_temporary(&each.name)
        })
        .filter(|each| sees_all || privileges.sees(each));
    Ok(objects.names.iter().chain(members.map(|each| &each.name)).cloned().collect())
}

/// The definition `name`, if the user may grant privileges on it.
fn granted_object(session: &SessionState, class: ObjectClass, name: &str) -> Result<Arc<Definition>, SqlError> {
    let found = match class {
        ObjectClass::Schema if name == PUBLIC_SCHEMA => Some(Arc::clone(session.definitions().public_schema())),
        _ => session.named_definition(name).map(|found| Arc::new(found.stored().clone())),
    };

    let may_know = session.privileges.identity.allows(Operation::Alter, Resource::CLUSTER)
        || session.privileges.permits(Operation::Describe, Resource::view(name));
    match found {
        Some(found) if session.privileges.may_grant(&found) => {
            if ObjectClass::of(found.kind) == Some(class) {
                return Ok(found);
            }
            let message = format!("\"{name}\" is a {}, not a {}", found.kind, class.word());
            Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message))
        }
        None if may_know => Err(match class {
            ObjectClass::Relation => SqlError::unknown_relation(name)
                .with_hint(format!("for a rule that applies to a later table or view, write ON '{name}'")),
            ObjectClass::Connection => SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("{name} does not exist")),
            _ => refusal(&DefinitionRefusal::Unknown { name: name.to_owned() }),
        }),
        _ => Err(not_grantor(&session.privileges, name)),
    }
}

fn grant_changes(
    shared: &EngineContext,
    object: &Definition,
    privileges: &[Privilege],
    users: &[String],
    revokes: bool,
) -> Result<Vec<DefinitionChange>, SqlError> {
    let mut privileges = privileges.to_vec();
    if object.name == PUBLIC_SCHEMA {
        if revokes && privileges.contains(&Privilege::Usage) && users.iter().any(|user| user == "*") {
            return Err(SqlError::unsupported("every user has USAGE on the schema public")
                .with_hint("revoke CREATE, or the privileges on its tables"));
        }
        privileges.retain(|privilege| *privilege != Privilege::Usage);
    }

    let state = shared.access.state();
    let change = |user: &String| {
        let name = object.name.clone();
        let grantee = grantee(user);
        let privileges = privileges.clone();
        match revokes {
            true => DefinitionChange::Revoke { name, grantee, privileges },
            false => DefinitionChange::Grant { name, grantee, privileges, must_exist: state.knows(user) },
        }
    };
    Ok(users.iter().filter(|_| !privileges.is_empty()).map(change).collect())
}

/// The rules that the statement names. `with_privileges` adds those that allow the same as its privileges.
fn rules(objects: &Objects, names: &[String], with_privileges: bool) -> Rules {
    let is_schema = objects.class == ObjectClass::Schema;
    let mut operations = objects.operations.clone();
    for privilege in objects.privileges.iter().filter(|_| with_privileges) {
        operations.extend(match privilege {
            Privilege::Select | Privilege::Execute if objects.is_all => Some(Operation::All),
            Privilege::Select | Privilege::Execute => Some(Operation::Read),
            Privilege::Create => Some(Operation::Create),
            _ => None,
        });
    }

    let pattern = if is_schema { PatternType::Prefixed } else { PatternType::Literal };
    Rules { operations, resource_type: ResourceType::View, pattern, names: names.to_vec() }
}
