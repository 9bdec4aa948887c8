//! Checks the rows of a write against the unique indexes of its table. For each new value, it finds the *holders*: the
//! rows that have this value now. It uses the index if that is available, and otherwise scans the table.
//!
//! A value is taken if a stored row has it that the transaction has not written, or if a row of the transaction has it. The
//! stored rows are at least as new as the snapshot, and the commit checks all records after the snapshot.
//!
//! The result is one [`Claims`] for each index: the hashes of the values that the new rows *claim*, and their holders.
//! `table.deletions(rows)` is used here only to get the encoded primary keys of rows.
//!
//! `Run` (`run.rs`) is the state of the write, and `run.stored` is the table's rows and indexes on disk. These follow
//! the log in the background, and `reach` waits for them. They cannot be used if `has_same_rows` is false, as after an
//! uncommitted `ALTER TABLE`. The *snapshot* is the LSN at which the transaction reads. `writes` are its uncommitted
//! records.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::compute::concat_batches;
use datafusion::physical_plan::execute_stream;
use daybook_query::{Named, SqlError, to_sql_error};
use daybook_table::write::{Encoded, KeyHash, KeySet, RowError, UniqueKey};
use daybook_view::{IndexKey, KeyRange, SnapshotError};
use futures::TryStreamExt;

use super::begin::write_snapshot;
use super::buffer::with_writes;
use super::existing_rows::find_rows;
use super::run::{Run, selected};
use super::unique_claims::{Claims, UniqueIndex};
use crate::context::engine_context::EngineContext;
use crate::context::read_at::{ReadAt, ReadRules};
use crate::execute::session_state::SessionState;
use crate::read::interruptible_plan::interruptible;
use crate::scan::relations::TopicScan;

/// The most values in one lookup. It holds the lock of the stored table and blocks the task, so it must be short.
const LOOKUP_VALUES_MAX: usize = 1024;

/// Finds the rows that have the values of the new `rows`.
pub(super) async fn unique_claims<'a>(
    session: &mut SessionState,
    run: &Run,
    indexes: Vec<&'a UniqueIndex>,
    rows: &RecordBatch,
) -> Result<Vec<Claims<'a>>, SqlError> {
    let mut all = Vec::new();
    for index in indexes {
        let values = index.key.hashes(rows)?;
        let wanted = KeySet::from_iter(values.iter().flatten().copied());
        let with_values = selected(rows, &Vec::from_iter(values.iter().map(Option::is_some)))?;

        let holders = match indexed_holders(session, run, &index.key, &with_values, &wanted).await? {
            Some(candidates) => with_wanted(&candidates, &index.key, &wanted)?,
            None => Box::pin(scanned_holders(session, run, &index.key, &wanted)).await?,
        };
        let keys = run.plan.table.deletions(&holders)?.hashes;
        let mut taken = HashMap::<KeyHash, Vec<KeyHash>>::new();
        for (value, key) in index.key.hashes(&holders)?.into_iter().flatten().zip(keys) {
            taken.entry(value).or_default().push(key);
        }
        all.push(Claims { index, values, holders, taken });
    }
    Ok(all)
}

/// Like `unique_claims` for `rows` that replace those with the `old` keys. Fails if a value is taken. Of several `records`
/// with one key, the last one counts.
pub(super) async fn claims_of_replacements<'a>(
    session: &mut SessionState,
    run: &Run,
    indexes: Vec<&'a UniqueIndex>,
    old: &Encoded,
    (rows, records): (&RecordBatch, &Encoded),
) -> Result<Vec<Claims<'a>>, RowError> {
    let mut all = unique_claims(session, run, indexes, rows).await?;
    for Claims { index, values, taken, .. } in &mut all {
        let replaced = KeySet::from_iter(old.hashes.iter().copied());
        let mut seen = KeySet::new();
        let last: HashMap<_, _> = records.hashes.iter().zip(0_usize..).collect();

        for (row, value) in values.iter_mut().enumerate() {
            value.take_if(|_| last[&records.hashes[row]] != row);
            let Some(value) = value else { continue };
            let is_taken = taken.get(value).into_iter().flatten().any(|holder| !replaced.contains(holder));
            if is_taken || !seen.insert(*value) {
                return Err(index.violated(rows, row));
            }
        }
    }
    Ok(all)
}

/// Stores the claims in the transaction, for its later rows and for the commit. Call it after the `records` were added
/// to the transaction.
pub(super) fn note_claims(shared: &EngineContext, at: &ReadAt, run: &Run, claims: &[Claims<'_>], records: &Encoded) {
    for Claims { index, values, .. } in claims {
        with_writes(shared, at, |writes| writes.claim(&run.plan.table, Arc::clone(&index.key) as _, values, records));
    }
}

/// At least the rows that have the `wanted` values, which are those of `rows`. `None` if the index is not available.
async fn indexed_holders(
    session: &mut SessionState,
    run: &Run,
    key: &Arc<IndexKey>,
    rows: &RecordBatch,
    wanted: &KeySet,
) -> Result<Option<RecordBatch>, SqlError> {
    let table = &run.plan.table;
    let topic = &table.definition.topic;
    let schema = table.relation.schema();
    // This is `None` if the transaction has created or truncated the table, so that no committed row counts.
    let has_stored_rows =
        session.at.read_writes(&session.shared.shard, &table.definition, |writes| writes.stored_topic(table))?;

    let mut found = Vec::new();
    for start in (0..rows.num_rows()).step_by(LOOKUP_VALUES_MAX).filter(|_| has_stored_rows.is_some()) {
        let part = rows.slice(start, LOOKUP_VALUES_MAX.min(rows.num_rows() - start));
        let Some(stored) = stored_holders(session, run, key, &part).await? else { return Ok(None) };
        found.push(stored);
    }
    let stored = concat_batches(schema, &found).map_err(to_sql_error)?;

    // The index has only committed rows. So the rows that this transaction has written are looked up by their keys:
    // those that the index has returned, and those that have claimed a wanted value.
    let keys = table.deletions(&stored)?;
    let (is_stored, mut own) = session.at.read_writes(&session.shared.shard, &table.definition, |writes| {
        let is_stored = Vec::from_iter(keys.hashes.iter().map(|key| !writes.has_written(topic, key)));
        Ok((is_stored, Vec::from_iter(wanted.iter().filter_map(|value| writes.claimant(topic, value)))))
    })?;
    own.extend(keys.keys().into_iter().zip(&is_stored).filter(|(_, is_stored)| !**is_stored).map(|(key, _)| key));
    own.sort_unstable();
    own.dedup();

    let mut holders = vec![selected(&stored, &is_stored)?];
    if !own.is_empty() {
        holders.push(find_rows(session, run, own).await?.rows);
    }
    concat_batches(schema, &holders).map(Some).map_err(to_sql_error)
}

/// The latest stored rows that have the values of `rows`. `None` if the index is not available.
async fn stored_holders(
    session: &mut SessionState,
    run: &Run,
    key: &Arc<IndexKey>,
    rows: &RecordBatch,
) -> Result<Option<RecordBatch>, SqlError> {
    let Some(table) = run.stored.as_ref().filter(|table| table.has_same_rows) else { return Ok(None) };
    let lsn = write_snapshot(session).await?.lsn;
    let values = key.values(rows)?;

    while table.reach(lsn).await.is_ok() {
        match table.rows.latest_range(lsn, KeyRange::of_values(key, values.clone())) {
            // The table has begun to apply a large batch of changes since `reach` returned. Wait for it again.
            Err(SnapshotError::NotYet { .. }) => {}
            found => return Ok(found.ok().flatten()),
        }
    }
    Ok(None)
}

/// The rows that have the `wanted` values at the snapshot, whatever the user may read.
async fn scanned_holders(
    session: &mut SessionState,
    run: &Run,
    key: &IndexKey,
    wanted: &KeySet,
) -> Result<RecordBatch, SqlError> {
    let name = &run.plan.table.definition.name;
    let item = session.definitions().get(name).cloned().ok_or_else(|| SqlError::unknown_relation(name))?;
    let Named::Table(rows) = session.names().unchecked().defined(&item)? else {
        return Err(SqlError::unknown_relation(name));
    };

    let snapshot = write_snapshot(session).await?;
    // The scan must read exactly at the snapshot, and see the writes of the transaction.
    session
        .at
        .set(snapshot, ReadRules { is_as_of: false, is_past: false, may_choose_again: false, ..session.at.rules() });

    let context = session.context();
    // A stored value that does not fit its column becomes a placeholder, instead of failing this scan. The caller looks
    // up the holders again, and then notices such values.
    let rows = TopicScan::with_placeholders(rows);
    let plan = rows.scan(context.state(), None, &[], None).await.map_err(to_sql_error)?;
    let mut batches = execute_stream(interruptible(plan)?, context.task()).map_err(to_sql_error)?;
    let mut holders = Vec::new();
    while let Some(batch) = batches.try_next().await.map_err(to_sql_error)? {
        holders.push(with_wanted(&batch, key, wanted)?);
    }
    concat_batches(run.plan.table.relation.schema(), &holders).map_err(to_sql_error)
}

fn with_wanted(rows: &RecordBatch, key: &IndexKey, wanted: &KeySet) -> Result<RecordBatch, SqlError> {
    let values = key.hashes(rows)?.into_iter();
    selected(rows, &Vec::from_iter(values.map(|value| value.is_some_and(|value| wanted.contains(&value)))))
}
