//! Refuses the changes of definitions that would bypass row policies.

use daybook_auth::{Operation, Resource};
use daybook_query::{CreateView, SqlError};
use daybook_text::{is_temporary, sqlstate};

use crate::privileges::Privileges;
use crate::privileges::readable::is_restricted;
use crate::row_security::refuse_stored_result;
use crate::session_state::SessionState;

/// Fails if the policies of `name` restrict the user, who is not its owner. A rule can allow such a user to alter or
/// rename the relation, which could give it the other rows.
pub(crate) fn refuse_restricted_change(session: &SessionState, name: &str) -> Result<(), SqlError> {
    let identity = &session.privileges.identity;
    match session.named_definition(name) {
        Some(relation) if is_restricted(identity, &relation) && !identity.owns(&relation) => {
            Err(not_owner(&session.privileges, name))
        }
        _ => Ok(()),
    }
}

/// Fails if `view` would give the user more rows than the policies of the `restricted` relations in its query allow.
pub(crate) fn refuse_way_around_policies(
    session: &SessionState,
    view: &CreateView,
    restricted: &[String],
) -> Result<(), SqlError> {
    refuse_restricted_change(session, &view.name)?;
    if view.materialized {
        return refuse_stored_result(restricted);
    }

    // A replaced view keeps its owner, whose policies then apply.
    let replaced = session.named_definition(&view.name).filter(|_| view.or_replace && !restricted.is_empty());
    match replaced {
        Some(replaced) if !is_temporary(&view.name) && !session.privileges.identity.owns(&replaced) => {
            Err(not_owner(&session.privileges, &view.name))
        }
        _ => Ok(()),
    }
}

pub(super) fn not_owner(privileges: &Privileges, name: &str) -> SqlError {
    // This records the denial.
    privileges.identity.deny(Operation::Alter, Resource::view(name));
    SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, format!("must be owner of relation \"{name}\""))
        .with_detail("a rule that allows ALTER does not apply to row security")
}
