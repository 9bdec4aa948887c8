//! `daybook log verify` and `daybook log dump`, which read the data directory of a stopped node.
//!
//! The verification checks the WAL, the index store and all segments, and applies the log in memory. It thus finds the
//! damage that would stop the next start or a later read. The dump returns the entries of the WAL with their commands.
//!
//! The *index store* is the key-value store with the state of the last checkpoint. Shard 0 orders all writes, and a
//! *data shard* stores the records of the *spread* partitions. The *position* of a data shard is the last of its
//! entries that shard 0 refers to.
//!
//! A *checkpoint* is the state on disk as of one entry. A start loads it and applies the later entries of the WAL. The
//! *stream index* is the part of that state which says where each event is stored.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use daybook::{DataDir, SHARD};
use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{Command, Entry};
use daybook_handle::Order;
use daybook_kv::{Space, Store};
use daybook_segment::{PartitionStore, ReadError};
use daybook_settings::TierSettings;
use daybook_shard::{OpenStorageError, Storage, record_kind};
use daybook_state::apply::{DerivedState, ShardState};
use daybook_types::{Lsn, PartitionId, Position, ShardId, Term, TimestampMs};
use daybook_wal::{Content, Record, scan};
use daybook_world::{Disk, RealDisk};

use crate::member::tier_options;
use crate::stopped_shard::{StoppedShard, stored_data_shards};

/// Summary of the data that was verified without finding damage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    pub wal_records: u64,
    pub wal_bytes: u64,
    /// Bytes after the last complete record; the next start truncates them.
    pub wal_torn_bytes: u64,
    /// Damage in a part of the log that is no longer needed; the next start removes it.
    pub wal_harmless_damage: Option<String>,
    pub first_lsn: Option<Lsn>,
    pub last_lsn: Option<Lsn>,
    /// LSN of the last checkpoint.
    pub checkpoint: Lsn,
    pub topics: u64,
    pub partitions: u64,
    pub segments: u64,
    pub batches: u64,
    pub records: u64,
    pub segment_bytes: u64,
    pub index_entries: u64,
    pub streams: u64,
    pub events: u64,
    /// The replicas in the directory. The other fields describe shard 0.
    pub data_shards: Vec<(ShardId, Verified)>,
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dumped {
    pub lsn: Lsn,
    pub term: Term,
    pub bytes: usize,
    pub what: Said,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Said {
    Commands(Entry),
    /// A new leader's first entry.
    Blank,
    Members,
}

/// Reads the whole data directory at `path` and replays its log in memory, as a start does. Fails at the first damage
/// that would stop a start or a read. `progress` receives byte counts.
pub fn verify(path: &Path, tier: &TierSettings, mut progress: impl FnMut(u64)) -> anyhow::Result<Verified> {
    let data = DataDir::open_existing(path)?;
    let mut verify = |id| verify_shard(StoppedShard::open(&data, &tier_options(tier), id)?, &mut progress);
    let (mut verified, mut main) = verify(SHARD)?;

    // Only on a single node must each data shard exist and fit shard 0. The logs of a member of a cluster can end at
    // different times, and it stores only some shards.
    let mut needed = main.data_shard_positions();
    needed.retain(|_, at| *at > Lsn(0) && main.derived().members().iter().count() <= 1);
    for id in stored_data_shards(&data)? {
        let (found, mut replica) = verify(id).with_context(|| format!("data shard {id}"))?;
        verified.data_shards.push((id, found));

        // `align_replica` compares the two states in memory, and returns the offsets that only one of them has.
        if needed.remove(&id).is_some()
            && let Some(mismatch) = main.align_replica(id, &mut replica, None)?.first()
        {
            bail!("data shard {id} does not match shard 0 ({mismatch}); run `daybook log repair`");
        }
    }

    match needed.keys().next() {
        Some(id) => bail!("the directory of data shard {id} is missing; run `daybook log repair` to see what is lost"),
        None => Ok(verified),
    }
}

/// Verifies one shard. Also returns its state at the end of the log.
fn verify_shard(
    StoppedShard { id, disk, kv, .. }: StoppedShard,
    mut progress: impl FnMut(u64),
) -> anyhow::Result<(Verified, ShardState)> {
    let mut verified = Verified::default();
    let shard = Storage::shard_dir(id);
    let mut state = read_index(&kv)?;
    let checkpoint = Storage::checkpoint_id(&kv)?;
    let entries = match read_log(&*disk, id, checkpoint, &mut verified, &mut progress) {
        // `Storage::salvage` fails unless the damage is in a part of the log that is no longer needed.
        Err(OpenStorageError::Damaged { damage }) => {
            verified.wal_harmless_damage = Some(damage.to_string());
            let entries: Vec<_> =
                Storage::salvage(&*disk, &shard, checkpoint, damage)?.entries().collect::<Result<_, _>>()?;
            verified.last_lsn = entries.last().map(|entry| entry.lsn).or(checkpoint.map(|(_, lsn)| lsn));
            entries
        }
        entries => entries?,
    };
    let files = Storage::open_partitions(&disk, &shard, &kv)?;
    verify_derived_state(id, &state, &files, &mut verified, &mut progress)?;
    entries.into_iter().try_for_each(|entry| apply(&mut state, entry).map(drop))?;
    Ok((verified, state))
}

/// Calls `each` for every retained log entry from `from` up to `to`.
pub fn dump(
    path: &Path,
    shard: ShardId,
    from: Lsn,
    to: Option<Lsn>,
    mut each: impl FnMut(Dumped) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let data = DataDir::open_existing(path)?;
    let disk = RealDisk::open(&data.path)?;
    ensure!(
        disk.exists(&Storage::shard_dir(shard))?,
        "{} does not store shard {shard}; see `daybook cluster status`",
        path.display()
    );

    for scanned in scan(&disk, &Storage::wal_dir(&Storage::shard_dir(shard))) {
        let scanned = scanned?;
        let Content::Entry(record) = scanned.content else { continue };
        if record.lsn < from || to.is_some_and(|to| record.lsn >= to) {
            continue;
        }
        let bytes = record.payload.len();
        let lsn = record.lsn;
        let term = record.term;
        let what = decode(record).with_context(|| format!("{} byte {}", scanned.file.display(), scanned.byte))?;
        each(Dumped { lsn, term, bytes, what })?;
    }
    Ok(())
}

/// Reads every entry of the index store, and returns the checkpoint's state.
pub(crate) fn read_index(kv: &Arc<Store>) -> anyhow::Result<ShardState> {
    Space::ALL.into_iter().flat_map(|space| kv.scan(space, &[])).try_for_each(|entry| entry.map(drop))?;
    Storage::checkpoint_time(kv)?;
    ShardState::restore(kv).context("can't read the checkpoint's state")
}

/// Checks the whole log, and returns the entries that a start applies to `checkpoint`.
pub(crate) fn read_log(
    disk: &dyn Disk,
    shard: ShardId,
    checkpoint: Option<(Term, Lsn)>,
    verified: &mut Verified,
    progress: &mut impl FnMut(u64),
) -> Result<Vec<Record>, OpenStorageError> {
    let lsn = |id: Option<(Term, Lsn)>| id.map(|(_, lsn)| lsn);
    let dir = Storage::wal_dir(&Storage::shard_dir(shard));
    // A replica that has not started yet.
    if shard != SHARD && !disk.list(&Storage::shard_dir(shard))?.iter().any(|name| dir.ends_with(name)) {
        return Ok(Vec::new());
    }

    let mut scan = scan(disk, &dir);
    let mut entries = Vec::<Record>::new();
    // `purged` is the last entry that the WAL no longer has. Before the scan, that is the one before its first file.
    // The checkpoint must include it, or entries are missing between the two.
    let mut purged = lsn(scan.last_entry());
    for scanned in scan.by_ref() {
        match scanned?.content {
            Content::Entry(record) => {
                verified.wal_bytes += record.payload.len() as u64;
                progress(record.payload.len() as u64);
                verified.first_lsn = verified.first_lsn.or(Some(record.lsn));
                verified.last_lsn = Some(record.lsn);
                if Some(record.lsn) > lsn(checkpoint) {
                    entries.push(record);
                }
            }
            Content::Truncated { last } => {
                entries.retain(|entry| Some(entry.lsn) <= lsn(last));
                purged = purged.min(lsn(last));
            }
            Content::Purged { through } => purged = purged.max(Some(through.1)),
            Content::Mark => {}
        }
        verified.wal_records += 1;
    }
    verified.wal_torn_bytes = scan.torn().map_or(0, |cut| cut.bytes);
    Storage::check_continuity(lsn(checkpoint), purged)?;
    Ok(entries)
}

/// Applies an entry in memory. Returns its time, if it has commands.
pub(crate) fn apply(state: &mut ShardState, record: Record) -> anyhow::Result<Option<TimestampMs>> {
    let at = EntryId { term: record.term, lsn: record.lsn };
    let context = || format!("can't apply the entry at LSN {}", at.lsn);
    let Said::Commands(entry) = decode(record).with_context(context)? else {
        state.apply_empty(at);
        return Ok(None);
    };
    daybook_command::state_machine::catch_panic(|| state.apply(at, &entry)).flatten().with_context(context)?;
    Ok(Some(entry.time))
}

fn verify_derived_state(
    shard: ShardId,
    state: &ShardState,
    files: &PartitionStore,
    verified: &mut Verified,
    progress: &mut impl FnMut(u64),
) -> anyhow::Result<()> {
    let derived = state.derived();
    verified.checkpoint = *derived.applied().borrow();
    for topic in derived.catalog().topics() {
        verified.topics += 1;
        for id in topic.partition_ids() {
            let Some(log) = derived.log(id) else {
                ensure!(shard != SHARD, "a partition of a topic has no state");
                continue;
            };
            verified.partitions += 1;

            let (start, end, compaction) = log.look(|tail| (tail.start, tail.end, tail.compaction));
            // The later records of a spread partition are in its data shard.
            let end = derived.placement(id).map_or(end, |placement| placement.from);
            let start = start.min(end);
            let Some(partition) = files.get(id) else {
                ensure!(
                    start == end,
                    "{} partition {}: its files are missing, but its end offset is {end}",
                    topic.name,
                    id.index
                );
                continue;
            };
            let found = partition.verify(&mut *progress).map_err(|error| match error {
                ReadError::Disk(error) => anyhow::anyhow!("{error}"),
                damage => anyhow::anyhow!("{damage}; run `daybook log repair`"),
            })?;
            // If all records were deleted, there is no file.
            let file_end = partition.next_offset().unwrap_or(start);
            ensure!(
                file_end == end,
                "{} partition {}: its files end at offset {file_end}, but the checkpoint records {end}",
                topic.name,
                id.index
            );
            let compacted_to = partition.compacted_to();
            ensure!(
                compacted_to <= compaction.to,
                "{} partition {}: its files are compacted up to offset {compacted_to}, but the log records {}",
                topic.name,
                id.index,
                compaction.to
            );
            verified.segments += found.segments;
            verified.batches += found.batches;
            verified.records += found.records;
            verified.segment_bytes += found.bytes;
            verified.index_entries += found.index_entries;
        }
    }
    verify_streams(&derived, verified)
}

/// Checks the stream index: positions are skipped only where a restore or a similar loss of entries has recorded a gap,
/// every location is within its partition, and every stream has one location per version.
fn verify_streams(derived: &DerivedState, verified: &mut Verified) -> anyhow::Result<()> {
    const BLOCK: usize = 1000;
    let index = derived.streams();
    let gaps = index.gaps();
    let mut next = gaps.first_from(Position(0));
    loop {
        let found = index.located(next, Order::Ascending, BLOCK)?;
        if found.is_empty() {
            break;
        }
        for located in found {
            ensure!(located.position == next, "the stream index has no event at position {next}");
            next = gaps.first_from(next.next());
            let Some(id) = located.partition_id() else { continue };
            let end = derived.log(id).context("the stream index refers to an unknown partition")?.look(|tail| tail.end);
            ensure!(
                located.offset < end,
                "position {}: partition {id} ends before offset {}",
                located.position,
                located.offset
            );
        }
    }
    let end = *index.end().borrow();
    ensure!(next == end, "the stream index ends at position {next}, but the checkpoint records {end}");
    verified.events = gaps.events_in(Position(0)..end);
    for topic in index.topics().into_keys() {
        let mut after = Vec::new();
        loop {
            let block = index.streams(topic, &after, BLOCK)?;
            let Some((last, _)) = block.last() else { break };
            after.clone_from(last);
            for (name, stream) in block {
                verified.streams += 1;
                // Earlier versions of an imported stream can be missing.
                let locations = index.locations(topic, &name, stream.created_version, stream.next)?;
                let name = String::from_utf8_lossy(&name);
                let found = locations.len() as u64;
                let versions = stream.next.0.saturating_sub(stream.created_version.0);
                ensure!(
                    found == versions,
                    "stream {name} has {versions} versions, but the index has locations for {found}"
                );
            }
        }
    }
    Ok(())
}

pub(crate) fn decode(record: Record) -> anyhow::Result<Said> {
    Ok(match record.kind {
        record_kind::COMMANDS => {
            let entry = Entry::decode(record.payload)?;
            for (_, batch) in entry.commands.iter().flat_map(appended_batches) {
                daybook_record::verify(batch)?;
            }
            Said::Commands(entry)
        }
        record_kind::BLANK => Said::Blank,
        record_kind::MEMBERSHIP => Said::Members,
        kind => anyhow::bail!("the entry is of kind {kind}, which this version of daybook does not support"),
    })
}

/// The batches that a client or a source appends with a command.
pub(crate) fn appended_batches(command: &Command) -> Vec<(PartitionId, &Bytes)> {
    let mut batches = Vec::new();
    command.for_each_batch(|partition, batch| batches.push((partition, batch)));
    batches
}
