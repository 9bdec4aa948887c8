//! Lets dbt replace the views that it believes to be dropped.
//!
//! Suppose that the view `report` reads the table `orders`. dbt builds that table again with these statements:
//!
//! ```sql
//! BEGIN;
//! CREATE TABLE orders__dbt_tmp AS SELECT …;
//! ALTER TABLE orders RENAME TO orders__dbt_backup;
//! ALTER TABLE orders__dbt_tmp RENAME TO orders;
//! COMMIT;
//! DROP TABLE orders__dbt_backup CASCADE;
//! ```
//!
//! In PostgreSQL, the last statement also drops `report`. dbt knows this dependency from `pg_depend`, so it now takes the
//! name `report` for free. In Daybook, the exchange of the names has moved `report` to the new table, and it still exists.
//! We call such a view *forgotten*. dbt then creates it again, in one of two ways:
//!
//! - For a materialized view, it sends `CREATE … IF NOT EXISTS`, which would silently keep the old query.
//! - For a plain view, it renames `report__dbt_tmp` to `report`, which would fail because that name is in use.
//!
//! In both cases the forgotten view is replaced. dbt is recognized by its `application_name`.

use daybook_command::{DefinitionKind, DropDefinition};
use daybook_query::CreateView;

use crate::context::transaction_state::TransactionState;
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::session_state::SessionState;

/// Whether `view` is a materialized view that dbt has forgotten, and creates again.
pub(super) fn creates_forgotten_view(session: &SessionState, view: &CreateView) -> bool {
    view.materialized && view.if_not_exists && is_forgotten(session, &view.name, DefinitionKind::MaterializedView)
}

/// If dbt renames its new relation `name` to the name `to` of a forgotten plain view, returns the changes that replace
/// that view. They are those that dbt would make if it knew the view, so they need the same rights, and the views that
/// read the old one move to the new relation.
pub(super) fn replacement_of_forgotten_view(session: &SessionState, name: &str, to: &str) -> Option<Vec<Change>> {
    let kind = DefinitionKind::View;
    if !name.ends_with("__dbt_tmp") || !is_forgotten(session, to, kind) {
        return None;
    }

    let backup = format!("{to}__dbt_backup");
    Some(vec![
        Change::Rename { name: to.to_owned(), to: backup.clone() },
        Change::Rename { name: name.to_owned(), to: to.to_owned() },
        Change::Drop(DropDefinition { kind, name: backup, cascade: false }),
    ])
}

/// Call it for a name that the statement treats as free. dbt builds each model in a transaction.
fn is_forgotten(session: &SessionState, name: &str, kind: DefinitionKind) -> bool {
    let is_dbt = session.settings.get("application_name").is_ok_and(|application| application == "dbt");
    is_dbt
        && session.transaction.state != TransactionState::Idle
        && session.definitions().get(name).is_some_and(|found| found.kind == kind)
}
