//! Checks that the author of a new or changed view or table may read its inputs.
//!
//! A materialized view is planned and computed in the background, by code that checks no rights. So before its
//! definition is stored, its query is planned once with the rights of the session. A transaction remembers these inputs
//! and checks them again, because a right can be revoked before the commit.
//!
//! A materialized view with the option `topic` also writes its changes to that topic, its *changelog*. The author then
//! needs the right to write there too.
//!
//! A *definition* is an object in the catalog. A `Readable` names data for which a reader needs a right. A table reads
//! the records of a topic, and its `subjects` are the schemas in the registry with which it decodes them.

use daybook_handle::DefinitionKind;
use daybook_query::{CreateView, SqlError};
use daybook_statement::{Alter, AlterAction, Kind};

use crate::authorize::policy_bypass::refuse_way_around_policies;
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::Readable;
use crate::context::internal_relations::is_internal;
use crate::context::transaction_state::TransactionState;
use crate::execute::open_transaction::Transaction;
use crate::execute::session_state::SessionState;

/// Plans the query that the statement stores or explains, and checks the rights for its inputs. It also checks the inputs of
/// the definitions that the open transaction has changed, because a right can have been revoked since.
pub(crate) fn authorize_definition_inputs(session: &mut SessionState, kind: &Kind) -> Result<(), SqlError> {
    if session.privileges.identity.is_administrator() || matches!(kind, Kind::Transaction(_)) {
        return Ok(());
    }
    session.privileges.of_session_user().authorize_reads(&session.transaction.inputs)?;

    match kind {
        Kind::CreateView(view) => authorize_inputs_and_changelog(session, view),
        Kind::Explain { statement, .. } => match &**statement {
            Kind::CreateView(view) => authorize_inputs_and_changelog(session, view),
            _ => Ok(()),
        },
        Kind::ExplainView(name) => match session.shared.definitions().get(&name.stored()) {
            Some(found) if is_internal(found) => Ok(()),
            _ => session.privileges.committed().authorize_reads(&session.names().inputs_of(&name.stored())?),
        },
        Kind::Alter(alter) if !daybook_text::is_temporary(&alter.name) => authorize_altered_inputs(session, alter),
        _ => Ok(()),
    }
}

fn authorize_altered_inputs(session: &mut SessionState, Alter { name, action, .. }: &Alter) -> Result<(), SqlError> {
    let Some(found) = session.named_definition(name) else { return Ok(()) };
    match action {
        // A new column shows more of the topic and of its schemas, and a changelog topic shows the view.
        AlterAction::Table(_) if found.kind == DefinitionKind::Table => {
            let table = found.table()?;
            table.subjects().iter().try_for_each(|subject| session.privileges.authorize_schemas(subject))?;
            if session.shared.has_own_topic(&found) && session.privileges.identity.owns(&found) {
                return Ok(());
            }
            authorize_inputs(&session.privileges, &mut session.transaction, vec![Readable::Topic(table.topic.clone())])
        }
        AlterAction::SetOptions(options) if found.shown_kind() == DefinitionKind::MaterializedView => {
            let mut view = found.view()?.clone();
            view.options.extend(options.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?))));
            authorize_inputs_and_changelog(session, &view)
        }
        // The options of a plain view decide which rows its readers get, so they need the rights for its query.
        AlterAction::SetOptions(_) if found.kind == DefinitionKind::View => {
            let mut view = found.view()?.clone();
            view.or_replace = true;
            authorize_inputs_and_changelog(session, &view)
        }
        _ => Ok(()),
    }
}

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
    refuse_way_around_policies(&session.privileges, &session.definitions(), view, &uses.restricted)?;
    authorize_inputs(&session.privileges, &mut session.transaction, uses.reads)?;
    let Some(topic) = view.options.get("topic") else { return Ok(()) };
    session.privileges.authorize_output(topic, view.options.get("format").map(String::as_str))
}
