use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use daybook_types::FaultKind;
use fjall::AbstractTree as _;
use proptest::collection::vec;
use proptest::prelude::*;
use tempfile::TempDir;

use crate::engine::Engine;
use crate::{KvError, ORDERED_KEY_BYTES_MAX, Op, Options, Space, Store, WHOLE_VALUE_BYTES_MAX};

fn open(dir: &Path) -> Store {
    Store::open(dir, Options::default()).unwrap()
}

fn put(space: Space, key: &'static str, value: &'static str) -> Op {
    Op::Put { space, key: Bytes::from(key), value: Bytes::from(value) }
}

fn all(store: &Store, space: Space, prefix: &str) -> Vec<(String, String)> {
    let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    store
        .scan(space, prefix.as_bytes())
        .map(|entry| {
            let (key, value) = entry.unwrap();
            (text(key), text(value))
        })
        .collect()
}

#[test]
fn committed_data_survives_reopening() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path());
    store.commit(vec![put(Space::Meta, "lsn", "7"), put(Space::Topics, "lsn", "other")]).unwrap();
    store.commit(vec![put(Space::Meta, "lsn", "8"), put(Space::Groups, "g", "")]).unwrap();
    drop(store);
    let store = open(dir.path());
    assert_eq!(store.get(Space::Meta, b"lsn").unwrap().as_deref(), Some(&b"8"[..]));
    assert_eq!(store.get(Space::Topics, b"lsn").unwrap().as_deref(), Some(&b"other"[..]));
    assert_eq!(store.get(Space::Groups, b"g").unwrap().as_deref(), Some(&b""[..]));
    assert_eq!(store.get(Space::Producers, b"lsn").unwrap(), None);
}

/// A tag is in every key on disk.
#[test]
fn tags_stay_as_they_are() {
    assert_eq!(
        Space::ALL.map(Space::tag),
        [
            1, 2, 3, 4, 5, 6, 20, 21, 40, 7, 8, 9, 10, 11, 22, 14, 15, 16, 23, 24, 50, 51, 52, 60, 61, 55, 56, 70, 80,
            81, 90, 91, 92, 93, 94
        ]
    );
}

/// Keys at the edges of neighbouring spaces.
#[test]
fn spaces_are_independent() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path());
    store.commit(vec![put(Space::Meta, "\u{7f}", "meta"), put(Space::Topics, "\0", "topics")]).unwrap();
    assert_eq!(all(&store, Space::Meta, ""), [("\u{7f}".into(), "meta".into())]);
    assert_eq!(all(&store, Space::Topics, ""), [("\0".into(), "topics".into())]);
    assert_eq!(all(&store, Space::Partitions, ""), []);
}

#[test]
fn a_scan_has_the_keys_with_its_prefix_in_order() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path());
    store.commit(["b", "ab", "a", "abc", "ac"].map(|key| put(Space::Groups, key, "v")).to_vec()).unwrap();
    let keys = |prefix| all(&store, Space::Groups, prefix).into_iter().map(|(key, _)| key).collect::<Vec<_>>();
    assert_eq!(keys("ab"), ["ab", "abc"]);
    assert_eq!(keys(""), ["a", "ab", "abc", "ac", "b"]);
    assert_eq!(keys("c"), [""; 0]);
}

#[test]
fn a_store_in_memory_answers_like_one_in_files() {
    let dir = TempDir::new().unwrap();
    let [files, memory] = [open(dir.path()), Store::in_memory()].map(|store| {
        store.commit(["b", "ab", "a", "abc", "ac"].map(|key| put(Space::Topics, key, "old")).to_vec()).unwrap();
        let earlier = store.scan(Space::Topics, b"");
        let remove = Op::Remove { space: Space::Topics, key: Bytes::from("ac") };
        let [first, last] = ["first", "last"].map(|value| put(Space::Topics, "a", value));
        store.commit(vec![first, last, remove, put(Space::Partitions, "a", "next space")]).unwrap();
        let ranges = store.range(Space::Topics, b"ab", b"b").rev().chain(store.range(Space::Topics, b"b", b"a"));
        let pairs: Vec<_> = earlier.chain(ranges).map(Result::unwrap).collect();
        (pairs, ["", "ab"].map(|prefix| all(&store, Space::Topics, prefix)), store.get(Space::Topics, b"a").unwrap())
    });
    assert_eq!(memory, files);
}

#[test]
fn a_scan_reads_a_snapshot() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path());
    store.commit(vec![put(Space::Groups, "a", "old"), put(Space::Groups, "b", "old")]).unwrap();
    let scan = store.scan(Space::Groups, b"");
    store
        .commit(vec![put(Space::Groups, "a", "new"), Op::Remove { space: Space::Groups, key: Bytes::from("b") }])
        .unwrap();
    let values: Vec<_> = scan.map(|entry| entry.unwrap().1).collect();
    assert_eq!(values, ["old", "old"]);
}

#[test]
fn a_lower_memtable_limit_applies_to_an_existing_store() {
    let dir = TempDir::new().unwrap();
    drop(open(dir.path()));
    let store = Store::open(dir.path(), Options { memtable_bytes_max: 100_000, ..Options::default() }).unwrap();
    let Engine::Files(generations) = &store.engine else { unreachable!() };

    for key in 0..40_u8 {
        let put = |space| Op::Put { space, key: vec![key].into(), value: vec![key; 5_000].into() };
        store.commit(vec![put(Space::Groups), put(Space::Streams)]).unwrap();

        let sizes = generations.current().keyspaces().map(|keyspace| keyspace.tree.active_memtable().size());
        assert!(sizes.iter().sum::<u64>() <= 100_000, "{sizes:?}");
    }
    assert_eq!(store.scan(Space::Streams, &[]).count(), 40);
}

#[test]
fn keys_and_values_of_any_length_are_stored_replaced_and_removed() {
    let dir = TempDir::new().unwrap();
    let open = || Store::open(dir.path(), Options { memtable_bytes_max: 1_000, ..Options::default() }).unwrap();
    let space = Space::Groups;
    let long = ORDERED_KEY_BYTES_MAX;
    let large = WHOLE_VALUE_BYTES_MAX;
    let keys = [0, 1, long, long + 1, 3 * long].map(|length| Bytes::from(vec![b'k'; length]));

    for length in [Some(1), Some(2 * large), Some(large + 1), Some(large), Some(0), Some(large + 1), None] {
        let value = length.map(|length| (0..length).map(|at| (at % 251) as u8).collect::<Bytes>());
        let replaced = keys.clone().map(|key| Op::Put { space, key, value: vec![0; 3 * large].into() });
        let last = keys.clone().map(|key| match value.clone() {
            Some(value) => Op::Put { space, key, value },
            None => Op::Remove { space, key },
        });
        open().commit([replaced, last].concat()).unwrap();

        let store = open();
        for (at, key) in keys.iter().enumerate() {
            assert!(store.get(space, key).unwrap() == value, "key {at}, {length:?}");

            let mut found: Vec<_> = store.scan(space, key).map(Result::unwrap).collect();
            found.sort();
            assert!(found.into_iter().eq(keys[at..].iter().filter_map(|key| Some((key.clone(), value.clone()?)))));
        }
    }
}

#[test]
fn the_bounds_of_a_range_can_have_any_length() {
    let dir = TempDir::new().unwrap();
    let space = Space::Streams;
    let long = ORDERED_KEY_BYTES_MAX;
    let keys = [vec![1], vec![1; long], vec![2]];
    let bounds = [vec![], vec![1; long], vec![1; long + 1], vec![1; long + 2], vec![2; long + 1]];

    for store in [open(dir.path()), Store::in_memory()] {
        store.commit(keys.clone().map(|key| Op::Put { space, key: key.into(), value: Bytes::new() }).into()).unwrap();

        for (from, to) in bounds.iter().flat_map(|from| bounds.iter().map(move |to| (from, to))) {
            let found = store.range(space, from, to).map(|entry| entry.unwrap().0);
            assert!(found.eq(keys.iter().filter(|key| (from..to).contains(key))), "{}..{}", from.len(), to.len());
        }
    }
}

#[test]
fn a_second_opening_is_refused() {
    let dir = TempDir::new().unwrap();
    let _first = open(dir.path());
    let error = Store::open(dir.path(), Options::default()).unwrap_err();
    assert!(matches!(error, KvError::Locked { .. }), "{error}");
}

#[test]
fn a_directory_that_is_a_file_is_an_error() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("store");
    fs::write(&path, "no store").unwrap();
    let error = Store::open(&path, Options::default()).unwrap_err();
    assert_eq!(error.kind(), FaultKind::RetryLater, "{error}");
}

/// A partly written batch is absent from all its spaces, whether the journal is truncated or continues with
/// preallocated zeros. Earlier batches are intact.
#[test]
fn a_torn_batch_is_absent_from_all_spaces() {
    let dir = TempDir::new().unwrap();
    let store = open(dir.path());
    store.commit(vec![put(Space::Meta, "lsn", "1"), put(Space::Topics, "t", "1")]).unwrap();
    let before = used(&journal_of(dir.path())).len();
    let second = [put(Space::Meta, "lsn", "2"), put(Space::Topics, "t", "2"), put(Space::Groups, "g", "2")];
    store.commit(second.to_vec()).unwrap();
    drop(store);
    let copy = TempDir::new().unwrap();
    copy_tree(dir.path(), copy.path());
    let journal = journal_of(copy.path());
    let whole = fs::read(&journal).unwrap();
    assert!(whole.len() > before);
    for cut in before..whole.len() {
        for zeros in [0, whole.len() - cut, 4096] {
            let mut torn = whole[..cut].to_vec();
            torn.resize(cut + zeros, 0);
            fs::write(&journal, torn).unwrap();
            let store = open(copy.path());
            let what = format!("cut at {cut} of {before}..{}, then {zeros} zeros", whole.len());
            assert_eq!(all(&store, Space::Meta, ""), [("lsn".into(), "1".into())], "{what}");
            assert_eq!(all(&store, Space::Topics, ""), [("t".into(), "1".into())], "{what}");
            assert_eq!(all(&store, Space::Groups, ""), [], "{what}");
        }
    }
    fs::write(&journal, whole).unwrap();
    assert_eq!(all(&open(copy.path()), Space::Groups, ""), [("g".into(), "2".into())]);
}

/// With any damaged byte in the journal or a table, the store fails to open, fails to read, or returns a value that was
/// committed for the key. It never panics.
#[test]
fn damage_is_never_a_panic_or_a_wrong_value() {
    let dir = TempDir::new().unwrap();
    let options = Options { memtable_bytes_max: 1_000, ..Options::default() };
    let store = Store::open(dir.path(), options.clone()).unwrap();
    let value = |key: u32| Bytes::from(format!("value of {key}").repeat(20));
    for key in 0..60_u32 {
        store
            .commit(vec![Op::Put {
                space: Space::Groups,
                key: Bytes::copy_from_slice(&key.to_be_bytes()),
                value: value(key),
            }])
            .unwrap();
    }
    drop(store);
    let trimmed = TempDir::new().unwrap();
    let copy = TempDir::new().unwrap();
    copy_tree(dir.path(), trimmed.path());
    let dir = trimmed;
    let mut damaged_files = 0;
    for file in files_under(dir.path()) {
        let whole = fs::read(&file).unwrap();
        // In other files and in the last section of tables, the engine allocates memory from unchecked lengths; see the
        // crate documentation.
        let positions = match file.parent().and_then(Path::file_name).and_then(|name| name.to_str()) {
            Some("tables") => whole.len() / 2,
            _ if file.extension().is_some_and(|end| end == "jnl") => whole.len(),
            _ => 0,
        };
        damaged_files += usize::from(positions > 0);
        for position in (0..positions).step_by((positions / 12).max(1)) {
            let mut damaged = whole.clone();
            damaged[position] ^= 0x41;
            fs::remove_dir_all(copy.path()).unwrap();
            copy_tree(dir.path(), copy.path());
            fs::write(copy.path().join(file.strip_prefix(dir.path()).unwrap()), damaged).unwrap();
            let Ok(store) = Store::open(copy.path(), options.clone()) else { continue };
            for entry in store.scan(Space::Groups, b"") {
                let Ok((key, found)) = entry else { break };
                let number = u32::from_be_bytes(key[..].try_into().unwrap());
                assert_eq!(found, value(number), "{} damaged at {position}", file.display());
            }
        }
    }
    assert!(damaged_files > 1, "{damaged_files}");
}

fn journal_of(dir: &Path) -> PathBuf {
    let found = files_under(dir).into_iter().find(|path| path.extension().is_some_and(|end| end == "jnl"));
    found.expect("the engine keeps a journal")
}

/// The file without the zeros it was preallocated with.
fn used(file: &Path) -> Vec<u8> {
    let mut bytes = fs::read(file).unwrap();
    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1));
    bytes
}

fn files_under(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { files.extend(files_under(&path)) } else { files.push(path) }
    }
    files.sort();
    files
}

/// Copies a directory tree, omitting the unwritten part of preallocated files.
fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for dir in dirs_under(from) {
        fs::create_dir_all(to.join(dir.strip_prefix(from).unwrap())).unwrap();
    }
    for file in files_under(from) {
        let is_journal = file.extension().is_some_and(|end| end == "jnl");
        let bytes = if is_journal { used(&file) } else { fs::read(&file).unwrap() };
        fs::write(to.join(file.strip_prefix(from).unwrap()), bytes).unwrap();
    }
}

fn dirs_under(dir: &Path) -> Vec<PathBuf> {
    let mut dirs = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            dirs.extend(dirs_under(&path));
            dirs.push(path);
        }
    }
    dirs
}

fn any_op() -> impl Strategy<Value = Op> {
    let space = prop::sample::select(Space::ALL.to_vec());
    let key = vec(0..4_u8, 1..4).prop_map(Bytes::from);
    let value = prop::option::of(vec(any::<u8>(), 0..300).prop_map(Bytes::from));
    (space, key, value).prop_map(|(space, key, value)| match value {
        Some(value) => Op::Put { space, key, value },
        None => Op::Remove { space, key },
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// Compares with one sorted map per space, reopening the store at random. Memtables are small, so that tables are
    /// written.
    #[test]
    fn behaves_as_sorted_maps(batches in vec((vec(any_op(), 0..20), any::<bool>()), 1..12), prefix in vec(0..4_u8, 0..3)) {
        let dir = TempDir::new().unwrap();
        let options = Options { memtable_bytes_max: 1_000, ..Options::default() };
        let mut store = Store::open(dir.path(), options.clone()).unwrap();
        let mut model: BTreeMap<(usize, Bytes), Bytes> = BTreeMap::new();
        for (batch, reopen) in batches {
            for op in &batch {
                match op.clone() {
                    Op::Put { space, key, value } => model.insert((space as usize, key), value),
                    Op::Remove { space, key } => model.remove(&(space as usize, key)),
                };
            }
            store.commit(batch).unwrap();
            if reopen {
                drop(store);
                store = Store::open(dir.path(), options.clone()).unwrap();
            }
            for space in Space::ALL {
                let found: Vec<_> = store.scan(space, &prefix).collect::<Result<_, _>>().unwrap();
                let expected: Vec<_> = model
                    .iter()
                    .filter(|((of, key), _)| *of == space as usize && key.starts_with(&prefix))
                    .map(|((_, key), value)| (key.clone(), value.clone()))
                    .collect();
                prop_assert_eq!(found, expected);
            }
        }
    }
}
