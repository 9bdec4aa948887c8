//! Tests `Sorted`, the B+ tree in which operators keep the ordered rows of a key, by comparing it with a map in memory.

use std::collections::BTreeMap;

use daybook_kv::{Tables, TablesBatch};
use proptest::prelude::*;

use super::{Sorted, SortedRow};
use crate::state::{Cache, OperatorState};

/// Some rows are longer than a key of a table can be.
fn row_of(number: u8) -> Vec<u8> {
    vec![number; if number.is_multiple_of(97) { 70_000 } else { 60 }]
}

fn owned(found: SortedRow<'_>) -> (u8, (i64, Vec<u8>)) {
    assert_eq!(found.row, row_of(found.row[0]));
    (found.row[0], (found.weight, found.value.to_vec()))
}

fn commit(sorted: &mut Sorted, tables: &Tables) {
    let mut batch = TablesBatch::default();
    sorted.commit_into(&mut batch).unwrap();
    tables.commit(batch, false).unwrap();
    sorted.shrink();
}

#[test]
fn renewed_branches_have_no_copy_of_a_removed_row() {
    let dir = tempfile::tempdir().unwrap();
    let tables = Tables::open(dir.path(), Default::default()).unwrap();
    let table = tables.table("sorted").unwrap();
    let mut sorted = Sorted::new(Cache::new(Some(table.clone()), true));
    let is_stored =
        |row: &[u8]| table.scan(&[]).any(|entry| entry.unwrap().1.windows(row.len()).any(|part| part == row));

    (1..=u8::MAX).for_each(|number| sorted.add(b"k", &row_of(number), 1).unwrap());
    sorted.add(b"k", &row_of(1), -1).unwrap();
    commit(&mut sorted, &tables);
    assert!(is_stored(&row_of(1)));

    sorted.renew_branches(b"k", &[], None).unwrap();
    commit(&mut sorted, &tables);
    assert!(!is_stored(&row_of(1)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn behaves_like_a_map(is_stored: bool, actions in prop::collection::vec((0..60, any::<u8>(), any::<u8>(), -1..2_i64), 600)) {
        let dir = tempfile::tempdir().unwrap();
        let tables = Tables::open(dir.path(), Default::default()).unwrap();
        let table = tables.table("sorted").unwrap();
        let mut sorted = Sorted::new(Cache::new(is_stored.then(|| table.clone()), true));
        let mut model = BTreeMap::<u8, (i64, Vec<u8>)>::new();

        for (action, at, other, weight) in actions {
            match action {
                0 => {
                    let mut removed = Vec::new();
                    sorted.remove_range(b"k", &row_of(at), Some(&[other]), |row| removed.push(owned(row))).unwrap();
                    assert_eq!(removed, Vec::from_iter(model.extract_if(at..other.max(at), |_, _| true)));
                }
                1..4 => commit(&mut sorted, &tables),
                4 => sorted.renew_branches(b"k", &row_of(at), Some(&[other])).unwrap(),
                5..10 => {
                    for number in at..at.saturating_add(other % 8) {
                        sorted.append(b"k", &row_of(number), &[other]).unwrap();
                        model.insert(number, (1, vec![other]));
                    }
                }
                10..30 => {
                    sorted.put(b"k", &row_of(at), weight, &[other]).unwrap();
                    model.insert(at, (weight, vec![other]));
                }
                _ => {
                    sorted.add(b"k", &row_of(at), weight).unwrap();
                    model.entry(at).or_default().0 += weight;
                }
            }
            model.retain(|_, (weight, _)| *weight != 0);

            let mut found = Vec::new();
            sorted.descend(b"k", Some(&row_of(other)), |row| { found.insert(0, owned(row)); true }).unwrap();
            sorted.ascend(b"k", &row_of(other), |row| { found.push(owned(row)); true }).unwrap();
            assert_eq!(found, Vec::from_iter(model.clone()));
        }

        sorted.remove_range(b"k", &[], None, |_| ()).unwrap();
        commit(&mut sorted, &tables);
        assert_eq!((sorted.size().bytes, table.scan(&[]).count()), (0, 0));
    }
}
