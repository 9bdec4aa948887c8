//! Executes one `INSERT`, `UPDATE` or `DELETE`: computes its rows, checks them, and adds their records to the
//! transaction.
//!
//! Nothing here writes to the log. The checks use the snapshot of the transaction together with its own earlier writes,
//! and the commit later detects what other writers have changed since. The *source* of a write is what supplies its
//! rows: a `VALUES` list, a query, or for `UPDATE` and `DELETE` the query that `plan.rs` has made from `SET` and
//! `WHERE`. Rows are processed batch by batch.
//!
//! An insert has these steps:
//!
//! 1. Missing columns get their defaults, and the rows are encoded as records.
//! 2. Row policies and `CHECK` constraints are checked.
//! 3. The primary keys and the unique values are looked up. A duplicate is an error, unless `ON CONFLICT` handles it.
//! 4. `RETURNING` is computed, and the new records are added. Their unique values are noted as *claims*, so that later
//!    rows of the transaction and the commit can check them.
//! 5. For `ON CONFLICT DO UPDATE`, the conflicting rows continue as an update.
//!
//! An update changes only the assigned fields in the existing record, so fields that the table does not declare remain.
//! If the key changes, as in `UPDATE t SET id = 2 WHERE id = 1`, it writes a deletion for key 1 and a record for key 2.
//! In a table without a key, it writes a record that removes the old values, and one with the new values.
//!
//! `write.rs` calls `write_rows` for each statement. A [`Run`] has the plan, the parameters and the results so far.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, RecordBatch, StringArray, StringBuilder};
use datafusion::arrow::datatypes::Field;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::scalar::ScalarValue;
use daybook_auth::Operation;
use daybook_query::{SqlError, check_interruption, is_char_field, to_sql_error};
use daybook_record::Record;
use daybook_statement::write::{ConflictAction, Write};
use daybook_table::write::{Encoded, KeySet, RowError, assign, assigned_text};
use daybook_table::{Column, RecordEncoder};
use daybook_text::is_temporary;
use daybook_text::sqlstate;
use daybook_types::TimestampMs;
use daybook_value::{CapturedType, Comparison, Zone};
use futures::TryStreamExt;

use super::begin::write_snapshot;
use super::buffer::{change_writes, with_writes};
use super::change_keyless_rows::{Consent, allow_removals, remove_rows};
use super::constraints::{check_for_other_tables, check_rows, identity_values, note_written};
use super::describe::{plan_part, write_plan, writes_blindly};
use super::existing_rows::{collect_part, find_rows, query_changes, query_part, table_lookup};
use super::on_conflict::{Arbiter, new_rows};
use super::plan::{Changes, ColumnDefault, Operand, Query, Source, WritePlan, inserted_columns, takes_value};
use super::policies::check_policies;
use super::policy_plan::CheckedRows;
use super::reads::{end_reads, trace_temporary_rows};
use super::run::{Run, first_occurrences, selected};
use super::target::require_on_table;
use super::unique::{claims_of_replacements, note_claims, unique_claims};
use crate::authorize::privileges::Privileges;
use crate::context::output::Rows;
use crate::context::written_rows::{Scope, refuse_unfit_columns};
use crate::execute::placement::refuse_absent_table;
use crate::execute::session_state::SessionState;
use crate::execute::temporary::prepare_temporary_write;

/// For fewer keys, a lookup of each costs less than finding out that none is needed.
const MANY_KEYS_MIN: usize = 64;

pub(super) async fn write_rows(
    session: &mut SessionState,
    write: &Write,
    parameters: &[ScalarValue],
) -> Result<Run, SqlError> {
    let mut run = start_run(session, write, parameters).await?;
    let result = query_source(session, &run).await?;
    write_source(session, &mut run, result).await?;
    end_reads(&session.privileges, &mut session.transaction, &session.at, &run)?;
    Ok(run)
}

/// Begins the query of the source, if it has one. Its result does not include later writes.
pub(super) async fn query_source(session: &mut SessionState, run: &Run) -> Result<Option<Rows>, SqlError> {
    let result = match &run.plan.source {
        Source::Query(query) => query_part(session, query, &run.parameters).await,
        Source::Changes(changes) => query_changes(session, changes, &run.parameters).await,
        Source::Values(..) | Source::Copy => return Ok(None),
    };
    let result = match (result, &run.plan.source) {
        (Ok(rows), Source::Changes(changes)) if run.plan.policy_checks.is_some() => {
            Box::pin(check_replaced_rows(session, run, changes, rows)).await
        }
        (result, _) => result,
    };
    result.map(Some).map_err(|error| without_hidden_values(&session.privileges, &run.plan, error))
}

/// Checks the policies on the stored rows that `UPDATE` or `DELETE` has chosen, and returns the same result.
///
/// The query that chooses them has already applied the policies. But it also contains the client's text, whereas this check
/// contains none. It runs before the first write, because a policy can read the table that the statement changes.
async fn check_replaced_rows(
    session: &mut SessionState,
    run: &Run,
    changes: &Changes,
    (schema, chosen): Rows,
) -> Result<Rows, SqlError> {
    let table = &run.plan.table;
    let batches: Vec<RecordBatch> = chosen.try_collect().await.map_err(to_sql_error)?;
    for batch in &batches {
        // Without a key, a row is identified by all of its values.
        let stored = if table.definition.has_removals() {
            table.typed_rows(table.stored_columns(batch)?)?
        } else {
            find_rows(session, run, changes.deletions(table, batch)?.keys()).await?.rows
        };
        check_policies(session, run, CheckedRows::Replaced, &stored).await?;
    }

    let chosen = RecordBatchStreamAdapter::new(Arc::clone(&schema), futures::stream::iter(batches.into_iter().map(Ok)));
    Ok((schema, Box::pin(chosen)))
}

/// Writes the rows of the statement's source. `result` is what [`query_source`] has returned.
pub(super) async fn write_source(
    session: &mut SessionState,
    run: &mut Run,
    result: Option<Rows>,
) -> Result<(), SqlError> {
    let plan = Arc::clone(&run.plan);
    let written = match (&plan.source, result) {
        (Source::Values(rows, queries), _) => insert_values(session, run, rows, queries).await,
        (Source::Changes(changes), Some(result)) => change_rows(session, run, changes, result).await,
        (_, Some(result)) => insert_result(session, run, result).await,
        (_, None) => Ok(()),
    };
    written.map_err(|error| without_hidden_values(&session.privileges, &plan, error))
}

/// Removes the detail of `error` if the user may not read all rows of the table. For a violated constraint, that detail
/// has the values of the row.
///
/// A statement *writes blindly* if its user may change the table, but not read it, as `DELETE FROM t` allows.
fn without_hidden_values(privileges: &Privileges, plan: &WritePlan, error: SqlError) -> SqlError {
    let is_hidden = writes_blindly(privileges, plan) || plan.policy_checks.is_some();
    if is_hidden && matches!(plan.source, Source::Changes(_)) { SqlError { detail: None, ..error } } else { error }
}

/// Plans the write, checks the rights, and prepares the encoding of its records.
pub(super) async fn start_run(
    session: &mut SessionState,
    write: &Write,
    parameters: &[ScalarValue],
) -> Result<Run, SqlError> {
    let mut plan = write_plan(session, write)?;
    // The first `UPDATE` or `DELETE` converts an append-only table to one that `has_removals`: it has no key, and a
    // record can remove a row by repeating its values.
    if matches!(plan.source, Source::Changes(_)) && !plan.table.definition.is_keyed() {
        let name = &plan.table.definition.name;
        let item = session.definitions().get(name).cloned().ok_or_else(|| SqlError::unknown_relation(name))?;
        Box::pin(allow_removals(session, &item, Consent::Implied)).await?;
        plan = write_plan(session, write)?;
    }

    if is_temporary(&plan.table.definition.name) {
        prepare_temporary_write(session, &plan.table.definition).await?;
    } else {
        for privilege in plan.privileges(write) {
            require_on_table(session, privilege, &plan.table.definition.name)?;
        }
    }
    if let Some(table) = session.definitions().get(&plan.table.definition.name) {
        refuse_absent_table(&session.shared, table, "write to")?;
    }
    note_written(session, &plan)?;
    let privileges = &session.privileges;
    let may_register = |subject: &str| privileges.authorize_subject(Operation::Write, subject);
    let format = RecordEncoder::of_table(&session.shared.shard, &plan.table.definition, &may_register).await?;
    // Through `scope`, the queries for defaults, `RETURNING` and `ON CONFLICT` read the current batch.
    let scope = Scope::open(&session.at, &plan.table);
    let is_blind = writes_blindly(&session.privileges, &plan);
    scope.set(|written| written.is_blind = is_blind);

    let given: Vec<_> = parameters.iter().map(|value| Some(value.data_type()).filter(|kind| !kind.is_null())).collect();
    if let ConflictAction::Update(changes) = &plan.conflict {
        // Otherwise a mistake in this clause would be reported only when a row conflicts.
        plan_part(session, &changes.query, &given)?;
    }
    let returning = plan.returning.as_ref().map(|query| plan_part(session, query, &given)).transpose()?;
    let returned = returning.map(|planned| (Arc::clone(&planned.schema), Vec::new()));

    let zone = Zone::named(session.settings.time_zone());
    let parameters = parameters.to_vec();
    let stored =
        session.definitions().get(&plan.table.definition.name).and_then(|table| session.shared.views.table(table));
    Ok(Run { plan, stored, format, zone, count: 0, parameters, scope, affected: KeySet::new(), merged: None, returned })
}

pub(super) async fn insert_result(
    session: &mut SessionState,
    run: &mut Run,
    (schema, mut rows): Rows,
) -> Result<(), SqlError> {
    let columns = inserted_columns(&run.plan.table, run.plan.columns.as_deref(), schema.fields().len())?;
    let mut value_indexes = Vec::new();
    for (value_index, at) in columns.iter().enumerate() {
        value_indexes
            .extend(takes_value(&run.plan.table.definition.columns[*at], run.plan.overriding)?.then_some(value_index));
    }

    let columns = Vec::from_iter(value_indexes.iter().map(|value_index| columns[*value_index]));
    while let Some(batch) = rows.try_next().await.map_err(to_sql_error)? {
        let value = |(index, at): (&usize, &usize)| {
            for_column(batch.column(*index), schema.field(*index), &run.plan.table.definition.columns[*at])
        };
        let values = value_indexes.iter().zip(&columns).map(value).collect::<Result<Vec<_>, _>>()?;
        insert_columns(session, run, &columns, &values, batch.num_rows()).await?;
    }
    Ok(())
}

/// Inserts the rows of `VALUES`. `queries` compute the values that are neither constants nor parameters. A column whose
/// values can have several types is collected as text. Each is then converted to its type.
async fn insert_values(
    session: &mut SessionState,
    run: &mut Run,
    rows: &[Vec<Operand>],
    queries: &[Query],
) -> Result<(), SqlError> {
    let mut computed = Vec::new();
    for query in queries {
        let row = collect_part(session, query, &run.parameters, 1).await?;
        computed.extend(row.columns().iter().cloned().zip(row.schema_ref().fields().iter().cloned()));
    }

    let plan = Arc::clone(&run.plan);
    let columns = inserted_columns(&plan.table, plan.columns.as_deref(), rows.first().map_or(0, Vec::len))?;
    let mut arrays: Vec<ArrayRef> = Vec::new();
    for (value_index, at) in columns.iter().enumerate() {
        if let [row] = rows
            && let Operand::Parameter(index) = row[value_index]
        {
            arrays.push(run.parameter(index, 1)?);
            continue;
        }

        let needed = rows.iter().filter(|row| matches!(row[value_index], Operand::Default)).count();
        let defaults = default_values(session, run, *at, needed).await?;
        let mut used = 0;

        // Each value can have another type.
        let mut texts = StringBuilder::with_capacity(rows.len(), 0);
        for row in rows {
            let value = match &row[value_index] {
                Operand::Constant(text) => {
                    texts.append_option(text.as_ref());
                    continue;
                }
                Operand::Default => {
                    used += 1;
                    defaults.slice(used - 1, 1)
                }
                Operand::Parameter(index) => run.parameter(*index, 1)?,
                Operand::Computed(index) => {
                    let (value, field) = &computed[*index];
                    for_column(value, field, &plan.table.definition.columns[*at])?
                }
            };
            texts.extend(&assigned_text(&value, &plan.table.definition.columns[*at], run.zone)?);
        }
        arrays.push(Arc::new(texts.finish()));
    }
    insert_columns(session, run, &columns, &arrays, rows.len()).await
}

async fn insert_columns(
    session: &mut SessionState,
    run: &mut Run,
    columns: &[usize],
    values: &[ArrayRef],
    count: usize,
) -> Result<(), SqlError> {
    let values = with_defaults(session, run, columns, values, count).await?;
    let rows = run.plan.table.rows(&values, run.zone)?;
    let records = run.plan.table.encode(&rows, &run.format)?;
    Ok(insert_rows(session, run, &rows, &records).await?)
}

/// One array for each column of the table, from the `values` of some `columns`.
pub(super) async fn with_defaults(
    session: &mut SessionState,
    run: &Run,
    columns: &[usize],
    values: &[ArrayRef],
    count: usize,
) -> Result<Vec<ArrayRef>, SqlError> {
    let mut all = Vec::new();
    for at in 0..run.plan.defaults.len() {
        all.push(match columns.iter().position(|column| *column == at) {
            Some(value_index) => Arc::clone(&values[value_index]),
            None => default_values(session, run, at, count).await?,
        });
    }
    Ok(all)
}

pub(super) async fn default_values(
    session: &mut SessionState,
    run: &Run,
    at: usize,
    count: usize,
) -> Result<ArrayRef, SqlError> {
    match &run.plan.defaults[at] {
        ColumnDefault::Constant(text) => Ok(repeated(text.as_deref(), count)),
        ColumnDefault::Identity => identity_values(session, &run.plan.table, at, count).await,
        ColumnDefault::Query(_) if count == 0 => Ok(repeated(None, 0)),
        ColumnDefault::Query(query) => {
            run.scope.set(|written| written.defaults = count);
            let rows = collect_part(session, query, &[], count).await?;
            for_column(rows.column(0), rows.schema_ref().field(0), &run.plan.table.definition.columns[at])
        }
    }
}

/// The `values` of the column `from` of a result, for `column`. A `char(n)` loses its padding unless `column` is one too.
pub(super) fn for_column(values: &ArrayRef, from: &Field, column: &Column) -> Result<ArrayRef, SqlError> {
    if let (Some(given), Some(Comparison::Typed(own))) = (CapturedType::of_field(from), &column.comparison)
        && given != *own
        && given.is_tsvector()
        && own.is_tsvector()
    {
        let message = format!("column \"{}\" has the stems of another release of PostgreSQL", column.name);
        return Err(SqlError::new(sqlstate::DATATYPE_MISMATCH, message)
            .with_hint("store to_tsvector of the text, in a statement that searches no captured tsvector"));
    }

    let is_trimmed = is_char_field(from) && column.comparison != Some(Comparison::Char);
    Ok(match values.as_string_opt::<i32>().filter(|_| is_trimmed) {
        Some(texts) => Arc::new(StringArray::from_iter(texts.iter().map(|text| Some(text?.trim_end_matches(' '))))),
        None => Arc::clone(values),
    })
}

/// Steps 2 to 5 of an insert. `records` are the encoded `rows`.
pub(super) async fn insert_rows(
    session: &mut SessionState,
    run: &mut Run,
    rows: &RecordBatch,
    records: &Encoded,
) -> Result<(), RowError> {
    check_policies(session, run, CheckedRows::Inserted, rows).await?;
    check_rows(session, &run.plan.table, rows).await?;
    let plan = Arc::clone(&run.plan);
    // A table with a watermark omits records whose time is too old, so such a row is refused instead.
    if plan.table.definition.watermark.is_some() && !is_temporary(&plan.table.definition.name) {
        with_writes(&session.shared, &session.at, |writes| writes.require_timely(&plan.table, rows))?;
    }
    // Without a key, or if the statement replaces existing rows, no primary key can be a duplicate.
    if !plan.table.definition.replaces_by_key() || matches!(plan.conflict, ConflictAction::Replace) {
        let claims =
            claims_of_replacements(session, run, plan.unique.iter().collect(), records, (rows, records)).await?;
        report_rows(session, run, rows).await?;
        push_records(session, run, records, &vec![true; rows.num_rows()]).await?;
        note_claims(&session.shared, &session.at, run, &claims, records);
        return Ok(());
    }

    let found = find_rows(session, run, records.keys()).await?;
    let mut claims = unique_claims(session, run, plan.unique.iter().collect(), rows).await?;
    // `is_new` is false for the rows that conflict, and that `ON CONFLICT` handles. The *arbiter* of the plan says
    // which key or unique index it handles. Any other conflict is an error here.
    let is_new = new_rows(run, (rows, records), &found, &mut claims)?;
    // A Kafka producer can have written a value that does not fit its column. That column of the stored row is *unfit*,
    // and has a placeholder on which no check may rely.
    let mut unfit_columns = found.unfit_columns.clone();
    for (index, claims) in plan.unique.iter().zip(&claims).filter(|(_, claims)| !claims.taken.is_empty()) {
        // The *holders* are the rows that already have a wanted unique value. The index can be newer than the snapshot,
        // and the statement must not act on such a newer row. So they are looked up again by their keys.
        let holders = find_rows(session, run, plan.table.deletions(&claims.holders)?.keys()).await?;
        let is_indexed = |at: usize| index.uses_column(&plan.table.definition.columns[at].name);
        refuse_unfit_columns(&plan.table, &holders.unfit_columns, is_indexed)?;
        unfit_columns.extend(holders.unfit_columns);
    }
    if let (ConflictAction::Update(_), Arbiter::Index(at)) = (&plan.conflict, plan.arbiter) {
        claims[at].require_single_holders()?;
    }

    report_rows(session, run, &selected(rows, &is_new)?).await?;
    push_records(session, run, records, &is_new).await?;
    note_claims(&session.shared, &session.at, run, &claims, records);

    if let ConflictAction::Update(changes) = &plan.conflict
        && is_new.contains(&false)
    {
        let existing = if let Arbiter::Index(at) = plan.arbiter { claims.swap_remove(at).holders } else { found.rows };
        refuse_unfit_columns(&plan.table, &unfit_columns, |_| plan.policy_checks.is_some())?;
        check_policies(session, run, CheckedRows::Conflicting, &existing).await?;
        run.scope.set(|written| {
            written.existing = existing.clone();
            written.unfit_columns = unfit_columns;
            written.proposed = rows.clone();
        });
        let result = query_part(session, &changes.query, &run.parameters).await?;
        change_rows(session, run, changes, result).await?;

        // As in PostgreSQL, a row is locked even if `WHERE` has kept it from being updated. That matters only to the
        // later statements of the transaction.
        let can_continue = session.transaction.is_in_block() || session.transaction.is_implicit;
        if can_continue && !is_temporary(&plan.table.definition.name) {
            with_writes(&session.shared, &session.at, |writes| writes.lock_unwritten_rows(&plan.table, &existing))?;
        }
    }
    Ok(())
}

/// Updates or deletes the rows that the query of `changes` has returned.
async fn change_rows(
    session: &mut SessionState,
    run: &mut Run,
    changes: &Changes,
    (schema, mut rows): Rows,
) -> Result<(), SqlError> {
    let table = Arc::clone(&run.plan.table);
    if !table.definition.has_removals() {
        // This lookup of no keys is made only for its check: it fails if the table has rows that their keys do not
        // identify.
        find_rows(session, run, Vec::new()).await?;
    }

    while let Some(mut batch) = rows.try_next().await.map_err(to_sql_error)? {
        // These tombstones delete the rows. An update uses only their encoded keys.
        let mut old_keys = changes.deletions(&table, &batch)?;
        // A join can return one row of the table several times, but it is changed only once.
        let is_first = first_occurrences(run, changes, &batch, &old_keys.hashes)?;
        if is_first.contains(&false) {
            batch = selected(&batch, &is_first)?;
            old_keys = changes.deletions(&table, &batch)?;
        }
        let count = batch.num_rows();

        if changes.assignments.is_empty() && run.plan.returning.is_none() && table.definition.replaces_by_key() {
            run.count += count;
            push_records(session, run, &old_keys, &vec![true; count]).await?;
            continue;
        }

        let is_replaced = table.definition.replaces_by_key() && !changes.assignments.is_empty();
        let (mut values, old_records) = match is_replaced {
            true => old_rows(session, run, changes, &batch, &old_keys).await?,
            false => (table.stored_columns(&batch)?, Vec::new()),
        };
        let removed = table.definition.has_removals().then(|| table.typed_rows(values.clone())).transpose()?;
        for (at, operand) in &changes.assignments {
            let assigned = match operand {
                Operand::Default => default_values(session, run, *at, count).await?,
                Operand::Constant(text) => repeated(text.as_deref(), count),
                Operand::Parameter(index) => run.parameter(*index, count)?,
                Operand::Computed(index) => {
                    for_column(batch.column(*index), schema.field(*index), &table.definition.columns[*at])?
                }
            };
            values[*at] = assign(&assigned, &table.definition.columns[*at], run.zone)?;
        }

        let rows = table.typed_rows(values)?;
        if !changes.assignments.is_empty() {
            check_policies(session, run, CheckedRows::Updated, &rows).await?;
        }
        report_rows(session, run, &rows).await?;
        if let Some(removed) = removed {
            let mut removals = table.removals(&removed, &run.format)?;
            if changes.assignments.is_empty() {
                remove_rows(session, run, &removed, &removals).await?;
                continue;
            }

            check_rows(session, &table, &rows).await?;
            let mut added = table.encode(&rows, &run.format)?;
            let all = vec![true; count];
            removals.link_to(&mut added, &all);
            remove_rows(session, run, &removed, &removals).await?;
            push_records(session, run, &added, &all).await?;
        } else if changes.assignments.is_empty() {
            push_records(session, run, &old_keys, &vec![true; count]).await?;
        } else {
            replace_rows(session, run, changes, (old_keys, &old_records), &rows).await?;
        }
    }
    Ok(())
}

/// All columns of the rows that an update has chosen in `result`, and their records.
async fn old_rows(
    session: &mut SessionState,
    run: &Run,
    changes: &Changes,
    result: &RecordBatch,
    keys: &Encoded,
) -> Result<(Vec<ArrayRef>, Vec<Record>), SqlError> {
    let table = &run.plan.table;
    let found = find_rows(session, run, keys.keys()).await?;
    let is_kept = |at: usize| changes.assignments.iter().all(|(assigned, _)| *assigned != at);
    refuse_unfit_columns(table, &found.unfit_columns, is_kept)?;

    let mut values = found.rows.columns().to_vec();
    let records = found.into_all_records()?;
    for (at, selected) in changes.old_columns.iter().zip(result.columns()) {
        values[*at] = table.stored_column(*at, selected)?;
    }
    Ok((values, records))
}

/// Changes the assigned fields in the `old` records. A row whose key changes is deleted and inserted.
async fn replace_rows(
    session: &mut SessionState,
    run: &Run,
    changes: &Changes,
    (mut old_keys, old): (Encoded, &[Record]),
    rows: &RecordBatch,
) -> Result<(), RowError> {
    let table = &run.plan.table;
    check_rows(session, table, rows).await?;
    let assigned = Vec::from_iter(changes.assignments.iter().map(|(at, _)| *at));
    let mut records = table.patch(old, rows, &assigned, &run.format)?;

    let is_moved: Vec<_> = old_keys.hashes.iter().zip(&records.hashes).map(|(old, new)| old != new).collect();
    if is_moved.contains(&true) {
        old_keys.link_to(&mut records, &is_moved);
        push_records(session, run, &old_keys, &is_moved).await?;
        let found = find_rows(session, run, records.keys()).await?;
        let mut seen = KeySet::new();
        let is_taken = |row: &usize| is_moved[*row] && (found.exists[*row] || !seen.insert(records.hashes[*row]));
        if let Some(row) = (0..rows.num_rows()).find(is_taken) {
            return Err(table.duplicate_key(rows, row));
        }
    }

    let is_changed = |index: &&super::unique_claims::UniqueIndex| {
        is_moved.contains(&true) || assigned.iter().any(|at| index.uses_column(&table.definition.columns[*at].name))
    };
    let changed = Vec::from_iter(run.plan.unique.iter().filter(is_changed));
    let claims = claims_of_replacements(session, run, changed, &old_keys, (rows, &records)).await?;
    push_records(session, run, &records, &vec![true; rows.num_rows()]).await?;
    note_claims(&session.shared, &session.at, run, &claims, &records);
    Ok(())
}

/// Adds those `records` for which `is_included` is true to the uncommitted writes of the transaction.
async fn push_records(
    session: &mut SessionState,
    run: &Run,
    records: &Encoded,
    is_included: &[bool],
) -> Result<(), RowError> {
    check_interruption()?;
    let rows: Vec<_> = (0..is_included.len()).filter(|row| is_included[*row]).collect();
    let time = TimestampMs(session.transaction.now_ms.unwrap_or_default());
    check_for_other_tables(session, &run.plan.table, records, &rows, time).await?;

    // Producers can write one key to several partitions. A new record goes to each partition that has a value for it.
    let mut destinations = Vec::new();
    if run.plan.table.definition.replaces_by_key() {
        let snapshot = write_snapshot(session).await?;
        if needs_destinations(session, run, rows.len(), time)? {
            let all = records.keys();
            let keys = rows.iter().map(|row| all[*row].clone()).collect();
            destinations = table_lookup(&session.shared, &session.at, run).destinations(snapshot, keys, time).await?;
        }
    }
    let table = &run.plan.table;
    if is_temporary(&table.definition.name) && !rows.is_empty() {
        trace_temporary_rows(&session.privileges, &session.transaction, &session.at, run)?;
    }
    let has_history = || {
        let of_topic =
            session.shared.shard.catalog().topic(&table.definition.topic).map(|topic| topic.settings.keeps_history);
        of_topic == Some(true)
            || session.definitions().get(&table.definition.name).is_some_and(|own| own.keeps_history())
    };
    let is_signed = table.definition.replaces_by_key() && has_history();
    change_writes(&session.privileges, &session.at, &table.definition, |writes| {
        if is_signed {
            writes.sign(table, session.privileges.identity.name())?;
        }
        writes.push(table, records, &rows, destinations, time)
    })?
}

/// Whether the keys of `count` new records must be looked up, to find the partitions and timestamps of their old ones.
fn needs_destinations(session: &SessionState, run: &Run, count: usize, now: TimestampMs) -> Result<bool, SqlError> {
    let table = &run.plan.table;
    // Such a statement does not read the rows that it replaces. In one partition, a later offset always wins.
    let replaces_blindly = matches!(run.plan.conflict, ConflictAction::Replace)
        && session.shared.shard.catalog().topic(&table.definition.topic).is_some_and(|topic| topic.partitions == 1);
    if count == 0 || replaces_blindly {
        return Ok(false);
    }
    if count < MANY_KEYS_MIN || is_temporary(&table.definition.name) {
        return Ok(true);
    }
    Ok(!with_writes(&session.shared, &session.at, |writes| writes.has_one_destination(table, now))?)
}

/// Counts the rows, and computes RETURNING.
async fn report_rows(session: &mut SessionState, run: &mut Run, rows: &RecordBatch) -> Result<(), SqlError> {
    run.count += rows.num_rows();
    if let (Some(query), Some((_, batches)), 1..) = (&run.plan.returning, &mut run.returned, rows.num_rows()) {
        run.scope.set(|written| written.proposed = rows.clone());
        batches.push(collect_part(session, query, &run.parameters, rows.num_rows()).await?);
    }
    Ok(())
}

fn repeated(text: Option<&str>, count: usize) -> ArrayRef {
    Arc::new(StringArray::from_iter(std::iter::repeat_n(text, count)))
}
