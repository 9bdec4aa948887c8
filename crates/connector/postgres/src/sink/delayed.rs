//! Writes the rows of a PostgreSQL sink that a foreign key or a unique index accepts only together with other rows.
//!
//! A sink gets the net change of each key, and not the order in which the application satisfied its constraints. For
//! example, two users have exchanged their unique names, and neither update can come first. Such rows are *delayed*
//! until the *flush*, when the runtime has sent all rows of an LSN.
//!
//! They wait in a temporary table of the target. At the flush, the input satisfies the constraints, so one statement
//! can write them all. If that fails, some rows really violate a constraint, and smaller statements find them.
//!
//! Each delayed row has an *ordinal*, its number in the order of arrival. A *refused* row is returned to the runtime
//! for a later retry, and `batches` keeps the original rows for that. `copies` is how many rows with the key the table
//! must have, and is 0 for a delete. A *load* sends all rows of a table, and then deletes the *stale* rows, whose keys
//! the input no longer has.

mod batches;
mod statements;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use daybook_connector_api::sink::{RefusedRow, RefusedRows, SinkBatch, TargetError};

use self::batches::Batches;
use self::statements::{CREATE, DELAYED};
use super::connection::{
    Attempt, Connection, STATEMENT_TIMEOUT, ask_owner, depends_on_other_rows, field, is_duplicate, message,
};
use super::rows::TextRows;
use super::table::PreparedTable;
use super::write::not_removed;

/// Each pass can write rows that depend on those of the one before. The rows that then remain are refused.
const PASSES_MAX: usize = 16;
/// More refusals in one flush stop the sink, because they are kept in memory.
const REFUSED_MAX: usize = 20_000;
/// For this many rows, the planner needs statistics to avoid nested loops.
const ANALYZED_ROWS_MIN: i64 = 1000;
/// A statement can have the rows of a whole load. It gets the usual time for each this many.
const ROWS_PER_TIMEOUT: i64 = 1_000_000;

#[derive(Default)]
pub(super) struct Delayed {
    tables: BTreeSet<usize>,
    /// The ordinals of the rows increase in the order of their arrival, and are below this one.
    end: i64,
    batches: Batches,
}

/// Writes the delayed rows. Each leaves the temporary table when it is written or refused.
struct Flush<'a> {
    connection: &'a Connection,
    all: Range<i64>,
    /// By ordinal, the last failure of each row that is not written.
    failures: BTreeMap<i64, Failure<'a>>,
}

struct Failure<'a> {
    table: &'a PreparedTable,
    copies: usize,
    /// The beginning of its key.
    id: String,
    reason: String,
    /// Whether the row has left the temporary table.
    is_final: bool,
}

impl Delayed {
    /// The tables that have delayed rows.
    pub fn tables(&self) -> &BTreeSet<usize> {
        &self.tables
    }

    /// Puts rows into a temporary table, so that one statement can later write all rows that depend on each other. The
    /// keys of `rows` must be valid in the table's types. Rows without a batch are stale rows that must be deleted.
    pub async fn add(
        &mut self,
        connection: &Connection,
        table: &PreparedTable,
        rows: &mut TextRows,
        batch: Option<&SinkBatch>,
    ) -> Result<(), TargetError> {
        if rows.is_empty() {
            return Ok(());
        }
        if self.tables.is_empty() {
            let grant = "GRANT TEMPORARY ON DATABASE … TO the sink's user";
            connection.run(CREATE).await.map_err(|error| ask_owner(error, grant))?;
        }

        let ordinals = self.end..self.end + rows.end() as i64;
        self.end = ordinals.end;
        self.tables.insert(table.number);
        if let Some(batch) = batch {
            self.batches.add(table, ordinals.clone(), batch)?;
        }
        rows.write(connection, &statements::add(table, ordinals.start), false).await
    }

    pub async fn write(
        mut self,
        connection: &Connection,
        tables: &[PreparedTable],
    ) -> Result<Vec<RefusedRows>, TargetError> {
        let tables = Vec::from_iter(self.tables.iter().map(|number| &tables[*number]));
        if tables.is_empty() {
            return Ok(Vec::new());
        }

        let mut flush = Flush { connection, all: 0..self.end, failures: BTreeMap::new() };
        flush.run(&tables).await?;

        let mut refused = Vec::new();
        for (ordinal, Failure { table, copies, id, reason, .. }) in flush.failures {
            let batch = self.batches.row(table, ordinal, copies)?.ok_or_else(|| not_removed(table, &id, &reason))?;
            refused.push(RefusedRows { table: table.number, batch, rows: vec![RefusedRow { row: 0, reason }] });
        }
        Ok(refused)
    }
}

impl<'a> Flush<'a> {
    async fn run(&mut self, tables: &[&'a PreparedTable]) -> Result<(), TargetError> {
        let mut reduce = Vec::from_iter((self.all.end >= ANALYZED_ROWS_MIN).then(statements::analyze));
        reduce.extend(tables.iter().map(|table| statements::keep_last_changes(table)));
        self.attempt(&reduce.join(";")).await?.map_err(|error| TargetError::Invalid(message(&error)))?;

        for _ in 0..PASSES_MAX {
            if self.write(tables, self.all.clone()).await?.is_ok() {
                return Ok(());
            }

            let mut has_progress = false;
            for table in tables {
                has_progress |= self.write_parts(table).await?;
            }
            if !has_progress {
                break;
            }
        }
        self.connection.run(&format!("DELETE FROM {DELAYED}")).await
    }

    /// Halves the rows of `table` until each part succeeds or has one row. Returns whether any row has left.
    async fn write_parts(&mut self, table: &'a PreparedTable) -> Result<bool, TargetError> {
        let mut has_progress = false;
        let mut parts = vec![self.all.clone()];
        while let Some(part) = parts.pop() {
            let bounds = self.connection.one(&statements::bounds(table, &part), &[]).await?;
            let Some(first) = field::<Option<i64>>(&bounds, 0)? else { continue };
            let end: i64 = field(&bounds, 1)?;

            match self.write(&[table], first..end).await? {
                Ok(()) => has_progress = true,
                Err(_) if end - first > 1 => parts.extend([first.midpoint(end)..end, first..first.midpoint(end)]),
                Err(error) => {
                    let is_final = !depends_on_other_rows(&error);
                    self.note_failure(table, first, message(&error), is_final).await?;
                    has_progress |= is_final;
                }
            }
        }
        Ok(has_progress)
    }

    /// Writes all rows of `tables` that have these ordinals, or none.
    async fn write(&mut self, tables: &[&PreparedTable], ordinals: Range<i64>) -> Attempt<()> {
        if let Err(error) = self.attempt(&statements::write(tables, &ordinals, false)).await? {
            // Rows that exchange unique values conflict if they are updated one by one. The second form (`true`) first
            // frees those values, by deleting the old rows or by giving them unused values.
            let may_exchange = is_duplicate(&error) && ordinals.end - ordinals.start > 1;
            if !may_exchange || self.attempt(&statements::write(tables, &ordinals, true)).await?.is_err() {
                return Ok(Err(error));
            }
        }

        let numbers = BTreeSet::from_iter(tables.iter().map(|table| table.number));
        let is_written = |failure: &Failure| !failure.is_final && numbers.contains(&failure.table.number);
        self.failures.extract_if(ordinals, |_, failure| is_written(failure)).for_each(drop);
        Ok(Ok(()))
    }

    async fn note_failure(
        &mut self,
        table: &'a PreparedTable,
        ordinal: i64,
        reason: String,
        is_final: bool,
    ) -> Result<(), TargetError> {
        if self.failures.len() >= REFUSED_MAX {
            return Err(TargetError::Invalid(format!(
                "the target refuses more than {REFUSED_MAX} rows at once; correct the input or the constraint: {reason}"
            )));
        }

        let only = ordinal..ordinal + 1;
        let row = self.connection.one(&statements::describe(table, &only), &[]).await?;
        let copies = field::<i64>(&row, "copies")? as usize;
        self.failures.insert(ordinal, Failure { table, copies, id: field(&row, "id")?, reason, is_final });
        if is_final { self.connection.run(&statements::forget(table, &only)).await } else { Ok(()) }
    }

    async fn attempt(&self, statements: &str) -> Attempt<()> {
        let time_max = STATEMENT_TIMEOUT * (1 + self.all.end / ROWS_PER_TIMEOUT) as u32;
        self.connection.attempt_within(time_max, self.connection.client.batch_execute(statements)).await
    }
}
