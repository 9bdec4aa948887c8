//! Data of earlier versions is refused, and its log and records stay unchanged.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use daybook::{Daybook, NODE_FILE, Options};
use daybook_kv::{Op, Space, Store};
use daybook_test_harness::{MIGRATED_FIXTURE, unpack_fixture};
use daybook_world::write_durably;
use tempfile::TempDir;

use crate::append;

#[tokio::test]
async fn the_formats_of_development_builds() {
    for format in [1, 2, 4, 5, 6] {
        let directory = tempfile::tempdir().unwrap();
        let identity = format!("format_version = {format}\nnode_id = 1\ncluster_id = \"A\"\n");
        write_durably(directory.path(), &directory.path().join(NODE_FILE), &identity, 0o600).unwrap();

        assert_refused(directory.path(), &format!("format version {format}, which only a development build")).await;
    }
}

#[tokio::test]
async fn definitions_that_only_the_server_can_migrate() {
    let root = tempfile::tempdir().unwrap();
    unpack_fixture(MIGRATED_FIXTURE, root.path());

    assert_refused(&root.path().join("recovered"), "start `daybook serve` on it once").await;
}

#[tokio::test]
async fn a_checkpoint_with_earlier_rules() {
    let (directory, daybook) = with_one_event().await;
    daybook.close().await;
    let change = Op::Put { space: Space::Meta, key: "rules".into(), value: vec![1, 0, 0, 0, 4].into() };
    let index = directory.path().join("shard-0/index");
    Store::open(&index, Default::default()).unwrap().commit(vec![change]).unwrap();

    assert_refused(directory.path(), "version 4 of the apply rules").await;
}

async fn with_one_event() -> (TempDir, Daybook) {
    let directory = tempfile::tempdir().unwrap();
    let options = Options { wal_segment_bytes: 1 << 20, ..Options::default() };
    let daybook = Daybook::open_with(directory.path(), options).await.unwrap();
    append(&daybook, "order-1", "placed").await;
    (directory, daybook)
}

async fn assert_refused(directory: &Path, cause: &str) {
    let before = files(directory);
    let message = Daybook::open(directory).await.unwrap_err().to_string();

    assert!(message.contains(cause), "{message}");
    assert!(files(directory) == before, "a file was changed");
}

/// All files except those that opening the directory and its index store can change.
fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    if ["lock", "reserve", "index"].iter().any(|name| path.ends_with(name)) {
        BTreeMap::new()
    } else if path.is_dir() {
        fs::read_dir(path).unwrap().flat_map(|entry| files(&entry.unwrap().path())).collect()
    } else {
        BTreeMap::from([(path.to_owned(), fs::read(path).unwrap())])
    }
}
