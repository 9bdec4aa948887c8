//! Tests the temporary files of queries, through the interface with which DataFusion writes and reads them.

use futures::FutureExt;

use super::*;

#[test]
fn a_file_is_read_in_pieces() {
    let directory = tempfile::tempdir().unwrap();
    let file = SpillFiles::new(directory.path().to_owned()).create_temp_file("sort").unwrap();

    let rows = "alice@example.com ".repeat(10_000).into_bytes();
    file.open_writer().unwrap().write_all(&rows).unwrap();
    let pieces: Vec<_> = file.read_stream().unwrap().map(Result::unwrap).collect().now_or_never().unwrap();
    assert!(pieces.len() > 1 && pieces.concat() == rows);
}

#[test]
fn a_full_disk_has_its_own_sqlstate() {
    assert_eq!(crate::to_sql_error(io::Error::from(io::ErrorKind::StorageFull)).sqlstate, "53100");
}
