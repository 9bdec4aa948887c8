//! Computes the rows of a table with a key from its topic alone, without using its stored rows.
//!
//! A verification compares the two results to find stored rows that are wrong. The table can be larger than memory, so
//! the last record of each key is kept in a scratch store, which is removed afterwards.
//!
//! A `Cut` says where
//! each partition ended at one LSN, and `shard.visible` reads the committed records between two cuts. `LastRecords`
//! keeps the last record of each key, and turns those into rows.

use std::path::PathBuf;

use datafusion::arrow::array::RecordBatch;
use daybook_handle::{Cut, PartitionCut};
use daybook_kv::{Tables, TablesBatch, TablesOptions};
use daybook_query::SqlError;
use daybook_table::{LastRecords, TableDefinition};
use daybook_text::sqlstate;

use crate::set::views::Views;

/// Above this size, the last records of the keys move to the disk.
const MEMORY_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Removed on drop. The next start removes what a crash has left.
struct ScratchDir(PathBuf);

/// Passes the rows that `table`, which has keys, has at `cut` to `take`. Ends when `check` fails. Blocks.
pub fn replay_table(
    views: &Views,
    table: &TableDefinition,
    cut: &Cut,
    check: impl Fn() -> Result<(), SqlError>,
    mut take: impl FnMut(&RecordBatch) -> Result<(), SqlError>,
) -> Result<(), SqlError> {
    let shard = views.shard();
    let Some(topic) = shard.catalog().topic(&table.topic).map(|topic| topic.id) else { return Ok(()) };

    let dir = ScratchDir(views.next_temporary().1);
    std::fs::create_dir_all(&dir.0).map_err(failed)?;
    let options = TablesOptions { cache: views.options().block_cache.clone(), ..TablesOptions::default() };
    let tables = Tables::open(&dir.0, options).map_err(failed)?;

    let mut last = LastRecords::open(table, topic, shard, Some(&tables)).map_err(failed)?;
    for (partition, end) in cut.partitions().filter(|(partition, _)| partition.topic == topic) {
        for records in shard.visible(partition, &PartitionCut::default(), end) {
            let mut changes = last.decode(records.map_err(failed)?, partition.index).map_err(failed)?;
            while last.apply_part(&mut changes).map_err(failed)?.is_some() {
                check()?;
                limit_memory(&mut last, &tables)?;
            }
            // These records have lost against a later one in another partition. They are taken only to free the
            // list.
            last.take_outranked().map_err(failed)?;
        }
    }

    let mut keys = last.keys();
    while let Some(rows) = last.next_rows(&mut keys, None).map_err(failed)? {
        check()?;
        take(&rows)?;
    }
    Ok(())
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn limit_memory(last: &mut LastRecords, tables: &Tables) -> Result<(), SqlError> {
    if last.bytes() > MEMORY_BYTES_MAX {
        let mut batch = TablesBatch::default();
        last.commit_into(&mut batch).map_err(failed)?;
        tables.commit(batch, false).map_err(failed)?;
        last.evict();
    }
    Ok(())
}

fn failed(cause: impl std::fmt::Display) -> SqlError {
    SqlError::new(sqlstate::IO_ERROR, format!("cannot compute the rows from the topic: {cause}"))
}
