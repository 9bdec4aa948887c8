//! Creates and discards the temporary tables and views of a session.
//!
//! They exist only in the session, in the schema `pg_temp`, which is created with the first of them.
//! `context/temporary.rs` has their definitions and rows, and `temporary/limits.rs` limits their size.
//!
//! A temporary table has a private topic, whose records never reach the log. Its *garbage* is the rows that were
//! replaced, deleted or rolled back. A *draft* is an open transaction's private copy of the catalog.

pub(crate) mod limits;

use std::sync::Arc;

use daybook_catalog::Topic;
use daybook_command::{CreateDefinition, DefinitionKind, DropDefinition};
use daybook_handle::Definition;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog, UNCOMMITTED};
use daybook_table::TableDefinition;
use daybook_table::write::{ROW_BYTES_MAX, in_background};
use daybook_text::TEMPORARY_PREFIX;
use daybook_types::{TopicId, TopicName};

use self::limits::{exceeds_temporary_bytes, temporary_usage};
use super::pending::change_definition;
use crate::authorize::privileges::Privileges;
use crate::context::define_error::refusal;
use crate::context::read_at::ReadAt;
use crate::context::temporary::{Committed, schema};
use crate::context::transaction_state::TransactionState;
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::session_state::SessionState;

pub(crate) fn has_temporary_schema(definitions: &SqlCatalog) -> bool {
    definitions.get(TEMPORARY_PREFIX).is_some()
}

/// The schema `pg_temp` remains until the session ends, even after a rollback.
pub(crate) async fn create_temporary_schema(session: &mut SessionState) -> Result<(), SqlError> {
    let CreateDefinition { kind, name, text, .. } = schema();
    let item = CatalogItem::new(Definition::new(kind, name, text, UNCOMMITTED));
    *session.at.temporary.committed.lock() = Committed { own: vec![Arc::new(item)], merged: None };
    temporary_usage(&session.privileges, &session.at);

    // The draft of the open transaction began without the schema.
    if !session.transaction.pending.is_empty() {
        change_definition(session, Change::Create(schema())).await?.map_err(|error| refusal(&error))?;
    }
    Ok(())
}

/// Gives a new temporary table its empty list of rows.
pub(super) fn create_temporary_rows(privileges: &Privileges, at: &ReadAt, table: &TableDefinition, topic: TopicName) {
    let configs = [("max.message.bytes".to_owned(), ROW_BYTES_MAX.to_string())].into();
    let topic = Topic::new(TopicId(uuid::Uuid::new_v4()), topic, 1, configs);

    let directory = privileges.shared.options.temporary_directory.clone();
    let record_bytes = Arc::clone(&temporary_usage(privileges, at).record_bytes);
    at.temporary.rows.lock().create(topic, table.replaces_by_key(), directory, record_bytes);
}

/// Call it before a statement writes to the temporary `table`.
pub(super) async fn prepare_temporary_write(
    session: &mut SessionState,
    table: &TableDefinition,
) -> Result<(), SqlError> {
    session.at.read_writes(&session.shared.shard, table, |_| Ok(()))?;

    let at = Arc::clone(&session.at);
    let is_full = exceeds_temporary_bytes(&session.privileges, &session.at);
    let has_garbage = at.temporary.rows.lock().has_garbage(is_full);
    if has_garbage {
        in_background(move || at.temporary.rows.lock().remove_garbage(is_full)).await?;
    }
    Ok(())
}

/// `DISCARD TEMP`. Inside a transaction, a rollback undoes it.
pub(crate) async fn discard_temporary(session: &mut SessionState) -> Result<Answer, SqlError> {
    if session.transaction.state == TransactionState::Idle {
        remove_temporary(&session.at);
    } else if session.definitions().temporary().nth(1).is_some() {
        let drop = DropDefinition { kind: DefinitionKind::Schema, name: TEMPORARY_PREFIX.to_owned(), cascade: true };
        for change in [Change::Drop(drop), Change::Create(schema())] {
            change_definition(session, change).await?.map_err(|error| refusal(&error))?;
        }
    }
    Ok(done("DISCARD TEMP"))
}

/// The session must not be in a transaction.
pub(super) fn remove_temporary(at: &ReadAt) {
    let mut own = at.temporary.committed.lock().own.clone();
    own.retain(|each| each.kind == DefinitionKind::Schema);
    at.temporary.commit(Some(own));
}
