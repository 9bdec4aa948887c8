//! Plans a query that can have `FOR UPDATE` or `FOR SHARE`, and decides which relations can be locked.
//!
//! A lock in Daybook is the key of a row, which the commit checks for conflicts. So such a query is planned with the
//! keys of its tables as additional columns. `execute/write/lock_rows.rs` runs it, and adds these keys to the
//! transaction.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use daybook_handle::DefinitionKind;
use daybook_query::{KeyedQuery, LockableTable, LockedTable, Names, QueryContext, SqlError, take_row_locks};
use daybook_sql_catalog::has_row_security;
use daybook_statement::{Kind, QueryStatement};
use daybook_table::write::WritableTable;
use daybook_text::is_temporary;

use crate::plan::names::SessionNames;
use crate::plan::{Planned, plan};

/// The queries that a statement with locking clauses runs. `outer` gives its result. `inner` has the subqueries with
/// locking clauses of their own, which also run separately to find their keys.
#[derive(Debug)]
pub(crate) struct LockingQueries {
    pub outer: LockingQuery,
    pub inner: Vec<LockingQuery>,
    /// The locked tables, by name.
    pub tables: BTreeMap<String, Arc<WritableTable>>,
}

/// A query whose last columns are the keys of the `locked` tables.
#[derive(Debug)]
pub(crate) struct LockingQuery {
    /// The session's cache of plans is keyed by the address of this value. Its content has no meaning.
    pub kind: Arc<Kind>,
    pub statement: QueryStatement,
    pub locked: Vec<LockedTable>,
}

/// Like [`plan`], which refuses locking clauses. The caller must follow [`Planned::locking`], or refuse such a plan.
pub(crate) fn plan_with_locks(
    context: &QueryContext,
    names: &Arc<SessionNames>,
    query: &QueryStatement,
    given: &[Option<DataType>],
) -> Result<Planned, SqlError> {
    let mut tables = BTreeMap::new();
    let mut unlocked = query.clone();
    let locks = take_row_locks(&mut unlocked.query, &mut |schema, name| {
        let Some((lockable, table)) = lockable_table(names, schema, name)? else { return Ok(None) };
        tables.insert(lockable.name.clone(), Arc::new(table));
        Ok(Some(lockable))
    });
    let Some(locks) = locks.map_err(|error| names.record_denial(error))? else {
        return plan(context, names, query, given);
    };
    if query.as_of.is_some() {
        return Err(SqlError::unsupported("FOR UPDATE and FOR SHARE are not allowed with AS OF"));
    }

    let runnable = |KeyedQuery { query, tables: locked }| LockingQuery {
        kind: Arc::new(Kind::Empty),
        statement: QueryStatement::of(query),
        locked,
    };
    let inner = locks.inner.into_iter().map(runnable).collect();
    let locking = LockingQueries { outer: runnable(locks.outer), inner, tables };
    Ok(Planned { locking: Some(Arc::new(locking)), ..plan(context, names, &unlocked, given)? })
}

/// `None` for a temporary table, which no other session can change.
fn lockable_table(
    names: &SessionNames,
    schema: Option<&str>,
    name: &str,
) -> Result<Option<(LockableTable, WritableTable)>, SqlError> {
    // This checks the right to read it, so the errors below reveal nothing.
    let stored = names.search_path().resolve(schema, name);
    if names.relation(schema, name)?.is_none() {
        return Err(SqlError::unknown_relation(&stored));
    }

    let refused = |cause: &str, hint: &str| {
        SqlError::unsupported(format!("cannot lock rows of \"{stored}\", which {cause}")).with_hint(hint)
    };
    let Some(item) = names.definitions.get(&stored).filter(|item| item.shown_kind() == DefinitionKind::Table) else {
        return Err(refused("is not a table", "lock the rows of tables; in a join, name them with OF"));
    };
    if is_temporary(&stored) {
        return Ok(None);
    }
    if item.captured().is_some() {
        return Err(refused("follows a source", "lock them in the upstream database"));
    }
    let definition = item.table()?;
    if !definition.replaces_by_key() {
        return Err(refused("has no primary key", "lock a row of a table that has one"));
    }

    // The commit finds conflicts by comparing the bytes of keys, so it would miss a key that is written in another
    // format.
    let mut others = names.definitions.tables().filter(|other| other.topic == definition.topic);
    if others.any(|other| other.replaces_by_key() && other.key_format != definition.key_format) {
        return Err(refused("shares its topic with a table that has another KEY FORMAT", "drop that table"));
    }

    let table = WritableTable::new(definition, &names.shared.shard)?;
    let key = table.key.iter().map(|at| (*at, definition.columns[*at].name.clone())).collect();
    Ok(Some((LockableTable { name: item.name.clone(), key, has_policies: has_row_security(item) }, table)))
}
