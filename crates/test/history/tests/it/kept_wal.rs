//! Batches that stay in the files of the WAL survive power failures, also while those files are being freed.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Instant;

use bytes::Bytes;
use daybook_record::Compression;
use daybook_sim::FaultPoint;
use daybook_types::Offset;
use daybook_world::Disk;

use crate::compaction::Log;

#[tokio::test]
async fn a_power_failure_loses_no_batch_of_a_kept_file() {
    let mut log = Log::open(0, &[]).await;
    for seed in 0..10 {
        for number in 0..20 + seed * 37 % 120 {
            let bytes = if number % 4 == 0 { 10 } else { 1_800 };
            log.append(&[(None, Some(Bytes::from(vec![number as u8; bytes])))], Compression::None, false).await;
        }

        // The failed write ends the clearing of a file before its sync.
        log.machine.disk.fail_after(FaultPoint::Write, seed * 7, ErrorKind::Other);
        let _ = log.running.shard.files().erasing_collector().unwrap().run(Instant::now(), &mut |_| true);

        log = log.cut_power(seed).await;
        assert!(log.read(Offset(0)) == log.written, "after power failure {seed}");
    }

    let dir = Path::new("shard-0/kept-wal");
    let names = log.machine.disk.list(dir).unwrap();
    let is_cleared = |name: &String| log.machine.disk.contents(&dir.join(name)).unwrap().starts_with(b"daybkCLR");
    assert!(names.iter().any(is_cleared), "no file was kept and cleared: {names:?}");
    log.running.stop().await;
}
