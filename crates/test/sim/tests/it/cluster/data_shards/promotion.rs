//! What the nodes do in a promotion. The real code chooses the standby, finds its prefix and changes the states. As for a
//! snapshot, the simulation copies the files itself.
//!
//! Members of different timelines never exchange messages, so the new timeline is a new [`Sharded`].

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use daybook_command::state_machine::{EntryId, StateMachine};
use daybook_command::{Entry, Member, MemberId};
use daybook_handle::ShardMap;
use daybook_membership::{Prefix, ReplicaEnd};
use daybook_shard::{Replay, Storage, record_kind};
use daybook_state::apply::{NewTimeline, ShardState};
use daybook_types::{Lsn, NodeId, NodeRole, ShardId, TimelineId, TimestampMs};
use daybook_wal::Record;
use daybook_world::Disk;
use parking_lot::Mutex;

use super::{Sharded, destroy, one_log};
use crate::cluster::operator::Cluster;
use crate::cluster::run::{random, sleep_ms, trace};
use crate::cluster::workload::{Topic, Workload};
use crate::cluster::world::{Crash, Machine, SHARD_DIR, Settings, Snapshot, true_time_ms};

const MAIN: ShardId = ShardId(0);
const SKIPPED_TERMS: u64 = 1000;
/// Longer than any message is delayed.
const SILENCE_MS: u64 = 5000;

/// A copy of the files of one shard of a standby.
struct Stopped {
    files: Snapshot,
    /// The entries after its checkpoint.
    log: Vec<Record>,
}

/// Stops the primary region and the clients, promotes a standby, and lets all other members follow it.
pub(super) async fn promote(old: &Sharded, workload: &Workload) -> (Arc<Sharded>, Arc<Workload>) {
    let standbys = Vec::from_iter(old.handle().member_roles().nodes_with(NodeRole::Standby));
    let lost: Vec<_> = old.main.nodes().into_iter().filter(|node| !standbys.contains(node)).collect();
    lost.iter().for_each(|node| old.crash(*node, Crash::PowerCut));
    workload.kill();
    sleep_ms(100).await;
    standbys.iter().for_each(|node| old.main.machine(*node).unwrap().start(&old.main));
    sleep_ms(SILENCE_MS).await;

    let kept = choose(old, &standbys);
    let peers: Vec<_> = standbys.into_iter().filter(|node| *node != kept.node).collect();
    let timeline = NewTimeline {
        first: TimelineId::first_of("simulation"),
        random: random(0..u64::MAX),
        now: TimestampMs(true_time_ms()),
        skipped_producer_ids: 1 << 24,
        ..NewTimeline::default()
    };
    let shards = begin_timeline(old, &kept, &peers, timeline);

    // The final check continues this single shard, which has applied exactly the kept prefix.
    let (mut single, _) = one_log::replay(old, kept.lsn);
    let records_end = one_log::reader(&single, &old.main.machine(kept.node).unwrap().up().shard)
        .partition(Topic::Records.partition(0))
        .unwrap()
        .end_offset;
    single.promote_member(kept.node).unwrap();
    single.begin_timeline(timeline);

    for group in old.all_groups() {
        group.machines().iter().for_each(|machine| destroy(&group, machine));
    }
    let new = empty_cluster(old, single);
    let map = shards[&MAIN].state().derived().shard_map().borrow().clone();
    start_node(&new, kept.node, &shards, &map).await;
    let workload = workload.continue_on(&new.main, records_end);
    for node in peers.into_iter().chain(lost) {
        sleep_ms(random(0..1000)).await;
        start_node(&new, node, &shards, &map).await;
    }
    (new, workload)
}

fn choose(cluster: &Sharded, standbys: &[NodeId]) -> Prefix {
    let candidates: Vec<_> = standbys.iter().map(|node| find_prefix(cluster, *node)).collect();
    let best = Prefix::best(candidates.clone()).unwrap();
    trace(format_args!("{best:?} is promoted"));
    if candidates.iter().any(|other| other.lsn != best.lsn) {
        trace("the standbys have different prefixes");
    }

    assert!(best.gaps.is_empty(), "no standby has a prefix in all shards: {candidates:?}");
    for node in standbys {
        let applied = cluster.main.machine(*node).unwrap().up().shard.applied();
        assert!(applied <= best.lsn, "{node} has served LSN {applied}, which is lost: {candidates:?}");
    }
    best
}

fn find_prefix(cluster: &Sharded, node: NodeId) -> Prefix {
    let end_of = |group: &Arc<Cluster>| {
        let replica = group.machine(node)?;
        let wal = replica.up().wal.upgrade()?;
        let placed = replica.up().shard.stage_progress().borrow().placed;
        let end = ReplicaEnd { incarnation: replica.id.incarnation, last: wal.last().max(wal.purged())?, placed };
        Some((group.settings.shard, end))
    };
    let ends = cluster.data_groups().iter().filter_map(end_of).collect();

    let machine = cluster.main.machine(node).unwrap();
    let main = Stopped::copy_of(&machine);
    let mut prefix = Prefix::of_checkpoint(node, &main.files.index).unwrap();
    prefix.extend(&mut main.state(), &main.log, machine.up().shard.applied(), &ends).unwrap();
    if main.log.last().is_some_and(|last| last.lsn > prefix.lsn) {
        trace("shard 0 is cut back to the data shards");
    }
    prefix
}

fn begin_timeline(old: &Sharded, kept: &Prefix, peers: &[NodeId], timeline: NewTimeline) -> BTreeMap<ShardId, Stopped> {
    let main = Stopped::replayed(&old.main, kept.node, kept.lsn);
    let mut state = main.state();
    let mut shards = BTreeMap::new();

    for (id, at) in state.data_shard_positions() {
        let shard = Stopped::replayed(&old.group(id), kept.node, at);
        let mut replica = shard.state();
        let mismatches = state.align_replica(id, &mut replica, shard.log.last().map(|last| last.term)).unwrap();
        assert!(mismatches.is_empty(), "data shard {id} does not end at the prefix: {mismatches:?}");

        let (identity, entry) = state.promote_data_shard(id, kept.node, peers, shard.last_entry());
        shard.store(replica, entry, identity, &[]);
        shards.insert(id, shard);
    }

    state.promote_member(kept.node).unwrap();
    state.begin_timeline(timeline);
    let last = main.last_entry();
    let members: Vec<_> = old.main.machines().iter().map(|machine| machine.member()).collect();
    main.store(state, EntryId { lsn: last.lsn.next(), ..last }, MemberId { node: kept.node, incarnation: 0 }, &members);
    shards.insert(MAIN, main);
    shards
}

fn empty_cluster(old: &Sharded, single: ShardState) -> Arc<Sharded> {
    let group = |shard| Cluster::without_machines(Settings { shard, ..old.main.settings });
    let groups = old.groups.lock().keys().map(|(shard, _)| ((*shard, 0), group(*shard))).collect();
    Arc::new(Sharded {
        main: group(MAIN),
        replace_after: old.replace_after,
        groups: Mutex::new(groups),
        nodes: Mutex::default(),
        kept_prefix: Mutex::new(Some(single)),
    })
}

async fn start_node(cluster: &Arc<Sharded>, node: NodeId, shards: &BTreeMap<ShardId, Stopped>, map: &ShardMap) {
    let machine = cluster.main.add_with_files(MemberId { node, incarnation: 0 }, &shards[&MAIN].files);
    for (shard, info) in map.active() {
        if let Some(id) = info.replica_on(node) {
            machine.prefix().set_stored(shard, true);
            cluster.group(shard).add_with_files(id, &shards[&shard].files);
        }
    }

    machine.start(&cluster.main);
    cluster.main.expect("a member follows the promotion", cluster.register(machine)).await;
}

impl Stopped {
    fn copy_of(machine: &Machine) -> Self {
        let files = machine.snapshot().unwrap();
        let checkpoint = Storage::checkpoint_id(&files.index).unwrap();
        let log = Replay::entries_after(&machine.up().wal.upgrade().unwrap(), checkpoint).unwrap();
        Self { files, log }
    }

    /// Applies the log up to `last`. The journal compares these entries with those that the lost region has applied.
    fn replayed(group: &Cluster, node: NodeId, last: Lsn) -> Self {
        let machine = group.machine(node).unwrap();
        let this = Self::copy_of(&machine);
        let state = group.journal.over(machine.id, this.state(), Storage::checkpoint_lsn(&this.files.index).unwrap());
        this.apply(Box::new(state), &this.log[..this.log.partition_point(|record| record.lsn <= last)]);
        this
    }

    fn state(&self) -> ShardState {
        ShardState::restore(&self.files.index).unwrap()
    }

    /// The LSN of the checkpoint, and the highest term.
    fn last_entry(&self) -> EntryId {
        let (term, lsn) = Storage::checkpoint_id(&self.files.index).unwrap().unwrap_or_default();
        EntryId { term: self.log.last().map_or(term, |last| last.term.max(term)), lsn }
    }

    /// Stores `state` as the result of the empty entry `at`, with `voter` as the only voter.
    fn store(&self, state: ShardState, at: EntryId, voter: MemberId, members: &[Member]) {
        let index = &self.files.index;
        let entry = Entry { time: Storage::checkpoint_time(index).unwrap(), commands: Vec::new() };
        let payload = entry.encode().concat().into();
        self.apply(Box::new(state), &[Record { term: at.term, lsn: at.lsn, kind: record_kind::COMMANDS, payload }]);

        Storage::make_sole_voter_of(index, voter, members).unwrap();
        Storage::skip_terms(index, SKIPPED_TERMS).unwrap();
    }

    fn apply(&self, state: Box<dyn StateMachine>, records: &[Record]) {
        let disk: Arc<dyn Disk> = Arc::new(self.files.disk.clone());
        let mut replay = Replay::open(&disk, Path::new(SHARD_DIR), self.files.index.clone(), state).unwrap();
        for record in records {
            replay.apply(record, TimestampMs(i64::MAX)).unwrap();
        }
        replay.checkpoint().unwrap();
    }
}
