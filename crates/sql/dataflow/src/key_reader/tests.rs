//! Tests that `KeyReader`, which scans neighboring keys instead of looking up each one, returns the same values as
//! single lookups for keys in any order.

use daybook_kv::{Tables, TablesBatch, TablesOptions};

use super::KeyReader;

#[test]
fn keys_in_any_order_have_the_values_of_lookups() {
    let dir = tempfile::tempdir().unwrap();
    let tables = Tables::open(dir.path(), TablesOptions::default()).unwrap();
    let table = tables.table("numbers").unwrap();
    let mut batch = TablesBatch::default();
    for number in (0..600_u16).filter(|number| !number.is_multiple_of(7)) {
        let [high, low] = number.to_be_bytes();
        batch.put(&table, &[high, low], number.to_string()).unwrap();
        batch.put(&table, &[high, low, 0], "a longer key").unwrap();
    }
    tables.commit(batch, false).unwrap();

    let mut reader = KeyReader::default();
    let mut scanned = 0;
    for number in (0..700_u16).chain((0..700).step_by(9)).chain(0..=50).chain((0..=50).rev()) {
        let key = number.to_be_bytes();
        assert_eq!(reader.get(&table, &key).unwrap(), table.get(&key).unwrap(), "{number}");
        scanned += usize::from(reader.scan.is_some());
    }
    assert!(scanned > 600, "only {scanned} keys were scanned");
}
