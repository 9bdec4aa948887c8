//! A partition's start offset advances, survives restarts and removes old files.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use daybook_command::{
    Acl, AlterAcls, Command, CreateDefinition, DefinitionKind, NeededRecords, Operation, Outcome, PatternType,
    Permission, ResourceType, SinkChange, TrimPartition, TrimRefusal, UpdateSink,
};
use daybook_handle::ReadError;
use daybook_record::Compression;
use daybook_types::{Offset, PartitionId, PartitionIndex, TimestampMs};
use daybook_upkeep::{HeldRecords, Options, Worker};
use daybook_world::RealClock;

use crate::history::compaction::{Log, partition, propose};

const DELETE: (&str, &str) = ("cleanup.policy", "delete");
const AN_HOUR: (&str, &str) = ("retention.ms", "3600000");

async fn fill(log: &mut Log, batches: usize) {
    let record = || (None, Some(Bytes::from(vec![7; 900])));
    for _ in 0..batches {
        log.append(&[record(), record()], Compression::None, false).await;
    }
}

async fn trim(log: &Log, to: Option<i64>) -> Result<Offset, TrimRefusal> {
    let command = TrimPartition { partition: partition(), to: to.map(Offset) };
    match propose(&log.running, Command::TrimPartition(command)).await {
        Outcome::TrimPartition(result) => result,
        other => panic!("{other:?}"),
    }
}

async fn retain(log: &Log) -> usize {
    let mut worker = log.worker(1024 * 1024);
    tokio::task::spawn_blocking(move || worker.retain().unwrap()).await.unwrap()
}

fn start(log: &Log) -> Offset {
    log.running.shard.partition(partition()).unwrap().start_offset
}

/// Where the files begin; the end if there are none.
fn files_start(log: &Log) -> Option<Offset> {
    log.running.shard.files().get(partition()).and_then(|files| files.start_offset())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_start_survives_and_its_files_go() {
    let mut log = Log::open(1, &[DELETE]).await;
    fill(&mut log, 20).await;
    // Within a batch, in memory still.
    assert_eq!(trim(&log, Some(13)).await, Ok(Offset(13)));
    assert_eq!(trim(&log, Some(5)).await, Ok(Offset(13)));
    let refusal = TrimRefusal::OutOfRange { partition: partition(), asked: Offset(41), end: Offset(40) };
    assert_eq!(trim(&log, Some(41)).await, Err(refusal));
    assert!(matches!(
        log.running.shard.read(partition(), Offset(12), 1, true),
        Err(ReadError::OffsetOutOfRange { .. })
    ));
    assert_eq!(log.read(Offset(13)).keys().next(), Some(&Offset(13)));
    log = log.restart().await;
    assert_eq!(start(&log), Offset(13));
    let begin = files_start(&log).unwrap();
    assert!(begin > Offset(0) && begin <= Offset(13), "{begin}");
    assert_eq!(log.read(Offset(13)).len(), 27);
    // From files, and all of it.
    assert_eq!(trim(&log, Some(30)).await, Ok(Offset(30)));
    assert_eq!(trim(&log, None).await, Ok(Offset(40)));
    assert_eq!(log.running.shard.max_timestamp(partition()).unwrap(), None);
    assert_eq!(log.running.shard.offset_for_timestamp(partition(), TimestampMs(0)).unwrap(), None);
    log = log.restart().await;
    assert_eq!((start(&log), files_start(&log)), (Offset(40), None));
    // New records get the same offsets as without the trim.
    fill(&mut log, 3).await;
    log = log.restart().await;
    assert_eq!((start(&log), files_start(&log)), (Offset(40), Some(Offset(40))));
    assert_eq!(log.read(Offset(40)).keys().next_back(), Some(&Offset(45)));
    log.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_latest_timestamp_is_of_what_is_left() {
    let mut log = Log::open(1, &[DELETE]).await;
    fill(&mut log, 20).await;
    log = log.restart().await;
    for to in [0, 7, 8, 21, 33, 39] {
        trim(&log, Some(to)).await.unwrap();
        let left = log.written.range(Offset(to)..);
        let latest = left.clone().map(|(_, record)| record.timestamp).max().unwrap();
        let first = left.clone().find(|(_, record)| record.timestamp == latest).unwrap().0;
        assert_eq!(log.running.shard.max_timestamp(partition()).unwrap(), Some((*first, latest)));
        let first_at = |at: i64| {
            let found = left.clone().find(|(_, record)| record.timestamp >= TimestampMs(at));
            found.map(|(offset, record)| (*offset, record.timestamp))
        };
        for at in [0, 1_200, 1_500, 1_900, 2_000] {
            assert_eq!(log.running.shard.offset_for_timestamp(partition(), TimestampMs(at)).unwrap(), first_at(at));
        }
    }
    log.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn age_and_size_move_the_start() {
    // The records have timestamps in 1970.
    let mut log = Log::open(1, &[DELETE, ("retention.ms", "1000")]).await;
    fill(&mut log, 20).await;
    log = log.restart().await;
    assert_eq!(retain(&log).await, 1);
    assert_eq!(start(&log), Offset(40));
    assert_eq!(retain(&log).await, 0);
    log.running.stop().await;

    let mut log = Log::open(1, &[DELETE, ("retention.ms", "-1"), ("retention.bytes", "15000")]).await;
    fill(&mut log, 20).await;
    log = log.restart().await;
    assert_eq!(retain(&log).await, 1);
    let kept = start(&log);
    assert!(kept > Offset(0) && kept < Offset(34), "{kept}");
    log = log.restart().await;
    let bytes = log.running.shard.files().get(partition()).unwrap().bytes();
    assert!((15_000..15_000 + 6 * 1024).contains(&bytes), "{bytes}");
    assert_eq!(log.read(kept).len(), 40 - kept.0 as usize);
    assert_eq!(retain(&log).await, 0);
    log.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_waits_for_a_sink_up_to_the_limits_of_size_and_hold() {
    for (config, has_rule, starts) in [
        (("retention.bytes", "-1"), false, 1..=13),
        (("retention.bytes", "15000"), false, 14..=33),
        (("daybook.sink.hold.ms", "1000"), false, 34..=40),
        (("retention.bytes", "-1"), true, 1..=13),
        (("daybook.sink.hold.ms", "-1"), true, 1..=13),
    ] {
        // The timestamps of the records are older than any limit, but their writes are not.
        let mut log = Log::open(1, &[DELETE, AN_HOUR, config]).await;
        fill(&mut log, 20).await;

        if has_rule {
            let rule = Acl {
                resource_type: ResourceType::Topic,
                pattern: PatternType::Literal,
                name: "*".into(),
                principal: "User:reader".into(),
                host: "*".into(),
                operation: Operation::Read,
                permission: Permission::Allow,
            };
            propose(&log.running, AlterAcls { remove: vec![], create: vec![rule] }.into()).await;
        }

        let sink = CreateDefinition { kind: DefinitionKind::Sink, name: "s".into(), text: "-".into(), uses: vec![] };
        propose(&log.running, sink.into()).await;
        let created = log.running.shard.definitions().get("s").unwrap().created;
        let needed = Some(NeededRecords { topic: partition().topic, from: vec![Offset(13)] });
        let advance = SinkChange::Advance { epoch: 1, progress: Bytes::new(), needed, parked: vec![] };
        for change in [SinkChange::Claim { epoch_min: 1 }, advance] {
            propose(&log.running, UpdateSink { sink: "s".into(), created, change }.into()).await;
        }

        log = log.restart().await;
        retain(&log).await;
        assert!(starts.contains(&start(&log).0), "{config:?} {has_rule}: {}", start(&log));
        log.running.stop().await;
    }
}

/// A worker for which one table or view has stored the records before `offset`.
fn worker_with_hold(log: &Log, is_table: bool, offset: i64) -> Worker {
    let for_views = BTreeMap::from([(partition(), Offset(offset))]);
    let for_tables = if is_table { for_views.clone() } else { BTreeMap::new() };
    let holds = Arc::new(HeldRecords { for_tables, for_views });
    let options =
        Options { holds, key_map_bytes_max: 1024 * 1024, bytes_per_second_max: u64::MAX, ..Options::default() };
    Worker::new(log.running.shard.clone(), Arc::new(RealClock), options)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_waits_for_a_table_without_a_limit_and_for_a_view_as_for_a_sink() {
    for (config, starts_with_view) in [
        (("retention.bytes", "-1"), 1..=13),
        (("retention.bytes", "15000"), 14..=33),
        (("daybook.sink.hold.ms", "1000"), 34..=40),
    ] {
        let mut log = Log::open(1, &[DELETE, AN_HOUR, config]).await;
        fill(&mut log, 20).await;
        log = log.restart().await;

        for (is_table, starts) in [(true, 1..=13), (false, starts_with_view)] {
            let mut worker = worker_with_hold(&log, is_table, 13);
            tokio::task::spawn_blocking(move || worker.retain().unwrap()).await.unwrap();
            assert!(starts.contains(&start(&log).0), "{config:?} {is_table}: {}", start(&log));
        }
        log.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_waits_for_a_table_without_a_limit_and_for_a_view_up_to_a_limit() {
    for (config, is_table, ends) in [
        (("daybook.sink.hold.ms", "1000"), true, 1..=13),
        (("daybook.sink.hold.ms", "-2"), false, 1..=13),
        (("daybook.sink.hold.ms", "1000"), false, 14..=40),
        (("max.compaction.lag.ms", "1000"), false, 14..=40),
    ] {
        let mut log = Log::open(1, &[("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0"), config]).await;
        for _ in 0..40 {
            log.append(&[(Some(Bytes::from("key")), Some(Bytes::from(vec![7; 900])))], Compression::None, false).await;
        }
        log = log.restart().await;

        let mut worker = worker_with_hold(&log, is_table, 13);
        let compacted = tokio::task::spawn_blocking(move || worker.compact().unwrap().unwrap()).await.unwrap();
        assert!(ends.contains(&compacted.to.0), "{config:?} {is_table}: {compacted:?}");
        log.running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_policy_nothing_goes() {
    let mut log = Log::open(1, &[("cleanup.policy", "compact"), ("retention.ms", "1000")]).await;
    fill(&mut log, 10).await;
    log = log.restart().await;
    assert_eq!(retain(&log).await, 0);
    assert_eq!(trim(&log, Some(3)).await, Err(TrimRefusal::Policy { partition: partition() }));
    assert_eq!(start(&log), Offset(0));
    log.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_event_topic_keeps_its_records_unless_it_has_a_limit_of_its_own() {
    let streams = ("daybook.streams", "true");
    let mut log = Log::open(1, &[DELETE, streams]).await;
    fill(&mut log, 10).await;
    log = log.restart().await;
    assert_eq!(retain(&log).await, 0);
    log.running.stop().await;

    let mut log = Log::open(1, &[DELETE, streams, ("retention.ms", "1000")]).await;
    fill(&mut log, 10).await;
    log = log.restart().await;
    assert_eq!(retain(&log).await, 1);
    assert_eq!(start(&log), Offset(20));
    log.running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_much_later_than_a_segments_first_begins_another() {
    let mut most = 0;
    for seed in 1..4 {
        let configs = [DELETE, ("segment.ms", "100"), ("segment.bytes", "1000000")];
        let mut log = Log::open(seed, &configs).await;
        fill(&mut log, 12).await;
        log = log.restart().await;
        // Batches of two.
        let time =
            |base: &i64| log.written.range(Offset(*base)..Offset(base + 2)).map(|(_, record)| record.timestamp.0).max();
        let mut bases: Vec<i64> = vec![0];
        for base in (0..24).step_by(2) {
            if time(&base).unwrap() - time(bases.last().unwrap()).unwrap() > 100 {
                bases.push(base);
            }
        }
        let segments = log.running.shard.files().get(partition()).unwrap().segments();
        assert_eq!(segments.iter().map(|segment| segment.base_offset.0).collect::<Vec<_>>(), bases);
        assert_eq!(log.read(Offset(0)), log.written);
        most = most.max(bases.len());
        log.running.stop().await;
    }
    assert!(most > 1, "none of the seeds has a batch that is later");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_that_is_newer_than_the_last_report_is_held() {
    let mut log = Log::open(1, &[DELETE, ("retention.ms", "1000")]).await;
    fill(&mut log, 20).await;
    log = log.restart().await;

    let for_views = BTreeMap::from([(PartitionId { index: PartitionIndex(1), ..partition() }, Offset(40))]);
    let with_view = Options { holds: Arc::new(HeldRecords { for_views, ..Default::default() }), ..Options::default() };
    let with_table = Options { has_keyed_table: |_, _| true, ..Options::default() };
    for (options, trimmed) in [(with_view, 0), (with_table, 0), (Options::default(), 1)] {
        let mut worker = Worker::new(log.running.shard.clone(), Arc::new(RealClock), options);
        assert_eq!(tokio::task::spawn_blocking(move || worker.retain().unwrap()).await.unwrap(), trimmed);
    }
    log.running.stop().await;
}
