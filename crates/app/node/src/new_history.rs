//! Lets a stopped node continue alone after entries were lost: in a restore, a recovery or a repair (decisions 72 and 157).
//!
//! Clients can still hold identities that the lost entries gave out. The node therefore begins a new timeline.
//! Each data shard is brought to the state that shard 0 expects (decision 129).

use std::ops::Range;
use std::sync::Arc;

use anyhow::Context;
use daybook::{DataDir, SHARD};
use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{Entry, Member};
use daybook_kv::{Op, Space};
use daybook_membership::Prefix;
use daybook_shard::{MemberId, Storage, record_kind};
use daybook_state::apply::{MEMBERS_KEY, Mismatch, NewTimeline, ShardState};
use daybook_tier::TierOptions;
use daybook_types::{Lsn, NodeId, ShardId, TimelineId, TimestampMs};
use daybook_wal::{Record, Salvage};
use daybook_world::{Clock, Disk, RealClock, RealDisk};

use crate::stopped_shard::{StoppedShard, WHOLE_LOG};

/// A producer id has only nine bits of its timeline, which two restores of one backup can share. The other bits follow the
/// clock. If that is behind the log, they continue from the counter, of which each restore skips a random part.
const SKIPPED_PRODUCER_IDS: Range<i64> = 1 << 24..1 << 26;
/// A term is Kafka's leader epoch, and clients ignore a leader whose epoch is below one that they have seen.
const SKIPPED_TERMS: u64 = 1000;

/// Returns a data shard whose checkpoint is as close to the given entry as possible; `None` if there is no copy of it.
pub(crate) type ReplicaSource<'a> = &'a mut dyn FnMut(ShardId, Lsn) -> anyhow::Result<Option<StoppedShard>>;

/// Applies the logs in the directory to their checkpoints, and calls [`begin`].
pub(crate) fn begin_after_logs(data: &DataDir, tier: &TierOptions) -> anyhow::Result<Vec<Mismatch>> {
    let replay = |id, last| StoppedShard::open(data, tier, id)?.replayed_to(last);
    begin(data, &data.cluster_id, &replay(SHARD, WHOLE_LOG)?, &mut |id, at| replay(id, at).map(Some))
}

/// Begins a timeline, and makes the node the only member of every shard, with an empty log after each checkpoint.
/// `origin` is the id of the cluster that wrote `main`. The call can be repeated.
pub(crate) fn begin(
    data: &DataDir,
    origin: &str,
    main: &StoppedShard,
    replicas: ReplicaSource<'_>,
) -> anyhow::Result<Vec<Mismatch>> {
    let node = NodeId(data.node_id);
    let mut state = ShardState::restore(&main.kv)?;
    let positions = state.data_shard_positions();
    let mut mismatches = Vec::new();

    for (&id, &at) in &positions {
        let mut adopt = || {
            let empty = || StoppedShard::on(Arc::new(RealDisk::open(&data.path)?), data, id);
            let shard = replicas(id, at)?.map_or_else(empty, Ok)?;
            let mut replica = ShardState::restore(&shard.kv)?;
            mismatches.extend(state.align_replica(id, &mut replica, shard.uncommitted_term)?);

            let (member, entry) = state.adopt_data_shard(id, node, last_entry(&shard)?);
            store(&shard, replica, entry)?;
            data.set_incarnation(id, member.incarnation)?;
            make_sole_voter(data, &shard, member, &[])
        };
        adopt().with_context(|| format!("can't prepare data shard {id}"))?;
    }

    // Last, so that a repetition still has the decisions for the replicas.
    Prefix::of_checkpoint(node, &main.kv)?.store(&main.kv)?;
    state.begin_timeline(new_timeline(origin, TimestampMs(RealClock.now_ms())));
    // Without a checkpoint, new members would replay the log and miss the timeline.
    if positions.is_empty() && Storage::checkpoint_id(&main.kv)?.is_some() {
        main.kv.commit(state.take_checkpoint().ops)?;
    } else {
        let last = last_entry(main)?;
        store(main, state, EntryId { lsn: last.lsn.next(), ..last })?;
    }

    main.kv.commit(vec![Op::Remove { space: Space::Meta, key: MEMBERS_KEY.into() }])?;
    make_sole_voter(data, main, MemberId { node, incarnation: data.incarnation }, &[])?;
    Ok(mismatches)
}

/// A timeline with a random id, for a state that the cluster `origin` has written.
pub(crate) fn new_timeline(origin: &str, now: TimestampMs) -> NewTimeline {
    NewTimeline {
        first: TimelineId::first_of(origin),
        random: rand::random(),
        now,
        skipped_producer_ids: rand::random_range(SKIPPED_PRODUCER_IDS),
    }
}

/// The LSN of the checkpoint, and the highest term. Entries that remain in the WAL cannot continue a later term.
pub(crate) fn last_entry(shard: &StoppedShard) -> anyhow::Result<EntryId> {
    let (term, lsn) = Storage::checkpoint_id(&shard.kv)?.unwrap_or_default();
    Ok(EntryId { term: term.max(shard.uncommitted_term.unwrap_or_default()), lsn })
}

/// Stores a changed state as the result of a new, empty entry.
pub(crate) fn store(shard: &StoppedShard, state: ShardState, EntryId { term, lsn }: EntryId) -> anyhow::Result<()> {
    let entry = Entry { time: Storage::checkpoint_time(&shard.kv)?, commands: Vec::new() };
    shard.apply(state, [Ok(Record { term, lsn, kind: record_kind::COMMANDS, payload: entry.encode().concat().into() })])
}

/// Makes `member` the only voter of a shard, in a much later term. All other `members` become learners.
pub(crate) fn make_sole_voter(
    data: &DataDir,
    shard: &StoppedShard,
    member: MemberId,
    members: &[Member],
) -> anyhow::Result<()> {
    Storage::make_sole_voter_of(&shard.kv, member, members)?;
    Storage::skip_terms(&shard.kv, SKIPPED_TERMS)?;
    empty_log(data, shard)
}

/// Leaves a log without entries. It begins after the checkpoint, so that a start notices if the index store loses that.
pub(crate) fn empty_log(data: &DataDir, shard: &StoppedShard) -> anyhow::Result<()> {
    let disk = RealDisk::open(&data.path)?;
    let wal = Storage::wal_dir(&Storage::shard_dir(shard.id));
    disk.create_dir_all(&wal)?;
    Ok(Salvage::plan(&disk, &wal, Storage::checkpoint_id(&shard.kv)?)?.without_entries().rewrite(&disk)?)
}
