//! The files that remain after recovery, trimming and removal.

use std::fs;

use daybook_segment::{FileEnds, ReadError, RestoreError};
use daybook_types::{FaultKind, Offset};

use crate::fixture::{Fixture, add, append, open, partition, read_all, stored};

fn batches(range: std::ops::Range<i64>) -> Vec<bytes::Bytes> {
    range.map(|offset| stored(offset, 1, 150, offset)).collect()
}

#[test]
fn files_are_cut_to_the_ends_of_the_checkpoint() {
    let fixture = Fixture::new();
    let files = fixture.files();
    add(&files, &batches(0..30));
    let ends = files.ends();
    let names = fixture.names();
    append(&files, &batches(30..90));
    files.sync().unwrap();
    assert!(fixture.names().len() > names.len());
    drop(files);

    let store = open(&fixture.disk);
    let files = store.restore(partition(0), &ends).unwrap();
    assert_eq!(fixture.names(), names);
    assert_eq!(read_all(&files, 10_000), batches(0..30));
    for (segment, name) in ends.segments.iter().zip(names.iter().filter(|name| name.ends_with(".seg"))) {
        assert_eq!(fs::metadata(fixture.path(name)).unwrap().len(), segment.data_bytes);
    }
    add(&files, &batches(30..40));
    assert_eq!(read_all(&files, 10_000), batches(0..40));
    files.verify(|_| {}).unwrap();
}

#[test]
fn a_file_that_is_too_short_or_missing_is_corruption() {
    for end in ["seg", "idx"] {
        for cut in [false, true] {
            let fixture = Fixture::new();
            add(&fixture.files(), &batches(0..60));
            let ends = fixture.files().ends();
            let name = fixture.names().into_iter().rfind(|name| name.ends_with(end)).unwrap();
            let length = fs::metadata(fixture.path(&name)).unwrap().len();
            if cut {
                fs::OpenOptions::new().write(true).open(fixture.path(&name)).unwrap().set_len(length - 1).unwrap();
            } else {
                fs::remove_file(fixture.path(&name)).unwrap();
            }
            let error = open(&fixture.disk).restore(partition(0), &ends).unwrap_err();
            assert_eq!(error.kind(), FaultKind::Corrupt);
            match error {
                RestoreError::Short { file, bytes, end } if cut => {
                    assert!(file.ends_with(&name));
                    assert_eq!((bytes, end), (length - 1, length));
                }
                RestoreError::Missing { file, end } if !cut => {
                    assert!(file.ends_with(&name));
                    assert_eq!(end, length);
                }
                other => panic!("{other}"),
            }
        }
    }
}

#[test]
fn sweeping_removes_what_no_checkpoint_names_and_nothing_else() {
    let fixture = Fixture::new();
    for index in 0..3 {
        add(&fixture.store.get_or_create(partition(index)), &batches(0..3));
    }
    let unknown_name = fixture.dir.path().join("shard-0/partitions/notes");
    fs::create_dir(&unknown_name).unwrap();
    let ends = fixture.files().ends();
    let store = open(&fixture.disk);
    store.restore(partition(0), &ends).unwrap();
    assert_eq!(store.sweep().unwrap(), 2);
    let left = fixture.disk.list(std::path::Path::new("shard-0/partitions")).unwrap();
    assert_eq!(left, [partition(0).to_string(), "notes".into()]);
}

#[test]
fn trimming_removes_whole_segments_and_readers_keep_their_slice() {
    let fixture = Fixture::new();
    let files = fixture.files();
    add(&files, &batches(0..90));
    let segments = files.segments();
    assert!(segments.len() > 3);
    let slice = files.read(Offset(0), 1_000).unwrap().unwrap();
    let before = slice.to_bytes().unwrap();
    // Inside the third segment: the first two are removed.
    let start = segments[2].base_offset.next();
    let noted = files.ends().trimmed(start);
    files.trim(start).unwrap();
    assert_eq!(files.ends(), noted);
    assert_eq!(files.start_offset(), Some(segments[2].base_offset));
    assert_eq!(slice.to_bytes().unwrap(), before);
    assert_eq!(fixture.names().iter().filter(|name| name.ends_with(".seg")).count(), segments.len() - 2);
    // Segments trimmed before the crash cause no error, and those only recorded as trimmed are removed.
    let files = open(&fixture.disk).restore(partition(0), &noted.clone().trimmed(segments[3].base_offset)).unwrap();
    assert_eq!(files.start_offset(), Some(segments[3].base_offset));
    assert_eq!(fixture.names().iter().filter(|name| name.ends_with(".seg")).count(), segments.len() - 3);
}

#[test]
fn appends_continue_after_trimming_everything() {
    let fixture = Fixture::new();
    let files = fixture.files();
    add(&files, &batches(0..90));
    files.trim(Offset(90)).unwrap();
    assert_eq!((files.next_offset(), files.bytes()), (None, 0));
    assert_eq!(files.ends(), FileEnds::default());
    assert!(fixture.names().is_empty());
    add(&files, &batches(90..95));
    assert_eq!(read_all(&files, 10_000), batches(90..95));
}

#[test]
fn a_removed_partition_is_gone_and_slices_of_it_are_not() {
    let fixture = Fixture::new();
    let files = fixture.files();
    add(&files, &batches(0..60));
    let slice = files.read(Offset(0), 1_000).unwrap().unwrap();
    fixture.store.remove(partition(0)).unwrap();
    assert!(fixture.store.get(partition(0)).is_none());
    assert!(fixture.names().is_empty());
    assert_eq!(slice.to_bytes().unwrap().len(), slice.bytes);
    assert!(matches!(files.read(Offset(0), 1_000), Err(ReadError::Removed)));
    fixture.store.remove(partition(0)).unwrap();
}

#[test]
fn reading_while_segments_are_trimmed_finds_the_next_or_the_end() {
    let fixture = Fixture::new();
    let files = fixture.files();
    add(&files, &batches(0..400));
    let ends = files.segments();
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut reads = 0;
            while let Some(slice) = files.read(Offset(0), 500).unwrap() {
                assert!(slice.to_bytes().unwrap().len() == slice.bytes);
                reads += 1;
            }
            reads
        });
        for segment in &ends {
            files.trim(segment.next_offset).unwrap();
        }
        assert!(reader.join().unwrap() >= 0);
    });
    assert_eq!(files.segments(), []);
}
