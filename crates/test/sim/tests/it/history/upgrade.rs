//! Opens data written by other versions of the program. `crates/test/harness/fixtures/README.md` describes it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use daybook_command::state_machine::StateMachine;
use daybook_command::{Entry, UpgradeRules};
use daybook_handle::ShardHandle;
use daybook_kv::{Space, Store};
use daybook_shard::{Shard, ShardOptions, StartShardError, Storage, StorageOptions, record_kind};
use daybook_sim::history::Journal;
use daybook_state::apply::ShardState;
use daybook_test_harness::{FIXTURES, unpack_fixture};
use daybook_types::{GroupId, Lsn, NodeId, Offset, RulesVersion, ShardId, UnsupportedRules};
use daybook_wal::Wal;
use daybook_world::{Clock, Disk, RealClock, RealDisk};
use tempfile::TempDir;

const SHARD: &str = "shard-0";

#[test]
fn every_old_command_encodes_to_the_same_bytes() {
    for program in FIXTURES {
        let names = reencode_commands(&unpack_from(program).path().join("crashed"));
        // Since 0.2, one command creates and alters definitions.
        let kinds_min = if program == "0.1.0" { 34 } else { 33 };
        assert!(names.len() >= kinds_min, "{program}: {names:?}");
    }
}

/// Checks the commands after the checkpoint, and returns their names.
fn reencode_commands(root: &Path) -> BTreeSet<&'static str> {
    let checkpoint = *open(root).1.derived().applied().borrow();
    let (wal, _) = Wal::open(disk(root), &Storage::wal_dir(Path::new(SHARD)), wal_options()).unwrap();
    let end: Lsn = wal.last().unwrap().1.next();
    let mut names = BTreeSet::new();
    for record in wal.read(checkpoint.next(), end, 1 << 20).unwrap() {
        if record.kind == record_kind::COMMANDS {
            let entry = Entry::decode(record.payload.clone()).unwrap();
            assert_eq!(entry.encode().concat(), record.payload, "{entry:?}");
            names.extend(entry.commands.iter().map(|command| command.name()));
        }
    }
    names
}

/// The spaces in which the directory `crashed` has keys. The directory `sharded` uses most of the others.
fn filled_spaces() -> impl Iterator<Item = Space> {
    Space::ALL.into_iter().filter(|space| space.tag() <= Space::Access.tag())
}

#[test]
fn an_old_checkpoint_is_restored() {
    let dir = unpack();
    let (storage, state) = open(&dir.path().join("crashed"));
    for space in filled_spaces() {
        assert!(!values(&storage.kv, space).is_empty(), "space {space}");
    }
    let state = state.derived();
    assert_eq!(state.rules(), RulesVersion::INITIAL);

    let jobs = Arc::clone(state.catalog().topic("jobs-1").unwrap());
    assert_eq!(jobs.configs["cleanup.policy"], "compact,delete");
    let [plain, transactional] = [0, 1].map(|index| jobs.partition(index).unwrap());
    let offsets = |id| state.log(id).unwrap().look(|tail| (tail.start.0, tail.stable.0, tail.end.0));
    assert_eq!(offsets(plain), (1, 4, 4));
    assert_eq!(offsets(transactional), (0, 3, 5), "two aborted records, their marker, two uncommitted records");

    let group = GroupId::new("group-1");
    assert_eq!(state.group_offsets(&group).unwrap().offsets[&plain].offset, Offset(2));
    assert!(state.unstable_offsets(&group).contains(&plain));

    let workers = GroupId::new("workers-1");
    assert_eq!(state.group_configs(&workers)["share.auto.offset.reset"], "earliest");
    assert!(state.share_partition(&workers, plain).is_some());
    assert_eq!(state.subscriptions().len(), 1);
    assert!(state.definitions().borrow().get("total").unwrap().text.contains("clicks"));
    assert!(!state.source_progress("shop").body.is_empty());
}

#[tokio::test]
async fn replaying_an_old_log_writes_the_checkpoint_that_the_old_program_wrote() {
    let dir = unpack();
    let new_root = dir.path().join("crashed");
    let old_root = dir.path().join("recovered");
    let (storage, state) = open(&new_root);
    let kv = Arc::clone(&storage.kv);
    let replayed = Journal::default().over(state);
    start(storage, replayed.clone()).await.unwrap().stop().await;

    let (old_storage, old_state) = open(&old_root);
    for space in Space::ALL {
        let [new, old] = [&kv, &old_storage.kv].map(|kv| {
            let mut all = values(kv, space);
            // At its start, the old server appended a command that was refused. Its LSN and time are therefore later.
            all.retain(|(key, _)| space != Space::Meta || !matches!(&key[..], b"raft" | b"state" | b"time"));
            all
        });
        assert_eq!(new, old, "space {space}");
    }
    assert_eq!(partition_files(&new_root), partition_files(&old_root));
    assert_eq!(replayed.state.lock().digest().hashes(), old_state.digest().hashes());
}

#[tokio::test]
async fn a_log_that_requires_newer_rules_does_not_start() {
    let dir = TempDir::new().unwrap();
    let version = RulesVersion(RulesVersion::LATEST.0 + 1);
    let (storage, state) = open(dir.path());
    let handle = ShardHandle::read_only(ShardId(0), state.derived(), Arc::clone(&storage.files));
    let shard = start(storage, state).await.unwrap();
    handle.connected(shard.sender(), shard.status()).propose(UpgradeRules { version }).await.unwrap_err();
    shard.stop().await;

    let (storage, state) = open(dir.path());
    let message = start(storage, state).await.unwrap_err().to_string();
    let expected = UnsupportedRules::Newer { found: version, supported: RulesVersion::LATEST };
    assert!(message.contains(&expected.to_string()), "{message}");
}

/// The oldest fixture.
pub fn unpack() -> TempDir {
    unpack_from(FIXTURES[0])
}

fn unpack_from(program: &str) -> TempDir {
    let dir = TempDir::new().unwrap();
    unpack_fixture(program, dir.path());
    dir
}

fn disk(root: &Path) -> Arc<dyn Disk> {
    Arc::new(RealDisk::open(root).unwrap())
}

fn wal_options() -> daybook_wal::Options {
    daybook_wal::Options { segment_bytes: 64 * 1024, spare_segments_max: 0, ..Default::default() }
}

pub fn open(root: &Path) -> (Storage, ShardState) {
    let options = StorageOptions { wal: wal_options(), kv: daybook_kv::Options::default() };
    let storage = Storage::open(&disk(root), root, Path::new(SHARD), options).unwrap();
    let state = ShardState::restore(&storage.kv).unwrap();
    (storage, state)
}

async fn start(storage: Storage, state: impl StateMachine) -> Result<Shard, StartShardError> {
    start_with_clock(storage, state, RealClock).await
}

pub async fn start_with_clock(
    storage: Storage,
    state: impl StateMachine,
    clock: impl Clock,
) -> Result<Shard, StartShardError> {
    let options = ShardOptions {
        node: NodeId(1),
        shard: ShardId(0),
        in_flight_bytes_max: 1 << 20,
        checkpoint_wal_bytes: 1 << 30,
        checkpoint_interval: Duration::from_secs(3600),
    };
    Shard::start(storage, state, Arc::new(clock), options).await
}

fn values(kv: &Store, space: Space) -> Vec<(Bytes, Bytes)> {
    kv.scan(space, &[]).map(Result::unwrap).collect()
}

/// The content of each file, by its path below `root`.
fn partition_files(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let list = |dir: PathBuf| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let files = list(root.join(SHARD).join("partitions")).flat_map(list);
    files.map(|path| (path.strip_prefix(root).unwrap().to_owned(), fs::read(&path).unwrap())).collect()
}
