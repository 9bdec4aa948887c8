//! Offline repair of a data directory: finds all damage in the log, the index store and the segments, and removes it.
//!
//! Nothing changes before the whole loss is known and accepted. The damaged files are kept by hard links. Each step is
//! atomic, so an interrupted repair can be repeated.
//!
//! The *index store* has the state of the last checkpoint, and can be rebuilt only if the log is complete since LSN 0.
//! A `Salvage` is the part of a damaged log that can be kept. A *mismatch* is a range of offsets that only shard 0 or
//! only the data shard with the records still has. If entries are lost, the node begins a new branch of its history.
//!
//! A *checkpoint* is the state on disk as of one entry, and a start applies the later entries to it. The index store is
//! its key-value part, which also lists the segments (`FileEnds`). Shard 0 orders all writes, and a *data shard* is a
//! further log with the records of some partitions. The *position* of a data shard is the last of its entries that
//! shard 0 refers to. `align_replica` compares the states of the two, and returns their mismatches.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use daybook::{DAMAGED_PREFIX, DataDir, SHARD};
use daybook_kv::{KvError, Op, Space, Store};
use daybook_segment::{FileEnds, PARTITIONS_DIR, PartitionStore};
use daybook_settings::TierSettings;
use daybook_shard::{OpenStorageError, Storage};
use daybook_state::apply::{DerivedState, Mismatch, RestoreError, ShardState};
use daybook_tier::{DamagedChunks, TierOptions, offline_disk};
use daybook_types::{Lsn, Offset, PartitionId, PartitionIndex, ShardId};

use crate::member::{tier_directory, tier_options};
pub use daybook_wal::Loss;
use daybook_wal::{Record, Salvage};
use daybook_world::{Clock, Disk, RealClock};
use rustix::io::Errno;

use crate::inspect::{Said, Verified, appended_batches, apply, decode, read_index, read_log};
use crate::new_history::{self, Succession};
use crate::recover::is_recovering;
use crate::stopped_shard::{WHOLE_LOG, stored_data_shards};

/// The damage that was found.
#[derive(Debug, Default)]
pub struct Report {
    /// Shard 0, and then the replicas of data shards. One that cannot be repaired is the last.
    pub shards: Vec<ShardDamage>,
    /// How the remaining entries of the data shards differ from those of shard 0. Empty in a cluster.
    pub mismatches: Vec<Mismatch>,
    /// The node has other members, so it must get lost data from them instead of continuing without it.
    pub is_in_cluster: bool,
    /// The directory with the damaged files. `None` if nothing was changed.
    pub saved_in: Option<PathBuf>,
}

#[derive(Debug, Default)]
pub struct ShardDamage {
    pub shard: ShardId,
    /// A node without other members needs this data shard, but has no directory for it.
    pub is_missing: bool,
    pub index: Option<IndexDamage>,
    pub log: Option<LogDamage>,
    pub segments: Vec<SegmentDamage>,
}

#[derive(Debug)]
pub struct IndexDamage {
    pub cause: String,
    /// The log has all entries since LSN 0. Otherwise no repair is possible, and other damage is not examined.
    pub can_be_rebuilt: bool,
}

#[derive(Debug)]
pub struct LogDamage {
    pub cause: String,
    pub loss: Option<Loss>,
    /// The time of the last entry with commands that is kept, in milliseconds since 1970; 0 if unknown.
    pub kept_until_ms: i64,
    /// The readable commands in the lost entries, counted by their name and topic.
    pub lost_commands: BTreeMap<String, u64>,
}

#[derive(Debug)]
pub struct SegmentDamage {
    pub cause: String,
    pub topic: String,
    pub partition: PartitionIndex,
    pub lost: Vec<Range<Offset>>,
}

/// What must change in one shard.
struct Plan {
    shard: ShardId,
    disk: Arc<dyn Disk>,
    kv: Arc<Store>,
    salvage: Option<Salvage>,
    rebuilds_index: bool,
    /// The list of segments of each damaged partition, and the indexes of the damaged ones in that list.
    partitions: BTreeMap<PartitionId, (FileEnds, Vec<usize>)>,
}

impl Report {
    pub fn is_damaged(&self) -> bool {
        self.loses_entries()
            || self
                .shards
                .iter()
                .any(|found| found.index.is_some() || found.log.is_some() || !found.segments.is_empty())
    }

    /// The shard whose index store cannot be rebuilt.
    pub fn unrepairable(&self) -> Option<ShardId> {
        let last = self.shards.last()?;
        last.index.as_ref().filter(|index| !index.can_be_rebuilt).map(|_| last.shard)
    }

    fn loses_entries(&self) -> bool {
        let loses = |found: &ShardDamage| found.is_missing || found.log.as_ref().is_some_and(|log| log.loss.is_some());
        self.shards.iter().any(loses) || !self.mismatches.is_empty()
    }

    fn loses_data(&self) -> bool {
        self.loses_entries() || self.shards.iter().flat_map(|found| &found.segments).any(|found| !found.lost.is_empty())
    }
}

/// Repairs the directory of a stopped node. If data would be lost, it only reports that, unless `accept_loss` is set and
/// the node is not in a cluster. `progress` receives byte counts.
pub fn repair(
    path: &Path,
    tier: &TierSettings,
    accept_loss: bool,
    mut progress: impl FnMut(u64),
) -> anyhow::Result<Report> {
    crate::follow_bucket::refuse_follower(path)?;
    let data = DataDir::open_existing(path)?;
    let tier = tier_options(tier);
    let mut report = Report::default();
    let plans = examine_all(&data, &tier, &mut report, &mut progress)?;

    // A member of a cluster must not lose anything that it has acknowledged, including its vote in Raft.
    let loses_vote = plans.iter().any(|plan| plan.salvage.as_ref().is_some_and(|salvage| salvage.loses_hard_state));
    let is_refused =
        if report.is_in_cluster { report.loses_data() || loses_vote } else { report.loses_data() && !accept_loss };
    if !report.is_damaged() || report.unrepairable().is_some() || is_refused {
        return Ok(report);
    }

    // These caches have copies of rows, which can be from records that the repair removes.
    for name in [daybook::COLUMN_CACHE_DIR, daybook::ROW_VERSIONS_DIR] {
        let cache = data.path.join(Storage::shard_dir(SHARD)).join(name);
        if report.loses_data() && cache.exists() {
            fs::remove_dir_all(&cache).with_context(|| format!("cannot remove {}", cache.display()))?;
        }
    }

    let saved = Saved { data: &data.path, dir: data.path.join(format!("{DAMAGED_PREFIX}{}", RealClock.now_ms())) };
    plans.into_iter().try_for_each(|plan| plan.execute(&saved))?;
    if report.loses_entries() {
        report.mismatches = new_history::begin_after_logs(&data, &tier, &Default::default(), Succession::AfterLoss)?;
    }
    report.saved_in = Some(saved.dir);
    Ok(report)
}

fn examine_all(
    data: &DataDir,
    tier: &TierOptions,
    report: &mut Report,
    progress: &mut dyn FnMut(u64),
) -> anyhow::Result<Vec<Plan>> {
    let (plan, mut main, found) = examine(data, tier, SHARD, WHOLE_LOG, None, progress)?;
    let mut plans = vec![plan];
    let mut positions = main.data_shard_positions();
    report.shards.push(found);
    report.is_in_cluster = main.derived().members().iter().count() > 1 && !is_recovering(&data.path);
    // The logs of a member of a cluster can end at different times, so they are compared only on a single node.
    positions.retain(|_, _| !report.is_in_cluster);

    for id in stored_data_shards(data)? {
        if report.unrepairable().is_some() {
            break;
        }

        let at = positions.remove(&id);
        let (plan, mut replica, found) =
            examine(data, tier, id, at.unwrap_or(WHOLE_LOG), Some(&main.derived()), progress)?;
        plans.push(plan);
        report.shards.push(found);
        if at.is_some() {
            report.mismatches.extend(main.align_replica(id, &mut replica, None)?);
        }
    }

    // The remaining data shards have no directory. One that shard 0 has never referred to has lost nothing.
    positions.retain(|_, at| *at > Lsn(0) && report.unrepairable().is_none());
    for shard in positions.into_keys() {
        let mut empty = ShardState::restore(&Arc::new(Store::in_memory()))?;
        report.shards.push(ShardDamage { shard, is_missing: true, ..ShardDamage::default() });
        report.mismatches.extend(main.align_replica(shard, &mut empty, None)?);
    }
    Ok(plans)
}

/// Also returns the state after the remaining entries up to `last`. A data shard takes the names of topics from `main`.
fn examine(
    data: &DataDir,
    tier: &TierOptions,
    shard: ShardId,
    last: Lsn,
    main: Option<&DerivedState>,
    progress: &mut dyn FnMut(u64),
) -> anyhow::Result<(Plan, ShardState, ShardDamage)> {
    let disk = offline_disk(tier, &tier_directory(data, shard), DamagedChunks::ReadAsZeros)?;
    let mut report = ShardDamage { shard, ..ShardDamage::default() };
    let (kv, mut state) = examine_index(&disk, data, &mut report)?;
    let derived = state.derived();
    let names = main.unwrap_or(&derived);

    let catalog = names.catalog();
    let checkpoint = *derived.applied().borrow();
    let salvage = examine_log(&*disk, &kv, &mut state, last, names, &mut report)?;
    if let Some(index) = &mut report.index {
        // The index store is damaged, so the log was applied to an empty state. That advances the state only if the log
        // is complete and has entries. Otherwise the index store cannot be rebuilt.
        index.can_be_rebuilt = *derived.applied().borrow() > checkpoint;
    }

    let mut plan =
        Plan { shard, disk, kv, salvage, rebuilds_index: report.index.is_some(), partitions: BTreeMap::new() };
    if plan.rebuilds_index {
        return Ok((plan, state, report));
    }

    let files = PartitionStore::open(Arc::clone(&plan.disk), &Storage::shard_dir(shard))?;
    for (id, ends) in Storage::file_ends(&plan.kv)? {
        for (number, segment) in ends.segments.iter().enumerate() {
            progress(segment.data_bytes);
            // With `false`, the segment is only examined. `Plan::execute` writes its replacement.
            let Some(found) = files.repair(id, *segment, false)? else { continue };
            let topic =
                catalog.topic_by_id(id.topic).map_or_else(|| id.topic.to_string(), |topic| topic.name.to_string());
            report.segments.push(SegmentDamage {
                cause: found.cause.to_string(),
                topic,
                partition: id.index,
                lost: found.lost,
            });
            plan.partitions.entry(id).or_insert_with(|| (ends.clone(), Vec::new())).1.push(number);
        }
    }
    Ok((plan, state, report))
}

impl Plan {
    fn execute(self, saved: &Saved<'_>) -> anyhow::Result<()> {
        let Self { shard, disk, kv, salvage, rebuilds_index, partitions } = self;
        let shard = Storage::shard_dir(shard);
        if let Some(salvage) = salvage {
            rewrite_log(&*disk, &shard, &salvage, saved)?;
        }

        if rebuilds_index {
            // The next start applies the whole log.
            saved.keep(&shard.join(PARTITIONS_DIR))?;
            saved.keep(&shard.join("index"))?;
            return Ok(disk.sync_dir(&shard)?);
        }

        let files = PartitionStore::open(disk, &shard)?;
        for (id, (mut ends, numbers)) in partitions {
            for number in numbers {
                let Some(found) = files.repair(id, ends.segments[number], true)? else { continue };
                found.files.iter().try_for_each(|file| saved.keep(file))?;
                ends.segments[number] = found.replacement.context("a repaired segment was not written")?;
            }
            kv.commit(vec![Op::Put { space: Space::Partitions, key: FileEnds::key(id), value: ends.encode().into() }])?;
        }
        Ok(())
    }
}

/// Whether an error reports damage in the index store, as opposed to, for example, missing permissions or a full disk.
pub fn is_index_damage(error: &anyhow::Error) -> bool {
    let is_from_index = error.chain().any(|cause| match (cause.downcast_ref(), cause.downcast_ref()) {
        (Some(OpenStorageError::Index(KvError::Locked { .. })), _) | (_, Some(RestoreError::Rules(_))) => false,
        (Some(OpenStorageError::Index(_) | OpenStorageError::Ends { .. }), _) | (_, Some(_)) => true,
        _ => cause.is::<KvError>(),
    });
    let code = error.chain().find_map(|cause| Errno::from_io_error(cause.downcast_ref::<io::Error>()?));
    // If the engine's version file is missing, it tries to create files that exist.
    is_from_index && code.is_none_or(|code| [Errno::NOENT, Errno::EXIST, Errno::IO].contains(&code))
}

/// Returns the checkpoint, or an empty store in memory if the index store is damaged.
fn examine_index(
    disk: &Arc<dyn Disk>,
    data: &DataDir,
    report: &mut ShardDamage,
) -> anyhow::Result<(Arc<Store>, ShardState)> {
    let read = |kv: Store| {
        let kv = Arc::new(kv);
        Storage::checkpoint_id(&kv)?;
        Storage::file_ends(&kv)?;
        read_index(&kv).map(|state| (kv, state))
    };
    let opened =
        Storage::open_index(disk, &data.path, &Storage::shard_dir(report.shard), daybook_kv::Options::default());
    match opened.map_err(anyhow::Error::from).and_then(read) {
        Err(error) if is_index_damage(&error) => {
            report.index = Some(IndexDamage { cause: error.to_string(), can_be_rebuilt: false });
            read(Store::in_memory())
        }
        found => found,
    }
}

fn has_partitions(disk: &dyn Disk, shard: ShardId) -> anyhow::Result<bool> {
    let dir = Storage::shard_dir(shard).join(PARTITIONS_DIR);
    Ok(disk.exists(&dir)? && !disk.list(&dir)?.is_empty())
}

/// Applies the entries up to `last` that can be kept to `state`. Returns a plan if the log is damaged.
fn examine_log(
    disk: &dyn Disk,
    kv: &Store,
    state: &mut ShardState,
    last: Lsn,
    names: &DerivedState,
    report: &mut ShardDamage,
) -> anyhow::Result<Option<Salvage>> {
    let checkpoint = Storage::checkpoint_id(kv)?;
    let mut apply = |entry: Record| if entry.lsn <= last { apply(state, entry) } else { Ok(None) };
    let cause = match read_log(disk, report.shard, checkpoint, &mut Verified::default(), &mut |_| {}) {
        Ok(entries) => return entries.into_iter().try_for_each(|entry| apply(entry).map(drop)).map(|()| None),
        Err(OpenStorageError::Damaged { damage }) => damage.to_string(),
        Err(OpenStorageError::Gap { next, first }) => format!("the log begins at LSN {first} instead of {next}"),
        Err(error) => return Err(error.into()),
    };
    let salvage = Salvage::plan(disk, &Storage::wal_dir(&Storage::shard_dir(report.shard)), checkpoint)?;
    if let Some(Loss { first, .. }) = salvage.loss {
        // Entries are lost, so the repair is safe only if the checkpoint is the latest one. The engine of the index
        // store silently returns to an earlier checkpoint if its own journal is damaged. That shows as segments without
        // any checkpoint, or as a WAL that has already purged the first missing entry. Continuing from there would
        // truncate the only copy of records.
        let had_checkpoint = checkpoint.is_none() && has_partitions(disk, report.shard)?;
        if report.index.is_some() || had_checkpoint || salvage.purged >= Some(first) {
            let index = report
                .index
                .take()
                .map_or("the index store has lost its last checkpoint".to_owned(), |index| index.cause);
            report.index = Some(IndexDamage { cause: format!("{index}; {cause}"), can_be_rebuilt: false });
            return Ok(None);
        }
    }
    let mut kept_until_ms = Storage::checkpoint_time(kv)?.0;
    for entry in salvage.entries() {
        kept_until_ms = apply(entry?)?.map_or(kept_until_ms, |time| time.0);
    }
    let catalog = names.catalog();
    let mut lost_commands = BTreeMap::new();
    for entry in salvage.lost_entries() {
        let Said::Commands(entry) = decode(entry?)? else { continue };
        for command in &entry.commands {
            let topic = appended_batches(command).first().map(|(partition, _)| partition.topic);
            let topic = topic.and_then(|id| catalog.topic_by_id(id)).map(|topic| format!(" to topic {}", topic.name));
            *lost_commands.entry(format!("{}{}", command.name(), topic.unwrap_or_default())).or_default() += 1;
        }
    }
    report.log = Some(LogDamage { cause, loss: salvage.loss, kept_until_ms, lost_commands });
    Ok(Some(salvage))
}

fn rewrite_log(disk: &dyn Disk, shard: &Path, salvage: &Salvage, saved: &Saved<'_>) -> anyhow::Result<()> {
    let wal = Storage::wal_dir(shard);
    for name in disk.list(&wal)?.iter().filter(|name| !name.ends_with(daybook_wal::SPARE_SUFFIX)) {
        saved.keep(&wal.join(name))?;
    }
    let views = shard.join(crate::sql_process::VIEWS_DIR);
    if let Some(loss) = salvage.loss.as_ref().filter(|_| saved.data.join(&views).is_dir()) {
        // A view can contain the effects of lost entries. Without its state, it is rebuilt. A table can be the only copy
        // of its rows, so it stays if it is known to be older.
        for entry in fs::read_dir(saved.data.join(&views))? {
            let entry = entry?;
            if entry.path().is_dir() && !daybook_view::is_table_before(&entry.path(), loss.first) {
                saved.keep(&views.join(entry.file_name()))?;
            }
        }
        disk.sync_dir(&views)?;
    }
    Ok(salvage.rewrite(disk)?)
}

/// The directory that receives what a repair replaces.
struct Saved<'a> {
    data: &'a Path,
    dir: PathBuf,
}

impl Saved<'_> {
    /// Links a file or moves a directory, if it exists. `path` is relative to the data directory.
    fn keep(&self, path: &Path) -> anyhow::Result<()> {
        let from = self.data.join(path);
        let to = self.dir.join(path);
        let parent = to.parent().unwrap_or(&self.dir);
        let keep = || {
            fs::create_dir_all(parent)?;
            if from.is_dir() {
                fs::rename(&from, &to)?;
            } else if from.exists() {
                // The WAL can be on another device.
                fs::hard_link(&from, &to).or_else(|error| match error.kind() {
                    io::ErrorKind::CrossesDevices => fs::copy(&from, &to).and_then(|_| File::open(&to)?.sync_all()),
                    _ => Err(error),
                })?;
            }
            File::open(parent)?.sync_all()
        };
        keep().with_context(|| format!("can't keep {} as {}", from.display(), to.display()))
    }
}
