//! Gives a write access to the buffer in which its records wait.
//!
//! The records for ordinary tables stay in the transaction's buffer until the commit proposes them. Those for a
//! temporary table never reach the log, so they go to the session's rows of that table, whose size is limited.
//!
//! Both are in `ReadAt`, the state that a session shares with its plans, so that its queries see the uncommitted rows.

use daybook_query::SqlError;
use daybook_table::TableDefinition;
use daybook_table::write::Writes;
use daybook_text::is_temporary;

use crate::authorize::privileges::Privileges;
use crate::context::engine_context::EngineContext;
use crate::context::read_at::ReadAt;
use crate::execute::temporary::limits::check_temporary_rows;

pub(super) fn with_writes<T>(shared: &EngineContext, at: &ReadAt, change: impl FnOnce(&mut Writes) -> T) -> T {
    change(at.writes.lock().get_or_insert_with(|| Writes::new(shared.options.temporary_directory.clone())))
}

/// Changes the records of `table` that are not in the log.
pub(super) fn change_writes<T>(
    privileges: &Privileges,
    at: &ReadAt,
    table: &TableDefinition,
    change: impl FnOnce(&mut Writes) -> T,
) -> Result<T, SqlError> {
    if !is_temporary(&table.name) {
        return Ok(with_writes(&privileges.shared, at, change));
    }
    let changed = change(at.temporary.rows.lock().get_mut(&table.topic)?);
    check_temporary_rows(privileges, at).map(|()| changed)
}
