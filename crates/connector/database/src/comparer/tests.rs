//! Tests the comparison of a topic with a new copy of its table. Each side is a sequence of changes, and the result
//! must be the records that make them equal. The rows are sorted both in memory and in files.

use std::collections::BTreeMap;

use daybook_account::TemporaryFiles;
use daybook_connector_statements::source::{RowDifference, TableName};
use daybook_types::{SchemaHistory, TableVersion, UpstreamColumn, UpstreamColumns};
use serde_json::{Value, json};

use super::TRIMMED;
use super::difference::{Merge, Merged, Rules};
use super::rows::{Change, Rows};
use super::sorter::{Sorter, SpillSpace};
use crate::row_conversion::RowConversion;

/// A table with one partition, which cannot delete a row that contains "secret".
#[derive(Default)]
struct PlainRules {
    keeps_deleted_rows: bool,
}

impl Rules for PlainRules {
    fn is_placed(&self, _: Option<&[u8]>, partition: i32) -> bool {
        partition == 0
    }

    fn can_delete(&mut self, _: Option<&[u8]>, row: &[u8]) -> bool {
        !String::from_utf8_lossy(row).contains("secret")
    }

    fn keeps_deleted_rows(&self) -> bool {
        self.keeps_deleted_rows
    }

    fn rewrites_outdated_rows(&self) -> bool {
        false
    }
}

/// The copy has the columns `n` and `large`. In version 2, `n` was called `m`, and a dropped column had its name.
fn conversion() -> RowConversion {
    let mut history = SchemaHistory::default();
    for columns in [[(1, "n"), (3, "large")], [(1, "m"), (2, "n")]] {
        let columns = columns.map(|(number, name)| {
            let missing_value = (name == "large").then(|| "7".to_owned());
            UpstreamColumn { number, name: name.to_owned(), key_field: None, missing_value }
        });
        history.register(&UpstreamColumns { numbering: 1, columns: columns.into() }, false);
    }
    RowConversion::new(history.into(), TableVersion::FIRST)
}

fn space() -> SpillSpace {
    SpillSpace::new(TemporaryFiles::new(std::env::temp_dir()))
}

/// Each change has a key or "", an operation, and its rows. An update with `omitted` is partial.
fn rows(changes: &[(&str, &str, Value)]) -> Rows {
    let mut rows = Rows::default();
    for (key, op, event) in changes {
        let mut event = event.clone();
        event["op"] = json!(op);
        let value = event.to_string();
        let omitted = event.get("omitted").map(Value::to_string);
        rows.add(Change {
            partition: event["partition"].as_i64().unwrap_or(0) as i32,
            key: Some(key.as_bytes()).filter(|key| !key.is_empty()),
            value: Some(value.as_bytes()),
            version: TableVersion(event["version"].as_u64().unwrap_or(1) as u32),
            omitted: omitted.as_deref().map(str::as_bytes),
        });
    }
    rows
}

fn after(row: Value) -> Value {
    json!({ "after": row })
}

/// Also returns the output, with "-" before a deleted row.
async fn compare(mut stored: Rows, mut copied: Rows, rules: PlainRules) -> (Merged, Vec<String>) {
    let table = TableName { schema: "s".into(), table: "t".into() };
    let mut space = space();
    let merge = Merge {
        table: &table,
        stored: &mut stored,
        copied: &mut copied,
        rules,
        conversion: conversion(),
        space: &mut space,
    };
    let mut merged = merge.run(true).await.unwrap();

    let entries = merged.output.sorted(&mut space).unwrap().map(Result::unwrap);
    let output =
        entries.map(|entry| ["-", ""][entry.key[0] as usize].to_owned() + str::from_utf8(&entry.value).unwrap());
    let output = output.collect();
    (merged, output)
}

#[test]
fn a_sorter_keeps_the_order_of_equal_keys_through_many_runs() {
    let mut sorter = Sorter::default();
    let mut space = space();
    let mut expected = BTreeMap::<_, Vec<_>>::new();
    for number in 0..3000_u32 {
        let key = (number * 7919 % 101).to_be_bytes().to_vec();
        let value = number.to_string().repeat(if number == 1234 { 50_000 } else { 1 }).into_bytes();
        expected.entry(key.clone()).or_default().push(value.clone());
        sorter.push(key, value);
        if number % 11 == 0 {
            sorter.spill(&mut space).unwrap();
        }
    }

    let expected = Vec::from_iter(expected.into_values().flatten());
    for _ in 0..2 {
        assert!(sorter.sorted(&mut space).unwrap().map(|entry| entry.unwrap().value).eq(expected.clone()));
    }
}

#[tokio::test]
async fn only_the_rows_that_differ_are_written() {
    let stored = rows(&[
        ("truncated", "r", after(json!({"n": 0}))),
        ("", "t", json!({})),
        ("deleted", "r", after(json!({"n": 0}))),
        ("deleted", "d", json!({})),
        ("same", "r", after(json!({"n": 1, "large": "text"}))),
        ("same", "u", json!({"after": {"n": 2}, "omitted": [2]})),
        ("changed", "c", after(json!({"n": 3}))),
        ("gone", "c", after(json!({"n": 4}))),
    ]);
    let copied = rows(&[
        ("same", "r", after(json!({"n": 2, "large": "text", "added": null}))),
        ("changed", "r", after(json!({"n": 3}))),
        ("changed", "u", after(json!({"n": 5}))),
        ("deleted", "r", after(json!({"n": 7}))),
    ]);

    let (Merged { difference, replaces, .. }, output) = compare(stored, copied, PlainRules::default()).await;
    assert_eq!(output, [r#"-{"n":4}"#, r#"{"n":5}"#, r#"{"n":7}"#]);
    assert_eq!((difference.rows, difference.missing, difference.extra, difference.different), (3, 1, 1, 1));
    assert!(!replaces && difference.examples.contains(&(RowDifference::Extra, "gone".to_owned())));
}

#[tokio::test]
async fn equal_rows_without_a_key_are_counted() {
    let row = |n: i32| ("", "r", after(json!({ "n": n })));
    let update = ("", "u", json!({"before": {"n": 1}, "after": {"n": 2}}));
    let stored = rows(&[row(1), row(1), row(1), row(1), update, row(3)]);
    let copied = rows(&[row(1), row(2), row(2), row(3)]);

    let (_, output) = compare(stored, copied, PlainRules::default()).await;
    assert_eq!(output, [r#"-{"n":1}"#, r#"-{"n":1}"#, r#"{"n":2}"#]);
}

#[tokio::test]
async fn all_rows_are_replaced_if_deletions_cannot_correct_the_topic() {
    let kept = || ("a", "r", after(json!({"n": 1})));
    let mut trimmed = rows(&[kept()]);
    trimmed.add_doubt(0, TRIMMED);
    let misplaced = rows(&[("a", "r", json!({"after": {"n": 1}, "partition": 1}))]);
    let unmasked = rows(&[kept(), ("", "r", after(json!({"n": "secret"})))]);
    let unreadable = rows(&[kept(), ("b", "?", json!({}))]);

    for stored in [trimmed, misplaced, unmasked, unreadable] {
        let (merged, output) = compare(stored, rows(&[kept()]), PlainRules::default()).await;
        assert!(merged.replaces && merged.difference.examples.is_empty());
        assert_eq!(output, [r#"{"n":1}"#]);
    }

    // A truncation makes the earlier records irrelevant.
    let (merged, output) =
        compare(rows(&[("b", "?", json!({})), ("", "t", json!({})), kept()]), rows(&[kept()]), PlainRules::default())
            .await;
    assert!(!merged.replaces && output.is_empty());
}

#[tokio::test]
async fn a_source_that_skips_deletes_keeps_its_rows() {
    let mut stored = rows(&[("a", "r", after(json!({"n": 1})))]);
    stored.add_doubt(0, TRIMMED);
    let copied = rows(&[("b", "r", after(json!({"n": 2})))]);

    let (merged, output) = compare(stored, copied, PlainRules { keeps_deleted_rows: true }).await;
    assert!(!merged.replaces && merged.difference.extra == 0);
    assert_eq!(output, [r#"{"n":2}"#]);
}

#[tokio::test]
async fn rows_of_another_version_are_compared_by_the_ids_of_their_columns() {
    for keys in [["a", "b"], ["", ""]] {
        let older = |key, m: i32, n: i32| (key, "r", json!({"after": {"m": m, "n": n}, "version": 2}));
        let present = |key, n: i32| (key, "r", after(json!({"large": 7, "n": n})));
        let stored = rows(&[older(keys[0], 1, 0), older(keys[1], 0, 2)]);
        let copied = rows(&[present(keys[0], 1), present(keys[1], 2)]);

        let (_, mut output) = compare(stored, copied, PlainRules::default()).await;
        output.retain(|row| !row.starts_with('-'));
        assert_eq!(output, [r#"{"large":7,"n":2}"#]);
    }
}
