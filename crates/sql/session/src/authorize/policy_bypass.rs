//! Refuses the changes of definitions with which a user could get the rows that a row policy hides from it.
//!
//! An access rule can allow a user to alter a relation that it does not own. That user could then rename a protected
//! table, or give another owner's view a query that reads the table with that owner's policies.

use daybook_auth::{Operation, Resource};
use daybook_query::{CreateView, SqlError};
use daybook_sql_catalog::SqlCatalog;
use daybook_text::{is_temporary, sqlstate};

use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::is_restricted;
use crate::authorize::row_security::refuse_stored_result;
use crate::context::internal_relations::named_definition;

/// Fails if the policies of `name` restrict the user, who is not its owner. A rule can allow such a user to alter or
/// rename the relation, which could give it the other rows.
pub(crate) fn refuse_restricted_change(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    name: &str,
) -> Result<(), SqlError> {
    let identity = &privileges.identity;
    match named_definition(definitions, name) {
        Some(relation) if is_restricted(identity, &relation) && !identity.owns(&relation) => {
            Err(not_owner(privileges, name))
        }
        _ => Ok(()),
    }
}

/// Fails if `view` would give the user more rows than the policies of the `restricted` relations in its query allow.
pub(crate) fn refuse_way_around_policies(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    view: &CreateView,
    restricted: &[String],
) -> Result<(), SqlError> {
    refuse_restricted_change(privileges, definitions, &view.name)?;
    if view.materialized {
        return refuse_stored_result(restricted);
    }

    // A replaced view keeps its owner, whose policies then apply.
    let replaced = named_definition(definitions, &view.name).filter(|_| view.or_replace && !restricted.is_empty());
    match replaced {
        Some(replaced) if !is_temporary(&view.name) && !privileges.identity.owns(&replaced) => {
            Err(not_owner(privileges, &view.name))
        }
        _ => Ok(()),
    }
}

pub(crate) fn not_owner(privileges: &Privileges, name: &str) -> SqlError {
    // This records the denial.
    privileges.identity.deny(Operation::Alter, Resource::view(name));
    SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, format!("must be owner of relation \"{name}\""))
        .with_detail("a rule that allows ALTER does not apply to row security")
}
