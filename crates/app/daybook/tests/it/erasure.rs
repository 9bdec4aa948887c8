//! An erasure changes reads at once, then the files, and never a later record.

use std::path::Path;
use std::time::Duration;

use daybook::{Daybook, Lsn, Options, StreamName, StreamState};
use daybook_command::{
    AppendBatch, CommitRefusal, CommitWrites, Erase, PutSharePartition, ShareRefusal, WriteDeadLetters,
};
use daybook_handle::{Erasure, ErasureRule, LocationState, PartitionCut, ShardClient, ShardHandle};
use daybook_record::{BatchBuilder, Compression, Record, batches, decode};
use daybook_types::{GroupId, Offset, PartitionId, TimestampMs, TopicId, TopicName};
use daybook_upkeep::erasure::{EraseError, Plan, Request, Selector, reapply};

use crate::{PATIENCE, append, data_of};

const SECRET: &str = r#"{"name":"Qx7vK2pZ","sum":1.10}"#;
const NULLED: &str = r#"{"name":null,"sum":1.10}"#;

async fn open(directory: &Path) -> Daybook {
    Daybook::open_with(directory, Options { wal_segment_bytes: 1 << 20, ..Options::default() }).await.unwrap()
}

async fn create(shard: &ShardHandle, policy: &str) -> PartitionId {
    let topic = shard.ensure_topic(&TopicName::new("t").unwrap(), 1, &[("cleanup.policy", policy)]).await;
    topic.unwrap().partition(0).unwrap()
}

async fn produce(shard: &ShardHandle, partition: PartitionId, codec: Compression, records: &[(&str, &str)]) {
    let mut batch = BatchBuilder::new(codec);
    for (time, (key, value)) in (1000..).zip(records) {
        batch.push(TimestampMs(time), Some(key.as_bytes()), Some(value.as_bytes()), &[("h".into(), None)]);
    }
    shard.propose(AppendBatch { partition, batch: batch.build().unwrap() }).await.unwrap().unwrap();
}

async fn plan(shard: &ShardHandle, selector: Selector, field: Option<&str>) -> Result<Plan, EraseError> {
    let fields = Vec::from_iter(field.map(str::to_owned));
    daybook_upkeep::erasure::plan(
        shard,
        Request { topic: "t".into(), selectors: vec![selector], fields, ..Request::default() },
    )
    .await
}

async fn erase(shard: &ShardHandle, key: &'static str, field: Option<&str>) -> Lsn {
    plan(shard, Selector::Key(key.into()), field).await.unwrap().commit(shard).await.unwrap()
}

async fn until(is_reached: impl Fn() -> bool) {
    let wait = async {
        while !is_reached() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, wait).await.unwrap();
}

fn is_done(shard: &ShardHandle, erasure: Lsn) -> bool {
    shard.erasure_locations(erasure)[0].state == LocationState::Done
}

/// With the number of missed offsets.
fn visible(shard: &ShardHandle, id: PartitionId) -> (Vec<Record>, u64) {
    let from = PartitionCut { end: Offset(0), open: Vec::new() };
    let cut = shard.cut();
    let mut chunks = ShardClient::from(shard.clone()).visible(id, &from, cut.partition(id).unwrap());
    (chunks.by_ref().flat_map(|chunk| chunk.unwrap().records).collect(), chunks.take_missed().count)
}

/// What a Kafka consumer receives.
fn stored(shard: &ShardHandle, id: PartitionId) -> Vec<Record> {
    let mut next = Offset(0);
    let mut records = Vec::new();
    while next < shard.partition(id).unwrap().end_offset {
        let fetched = shard.read(id, next, 1 << 20, true).unwrap();
        assert!(fetched.next_offset > next, "a consumer would not reach the end");
        next = fetched.next_offset;

        let data = batches(fetched.to_bytes().unwrap()).map(Result::unwrap).filter(|(header, _)| !header.is_control());
        records.extend(data.flat_map(|(_, batch)| decode(&batch).unwrap().records));
    }
    records
}

fn is_in_files(directory: &Path) -> bool {
    !daybook_test_harness::files_with("Qx7vK2pZ", directory).is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_are_equal_before_and_after_the_rewrite() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = open(directory.path()).await;
    let shard = daybook.store().shard();
    let id = create(shard, "delete").await;
    for codec in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        produce(shard, id, codec, &[("ada", SECRET), ("eve", "1"), ("bob", SECRET), ("eve", "2")]).await;
        produce(shard, id, codec, &[("ada", SECRET), ("ada", SECRET)]).await;
    }
    assert!(is_in_files(directory.path()));

    let mut expected = stored(shard, id);
    expected.retain(|record| record.key != Some("ada".into()));
    for record in expected.iter_mut().filter(|record| record.key == Some("bob".into())) {
        record.value = Some(NULLED.into());
    }

    erase(shard, "ada", None).await;
    let last = erase(shard, "bob", Some("$.name")).await;
    assert_eq!(visible(shard, id), (expected.clone(), 0));
    until(|| is_done(shard, last)).await;
    assert_eq!(visible(shard, id), (expected.clone(), 0));
    assert_eq!(stored(shard, id), expected);
    assert!(!is_in_files(directory.path()));

    produce(shard, id, Compression::None, &[("ada", "later")]).await;
    daybook.close().await;
    let daybook = open(directory.path()).await;
    let shard = daybook.store().shard();
    until(|| is_done(shard, last)).await;
    assert_eq!(visible(shard, id).0.pop().unwrap().value, Some("later".into()));
    daybook.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_leave_the_cache_at_once_and_the_disk_after_a_running_backup() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = open(directory.path()).await;
    let shard = daybook.store().shard();
    for stream in ["t-1", "t-2"] {
        append(&daybook, stream, SECRET).await;
    }
    daybook.control().checkpoint().await.unwrap();
    assert_eq!(data_of(&daybook, "t-2").await, [SECRET]);
    let backup = daybook.pins().pin_locally().unwrap();

    erase(shard, "t-2", Some("$.name")).await;
    assert_eq!(data_of(&daybook, "t-2").await, [NULLED]);
    let last = erase(shard, "t-1", None).await;
    assert_eq!(daybook.stream_info(&StreamName::new("t-1").unwrap()).await.unwrap().state, StreamState::Tombstoned);

    until(|| shard.erasure_locations(last)[0].reason.contains("backup")).await;
    assert!(is_in_files(directory.path()));
    drop(backup);
    until(|| is_done(shard, last)).await;
    assert!(!is_in_files(directory.path()));
    assert_eq!(data_of(&daybook, "t-2").await, [NULLED]);
    daybook.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_from_a_longer_log_ends_at_the_restored_end_and_applies_once() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = open(directory.path()).await;
    let shard = daybook.store().shard();
    let ada = Selector::Key("ada".into());
    let id = create(shard, "compact").await;
    produce(shard, id, Compression::None, &[("ada", "old"), ("ada", "new")]).await;

    let refusal = plan(shard, Selector::Offset(id.index, Offset(1)), None).await.unwrap_err();
    assert!(refusal.to_string().contains("an older value"), "{refusal}");
    let refusal = plan(shard, ada.clone(), Some("$.name")).await.unwrap_err();
    assert!(refusal.to_string().contains("not a JSON"), "{refusal}");

    let rule = ErasureRule { ends: vec![Offset(100)], ..ErasureRule::new(id.topic, "t", &[ada]) };
    let exported = vec![Erasure { rules: vec![rule], ..Erasure::default() }];
    assert_eq!(reapply(shard, exported.clone()).await.unwrap(), 1);
    produce(shard, id, Compression::None, &[("ada", "later")]).await;
    assert_eq!(reapply(shard, exported).await.unwrap(), 0);

    let before = visible(shard, id);
    assert_eq!(Vec::from_iter(before.0.iter().map(|record| record.value.clone())), [None, Some("later".into())]);
    until(|| shard.erased_to() > Lsn(0)).await;
    assert_eq!(visible(shard, id), before);
    daybook.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keys_of_a_later_topic_with_the_same_name_are_erased_in_a_restored_one() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = open(directory.path()).await;
    let shard = daybook.store().shard();
    let id = create(shard, "delete").await;
    produce(shard, id, Compression::None, &[("bob", "stays"), ("ada", "goes")]).await;

    let selectors = vec![Selector::Offset(id.index, Offset(0)), Selector::Key("ada".into())];
    let rule = ErasureRule { ends: vec![Offset(1)], ..ErasureRule::new(TopicId::default(), "t", &selectors) };
    reapply(shard, vec![Erasure { rules: vec![rule], ..Erasure::default() }]).await.unwrap();
    until(|| shard.erased_to() > Lsn(0)).await;
    assert_eq!(Vec::from_iter(stored(shard, id).into_iter().map(|record| record.value)), [Some("stays".into())]);

    let again =
        daybook_upkeep::erasure::plan(shard, Request { topic: "t".into(), selectors, ..Request::default() }).await;
    assert_eq!(again.unwrap().warnings, ["no record matches 1 of 2 selectors: number 2"]);
    daybook.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_that_stay_are_named_and_a_removed_part_of_a_key_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = open(directory.path()).await;
    let shard = daybook.store().shard();
    let id = create(shard, "delete").await;
    let remains = |lsn| {
        let places = shard.erasure_locations(lsn).into_iter().filter(|place| place.state == LocationState::KeyRemains);
        Vec::from_iter(places.map(|place| place.place))
    };

    produce(shard, id, Compression::None, &[("ada", "1"), ("bob", "2")]).await;
    let mut tombstone = BatchBuilder::new(Compression::None);
    tombstone.push(TimestampMs(0), Some(b"bob"), None, &[]);
    shard.propose(AppendBatch { partition: id, batch: tombstone.build().unwrap() }).await.unwrap().unwrap();

    let by_offset = plan(shard, Selector::Offset(id.index, Offset(2)), None).await.unwrap();
    assert_eq!(by_offset.found[0].part_of_key, Some((id.index, Offset(2))));
    let by_key = plan(shard, Selector::Key("bob".into()), None).await.unwrap();
    assert_eq!(by_key.found[0].part_of_key, None);
    assert!(by_key.warnings[0].starts_with("keys in topic t"), "{:?}", by_key.warnings);

    assert!(remains(erase(shard, "ada", None).await).is_empty());
    assert_eq!(remains(erase(shard, "bob", None).await), ["keys in topic t"]);
    daybook.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_follow_up_of_another_erasure_in_the_same_entry_is_not_reported() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = open(directory.path()).await;
    let shard = daybook.store().shard();
    create(shard, "delete").await;

    let first = plan(shard, Selector::Key("ada".into()), None).await.unwrap().erasure;
    let first_lsn = shard.propose(Erase(first.clone())).await.unwrap();
    let rules = vec![ErasureRule { keeps_keys: true, ..first.rules[0].clone() }];
    let follow_up = Erasure { rules, ..first.for_refused_entry(first_lsn) };
    let second = plan(shard, Selector::Key("bob".into()), None).await.unwrap().erasure;
    let lsns: Vec<Lsn> = shard.propose_all(vec![Erase(follow_up), Erase(second)]).await.unwrap();
    assert_eq!(lsns[0], lsns[1]);

    let keeps_key = |lsn| shard.erasure_locations(lsn).iter().any(|place| place.state == LocationState::KeyRemains);
    assert!(keeps_key(first_lsn) && !keeps_key(lsns[1]));
    daybook.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_arrives_after_the_erasure_is_refused_and_leaves_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let daybook = open(directory.path()).await;
    let shard = daybook.store().shard();
    let id = create(shard, "delete").await;
    let configs = [("errors.deadletterqueue.group.enable", "true")];
    let letters = shard.ensure_topic(&TopicName::new("letters").unwrap(), 1, &configs).await.unwrap();
    produce(shard, id, Compression::Gzip, &[("ada", SECRET)]).await;
    assert!(is_in_files(directory.path()));

    let read_at = shard.applied();
    let lsn = erase(shard, "ada", None).await;
    until(|| is_done(shard, lsn)).await;

    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(TimestampMs(0), Some(b"ada"), Some(SECRET.as_bytes()), &[]);
    let copy = AppendBatch { partition: letters.partition(0).unwrap(), batch: batch.build().unwrap() };

    let put = PutSharePartition { group: GroupId::new("g"), partition: id, only_if: None, state: Default::default() };
    let write = WriteDeadLetters { put, read_at, letters: copy.clone() };
    assert_eq!(shard.propose(write).await.unwrap(), Err(ShareRefusal::Erased));
    until(|| is_done(shard, lsn)).await;
    assert!(!is_in_files(directory.path()));

    let commit = CommitWrites { reads: vec![(id.topic, read_at)], batches: vec![copy], ..CommitWrites::default() };
    assert_eq!(shard.propose(commit).await.unwrap(), Err(CommitRefusal::Erased { topic: id.topic }));
    until(|| is_done(shard, lsn)).await;
    assert!(!is_in_files(directory.path()));
    daybook.close().await;
}
