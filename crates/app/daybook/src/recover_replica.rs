//! Makes a closed replica the only member of its data shard, after the other replicas were permanently lost.
//!
//! Without a majority, the shard can elect no leader. An operator then runs `daybook cluster recover-shard`, and shard
//! 0 records a plan. This file carries it out on the files of the remaining replica. It applies all entries of the
//! replica's log, makes it the only voter, and aligns its partitions with the offsets that shard 0 has assigned.
//!
//! The last checkpoint completes the change. Until then it can be repeated, and the replica cannot be elected, because
//! its log ends before the term that shard 0 has recorded.
//!
//! *Shard 0* is the Raft group of all members, which has the metadata and assigns all offsets. A *data shard* is a
//! further Raft group, which stores the records of some partitions. The *lost offsets* are those that shard 0 has
//! assigned to records which the remaining replica does not have.

use std::io::{self, Error};
use std::sync::Arc;

use daybook_command::{Entry, LostOffsets, MemberId};
use daybook_shard::{Replay, Storage, record_kind};
use daybook_state::apply::{RecoveryPlan, ShardState};
use daybook_types::{ShardId, TimestampMs};
use daybook_wal::{Record, Witness};
use daybook_world::{Disk, RealDisk};

use crate::data_dir::DataDir;
use crate::open_shard::{ShardBudget, open_storage};

/// Carries out `plan` on the files of `shard`, and returns the lost offsets. `None` if that was already done.
pub fn recover_replica(
    data: &DataDir,
    shard: ShardId,
    member: MemberId,
    budget: &ShardBudget,
    tiered_disk: Option<Arc<dyn Disk>>,
    plan: &RecoveryPlan,
) -> io::Result<Option<LostOffsets>> {
    let (storage, state) = open_storage(data, shard, budget, tiered_disk.clone()).map_err(Error::other)?;
    if !plan.is_due(&state) {
        return Ok(None);
    }

    let kv = Arc::clone(&storage.kv);
    let entries = Replay::entries_after(&storage.wal, Storage::checkpoint_id(&kv).map_err(Error::other)?)?;
    drop(storage);

    let dir = Storage::shard_dir(shard);
    let disk: Arc<dyn Disk> = match tiered_disk {
        Some(disk) => disk,
        None => Arc::new(RealDisk::open(&data.path).map_err(Error::other)?),
    };
    let store = |state: ShardState, entries: &[Record]| -> io::Result<()> {
        let mut replay = Replay::open(&disk, &dir, Arc::clone(&kv), Box::new(state)).map_err(Error::other)?;
        entries.iter().try_for_each(|entry| replay.apply(entry, TimestampMs(i64::MAX)).map(drop))?;
        replay.checkpoint()
    };

    store(state, &entries)?;
    Storage::make_sole_voter(&kv, member).map_err(Error::other)?;
    // The witness is a copy of the vote and of the last acknowledged entry, which belong to the old group.
    let witness = Witness::open(Arc::clone(&disk), Storage::witness_path(&dir)).map_err(Error::other)?;
    witness.remove().map_err(Error::other)?;

    let last = Storage::checkpoint_id(&kv).map_err(Error::other)?;
    let (last_term, last_lsn) = last.ok_or_else(|| Error::other("the replica has no data; abandon the shard"))?;
    let mut state = ShardState::restore(&kv).map_err(Error::other)?;
    let lost = plan.carry_out(&mut state, last_term);
    let lost =
        lost.ok_or_else(|| Error::other("the replica and shard 0 have different histories; abandon the shard"))?;

    // The new state is stored as the result of an empty entry. Shard 0 can refer to lost entries up to `progress.at`,
    // and their LSNs must not be used again. The next start continues the WAL after this checkpoint.
    let lsn = last_lsn.max(plan.progress.at).next();
    let entry = Entry { time: Storage::checkpoint_time(&kv).map_err(Error::other)?, commands: Vec::new() };
    let payload = entry.encode().concat().into();
    store(state, &[Record { term: plan.term, lsn, kind: record_kind::COMMANDS, payload }])?;
    Ok(Some(lost))
}
