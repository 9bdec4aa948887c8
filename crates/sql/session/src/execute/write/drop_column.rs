//! `ALTER TABLE … DROP COLUMN`. Only the definition changes: the existing records keep the field, and the table no
//! longer reads it. Views that do not use the column keep their state. Definitions that use it prevent the statement,
//! unless it has `CASCADE`.
//!
//! A *definition* is an object in the catalog, such as a table, a view, a sink or a row policy. The *users* of a column
//! are the definitions that read it, not people. `privileges.sees` says whether a message may name one.

use std::sync::Arc;

use daybook_command::DropDefinition;
use daybook_query::{SqlError, columns_of, relation_names, to_sql_error};
use daybook_sql_catalog::{CatalogItem, Commented, IndexPart, SqlCatalog};
use daybook_table::{CreateTable, TableDefinition};
use daybook_text::sqlstate;
use daybook_types::ColumnId;
use futures::TryStreamExt;

use super::existing_rows::columns_of_table;
use super::table_change::{apply_change, store_table};
use super::unique_index::validate_unique_again;
use crate::authorize::privileges::Privileges;
use crate::context::engine_context::EngineContext;
use crate::context::internal_relations::is_internal;
use crate::context::sequences::Sequence;
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::session_state::SessionState;

/// `at` is the index of the column. As in PostgreSQL, the constraints and indexes that use it are dropped with it.
pub(super) async fn drop_column(
    session: &mut SessionState,
    item: &Arc<CatalogItem>,
    at: usize,
    cascade: bool,
) -> Result<(), SqlError> {
    let old = item.table()?;
    let mut new = item.create_table()?.clone();
    let column = &old.columns[at].name;
    while let Some(check) =
        new.definition.checks.iter().position(|check| columns_of(&check.expression).contains(column))
    {
        new = new.without_check(check)?;
    }
    let new = new.without_column(at)?;

    let users = users_of_column(&session.definitions(), &item.name, old.columns[at].id);
    if !users.is_empty() && !cascade {
        let message = format!("cannot drop column {column} of table {} because other objects depend on it", item.name);
        let hint = if users.iter().all(|user| session.privileges.sees(user)) {
            "Use DROP ... CASCADE to drop the dependent objects too."
        } else {
            "a view or sink of another user uses it; ask an administrator"
        };
        let error = SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message).with_hint(hint);
        let visible = visible_names(&session.privileges, &users);
        return Err(if visible.is_empty() { error } else { error.with_detail(format!("it is used by {visible}")) });
    }
    drop_users(session, &users).await?;

    store_with_other_values(session, item, &new).await?;

    let uses_column = |part: &IndexPart| part.columns().contains(column);
    for (index, _) in item.indexes().into_iter().filter(|(_, index)| index.parts.iter().any(uses_column)) {
        apply_change(session, Change::DropIndex { name: item.name.clone(), index }).await?;
    }
    validate_unique_again(session, &item.name).await?;

    let mut changes = Commented::Column(column).removals(item);
    changes.extend(Sequence::of(item, column).map(|sequence| sequence.change(None)));
    if changes.is_empty() { Ok(()) } else { apply_change(session, Change::Annotate(changes)).await }
}

/// The definitions that depend on a column of `table`.
pub(super) fn users_of_column(definitions: &SqlCatalog, table: &str, column: ColumnId) -> Vec<Arc<CatalogItem>> {
    // Most readers are stored with the list of the columns that they use. A sink of one table and its hidden view have
    // no such list, and read all columns. A view with a `future_name` is an unfinished replacement, and is ignored.
    let reads_all = |user: &&Arc<CatalogItem>| {
        let query = user.query().ok().flatten().filter(|query| query.scope().columns.is_none());
        let tree = query.and_then(|query| query.tree().ok());
        tree.is_some_and(|tree| relation_names(tree).iter().any(|name| name == table))
    };

    let mut users = definitions.readers_of_column(table, column);
    users.extend(definitions.users(table).filter(|user| user.future_name().is_none()).filter(reads_all).cloned());
    users
}

/// Gives `item` the statement `new`, in which a column is dropped or has another type.
pub(super) async fn store_with_other_values(
    session: &mut SessionState,
    item: &CatalogItem,
    new: &CreateTable,
) -> Result<(), SqlError> {
    let old = item.table()?;

    // A table omits (*rejects*) a record whose value does not fit a column, so this change can turn records into rows.
    // A view that follows the stored rows of a table with a key gets them. A view that decodes the topic itself, and so
    // has its own *copy* of the table, has passed them. It is built again if the number of rows changes.
    let has_copy = |user: &Arc<CatalogItem>| user.binding().is_some_and(|binding| !binding.reads_stored_tables);
    let has_copies = session.definitions().users(&item.name).any(has_copy);
    let views_decode = has_copies || !old.replaces_by_key();
    let rows_before = if views_decode && has_view_with_rejections(&session.shared, &session.definitions(), &item.name) {
        Some(count_rows(session, old).await?)
    } else {
        None
    };
    // In a table without a key, a removal names its row by all values. So a view with its own copy of that table is
    // always built again. The last argument of `store_table` requests that.
    let changes_identity = old.has_removals() && has_copies;
    store_table(session, new, changes_identity).await?;
    if let Some(before) = rows_before
        && count_rows(session, &new.definition).await? != before
    {
        store_table(session, new, true).await?;
    }
    Ok(())
}

async fn drop_users(session: &mut SessionState, users: &[Arc<CatalogItem>]) -> Result<(), SqlError> {
    let before = session.definitions();
    for user in users {
        let definitions = session.definitions();
        if definitions.get(&user.name).is_some() {
            match session.privileges.authorize_drop(&definitions, &user.name, true) {
                Err(_) if !session.privileges.sees(user) => {
                    let message = "permission denied: the column is used by a view or sink that this user may not drop";
                    return Err(
                        SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, message).with_hint("ask an administrator")
                    );
                }
                allowed => allowed?,
            }
            let drop = DropDefinition { kind: user.kind, name: user.name.clone(), cascade: true };
            apply_change(session, Change::Drop(drop)).await?;
        }
    }

    let after = session.definitions();
    let dropped =
        Vec::from_iter(before.all().filter(|old| !users.is_empty() && after.get(&old.name).is_none()).cloned());
    let visible = visible_names(&session.privileges, &dropped);
    if !visible.is_empty() {
        session.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, format!("drop cascades to {visible}")));
    }
    Ok(())
}

pub(super) fn visible_names(privileges: &Privileges, definitions: &[Arc<CatalogItem>]) -> String {
    let visible = definitions.iter().filter(|each| privileges.sees(each) && !is_internal(each));
    let described = |each: &Arc<CatalogItem>| match each.as_policy() {
        Some((table, policy)) => format!("policy {policy} on {table}"),
        None => format!("{} {}", each.shown_kind(), each.shown_name()),
    };
    Vec::from_iter(visible.map(described)).join(", ")
}

fn has_view_with_rejections(shared: &EngineContext, definitions: &SqlCatalog, table: &str) -> bool {
    let mut views = definitions.users(table).filter_map(|user| shared.views.view(&user.name));
    // This member does not know what a view on other members has rejected.
    views.any(|view| view.is_elsewhere() || view.rejected_summary().is_some())
}

async fn count_rows(session: &mut SessionState, table: &TableDefinition) -> Result<usize, SqlError> {
    let rows = columns_of_table(session, table, &[]).await?;
    rows.try_fold(0, |count, batch| std::future::ready(Ok(count + batch.num_rows()))).await.map_err(to_sql_error)
}
