//! Commits a transaction: its rows, its *definitions* (the tables, views and other objects in the catalog) and the
//! topics of its tables change at one LSN.
//!
//! The rights are checked again first, because they can have been revoked since the statements ran. The work is then
//! taken out of the session, so the transaction ends even if the commit fails, and `execute/pending.rs` proposes it.
//! Changes of users and access rules follow in entries of their own.
//!
//! A transaction is *implicit* if a write or a request with several statements has begun it without `BEGIN`. Its work
//! has three parts: `pending` has its changes of definitions, `writes` its records and row locks, and `grants` its
//! changes of users and access rules.

use daybook_auth::{Operation, Resource};
use daybook_command::Stage;
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::{SqlCatalog, UNCOMMITTED};

use super::commit_rows::RowChanges;
use crate::context::settings::Settings;
use crate::context::temporary::Committing;
use crate::execute::grant::run_grants;
use crate::execute::open_transaction::Transaction;
use crate::execute::open_transaction::access_change::AccessChange;
use crate::execute::pending::draft::take_pending;
use crate::execute::pending::{commit_changes, defer_counters};
use crate::execute::proposal::wait_for_view;
use crate::execute::session_state::SessionState;
use crate::execute::setting::end_settings;
use crate::execute::sink::create::refuse_cascade_to_sinks;
use crate::execute::transaction::lifecycle::discard_work;

pub(crate) async fn commit_implicit(session: &mut SessionState) -> Result<(), SqlError> {
    if session.transaction.is_implicit { Box::pin(commit(session)).await } else { Ok(()) }
}

/// The transaction ends even if this fails. [`crate::Session::fail`] then restores the settings.
pub(crate) async fn commit(session: &mut SessionState) -> Result<(), SqlError> {
    commit_work(session).await?;
    session.locks.end_transaction();
    end_settings(session, true);
    session.request.is_partly_committed = false;
    Ok(())
}

/// Commits and ends the transaction, but leaves its settings in effect.
pub(crate) async fn commit_work(session: &mut SessionState) -> Result<(), SqlError> {
    let new_views = views_to_await(&session.settings, &session.transaction, &session.definitions());
    let mut authorized = authorize_commit(session);
    if session.transaction.is_in_block() {
        authorized = authorized.and_then(|()| refuse_cascade_to_sinks(session));
    }
    let grants = std::mem::take(&mut session.transaction.grants);
    // The counters of identity columns that only this transaction has, because it has created or restarted them.
    let counters = defer_counters(session);
    let pending = take_pending(&session.privileges, &mut session.transaction, &session.at, 0);
    let mut writes = session.at.writes.lock().take();
    // Row locks (`FOR UPDATE`) only make a commit fail after a conflict. An implicit transaction ends with its request,
    // so its client cannot have acted on the locked rows. If it has changed nothing, the locks are not needed.
    if let Some(writes) = writes.as_mut().filter(|_| session.transaction.is_implicit && pending.is_empty()) {
        writes.release_locks_if_unwritten();
    }
    let reservation = session.transaction.reservation.take();
    let tables = std::mem::take(&mut session.transaction.written_tables);
    let rows = RowChanges {
        writes,
        snapshot: session.transaction.snapshot.take(),
        tables,
        reservation,
        ..RowChanges::default()
    };
    // This guard keeps `discard_work` from rolling back the rows of temporary tables.
    let _committing = Committing::begin(&session.at.temporary);
    discard_work(session);
    authorized?;
    let temporary_counters = counters?;

    let has_changes = !pending.is_empty() || !rows.is_empty();
    commit_changes(session, pending, rows).await?;
    temporary_counters.into_iter().for_each(|counters| session.at.sequences.lock().keep_temporary(counters));
    // If a change of access fails now, the rows and definitions stay committed.
    session.request.is_partly_committed |= has_changes && !grants.is_empty();
    run_grants(session, grants).await?;

    for name in new_views {
        wait_for_view(&session.shared, &session.settings, &name).await;
    }
    Ok(())
}

/// Rights can have been revoked since the statements ran.
fn authorize_commit(session: &SessionState) -> Result<(), SqlError> {
    let privileges = session.privileges.of_session_user();
    let transaction = &session.transaction;
    privileges.authorize_reads(&transaction.inputs)?;
    for (operation, topic) in &transaction.rights {
        privileges.authorize(*operation, Resource::topic(topic))?;
    }
    for (privilege, table) in &transaction.table_rights {
        privileges.committed().authorize_write(*privilege, table)?;
    }

    if transaction.grants.iter().any(|change| !matches!(change, AccessChange::User(_))) {
        session.privileges.authorize(Operation::Alter, Resource::CLUSTER)?;
    }
    Ok(())
}

/// The materialized views that the transaction creates, for whose start the commit waits. Empty if the setting
/// `daybook.ack` (the *stage*) lets the commit return before it is durable.
fn views_to_await(settings: &Settings, transaction: &Transaction, definitions: &SqlCatalog) -> Vec<String> {
    if transaction.pending.is_empty() || settings.stage() < Stage::Durable {
        return Vec::new();
    }
    let views = definitions.of_kind(DefinitionKind::MaterializedView);
    views.filter(|view| view.created == UNCOMMITTED).map(|view| view.name.clone()).collect()
}
