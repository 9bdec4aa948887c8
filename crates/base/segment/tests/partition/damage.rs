//! Damage is detected and reported before the data is served.

use std::fs;
use std::time::Instant;

use bytes::Bytes;
use daybook_segment::{Damage, PartitionFiles, ReadError, VERIFICATION_LIFETIME};
use daybook_types::{FaultKind, Offset, TimestampMs};

use crate::fixture::{Fixture, add, contents, read_all, stored};

pub fn batches() -> Vec<Bytes> {
    (0..24).map(|number| stored(number * 2, 2, 40, number)).collect()
}

pub fn flip(fixture: &Fixture, name: &str, at: usize) {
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
                let for_sendfile = slice.verify_for_sendfile(Instant::now());
                assert_eq!(slice.to_bytes().is_ok(), for_sendfile.is_ok());
                if let Err(error) = for_sendfile {
                    return (all, Some(error));
                }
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

            // A reader of single records must not conclude that one was removed.
            let number = at / batch_bytes;
            for offset in [2 * number as i64, 2 * number as i64 + 1] {
                assert!(files.read_one(Offset(offset)).is_err(), "bit {bit} of byte {at}, offset {offset}");
            }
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
    let seg = "00000000000000000000.seg";
    let idx = "00000000000000000000.idx";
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

#[test]
fn only_sendfile_relies_on_an_earlier_verification_and_only_until_it_expires() {
    let fixture = Fixture::new();
    let now = Instant::now();
    let name = "00000000000000000000.seg";
    let files = fixture.files();
    add(&files, &batches());
    let [first, second] = [0, 2].map(|offset| files.read(Offset(offset), 1).unwrap().unwrap());

    first.verify_ahead(now);
    flip(&fixture, name, first.bytes + 100);
    second.verify_for_sendfile(now).unwrap();
    assert!(fixture.store.damage().is_empty());
    second.verify_for_sendfile(now + VERIFICATION_LIFETIME).unwrap_err();
    assert_eq!(fixture.store.damage().len(), 1);

    first.verify_for_sendfile(now).unwrap();
    flip(&fixture, name, 100);
    first.to_bytes().unwrap_err();
    first.verify_for_sendfile(now).unwrap_err();
}

#[test]
fn a_copy_in_parts_of_any_size_is_verified() {
    let fixture = Fixture::new();
    add(&fixture.files(), &batches());
    let slice = fixture.files().read(Offset(0), 500).unwrap().unwrap();

    for is_intact in [true, false] {
        for size in 1..=slice.bytes {
            let mut reader = slice.reader();
            let mut copy = vec![0; slice.bytes];
            assert_eq!(copy.chunks_mut(size).all(|part| reader.read(part).is_ok()), is_intact, "parts of {size}");
        }
        flip(&fixture, "00000000000000000000.seg", slice.bytes - 1);
    }
}

/// Damage in one batch doesn't hide the others.
#[test]
fn batches_beside_the_damage_are_served() {
    let fixture = Fixture::new();
    add(&fixture.files(), &batches());
    let batch_bytes = batches()[0].len();
    flip(&fixture, "00000000000000000000.seg", 5 * batch_bytes + 100);
    let files = fixture.reopened();
    assert!(files.read(Offset(10), 1).unwrap().unwrap().to_bytes().is_err());
    for (number, batch) in batches().iter().enumerate().filter(|(number, _)| *number != 5) {
        let slice = files.read(Offset(number as i64 * 2), 1).unwrap().unwrap();
        assert_eq!(slice.to_bytes().unwrap(), batch);
    }
}
