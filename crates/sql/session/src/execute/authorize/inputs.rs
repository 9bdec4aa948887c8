//! The rights that a new or changed definition needs for what it reads.

use daybook_query::{CreateView, SqlError};

use crate::TransactionState;
use crate::execute::policy::restrictions::refuse_way_around_policies;
use crate::privileges::Privileges;
use crate::privileges::readable::Readable;
use crate::session_state::SessionState;
use crate::transaction::Transaction;

pub(crate) fn authorize_inputs(
    privileges: &Privileges,
    transaction: &mut Transaction,
    mut inputs: Vec<Readable>,
) -> Result<(), SqlError> {
    privileges.authorize_reads(&inputs)?;
    if transaction.state != TransactionState::Idle {
        inputs.retain(|input| !transaction.inputs.contains(input));
        transaction.inputs.extend(inputs);
    }
    Ok(())
}

pub(crate) fn authorize_inputs_and_changelog(session: &mut SessionState, view: &CreateView) -> Result<(), SqlError> {
    let uses =
        session.names().inspecting().uses_of(&view.select).map_err(|error| SqlError { position: None, ..error })?;
    refuse_way_around_policies(session, view, &uses.restricted)?;
    authorize_inputs(&session.privileges, &mut session.transaction, uses.reads)?;
    let Some(topic) = view.options.get("topic") else { return Ok(()) };
    session.privileges.authorize_output(topic, view.options.get("format").map(String::as_str))
}
