use std::collections::BTreeMap;
use std::fs;

use bytes::Bytes;
use proptest::prelude::*;

use super::*;

fn open(dir: &Path) -> Tables {
    Tables::open(dir, TablesOptions::default()).expect("opens")
}

fn all(table: &KvTable, prefix: &[u8]) -> Vec<(Bytes, Bytes)> {
    table.scan(prefix).collect::<Result<_, _>>().expect("reads")
}

fn wait_for_merges(tables: &Tables) {
    let directory = &tables.writable().unwrap().directory;
    directory.merge_ended.wait_while(&mut directory.writer.lock(), |writer| writer.merges.is_running());
}

fn write_file(tables: &Tables) {
    tables.flush_buffer().unwrap();
    wait_for_merges(tables);
}

/// Sets or removes `keys` in the table `t`.
fn write(tables: &Tables, keys: impl IntoIterator<Item = u32>, value: Option<&[u8]>, durable: bool) {
    let table = tables.table("t").unwrap();
    let mut batch = TablesBatch::default();
    keys.into_iter().for_each(|key| batch.add(&table, &key.to_be_bytes(), value).unwrap());
    tables.commit(batch, durable).unwrap();
}

fn count(tables: &Tables) -> usize {
    all(&tables.table("t").unwrap(), &[]).len()
}

fn files(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

fn is_stored(dir: &Path, text: &[u8]) -> bool {
    let mut contents = files(dir).into_iter().map(|path| crate::decompressed(&fs::read(path).unwrap()));
    contents.any(|content| memchr::memmem::find(&content, text).is_some())
}

type Model = BTreeMap<(usize, Bytes), Bytes>;
const MODEL_TABLES: [&str; 3] = ["a", "b", "c"];

fn assert_equal(tables: &Tables, model: &Model, from: &[u8], to: &[u8]) {
    for (number, name) in MODEL_TABLES.into_iter().enumerate() {
        let table = tables.table(name).unwrap();
        let expected = |is_selected: &dyn Fn(&[u8]) -> bool| {
            let selected = model.iter().filter(|((table, key), _)| *table == number && is_selected(key));
            Vec::from_iter(selected.map(|((_, key), value)| (key.clone(), value.clone())))
        };

        assert_eq!(all(&table, &[]), expected(&|_| true));
        assert_eq!(all(&table, from), expected(&|key| key.starts_with(from)));
        let backwards = expected(&|key| from <= key && key < to).into_iter().rev();
        assert!(table.range(from, to).rev().map(Result::unwrap).eq(backwards));
        assert_eq!(table.get(from).unwrap().as_ref(), model.get(&(number, Bytes::copy_from_slice(from))));
        for (key, value) in expected(&|_| true) {
            assert_eq!(table.get(&key).unwrap(), Some(value));
        }
    }
}

fn any_key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(&[0, 1, 7, 254, 255][..]), 0..4)
}

fn any_batch() -> impl Strategy<Value = Vec<(usize, Vec<u8>, Option<usize>)>> {
    prop::collection::vec((0..MODEL_TABLES.len(), any_key(), prop::option::weighted(0.7, 0..400_usize)), 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn tables_and_their_snapshots_equal_a_map(
        steps in prop::collection::vec((any_batch(), 0..25, any_key(), any_key()), 1..80),
    ) {
        let dir = tempfile::tempdir().unwrap();
        let options = TablesOptions { memtable_bytes_max: 6000, ..TablesOptions::default() };
        let mut tables = Tables::open(dir.path(), options.clone()).unwrap();
        let mut model = Model::new();
        let mut earlier = (tables.snapshot(), model.clone());

        for ((changes, action, from, to), step) in steps.into_iter().zip(0_u8..) {
            let mut batch = TablesBatch::default();
            for (table, key, length) in changes {
                let value = length.map(|length| Bytes::from(vec![step; length]));
                batch.add(&tables.table(MODEL_TABLES[table]).unwrap(), &key, value.as_deref()).unwrap();
                match value {
                    Some(value) => model.insert((table, key.into()), value),
                    None => model.remove(&(table, key.into())),
                };
            }
            tables.commit(batch, false).unwrap();

            match action {
                0 => tables.purge().unwrap(),
                1 => tables.flush_buffer().unwrap(),
                2 => earlier = (tables.snapshot(), model.clone()),
                3 | 4 => {
                    drop(tables);
                    tables = Tables::open(dir.path(), options.clone()).unwrap();
                }
                _ => {}
            }
            assert_equal(&earlier.0, &earlier.1, &from, &to);
            assert_equal(&tables, &model, &from, &to);
        }
    }
}

#[test]
fn tables_are_independent_and_survive_reopening() {
    let dir = tempfile::tempdir().expect("a directory");
    {
        let tables = open(dir.path());
        let a = tables.table("a").expect("a");
        let b = tables.table("b").expect("b");
        let mut batch = TablesBatch::default();
        batch.put(&a, b"k1", *b"1").expect("fits");
        batch.put(&a, b"k2", *b"2").expect("fits");
        batch.put(&b, b"k1", *b"3").expect("fits");
        batch.put(&a, b"", *b"empty key").expect("fits");
        batch.put(&a, b"k2", *b"2, later").expect("fits");
        assert_eq!(batch.len(), 5);
        tables.commit(batch, true).expect("commits");
    }
    let tables = open(dir.path());
    // Opened in the opposite order, the tables keep their numbers.
    let b = tables.table("b").expect("b");
    let a = tables.table("a").expect("a");
    assert_eq!(b.get(b"k1").expect("reads").as_deref(), Some(&b"3"[..]));
    assert_eq!(b.get(b"k2").expect("reads"), None);
    let pair = |k: &'static [u8], v: &'static [u8]| (Bytes::from_static(k), Bytes::from_static(v));
    assert_eq!(all(&a, b"k"), [pair(b"k1", b"1"), pair(b"k2", b"2, later")]);
    assert_eq!(all(&a, b"").len(), 3);
    let range: Vec<_> = a.range(b"k1", b"k2").collect::<Result<_, _>>().expect("reads");
    assert_eq!(range, [pair(b"k1", b"1")]);
    assert_eq!(a.range(b"k2", b"k1").count(), 0);
}

#[test]
fn a_key_that_is_too_long_is_refused() {
    let dir = tempfile::tempdir().expect("a directory");
    let tables = open(dir.path());
    let table = tables.table("t").expect("t");
    let mut batch = TablesBatch::default();
    let error = batch.put(&table, &vec![0; TABLE_KEY_BYTES_MAX + 1], *b"").expect_err("too long");
    assert!(matches!(error, TablesError::Key { .. }));
    batch.put(&table, &vec![0; TABLE_KEY_BYTES_MAX], *b"").expect("fits");
    tables.commit(batch, true).expect("commits");
    assert_eq!(all(&table, &[]).len(), 1);
}

#[test]
fn directories_that_share_a_cache_never_read_each_others_blocks() {
    let options = TablesOptions::default();
    let written = [b"1", b"2"].map(|value| {
        let dir = tempfile::tempdir().expect("a directory");
        let tables = Tables::open(dir.path(), options.clone()).expect("opens");
        let mut batch = TablesBatch::default();
        batch.put(&tables.table("a").expect("a"), b"k", *value).expect("fits");
        tables.commit(batch, true).expect("commits");
        write_file(&tables);
        (tables, value, dir)
    });
    let cached_bytes = || options.cache.blocks().size();
    for (tables, value, _) in &written {
        let cached_before = cached_bytes();
        assert_eq!(tables.table("a").expect("a").get(b"k").expect("reads").as_deref(), Some(&value[..]));
        assert!(cached_bytes() > cached_before);
    }
}

#[test]
fn a_large_commit_is_compressed_and_is_not_written_to_the_journal() {
    let dir = tempfile::tempdir().unwrap();
    let tables = open(dir.path());
    write(&tables, 0..5000, Some(&[b' '; 1000]), true);

    assert_eq!(tables.buffered_bytes(), 0);
    assert!(dir.path().join("journal").metadata().unwrap().len() < 1000);
    assert!(tables.disk_bytes() < 500_000);
    assert_eq!(count(&tables), 5000);
}

#[test]
fn replaced_and_removed_values_leave_the_disk() {
    let dir = tempfile::tempdir().unwrap();
    let tables = open(dir.path());
    let disk_bytes = || files(dir.path()).iter().map(|path| path.metadata().unwrap().len()).sum::<u64>();
    write(&tables, 0..1000, Some(&[0; 1000]), false);
    write_file(&tables);
    let first_bytes = disk_bytes();

    for round in 0..20 {
        write(&tables, (round % 4..1000).step_by(4), Some(&[1; 1000]), false);
        write_file(&tables);
        assert!(disk_bytes() < first_bytes * 9 / 4);
    }

    write(&tables, 1..1000, None, false);
    wait_for_merges(&tables);
    assert!(disk_bytes() < first_bytes / 10);
    assert_eq!(count(&tables), 1);
}

#[test]
fn a_small_table_that_changes_often_has_only_a_short_journal() {
    let dir = tempfile::tempdir().unwrap();
    let tables = open(dir.path());
    for _ in 0..500 {
        write(&tables, [1], Some(&[1; 10_000]), false);
    }
    assert_eq!(files(dir.path()).len(), 1);
    assert!(journal::read(dir.path()).unwrap().commits.len() < 40);
}

#[test]
fn a_purge_removes_old_keys_and_values_from_all_files() {
    const VALUE: &[u8] = b"secret secret secret secret secret";
    let key = u32::from_be_bytes(*b"name");
    for has_run in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let tables = open(dir.path());
        write(&tables, 0..100, Some(b"public"), false);
        write(&tables, [1, key], Some(VALUE), false);
        if has_run {
            write_file(&tables);
        }
        let snapshot = tables.table("t").unwrap().snapshot();
        write(&tables, [1], Some(b"public"), false);
        write(&tables, [key], None, false);
        assert!(is_stored(dir.path(), VALUE) && is_stored(dir.path(), b"name"));

        tables.purge().unwrap();
        assert!(!is_stored(dir.path(), VALUE) && !is_stored(dir.path(), b"name"));
        assert_eq!(count(&tables), 100);
        assert_eq!(snapshot.get(b"name").unwrap().unwrap(), VALUE);
    }
}

#[test]
fn commits_continue_during_a_purge_and_a_stopped_purge_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let tables = open(dir.path());
    write(&tables, 0..2000, Some(b"row"), false);
    write_file(&tables);
    tables.purge_while(&|| false).unwrap_err();

    let removed = std::cell::Cell::new(0);
    let remove_one = || {
        write(&tables, [removed.replace(removed.get() + 1)], None, false);
        tables.flush_buffer().is_ok()
    };
    tables.purge_while(&remove_one).unwrap();
    drop(tables);

    assert!(removed.get() > 4);
    assert_eq!(count(&open(dir.path())), 2000 - removed.get() as usize);
}

#[test]
fn an_incomplete_commit_is_ignored_and_damage_to_a_durable_one_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("journal");
    write(&open(dir.path()), 0..3, Some(b"durable"), true);
    let durable_bytes = fs::read(&path).unwrap().len();
    write(&open(dir.path()), 3..6, Some(b"not durable"), false);
    let whole = fs::read(&path).unwrap();

    for at in (24..whole.len()).step_by(3) {
        let mut flipped = whole.clone();
        flipped[at] ^= 1;
        for content in [&whole[..at], &flipped] {
            fs::write(&path, content).unwrap();
            let found = Tables::open(dir.path(), TablesOptions::default()).ok().map(|tables| count(&tables));
            assert_eq!(found, (at >= durable_bytes).then_some(3), "byte {at}");
        }
    }

    write(&open(dir.path()), [9], Some(b"later"), true);
    assert_eq!(count(&open(dir.path())), 4);
}

#[test]
fn a_missing_or_changed_file_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let tables = open(dir.path());
    write(&tables, 0..10, Some(b"row"), false);
    write_file(&tables);
    drop(tables);

    for path in files(dir.path()) {
        let whole = fs::read(&path).unwrap();
        let tables = open(dir.path());
        tables.clone().scrub(&mut |_| true);
        assert_eq!(tables.damage(), None);
        fs::write(&path, &whole[..whole.len() - 1]).unwrap();
        tables.clone().scrub(&mut |_| true);
        assert!(tables.damage().is_some());
        drop(tables);

        fs::remove_file(&path).unwrap();
        assert!(matches!(Tables::open(dir.path(), TablesOptions::default()), Err(TablesError::Open { .. })));
        fs::write(&path, whole).unwrap();
    }
}

#[test]
fn tables_whose_directory_was_replaced_cannot_change_the_new_one() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("state");
    let old = open(&dir);
    write(&old, 0..10, Some(b"old"), false);
    write_file(&old);
    assert!(matches!(Tables::open(&dir, TablesOptions::default()), Err(TablesError::Locked { .. })));

    fs::remove_dir_all(&dir).unwrap();
    write(&open(&dir), 0..3, Some(b"new"), true);
    old.commit(TablesBatch::default(), true).unwrap_err();
    old.purge().unwrap_err();

    assert_eq!(count(&old), 10);
    assert_eq!(count(&open(&dir)), 3);
}

#[test]
fn an_export_does_not_depend_on_the_order_of_the_tables_and_can_be_imported() {
    let export = |tables: &Tables| Vec::from_iter(tables.export(b"prefix").unwrap().map(Result::unwrap));
    let filled = |dir: &Path, names: [&str; 3], value_bytes: usize| {
        let tables = Tables::open(dir, TablesOptions::default()).unwrap();
        let mut batch = TablesBatch::default();
        for name in names {
            let table = tables.table(name).unwrap();
            let keys = if name == "empty" { 0..0 } else { 0..1000_u32 };
            keys.for_each(|key| batch.put(&table, &key.to_be_bytes(), name.repeat(value_bytes)).unwrap());
        }
        tables.commit(batch, true).unwrap();
        export(&tables)
    };

    // A small copy has only a journal, and a large one has sorted files.
    for value_bytes in [1, 3000] {
        let root = tempfile::tempdir().unwrap();
        let entries = filled(&root.path().join("one"), ["b", "empty", "a"], value_bytes);
        assert!(entries == filled(&root.path().join("other"), ["a", "b", "empty"], value_bytes));

        let dir = root.path().join("copy");
        Tables::import(&dir, "prefix".len(), entries.iter().cloned()).unwrap();
        let copy = Tables::open(&dir, TablesOptions::default()).unwrap();
        assert!(export(&copy) == entries && copy.has_table("empty"));
        assert_eq!(copy.buffered_bytes() > 0, value_bytes == 1);

        let mut unsorted = entries;
        unsorted.swap(1500, 1501);
        assert!(Tables::import(&root.path().join("unsorted"), "prefix".len(), unsorted.into_iter()).is_err());
    }
}

#[test]
fn a_linked_copy_keeps_the_entries_of_its_time_after_the_original_is_purged() {
    let dir = tempfile::tempdir().unwrap();
    let tables = open(&dir.path().join("original"));
    write(&tables, 0..100, Some(b"in a file"), true);
    write_file(&tables);
    write(&tables, 100..110, Some(b"in the journal"), false);

    tables.link_to(&dir.path().join("copy")).unwrap();
    write(&tables, 0..110, None, true);
    tables.purge().unwrap();

    assert_eq!(count(&tables), 0);
    assert_eq!(count(&open(&dir.path().join("copy"))), 110);
}

#[test]
fn scans_skip_the_removed_ends_of_a_queue_and_find_later_keys_there() {
    let dir = tempfile::tempdir().unwrap();
    let tables = open(dir.path());
    let ends = |tables: &Tables| {
        let table = tables.table("t").unwrap();
        [table.scan(&[]).next(), table.scan(&[]).next_back()].map(|entry| entry.map(|entry| entry.unwrap().0.get_u32()))
    };
    let changes_read = |tables: &Tables| {
        let version = tables.version();
        let mut count = 0;
        version.gaps.scan(&([0, 1].into()..[0, 2].into()), |keys| {
            count = version.range(keys).count();
            version.range(keys)
        });
        count
    };

    write(&tables, 0..20_000, Some(b"job"), false);
    write_file(&tables);
    let full = tables.snapshot();
    write(&tables, (0..100).chain(19_900..20_000), None, false);
    assert_eq!(changes_read(&tables), 20_000);
    assert_eq!(ends(&tables), [Some(100), Some(19_899)]);
    assert_eq!(changes_read(&tables), 19_800);
    assert_eq!(ends(&full), [Some(0), Some(19_999)]);

    let shortened = tables.snapshot();
    write(&tables, [50, 19_950], Some(b"again"), false);
    assert_eq!(ends(&tables), [Some(50), Some(19_950)]);
    assert_eq!(ends(&shortened), [Some(100), Some(19_899)]);
    assert_eq!(count(&tables), 19_802);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn gaps_hide_no_key(steps in prop::collection::vec((0..300_u32, 0..150_u32, any::<bool>(), 0..300_u32, 0..300_u32), 1..25)) {
        let dir = tempfile::tempdir().unwrap();
        let tables = open(dir.path());
        let mut present = std::collections::BTreeSet::from_iter(0..20_000);
        write(&tables, present.clone(), Some(b"job"), false);
        write_file(&tables);

        for (first, count, is_removal, from, length) in steps {
            let keys = first..first + if is_removal { count } else { count % 3 };
            write(&tables, keys.clone(), (!is_removal).then_some(b"job"), false);
            keys.for_each(|key| _ = if is_removal { present.remove(&key) } else { present.insert(key) });

            for (from, to) in [(0, 300), (from, from + length), (0, from), (from, from + length)] {
                let table = tables.table("t").unwrap();
                let scan = || table.range(&from.to_be_bytes(), &to.to_be_bytes()).map(|entry| entry.unwrap().0.get_u32());
                prop_assert!(scan().eq(present.range(from..to).copied()));
                prop_assert!(scan().rev().eq(present.range(from..to).rev().copied()));
            }
        }
    }
}
