//! Finds the records that an erasure must remove: all versions of the rows that match the condition of `ERASE`, or that
//! have the keys which `daybook erase` names.
//!
//! No single place has every version. Compaction removes the earlier records from the topic, and retention also the last
//! ones. The history of the table begins later than the topic, and lacks rolled-back rows. So this reads all three: the
//! history, the topic, and the records that only the table still stores. [`RowSearch`] decides what is selected.
//!
//! For example, the condition is `email = 'a@example.com'`, and customer 7 has changed that address since. An earlier
//! version of row 7 matches, so `search_rows` selects the records of that row, including the later ones. It returns
//! their keys or offsets, which the erasure then names.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use daybook_catalog::Topic;
use daybook_handle::QueryError;
use daybook_query::SqlError;
use daybook_record::{Record, batches, decode};
use daybook_sql_catalog::CatalogItem;
use daybook_table::{
    Envelope, FoundRecords, KeyDecoder, LastRecords, RelationError, RowCondition, RowSearch, TableDefinition,
    WantedRows,
};
use daybook_text::sqlstate;
use daybook_types::{Offset, PartitionId, PartitionIndex, SchemaHistory};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::stored_records::records_of;
use crate::read::row_versions::RowVersions;
use crate::read::table_handle::TableHandle;
use crate::set::erasure::affected::survey;
use crate::set::views::Views;
use crate::types::error::SnapshotError;

/// The keys and offsets that one erasure can have.
const SELECTORS_MAX: usize = 10_000;
/// Three are enough, unless the matching rows keep arriving.
const PASSES_MAX: usize = 20;
/// A table that is being written can pass a position before its history is opened there.
const OPENINGS_MAX: usize = 20;
/// The expanded records that are decoded together.
const PART_BYTES: usize = 4 * 1024 * 1024;

/// What the node gets of a search. [`FoundRecords`] describes the first four fields.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SelectedRecords {
    pub keys: Vec<Bytes>,
    pub offsets: Vec<(PartitionIndex, Offset)>,
    pub is_partial: bool,
    pub is_uncertain: bool,
    /// The indexes of the given keys that some record has, in any spelling.
    pub used_keys: BTreeSet<usize>,
    /// Those of them that another row has had too, so that only `offsets` may be erased.
    pub shared_keys: BTreeSet<usize>,
    /// The index of a given key that is only one of several fields in the keys of some records.
    pub ambiguous_key: Option<usize>,
}

impl From<FoundRecords> for SelectedRecords {
    fn from(found: FoundRecords) -> Self {
        let shared = found.spellings.iter().filter(|(_, key)| found.is_partial && !found.keys.contains(key));
        Self {
            used_keys: found.spellings.iter().map(|(at, _)| *at).collect(),
            shared_keys: shared.map(|(at, _)| *at).collect(),
            ambiguous_key: found.ambiguous.difference(&found.spellings).next().map(|(at, _)| *at),
            keys: found.keys.into_iter().collect(),
            offsets: found.offsets.into_iter().collect(),
            is_partial: found.is_partial,
            is_uncertain: found.is_uncertain,
        }
    }
}

/// The records in `topic` of the rows of `item` that match `condition`, now or in an earlier version. Blocks.
pub fn search_rows(
    views: &Views,
    item: &CatalogItem,
    topic: &Topic,
    condition: &dyn RowCondition,
) -> Result<FoundRecords, SqlError> {
    let table = item.table()?;
    let mut search = RowSearch::new(table, topic, WantedRows::Condition(condition), views.shard())?;

    let mut stored = None;
    if table.is_keyed() {
        let handle = local_table(views, item);
        let handle = handle.ok_or_else(|| unreadable(table, "this member does not maintain its rows; try a voter"))?;
        search_history(views, &mut search, &handle, table, condition.columns())?;
        stored = Some(records_of(&handle.rows.shared)?.ok_or_else(|| unreadable(table, "it is stalled"))?);
    }
    search_records(views, search, table, topic, stored.as_deref())
}

/// The records in `topic` of the rows that have `keys`, in each table over it. Blocks.
pub fn search_keys(views: &Views, topic: &str, keys: &[Bytes]) -> Result<SelectedRecords, SqlError> {
    let survey = survey(views).ok_or_else(|| SqlError::internal("the server is stopping; try again"))?;
    let Some(topic) = survey.catalog.topic(topic) else { return Ok(SelectedRecords::default()) };
    let tables = survey.definitions.tables().filter(|table| table.topic == topic.name.as_str() && table.is_keyed());
    let mut tables = Vec::from_iter(tables.cloned());
    let mut keys = keys.to_vec();
    if tables.is_empty() {
        tables.extend(table_of_keys(views, topic)?);
        let history = views.shard().schema_history(topic.id);
        keys = keys.into_iter().map(|key| with_stored_names(&history, &key).unwrap_or(key)).collect();
    }

    let mut all = FoundRecords::default();
    for table in &tables {
        let mut search = RowSearch::new(table, topic, WantedRows::Keys(&keys), views.shard())?;

        // Without losses, the topic has all that the table has. A table that cannot be read must not prevent the
        // erasure, which then waits for it.
        let item = survey.definitions.get(&table.name).filter(|_| search.has_losses() && !table.name.is_empty());
        let mut stored = None;
        if let Some(item) = item {
            let handle = local_table(views, item);
            stored = handle.as_ref().map(|handle| records_of(&handle.rows.shared)).transpose()?.flatten();
            let history = handle.filter(|_| stored.is_some());
            let history = history.map(|handle| search_history(views, &mut search, &handle, table, &[]));
            search.found.is_uncertain = !matches!(history, Some(Ok(())));
        }

        let found = search_records(views, search, table, topic, stored.as_deref())?;
        all.keys.extend(found.keys);
        all.offsets.extend(found.offsets);
        all.spellings.extend(found.spellings);
        all.ambiguous.extend(found.ambiguous);
        all.is_partial |= found.is_partial;
        all.is_uncertain |= found.is_uncertain;
    }
    Ok(all.into())
}

/// Stands in for a table over `topic`, which has none. `None` if equal bytes are all that connects its records.
fn table_of_keys(views: &Views, topic: &Topic) -> Result<Option<TableDefinition>, SqlError> {
    let name = topic.name.to_string();
    let envelope = if views.shard().capturing_source(name.clone()).is_some() {
        Envelope::Debezium
    } else if KeyDecoder::all_of_topic(&name, std::iter::empty(), views.shard())?.is_empty() {
        return Ok(None);
    } else {
        Envelope::Upsert
    };

    let any = TableDefinition::parse("CREATE TABLE keys (value jsonb) FROM TOPIC keys")?;
    Ok(Some(TableDefinition { name: String::new(), topic: name, envelope, ..any }))
}

fn local_table(views: &Views, item: &CatalogItem) -> Option<TableHandle> {
    views.table(item).filter(|handle| handle.has_same_rows && !handle.rows.shared.is_elsewhere())
}

/// Fails if one of the `columns` has had a value that does not fit.
fn search_history(
    views: &Views,
    search: &mut RowSearch<'_>,
    handle: &TableHandle,
    table: &TableDefinition,
    columns: &[usize],
) -> Result<(), SqlError> {
    for rows in open_versions(views, handle, table, columns)? {
        search.add_versions(&rows.map_err(|error| unreadable(table, error))?)?;
        check_size(search, table)?;
    }
    Ok(())
}

/// Repeats the passes over the records of `topic`, and over those that only the `stored` table still has.
fn search_records(
    views: &Views,
    mut search: RowSearch<'_>,
    table: &TableDefinition,
    topic: &Topic,
    stored: Option<&Mutex<LastRecords>>,
) -> Result<FoundRecords, SqlError> {
    let failed = |error| match error {
        RelationError::Definition(error) => error,
        error => unreadable(table, error),
    };

    let mut passes = 0;
    while search.begin_pass(passes) {
        passes += 1;
        if passes > PASSES_MAX {
            return Err(unreadable(table, "each pass finds further rows; stop the writes that match"));
        }

        for partition in topic.partition_ids() {
            search_partition(views, &mut search, table, partition).map_err(failed)?;
        }
        if let Some(stored) = stored {
            search_expired(views, &mut search, table, topic, stored).map_err(failed)?;
        }
    }

    let stored_keys = |rows: &BTreeSet<Bytes>| match stored {
        Some(stored) => stored.lock().record_keys_of_rows(rows),
        None => Ok(BTreeSet::new()),
    };
    let found = search.finish(&stored_keys).map_err(failed)?;
    check_count(found.keys.len() + found.offsets.len(), table).map(|()| found)
}

fn open_versions(
    views: &Views,
    handle: &TableHandle,
    table: &TableDefinition,
    columns: &[usize],
) -> Result<RowVersions, SqlError> {
    let handle = handle.with_rows(|rows| rows.reading_only(Some(columns)));
    for _ in 0..OPENINGS_MAX {
        let at = views.shard().applied();
        let reached = Handle::current().block_on(handle.reach(at));
        match reached.and_then(|()| handle.versions(at, None, daybook_table::versions_schema(&table.schema(), false))) {
            Err(SnapshotError::NotYet { .. } | SnapshotError::TooOld { .. } | SnapshotError::Skipped { .. }) => {}
            // The reason quotes the row.
            Err(SnapshotError::Unfit { .. }) => {
                let cause = "a column of the condition has or had a value that does not fit; name other columns";
                return Err(unreadable(table, cause));
            }
            versions => return versions.map_err(|error| unreadable(table, error)),
        }
    }
    Err(unreadable(table, "it changes too fast; try again"))
}

/// The files also have the records of aborted and open transactions, so those are searched too.
fn search_partition(
    views: &Views,
    search: &mut RowSearch<'_>,
    table: &TableDefinition,
    partition: PartitionId,
) -> Result<(), RelationError> {
    let shard = views.shard();
    let ends = shard.partition(partition).ok_or(QueryError::UnknownPartition { partition })?;

    let mut next = ends.start_offset;
    while next < ends.end_offset {
        let fetched = match shard.batches(partition, next..ends.end_offset) {
            Err(QueryError::OffsetOutOfRange { start, .. }) if start > next => {
                next = start;
                continue;
            }
            fetched => fetched?,
        };

        let mut records = Vec::new();
        let mut bytes = 0;
        let mut are_aborted = false;
        for batch in batches(fetched.batches) {
            let (header, batch) = batch.map_err(QueryError::from)?;
            if header.is_control() {
                continue;
            }

            let is_aborted = fetched.aborted.binary_search(&header.base_offset).is_ok();
            if bytes >= PART_BYTES || is_aborted != are_aborted {
                search.add_records(std::mem::take(&mut records), partition, are_aborted)?;
                bytes = 0;
                are_aborted = is_aborted;
            }

            let mut decoded = decode(&batch).map_err(QueryError::from)?;
            search.found.unreadable += decoded.invalid.map_or(0, |invalid| invalid.count());
            shard.erasures().apply_all(partition, &mut decoded.records);
            records.append(&mut decoded.records);
            bytes += decoded.expanded_bytes;
        }

        search.add_records(records, partition, are_aborted)?;
        check_size(search, table)?;
        next = if fetched.next_offset > next { fetched.next_offset } else { ends.end_offset };
    }
    Ok(())
}

/// Searches the records that retention has removed from the topic, and that the table still has.
fn search_expired(
    views: &Views,
    search: &mut RowSearch<'_>,
    table: &TableDefinition,
    topic: &Topic,
    stored: &Mutex<LastRecords>,
) -> Result<(), RelationError> {
    let start_of = |id: PartitionId| Some((id.index, views.shard().partition(id)?.start_offset));
    let starts = BTreeMap::from_iter(topic.partition_ids().filter_map(start_of));
    if starts.values().all(|start| *start == Offset(0)) {
        return Ok(());
    }

    let mut keys = stored.lock().keys();
    loop {
        let Some(part) = stored.lock().next_records(&mut keys)? else { return Ok(()) };
        let mut expired = BTreeMap::<PartitionIndex, BTreeMap<Offset, Record>>::new();
        for (index, record, _) in part {
            if starts.get(&index).is_some_and(|start| record.offset < *start) {
                expired.entry(index).or_default().insert(record.offset, record);
            }
        }

        for (index, records) in expired {
            search.add_records(records.into_values().collect(), PartitionId { topic: topic.id, index }, false)?;
        }
        check_size(search, table)?;
    }
}

/// A user knows the present names of captured columns, but keys keep their first ones. `None` if `key` has other names.
fn with_stored_names(history: &SchemaHistory, key: &[u8]) -> Option<Bytes> {
    let given: serde_json::Map<String, serde_json::Value> = serde_json::from_slice(key).ok()?;
    let field_of = |name: &str| history.key_field(history.id_in(history.current(), name)?);
    let stored = given.into_iter().map(|(name, value)| Some((field_of(&name)?.to_owned(), value)));
    Some(serde_json::Value::Object(stored.collect::<Option<_>>()?).to_string().into())
}

/// Also limits the identities, of which a record has at most two.
fn check_size(search: &RowSearch<'_>, table: &TableDefinition) -> Result<(), SqlError> {
    check_count(search.found.offsets.len().max(search.matched() / 2), table)
}

fn check_count(count: usize, table: &TableDefinition) -> Result<(), SqlError> {
    if count <= SELECTORS_MAX {
        return Ok(());
    }

    let message = format!("the erasure matches more than {SELECTORS_MAX} rows of table \"{}\"", table.name);
    Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("check it, and erase the rows in parts"))
}

fn unreadable(table: &TableDefinition, cause: impl std::fmt::Display) -> SqlError {
    let message = format!("the rows of table \"{}\" can't be searched: {cause}", table.name);
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
