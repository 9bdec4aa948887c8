//! Tests the index with which the MySQL source finds the rows that a cascade changes. Its searches must return the same
//! rows as a plain list.

use daybook_account::TemporaryFiles;
use daybook_value::Collation;
use serde_json::{Value, json};

use super::{Cells, RowIndex};
use crate::Shape;
use crate::comparer::{Change, TakesChanges};

/// The key is the column `parent`, which ignores case.
fn index() -> RowIndex {
    let keys = vec![vec![("parent".to_owned(), Collation::named("latin1_swedish_ci"))]];
    let shapes = [("bytes".to_owned(), Shape::Bytes), ("real".to_owned(), Shape::Float(32))].into();
    RowIndex::new(&TemporaryFiles::new(std::env::temp_dir()), shapes, keys, 0, 0).unwrap()
}

fn take(index: &mut RowIndex, partition: i32, key: Option<usize>, event: &Value) {
    let key = key.map(|key| key.to_string());
    let value = event.to_string();
    index.take_change(Change {
        partition,
        key: key.as_deref().map(str::as_bytes),
        value: Some(value.as_bytes()),
        version: Default::default(),
        omitted: None,
    });
}

fn put(index: &mut RowIndex, id: usize, parent: Option<&str>) {
    take(index, 0, Some(id), &json!({ "op": "u", "after": { "id": id, "parent": parent } }));
}

fn referring(parent: &str) -> Cells {
    [("parent".to_owned(), parent.into())].into()
}

fn id(row: &Cells) -> usize {
    String::from_utf8_lossy(&row["id"]).parse().unwrap()
}

fn children(index: &RowIndex, parent: &str) -> Vec<usize> {
    let mut search = index.search(0, &referring(parent)).unwrap();
    let mut ids = Vec::from_iter(std::iter::from_fn(|| index.next_row(&mut search).unwrap()).map(|row| id(&row)));
    ids.sort_unstable();
    ids
}

#[test]
fn a_search_finds_the_latest_rows_in_memory_and_in_the_file() {
    let mut index = index();
    let mut parents = [None; 700];
    for step in 0..4000_usize {
        let id = step * step % parents.len();
        let parent = step % 23;
        parents[id] = (parent > 2).then_some(parent);
        match parent {
            0 | 1 => take(&mut index, 0, Some(id), &json!({ "op": "d", "before": { "id": id } })),
            _ => put(&mut index, id, parents[id].map(|parent| format!("p{parent}")).as_deref()),
        }
    }

    for parent in 0..25 {
        let expected = Vec::from_iter((0..parents.len()).filter(|id| parents[*id] == Some(parent)));
        assert_eq!(children(&index, &format!("P{parent} ")), expected);
    }
    assert!(index.search(0, &Cells::new()).is_none() && !index.is_overgrown());
}

#[test]
fn a_search_finds_a_row_that_changes_while_it_runs() {
    let mut index = index();
    (1..=2).for_each(|id| put(&mut index, id, Some("a")));
    let mut search = index.search(0, &referring("a")).unwrap();
    assert_eq!(id(&index.next_row(&mut search).unwrap().unwrap()), 2);

    put(&mut index, 2, None);
    put(&mut index, 1, Some("A"));
    assert_eq!(id(&index.next_row(&mut search).unwrap().unwrap()), 1);
    put(&mut index, 1, None);
    assert_eq!(index.next_row(&mut search).unwrap(), None);

    index.finish(&search, 0, &Cells::new()).unwrap();
    put(&mut index, 3, Some("a"));
    assert_eq!(children(&index, "a"), [3]);
}

#[test]
fn rows_without_a_key_are_counted_in_any_notation() {
    let mut index = index();
    let decoded = json!({ "parent": "a", "bytes": "\\x00ff", "real": 1, "added": null });
    (0..3).for_each(|_| take(&mut index, 0, None, &json!({ "op": "r", "after": decoded })));

    let mut search = index.search(0, &referring("a")).unwrap();
    let mut count = 0;
    while let Some(row) = index.next_row(&mut search).unwrap() {
        assert!(row["bytes"] == [0, 255] && count < 3);
        take(&mut index, 0, None, &json!({ "op": "d", "before": { "parent": "a", "bytes": "AP8=", "real": 1.0 } }));
        count += 1;
    }
    assert_eq!(count, 3);
}

#[test]
fn a_truncation_in_a_topic_removes_the_rows_of_its_partition() {
    let mut index = index();
    for (partition, id) in [(0, 1), (0, 0), (0, 2), (1, 3), (1, 0), (1, 4)] {
        match id {
            0 => take(&mut index, partition, None, &json!({ "op": "t" })),
            _ => take(&mut index, partition, Some(id), &json!({ "op": "c", "after": { "id": id, "parent": "a" } })),
        }
    }
    assert_eq!(children(&index, "a"), [2, 4]);
}
