//! The entries that a cluster has uploaded to the bucket, and that one of its members has not received.
//!
//! A standby downloads them while it plans its promotion, and stores them in files. When it restarts to carry out the
//! plan, it therefore no longer depends on the bucket. A recovery downloads them in the same way, and applies them at once.
//!
//! The bucket has only committed entries, whereas the last entries of a member can be from a replaced leader. If the
//! bucket does not continue them, the download begins after the last *applied* entry, and replaces the rest of the log.
//!
//! The *bucket* is the object storage to which the leader uploads its log. In a *promotion*, a *standby*, which is a
//! member in a second region, takes over after the first region is lost. The bucket can then have later writes than the
//! standby.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Error, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use daybook_membership::{ChangeError, PromotionId};
use daybook_shard::{Replay, Storage};
use daybook_tier::{LogReader, decode_entries, encode_entries};
use daybook_types::{Lsn, ShardId, Term};
use daybook_wal::Record;
use tokio::task::spawn_blocking;

use super::refused;
use crate::local_shard::LocalShard;

const DIRECTORY: &str = "promotion-log";
const ANSWER_TIME_MAX: Duration = Duration::from_secs(20);
/// The limit of the download for all shards together, because the entries are kept in memory.
const BYTES_MAX: usize = 1 << 30;

/// Consecutive entries of each shard of which the bucket has more than the member.
#[derive(Debug, Default)]
pub struct BucketLog {
    shards: BTreeMap<ShardId, Vec<Record>>,
}

/// How far a member has the log of one shard.
#[derive(Clone, Copy, Debug)]
pub struct OwnLog {
    /// The last entry that is known to be committed.
    pub committed: (Term, Lsn),
    pub last: (Term, Lsn),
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

    /// Continues `entries`, the member's own log of `shard` after `checkpoint`.
    pub fn extend(&self, shard: ShardId, checkpoint: Option<(Term, Lsn)>, entries: &mut Vec<Record>) {
        let Some(later @ [first, ..]) = self.shards.get(&shard).map(Vec::as_slice) else { return };
        entries.retain(|entry| entry.lsn < first.lsn);
        entries.extend(later.iter().filter(|entry| checkpoint.is_none_or(|(_, lsn)| entry.lsn > lsn)).cloned());
    }

    /// The last entry of `shard`, if the bucket has more of it than the member.
    pub fn last(&self, shard: ShardId) -> Option<(Term, Lsn)> {
        self.shards.get(&shard)?.last().map(|entry| (entry.term, entry.lsn))
    }

    /// Removes the entries of `shard` after `last`.
    pub fn truncate(&mut self, shard: ShardId, last: Lsn) {
        self.shards.entry(shard).or_default().retain(|entry| entry.lsn <= last);
    }

    /// The last entry in the bucket of the shard that `reader` reads. Blocks, but fails if the bucket is silent for too long.
    pub fn newest_entry(reader: &LogReader) -> io::Result<Option<(Term, Lsn)>> {
        // The requests are retried for much longer, and nothing waits for this thread.
        let reader = reader.after(Default::default());
        let (sender, answer) = mpsc::channel();
        std::thread::Builder::new().spawn(move || drop(sender.send(reader.newest_entry())))?;

        let silent = |_| Error::other(format!("it has not answered in {} s", ANSWER_TIME_MAX.as_secs()));
        answer.recv_timeout(ANSWER_TIME_MAX).map_err(silent)?.map_err(Error::other)
    }

    /// Downloads the entries of `shard` that the member lacks. Blocks.
    pub fn download_shard(&mut self, shard: ShardId, reader: &LogReader, own: OwnLog) -> io::Result<()> {
        let Some(newest) = Self::newest_entry(reader)?.filter(|newest| *newest > own.last) else { return Ok(()) };

        let bytes_max = BYTES_MAX - self.shards.values().map(|entries| bytes_of(entries)).sum::<usize>();
        let entries = match read_log(reader, own.last, newest, bytes_max) {
            Err(gap) if gap.kind() == ErrorKind::NotFound && own.committed < own.last => {
                read_log(reader, own.committed, newest, bytes_max)
            }
            entries => entries,
        };
        self.shards.insert(shard, entries?);
        Ok(())
    }

    /// For the running `shards` of a standby. Empty if the cluster has no bucket.
    pub(super) async fn download(shards: Vec<Arc<LocalShard>>) -> Result<Self, ChangeError> {
        let download = move || {
            let mut log = Self::default();
            for shard in shards {
                let id = shard.shard.id();
                let Some(tier) = &shard.snapshots.tier else { continue };
                let downloaded = own_log(&shard).and_then(|own| log.download_shard(id, &tier.log_after(own.last), own));
                downloaded.map_err(|error| {
                    refused(format!(
                        "the bucket can have later writes than this standby, but its log of shard {id} cannot be used: {error}. \
                         Try again, or keep those writes with `daybook restore URL`, or lose them with --without-bucket"
                    ))
                })?;
            }
            Ok(log)
        };
        spawn_blocking(download).await.map_err(|error| ChangeError::Retry(error.to_string()))?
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

fn own_log(shard: &LocalShard) -> io::Result<OwnLog> {
    let (Some(kv), Some(wal)) = (shard.repairs.index.upgrade(), shard.wal.upgrade()) else {
        return Err(Error::other("the shard is closing"));
    };
    let checkpoint = Storage::checkpoint_id(&kv).map_err(Error::other)?;
    let own = Replay::entries_after(&wal, checkpoint)?.into_iter().map(|entry| (entry.term, entry.lsn));
    let own = Vec::from_iter(own);
    let last = own.last().copied().or(checkpoint).unwrap_or_default();

    let applied = shard.shard.applied();
    let committed = own.into_iter().rfind(|(_, lsn)| *lsn <= applied).or(checkpoint).unwrap_or_default();
    Ok(OwnLog { committed, last })
}

/// The entries after `last`. Fails with `NotFound` if the bucket lacks one of them before `newest`.
fn read_log(log: &LogReader, mut last: (Term, Lsn), newest: (Term, Lsn), bytes_max: usize) -> io::Result<Vec<Record>> {
    let mut reader = log.after(last);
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
            return Err(Error::other(format!("the member lacks more than {} MiB", BYTES_MAX >> 20)));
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
