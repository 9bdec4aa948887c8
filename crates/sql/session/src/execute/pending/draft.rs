//! Access to the *draft* of the open transaction: its private copy of the catalog, with its uncommitted changes.
//!
//! The functions here return the current draft, discard changes after a rollback, and make the draft visible to the
//! session's later plans and checks of rights. They also turn the errors of a draft into SQL errors that do not name
//! another user's views.

use std::sync::Arc;

use daybook_auth::{Operation, Resource};
use daybook_command::DefinitionRefusal;
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;
use daybook_text::sqlstate;
use daybook_types::Lsn;
use daybook_view::{Draft, DraftError};

use crate::authorize::privileges::{Basis, Privileges};
use crate::context::define_error::refusal;
use crate::context::read_at::ReadAt;
use crate::execute::open_transaction::Transaction;
use crate::execute::open_transaction::definition_change::Pending;
use crate::execute::session_state::SessionState;

/// The names of the definitions that a change dropped.
pub(crate) type Outcome = Result<Vec<String>, DefinitionRefusal>;

/// The changes of the open transaction.
pub(crate) fn current_draft(session: &SessionState) -> Draft {
    let empty = || Draft::new(session.shared.views.clone(), session.definitions());
    session.transaction.pending.last().map_or_else(empty, |last| last.draft.clone())
}

/// Removes and returns all but the first `kept` changes.
pub(crate) fn take_pending(
    privileges: &Privileges,
    transaction: &mut Transaction,
    at: &ReadAt,
    kept: usize,
) -> Vec<Pending> {
    let taken = transaction.pending.split_off(kept);
    at.sequences.lock().roll_back(kept);
    publish_pending(privileges, transaction, at);
    taken
}

/// Makes the session use the last draft: `basis` is the catalog in which checks of rights find owners and grants, and
/// `uncommitted` is the one in which plans find names.
pub(super) fn publish_pending(privileges: &Privileges, transaction: &Transaction, at: &ReadAt) {
    *privileges.basis.lock() =
        transaction.pending.last().map_or(Basis::Committed, |last| Basis::Draft(last.draft.clone()));
    *at.uncommitted.lock() = transaction.pending.last().map(|last| Arc::clone(last.draft.definitions()));
}

pub(crate) fn draft_error(privileges: &Privileges, definitions: &SqlCatalog, error: DraftError) -> SqlError {
    match error {
        DraftError::Refused(refused) => refusal(&refused),
        // A position would refer to a text that the client did not send.
        DraftError::Invalid(error) => SqlError { position: None, ..error },
        DraftError::BreaksView { view, cause } => {
            let message = format!("the change would make {} invalid", view_in_message(privileges, definitions, &view));
            let error = SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_hint("replace or drop it first, or in the same transaction");
            if sees_view(privileges, definitions, &view) { error.with_detail(cause.message) } else { error }
        }
    }
}

pub(super) fn without_names((lsn, outcome): (Lsn, Result<(), DefinitionRefusal>)) -> (Lsn, Outcome) {
    (lsn, outcome.map(|()| vec![]))
}

pub(crate) fn sees_view(privileges: &Privileges, definitions: &SqlCatalog, name: &str) -> bool {
    match definitions.get(name) {
        Some(policy) if policy.kind == DefinitionKind::Policy => privileges.sees(policy),
        Some(found) => privileges.permits_on(Operation::Describe, found),
        None => privileges.permits(Operation::Describe, Resource::view(name)),
    }
}

pub(crate) fn view_in_message(privileges: &Privileges, definitions: &SqlCatalog, name: &str) -> String {
    let kind = match definitions.get(name).map(|found| found.kind) {
        Some(DefinitionKind::Sink) => "sink",
        Some(DefinitionKind::Policy) => "policy",
        _ => "view",
    };
    if sees_view(privileges, definitions, name) {
        format!("{kind} \"{name}\"")
    } else {
        format!("a {kind} of another user")
    }
}
