//! A log whose caller runs the background work.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use daybook_sim::FaultDisk;
use daybook_types::Lsn;
use daybook_wal::{Background, WAITING_APPENDS_MAX, Wal};

use crate::fixture::{all, append_later, dir, open, options, record};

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
