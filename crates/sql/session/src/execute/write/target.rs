//! Finds the table that an `INSERT`, `UPDATE` or `DELETE` names, and checks the right to write to it. Each right is
//! also noted in the transaction, so that the commit can check it again: it can be revoked while the transaction is
//! open.

use std::sync::Arc;

use daybook_auth::{Operation, Privilege, Resource};
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_statement::write::TableName;
use daybook_table::write::WritableTable;
use daybook_text::sqlstate;

use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::is_restricted;
use crate::authorize::row_security::changed_restrictions;
use crate::execute::open_transaction::Transaction;
use crate::execute::session_state::SessionState;

/// The table with this name, if the user may see it. Returns `known` if that is still its definition.
pub(super) fn target_table(
    session: &SessionState,
    (schema, name): &TableName,
    known: Option<&Arc<WritableTable>>,
) -> Result<Arc<WritableTable>, SqlError> {
    let name = session.search_path().resolve(schema.as_deref(), name);
    // Only a user who may describe that name learns that it does not exist. Others get "permission denied".
    let Some(found) = session.named_definition(&name).filter(|found| session.privileges.sees(found)) else {
        session.privileges.authorize(Operation::Describe, Resource::view(&name))?;
        return Err(SqlError::unknown_relation(&name));
    };

    let kind = found.shown_kind();
    let Some(definition) = (kind == DefinitionKind::Table).then(|| found.table()).transpose()? else {
        return Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("cannot change {kind} \"{name}\""))
            .with_hint("write to a table"));
    };
    // A table is *stopped* while its owner lacks a right that it needs, such as that to read its topic.
    session.privileges.refuse_stopped(std::slice::from_ref(&name), &session.definitions())?;

    match known.filter(|known| known.definition == *definition) {
        Some(known) => Ok(Arc::clone(known)),
        // A *captured* table is a copy that a source keeps of a table in another database.
        None if found.captured().is_some() => Err(SqlError::new(
            sqlstate::WRONG_OBJECT_TYPE,
            format!("cannot change table \"{name}\", which follows a source"),
        )
        .with_hint("write to the upstream database")),
        None => WritableTable::new(definition, &session.shared.shard).map(Arc::new),
    }
}

/// Checks a right on a topic now, and again at the commit.
pub(super) fn require_on_topic(
    privileges: &Privileges,
    transaction: &mut Transaction,
    operation: Operation,
    topic: &str,
) -> Result<(), SqlError> {
    privileges.authorize(operation, Resource::topic(topic))?;
    let right = (operation, topic.to_owned());
    if !transaction.rights.contains(&right) {
        transaction.rights.push(right);
    }
    Ok(())
}

/// Checks a privilege on a table now, and again at the commit.
pub(super) fn require_on_table(session: &mut SessionState, privilege: Privilege, table: &str) -> Result<(), SqlError> {
    session.privileges.authorize_write(privilege, table)?;
    if session.privileges.identity.is_administrator() {
        return Ok(());
    }

    // A table that this transaction has created is not in the log, so no other session can revoke a privilege on it.
    let committed = session.shared.definitions();
    let in_log = session.definitions().get(table).and_then(|found| committed.by_id(found.id));

    // A transaction that has changed definitions plans with its own copy of the catalog, made from `base`. If another
    // session has enabled row security since, this write has no policies, and nothing else would notice that.
    let identity = &session.privileges.identity;
    if let Some(table) = in_log.filter(|table| is_restricted(identity, table))
        && let Some(base) = session.privileges.base_of_draft()
        && base.by_id(table.id).is_some_and(|old| !is_restricted(identity, old))
    {
        return Err(changed_restrictions());
    }

    let right = in_log.map(|found| (privilege, found.name.clone()));
    if let Some(right) = right.filter(|right| !session.transaction.table_rights.contains(right)) {
        session.transaction.table_rights.push(right);
    }
    Ok(())
}
