use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use bytes::Bytes;
use tempfile::TempDir;

use super::paths;
use crate::{Op, Options, Space, Store, WHOLE_VALUE_BYTES_MAX};

const SECRET: &str = "made-up-4711";

fn put(space: Space, key: usize, value: &str) -> Op {
    Op::Put { space, key: key.to_string().into(), value: value.to_owned().into() }
}

fn contents(store: &Store) -> Vec<BTreeMap<Bytes, Bytes>> {
    Space::ALL.map(|space| store.scan(space, b"").map(Result::unwrap).collect()).into()
}

/// Leaves the secret as a replaced value.
fn fill(store: &Store) {
    store
        .commit(vec![put(Space::Meta, 0, SECRET), put(Space::Meta, 99, &"x".repeat(WHOLE_VALUE_BYTES_MAX + 1))])
        .unwrap();
    store
        .commit(Space::ALL.into_iter().flat_map(|space| (0..20).map(move |key| put(space, key, "first"))).collect())
        .unwrap();
}

fn has_secret(path: &Path) -> bool {
    if path.is_dir() {
        return paths(path).unwrap().iter().any(|path| has_secret(path));
    }
    // Journals are long and mostly empty.
    fs::read(path).unwrap().windows(SECRET.len()).take(1 << 20).any(|bytes| bytes == SECRET.as_bytes())
}

#[test]
fn a_rewrite_drops_old_values_and_keeps_concurrent_commits() {
    let dir = TempDir::new().unwrap();
    let store = Store::open(dir.path(), Options::default()).unwrap();
    let model = Store::in_memory();
    [&store, &model].into_iter().for_each(fill);
    assert!(has_secret(dir.path()));

    let mut round = 0;
    let mut commit = |_| {
        round += 1;
        let ops = |space| [put(space, round, "second"), Op::Remove { space, key: (round + 9).to_string().into() }];
        [&store, &model].iter().all(|store| store.commit(Space::ALL.into_iter().flat_map(ops).collect()).is_ok())
    };
    for _ in 0..2 {
        store.rewrite(&mut commit).unwrap();
        assert!(!has_secret(dir.path()));
        assert_eq!(contents(&store), contents(&model));
    }

    drop(store);
    assert_eq!(paths(dir.path()).unwrap(), [dir.path().join("generation-2")]);
    assert_eq!(contents(&Store::open(dir.path(), Options::default()).unwrap()), contents(&model));
}

#[test]
fn an_interrupted_rewrite_leaves_one_complete_generation() {
    let dir = TempDir::new().unwrap();
    let open = || Store::open(dir.path(), Options::default()).unwrap();
    let store = open();
    fill(&store);
    let expected = contents(&store);
    let files = paths(dir.path()).unwrap();

    store.rewrite(&mut |_| false).unwrap();
    assert_eq!(paths(dir.path()).unwrap(), files);

    // A crash during the copy.
    std::thread::spawn(move || store.rewrite(&mut |_| panic!("crash"))).join().unwrap_err();
    assert_ne!(paths(dir.path()).unwrap(), files);
    let store = open();
    assert_eq!((contents(&store), paths(dir.path()).unwrap()), (expected.clone(), files));

    // A reader keeps the old files, as a crash after the switch does.
    let reader = store.scan(Space::Topics, b"");
    store.rewrite(&mut |_| true).unwrap();
    assert_eq!(reader.flatten().count(), 20);
    drop(store);
    assert!(has_secret(dir.path()));
    assert_eq!(contents(&open()), expected);
    assert!(!has_secret(dir.path()));
}
