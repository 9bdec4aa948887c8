//! With `wal.sync=os`, records leave memory before they are durable, and a power failure leaves a prefix of them.

use std::time::Duration;

use bytes::Bytes;
use daybook_record::Compression;
use daybook_sim::history::{Journal, Machine};
use daybook_types::Offset;
use daybook_wal::SyncPolicy;

use crate::history::compaction::{Log, partition};

/// Writes about one KiB per record. A checkpoint is due every 24 KiB.
async fn write(log: &mut Log, records: u64) {
    for number in 0..records {
        log.append(&[(None, Some(Bytes::from(vec![number as u8; 900])))], Compression::None, false).await;
    }
}

async fn open() -> Log {
    let mut machine = Machine::default();
    machine.sync = SyncPolicy::Os;
    let log = Log::open_on(machine, 0, &[]).await;
    log.running.log.control().checkpoint().await.unwrap();
    log
}

#[tokio::test]
async fn writes_continue_in_bounded_memory_while_no_sync_ends() {
    let mut log = open().await;
    log.machine.disk.pause_syncs();
    let tail = log.running.shard.log(partition()).unwrap();
    let writing = async {
        for _ in 0..250 {
            write(&mut log, 1).await;
            // A checkpoint holds up flushes until it has written its own records.
            while tail.look(|tail| tail.batches.len()) > 60 {
                tokio::task::yield_now().await;
            }
        }
    };
    let written = tokio::time::timeout(Duration::from_secs(120), writing).await;
    let closed = log.running.shard.files().get(partition()).map(|files| files.closed_segments());
    log.machine.disk.resume_syncs();
    written.expect("no write waits for a sync");
    assert_eq!(closed, Some(Vec::new()), "a crash can still truncate every segment");
    assert_eq!(log.read(Offset(0)), log.written);
    log.running.stop().await;
}

#[tokio::test]
async fn a_power_failure_leaves_a_prefix_that_includes_the_checkpoint() {
    let mut log = open().await;
    for seed in 0..12 {
        write(&mut log, 1 + seed * 7 % 40).await;
        log.running.log.control().checkpoint().await.unwrap();
        let durable = log.written.len();
        write(&mut log, seed * 37 % 200).await;
        // The LSNs of lost entries are used again.
        log.machine.journal = Journal::default();
        log = log.cut_power(seed).await;
        let found = log.read(Offset(0));
        assert!(found.len() >= durable);
        log.written.split_off(&Offset(found.len() as i64));
        assert_eq!(found, log.written);
    }
    log.running.stop().await;
}
