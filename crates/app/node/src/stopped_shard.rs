//! Opens the files of one shard while its node is not running, for a restore, a recovery, a repair or a promotion.
//!
//! These commands need the state that the shard would have after a start, but without consensus. `StoppedShard` reads
//! the checkpoint and the entries after it, and can apply them up to a chosen LSN to make a new checkpoint.
//!
//! A *shard* is one Raft log with its state: shard 0, or a *data shard*, which stores some partitions. The *index
//! store* is the key-value store in which a checkpoint saves all state other than records. The *tier* is the bucket,
//! which can have old segment files, and later entries than this node (`BucketLog`).

use std::sync::Arc;

use anyhow::Context;
use daybook::DataDir;
use daybook_cluster_api::BucketLog;
use daybook_kv::Store;
use daybook_shard::{Replay, Storage};
use daybook_state::apply::ShardState;
use daybook_tier::{DamagedChunks, TierOptions, offline_disk};
use daybook_types::{Lsn, ShardId, Term, TimestampMs};
use daybook_wal::Record;
use daybook_world::Disk;

use crate::inspect::{Verified, read_log};
use crate::member::tier_directory;

/// A limit that includes every entry.
pub(crate) const WHOLE_LOG: Lsn = Lsn(u64::MAX);
/// Begins the name of everything in a data directory that belongs to one shard.
pub(crate) const SHARD_PREFIX: &str = "shard-";

pub(crate) struct StoppedShard {
    pub id: ShardId,
    pub disk: Arc<dyn Disk>,
    pub kv: Arc<Store>,
    /// The last term of its log, unless all entries are known to be committed.
    pub uncommitted_term: Option<Term>,
}

impl StoppedShard {
    /// Creates an empty index store if there is none.
    pub fn open(data: &DataDir, tier: &TierOptions, id: ShardId) -> anyhow::Result<Self> {
        Self::on(offline_disk(tier, &tier_directory(data, id), DamagedChunks::Fail)?, data, id)
    }

    pub fn on(disk: Arc<dyn Disk>, data: &DataDir, id: ShardId) -> anyhow::Result<Self> {
        let kv = Storage::open_index(&disk, &data.path, &Storage::shard_dir(id), daybook_kv::Options::default())?;
        Ok(Self { id, disk, kv: Arc::new(kv), uncommitted_term: None })
    }

    /// The entries after the checkpoint and up to `last`, including those that are not known to be committed.
    pub fn read_log(&mut self, last: Lsn) -> anyhow::Result<Vec<Record>> {
        let checkpoint = Storage::checkpoint_id(&self.kv)?;
        let entries = read_log(&*self.disk, self.id, checkpoint, &mut Verified::default(), &mut |_| {})?;

        // Directly after a snapshot was installed, the log can still have the entries of a replaced leader.
        let mut entries: Vec<_> =
            entries.into_iter().take_while(|entry| Some((entry.term, entry.lsn)) > checkpoint).collect();
        self.uncommitted_term = entries.last().map(|entry| entry.term);
        entries.retain(|entry| entry.lsn <= last);
        Ok(entries)
    }

    /// Like [`Self::read_log`], and continues the log with the `later` entries of the bucket.
    pub fn read_log_with(&mut self, later: &BucketLog, last: Lsn) -> anyhow::Result<Vec<Record>> {
        let mut entries = self.read_log(last)?;
        later.extend(self.id, Storage::checkpoint_id(&self.kv)?, &mut entries);
        self.uncommitted_term = self.uncommitted_term.max(later.last(self.id).map(|(term, _)| term));

        entries.retain(|entry| entry.lsn <= last);
        Ok(entries)
    }

    /// Applies the log up to `last` to the checkpoint.
    pub fn replayed_to(mut self, last: Lsn) -> anyhow::Result<Self> {
        self.replay_with(&BucketLog::default(), last)?;
        Ok(self)
    }

    /// Applies the entries of [`Self::read_log_with`] to the checkpoint.
    pub fn replay_with(&mut self, later: &BucketLog, last: Lsn) -> anyhow::Result<()> {
        let entries = self.read_log_with(later, last)?;
        self.apply(ShardState::restore(&self.kv)?, entries.into_iter().map(Ok))
    }

    /// Applies `entries` to `state`, and makes the result the checkpoint.
    pub fn apply(
        &self,
        state: ShardState,
        entries: impl IntoIterator<Item = anyhow::Result<Record>>,
    ) -> anyhow::Result<()> {
        let mut replay = Replay::open(&self.disk, &Storage::shard_dir(self.id), Arc::clone(&self.kv), Box::new(state))?;
        for entry in entries {
            let entry = entry?;
            let applied = replay.apply(&entry, TimestampMs(i64::MAX));
            applied.with_context(|| format!("can't apply the entry at LSN {} of shard {}", entry.lsn, self.id))?;
        }

        Ok(replay.checkpoint()?)
    }
}

/// The data shards of which the directory has a replica.
pub(crate) fn stored_data_shards(data: &DataDir) -> anyhow::Result<Vec<ShardId>> {
    let names = std::fs::read_dir(&data.path).with_context(|| format!("can't list {}", data.path.display()))?;

    // By the directories, because an operator may have copied one from another member.
    let mut shards = Vec::new();
    for name in names {
        let number = name?.file_name().to_str().and_then(|name| name.strip_prefix(SHARD_PREFIX)?.parse().ok());
        shards.extend(number.map(ShardId).filter(|id| *id != daybook::SHARD));
    }
    shards.sort_unstable();
    Ok(shards)
}
