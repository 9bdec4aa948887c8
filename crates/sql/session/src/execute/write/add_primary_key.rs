//! `ALTER TABLE … ADD PRIMARY KEY`, directly after the `CREATE TABLE` of the same transaction.
//!
//! The key decides how the records of a table are written and which of them its topic keeps, so an existing table cannot
//! get one. But Flyway creates its history table with these two statements. At that point the table has no rows and no
//! dependents, and the log does not know it. So the transaction takes back the first statement, and runs it again with the key.

use daybook_query::SqlError;
use daybook_table::CreateTable;

use super::create_table::create_table_and_topic;
use crate::execute::pending::draft::take_pending;
use crate::execute::session_state::SessionState;

/// `constraint` is the text of the key, as in `CREATE TABLE`. The transaction keeps its uncommitted changes of the
/// catalog in the list `pending`, and `created.changes` is the range that the `CREATE TABLE` has added to it.
/// `take_pending` removes that range, and `created.writes` is a savepoint of the transaction's records from before it.
pub(super) async fn add_primary_key(session: &mut SessionState, name: &str, constraint: &str) -> Result<(), SqlError> {
    let changes = session.transaction.pending.len();
    let created = session.transaction.created_table.take();
    let Some(created) = created.filter(|created| created.table.name == name && created.changes.end == changes) else {
        return Err(SqlError::unsupported("a primary key cannot be added to an existing table")
            .with_hint("declare it in CREATE TABLE, or add it with the next statement of the same transaction"));
    };
    let with_key = CreateTable::parse(&created.text)?.with_primary_key(constraint)?;

    session.at.writes.lock().as_mut().map_or(Ok(()), |all| all.roll_back(created.writes))?;
    take_pending(&session.privileges, &mut session.transaction, &session.at, created.changes.start);
    create_table_and_topic(session, with_key.text(), &created.table).await.map(drop)
}
