//! Creates, lists and deletes the replicas of data shards in a data directory (`docs/formats/data-dir.md`).
//!
//! A member can lose its replica of a shard, and later get a new one. The two must not be confused, because the new one
//! has forgotten its votes in elections. So each has its own number, its *incarnation*.
//!
//! `shard-N.toml` is written before any other file of a replica and removed after all of them, so a log and a vote are
//! never used under another incarnation.
//!
//! A *data shard* is a Raft group that stores the records of some partitions, beside shard 0 (`SHARD`), which every
//! member has. One replica *founds* the group, and the others join it. The *witness* is a small file outside the WAL,
//! with the replica's vote and its last acknowledged entry. The methods extend `DataDir` (`data_dir.rs`), the locked
//! data directory at `path`. `write_durably` keeps two copies of a small file, the second with the suffix `.copy`.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::{fs, io};

use daybook_shard::Storage;
use daybook_types::ShardId;
use daybook_world::{durable_copies, read_durable, repair_durable, write_durably};
use serde::{Deserialize, Serialize};

use crate::data_dir::{DataDir, SHARD};
use crate::install_snapshot::{accepted_dir, incoming_snapshot_dir, remove, sync};
use crate::wal_device::{remove_file, remove_logs};

/// What a replica remembers outside its log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct ReplicaFile {
    pub incarnation: u32,
    /// It must still found the shard. Cleared before it communicates, so that it cannot found it a second time.
    pub founds: bool,
    /// If its state was found to be different: the member ports of the majority, and the last applied LSN.
    pub replace_state_from: Vec<String>,
    pub replace_state_at: u64,
}

impl DataDir {
    /// The data shards of which this directory has a replica, in ascending order.
    pub fn shards(&self) -> io::Result<Vec<ShardId>> {
        let shard_of = |name: &str| {
            let number = name.trim_end_matches(".copy").strip_prefix("shard-")?.strip_suffix(".toml")?;
            number.parse().ok().map(ShardId).filter(|shard| *shard != SHARD)
        };

        let mut shards = BTreeSet::new();
        for entry in fs::read_dir(&self.path)? {
            shards.extend(entry?.file_name().to_str().and_then(shard_of));
        }
        Ok(Vec::from_iter(shards))
    }

    /// Reads what the replica of `shard` has stored outside its log. Fails with `NotFound` if that replica does not exist.
    pub fn replica_file(&self, shard: ShardId) -> io::Result<ReplicaFile> {
        toml::from_str(&read_durable(&self.replica_path(shard))?).map_err(io::Error::other)
    }

    /// Durably replaces what the replica of `shard` has stored outside its log.
    pub fn set_replica_file(&self, shard: ShardId, file: &ReplicaFile) -> io::Result<()> {
        write_durably(&self.path, &self.replica_path(shard), &toml::to_string(file).map_err(io::Error::other)?, 0o666)
    }

    /// Whether the directory of the replica exists. If that cannot be determined, opening it reports the error.
    pub fn has_replica_directory(&self, shard: ShardId) -> bool {
        self.path.join(Storage::shard_dir(shard)).try_exists().unwrap_or(true)
    }

    /// Whether the replica has one of the two locations that store its vote.
    pub fn has_log_or_witness(&self, shard: ShardId) -> bool {
        let dir = self.path.join(Storage::shard_dir(shard));
        [Storage::wal_dir(&dir), Storage::witness_path(&dir)].iter().any(|path| path.try_exists().unwrap_or(true))
    }

    /// Replaces a missing or damaged copy of the replica's file. Returns whether there was one.
    pub fn repair_replica_file(&self, shard: ShardId) -> io::Result<bool> {
        repair_durable(&self.path, &self.replica_path(shard))
    }

    /// Durably makes the files of `shard` a replica with this incarnation.
    pub fn set_incarnation(&self, shard: ShardId, incarnation: u32) -> io::Result<()> {
        self.set_replica_file(shard, &ReplicaFile { incarnation, ..ReplicaFile::default() })
    }

    /// Removes all files of a replica that is not open. If interrupted, it leaves the whole replica or an empty one.
    pub fn delete_replica(&self, shard: ShardId) -> io::Result<()> {
        assert_ne!(shard, SHARD, "only a data shard has replicas that can be deleted");
        self.delete_shard(shard)
    }

    /// Like [`Self::delete_replica`], but also for shard 0, if the caller can restore it.
    pub fn delete_shard(&self, shard: ShardId) -> io::Result<()> {
        let dir = self.path.join(Storage::shard_dir(shard));
        let deleted = dir.with_extension("deleted");
        let remove_deleted = || remove_logs(&deleted).and_then(|()| remove(&deleted));

        remove(&incoming_snapshot_dir(&self.path, shard))?;
        remove(&accepted_dir(&self.path, shard))?;
        remove_deleted()?;
        // The directory is renamed first, so that a crash cannot leave a replica with only some of its files.
        if dir.try_exists()? {
            fs::rename(&dir, &deleted)?;
            sync(&self.path)?;
            remove_deleted()?;
        }
        remove_file(&Storage::witness_path(&dir))?;
        sync(&self.path)?;

        durable_copies(&self.replica_path(shard)).iter().try_for_each(|copy| remove_file(copy))?;
        sync(&self.path)
    }

    /// Empties the log of a closed shard, and forgets its vote. That is safe only on the way to a later timeline, in
    /// which this member has never voted.
    pub fn discard_log(&self, shard: ShardId) -> io::Result<()> {
        let dir = self.path.join(Storage::shard_dir(shard));
        remove_logs(&dir)?;
        fs::create_dir_all(Storage::wal_dir(&dir))?;
        sync(&dir)?;

        remove_file(&Storage::witness_path(&dir))?;
        sync(&self.path)
    }

    fn replica_path(&self, shard: ShardId) -> PathBuf {
        self.path.join(Storage::shard_dir(shard)).with_extension("toml")
    }
}
