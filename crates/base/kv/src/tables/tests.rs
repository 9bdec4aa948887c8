use bytes::Bytes;

use super::*;

fn open(dir: &Path) -> Tables {
    Tables::open(dir, TablesOptions::default()).expect("opens")
}

fn all(table: &Table, prefix: &[u8]) -> Vec<(Bytes, Bytes)> {
    table.scan(prefix).collect::<Result<_, _>>().expect("reads")
}

#[test]
fn tables_are_independent_and_survive_reopening() {
    let dir = tempfile::tempdir().expect("a directory");
    {
        let tables = open(dir.path());
        let (a, b) = (tables.table("a").expect("a"), tables.table("b").expect("b"));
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
    let (b, a) = (tables.table("b").expect("b"), tables.table("a").expect("a"));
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
        tables.shared.keyspace.rotate_memtable_and_wait().expect("writes a file");
        (tables, value, dir)
    });
    for (tables, value, _) in &written {
        let cached_before = written[0].0.shared.database.cache_size();
        assert_eq!(tables.table("a").expect("a").get(b"k").expect("reads").as_deref(), Some(&value[..]));
        assert!(written[0].0.shared.database.cache_size() > cached_before);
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
        tables.shared.keyspace.rotate_memtable_and_wait().unwrap();
    }

    assert!(sizes.iter().all(|size| *size <= sizes[1] * 6 / 5), "{sizes:?}");
    assert_eq!(queue.scan(&[]).count(), 1000);
}
