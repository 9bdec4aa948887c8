//! Lets a stopped node continue alone after entries were lost: in a restore, a recovery or a repair (decision 72).
//!
//! Clients can still hold identities that the lost entries gave out. The new history must not give them out again.

use std::ops::Range;
use std::sync::Arc;

use anyhow::Context;
use daybook::{DataDir, SHARD};
use daybook_apply::{MEMBERS_KEY, ShardState};
use daybook_kv::{Op, Space, Store};
use daybook_shard::{MemberId, Replay, Storage};
use daybook_types::{NodeId, TimestampMs};
use daybook_wal::{Record, Salvage};
use daybook_world::{Disk, RealDisk};

use crate::inspect::{Verified, read_log};

/// More than a lost history has used. The number is random, so that two restores of one backup differ too.
const SKIPPED_PRODUCER_IDS: Range<i64> = 1 << 32..1 << 44;
/// A term is Kafka's leader epoch, and clients ignore a leader whose epoch is below one that they have seen.
const SKIPPED_TERMS: u64 = 1000;

/// The entries after the checkpoint, including those that are not known to be committed.
pub(crate) fn unapplied_entries(disk: &dyn Disk, kv: &Store) -> anyhow::Result<Vec<Record>> {
    let checkpoint = Storage::checkpoint_id(kv)?;
    let entries = read_log(disk, checkpoint, &mut Verified::default(), &mut |_| {})?;

    // Directly after a snapshot was installed, the log can still have the entries of a replaced leader.
    Ok(entries.into_iter().take_while(|entry| Some((entry.term, entry.lsn)) > checkpoint).collect())
}

/// Applies the rest of the log to the checkpoint. [`begin`] must follow.
pub(crate) fn apply_log(disk: &Arc<dyn Disk>, kv: &Arc<Store>) -> anyhow::Result<()> {
    let entries = unapplied_entries(&**disk, kv)?;
    let mut replay =
        Replay::open(disk, &Storage::shard_dir(SHARD), Arc::clone(kv), Box::new(ShardState::restore(kv)?))?;
    for entry in entries {
        replay
            .apply(&entry, TimestampMs(i64::MAX))
            .with_context(|| format!("can't apply the entry at LSN {}", entry.lsn))?;
    }
    Ok(replay.checkpoint()?)
}

/// Makes the node the only member, with an empty log after the checkpoint in `kv`. It can be repeated.
pub(crate) fn begin(data: &DataDir, kv: &Arc<Store>) -> anyhow::Result<()> {
    Storage::make_sole_voter(kv, MemberId { node: NodeId(data.node_id), incarnation: data.incarnation })?;
    Storage::skip_terms(kv, SKIPPED_TERMS)?;
    let checkpoint = Storage::checkpoint_id(kv)?;

    // Without a checkpoint, new members would replay the log and miss this change.
    if checkpoint.is_some() {
        ShardState::retire_producers(kv, rand::random_range(SKIPPED_PRODUCER_IDS))?;
    }
    kv.commit(vec![Op::Remove { space: Space::Meta, key: MEMBERS_KEY.into() }])?;

    // The log begins after the checkpoint, so that a start notices if the index store loses it.
    let (disk, wal) = (RealDisk::open(&data.path)?, Storage::wal_dir(&Storage::shard_dir(SHARD)));
    disk.create_dir_all(&wal)?;
    Ok(Salvage::plan(&disk, &wal, checkpoint)?.rewrite(&disk)?)
}
