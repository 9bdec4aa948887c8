//! Executes `CREATE`, `ALTER` and `DROP CONNECTION`, and checks the right to use a connection.
//!
//! A connection is a named object with the address and the credentials of another system. An administrator creates it,
//! so that other users can create sinks without knowing the secret or choosing the address.
//!
//! Nothing connects here. A source or sink checks the options and the targets of its connection whenever it connects.
//!
//! A *source* copies data from another system, and a *sink* sends data to one. Like connections, they are
//! *definitions*: entries in the catalog. The `users` of a connection are the sources and sinks that name it.

use std::sync::Arc;

use daybook_command::{
    AlterDefinition, ChangeDefinitions, CreateDefinition, DefinitionChange, DefinitionKind, DropDefinition,
};
use daybook_connector_statements::sink::{
    ConnectionAction, ConnectionDefinition, ConnectionKind, ConnectionStatement, SinkDefinition,
};
use daybook_handle::connection_name;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_text::sqlstate;
use daybook_types::Lsn;

use super::owner::with_owners;
use super::proposal::propose_changes;
use super::refuse_data_loss::refuse_dropped_loss;
use super::source::{STORED_SECRET, drop_source, refuse_sink_of_source};
use crate::authorize::privileges::Privileges;
use crate::context::define_error::{permission_denied, refusal};
use crate::context::engine_context::EngineContext;
use crate::execute::answer::Answer;
use crate::execute::session_state::SessionState;

/// The notice of a statement, if it has one.
type Outcome = Result<Option<String>, SqlError>;

pub(crate) async fn execute_connection(
    session: &mut SessionState,
    statement: &ConnectionStatement,
) -> Result<Answer, SqlError> {
    let ConnectionStatement { name, action } = statement;
    let tag = match action {
        ConnectionAction::Create { .. } => "CREATE CONNECTION",
        ConnectionAction::Alter { .. } | ConnectionAction::Rename { .. } => "ALTER CONNECTION",
        ConnectionAction::Drop { .. } => "DROP CONNECTION",
    };
    session.transaction.refuse_in_transaction(tag)?;

    let found = session.definitions().connection(name).cloned();
    let notice = match (action, found) {
        (ConnectionAction::Create { definition, .. }, Err(_)) => create_connection(session, definition).await?,
        (ConnectionAction::Create { if_not_exists: true, .. }, Ok(_)) => {
            Some(format!("connection \"{name}\" already exists, skipping"))
        }
        (ConnectionAction::Create { .. }, Ok(_)) => return Err(existing_connection(name)),
        (ConnectionAction::Drop { if_exists: true, .. }, Err(_)) => {
            Some(format!("connection \"{name}\" does not exist, skipping"))
        }
        (_, Err(unknown)) => return Err(unknown),
        (ConnectionAction::Alter { set, reset }, Ok(stored)) => {
            let altered = stored.connection()?.altered(set, reset)?;
            alter_connection(session, &stored, &altered).await?
        }
        (ConnectionAction::Rename { to }, Ok(stored)) => rename_connection(session, &stored, to).await?,
        (ConnectionAction::Drop { cascade, .. }, Ok(stored)) => drop_connection(session, &stored, *cascade).await?,
    };
    Ok(Answer::Done { tag: tag.to_owned(), notice })
}

/// Checks that the user may send rows to the system of the sink. Returns the definition of its connection.
pub(super) fn authorize_address(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    sink: &SinkDefinition,
) -> Result<Option<String>, SqlError> {
    let identity = &privileges.identity;
    let Some(name) = &sink.connection else {
        if sink.written_topic().is_none() && privileges.shared.options.sinks_require_connection {
            let hint = "name a connection that SHOW CONNECTIONS lists, as in INTO POSTGRES CONNECTION name (…)";
            let allowed = identity.authorize_administrator("a sink without a connection");
            allowed.map_err(|denied| permission_denied(&denied).with_hint(hint))?;
        }
        return Ok(None);
    };

    Ok(Some(privileges.usable_connection(definitions, name)?.name.clone()))
}

/// The options that a connection sets for sources or sinks of the kind `name`.
pub(super) fn connection_kinds<'a>(
    shared: &'a EngineContext,
    name: &'a str,
) -> impl Iterator<Item = &'a ConnectionKind> {
    shared.options.connection_kinds.iter().filter(move |kind| kind.names.contains(&name))
}

/// Fails if a sink that uses the connection `stored` would no longer find its position with the options of `new`.
pub(crate) fn refuse_lost_positions(
    shared: &EngineContext,
    definitions: &SqlCatalog,
    stored: &CatalogItem,
    new: &ConnectionDefinition,
) -> Result<(), SqlError> {
    let Some(option) = (shared.options.sink_position_option)(&new.kind) else { return Ok(()) };
    let old = stored.connection()?;
    for sink in definitions.users(&stored.name).filter_map(|user| user.sink().ok()) {
        option.check_change((sink, Some(old)), (sink, Some(new)))?;
    }
    Ok(())
}

async fn create_connection(session: &mut SessionState, connection: &ConnectionDefinition) -> Outcome {
    let connection = connection.checked(&session.shared.options.connection_kinds)?;

    let name = connection_name(&connection.name);
    let text = connection.stored_text(session.shared.options.secret_keys())?;
    let create = CreateDefinition { kind: DefinitionKind::Connection, name, text, uses: vec![] };
    change_connection(session, vec![], vec![DefinitionChange::Create(create)]).await?;
    Ok(connection.has_stored_secret().then(|| STORED_SECRET.to_owned()))
}

/// The sources and sinks that use it connect again, and continue at their positions.
async fn alter_connection(
    session: &mut SessionState,
    stored: &CatalogItem,
    connection: &ConnectionDefinition,
) -> Outcome {
    let connection = connection.checked(&session.shared.options.connection_kinds)?;
    let text = connection.stored_text(session.shared.options.secret_keys())?;
    refuse_lost_positions(&session.shared, &session.definitions(), stored, &connection)?;
    let alter = AlterDefinition { kind: stored.kind, name: stored.name.clone(), text, uses: vec![] };
    change_connection(session, vec![version_of(stored)], vec![DefinitionChange::Alter(alter)]).await?;
    Ok(connection.has_stored_secret().then(|| STORED_SECRET.to_owned()))
}

async fn rename_connection(session: &mut SessionState, stored: &CatalogItem, to: &str) -> Outcome {
    ConnectionDefinition { name: to.to_owned(), ..stored.connection()?.clone() }
        .checked(&session.shared.options.connection_kinds)?;
    if session.definitions().connection(to).is_ok() {
        return Err(existing_connection(to));
    }

    let rename = DefinitionChange::Move { name: stored.name.clone(), to: connection_name(to) };
    change_connection(session, vec![version_of(stored)], vec![rename]).await.map(|()| None)
}

/// Each source is dropped in an entry of its own, because it needs the connection to remove its upstream objects.
async fn drop_connection(session: &mut SessionState, stored: &CatalogItem, cascade: bool) -> Outcome {
    let definitions = session.definitions();
    let users: Vec<Arc<CatalogItem>> = definitions.users(&stored.name).cloned().collect();
    let listed = Vec::from_iter(users.iter().map(|user| format!("{} {}", user.kind, user.name))).join(", ");
    if !cascade && !users.is_empty() {
        let message = format!("connection \"{}\" is used by {listed}", stored.shown_name());
        return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
            .with_hint("drop them first, or use CASCADE"));
    }

    users.iter().try_for_each(|user| refuse_sink_of_source(&session.definitions(), &user.name))?;

    let dropped = |found: &CatalogItem| {
        DefinitionChange::Drop(DropDefinition { kind: found.kind, name: found.name.clone(), cascade: false })
    };
    let mut expected = vec![version_of(stored)];
    let mut changes = Vec::new();
    for sink in users.iter().filter(|user| user.kind == DefinitionKind::Sink) {
        expected.push(version_of(sink));
        changes.push(dropped(sink));
        changes.extend(definitions.get(&sink.sink()?.view_name()).map(|view| dropped(view)));
    }
    // A sink can have a hidden materialized view. This fails if that view has totals that the log cannot produce again.
    refuse_dropped_loss(session, &changes).await?;
    changes.push(dropped(stored));

    let mut notices = Vec::from_iter((!users.is_empty()).then(|| format!("drop cascades to {listed}")));
    for source in users.iter().filter(|user| user.kind == DefinitionKind::Source) {
        notices.extend(drop_source(session, &source.name).await?);
    }
    change_connection(session, expected, changes).await?;
    Ok((!notices.is_empty()).then(|| notices.join("; ")))
}

/// Writes `changes` to the log as one entry. They are refused if a definition in `expected` no longer has that version,
/// which is the LSN of its last change.
async fn change_connection(
    session: &mut SessionState,
    expected: Vec<(String, Lsn)>,
    changes: Vec<DefinitionChange>,
) -> Result<(), SqlError> {
    let changes = with_owners(&session.privileges, changes);
    let (lsn, outcome) = propose_changes(session, ChangeDefinitions { expected, changes }).await?;
    session.saw(lsn).await;
    outcome.map(drop).map_err(|error| refusal(&error))
}

fn version_of(definition: &CatalogItem) -> (String, Lsn) {
    (definition.name.clone(), definition.altered)
}

fn existing_connection(name: &str) -> SqlError {
    SqlError::new(sqlstate::DUPLICATE_OBJECT, format!("connection \"{name}\" already exists"))
        .with_hint("use ALTER CONNECTION … SET, or choose another name")
}
