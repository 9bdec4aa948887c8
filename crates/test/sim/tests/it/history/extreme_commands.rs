//! Apply is total: every command is answered, checkpoints store the result, and a restart reaches the same state.

mod commands;
mod fields;
mod rights;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use daybook_command::{
    Command, CompactedTo, CreateDefinition, DefinitionKind, Entry, RecoverShard, ReportShard, SyncLog, UpgradeRules,
};
use daybook_handle::ShardHandle;
use daybook_shard::{Shard, ShardOptions, Storage, StorageOptions};
use daybook_sim::history::Journal;
use daybook_state::apply::ShardState;
use daybook_test_harness::disk::FaultDisk;
use daybook_types::{NodeId, Offset, PartitionId, PartitionIndex, RulesVersion, ShardId, Term, TimestampMs};
use daybook_world::{Clock, Disk};
use tempfile::TempDir;

use self::fields::Generator;

const STARTS: usize = 4;
const COMMANDS_PER_START: usize = 160;
/// These are accepted only in few states, so they get more attempts.
const OFTEN_REFUSED: [&str; 3] = ["write_dead_letters", "put_spread_share", "order_batches"];

#[derive(Debug)]
struct FixedClock(i64);

impl Clock for FixedClock {
    fn now_ms(&self) -> i64 {
        self.0
    }
}

/// `DAYBOOK_EXTREME_SEEDS` sets a larger number of histories.
#[tokio::test]
#[ignore = "long tier: tries many random cases"]
async fn every_command_is_answered_stored_and_restored() {
    let seeds = std::env::var("DAYBOOK_EXTREME_SEEDS").map_or(14, |seeds| seeds.parse().unwrap());

    let mut never_accepted: BTreeSet<_> = Command::NAMES.iter().copied().collect();
    for seed in 0..seeds {
        println!("seed {seed}");
        history(Generator::new(seed), &mut never_accepted).await;
    }

    assert_eq!(never_accepted, BTreeSet::new());
}

async fn history(mut generator: Generator, never_accepted: &mut BTreeSet<&str>) {
    let disk: Arc<dyn Disk> = Arc::new(FaultDisk::new());
    let index = TempDir::new().unwrap();
    let journal = Journal::default();

    for start in 0..STARTS {
        let (storage, state) = open(&disk, index.path());
        let handle = ShardHandle::read_only(ShardId(0), state.derived(), Arc::clone(&storage.files));
        let machine = journal.over(state);
        let shard = Shard::start(storage, machine, Arc::new(FixedClock(generator.i64(1))), options()).await.unwrap();
        let handle = handle.connected(shard.sender(), shard.status());

        if start == 0 {
            let sink =
                CreateDefinition { kind: DefinitionKind::Sink, name: "sink".into(), text: "-".into(), uses: vec![] };
            let mirror = CreateDefinition { kind: DefinitionKind::Source, name: "mirror".into(), ..sink.clone() };
            handle.propose(mirror).await.unwrap().unwrap();
            handle.propose(sink).await.unwrap().unwrap();
            generator.sink_created = handle.definitions().get("sink").unwrap().created;
        }
        if start > 0 && generator.flag() {
            handle.propose_all(generator.data_shards()).await.unwrap();
        }
        for number in 0..COMMANDS_PER_START {
            let name = match number {
                0..3 => "create_topic",
                3..15 => generator.pick(&OFTEN_REFUSED),
                _ => generator.pick(Command::NAMES),
            };
            let command = decoded(generator.command(name));
            // The outcome of a final `SyncLog` is not returned, and the command can be one.
            let outcome = handle.propose_all(vec![command.clone(), SyncLog.into()]).await.unwrap().remove(0);

            generator.observe(&command, &outcome);
            if !format!("{outcome:?}").contains("(Err(") {
                never_accepted.remove(command.name());
            }
            if number == COMMANDS_PER_START / 2 {
                shard.control().checkpoint().await.unwrap();
            }
        }

        if start == STARTS - 1 && write_dead_letters(&handle, &mut generator).await {
            never_accepted.remove("write_dead_letters");
        }
        if start == STARTS - 1 && recover_a_shard(&handle).await {
            never_accepted.remove("recover_shard");
        }
        if start == STARTS - 1 && compact_a_topic(&handle, &mut generator).await {
            never_accepted.remove("compacted_to");
        }

        // After an even start, the next one replays half of the commands.
        if start % 2 == 1 {
            shard.control().checkpoint().await.unwrap();
        }
        shard.abort().await;
    }

    let restored = open(&disk, index.path()).1.digest();
    assert_eq!(restored.to_string(), journal.replay(restored.lsn()).to_string());
}

/// A generated `WriteDeadLetters` rarely names a topic that takes dead letters. These name a new one that does. Returns
/// whether one was accepted.
async fn write_dead_letters(handle: &ShardHandle, generator: &mut Generator) -> bool {
    const ATTEMPTS: usize = 10;

    let config = ("errors.deadletterqueue.group.enable", "true");
    let Some(partition) = create_partition(handle, generator, config).await else { return false };

    let mut is_accepted = false;
    for _ in 0..ATTEMPTS {
        let Command::WriteDeadLetters(mut write) = generator.command("write_dead_letters") else { unreachable!() };
        write.put.partition = partition;
        write.letters.partition = partition;
        write.put.only_if = None;
        is_accepted |= handle.propose(write).await.unwrap().is_ok();
    }
    is_accepted
}

/// A generated `CompactedTo` rarely names a compacted topic. This one names a new one. Returns whether it was accepted.
async fn compact_a_topic(handle: &ShardHandle, generator: &mut Generator) -> bool {
    let Some(partition) = create_partition(handle, generator, ("cleanup.policy", "compact")).await else {
        return false;
    };
    let is_accepted =
        handle.propose(CompactedTo { partition, to: Offset(0), done_to: Offset(0) }).await.unwrap().is_ok();

    // Extreme offsets can be refused, but must be answered.
    let extreme = CompactedTo { partition, to: generator.offset(1), done_to: generator.offset(1) };
    handle.propose(extreme).await.unwrap().is_ok() || is_accepted
}

/// Creates a topic with one partition and this config. Returns `None` if its generated name or id is refused.
async fn create_partition(
    handle: &ShardHandle,
    generator: &mut Generator,
    (key, value): (&str, &str),
) -> Option<PartitionId> {
    let Command::CreateTopic(mut create) = generator.command("create_topic") else { unreachable!() };
    create.partitions = 1;
    create.configs = vec![(key.into(), value.into())];
    let partition = PartitionId { topic: create.id, index: PartitionIndex(0) };
    handle.propose(create).await.unwrap().is_ok().then_some(partition)
}

/// A generated `RecoverShard` is always refused, because it must name a planned replica and the next batch. This one
/// takes them from the state. Returns whether it was accepted.
async fn recover_a_shard(handle: &ShardHandle) -> bool {
    let map = handle.shard_map().borrow().clone();
    let Some((shard, info)) = map.active().next() else { return false };
    handle.propose(UpgradeRules { version: RulesVersion::LATEST }).await.unwrap().unwrap();

    let replica = info.wanted[0];
    let term = Term(u64::MAX);
    let voters = vec![replica.node];
    let formed =
        ReportShard { shard, term, leader: replica, in_sync: voters.clone(), voters, completed: info.generation };
    handle.propose(formed).await.unwrap().unwrap();

    let ordered = handle.order_progress(shard).unwrap().borrow().ordered;
    let damaged = handle.catalog().topics().map(|topic| topic.id).collect();
    let recover = RecoverShard { shard, replica, term, ordered, damaged };
    handle.propose(recover).await.unwrap().is_ok()
}

/// The command as it is read from the log.
fn decoded(command: Command) -> Command {
    let bytes = Entry { time: TimestampMs(0), commands: vec![command] }.encode().concat();
    Entry::decode(bytes.into()).unwrap().commands.remove(0)
}

/// Also checks that the files have all records of the checkpoint.
fn open(disk: &Arc<dyn Disk>, index: &Path) -> (Storage, ShardState) {
    let wal = daybook_wal::Options { segment_bytes: 1 << 20, spare_segments_max: 0, ..Default::default() };
    let options = StorageOptions { wal, kv: daybook_kv::Options::default() };
    let storage = Storage::open(disk, index, Path::new("shard-0"), options).unwrap();
    let state = ShardState::restore(&storage.kv).unwrap();

    let derived = state.derived();
    for log in derived.catalog().topics().flat_map(|topic| topic.partition_ids()).filter_map(|id| derived.log(id)) {
        let stored_end = storage.files.get(log.id).and_then(|files| files.next_offset());
        let (start, end) = log.look(|tail| (tail.start, tail.placement.map_or(tail.end, |placement| placement.from)));
        assert_eq!(stored_end.unwrap_or(start), end.max(start));
    }
    (storage, state)
}

fn options() -> ShardOptions {
    ShardOptions {
        node: NodeId(1),
        shard: ShardId(0),
        in_flight_bytes_max: 1 << 20,
        checkpoint_wal_bytes: 1 << 28,
        checkpoint_interval: Duration::from_secs(3600),
    }
}
