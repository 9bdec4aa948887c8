//! Rebuilding a damaged log, and erasing purged entries.

use std::io::IoSlice;
use std::path::Path;

use daybook_test_harness::disk::FaultDisk;
use daybook_types::{Lsn, Term};
use daybook_wal::{Content, Loss, Record, Salvage, scan};
use daybook_world::Disk;

use crate::fixture::{all, dir, fill, open, segment_files, spare_files, try_open};

/// Entries 0 to 29 in three segments. Entries from 25 on have replaced others.
fn log() -> (FaultDisk, Vec<Record>) {
    let disk = FaultDisk::default();
    let (wal, _) = open(&disk);
    let mut records = fill(&wal, 1, 0, 28, 200);
    wal.truncate_from(Lsn(25)).unwrap();
    records.truncate(25);
    records.extend(fill(&wal, 2, 25, 30, 200));
    wal.close().unwrap();
    (disk, records)
}

fn read(disk: &FaultDisk, path: &Path) -> Vec<u8> {
    let file = disk.open(path).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut bytes, 0).unwrap();
    bytes
}

fn flip(disk: &FaultDisk, path: &Path, at: u64) {
    let byte = [!read(disk, path)[at as usize]];
    disk.open(path).unwrap().write_all_at(&[IoSlice::new(&byte)], at).unwrap();
}

#[test]
fn a_damaged_entry_is_a_loss_only_after_the_checkpoint() {
    for checkpoint in [10, 29] {
        for (damaged, byte) in (0..30).zip([0, 4, 17, 41, 100].into_iter().cycle()) {
            let (disk, records) = log();
            let entry = Content::Entry(records[damaged].clone());
            let location = scan(&disk, dir()).flatten().find(|found| found.content == entry).unwrap();
            flip(&disk, &location.file, location.byte + byte);
            try_open(&disk).unwrap_err();

            let salvage =
                Salvage::plan(&disk, dir(), Some((records[checkpoint].term, records[checkpoint].lsn))).unwrap();
            let loss = Loss { first: Lsn(damaged as u64), last: (damaged < 29).then_some(Lsn(29)) };
            assert_eq!(salvage.loss, (damaged > checkpoint).then_some(loss), "entry {damaged}");
            salvage.rewrite(&disk).unwrap();
            let end = if damaged > checkpoint { damaged } else { 30 };
            let (wal, _) = open(&disk);
            assert_eq!(all(&wal), records[checkpoint + 1..end]);
            fill(&wal, 3, end as u64, 31, 200);
        }
    }
}

#[test]
fn a_damaged_segment_header_and_an_interrupted_rewrite_lose_nothing() {
    for (segment, byte) in [(0, 0), (1, 20), (2, 40), (2, 61)] {
        let (disk, records) = log();
        let path = &segment_files(&disk)[segment];
        flip(&disk, path, byte);
        let old = read(&disk, path);
        for _ in 0..2 {
            disk.create(path).unwrap().write_all_at(&[IoSlice::new(&old)], 0).unwrap();
            try_open(&disk).unwrap_err();
            let salvage = Salvage::plan(&disk, dir(), Some((Term(1), Lsn(3)))).unwrap();
            assert!(salvage.is_complete());
            salvage.rewrite(&disk).unwrap();
        }
        assert_eq!(all(&open(&disk).0), records[4..]);
    }
}

#[test]
fn a_shortened_file_is_a_loss_unless_later_records_show_that_it_was_covered() {
    for (segment, bytes, is_complete) in [(0, 0, true), (0, 500, true), (1, 0, false), (2, 0, false), (2, 500, false)] {
        let (disk, _) = log();
        disk.open(&segment_files(&disk)[segment]).unwrap().set_len(bytes).unwrap();
        assert_eq!(Salvage::plan(&disk, dir(), Some((Term(1), Lsn(10)))).unwrap().is_complete(), is_complete);
    }
}

#[test]
fn erased_entries_are_in_no_file() {
    let (disk, records) = log();
    let (wal, _) = open(&disk);
    let is_on_disk = |record: &Record| {
        let mut files = segment_files(&disk).into_iter().chain(spare_files(&disk));
        files.any(|path| read(&disk, &path).windows(200).any(|bytes| bytes == record.payload))
    };
    assert!(records.iter().all(is_on_disk));
    wal.purge_to(Lsn(26)).unwrap();
    wal.begin_erasure().unwrap();
    let later = fill(&wal, 2, 30, 31, 8);
    assert!(!wal.finish_erasure().unwrap());
    wal.purge_to(Lsn(29)).unwrap();
    assert!(wal.finish_erasure().unwrap());
    wal.close().unwrap();
    assert!(!records.iter().any(is_on_disk));
    assert_eq!(all(&open(&disk).0), later);
}
