//! Writes all rows of a table with a key again, after an erasure or a change of its columns that cannot be applied in
//! place. The job that maintains the table calls `rewrite_table` after `RunError::Rewrite`, and queries wait meanwhile.
//!
//! For example, an erasure sets the field `email` to null in the records of one customer. The table cannot simply read
//! its topic again, because retention may have removed the records of its rows. So it restores the last record of each
//! key from its old store (`LastRecords`), applies the erasures, and decodes the record with the present definition.
//! The new rows (`ResultRows`) go to a new store, which gets the old position in the log. The recent changes of the
//! table are kept only if nothing was erased, and the old and the new rows agree in their common columns.
//!
//! The old store can be the only copy, so the new one is complete before it takes its place. It is in a new directory,
//! because the files of a store keep deleted values for some time.
//!
//! The methods belong to `RunContext`, which has the plan (`compiled`) and the directory (`dir`) of the table while its
//! store is closed. `TableIdentity` records in each store which definition and which erasures its rows reflect.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use daybook_kv::{Tables, TablesBatch};
use daybook_table::{LastRecords, TableDefinition};

use super::earlier_changes::CommonColumns;
use crate::history::{Shortened, ShortenedBy};
use crate::maintain::run_context::RunContext;
use crate::state::chunks::CHUNKS;
use crate::state::result::ResultRows;
use crate::state::table::{TableIdentity, open_records};
use crate::store::checkpoint::{
    CheckpointSummary, ERASED_KEYS, FAILURES, IDENTITY, LoadedCheckpoint, META, OLDEST, PROGRESS, REJECTED, RESULT,
    SHORTENED, open_tables, read_meta,
};
use crate::store::row_codec::RowCodec;
use crate::store::state_dir::{FIRST_BUILD_FILE, REPLACED, TEMPORARY, mark_checkpointed, state_name};
use crate::types::invalid_and_late_records::RejectedRecords;
use crate::types::run_error::{RunError, cannot_encode, lost, relation_failed, state_failed};
use crate::types::status::ViewState;

/// The new state of a table.
struct Rewritten<'r> {
    context: &'r RunContext,
    tables: Tables,
    codec: RowCodec,
    records: LastRecords,
    result: ResultRows,
}

impl RunContext {
    /// Makes the stored state fit the definition, the topic and the erasures of the table. Blocks.
    pub fn rewrite_table(&self) -> Result<(), RunError> {
        let table = self.compiled.table().expect("only a table is rewritten");
        self.shared.states.withdraw();
        self.shared.set_state(ViewState::Opening);

        let old = open_tables(&self.dir, &self.options)?;
        let meta = old.table(META).map_err(state_failed)?;
        let identity = TableIdentity::read(&meta)?;
        let stored = read_meta(&meta, &self.options)?;
        drop(meta);

        let applied = self.shard.applied();
        let topic = self.shard.catalog().topic(&table.topic).map(|topic| topic.id);
        match identity.zip(stored) {
            // The log is still being applied. It can create the topic later, or alter the table to what is stored.
            Some((_, stored)) if stored.position.lsn > applied => {
                Err(RunError::Reopen("the stored rows are newer than the log".to_owned()))
            }
            Some((identity, stored)) if Some(identity.topic) == topic => {
                let staging = self.dir.with_file_name(TEMPORARY).join(state_name(&self.dir));
                let written = self.write_again(table, old, identity, &stored, &staging);
                let replaced =
                    written.and_then(|()| self.replace_dir(&staging).map_err(|error| self.io_failed(&error)));
                // The next attempt and the next start remove it too.
                let _ = fs::remove_dir_all(&staging);
                replaced
            }
            _ => {
                drop(old);
                self.discard_state("the topic of the table was deleted or has changed")?;
                self.begin_first_build();
                Ok(())
            }
        }
    }

    fn write_again(
        &self,
        table: &TableDefinition,
        old: Tables,
        identity: TableIdentity,
        stored: &LoadedCheckpoint,
        staging: &Path,
    ) -> Result<(), RunError> {
        let progress = stored.progress;
        let erasures = self.shard.erasures();
        let erased = erasures.last_of(identity.topic).max(identity.erased);
        let is_erased = erased > identity.erased;
        tracing::info!(table = %self.shared.name(), is_erased, "writing a table again from its stored records");

        let _ = fs::remove_dir_all(staging);
        let tables = open_tables(staging, &self.options)?;
        let codec = self.compiled.codec(&self.shared.schema, self.shared.key.clone()).map_err(cannot_encode)?;
        let mut new = Rewritten {
            context: self,
            records: open_records(table, &self.definition.select, identity.topic, &self.shard, &tables)?,
            // The new store is empty, so its count and its sizes are 0.
            result: ResultRows::open(tables.table(RESULT).map_err(state_failed)?, &codec, 0, 0, 0)
                .map_err(state_failed)?,
            codec,
            tables,
        };
        *self.shared.status.rejected() = RejectedRecords::new(self.options.rejected_max);

        let earlier =
            TableDefinition::parse(&identity.statement).ok().filter(|_| progress.phase.was_exact() && !is_erased);
        let mut common = earlier.map(|earlier| CommonColumns::new(&earlier, table, &self.shared.schema)).transpose()?;

        // The records are restored from the old rows, so they need the columns that those rows have.
        let old_table = TableDefinition::parse(&identity.statement).map_err(|error| relation_failed(error.into()))?;
        let old_records = open_records(&old_table, &identity.statement, identity.topic, &self.shard, &old)?;
        let mut keys = old_records.keys();
        // An erasure that was applied in place has removed its rows, but can still have deleted keys to replace in the
        // files. So the erasures are applied unless the files are clean too.
        let erasures = (erased > identity.cleaned).then_some(&*erasures);
        while let Some((changes, rejected)) =
            new.records.copy_keys(&old_records, &mut keys, erasures).map_err(relation_failed)?
        {
            let changes = new.codec.combine(changes).map_err(cannot_encode)?;
            new.result.apply(&changes.rows, &changes.batch.weights)?;
            common.iter_mut().try_for_each(|common| common.add(&changes.batch))?;
            self.reject(|| self.shared.name(), &rejected);
            new.commit_if_large()?;

            self.shared
                .set_state(ViewState::Backfilling { done: new.result.count().min(progress.rows), of: progress.rows });
            if self.is_stopping() {
                return Err(RunError::Stopped);
            }
        }
        new.records.copy_counts(&old_records, is_erased);

        let mut new_identity = TableIdentity {
            erased,
            cleaned: erased,
            ..TableIdentity::new(&self.shard, table, &self.definition.select, identity.topic)
        };
        new_identity.forgotten_fields.clone_from(&identity.forgotten_fields);
        let cause = if is_erased { ShortenedBy::Erasure } else { ShortenedBy::Columns };
        let mut shortened = progress.phase.was_exact().then_some(Shortened { time: stored.position.time, cause });
        // If the old and the new rows agree in their common columns, the table keeps its recent changes and their id,
        // so its readers continue. Otherwise its sinks get the difference, and its views load it again.
        if let Some(common) = &mut common
            && common.equals(&old)?
        {
            shortened = common.copy_changes(
                self,
                [&old, &new.tables],
                (&new.codec, &new.result),
                (stored.position.lsn, progress.phase),
            )?;
            new.records.copy_former_keys(&old_records, &new.tables).map_err(relation_failed)?;
            new_identity.history = identity.history;
            for (old, new) in &common.positions {
                new_identity.column_histories[*new] = identity.column_histories[*old];
            }
        } else {
            self.begin_switch(Some(&old))?;
        }

        // The rows are now those of no LSN before the erasure, so the table is readable only after its next step.
        let phase = if is_erased { progress.phase.within_step() } else { progress.phase };
        new.finish(&old, &new_identity, CheckpointSummary { phase, ..progress }, shortened, is_erased)
    }

    fn replace_dir(&self, staging: &Path) -> io::Result<()> {
        mark_checkpointed(staging);
        if self.is_first_build() {
            fs::write(staging.join(FIRST_BUILD_FILE), [])?;
        }
        self.switch_to_dir(staging)
    }

    /// Makes `staging` the stored state. A crash leaves the old or the new one: see `finish_interrupted_rewrites`.
    pub fn switch_to_dir(&self, staging: &Path) -> io::Result<()> {
        let replaced = self.dir.with_extension(REPLACED);
        if replaced.exists() {
            fs::remove_dir_all(&replaced)?;
        }
        fs::rename(&self.dir, &replaced)?;
        if let Err(error) = fs::rename(staging, &self.dir) {
            return fs::rename(&replaced, &self.dir).and(Err(error));
        }

        File::open(self.dir.join(".."))?.sync_all()?;
        fs::remove_dir_all(&replaced)
    }

    fn io_failed(&self, error: &io::Error) -> RunError {
        RunError::Blocked(format!("can't replace {}: {error}", self.dir.display()))
    }
}

impl Rewritten<'_> {
    fn commit_if_large(&mut self) -> Result<(), RunError> {
        if self.records.dirty_bytes() + self.result.dirty_bytes() < self.context.options.dirty_bytes_max {
            return Ok(());
        }

        self.commit(TablesBatch::default(), false)?;
        self.result.evict();
        self.records.evict();
        Ok(())
    }

    fn commit(&mut self, mut batch: TablesBatch, is_durable: bool) -> Result<(), RunError> {
        self.records.commit_into(&mut batch).map_err(relation_failed)?;
        self.result.commit_into(&mut batch).map_err(state_failed)?;
        self.tables.commit(batch, is_durable).map_err(state_failed)?;
        self.result.committed();
        Ok(())
    }

    /// Stores a checkpoint at the position of the `old` state. The indexes are filled again when the table runs.
    fn finish(
        mut self,
        old: &Tables,
        identity: &TableIdentity,
        progress: CheckpointSummary,
        shortened: Option<Shortened>,
        is_erased: bool,
    ) -> Result<(), RunError> {
        let mut batch = TablesBatch::default();
        let meta = self.tables.table(META).map_err(state_failed)?;
        // The old metadata is copied, except what describes the old files or changes, and failures that can quote
        // erased values.
        for entry in old.table(META).map_err(state_failed)?.scan(&[]) {
            let (key, value) = entry.map_err(lost)?;
            let has_erased_values = is_erased && key == FAILURES;
            if !has_erased_values && ![CHUNKS, ERASED_KEYS, OLDEST, REJECTED, SHORTENED].contains(&&key[..]) {
                batch.put(&meta, &key, value).map_err(state_failed)?;
            }
        }

        let progress =
            CheckpointSummary { rows: self.result.count(), result_bytes: self.result.total_bytes(), ..progress };
        batch.put(&meta, PROGRESS, progress.encode()).map_err(state_failed)?;
        batch.put(&meta, IDENTITY, identity.encode()).map_err(state_failed)?;
        batch.put(&meta, REJECTED, self.context.shared.status.rejected().encode()).map_err(state_failed)?;
        Shortened::commit_into(shortened, &meta, &mut batch)?;
        self.commit(batch, true)
    }
}
