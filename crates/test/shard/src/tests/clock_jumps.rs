//! Retention on a single node whose system clock jumps forward.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use daybook_command::{CreateTopic, Tick};
use daybook_handle::ShardClient;
use daybook_types::TopicName;
use daybook_upkeep::{Options, Worker};
use daybook_world::Clock;
use tokio::task::spawn_blocking;

use super::harness::{append, partition, visible};
use crate::TestShard;

const DAY_MS: i64 = 86_400_000;
const START_MS: i64 = 20_000 * DAY_MS;

/// A system clock that runs and jumps only when the test says so.
#[derive(Debug, Default)]
struct ManualClock {
    elapsed_ms: AtomicI64,
    jumped_ms: AtomicI64,
}

impl ManualClock {
    fn run(&self, days: i64) {
        self.elapsed_ms.fetch_add(days * DAY_MS, Ordering::Relaxed);
    }

    fn jump(&self, days: i64) {
        self.jumped_ms.fetch_add(days * DAY_MS, Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn now_ms(&self) -> i64 {
        START_MS + self.elapsed_ms() + self.jumped_ms.load(Ordering::Relaxed)
    }

    fn elapsed_ms(&self) -> i64 {
        self.elapsed_ms.load(Ordering::Relaxed)
    }
}

/// Writes one record to a topic that keeps it for 7 days, and another one a day later, after a jump of 30 days.
async fn write_around_a_jump() -> (TestShard, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::default());
    let log = TestShard::start_with_clock(tempfile::tempdir().unwrap(), clock.clone()).await;

    let configs =
        [("message.timestamp.type", "LogAppendTime"), ("retention.ms", "604800000"), ("segment.bytes", "3000")];
    let configs = configs.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    let create = CreateTopic { id: partition().topic, name: TopicName::new("t").unwrap(), partitions: 1, configs };
    log.handle().propose(create).await.unwrap().unwrap();

    append(&log.handle(), [0]).await;
    clock.run(1);
    clock.jump(30);
    append(&log.handle(), [0]).await;
    (log, clock)
}

/// Runs retention, and returns the days of the remaining records.
async fn retain(log: &TestShard) -> Vec<i64> {
    log.checkpoint().await;
    let shard = log.handle();
    let mut worker = Worker::new(shard.clone(), Arc::clone(shard.clock()), Options::default());
    spawn_blocking(move || worker.retain()).await.unwrap().unwrap();
    visible(&shard).unwrap().into_iter().map(|time_ms| (time_ms - START_MS) / DAY_MS).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_that_is_written_after_a_correct_jump_is_kept_for_the_whole_retention() {
    let (log, clock) = write_around_a_jump().await;
    assert_eq!(ShardClient::from(log.handle()).record_time().0, clock.now_ms());
    assert_eq!(retain(&log).await, [0, 1]);

    // A restart accepts the jump.
    let log = TestShard::start_with_clock(log.stop().await, clock.clone()).await;
    log.handle().propose(Tick).await.unwrap();
    assert_eq!(retain(&log).await, [1]);
    clock.run(6);
    assert_eq!(retain(&log).await, [1]);
    clock.run(2);
    assert_eq!(retain(&log).await, [0; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_jump_changes_neither_timestamps_nor_retention() {
    let (log, clock) = write_around_a_jump().await;
    assert_eq!(retain(&log).await, [0, 1]);

    clock.jump(-30);
    append(&log.handle(), [0]).await;
    assert_eq!(retain(&log).await, [0, 1, 1]);
    clock.run(8);
    assert_eq!(retain(&log).await, [0; 0]);
}
