//! The last step of the actions of `ALTER TABLE`: checks the new `CREATE TABLE` statement that an action has made, and
//! adds it to the open transaction as the table's definition. It reaches the log at the commit.

use daybook_query::SqlError;
use daybook_table::CreateTable;

use crate::context::define_error::refusal;
use crate::context::engine_context::check_declaration;
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::pending::change_definition;
use crate::execute::session_state::SessionState;

/// With `rebuilds_views`, the materialized views that read the table are computed again from the start.
pub(super) async fn store_table(
    session: &mut SessionState,
    table: &CreateTable,
    rebuilds_views: bool,
) -> Result<(), SqlError> {
    check_declaration(&session.shared, &table.definition)?;
    let name = table.definition.name.clone();
    let statement = table.text().to_owned();
    apply_change(session, Change::AlterTable { name, statement, rebuilds_views }).await
}

/// Applies `change` to the transaction's private copy of the catalog, so that its later statements see it.
pub(super) async fn apply_change(session: &mut SessionState, change: Change) -> Result<(), SqlError> {
    change_definition(session, change).await?.map(drop).map_err(|error| refusal(&error))
}
