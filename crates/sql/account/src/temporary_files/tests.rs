//! Tests what a temporary file leaves on the disk, where its contents must not be readable.

use super::*;

#[test]
fn a_file_has_no_name_and_no_readable_rows() {
    let directory = tempfile::tempdir().unwrap();
    let files = TemporaryFiles::new(directory.path().to_owned());
    let file = files.create().unwrap();

    let rows = "alice@example.com ".repeat(10_000).into_bytes();
    // The pieces do not end at the blocks of the cipher.
    rows.chunks(1001).for_each(|piece| file.append(piece).unwrap());
    assert!([file.read(0, 777).unwrap(), file.read(777, rows.len() - 777).unwrap()].concat() == rows);

    let mut stored = vec![0; rows.len()];
    file.file.read_exact_at(&mut stored, 0).unwrap();
    assert!(!stored.windows(17).any(|bytes| bytes == b"alice@example.com"));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);

    assert_eq!(files.total_bytes.load(Ordering::Relaxed), rows.len() as u64);
    drop(file);
    assert_eq!(files.total_bytes.load(Ordering::Relaxed), 0);
}

#[test]
fn files_leave_half_of_the_disk() {
    assert!(check_space(100, 100).is_ok());
    assert_eq!(check_space(101, 99).unwrap_err().kind(), io::ErrorKind::StorageFull);
}
