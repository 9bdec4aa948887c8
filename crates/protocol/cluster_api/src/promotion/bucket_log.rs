//! The entries that the primary region has uploaded to the bucket, and that a standby has not received (decision 288).
//!
//! The standby downloads them while it plans its promotion, and stores them in files. When it restarts to carry out the
//! plan, it therefore no longer depends on the bucket.
//!
//! The bucket has only committed entries, whereas the last entries of a standby can be from a replaced leader. If the
//! bucket does not continue them, the download begins after the last *applied* entry, and replaces the rest of the log.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Error, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use daybook_membership::{ChangeError, PromotionId};
use daybook_shard::{Replay, Storage};
use daybook_tier::{Tier, decode_entries, encode_entries};
use daybook_types::{Lsn, ShardId, Term};
use daybook_wal::Record;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::refused;
use crate::local_shard::LocalShard;

const DIRECTORY: &str = "promotion-log";
const ANSWER_TIME_MAX: Duration = Duration::from_secs(20);
/// For all shards together, because a promotion keeps the entries in memory.
const BYTES_MAX: usize = 1 << 30;

/// Consecutive entries of each shard of which the bucket has more than the standby.
#[derive(Debug, Default)]
pub struct BucketLog {
    shards: BTreeMap<ShardId, Vec<Record>>,
}

impl BucketLog {
    /// What was stored for one shard of the promotion `id`, in the data directory `data`.
    pub fn load(data: &Path, id: PromotionId, shard: ShardId) -> io::Result<Self> {
        let entries = match fs::read(path_of(data, id, shard)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            bytes => decode_entries(bytes?.into()).map_err(Error::other)?,
        };
        Ok(Self { shards: [(shard, entries)].into() })
    }

    /// Removes the files of all promotions. No erasure would reach them.
    pub fn remove_files(data: &Path) -> io::Result<()> {
        let directory = data.join(DIRECTORY);
        if directory.try_exists()? { fs::remove_dir_all(directory) } else { Ok(()) }
    }

    /// Continues `entries`, the standby's own log of `shard` after `checkpoint`.
    pub fn extend(&self, shard: ShardId, checkpoint: Option<(Term, Lsn)>, entries: &mut Vec<Record>) {
        let Some(later @ [first, ..]) = self.shards.get(&shard).map(Vec::as_slice) else { return };
        entries.retain(|entry| entry.lsn < first.lsn);
        entries.extend(later.iter().filter(|entry| checkpoint.is_none_or(|(_, lsn)| entry.lsn > lsn)).cloned());
    }

    /// The last entry of `shard`, if the bucket has more of it than the standby.
    pub fn last(&self, shard: ShardId) -> Option<(Term, Lsn)> {
        self.shards.get(&shard)?.last().map(|entry| (entry.term, entry.lsn))
    }

    /// Empty if the cluster has no bucket.
    pub(super) async fn download(shards: Vec<Arc<LocalShard>>) -> Result<Self, ChangeError> {
        let mut log = Self::default();
        for shard in shards {
            let id = shard.shard.id();
            let bytes_max = BYTES_MAX - log.shards.values().map(|entries| bytes_of(entries)).sum::<usize>();
            let entries = async {
                let Some(newest) = newest_entry(&shard).await? else { return Ok(Vec::new()) };
                spawn_blocking(move || missing_entries(&shard, newest, bytes_max)).await?
            };
            let entries = entries.await.map_err(|error: Error| {
                refused(format!(
                    "the bucket can have later writes than this standby, but its log of shard {id} cannot be used: {error}. \
                     Try again, or keep those writes with `daybook restore URL`, or lose them with --without-bucket"
                ))
            })?;
            log.shards.insert(id, entries);
        }
        Ok(log)
    }

    pub(super) fn store(&self, data: &Path, id: PromotionId) -> io::Result<()> {
        let directory = data.join(DIRECTORY);
        fs::create_dir_all(&directory)?;
        for (shard, entries) in &self.shards {
            let path = path_of(data, id, *shard);
            fs::write(&path, encode_entries(entries))?;
            File::open(path)?.sync_all()?;
        }
        File::open(directory)?.sync_all()?;
        File::open(data)?.sync_all()
    }
}

async fn newest_entry(shard: &LocalShard) -> io::Result<Option<(Term, Lsn)>> {
    let Some(tier) = shard.snapshots.tier.clone() else { return Ok(None) };

    // The restart of a later promotion would wait for a blocked thread of the runtime.
    let (sender, answer) = oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(tier.newest_entry())))?;
    let answer = timeout(ANSWER_TIME_MAX, answer).await;
    let answer = answer.map_err(|_| Error::other(format!("it has not answered in {} s", ANSWER_TIME_MAX.as_secs())))?;
    answer.map_err(Error::other)?.map_err(Error::other)
}

/// The entries that the standby lacks, up to `newest` at least. Empty if the standby has that entry itself.
fn missing_entries(shard: &LocalShard, newest: (Term, Lsn), bytes_max: usize) -> io::Result<Vec<Record>> {
    let (Some(kv), Some(wal), Some(tier)) = (shard.repairs.index.upgrade(), shard.wal.upgrade(), &shard.snapshots.tier)
    else {
        return Err(Error::other("the shard is closing"));
    };
    let checkpoint = Storage::checkpoint_id(&kv).map_err(Error::other)?;
    let own = Replay::entries_after(&wal, checkpoint)?.into_iter().map(|entry| (entry.term, entry.lsn));
    let own = Vec::from_iter(own);
    let last = own.last().copied().or(checkpoint).unwrap_or_default();
    if last >= newest {
        return Ok(Vec::new());
    }

    let applied = shard.shard.applied();
    let committed = own.into_iter().rfind(|(_, lsn)| *lsn <= applied).or(checkpoint).unwrap_or_default();
    match read_log(tier, last, newest, bytes_max) {
        Err(gap) if gap.kind() == ErrorKind::NotFound && committed < last => {
            read_log(tier, committed, newest, bytes_max)
        }
        entries => entries,
    }
}

/// The entries after `last`. Fails with `NotFound` if the bucket lacks one of them before `newest`.
fn read_log(tier: &Tier, mut last: (Term, Lsn), newest: (Term, Lsn), bytes_max: usize) -> io::Result<Vec<Record>> {
    let mut reader = tier.log_after(last);
    reader.list().map_err(Error::other)?;

    let mut entries = Vec::new();
    let mut bytes = 0;
    while last < newest {
        let part = reader.read().map_err(Error::other)?;
        let Some(entry) = part.last() else {
            let gap = format!("it ends at LSN {}, but lacks the entry after LSN {}", newest.1, last.1);
            return Err(Error::new(ErrorKind::NotFound, gap));
        };
        last = (entry.term, entry.lsn);

        bytes += bytes_of(&part);
        if bytes > bytes_max {
            return Err(Error::other(format!("the standby lacks more than {} MiB", BYTES_MAX >> 20)));
        }
        entries.extend(part);
    }
    Ok(entries)
}

fn bytes_of(entries: &[Record]) -> usize {
    entries.iter().map(|entry| entry.payload.len()).sum()
}

fn path_of(data: &Path, id: PromotionId, shard: ShardId) -> PathBuf {
    data.join(DIRECTORY).join(format!("{}-{shard}", id.0))
}
