//! A damaged segment gets its original bytes back.

use std::fs;
use std::ops::Range;

use bytes::Bytes;
use daybook_segment::{OtherCopies, ReconstructError};
use daybook_types::Offset;

use crate::damage::{batches, flip};
use crate::fixture::{Fixture, ROLL, add, open, partition, read_all, stored};

const DATA: &str = "00000000000000000000.seg";
const INDEX: &str = "00000000000000000000.idx";

fn member() -> Fixture {
    let fixture = Fixture::new();
    add(&fixture.files(), &batches());
    fixture
}

/// Scrubs the first segment, which must be damaged, and repairs it.
fn repair(damaged: &Fixture, others: &[&Fixture], interval_bytes: u64) -> Result<u64, ReconstructError> {
    damaged.files().scrub(damaged.files().segments()[0], &mut |_| true).unwrap_err();
    let fetch = |number: usize, range: Range<Offset>| {
        let slice = others[number].files().read_below(range.start, range.end, 1);
        slice
            .and_then(|slice| slice.map_or(Ok(Bytes::new()), |slice| slice.to_bytes()))
            .map_err(|error| error.to_string())
    };

    let copies = OtherCopies { bucket: None, members: others.len(), fetch: &fetch, is_cancelled: &|| false };
    let report = damaged.store.damage().remove(0);
    report.files.reconstruct(report.segment, interval_bytes, &copies)
}

fn assert_original(repaired: &Fixture, original: &Fixture) {
    for name in [DATA, INDEX] {
        assert_eq!(fs::read(repaired.path(name)).unwrap(), fs::read(original.path(name)).unwrap());
    }
    assert_eq!(read_all(&repaired.files(), 500)[..24], batches());
    assert!(repaired.store.damage().is_empty());
}

#[test]
fn only_the_damaged_extent_is_fetched() {
    let damaged = member();
    let other = member();
    let batch_bytes = batches()[0].len();
    // The offset, the length, the magic byte, the last offset and a record.
    for (batch, byte) in [0, 5, 6, 23].into_iter().flat_map(|batch| [7, 11, 16, 26, 100].map(|byte| (batch, byte))) {
        flip(&damaged, DATA, batch * batch_bytes + byte);

        assert_eq!(repair(&damaged, &[&other], ROLL.index_interval_bytes).unwrap(), 2 * batch_bytes as u64);
        assert_original(&damaged, &other);
    }
}

#[test]
fn two_damaged_members_together_replace_a_lost_directory() {
    let mut lost = member();
    let second = member();
    let third = member();
    flip(&second, DATA, 100);
    flip(&third, DATA, 2000);
    let ends = lost.files().ends();
    fs::remove_dir_all(lost.path("")).unwrap();
    lost.store = open(&lost.disk);
    add(&lost.store.restore_with(partition(0), &ends, true).unwrap(), &[stored(48, 1, 1, 50)]);

    assert!(matches!(repair(&lost, &[&third], 300), Err(ReconstructError::Unavailable { .. })));
    repair(&lost, &[&second, &third], ROLL.index_interval_bytes).unwrap();
    assert_original(&lost, &member());
    assert_eq!(lost.reopened().verify(|_| {}).unwrap().records, 49);
}

#[test]
fn batches_that_were_compacted_differently_change_nothing() {
    let damaged = member();
    let compacted = Fixture::new();
    add(&compacted.files(), &[&batches()[..1], &batches()[2..]].concat());
    flip(&damaged, DATA, 100);
    let before = (fs::read(damaged.path(DATA)).unwrap(), damaged.names());

    assert!(matches!(repair(&damaged, &[&compacted], 300), Err(ReconstructError::Different { .. })));
    assert_eq!((fs::read(damaged.path(DATA)).unwrap(), damaged.names()), before);
    repair(&damaged, &[&compacted, &member()], 300).unwrap();
}

#[test]
fn a_single_node_rebuilds_an_index_with_any_interval_and_a_deleted_file_that_is_open() {
    let alone = member();
    for interval_bytes in [0, 300, 1 << 20] {
        flip(&alone, INDEX, 30);
        assert_eq!(repair(&alone, &[], interval_bytes).unwrap(), 0);
        alone.files().verify(|_| {}).unwrap();
    }

    fs::remove_file(alone.path(DATA)).unwrap();
    repair(&alone, &[], 300).unwrap();
    add(&alone.files(), &[stored(48, 1, 1, 50)]);
    assert_eq!(alone.reopened().verify(|_| {}).unwrap().records, 49);
}
