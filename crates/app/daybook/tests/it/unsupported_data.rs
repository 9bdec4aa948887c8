//! Data of development builds is refused, and its log and records stay unchanged.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use daybook::{Daybook, NODE_FILE, Options};
use daybook_command::UpgradeRules;
use daybook_kv::{Op, Space, Store};
use daybook_types::RulesVersion;
use tempfile::TempDir;

use crate::append;

#[tokio::test]
async fn directory_format_1() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join(NODE_FILE), "format_version = 1\nnode_id = 1\ncluster_id = \"A\"\n").unwrap();

    assert_refused(directory.path(), "format version 1").await;
}

#[tokio::test]
async fn a_checkpoint_with_rules_1_or_2() {
    let first = Op::Remove { space: Space::Meta, key: "rules".into() };
    let second = Op::Put { space: Space::Meta, key: "rules".into(), value: vec![1, 0, 0, 0, 2].into() };
    for (version, change) in [(1, first), (2, second)] {
        let (directory, daybook) = with_one_event().await;
        daybook.close().await;
        let index = directory.path().join("shard-0/index");
        Store::open(&index, Default::default()).unwrap().commit(vec![change]).unwrap();

        assert_refused(directory.path(), &format!("version {version} of the apply rules")).await;
    }
}

#[tokio::test]
async fn a_log_with_rules_2_and_no_checkpoint() {
    let (directory, daybook) = with_one_event().await;
    // A refused command stays in the log.
    daybook.store().shard().propose(UpgradeRules { version: RulesVersion(2) }).await.unwrap().unwrap_err();
    daybook.close().await;
    fs::remove_dir_all(directory.path().join("shard-0/index")).unwrap();

    assert_refused(directory.path(), "version 2 of the apply rules").await;
}

async fn with_one_event() -> (TempDir, Daybook) {
    let directory = tempfile::tempdir().unwrap();
    let options = Options { rules_max: RulesVersion::INITIAL.0, wal_segment_bytes: 1 << 20, ..Options::default() };
    let daybook = Daybook::open_with(directory.path(), options).await.unwrap();
    append(&daybook, "order-1", "placed").await;
    (directory, daybook)
}

async fn assert_refused(directory: &Path, cause: &str) {
    let before = files(directory);
    let message = Daybook::open(directory).await.unwrap_err().to_string();

    assert!(message.contains(cause) && message.contains("development builds"), "{message}");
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
