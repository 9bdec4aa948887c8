//! Limits the size of temporary tables and views. They are kept by the SQL process and not in the log, so no retention
//! bounds them. The bytes of all sessions of a user count together, and a statement that exceeds the limit fails.

use std::sync::atomic::Ordering;

use datafusion::execution::memory_pool::MemoryConsumer;
use daybook_auth::Limit;
use daybook_query::{SqlError, to_sql_error};
use daybook_sql_catalog::SqlCatalog;
use daybook_text::sqlstate;

use crate::authorize::privileges::Privileges;
use crate::context::read_at::ReadAt;
use crate::context::temporary::{Usage, memory_of};
use crate::context::user_limits::limit_of;

pub(crate) fn check_temporary_rows(privileges: &Privileges, at: &ReadAt) -> Result<(), SqlError> {
    if exceeds_temporary_bytes(privileges, at) {
        let user = privileges.identity.name();
        let max = temporary_bytes_max(privileges);
        let message = format!("the temporary tables of user \"{user}\" would have more than {max} bytes");
        return Err(SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message)
            .with_hint(format!("drop temporary tables; {}", Limit::TemporaryBytes.hint())));
    }

    let bytes = at.temporary.rows.lock().memory_bytes();
    temporary_usage(privileges, at).row_memory.try_resize(bytes).map_err(to_sql_error)
}

/// Call it before `definitions` become those of the transaction.
pub(crate) fn check_temporary_definitions(at: &ReadAt, definitions: &SqlCatalog) -> Result<(), SqlError> {
    let Some(usage) = at.temporary.usage.get() else { return Ok(()) };
    usage.definition_memory.try_resize(memory_of(definitions.temporary())).map_err(to_sql_error)
}

pub(super) fn exceeds_temporary_bytes(privileges: &Privileges, at: &ReadAt) -> bool {
    temporary_usage(privileges, at).record_bytes.load(Ordering::Relaxed) > temporary_bytes_max(privileges)
}

fn temporary_bytes_max(privileges: &Privileges) -> usize {
    limit_of(&privileges.identity, Limit::TemporaryBytes, &privileges.shared.options).unwrap_or(usize::MAX)
}

pub(super) fn temporary_usage<'a>(privileges: &Privileges, at: &'a ReadAt) -> &'a Usage {
    at.temporary.usage.get_or_init(|| {
        let runtime = privileges.shared.runtime_of(&privileges.identity);
        let reservation = || MemoryConsumer::new("a temporary table").register(&runtime.memory_pool);
        let record_bytes = privileges.shared.temporary_tables.add_session(&at.temporary, privileges.identity.name());
        Usage { record_bytes, row_memory: reservation(), definition_memory: reservation() }
    })
}
