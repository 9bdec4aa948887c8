use std::fs;
use std::path::Path;

use fjall::{Database, Keyspace, KeyspaceCreateOptions};

use super::{Integrity, table_files, verify_manifests};

fn open(dir: &Path) -> (Database, [Keyspace; 2]) {
    let database = Database::builder(dir).open().unwrap();
    let keyspaces = ["a", "b"].map(|name| database.keyspace(name, KeyspaceCreateOptions::default).unwrap());
    (database, keyspaces)
}

#[test]
fn a_keyspace_that_lacks_any_commit_is_refused() {
    for lost in 0..4 {
        let dir = tempfile::tempdir().unwrap();
        let (database, [a, b]) = open(dir.path());
        let integrity = Integrity::open(&[&a, &b]).unwrap();
        let both = [&a, &b];
        for commit in 0..3 {
            integrity.commit(database.batch(), if commit == lost { &both[..1] } else { &both }).unwrap();
        }

        assert_eq!(Integrity::open(&both).is_ok(), lost == 3, "commit {lost}");
    }
}

#[test]
fn a_scrub_finds_a_changed_table_and_a_missing_list() {
    let dir = tempfile::tempdir().unwrap();
    let (_database, [a, _]) = open(dir.path());
    let integrity = Integrity::open(&[&a]).unwrap();
    a.insert("key", "value").unwrap();
    a.rotate_memtable_and_wait().unwrap();
    integrity.scrub(dir.path(), || table_files(&a), &mut |_| true);
    assert_eq!(integrity.damage(), None);

    let (table, _) = table_files(&a).remove(0);
    let mut bytes = fs::read(&table).unwrap();
    bytes[40] ^= 1;
    fs::write(&table, bytes).unwrap();
    integrity.scrub(dir.path(), || table_files(&a), &mut |_| true);
    assert!(integrity.damage().unwrap().contains("checksum"));

    fs::remove_file(a.path().join("current")).unwrap();
    verify_manifests(dir.path()).unwrap_err();
}
