//! Offline repair of a data directory: finds all damage in the log and the segments, and removes it.
//!
//! Nothing changes before the whole loss is known and accepted. The damaged files are kept by hard links. Each step is
//! atomic, so an interrupted repair can be repeated.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use daybook::{DAMAGED_PREFIX, DataDir, SHARD};
use daybook_apply::ShardState;
use daybook_command::Command;
use daybook_kv::{Op, Space, Store};
use daybook_segment::{FileEnds, PartitionStore};
use daybook_settings::TierSettings;
use daybook_shard::{OpenStorageError, Storage};
use daybook_tier::{DamagedChunks, offline_disk};
use daybook_types::{Offset, PartitionId, PartitionIndex};
pub use daybook_wal::Loss;
use daybook_wal::Salvage;
use daybook_world::{Clock, Disk, RealClock};

use crate::inspect::{Said, Verified, apply, decode, read_index, read_log};

const NO_INDEX: &str = "the index store cannot be repaired; restore a backup with `daybook restore`";

/// The damage that was found.
#[derive(Debug, Default)]
pub struct Report {
    pub log: Option<LogDamage>,
    pub segments: Vec<SegmentDamage>,
    /// The node has other members, so it must get lost data from them instead of continuing without it.
    pub is_in_cluster: bool,
    /// The directory with the damaged files. `None` if nothing was changed.
    pub saved_in: Option<PathBuf>,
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

impl Report {
    pub fn is_damaged(&self) -> bool {
        self.log.is_some() || !self.segments.is_empty()
    }

    fn loses_data(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.loss.is_some())
            || self.segments.iter().any(|found| !found.lost.is_empty())
    }
}

/// Repairs the directory of a stopped node. If data would be lost, it only reports that, unless `accept_loss` is set and
/// the node is not in a cluster. `progress` receives byte counts. Fails if the index store is damaged.
pub fn repair(
    path: &Path,
    tier: &TierSettings,
    accept_loss: bool,
    mut progress: impl FnMut(u64),
) -> anyhow::Result<Report> {
    let data = DataDir::open_existing(path)?;
    let disk = offline_disk(tier, &data, DamagedChunks::ReadAsZeros)?;
    let shard = Storage::shard_dir(SHARD);
    let kv =
        Arc::new(Storage::open_index(&disk, &data.path, &shard, daybook_kv::Options::default()).context(NO_INDEX)?);
    let mut state = read_index(&kv).context(NO_INDEX)?;
    let catalog = state.derived().catalog();
    let mut report = Report::default();
    let salvage = examine_log(&*disk, &kv, &mut state, &mut report)?;
    report.is_in_cluster = state.derived().members().iter().count() > 1;

    let files = PartitionStore::open(Arc::clone(&disk), &shard)?;
    let mut damaged: BTreeMap<PartitionId, (FileEnds, Vec<usize>)> = BTreeMap::new();
    for (id, ends) in Storage::file_ends(&kv)? {
        for (number, segment) in ends.segments.iter().enumerate() {
            progress(segment.data_bytes);
            let Some(found) = files.repair(id, *segment, false)? else { continue };
            let topic =
                catalog.topic_by_id(id.topic).map_or_else(|| id.topic.to_string(), |topic| topic.name.to_string());
            report.segments.push(SegmentDamage {
                cause: found.cause.to_string(),
                topic,
                partition: id.index,
                lost: found.lost,
            });
            damaged.entry(id).or_insert_with(|| (ends.clone(), Vec::new())).1.push(number);
        }
    }
    let loses_vote = salvage.as_ref().is_some_and(|salvage| salvage.loses_hard_state);
    let is_refused =
        if report.is_in_cluster { report.loses_data() || loses_vote } else { report.loses_data() && !accept_loss };
    if !report.is_damaged() || is_refused {
        return Ok(report);
    }

    let saved = Saved { data: &data.path, dir: data.path.join(format!("{DAMAGED_PREFIX}{}", RealClock.now_ms())) };
    if let Some(salvage) = salvage {
        rewrite_log(&*disk, &salvage, &saved)?;
    }
    for (id, (mut ends, numbers)) in damaged {
        for number in numbers {
            let Some(found) = files.repair(id, ends.segments[number], true)? else { continue };
            found.files.iter().try_for_each(|file| saved.keep(file))?;
            ends.segments[number] = found.replacement.context("a repaired segment was not written")?;
        }
        kv.commit(vec![Op::Put { space: Space::Partitions, key: FileEnds::key(id), value: ends.encode().into() }])?;
    }
    report.saved_in = Some(saved.dir);
    Ok(report)
}

/// Applies the entries that can be kept to `state`. Returns a plan if the log is damaged.
fn examine_log(
    disk: &dyn Disk,
    kv: &Store,
    state: &mut ShardState,
    report: &mut Report,
) -> anyhow::Result<Option<Salvage>> {
    let checkpoint = Storage::checkpoint_id(kv).context(NO_INDEX)?;
    let cause = match read_log(disk, checkpoint, &mut Verified::default(), &mut |_| {}) {
        Ok(entries) => return entries.into_iter().try_for_each(|entry| apply(state, entry).map(drop)).map(|()| None),
        Err(OpenStorageError::Damaged { damage }) => damage.to_string(),
        Err(OpenStorageError::Gap { next, first }) => format!("the log begins at LSN {first} instead of {next}"),
        Err(error) => return Err(error.into()),
    };
    let salvage = Salvage::plan(disk, &Storage::wal_dir(&Storage::shard_dir(SHARD)), checkpoint)?;
    if let (Some(loss), Some(purged)) = (salvage.loss, salvage.purged) {
        ensure!(purged < loss.first, "the checkpoint at LSN {purged} is missing; {NO_INDEX}");
    }
    let mut kept_until_ms = Storage::checkpoint_time(kv)?.0;
    for entry in salvage.entries() {
        kept_until_ms = apply(state, entry?)?.map_or(kept_until_ms, |time| time.0);
    }
    let (catalog, mut lost_commands) = (state.derived().catalog(), BTreeMap::new());
    for entry in salvage.lost_entries() {
        let Said::Commands(entry) = decode(entry?)? else { continue };
        for command in &entry.commands {
            let topic = match command {
                Command::AppendBatch(append) => Some(append.partition.topic),
                Command::AppendToTransaction(append) => Some(append.partition.topic),
                Command::AppendEvents(append) => append.batches.first().map(|batch| batch.partition.topic),
                _ => None,
            };
            let topic = topic.and_then(|id| catalog.topic_by_id(id)).map(|topic| format!(" to topic {}", topic.name));
            *lost_commands.entry(format!("{}{}", command.name(), topic.unwrap_or_default())).or_default() += 1;
        }
    }
    report.log = Some(LogDamage { cause, loss: salvage.loss, kept_until_ms, lost_commands });
    Ok(Some(salvage))
}

fn rewrite_log(disk: &dyn Disk, salvage: &Salvage, saved: &Saved<'_>) -> anyhow::Result<()> {
    let shard = Storage::shard_dir(SHARD);
    let wal = Storage::wal_dir(&shard);
    for name in disk.list(&wal)?.iter().filter(|name| !name.ends_with(daybook_wal::SPARE_SUFFIX)) {
        saved.keep(&wal.join(name))?;
    }
    if salvage.loss.is_some() {
        // A view can contain the effects of lost entries. Without its state, it is rebuilt.
        saved.keep(&shard.join("views"))?;
        disk.sync_dir(&shard)?;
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
        let (from, to) = (self.data.join(path), self.dir.join(path));
        let parent = to.parent().unwrap_or(&self.dir);
        let keep = || {
            fs::create_dir_all(parent)?;
            if from.is_dir() {
                fs::rename(&from, &to)?;
            } else if from.exists() {
                fs::hard_link(&from, &to)?;
            }
            File::open(parent)?.sync_all()
        };
        keep().with_context(|| format!("can't keep {} as {}", from.display(), to.display()))
    }
}
