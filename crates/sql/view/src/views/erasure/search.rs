//! Finds the records that the statement `ERASE` must remove: those of all rows of a table that match its condition now,
//! or have matched it in an earlier version.
//!
//! No single place has every version. Compaction removes the earlier records from the topic, and retention also the last
//! ones. The history of the table begins later than the topic, and lacks rolled-back rows. So this reads all three: the
//! history, the topic, and the records that only the table still stores. [`RowSearch`] decides what is selected.
//!
//! For example, the condition is `email = 'a@example.com'`, and customer 7 has changed that address since. An earlier
//! version of row 7 matches, so `search_rows` selects the records of that row, including the later ones. It returns
//! their keys or offsets, which the erasure then names.

use std::collections::BTreeMap;

use daybook_catalog::Topic;
use daybook_handle::QueryError;
use daybook_query::SqlError;
use daybook_record::{Record, batches, decode};
use daybook_sql_catalog::CatalogItem;
use daybook_table::{FoundRecords, LastRecords, RelationError, RowCondition, RowSearch, TableDefinition};
use daybook_text::sqlstate;
use daybook_types::{Offset, PartitionId, PartitionIndex};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::stored_records::records_of;
use crate::{RowVersions, SnapshotError, TableHandle, Views};

/// The keys and offsets that one erasure can have.
const SELECTORS_MAX: usize = 10_000;
/// Two are enough, unless a table without a key has updates, or the matching rows keep arriving.
const PASSES_MAX: usize = 20;
/// A table that is being written can pass a position before its history is opened there.
const OPENINGS_MAX: usize = 20;
/// The expanded records that are decoded together.
const PART_BYTES: usize = 4 * 1024 * 1024;

impl Views {
    /// The records in `topic` of the rows of `item` that match `condition`, now or in an earlier version. Blocks.
    pub fn search_rows(
        &self,
        item: &CatalogItem,
        topic: &Topic,
        condition: &dyn RowCondition,
    ) -> Result<FoundRecords, SqlError> {
        let table = item.table()?;
        let mut search = RowSearch::new(table, condition, self.shard())?;
        let failed = |error| match error {
            RelationError::Definition(error) => error,
            error => unreadable(table, error),
        };

        let mut stored = None;
        if table.is_keyed() {
            let handle = self.table(item).filter(|handle| handle.has_same_rows && !handle.rows.shared.is_elsewhere());
            let handle =
                handle.ok_or_else(|| unreadable(table, "this member does not maintain its rows; try a voter"))?;
            for rows in self.open_versions(&handle, table, condition)? {
                search.add_versions(&rows.map_err(|error| unreadable(table, error))?)?;
                check_size(&search, table)?;
            }
            stored = Some(records_of(&handle.rows.shared)?.ok_or_else(|| unreadable(table, "it is stalled"))?);
        }

        // An *identity* stands for one row. When a record matches, the other records of its row are selected too,
        // including those that this pass has already read. So the passes repeat until one finds no new identity.
        for _ in 0..PASSES_MAX {
            let known = search.identities.len();
            search.found.unreadable = 0;
            for partition in topic.partition_ids() {
                self.search_partition(&mut search, table, partition).map_err(failed)?;
            }
            if let Some(stored) = &stored {
                self.search_expired(&mut search, table, topic, stored).map_err(failed)?;
            }
            if search.identities.len() > known {
                continue;
            }

            if let Some(stored) = stored.as_ref().filter(|_| table.replaces_by_key()) {
                let keys = stored.lock().record_keys_of_rows(&search.identities).map_err(failed)?;
                search.found.keys.extend(keys);
            }
            return check_size(&search, table).map(|()| search.found);
        }
        Err(unreadable(table, "each pass finds further rows; stop the writes that match, or use `daybook erase`"))
    }

    fn open_versions(
        &self,
        handle: &TableHandle,
        table: &TableDefinition,
        condition: &dyn RowCondition,
    ) -> Result<RowVersions, SqlError> {
        let handle = handle.with_rows(|rows| rows.reading_only(Some(condition.columns())));
        for _ in 0..OPENINGS_MAX {
            let at = self.shard().applied();
            let reached = Handle::current().block_on(handle.reach(at));
            match reached.and_then(|()| handle.versions(at, None, RowVersions::schema_of(&table.schema()))) {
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
        &self,
        search: &mut RowSearch<'_>,
        table: &TableDefinition,
        partition: PartitionId,
    ) -> Result<(), RelationError> {
        let shard = self.shard();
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
            for batch in batches(fetched.batches) {
                let (header, batch) = batch.map_err(QueryError::from)?;
                if header.is_control() {
                    continue;
                }

                let mut decoded = decode(&batch).map_err(QueryError::from)?;
                search.found.unreadable += decoded.invalid.map_or(0, |invalid| invalid.count());
                shard.erasures().apply_all(partition, &mut decoded.records);
                records.append(&mut decoded.records);
                bytes += decoded.expanded_bytes;
                if bytes >= PART_BYTES {
                    search.add_records(std::mem::take(&mut records), partition)?;
                    bytes = 0;
                }
            }

            search.add_records(records, partition)?;
            check_size(search, table)?;
            next = if fetched.next_offset > next { fetched.next_offset } else { ends.end_offset };
        }
        Ok(())
    }

    /// Searches the records that retention has removed from the topic, and that the table still has.
    fn search_expired(
        &self,
        search: &mut RowSearch<'_>,
        table: &TableDefinition,
        topic: &Topic,
        stored: &Mutex<LastRecords>,
    ) -> Result<(), RelationError> {
        let start_of = |id: PartitionId| Some((id.index, self.shard().partition(id)?.start_offset));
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
                search.add_records(records.into_values().collect(), PartitionId { topic: topic.id, index })?;
            }
            check_size(search, table)?;
        }
    }
}

/// Also limits the identities, of which a record has at most two.
fn check_size(search: &RowSearch<'_>, table: &TableDefinition) -> Result<(), SqlError> {
    let FoundRecords { keys, offsets, .. } = &search.found;
    if (keys.len() + offsets.len()).max(search.identities.len() / 2) <= SELECTORS_MAX {
        return Ok(());
    }

    let message = format!("the condition matches more than {SELECTORS_MAX} rows of table \"{}\"", table.name);
    Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).with_hint("check it, and erase the rows in parts"))
}

fn unreadable(table: &TableDefinition, cause: impl std::fmt::Display) -> SqlError {
    let message = format!("the rows of table \"{}\" can't be searched: {cause}", table.name);
    SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
