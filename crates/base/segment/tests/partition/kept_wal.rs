//! Segments whose batches are in kept files of the WAL, and the freeing of those files.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Instant;

use bytes::Bytes;
use daybook_segment::{CollectError, Collector, Holder, KeptPosition, Roll, SEND_GRACE, open_local};
use daybook_types::Offset;

use crate::fixture::{Fixture, ROLL, contents, partition, read_all, stamped, stored};

const WAL: &str = "shard-0/wal/first.wal";
const DATA: &str = "00000000000000000000.seg";
const LIST: &str = "00000000000000000000.seg.refs";
const OTHER_COMMAND: &[u8] = b"a secret";
/// More than a reader of the list loads at a time.
const BATCHES: i64 = 100;

/// Two partitions with the same batches, which alternate in one file of the WAL. Every fifth batch is copied.
struct Shared {
    fixture: Fixture,
    batches: Vec<Bytes>,
    kept: PathBuf,
}

impl Shared {
    fn in_wal() -> Self {
        let fixture = Fixture::new();
        let batches: Vec<_> = (0..BATCHES).map(|offset| stored(offset, 1, 20_000, 0)).collect();
        let given: Vec<_> = batches.iter().map(stamped).collect();
        let mut log = vec![1; 64];
        let mut positions = Vec::new();
        for batch in given.iter().flat_map(|batch| [batch, batch]) {
            positions.push(log.len() as u32);
            log.extend([&batch.bytes[..], OTHER_COMMAND].concat());
        }
        fixture.disk.create_dir_all(Path::new("shard-0/wal")).unwrap();
        fs::write(fixture.dir.path().join(WAL), log).unwrap();

        let mut guard = fixture.store.begin_references();
        let file = guard.keep(|path| fixture.disk.link(Path::new(WAL), path)).unwrap();
        for index in 0..2 {
            let files = fixture.store.get_or_create(partition(index as i32));
            let appended = files.append_syncing(&given, Roll { segment_bytes: 1 << 30, ..ROLL }, None, &mut |batch| {
                let number = batch.header.base_offset.0 as usize;
                (!number.is_multiple_of(5)).then(|| KeptPosition { file, at: positions[2 * number + index] })
            });
            appended.unwrap();
            files.publish();
        }
        drop(guard);

        let kept = fixture.dir.path().join("shard-0/kept-wal/00000000000000000001.kept");
        Self { fixture, batches, kept }
    }

    fn released() -> Self {
        let shared = Self::in_wal();
        shared.fixture.disk.remove(Path::new(WAL)).unwrap();
        shared
    }

    fn has_other_command(&self) -> bool {
        fs::read(&self.kept).unwrap().windows(OTHER_COMMAND.len()).any(|bytes| bytes == OTHER_COMMAND)
    }

    fn check(&self, index: i32) {
        assert!(read_all(&self.fixture.store.get(partition(index)).unwrap(), 70_000) == self.batches);
    }
}

fn run(collector: &mut Collector) -> Option<Holder> {
    collector.run(Instant::now(), &mut |_| true).unwrap()
}

#[test]
fn every_range_reads_like_that_of_an_ordinary_file() {
    let shared = Shared::released();
    let whole = shared.batches.concat();
    assert!(fs::read(shared.fixture.path(DATA)).unwrap() != whole);

    let file = open_local(&shared.fixture.path(DATA)).unwrap();
    for boundary in (1..=BATCHES as usize).rev().map(|number| number * shared.batches[0].len()) {
        for (at, bytes) in (boundary - 2..boundary + 26).flat_map(|at| [(at, 3), (at, 25_000)]) {
            let mut buffer = vec![9; bytes];
            let count = file.read_at(&mut buffer, at as u64).unwrap();
            assert!(buffer[..count] == whole[at.min(whole.len())..whole.len().min(at + bytes)], "byte {at}");
        }
    }
}

#[test]
fn space_is_freed_after_the_wal_has_released_the_file() {
    let shared = Shared::in_wal();
    let original = fs::read(&shared.kept).unwrap();
    let mut collector = shared.fixture.store.collector();
    shared.fixture.store.remove(partition(0)).unwrap();
    run(&mut collector);
    run(&mut shared.fixture.store.erasing_collector().unwrap());
    assert!(fs::read(&shared.kept).unwrap() == original);

    shared.fixture.disk.remove(Path::new(WAL)).unwrap();
    run(&mut collector);
    assert!(shared.kept.metadata().unwrap().blocks() * 512 < original.len() as u64 * 6 / 10);
    shared.check(1);

    shared.fixture.store.remove(partition(1)).unwrap();
    run(&mut collector);
    assert!(!shared.kept.exists());
}

#[test]
fn each_holder_delays_an_erasure_which_then_ends_in_the_background() {
    let shared = Shared::released();
    let store = &shared.fixture.store;
    let roots = ["shard-0.incoming", "shard-0/pins/1"].map(|root| shared.fixture.dir.path().join(root));
    let links = roots.map(|root| root.join("partitions").join(partition(0).to_string()));
    for (dir, name) in links.iter().flat_map(|dir| [(dir, LIST), (dir, DATA)]) {
        fs::create_dir_all(dir).unwrap();
        fs::hard_link(shared.fixture.path(name), dir.join(name)).unwrap();
    }
    let slice = shared.fixture.files().read(Offset(0), usize::MAX).unwrap().unwrap();
    store.remove(partition(0)).unwrap();

    let mut erasure = store.erasing_collector().unwrap();
    for (dir, holder) in links.iter().zip([Holder::Snapshot, Holder::Pin]) {
        assert_eq!(run(&mut erasure), Some(holder));
        let mut bytes = vec![0; slice.bytes];
        open_local(&dir.join(DATA)).unwrap().read_at(&mut bytes, 0).unwrap();
        assert!(bytes == shared.batches.concat());
        fs::remove_dir_all(dir).unwrap();
    }
    assert_eq!(run(&mut erasure), Some(Holder::Reader));
    assert_eq!(contents(&slice).len(), shared.batches.len());

    let sent = Instant::now();
    assert_eq!(slice.parts().flatten().count(), shared.batches.len());
    drop(slice);
    assert_eq!(erasure.run(sent, &mut |_| true).unwrap(), Some(Holder::Socket));
    assert!(shared.has_other_command());

    assert_eq!(store.collector().run(Instant::now() + SEND_GRACE, &mut |_| true).unwrap(), None);
    assert!(!shared.has_other_command());
    shared.check(1);
}

#[test]
fn a_second_erasure_clears_what_was_removed_after_the_first() {
    let shared = Shared::released();
    let erase = || {
        run(&mut shared.fixture.store.erasing_collector().unwrap());
        fs::read(&shared.kept).unwrap()[64..].iter().filter(|byte| **byte != 0).count()
    };
    let of_both = erase();
    shared.fixture.store.remove(partition(0)).unwrap();
    assert_eq!(erase() * 2, of_both);
    shared.check(1);
}

#[test]
fn a_damaged_reference_loses_one_batch_and_frees_nothing() {
    let shared = Shared::released();
    let mut list = fs::read(shared.fixture.path(LIST)).unwrap();
    let middle = list.len() / 2;
    list[middle] ^= 1;
    fs::write(shared.fixture.path(LIST), list).unwrap();

    let erased = shared.fixture.store.erasing_collector().unwrap().run(Instant::now(), &mut |_| true);
    assert!(matches!(erased, Err(CollectError::Damaged { .. })));
    assert!(shared.has_other_command());

    let segment = shared.fixture.reopened().segments()[0];
    let damaged = shared.fixture.store.repair(partition(0), segment, false).unwrap().unwrap();
    assert_eq!(damaged.lost.iter().map(|lost| (lost.start.0, lost.end.0)).collect::<Vec<_>>(), [(51, 52)]);
}

#[test]
fn an_erasure_fails_if_a_file_has_a_link_outside_the_wal() {
    let shared = Shared::released();
    fs::hard_link(&shared.kept, shared.fixture.dir.path().join("copy")).unwrap();
    let erased = shared.fixture.store.erasing_collector().unwrap().run(Instant::now(), &mut |_| true);
    assert!(matches!(erased, Err(CollectError::Linked { .. })));
}
