//! A log whose caller runs the background work.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use daybook_test_harness::disk::FaultDisk;
use daybook_types::Lsn;
use daybook_wal::{Background, Options, SyncPolicy, WAITING_APPENDS_MAX, Wal};

use crate::fixture::{all, append_later, dir, open, options, record, segment_files, spare_files};

fn due(background: &Background) -> Poll<bool> {
    pin!(background.due()).poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn an_append_is_durable_when_the_caller_has_run_the_background_work() {
    let disk = FaultDisk::new();
    let (wal, background) = Wal::open_without_threads(Arc::new(disk.clone()), dir(), options()).unwrap();
    assert_eq!(due(&background), Poll::Pending);
    let records = [record(1, 0, 100), record(1, 1, 100)];
    let durable = append_later(&wal, &records);
    assert_eq!(due(&background), Poll::Ready(true));
    assert!(durable.try_recv().is_err());
    background.run();
    durable.try_recv().unwrap().unwrap();

    wal.truncate_from(Lsn(1)).unwrap();
    assert_eq!(all(&open(&disk.power_cut(1)).0), records[..1]);
    drop(wal);
    assert_eq!(due(&background), Poll::Ready(false));
}

#[test]
fn the_log_reports_a_lack_of_room_before_an_append_has_to_wait() {
    let (wal, background) = Wal::open_without_threads(Arc::new(FaultDisk::new()), dir(), options()).unwrap();
    append_later(&wal, &[record(1, 0, 100)]);
    for _ in 1..WAITING_APPENDS_MAX {
        append_later(&wal, &[]);
    }
    assert_eq!((wal.has_room(), wal.durable()), (false, None));
    background.run();
    assert_eq!((wal.has_room(), wal.durable()), (true, Some(Lsn(0))));
}

#[test]
fn under_os_no_append_syncs_and_purged_segments_never_reach_the_disk() {
    for seed in 0..200 {
        let disk = FaultDisk::new();
        let options = Options { sync: SyncPolicy::Os, ..options() };
        let (wal, background) = Wal::open_without_threads(Arc::new(disk.clone()), dir(), options).unwrap();
        let records: Vec<_> = (0..20 + seed % 60).map(|lsn| record(1, lsn, 1000)).collect();
        let mut purged = None;
        for some in records.chunks(10) {
            background.run();
            let syncs = disk.syncs();
            append_later(&wal, some).try_recv().unwrap().unwrap();
            wal.purge_to(*purged.insert(some[0].lsn)).unwrap();
            assert_eq!(disk.syncs(), syncs);
        }
        assert_eq!(wal.durable(), None);
        let after = disk.power_cut(seed);
        let (wal, _) = open(&after);
        let last_purged = wal.purged().map(|(_, lsn)| lsn);
        assert!(last_purged <= purged);
        assert!(records[last_purged.map_or(0, |lsn| lsn.0 as usize + 1)..].starts_with(&all(&wal)));
    }
}

#[test]
fn under_os_the_log_is_synced_after_sixteen_segments() {
    let options = Options { sync: SyncPolicy::Os, segment_bytes: 64 << 10, ..options() };
    let (wal, background) = Wal::open_without_threads(Arc::new(FaultDisk::new()), dir(), options).unwrap();
    for lsn in 0..17 {
        assert_eq!(wal.durable(), None, "after {lsn} segments");
        append_later(&wal, &[record(1, lsn, 63 << 10)]);
        background.run();
    }
    assert_eq!(wal.durable(), Some(Lsn(16)));
}

#[test]
fn only_small_writes_get_files_of_zeros() {
    let disk = FaultDisk::new();
    let options = Options { segment_bytes: 256 << 10, ..options() };
    let (wal, background) = Wal::open_without_threads(Arc::new(disk.clone()), dir(), options).unwrap();
    let records: Vec<_> = (0..300).map(|lsn| record(1, lsn, if lsn < 7 { 70_000 } else { 10 })).collect();
    let append = |records: &[_]| {
        for one in records.chunks(1) {
            append_later(&wal, one);
            background.run();
        }
        (segment_files(&disk).len(), spare_files(&disk).len())
    };
    assert_eq!(append(&records[..7]), (4, 0));
    assert_eq!(append(&records[7..]), (5, 0), "the log moves to a prepared file before the new one is full");
    assert_eq!(all(&open(&disk.power_cut(1)).0), records);
}

#[test]
fn an_append_does_not_wait_for_a_long_file_of_zeros() {
    let disk = FaultDisk::new();
    let options = Options { segment_bytes: 5 << 20, ..options() };
    let (wal, background) = Wal::open_without_threads(Arc::new(disk.clone()), dir(), options).unwrap();
    let records = [0, 1, 2].map(|lsn| record(1, lsn, 1500));
    let syncs = disk.syncs();
    append_later(&wal, &records[..2]);
    assert_eq!(disk.syncs(), syncs);
    background.run();
    append_later(&wal, &records[2..]);
    background.run();
    assert_eq!((segment_files(&disk).len(), spare_files(&disk).len()), (3, 0));
    assert_eq!(all(&open(&disk.power_cut(1)).0), records);
}
