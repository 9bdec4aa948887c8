//! View checkpoints. Operator state, result, change window and position are written in one atomic batch.
//!
//! The format is described in `docs/formats/views.md`. `rebuild.rs` handles state that cannot be used.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use daybook_codec::{Layout, Reader, ToEnd, Writer};
use daybook_dataflow::{CompileError, DataflowError, StateTables};
use daybook_kv::{Table, Tables, TablesBatch, TablesError, TablesOptions};
use daybook_shards::MissedOffsets;
use daybook_types::{Lsn, TimestampMs, TopicId};

use crate::change_history::Window;
use crate::changelog::{Changelog, ChangelogKey};
use crate::compiled::refused;
use crate::failing_rows::FailingRows;
use crate::failure_history::FailureHistory;
use crate::index::Indexes;
use crate::position::Position;
use crate::rejected::RejectedRecords;
use crate::removed_input::StoredInput;
use crate::result::ResultRows;

use crate::runner::{RunError, Runner};
use crate::shared::Published;
use crate::step::{InputRelation, Live, cannot_encode, relation_failed, state_failed};
use crate::table::{IDENTITY, StoredTable};
use crate::upstream::Upstream;

pub(crate) const META: &str = "view";
pub(crate) const RESULT: &str = "result";

const DEFINITION: &[u8] = b"definition";
const POSITION: &[u8] = b"position";
pub(crate) const PROGRESS: &[u8] = b"progress";
const TOPICS: &[u8] = b"topics";
pub(crate) const REJECTED: &[u8] = b"rejected";
const FAILURES: &[u8] = b"failures";
const MISSED: &[u8] = b"missed";
pub(crate) const OLDEST: &[u8] = b"oldest";
const HISTORIES: &[u8] = b"histories";
/// Followed by the relation's id.
const DECODER: &str = "decoder ";

/// An empty file beside the store. The store takes a damaged journal for a torn one, and can then look new.
const MARKER_FILE: &str = "checkpointed";

const FORMAT_VERSION: u8 = 1;

/// Checkpoint metadata other than the position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub is_exact: bool,
    pub was_exact: bool,
    pub has_stepped: bool,
    pub rows: u64,
    pub result_bytes: u64,
    pub time: TimestampMs,
}

/// The metadata loaded from a checkpoint.
pub(crate) struct LoadedCheckpoint {
    pub position: Position,
    pub progress: Progress,
    topics: BTreeMap<TopicId, String>,
    rejected: RejectedRecords,
}

impl<'a> Live<'a> {
    /// Opens the stored state, or starts empty.
    pub fn open(runner: &'a Runner) -> Result<Self, RunError> {
        let tables = open_tables(runner)?;
        let meta = tables.table(META).map_err(state_failed)?;
        check_definition(runner, &meta)?;
        let found = read_meta(runner, &meta)?;
        let is_new = found.is_none();
        if !is_new {
            mark_checkpointed(&runner.dir);
        } else if has_checkpoint(&runner.dir) {
            return Err(RunError::Rebuild("the stored state is damaged: its checkpoint is missing".to_owned()));
        }

        let found = found.unwrap_or_else(|| LoadedCheckpoint::nothing(runner));
        let table = StoredTable::open(runner, &tables, &meta, &found.position)?;
        let records = table.as_ref().map(|table| Arc::clone(&table.records));
        let views = Upstream::open_all(runner, &tables, meta.get(HISTORIES).map_err(lost)?)?;
        if !is_new && !found.progress.is_exact && views.iter().any(|upstream| upstream.consumed.is_none()) {
            return Err(RunError::Reload("it was stopped in the middle of a large step".to_owned()));
        }

        let state = StateTables::stored(tables.clone());
        let dataflow = runner.compiled.dataflow(state).map_err(|error| match error {
            CompileError::StateOfAnotherPlan => RunError::Rebuild(error.to_string()),
            CompileError::State(error) => RunError::Rebuild(error.to_string()),
            error => RunError::Stalled(format!("{}; drop the view and create it again", refused(error))),
        })?;
        let codec = runner.compiled.codec(&runner.compiled.schema(&dataflow), dataflow.key()).map_err(cannot_encode)?;
        let codec = Arc::new(codec);

        let inputs = open_inputs(runner, &meta)?;
        let missed = read_missed(&meta)?;
        let LoadedCheckpoint { position, progress, topics, rejected } = found;
        let result = tables.table(RESULT).map_err(state_failed)?;
        let bytes_max = runner.memory.claim(progress.result_bytes as usize);
        let result = ResultRows::open(result, progress.rows as i64, progress.result_bytes, bytes_max).map_err(lost)?;
        let (window, held) = Window::open(runner, &tables, &codec, (position.lsn, progress.is_exact))?;
        if !is_new {
            tracing::info!(view = %runner.shared.name(), lsn = %position.lsn, "view resumes from its checkpoint");
        }

        let key =
            ChangelogKey::new(codec.schema(), dataflow.unique_keys(), dataflow.key(), runner.definition.key.as_deref());
        let key = key.map_err(|error| RunError::Stalled(format!("{error}; set the option to existing columns")))?;
        let changelog = runner
            .definition
            .topic
            .as_ref()
            .map(|(topic, partitions)| Changelog::new(topic, *partitions, key, runner.definition.format));

        let kept = Published {
            tables: tables.clone(),
            codec: Arc::clone(&codec),
            result,
            indexes: Indexes::open(&tables, &codec)?,
            window,
            held,
            failing: FailingRows::open(&tables)?,
            lsn: position.lsn,
            is_exact: progress.is_exact,
            table,
        };
        *runner.shared.failures.lock() =
            FailureHistory::open(meta.get(FAILURES).map_err(lost)?, runner.definition.skips_errors)?;
        *runner.shared.kept.write() = Some(kept);
        *runner.shared.rejected.lock() = rejected;
        let mut about = runner.shared.about.lock();
        about.names = topics;
        (about.report.missed, about.report.has_lost_input) = (missed, false);
        about.ends = position.partitions.iter().map(|(partition, cut)| (*partition, cut.end.0)).collect();
        about.stored_offsets = position.first_unread();
        about.checkpoint = (!is_new).then_some((position.lsn, progress.time));
        drop(about);
        if progress.is_exact {
            *runner.shared.state.lock() = crate::ViewState::Live;
            runner.shared.lsn.send_replace(position.lsn);
            runner.shared.hold.set(position.lsn);
        }

        Ok(Self {
            runner,
            views,
            awaited: Lsn(0),
            has_found_topics: false,
            index_build: None,
            opened_at: runner.shard.applied().max(position.lsn),
            tables,
            dataflow,
            codec,
            inputs,
            table: records,
            catalog: runner.shard.catalog(),
            topics: BTreeMap::new(),
            stored_position: position.clone(),
            trim_count: runner.shard.trim_count(),
            is_checkpoint_urgent: false,
            position,
            is_exact: progress.is_exact,
            was_exact: progress.was_exact,
            has_stepped: progress.has_stepped,
            missed,
            is_compared: progress.is_exact || missed.count == 0,
            changelog,
            is_dirty: false,
            checkpointed: Instant::now(),
            ticked: Instant::now(),
            requested_tick: None,
        })
    }

    /// Stores the state at once if records that were read since the last checkpoint have been removed from the log.
    pub fn checkpoint_if_input_trimmed(&mut self) -> Result<(), RunError> {
        let shard = &self.runner.shard;
        let count = shard.trim_count();
        if std::mem::replace(&mut self.trim_count, count) == count {
            return Ok(());
        }

        self.is_checkpoint_urgent |= self.position.partitions.iter().any(|(id, current)| {
            let stored = self.stored_position.partition(*id);
            let first_needed = stored.open.iter().map(|(_, first)| *first).fold(stored.end, Ord::min);
            stored != *current && shard.partition(*id).is_some_and(|ends| ends.start_offset > first_needed)
        });
        if self.is_checkpoint_due() { self.checkpoint() } else { Ok(()) }
    }

    /// The same after a compaction, which can also let the tombstones after the last checkpoint expire (decision 132).
    pub fn checkpoint_if_input_compacted(&mut self) -> Result<(), RunError> {
        let stored = &self.stored_position;
        let advanced = self.position.partitions.iter().filter(|(id, current)| stored.partition(**id) != **current);
        let topics: BTreeSet<_> = advanced.map(|(id, _)| id.topic).collect();

        self.is_checkpoint_urgent |= topics.into_iter().any(|id| {
            self.catalog.topic_by_id(id).is_some_and(|topic| topic.settings.is_compacted())
                && self.runner.shard.last_removal(id, true) > stored.lsn
        });
        if self.is_checkpoint_due() { self.checkpoint() } else { Ok(()) }
    }

    pub fn is_checkpoint_due(&self) -> bool {
        let options = &self.runner.options;
        let is_late = self.is_dirty && self.checkpointed.elapsed() >= options.checkpoint_interval;
        let kept = self.runner.shared.kept.read();
        let kept_bytes = kept.as_ref().map_or(0, |kept| {
            kept.result.dirty_bytes()
                + kept.indexes.dirty_bytes
                + kept.window.dirty_bytes()
                + kept.failing.dirty_bytes()
        });
        let bytes_max = if self.is_exact { options.live_dirty_bytes_max } else { options.dirty_bytes_max };
        let is_temporary = self.runner.version == Lsn(0);
        let is_urgent = self.is_checkpoint_urgent && !is_temporary;
        drop(kept);

        let dirty_bytes = kept_bytes + self.consumed_bytes() + self.dataflow.dirty_bytes();
        is_urgent
            || is_late
            || self.holds_many_changes()
            || dirty_bytes > bytes_max
            || self.exceeds_memory_share(dirty_bytes)
    }

    /// Makes everything up to the position durable.
    pub fn checkpoint(&mut self) -> Result<(), RunError> {
        self.forget_deleted_keys()?;

        let shared = &self.runner.shared;
        let mut batch = TablesBatch::default();
        self.dataflow.commit_into(&mut batch).map_err(commit_failed)?;
        self.table.iter().try_for_each(|table| table.lock().commit_into(&mut batch)).map_err(relation_failed)?;
        self.views.iter_mut().try_for_each(|upstream| upstream.commit_into(&mut batch))?;
        let meta = self.tables.table(META).map_err(state_failed)?;
        let time = self.runner.now();
        {
            let kept = shared.kept.read();
            let kept = kept.as_ref().expect("the view is open while it is followed");
            kept.result.commit_into(&mut batch).map_err(state_failed)?;
            kept.indexes.commit_into(&mut batch)?;
            kept.failing.commit_into(&mut batch)?;
            if let Some(table) = &kept.table {
                batch.put(&meta, IDENTITY, table.identity.encode()).map_err(state_failed)?;
            }
            kept.window.commit_into(&self.tables, (&self.codec, &kept.held), &mut batch)?;

            let progress = Progress {
                is_exact: self.is_exact,
                was_exact: self.was_exact,
                has_stepped: self.has_stepped,
                rows: kept.result.count(),
                result_bytes: kept.result.total_bytes(),
                time,
            };
            self.put_meta(&meta, progress, &mut batch).map_err(state_failed)?;
        }
        self.tables.commit(batch, true).map_err(state_failed)?;
        mark_checkpointed(&self.runner.dir);
        if let Some(kept) = shared.kept.write().as_mut() {
            kept.result.committed();
            kept.indexes.committed();
            kept.window.committed();
            kept.failing.committed();
        }

        if self.is_exact {
            shared.hold.set(self.position.lsn);
        }
        (self.stored_position, self.is_checkpoint_urgent) = (self.position.clone(), false);
        (self.is_dirty, self.checkpointed) = (false, Instant::now());
        let mut about = shared.about.lock();
        about.stored_offsets = self.position.first_unread();
        about.checkpoint = Some((self.position.lsn, time));
        about.state_bytes = self.tables.disk_bytes();
        drop(about);

        self.fit_memory_share()?;
        shared.checkpoints.send_modify(|made| *made += 1);
        Ok(())
    }

    fn put_meta(&self, meta: &Table, progress: Progress, batch: &mut TablesBatch) -> Result<(), TablesError> {
        batch.put(meta, DEFINITION, self.runner.compiled.definition_hash.to_be_bytes().to_vec())?;
        batch.put(meta, POSITION, self.position.encode())?;
        batch.put(meta, PROGRESS, progress.encode())?;
        batch.put(meta, MISSED, [self.missed.count, self.missed.checksum].map(u64::to_be_bytes).concat())?;
        batch.put(meta, TOPICS, encode_topics(&self.runner.shared.about.lock().names))?;
        // In the middle of a step, the view has a part of some changes, and so continues no history.
        let histories = self.views.iter().map(|upstream| upstream.history.filter(|_| self.is_exact).unwrap_or(0));
        batch.put(meta, HISTORIES, Vec::from_iter(histories.flat_map(u64::to_be_bytes)))?;
        batch.put(meta, FAILURES, self.runner.shared.failures.lock().encode())?;
        batch.put(meta, REJECTED, self.runner.shared.rejected.lock().encode())?;
        for input in &self.inputs {
            batch.put(meta, decoder_key(input).as_bytes(), input.decoder.encode())?;
        }
        Ok(())
    }

    /// Periodic maintenance.
    pub fn tick(&mut self) {
        self.ticked = Instant::now();
        self.trim_changes();

        let shared = &self.runner.shared;
        let mut about = shared.about.lock();
        about.operators = self.dataflow.operators();
        about.state_bytes = self.tables.disk_bytes();
    }
}

pub(crate) fn open_tables(runner: &Runner) -> Result<Tables, RunError> {
    open_tables_in(runner, &runner.dir)
}

pub(crate) fn open_tables_in(runner: &Runner, dir: &Path) -> Result<Tables, RunError> {
    let make = std::fs::create_dir_all(dir);
    make.map_err(|error| RunError::Blocked(format!("can't create {}: {error}", dir.display())))?;

    let options = TablesOptions { cache: runner.options.block_cache.clone(), ..TablesOptions::default() };
    Tables::open(dir, options).map_err(|error| match error {
        TablesError::Locked { .. } => RunError::Reopen(error.to_string()),
        error => RunError::Rebuild(error.to_string()),
    })
}

/// The checkpoint is valid without the marker, so a failure only leaves it to the next checkpoint.
pub(crate) fn mark_checkpointed(dir: &Path) {
    let _ = std::fs::File::create_new(dir.join(MARKER_FILE));
}

pub(crate) fn has_checkpoint(dir: &Path) -> bool {
    dir.join(MARKER_FILE).exists()
}

/// What the last checkpoint has read, also if its operator state is unusable. `None` if that is unknown.
pub(crate) fn stored_input(runner: &Runner) -> Option<StoredInput> {
    let tables = open_tables(runner).ok()?;
    let meta = tables.table(META).ok()?;
    let found = read_meta(runner, &meta).ok()??;
    Some(StoredInput { topics: found.topics, missed: read_missed(&meta).ok()? })
}

fn check_definition(runner: &Runner, meta: &Table) -> Result<(), RunError> {
    match meta.get(DEFINITION).map_err(lost)? {
        Some(stored) if stored[..] != runner.compiled.definition_hash.to_be_bytes() => Err(RunError::Rebuild(
            "the columns of an input have changed, so the stored state cannot be used".to_owned(),
        )),
        _ => Ok(()),
    }
}

/// Returns `None` if nothing is stored yet.
pub(crate) fn read_meta(runner: &Runner, meta: &Table) -> Result<Option<LoadedCheckpoint>, RunError> {
    let get = |key: &[u8]| meta.get(key).map_err(lost);
    let (Some(position), Some(progress)) = (get(POSITION)?, get(PROGRESS)?) else { return Ok(None) };
    let malformed = || RunError::Rebuild("the stored state is malformed".to_owned());
    let position = Position::decode(position).map_err(|error| RunError::Rebuild(error.to_string()))?;
    let progress = Progress::decode(progress).ok_or_else(malformed)?;
    let topics = get(TOPICS)?.map_or_else(|| Some(BTreeMap::new()), decode_topics).ok_or_else(malformed)?;
    let max = runner.options.rejected_max;
    let rejected =
        get(REJECTED)?.map_or_else(|| Some(RejectedRecords::new(max)), |bytes| RejectedRecords::decode(bytes, max));
    Ok(Some(LoadedCheckpoint { position, progress, topics, rejected: rejected.ok_or_else(malformed)? }))
}

fn read_missed(meta: &Table) -> Result<MissedOffsets, RunError> {
    match meta.get(MISSED).map_err(lost)? {
        None => Ok(MissedOffsets::default()),
        Some(mut bytes) if bytes.len() == 16 => Ok(MissedOffsets { count: bytes.get_u64(), checksum: bytes.get_u64() }),
        Some(_) => Err(RunError::Rebuild("the stored state is malformed".to_owned())),
    }
}

fn open_inputs(runner: &Runner, meta: &Table) -> Result<Vec<InputRelation>, RunError> {
    let open = |relation: &Arc<daybook_relation::Relation>| {
        let decoder = runner.decoder(relation)?;
        let mut input = InputRelation { relation: Arc::clone(relation), decoder, reduced: None };
        if let Some(state) = meta.get(decoder_key(&input).as_bytes()).map_err(lost)? {
            input.decoder.restore(state).map_err(|error| RunError::Rebuild(error.to_string()))?;
        }
        Ok(input)
    };
    runner.compiled.inputs.iter().map(open).collect()
}

fn decoder_key(input: &InputRelation) -> String {
    format!("{DECODER}{}", input.relation.id())
}

pub(crate) fn lost(error: TablesError) -> RunError {
    RunError::Rebuild(error.to_string())
}

fn commit_failed(error: DataflowError) -> RunError {
    RunError::Blocked(format!("the state can't be stored: {error}"))
}

impl LoadedCheckpoint {
    fn nothing(runner: &Runner) -> Self {
        Self {
            position: Position::default(),
            progress: Progress::default(),
            topics: BTreeMap::new(),
            rejected: RejectedRecords::new(runner.options.rejected_max),
        }
    }
}

impl Progress {
    pub fn encode(self) -> Vec<u8> {
        let mut out = BytesMut::new();
        out.put_u8(FORMAT_VERSION);
        out.put_u8(u8::from(self.is_exact) | u8::from(self.was_exact) << 1 | u8::from(self.has_stepped) << 2);
        out.put_u64(self.rows);
        out.put_u64(self.result_bytes);
        // Reserved.
        out.put_u64(0);
        out.put_i64(self.time.0);
        out.into()
    }

    fn decode(mut bytes: Bytes) -> Option<Self> {
        let is_known = bytes.try_get_u8().ok()? == FORMAT_VERSION;
        let flags = bytes.try_get_u8().ok()?;
        let progress = Self {
            is_exact: flags & 1 != 0,
            was_exact: flags & 2 != 0,
            has_stepped: flags & 4 != 0,
            rows: bytes.try_get_u64().ok()?,
            result_bytes: bytes.try_get_u64().ok()?,
            time: TimestampMs(bytes.try_get_u64().and_then(|_reserved| bytes.try_get_i64()).ok()?),
        };
        (is_known && bytes.is_empty()).then_some(progress)
    }
}

fn encode_topics(topics: &BTreeMap<TopicId, String>) -> Bytes {
    let mut out = Writer::default();
    ToEnd::write(topics, &mut out);
    out.into_bytes()
}

fn decode_topics(bytes: Bytes) -> Option<BTreeMap<TopicId, String>> {
    ToEnd::read(&mut Reader::new(bytes)).ok()
}
