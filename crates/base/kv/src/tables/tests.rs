use bytes::Bytes;

use super::*;

fn open(dir: &Path) -> Tables {
    Tables::open(dir, TablesOptions::default()).expect("opens")
}

fn all(table: &Table, prefix: &[u8]) -> Vec<(Bytes, Bytes)> {
    table.scan(prefix).collect::<Result<_, _>>().expect("reads")
}

fn write_file(tables: &Tables) {
    tables.shared.start_thread_if(|engine| !engine.has_thread).unwrap();
    tables.shared.with_engine(|engine| engine.keyspace.rotate_memtable_and_wait()).unwrap().unwrap();
}

#[test]
fn the_thread_exists_only_while_files_are_written_and_scans_outlive_its_start() {
    let dir = tempfile::tempdir().unwrap();
    let options = TablesOptions { memtable_bytes_max: 64 * 1024, ..TablesOptions::default() };
    let write = |tables: &Tables, rows: u32, value: u8| {
        let table = tables.table("t").unwrap();
        let mut batch = TablesBatch::default();
        (0..rows).for_each(|number| batch.put(&table, &number.to_be_bytes(), [value; 100]).unwrap());
        tables.commit(batch, false).unwrap();
    };

    let tables = Tables::open(dir.path(), options.clone()).unwrap();
    write(&tables, 10, 1);
    assert!(!tables.has_thread());
    write(&tables, 1000, 1);
    assert!(tables.has_thread());
    write_file(&tables);
    drop(tables);

    // The scan begins without the thread, and the merges replace all files that it reads.
    let tables = Tables::open(dir.path(), options).unwrap();
    let scan = tables.table("t").unwrap().scan(&[]);
    for _ in 0..3 {
        write(&tables, 1000, 2);
        write_file(&tables);
        tables.shared.with_engine(|engine| engine.keyspace.major_compact()).unwrap().unwrap();
    }
    tables.end_thread().unwrap();
    assert!(tables.has_thread());
    assert_eq!(scan.filter(|entry| entry.as_ref().unwrap().1[0] == 1).count(), 1000);

    // The thread can still be looking for files to merge.
    while tables.has_thread() {
        tables.end_thread().unwrap();
    }
    assert_eq!(all(&tables.table("t").unwrap(), &[]).iter().filter(|(_, value)| value[0] == 2).count(), 1000);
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
    let cached_bytes = || written[0].0.shared.with_engine(|engine| engine.database.cache_size()).unwrap();
    for (tables, value, _) in &written {
        let cached_before = cached_bytes();
        assert_eq!(tables.table("a").expect("a").get(b"k").expect("reads").as_deref(), Some(&value[..]));
        assert!(cached_bytes() > cached_before);
    }
}

#[test]
fn the_files_of_a_queue_do_not_grow() {
    let dir = tempfile::tempdir().unwrap();
    let tables = Tables::open(dir.path(), TablesOptions::default()).unwrap();
    let queue = tables.table("queue").unwrap();

    let mut sizes = Vec::new();
    for round in 1..=15_u32 {
        let mut batch = TablesBatch::default();
        for number in round * 1000..(round + 1) * 1000 {
            batch.put(&queue, &number.to_be_bytes(), number.wrapping_mul(2_654_435_761).to_be_bytes()).unwrap();
            batch.remove(&queue, &(number - 1000).to_be_bytes()).unwrap();
        }
        tables.commit(batch, false).unwrap();
        tables.shared.reclaim.lock().unwrap().wait();

        sizes.push(tables.disk_bytes());
        write_file(&tables);
    }

    assert!(sizes.iter().all(|size| *size <= sizes[1] * 6 / 5), "{sizes:?}");
    assert_eq!(queue.scan(&[]).count(), 1000);
}

#[test]
fn a_long_scan_does_not_keep_later_writes_in_memory() {
    const VALUE_BYTES: usize = 100_000;
    let dir = tempfile::tempdir().unwrap();
    let tables = open(dir.path());
    let table = tables.table("t").unwrap();
    let write = |round: u8| {
        let mut batch = TablesBatch::default();
        batch.put(&table, b"k", vec![round; VALUE_BYTES]).unwrap();
        tables.commit(batch, false).unwrap();
    };

    // The first scan begins before the thread starts, and the second reads a file that is merged later.
    write(0);
    let first = table.scan(&[]);
    write_file(&tables);
    let second = table.scan(&[]);
    for round in 1..=20 {
        write(round);
        write_file(&tables);
    }

    let kept_bytes =
        |engine: &Engine| fjall::AbstractTree::get_version_history_lock(&engine.keyspace.tree).memtable_size_sum();
    assert!(tables.shared.with_engine(kept_bytes).unwrap() < 10 * VALUE_BYTES as u64);
    for scan in [first, second] {
        assert_eq!(scan.map(|entry| entry.unwrap().1[0]).collect::<Vec<_>>(), [0]);
    }
}
