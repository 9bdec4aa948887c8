//! Runs `VERIFY SINK`: compares the rows in the target with the input of the sink.
//!
//! It counts the missing, different and extra rows, and can repair a table by sending it again. The sink writes nothing
//! while it compares a table, so both sides are at the same LSN. After a restore of Daybook, the same comparison finds
//! out whether the sink would undo newer writes in the target.
//!
//! A *load* sends all rows of a table again, and deletes the other rows of the target. A *round* sends the latest
//! changes. `losses` counts how often a table's target has lost rows, and a repair resets these counts.
//!
//! These are methods of [`Upserts`] (`upserts.rs`), one connection of a sink that keeps the tables of a target equal to
//! views. A `table: usize` is an index into its `tables`, each of which has the `view` that it reads. `sent_up_to` is
//! the LSN up to which the changes of a table are sent. `unloaded` has the tables whose load has not ended, and
//! `omitted` those that this connection leaves out because they keep failing. `when_readable` repeats a read until the
//! view has reached the LSN that it needs. `check_rows` finds the rows that no target may get. These are *parked*,
//! which sets them aside for a retry.
//!
//! [`TargetRows`] has the rows that were read from the target. `take` removes the one with the key of an expected row,
//! and says whether the two are equal. The rows that remain at the end are extra.

use arrow::array::RecordBatch;
use daybook_connector_api::sink::{Contents, TargetError};
use daybook_connector_statements::sink::Verification;
use daybook_text::{SqlError, sqlstate};
use daybook_types::Lsn;
use daybook_view::{KeyRows, SnapshotError};
use tokio::sync::oneshot;

use super::send::{CheckedRows, distinct};
use super::{Upserts, when_readable};
use crate::fault::Fault;
use crate::parking::shortened;
use crate::table_progress::ONLY_TABLE;
use crate::target_rows::{Comparison, TargetRows, expected_rows};

const EXAMPLES_MAX: usize = 10;
const UNREADABLE: &str = "the rows of this kind of target cannot be read back";
const UNWRITABLE: &[u8] = b"a row that cannot be written; see daybook.parked_rows";

pub(crate) struct VerifyRequest {
    pub repairs: bool,
    pub answer: oneshot::Sender<Result<Verification, SqlError>>,
}

/// The comparison of one table.
struct Comparing<'v> {
    table: usize,
    lsn: Lsn,
    /// The rows of the target that were not compared yet.
    stored: TargetRows,
    /// Begins each example.
    prefix: String,
    found: &'v mut Verification,
}

impl Upserts {
    pub(super) async fn answer(&mut self, VerifyRequest { repairs, answer }: VerifyRequest) -> Result<(), Fault> {
        let result = if answer.is_closed() || (0..self.tables.len()).any(|table| self.contents(table).is_err()) {
            Err(SqlError::unsupported(UNREADABLE).with_hint("ALTER SINK … RELOAD sends all rows again"))
        } else if !self.unloaded.is_empty() || self.writer.connection.omitted.is_some() {
            Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, "the sink has not loaded all its tables")
                .with_hint("try again when daybook.sinks shows it as running"))
        } else {
            Ok(self.verify(repairs).await?)
        };

        // The caller may have given up.
        let _ = answer.send(result);
        Ok(())
    }

    /// Fails if a load would change any row of these tables in the target. It writes nothing.
    pub(super) async fn refuse_to_undo_writes(&mut self, tables: &[usize]) -> Result<(), Fault> {
        let has = if self.writer.connection.target.delivery().stores_position { "has" } else { "can have" };
        let refusal = |effect: &str| {
            Fault::LostWrites(format!(
                "the target {has} writes that Daybook has lost in a restore or a promotion, and a load would {effect}. Copy the \
                 rows that you need from the target into Daybook, and then run ALTER SINK … RELOAD"
            ))
        };

        let mut found = Verification::default();
        for &table in tables {
            if self.contents(table).is_err() {
                return Err(refusal("replace all its rows"));
            }
            let input = &self.tables[table].view;
            let view = input.view.clone().unchecked();
            let applied = self.shard.applied();
            let scan = || input.latest(applied).and_then(|lsn| Ok((lsn, view.scan(lsn)?)));
            let (lsn, snapshot) = when_readable(&view, scan).await?;
            self.compare_snapshot(table, lsn, snapshot, &mut found).await?;
            self.tables[table].later_keys = Default::default();
        }

        match (found.extra, found.different, found.missing) {
            (0, 0, 0) => Ok(()),
            (extra, different, missing) => {
                Err(refusal(&format!("delete {extra}, change {different} and add {missing} of its rows")))
            }
        }
    }

    async fn verify(&mut self, repairs: bool) -> Result<Verification, Fault> {
        let differences = |found: &Verification| found.missing + found.different + found.extra;
        let mut found = Verification::default();
        let mut different_tables = Vec::new();
        for table in 0..self.tables.len() {
            let earlier = differences(&found);
            // The comparison of a table can take long, so the sink catches up before each one.
            self.round().await?;
            self.compare(table, &mut found).await?;
            different_tables.extend((differences(&found) > earlier).then_some(table));
        }

        if repairs && !different_tables.is_empty() {
            self.load_again(different_tables).await?;
            found.repaired = differences(&found).saturating_sub(self.writer.parking.rows().count() as u64);
        }
        if repairs && !std::mem::take(&mut self.losses).is_empty() {
            self.save_losses().await?;
            self.report_state().await?;
        }
        Ok(found)
    }

    async fn compare(&mut self, table: usize, found: &mut Verification) -> Result<(), Fault> {
        // An `unchecked` view returns placeholders for values that do not fit, instead of failing the read.
        let view = self.tables[table].view.view.clone().unchecked();
        let lsn = self.tables[table].sent_up_to.ok_or(Fault::Incomplete)?;
        let snapshot = when_readable(&view, || view.scan(lsn)).await?;
        self.tables[table].view.check_failure(lsn)?;
        self.writer.commit().await?;
        self.writer.save().await?;
        found.lsn = self.writer.position.lsn;
        self.compare_snapshot(table, lsn, snapshot, found).await
    }

    /// `snapshot` has all rows of the input at `lsn`.
    async fn compare_snapshot(
        &mut self,
        table: usize,
        lsn: Lsn,
        snapshot: impl Iterator<Item = Result<RecordBatch, SnapshotError>>,
        found: &mut Verification,
    ) -> Result<(), Fault> {
        let name = self.tables[table].view.view.name();
        let scratch = self.scratch.clone();
        let stored = TargetRows::scan(self.contents(table)?, &scratch).await?;
        let prefix = if self.id(table) == ONLY_TABLE { String::new() } else { format!("{name}: ") };
        let mut comparing = Comparing { table, lsn, stored, prefix, found };

        for rows in snapshot {
            let rows = rows?;
            comparing.found.rows += rows.num_rows() as u64;
            // The scanned rows are used directly, unless rows can share a key or are too large for one batch. Then each
            // key is looked up instead.
            if let Some(rows) = self.tables[table].view.scanned(&rows) {
                self.compare_rows(&mut comparing, rows).await?;
                continue;
            }

            let mut keys = distinct(self.writer.connection.tables[table].keys.of(&rows)?);
            while !keys.is_empty() {
                let rows = self.look_up(table, &keys, lsn).await?;
                keys.drain(..rows.counts.len());
                self.compare_rows(&mut comparing, rows).await?;
            }
        }

        let Comparing { mut stored, prefix, found, .. } = comparing;
        for id in stored.remaining()? {
            found.extra += 1;
            add_example(found, &prefix, "extra", &id?);
        }
        Ok(())
    }

    async fn compare_rows(&mut self, comparing: &mut Comparing<'_>, rows: KeyRows) -> Result<(), Fault> {
        let Comparing { table, lsn, stored, prefix, found } = comparing;
        let CheckedRows { batch, refused } = self.check_rows(*table, rows, *lsn)?;
        let contents = self.contents(*table)?;

        let mut unwritable = Vec::new();
        for (at, row) in expected_rows(contents, &batch).await?.into_iter().enumerate() {
            let Some(row) = row.filter(|_| !refused.contains_key(&at)) else {
                unwritable.push(at);
                add_example(found, prefix, "missing or different", UNWRITABLE);
                continue;
            };

            let (count, kind) = match stored.take(&row)? {
                Comparison::Equal | Comparison::Repeated => continue,
                Comparison::Missing if contents.rows_expire() => continue,
                Comparison::Different => (&mut found.different, "different"),
                Comparison::Missing => (&mut found.missing, "missing"),
            };
            *count += 1;
            add_example(found, prefix, kind, &row.id);
        }

        // A row that cannot be written counts as different if the target has an earlier version of it, and otherwise as
        // missing.
        let outdated = stored.take_keys(contents, &batch, &unwritable).await?;
        found.different += outdated;
        found.missing += unwritable.len() as u64 - outdated;
        tokio::task::yield_now().await;
        Ok(())
    }

    fn contents(&mut self, table: usize) -> Result<&mut dyn Contents, TargetError> {
        self.writer.connection.target.contents(table).ok_or_else(|| TargetError::invalid(UNREADABLE))
    }
}

fn add_example(found: &mut Verification, prefix: &str, kind: &str, id: &[u8]) {
    if found.examples.len() < EXAMPLES_MAX {
        found.examples.push(format!("{prefix}{kind}: {}", shortened(&String::from_utf8_lossy(id))));
    }
}
