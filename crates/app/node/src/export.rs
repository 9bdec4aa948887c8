//! Reads the records of a data directory without its index store, when a repair is impossible and there is no backup.
//!
//! Nothing is changed. Without the index store, it is unknown which files are current and which records were deleted, so
//! every intact record is returned. One segment is in memory at a time.
//!
//! `daybook log export` calls this. The *index store* is the key-value store in which a checkpoint saves all state
//! other than records. Records are in the *segment* files of each partition, and the newest ones only in the WAL. Old
//! segments can be in a bucket (the *tier*), and the directory then has only a list of their chunks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use daybook::{DataDir, SHARD};
use daybook_record::{BatchHeader, Marker, MarkerKind, Record, records, verify};
use daybook_segment::PARTITIONS_DIR;
use daybook_settings::TierSettings;
use daybook_shard::Storage;
use daybook_tier::{DamagedChunks, offline_disk};
use daybook_types::{Lsn, Offset, ShardId};
use daybook_wal::Salvage;
use daybook_world::Disk;

use crate::inspect::{Said, appended_batches, decode};
use crate::member::{tier_directory, tier_options};
use crate::stopped_shard::stored_data_shards;

#[derive(Debug)]
pub enum Exported<'a> {
    /// `topic` is the id of the topic, as in the names of its directories.
    Record { topic: &'a str, partition: i32, record: Record, status: Status },
    /// Describes data that cannot be read.
    Damage(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// Written without a transaction, or in one that was committed.
    Committed,
    Aborted,
    /// The segments do not contain the end of its transaction.
    Undecided,
    /// Found in this entry of the WAL. It may have been refused, or also be in a segment. Its offset is -1.
    Proposed(Lsn),
}

type Output<'a> = &'a mut dyn FnMut(Exported<'_>) -> anyhow::Result<()>;

/// For each shard, passes the records of each partition in file order, and then those of the WAL. Fails for I/O errors
/// and if the directory is in use.
pub fn export(path: &Path, tier: &TierSettings, each: Output<'_>) -> anyhow::Result<()> {
    let data = DataDir::open_existing(path)?;
    [SHARD].into_iter().chain(stored_data_shards(&data)?).try_for_each(|id| export_shard(&data, tier, id, each))
}

fn export_shard(data: &DataDir, tier: &TierSettings, id: ShardId, each: Output<'_>) -> anyhow::Result<()> {
    let disk = offline_disk(&tier_options(tier), &tier_directory(data, id), DamagedChunks::ReadAsZeros)?;
    let shard = Storage::shard_dir(id);
    let partitions = shard.join(PARTITIONS_DIR);
    let wal = Storage::wal_dir(&shard);
    if disk.exists(&partitions)? {
        for name in disk.list(&partitions)? {
            export_partition(&*disk, &partitions.join(&name), &name, each)?;
        }
    }
    if disk.exists(&wal)? { export_log(&*disk, &wal, each) } else { Ok(()) }
}

fn export_partition(disk: &dyn Disk, dir: &Path, name: &str, each: Output<'_>) -> anyhow::Result<()> {
    let mut names = disk.list(dir)?;
    names.sort_unstable();
    for file in names.iter().filter_map(|name| name.strip_suffix(daybook_segment::CHUNK_LIST_SUFFIX)) {
        let file = dir.join(file);
        anyhow::ensure!(disk.exists(&file)?, "{} is only in a bucket; set tier.url as before", file.display());
    }
    let files: Vec<_> = names.iter().filter(|name| name.ends_with(".seg")).map(|name| dir.join(name)).collect();
    // By producer id and offset.
    let mut markers = BTreeMap::new();
    for file in &files {
        for (header, batch) in intact_batches(disk, file)?.flatten() {
            if let Ok(Some(marker)) = Marker::read(&batch) {
                markers.insert((header.producer_id.0, header.base_offset), marker.kind);
            }
        }
    }
    for file in &files {
        for found in intact_batches(disk, file)? {
            match found {
                Ok((header, _)) if header.is_control() => {}
                Ok((header, batch)) => export_batch(name, &batch, status(&header, &markers), each)?,
                Err(Range { start, end }) => {
                    each(Exported::Damage(format!("{} is damaged from byte {start} to {}", file.display(), end - 1)))?;
                }
            }
        }
    }
    Ok(())
}

fn status(header: &BatchHeader, markers: &BTreeMap<(i64, Offset), MarkerKind>) -> Status {
    let producer = header.producer_id.0;
    match markers.range((producer, header.base_offset)..=(producer, Offset(i64::MAX))).next() {
        _ if !header.is_transactional() => Status::Committed,
        Some((_, MarkerKind::Commit)) => Status::Committed,
        Some((_, MarkerKind::Abort)) => Status::Aborted,
        None => Status::Undecided,
    }
}

/// An intact batch, or the positions of damaged bytes.
type FilePart = Result<(BatchHeader, Bytes), Range<usize>>;

fn intact_batches(disk: &dyn Disk, path: &Path) -> anyhow::Result<impl Iterator<Item = FilePart>> {
    let file = disk.open(path)?;
    let mut bytes = vec![0; usize::try_from(file.len()?)?];
    file.read_at(&mut bytes, 0)?;
    let bytes = Bytes::from(bytes);
    let mut at = 0;
    Ok(std::iter::from_fn(move || {
        let intact = |at: usize| verify(bytes[at..].get(..BatchHeader::read(&bytes[at..]).ok()?.batch_bytes)?).ok();
        let start = at;
        if let Some(header) = intact(start) {
            at += header.batch_bytes;
            return Some(Ok((header, bytes.slice(start..at))));
        }
        at = (start..bytes.len()).find(|at| intact(*at).is_some()).unwrap_or(bytes.len());
        (at > start).then_some(Err(start..at))
    }))
}

fn export_log(disk: &dyn Disk, dir: &Path, each: Output<'_>) -> anyhow::Result<()> {
    if let Some(error) = daybook_wal::scan(disk, dir).find_map(Result::err) {
        each(Exported::Damage(error.to_string()))?;
    }
    // `entries` is the intact beginning of the log, and `lost_entries` are the intact entries after a gap.
    let log = Salvage::plan(disk, dir, None)?;
    for entry in log.entries().chain(log.lost_entries()) {
        let entry = entry?;
        let lsn = entry.lsn;
        // The records of purged entries are in the segments.
        if Some(lsn) > log.purged
            && let Said::Commands(entry) = decode(entry)?
        {
            for (partition, batch) in entry.commands.iter().flat_map(appended_batches) {
                export_batch(&partition.to_string(), batch, Status::Proposed(lsn), each)?;
            }
        }
    }
    Ok(())
}

/// `name` is that of the partition's directory.
fn export_batch(name: &str, batch: &Bytes, status: Status, each: Output<'_>) -> anyhow::Result<()> {
    let parts = name.split_once('-').and_then(|(topic, index)| Some((topic, index.parse().ok()?)));
    let (topic, partition) = parts.unwrap_or((name, -1));
    match records(batch).and_then(Iterator::collect::<Result<Vec<Record>, _>>) {
        Ok(records) => records.into_iter().try_for_each(|mut record| {
            if matches!(status, Status::Proposed(_)) {
                record.offset = Offset(-1);
            }
            each(Exported::Record { topic, partition, record, status })
        }),
        Err(error) => each(Exported::Damage(format!("a batch of partition {name} is invalid: {error}"))),
    }
}
