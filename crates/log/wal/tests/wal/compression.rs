//! Large entries are compressed on the disk, but are read and counted with their original size.

use daybook_test_harness::disk::FaultDisk;
use daybook_types::Lsn;
use daybook_wal::{Content, Record, Salvage, scan};
use daybook_world::Disk;

use crate::fixture::{all, append_durably, dir, fill, open, record, segment_files};

const PAYLOAD_BYTES: usize = 300 * 1024 + 5;

fn stored_bytes(disk: &FaultDisk) -> usize {
    segment_files(disk).iter().map(|path| disk.open(path).unwrap().len().unwrap() as usize).sum()
}

#[test]
fn compressed_entries_are_read_in_every_way() {
    let disk = FaultDisk::default();
    let (wal, _) = open(&disk);
    let records =
        [fill(&wal, 1, 0, 4, PAYLOAD_BYTES), fill(&wal, 1, 4, 6, 100), fill(&wal, 1, 6, 8, 256 * 1024)].concat();
    assert!(stored_bytes(&disk) < PAYLOAD_BYTES);
    assert_eq!(all(&wal), records);
    wal.close().unwrap();

    let scanned: Vec<_> = scan(&disk, dir()).map(|found| found.unwrap().content).collect();
    assert!(records.iter().all(|record| scanned.contains(&Content::Entry(record.clone()))));

    let salvage = Salvage::plan(&disk, dir(), None).unwrap();
    assert_eq!(salvage.entries().map(Result::unwrap).collect::<Vec<_>>(), records);
    salvage.rewrite(&disk).unwrap();
    assert_eq!(all(&open(&disk).0), records);
}

#[test]
fn limits_count_the_original_size_also_after_a_restart() {
    let disk = FaultDisk::default();
    let (wal, _) = open(&disk);
    fill(&wal, 1, 0, 5, PAYLOAD_BYTES);
    let check = |wal: &daybook_wal::Wal| {
        assert_eq!(wal.bytes_after(Lsn(0)) as usize / PAYLOAD_BYTES, 4);
        assert_eq!(wal.read(Lsn(0), Lsn(5), PAYLOAD_BYTES * 5 / 2).unwrap().len(), 2);
    };
    check(&wal);
    wal.close().unwrap();

    // This puts all entries into one file.
    Salvage::plan(&disk, dir(), None).unwrap().rewrite(&disk).unwrap();
    check(&open(&disk).0);
}

#[test]
fn compression_pauses_after_an_entry_that_does_not_shrink() {
    let disk = FaultDisk::default();
    let (wal, _) = open(&disk);
    let numbers = (0..PAYLOAD_BYTES as u32 / 4).map(|number| crc_fast::crc32_iscsi(&number.to_le_bytes()));
    let noise = Record { payload: numbers.flat_map(u32::to_le_bytes).collect(), ..record(1, 0, 0) };
    let records = [noise, record(1, 1, PAYLOAD_BYTES), record(1, 2, 16 << 20), record(1, 3, 16 << 20)];
    append_durably(&wal, &records);

    assert_eq!(stored_bytes(&disk) >> 20, 16, "only the last entry is compressed");
    assert!(all(&wal) == records);
}
