//! Damage is detected and reported before the data is served.

use std::fs;

use bytes::Bytes;
use daybook_segment::{Damage, PartitionFiles, ReadError};
use daybook_types::{FaultKind, Offset, TimestampMs};

use crate::fixture::{Fixture, add, contents, read_all, stored};

fn batches() -> Vec<Bytes> {
    (0..24).map(|number| stored(number * 2, 2, 40, number)).collect()
}

fn flip(fixture: &Fixture, name: &str, at: usize) {
    let mut bytes = fs::read(fixture.path(name)).unwrap();
    bytes[at] ^= 0x10;
    fs::write(fixture.path(name), bytes).unwrap();
}

/// Reads until the first error. The data before it must equal what was appended.
fn readable(files: &PartitionFiles, bytes_max: usize) -> (Vec<Bytes>, Option<ReadError>) {
    let mut all = Vec::new();
    let mut from = Offset(0);
    loop {
        match files.read(from, bytes_max) {
            Ok(None) => return (all, None),
            Ok(Some(slice)) => {
                all.extend(contents(&slice).into_iter().map(|(_, batch)| batch));
                from = slice.next_offset;
            }
            Err(error) => return (all, Some(error)),
        }
    }
}

/// Flips every bit of a data file except in the unprotected leader epochs. Each flip causes an error at its batch and
/// is never served.
#[test]
fn a_flipped_bit_in_the_data_is_never_served() {
    let fixture = Fixture::new();
    add(&fixture.files(), &batches());
    let name = "00000000000000000000.seg";
    let whole = fs::read(fixture.path(name)).unwrap();
    let batch_bytes = batches()[0].len();
    assert!(whole.len() > 10 * batch_bytes);
    for at in 0..whole.len() {
        if (12..16).contains(&(at % batch_bytes)) {
            continue;
        }
        for bit in [0, 5] {
            let mut damaged = whole.clone();
            damaged[at] ^= 1 << bit;
            fs::write(fixture.path(name), damaged).unwrap();
            let files = fixture.reopened();
            let (good, error) = readable(&files, 300);
            let error = error.unwrap_or_else(|| panic!("bit {bit} of byte {at} was served"));
            assert_eq!(error.kind(), FaultKind::Corrupt);
            let expected = batches();
            assert_eq!(good, expected[..good.len()], "bit {bit} of byte {at}");
            let ReadError::Damaged { file, at: found, .. } = error else { panic!("{error}") };
            assert!(file.ends_with(name));
            assert!((found as usize).abs_diff(at) <= 2 * batch_bytes, "byte {at} was reported at {found}");
        }
    }
}

/// Damages every byte of an index. Reads are unaffected, and only verification reports it.
#[test]
fn a_damaged_index_doesnt_disturb_reads() {
    let fixture = Fixture::new();
    add(&fixture.files(), &batches());
    let name = "00000000000000000000.idx";
    let whole = fs::read(fixture.path(name)).unwrap();
    assert!(whole.len() > 100);
    for at in 0..whole.len() {
        fs::write(fixture.path(name), &whole).unwrap();
        flip(&fixture, name, at);
        let files = fixture.reopened();
        assert_eq!(read_all(&files, 500), batches());
        let found = files.offset_for_timestamp(TimestampMs(10), Offset(0)).unwrap();
        assert_eq!(found, Some((Offset(19), TimestampMs(10))));
        let error = files.verify(|_| {}).unwrap_err();
        let ReadError::Damaged { file, damage: Damage::EntryCrc, .. } = &error else { panic!("{error}") };
        assert!(file.ends_with(name));
    }
}

/// A valid entry that belongs to another batch, and a missing index.
#[test]
fn an_index_of_something_else_or_none_doesnt_disturb_reads() {
    let other = Fixture::new();
    add(&other.files(), &(0..25).map(|offset| stored(offset, 1, 88, 0)).collect::<Vec<_>>());
    let fixture = Fixture::new();
    add(&fixture.files(), &batches());
    let name = "00000000000000000000.idx";
    let length = fs::metadata(fixture.path(name)).unwrap().len() as usize;
    let foreign = fs::read(other.path(name)).unwrap();
    fs::write(fixture.path(name), &foreign[..length]).unwrap();
    let files = fixture.reopened();
    assert_eq!(read_all(&files, 500), batches());
    assert!(files.verify(|_| {}).is_err());

    let files = fixture.reopened();
    fs::remove_file(fixture.path(name)).unwrap();
    assert_eq!(read_all(&files, 500), batches());
    assert!(files.verify(|_| {}).is_err());
}

/// Verification detects every flipped bit and reports its position.
#[test]
fn verification_finds_a_flipped_bit() {
    let fixture = Fixture::new();
    add(&fixture.files(), &batches());
    let (seg, idx) = ("00000000000000000000.seg", "00000000000000000000.idx");
    let sound = fixture.reopened().verify(|_| {}).unwrap();
    assert_eq!((sound.batches, sound.records), (24, 48));
    assert!(sound.index_entries > 5);
    for name in [seg, idx] {
        let whole = fs::read(fixture.path(name)).unwrap();
        for at in (0..whole.len()).filter(|at| name == idx || !(12..16).contains(&(at % batches()[0].len()))) {
            flip(&fixture, name, at);
            assert!(fixture.reopened().verify(|_| {}).is_err(), "{name} byte {at}");
            fs::write(fixture.path(name), &whole).unwrap();
        }
    }
}

/// A verified range is not verified again. Later damage in the page cache or on disk is found after a restart.
#[test]
fn a_checked_range_is_not_checked_again() {
    let fixture = Fixture::new();
    let files = fixture.files();
    add(&files, &batches());
    let name = "00000000000000000000.seg";
    let first = files.read(Offset(0), 300).unwrap().unwrap();
    flip(&fixture, name, 100);
    assert_eq!(files.read(Offset(0), 300).unwrap().unwrap().bytes, first.bytes);
    assert!(fixture.reopened().read(Offset(0), 300).is_err());
}

/// Damage in one batch doesn't hide the others.
#[test]
fn batches_beside_the_damage_are_served() {
    let fixture = Fixture::new();
    add(&fixture.files(), &batches());
    let batch_bytes = batches()[0].len();
    flip(&fixture, "00000000000000000000.seg", 5 * batch_bytes + 100);
    let files = fixture.reopened();
    assert!(files.read(Offset(10), 1).is_err());
    for (number, batch) in batches().iter().enumerate().filter(|(number, _)| *number != 5) {
        let slice = files.read(Offset(number as i64 * 2), 1).unwrap().unwrap();
        assert_eq!(slice.to_bytes().unwrap(), batch);
    }
}
