//! What a temporary file leaves on the disk.

use futures::FutureExt;

use super::*;

#[test]
fn a_file_has_no_name_and_no_readable_rows() {
    let directory = tempfile::tempdir().unwrap();
    let total_bytes = Arc::<AtomicU64>::default();
    let (file, key) = (tempfile::tempfile_in(directory.path()).unwrap(), random_key().unwrap());
    let file = EncryptedFile { file, key, bytes: AtomicU64::new(0), total_bytes: Arc::clone(&total_bytes) };
    let mut handle = Handle(Arc::new(file));

    let rows = "alice@example.com ".repeat(10_000).into_bytes();
    // The pieces do not end at the blocks of the cipher.
    rows.chunks(1001).for_each(|piece| handle.write_all(piece).unwrap());
    let pieces: Vec<_> = handle.read_stream().unwrap().map(Result::unwrap).collect().now_or_never().unwrap();
    assert!(pieces.len() > 1 && pieces.concat() == rows);

    let mut stored = vec![0; rows.len()];
    handle.0.file.read_exact_at(&mut stored, 0).unwrap();
    assert!(!stored.windows(17).any(|bytes| bytes == b"alice@example.com"));

    let _other = SpillFiles::new(directory.path().to_owned()).create_temp_file("sort").unwrap();
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);

    assert_eq!(total_bytes.load(Ordering::Relaxed), rows.len() as u64);
    drop(handle);
    assert_eq!(total_bytes.load(Ordering::Relaxed), 0);
}

#[test]
fn files_leave_half_of_the_disk() {
    assert!(check_space(100, 100).is_ok());
    let error = daybook_query::to_sql_error(check_space(101, 99).unwrap_err());
    assert_eq!(error.sqlstate, "53100");
}
