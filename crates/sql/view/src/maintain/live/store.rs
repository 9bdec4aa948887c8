//! Opens a table or view from its last checkpoint, takes new checkpoints, and keeps its memory within its share of the
//! budget.
//!
//! A running relation (`Live`) changes three things in memory: its position in the log (`input`), the data of its
//! operators (`state`), and its rows (`output`). If they were stored separately, a crash could lose a record or count
//! it twice. So a *checkpoint* writes all three to the key-value store in one atomic batch.
//!
//! For example, a view takes a checkpoint at LSN 100, and crashes at LSN 130. `open` restores all three parts as of LSN
//! 100, and the view reads the later records again. That needs its input, so each checkpoint reports how far the view
//! is stored: to retention in `stored_offsets`, and to the tables and views that it reads in `hold`.
//!
//! A checkpoint is due after an interval, or earlier if much is unstored (*dirty*), or if the input since the last one
//! may soon be unavailable (`Unstored::OnlyCopy`). Only what is stored can be evicted from memory. A relation that
//! exceeds its share therefore takes a checkpoint, and then evicts its largest parts first. One whose input has
//! paused evicts all but a little, so that the memory of a load returns to the system.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_dataflow::Work;
use daybook_kv::TablesBatch;

use super::Live;
use super::input::LiveInput;
use super::output::LiveOutput;
use super::state::{LiveState, Unstored};
use crate::maintain::run_context::RunContext;
use crate::resources::disk_budget::DiskBudget;
use crate::state::OpenStore;
use crate::state::contained_events::ContainedEvents;
use crate::state::table::StoredTable;
use crate::store::checkpoint::{
    CheckpointSummary, DEFINITION, LoadedCheckpoint, META, PROGRESS, TOPICS, check_definition, encode_topics,
    open_tables, read_meta,
};
use crate::store::state_dir::{has_checkpoint, mark_checkpointed};
use crate::types::run_error::{RunError, state_failed};
use crate::types::status::ViewState;

/// One eviction frees about half of the operators' state, or another part.
const EVICTIONS_MAX: usize = 10;
/// Less than this is not worth a checkpoint or a file.
const WRITE_BYTES_MIN: usize = 64 * 1024;
/// A relation that has not changed for [`IDLE_TIME_MIN`] keeps at most this much of what it has stored.
const IDLE_BYTES_MAX: usize = 16 * 1024 * 1024;
const IDLE_TIME_MIN: Duration = Duration::from_secs(10);

/// The memory of a relation that it can free without a checkpoint.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MemoryPart {
    Operators,
    Rows,
    History,
    WriteBuffer,
}

impl MemoryPart {
    const ALL: [Self; 4] = [Self::Operators, Self::Rows, Self::History, Self::WriteBuffer];
}

impl<'a> Live<'a> {
    /// Continues from the last checkpoint, or starts empty. `open_store` is that of the earlier run.
    pub fn open(context: &'a RunContext, open_store: Option<OpenStore>) -> Result<Self, RunError> {
        let _measured = context.measure(Work::Other);
        let is_from_disk = open_store.is_none();
        let (tables, rows) = match open_store {
            Some(OpenStore { tables, rows }) => (tables, Some(rows)),
            None => (open_tables(&context.dir, &context.options)?, None),
        };
        let meta = tables.table(META).map_err(state_failed)?;
        check_definition(&meta, context.compiled.definition_hash)?;
        let found = read_meta(&meta, &context.options)?;
        let is_new = found.is_none();
        if !is_new {
            mark_checkpointed(&context.dir);
        } else if has_checkpoint(&context.dir) {
            return Err(RunError::Rebuild("the stored state is damaged: its checkpoint is missing".to_owned()));
        }

        let LoadedCheckpoint { position, progress, topics, rejected } =
            found.unwrap_or_else(|| LoadedCheckpoint::nothing(&context.options));
        let lsn = position.lsn;
        let phase = progress.phase;
        context.migrate_table(&tables, &meta, lsn)?;
        let table = match context.compiled.table() {
            Some(table) => {
                let statement = &context.definition.select;
                Some(StoredTable::open(table, statement, &context.shard, &tables, &meta, &position)?)
            }
            None => None,
        };
        let input = LiveInput::open(context, (&tables, &meta), position, phase)?;
        if !is_new && !input.upstreams().can_continue() {
            return Err(RunError::Reload("it was stopped while it loaded its input".to_owned()));
        }

        let records = table.as_ref().map(|table| Arc::clone(&table.records));
        let state = LiveState::open(context, tables.clone(), records, progress.has_stepped)?;
        let output = LiveOutput::open(context, (&tables, &meta), state.dataflow(), (lsn, progress), (table, rows))?;
        if !is_new && is_from_disk {
            tracing::info!(view = %context.shared.name(), %lsn, "view resumes from its checkpoint");
        }

        *context.shared.status.rejected() = rejected;
        let mut about = context.shared.status.details();
        about.names = topics;
        about.report.missed = input.missed();
        about.report.has_lost_input = false;
        about.ends = input.position().partitions.iter().map(|(partition, cut)| (*partition, cut.end.0)).collect();
        about.stored_offsets = if phase.is_exact() { input.position().first_unread() } else { Default::default() };
        about.stored_expiry = input.next_expiry();
        about.checkpoint = (!is_new).then_some((lsn, progress.time));
        drop(about);
        if phase.is_exact() {
            context.shared.status.set_state(ViewState::Live);
            context.shared.lsn.send_replace(lsn);
            context.shared.hold.set(lsn);
        }
        let disk = DiskBudget::new(tables.disk_bytes(), phase);
        Ok(Self {
            context,
            phase,
            input,
            state,
            output,
            disk,
            cleaning: None,
            inherited: Default::default(),
            lacks_column: false,
            pace: Default::default(),
            ticked: Instant::now(),
            changed_at: Some(Instant::now()),
        })
    }

    /// Takes the last checkpoint of this run, and passes the store to the next one.
    pub fn close(mut self) -> Result<(), RunError> {
        self.checkpoint()?;
        let relation = &self.context.shared;
        drop(self);
        if let Some(state) = relation.states.withdraw() {
            relation.registration.pass_store(state.into_open_store());
        }
        Ok(())
    }

    /// Makes everything up to the position durable.
    pub fn checkpoint(&mut self) -> Result<(), RunError> {
        let _measured = self.context.measure(Work::Checkpoint);
        let has_deferred_input = self.state.dataflow().has_deferred_input();
        let has_unchecked = self.input.contained.as_ref().is_some_and(ContainedEvents::has_unchecked);
        assert!(
            !(self.phase.is_exact() && (has_deferred_input || has_unchecked)),
            "a readable view has not processed all of its input"
        );

        for partition in self.input.keyed_partitions(self.phase) {
            self.state.forget_deleted_keys(&partition)?;
        }

        self.output.forget_former_keys();

        let shared = &self.context.shared;
        let mut batch = TablesBatch::default();
        let meta = self.state.tables().table(META).map_err(state_failed)?;
        self.input.commit_into(&meta, &mut batch)?;
        self.state.commit_into(&mut batch)?;

        let (rows, result_bytes) = self.output.size();
        let time = self.context.now();
        let progress =
            CheckpointSummary { phase: self.phase, has_stepped: self.state.has_stepped(), rows, result_bytes, time };
        self.output.commit_into(&meta, progress, &mut batch)?;
        batch.put(&meta, PROGRESS, progress.encode()).map_err(state_failed)?;
        batch.put(&meta, DEFINITION, self.context.compiled.definition_hash.to_be_bytes()).map_err(state_failed)?;
        batch.put(&meta, TOPICS, encode_topics(&shared.status.details().names)).map_err(state_failed)?;

        self.check_disk(&batch)?;
        self.state.commit(batch)?;
        self.output.committed();
        self.input.committed();

        let position = self.input.position();
        // Retention removes records once the views have stored them. A state in the middle of a build or a step can
        // lack records that another member has, so only an exact one reports its offsets.
        if self.phase.is_exact() {
            shared.hold.set(position.lsn);
            let mut about = shared.status.details();
            about.stored_offsets = position.first_unread();
            about.stored_expiry = self.input.next_expiry();
        }
        shared.status.details().checkpoint = Some((position.lsn, time));
        self.state.report();

        self.fit_memory_share()?;
        shared.status.note_checkpoint();
        Ok(())
    }

    /// Fails if the view grows, and `batch` would take disk space or open files that others need.
    fn check_disk(&mut self, batch: &TablesBatch) -> Result<(), RunError> {
        let context = self.context;
        let id = context.shared.links().id;
        let owner = id.and_then(|id| context.shared.owner_check.limited_owner(id));
        context.memory.set_owner(owner.clone());
        let stored_bytes = self.state.tables().disk_bytes();
        let enter =
            |bytes, open_files| self.disk.enter(context.disk(), (&context.storage, &owner), (bytes, open_files));
        let used = enter(stored_bytes + batch.bytes() as u64, self.state.tables().open_files());

        // Clients may have read changes that the input cannot produce again.
        let must_store = self.phase.is_exact() && self.state.has_only_copy();
        if self.context.shared.is_table || must_store {
            return Ok(());
        }

        // A stalled view closes its files.
        used.check_open_files().inspect_err(|_| _ = enter(stored_bytes, 0))?;

        // A first build that stops while it loads the rows of its upstreams cannot continue there. Its state is then
        // useless, and may be removed to free the disk.
        let discards_state = !self.phase.was_exact() && !self.input.upstreams().can_continue();
        let admitted = self.disk.admit(context.disk(), used, stored_bytes, batch.bytes() as u64);
        admitted.map_err(|shortage| shortage.into_error(discards_state))
    }

    pub(super) fn checkpoint_if_due(&mut self) -> Result<(), RunError> {
        if self.is_checkpoint_due() { self.checkpoint() } else { Ok(()) }
    }

    /// Stores the state at once if records that were read since the last checkpoint have been removed from the log.
    pub(super) fn checkpoint_if_input_trimmed(&mut self) -> Result<(), RunError> {
        if !self.input.has_lost_unstored_records() {
            return Ok(());
        }
        self.state.note_unstored(Unstored::OnlyCopy);
        self.checkpoint_if_due()
    }

    /// Stores the state at once if an input topic was compacted since the last checkpoint.
    pub(super) fn checkpoint_if_input_compacted(&mut self) -> Result<(), RunError> {
        if self.input.is_compacted_since_checkpoint() {
            self.state.note_unstored(Unstored::OnlyCopy);
        }
        self.checkpoint_if_due()
    }

    pub(super) fn is_checkpoint_due(&mut self) -> bool {
        if self.output.take_changed() {
            self.state.note_unstored(Unstored::Changes);
        }

        let options = &self.context.options;
        // A live relation has a smaller limit of dirty bytes than one that is being built. While it fills a new index,
        // it uses the larger one. Otherwise each batch of the index would need a sync, and would be written to the
        // store's journal first.
        let is_live = self.phase.is_exact() && !self.output.is_filling_index();
        let bytes_max = if is_live { options.live_dirty_bytes_max } else { options.dirty_bytes_max };
        let dirty_bytes = self.input.dirty_bytes() + self.state.dirty_bytes() + self.output.dirty_bytes();
        // A checkpoint is due by time, or if a relation with readers could soon not repeat its steps after a crash, or
        // if its inputs keep many changes for it, or if too much is unstored.
        self.state.is_overdue()
            || self.state.is_far_behind(self.input.position().lsn)
                && self.phase.is_exact()
                && self.context.shared.held_after().is_some()
            || self.phase.is_exact() && self.input.upstreams().hold_many_changes()
            || dirty_bytes > bytes_max
            || self.exceeds_memory_share(dirty_bytes)
    }

    /// Evicts what is stored, starting with the largest part, until the relation fits into its share.
    pub(super) fn fit_memory_share(&mut self) -> Result<(), RunError> {
        // `claim` reports the present size to the budget of all relations, and returns the share of this one.
        let bytes_max = self.context.memory.claim(self.memory_bytes());
        // A range that loses its chunks is expensive to write again, so the other parts are evicted first.
        self.output.maintain_chunks(bytes_max / 2);
        self.evict_down_to(bytes_max)
    }

    /// Whether [`Self::evict_if_idle`] will free memory, unless the relation changes again.
    pub(super) fn awaits_idle_eviction(&self) -> bool {
        self.changed_at.is_some() && self.memory_bytes() > IDLE_BYTES_MAX
    }

    pub(super) fn evict_if_idle(&mut self) -> Result<(), RunError> {
        let is_stored = self.state.is_stored();
        match self.changed_at.take_if(|changed_at| is_stored && changed_at.elapsed() >= IDLE_TIME_MIN) {
            Some(_) => self.evict_down_to(IDLE_BYTES_MAX + self.unevictable_bytes()),
            None => Ok(()),
        }
    }

    fn evict_down_to(&mut self, bytes_max: usize) -> Result<(), RunError> {
        let mut parts = MemoryPart::ALL.map(|part| (part, self.bytes_of(part)));
        let mut remaining = self.unevictable_bytes();

        for _ in 0..EVICTIONS_MAX {
            parts.sort_unstable_by_key(|(_, bytes)| Reverse(*bytes));
            let (part, before) = parts[0];
            if before == 0 || remaining + parts.iter().map(|(_, bytes)| bytes).sum::<usize>() <= bytes_max {
                break;
            }

            // Only the operators free more when they are asked again.
            let left = self.evict(part)?;
            let is_exhausted = part != MemoryPart::Operators || left >= before;
            parts[0].1 = if is_exhausted { 0 } else { left };
            remaining += left - parts[0].1;
            self.context.memory.claim(remaining + parts.iter().map(|(_, bytes)| bytes).sum::<usize>());
        }
        Ok(())
    }

    /// Returns the size of what remains of `part`.
    fn evict(&mut self, part: MemoryPart) -> Result<usize, RunError> {
        match part {
            MemoryPart::Operators => self.state.evict(),
            MemoryPart::Rows => self.output.evict_rows(),
            MemoryPart::History => self.output.evict_history(),
            MemoryPart::WriteBuffer if self.bytes_of(part) < WRITE_BYTES_MIN => {}
            MemoryPart::WriteBuffer => return self.state.tables().flush_buffer().map(|()| 0).map_err(state_failed),
        }
        Ok(self.bytes_of(part))
    }

    /// Whether the relation must store `dirty_bytes` now, so that it can evict them.
    fn exceeds_memory_share(&self, dirty_bytes: usize) -> bool {
        if dirty_bytes < WRITE_BYTES_MIN {
            return false;
        }

        let bytes = self.memory_bytes();
        let bytes_max = self.context.memory.claim(bytes);
        bytes > bytes_max && dirty_bytes > bytes_max / 4
    }

    fn memory_bytes(&self) -> usize {
        let evictable: usize = MemoryPart::ALL.into_iter().map(|part| self.bytes_of(part)).sum();
        evictable + self.unevictable_bytes()
    }

    fn unevictable_bytes(&self) -> usize {
        self.input.dirty_bytes() + self.output.unevictable_bytes() + self.output.chunk_bytes()
    }

    fn bytes_of(&self, part: MemoryPart) -> usize {
        match part {
            MemoryPart::Operators => self.state.bytes(),
            MemoryPart::Rows => self.output.row_bytes(),
            MemoryPart::History => self.output.history_bytes(),
            MemoryPart::WriteBuffer => self.state.tables().buffered_bytes(),
        }
    }
}
