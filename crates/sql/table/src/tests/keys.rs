//! Tests of the tables in which a record changes the row of its key: the envelopes `UPSERT` and `DEBEZIUM`.

use bytes::Bytes;
use daybook_handle::Erasures;
use daybook_record::{DecodedRecords, Record};
use daybook_types::{Offset, TimestampMs};
use proptest::prelude::*;

use super::decoding::{decoder, partition, reasons, record, rows};
use crate::decode::Decoded;
use crate::{Change, LastRecords, TableDefinition, Wanted};

fn last_records(sql: &str) -> LastRecords {
    let table = TableDefinition::parse(sql).unwrap();
    let log = super::log::Log::new(&[]);
    LastRecords::open(&table, partition(0).topic, &log.shard, None).unwrap()
}

fn apply(last: &mut LastRecords, records: &[Record]) {
    last.apply(DecodedRecords { records: records.to_vec(), ..DecodedRecords::default() }, partition(0).index).unwrap();
}

fn rows_left(last: LastRecords) -> Vec<String> {
    let decoded = |rows| Decoded { rows, offsets: vec![], changes: None, rejected: vec![] };
    last.into_rows(None).flat_map(|batch| rows(&decoded(batch.unwrap()))).collect()
}

/// Offset, key, row of each change.
fn changes(decoded: &Decoded) -> Vec<(i64, String, Option<usize>)> {
    let provided =
        |Change { key, row, offset, .. }: &Change| (offset.0, String::from_utf8_lossy(key).into_owned(), *row);
    decoded.changes.as_ref().unwrap().iter().map(provided).collect()
}

#[test]
fn upserts_put_and_delete() {
    let mut decoder = decoder("CREATE TABLE t (n INT NOT NULL) FROM TOPIC x ENVELOPE UPSERT");
    let records = [
        record(0, Some("a"), Some(r#"{"n": 1}"#)),
        record(1, None, Some(r#"{"n": 2}"#)),
        record(2, Some("b"), Some("{}")),
        record(3, Some("b"), Some(r#"{"n": 3}"#)),
        record(4, Some("a"), None),
    ];
    let decoded = decoder.decode(&records, partition(1)).unwrap();
    assert_eq!(rows(&decoded), ["1", "1", "3"], "the second row has a placeholder");
    assert_eq!(
        changes(&decoded),
        [(0, "a".into(), Some(0)), (2, "b".into(), Some(1)), (3, "b".into(), Some(2)), (4, "a".into(), None)]
    );
    assert_eq!(reasons(&decoded), [(1, "the record has no key"), (2, "column \"n\" in row b: the value is null")]);
    assert_eq!(decoded.rejected[1].unfit_columns, [0]);
    let other = decoder.decode(&records[..1], partition(2)).unwrap();
    assert_eq!(other.changes.unwrap()[0].key, decoded.changes.unwrap()[0].key, "a key is the same in every partition");
}

#[test]
fn columns_omitted_from_an_update_are_unchanged() {
    let sql = "CREATE TABLE t (id INT PRIMARY KEY, n INT, long TEXT, j JSONB, d DECIMAL(9,2), a TEXT[]) FROM TOPIC x ENVELOPE DEBEZIUM";
    let change = |offset: i64, op: &str, after: &str| {
        record(offset, Some("k"), Some(&format!(r#"{{"before": null, "after": {after}, "op": "{op}"}}"#)))
    };
    let records = [
        change(0, "c", r#"{"id": 1, "n": 1, "long": "a", "j": "{\"b\": 1}", "d": 7.25, "a": ["x"]}"#),
        change(1, "u", r#"{"id": 1, "n": 2, "j": null}"#),
        change(
            2,
            "u",
            r#"{"id": 1, "n": 3, "long": "__debezium_unavailable_value", "j": "[1]", "d": "__debezium_unavailable_value", "a": ["__debezium_unavailable_value"]}"#,
        ),
        change(3, "c", r#"{"id": 1, "n": 4}"#),
    ];
    for (count, expected) in
        [(1, r#"1|1|a|{"b": 1}|7.25|[x]"#), (2, "1|2|a|∅|7.25|[x]"), (3, "1|3|a|[1]|7.25|[x]"), (4, "1|4|∅|∅|∅|∅")]
    {
        let mut last = last_records(sql);
        records[..count].chunks(2).for_each(|records| apply(&mut last, records));
        assert_eq!(rows_left(last), [expected]);
    }
}

#[test]
fn debezium_changes_are_read_with_and_without_their_schema() {
    let sql = "CREATE TABLE t (id INT PRIMARY KEY, name TEXT) FROM TOPIC x ENVELOPE DEBEZIUM";
    let plain =
        |op: &str, before: &str, after: &str| format!(r#"{{"before": {before}, "after": {after}, "op": "{op}"}}"#);
    let wrapped = |payload: &str| format!(r#"{{"schema": {{"type": "struct"}}, "payload": {payload}}}"#);
    let one = r#"{"id": 1, "name": "a"}"#;
    let two = r#"{"id": 2, "name": "b"}"#;
    let values = [
        plain("r", "null", one),
        wrapped(&plain("c", "null", two)),
        wrapped(&plain("u", one, r#"{"id": 1, "name": "c"}"#)),
        plain("d", two, "null"),
        plain("t", "null", "null"),
        plain("m", "null", "null"),
        plain("x", "null", "null"),
        plain("u", one, "null"),
        "{}".to_owned(),
    ];
    let with_key: Vec<_> = values
        .iter()
        .enumerate()
        .map(|(at, value)| record(at as i64, Some("k"), Some(value)))
        .chain([record(9, Some("k"), None)])
        .collect();
    let decoded = decoder(sql).decode(&with_key, partition(0)).unwrap();
    assert_eq!(rows(&decoded), ["1|a", "2|b", "1|c", "1|∅", "1|∅", "1|∅"]);
    // The first byte says that the key is not a primary key.
    let k = || "\u{fffd}k".to_owned();
    assert_eq!(
        changes(&decoded),
        [
            (0, k(), Some(0)),
            (1, k(), Some(1)),
            (2, k(), Some(2)),
            (3, k(), None),
            // The table was truncated: the empty prefix matches all keys.
            (4, String::new(), None),
            // An invalid record gives a row of placeholders.
            (6, k(), Some(3)),
            (7, k(), Some(4)),
            (8, k(), Some(5)),
            (9, k(), None)
        ]
    );
    assert_eq!(
        reasons(&decoded),
        [
            (6, "the change has the unknown operation \"x\""),
            (7, "the change has no row in \"after\""),
            (8, "the value is not a change event: it has no field \"op\""),
        ]
    );
    // Without record keys, the primary key identifies rows, also for deletions.
    let without: Vec<_> =
        values[..4].iter().enumerate().map(|(at, value)| record(at as i64, None, Some(value))).collect();
    let decoded = decoder(sql).decode(&without, partition(0)).unwrap();
    let found = decoded.changes.clone().unwrap();
    assert_eq!(found[0].key, found[2].key);
    assert_eq!(found[1].key, found[3].key);
    assert_ne!(found[0].key, found[1].key);
    assert_eq!(rows(&decoded), ["1|a", "2|b", "1|c"]);
    assert_eq!(found.iter().map(|change| change.row).collect::<Vec<_>>(), [Some(0), Some(1), Some(2), None]);
}

#[test]
fn connect_schemas_provide_semantic_types() {
    let sql = "CREATE TABLE t (d NUMERIC(10,2), v NUMERIC(38,10), at TIMESTAMP, t TIME, n TIMESTAMP, day DATE)
               FROM TOPIC x ENVELOPE DEBEZIUM";
    let fields = r#"{"field": "after", "fields": [
        {"field": "d", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
        {"field": "v", "name": "io.debezium.data.VariableScaleDecimal"},
        {"field": "at", "name": "io.debezium.time.MicroTimestamp"},
        {"field": "t", "name": "io.debezium.time.MicroTime"},
        {"field": "n", "name": "io.debezium.time.NanoTimestamp"},
        {"field": "day", "name": "io.debezium.time.Date"}]}"#;
    let after =
        r#"{"d": "/zg=", "v": {"scale": 1, "value": "Dw=="}, "at": 1500000, "t": 1500000, "n": 1500000000, "day": 1}"#;
    let value = format!(r#"{{"schema": {{"fields": [{fields}]}}, "payload": {{"op": "c", "after": {after}}}}}"#);
    let decoded = decoder(sql).decode(&[record(0, Some("k"), Some(&value))], partition(0)).unwrap();
    assert_eq!(reasons(&decoded), []);
    assert_eq!(
        rows(&decoded),
        ["-2.00|1.5000000000|1970-01-01T00:00:01.500|00:00:01.500|1970-01-01T00:00:01.500|1970-01-02"]
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// The result is the last row of each key, regardless of batch boundaries.
    #[test]
    fn the_last_row_of_each_key_is_left(
        ops in proptest::collection::vec((0..6_u8, proptest::option::weighted(0.7, 0..100_i32)), 0..60), size in 1..9_usize
    ) {
        let mut last = last_records("CREATE TABLE t (n INT) FROM TOPIC x ENVELOPE UPSERT");
        let mut model = std::collections::BTreeMap::new();
        for (at, chunk) in ops.chunks(size).enumerate() {
            let records: Vec<_> = chunk.iter().enumerate().map(|(index, (key, n))| {
                let value = n.map(|n| format!("{{\"n\": {n}}}"));
                record((at * size + index) as i64, Some(&key.to_string()), value.as_deref())
            }).collect();
            for (key, n) in chunk {
                match n {
                    Some(n) => model.insert(*key, *n),
                    None => model.remove(key),
                };
            }
            apply(&mut last, &records);
        }
        let mut found = rows_left(last);
        found.sort();
        let mut expected: Vec<String> = model.values().map(i32::to_string).collect();
        expected.sort();
        prop_assert_eq!(found, expected);
    }
}

proptest! {
    /// Arbitrary bytes, and JSON that looks like a change but isn't: a row or a reason, never a panic.
    #[test]
    fn every_record_is_decoded_or_rejected(
        bytes in proptest::collection::vec(any::<u8>(), 0..60),
        nearly in r#"\{"(op|after|before|payload|schema|n)": ?("[cdrutmx]"|\{"n": ?[0-9."a]{0,5}\}|null|\[1\]|1e999)(, ?"(op|after|n)": ?("c"|\{"n":1\}|\{\}))?\}"#,
    ) {
        for envelope in ["APPEND", "UPSERT", "DEBEZIUM"] {
            let mut decoder = decoder(&format!(
                "CREATE TABLE t (n INT, m NUMERIC(5,2) PATH '$.n', k JSONB FROM KEY, j JSONB PATH '$', a INT[] PATH '$.op',
                 at TIMESTAMP PATH '$.n', WATERMARK FOR at AS at) FROM TOPIC x ENVELOPE {envelope}"
            ));
            let arbitrary = daybook_record::Record {
                value: Some(Bytes::copy_from_slice(&bytes)),
                ..record(0, Some("k"), None)
            };
            let records = [arbitrary, record(1, Some(&nearly), Some(&nearly)), record(2, None, Some(&nearly))];
            let decoded = decoder.decode(&records, partition(0)).unwrap();
            prop_assert_eq!(decoded.rows.num_rows(), decoded.offsets.len());
            let omitted = decoded.rejected.iter().filter(|rejected| !rejected.has_row).count();
            prop_assert!(decoded.offsets.len() + omitted <= records.len());
            prop_assert!(decoded.rejected.iter().all(|rejected| rejected.reason.len() <= 512));
        }
    }
}

#[test]
fn a_row_has_the_offset_and_key_of_its_record() {
    let mut decoder = decoder("CREATE TABLE t (n INT) FROM TOPIC x ENVELOPE UPSERT");
    let decoded = decoder.decode(&[record(7, Some("a"), Some("{}"))], partition(0)).unwrap();
    assert_eq!(decoded.offsets, [Offset(7)]);
    assert_eq!(decoded.changes.unwrap()[0].key, Bytes::from_static(b"a"));
}

#[test]
fn a_rejected_row_is_counted_until_it_is_corrected() {
    let mut last = last_records("CREATE TABLE t (n NUMERIC(5,1), m INT) FROM TOPIC x ENVELOPE DEBEZIUM");
    let steps = [
        (Some("a"), r#"{"op": "c", "after": {"n": "0.25", "m": 1}}"#, 1),
        (Some("a"), r#"{"op": "u", "after": {"m": "x"}}"#, 1),
        (Some("a"), r#"{"op": "u", "after": {"m": 2}}"#, 1),
        (Some("a"), r#"{"op": "u", "after": {"n": "0.20"}}"#, 0),
        (None, r#"{"op": "c", "after": {"n": "NaN"}}"#, 1),
        (None, r#"{"op": "c", "after": {"n": null}}"#, 1),
        (None, r#"{"op": "u", "before": {"n": null}, "after": {"n": "NaN"}}"#, 2),
        (None, r#"{"op": "d", "before": {"n": "NaN"}}"#, 1),
        (None, r#"{"op": "d"}"#, 2),
        (None, r#"{"op": "t"}"#, 0),
    ];

    for (offset, (key, value, count)) in (0..).zip(steps) {
        apply(&mut last, &[record(offset, key, Some(value))]);
        assert_eq!(last.counts().rejected, count, "{value}");
    }
}

#[test]
fn an_invalid_record_keeps_the_row_of_its_key() {
    let mut last = last_records("CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT) FROM TOPIC x ENVELOPE UPSERT");
    let steps = [
        (r#"{"id": 7, "a": 5000000000, "b": 2}"#, vec![2]),
        (r#"{"id": 7, "a": 1, "b": 2}"#, vec![]),
        ("not JSON", vec![2, 3]),
        (r#"{"id": "seven", "a": 3, "b": "x"}"#, vec![3]),
    ];
    for (offset, (value, unfit)) in (0..).zip(steps) {
        apply(&mut last, &[record(offset, Some("7"), Some(value))]);
        assert_eq!(Vec::from_iter(last.unfit_rows().keys().map(|id| id.0)), unfit, "{value}");
    }

    apply(&mut last, &[record(9, Some("new"), Some("not JSON"))]);
    assert_eq!(last.omitted_rows(), 1);
    assert_eq!(rows_left(last), ["7|3|∅"]);
}

#[test]
fn every_type_has_a_placeholder_that_is_not_null() {
    let types = "bool smallint int bigint real float8 numeric numeric(2,2) numeric(60,2) text uuid json jsonb bytea date time \
                 timestamp timestamptz interval int[] text[][]";
    for name in types.split(' ') {
        let mut decoder = decoder(&format!("CREATE TABLE t (v {name} NOT NULL) FROM TOPIC x ENVELOPE UPSERT"));
        let decoded = decoder.decode(&[record(0, Some("k"), Some("{}"))], partition(0)).unwrap();
        assert_eq!(decoded.rows.num_rows(), 1, "{name}");
        assert_eq!(decoded.rejected[0].unfit_columns, [0], "{name}");
    }
}

#[test]
fn a_primary_key_from_the_key_identifies_a_row_in_every_spelling() {
    let mut last =
        last_records("CREATE TABLE t (id INT PRIMARY KEY FROM KEY '$.id', n INT) FROM TOPIC x ENVELOPE UPSERT");
    let records = [
        record(0, Some(r#"{"id":1}"#), Some(r#"{"n": 10}"#)),
        record(1, Some(r#"{"id":2}"#), Some(r#"{"n": 20}"#)),
        record(2, Some(r#"{ "id": 1 }"#), Some(r#"{"n": 11}"#)),
        record(3, Some(r#"{"id": 2, "unused": true}"#), None),
        record(4, Some("not JSON"), None),
    ];
    apply(&mut last, &records);
    assert_eq!(rows_left(last), ["1|11"]);
}

#[test]
fn deletions_outlast_erasures_without_their_keys() {
    const TABLE: &str = "CREATE TABLE t (n INT) FROM TOPIC x ENVELOPE UPSERT";
    let row = |offset, key, n: i32| record(offset, Some(key), Some(&format!(r#"{{"n": {n}}}"#)));
    let mut last = last_records(TABLE);
    apply(&mut last, &[record(5, Some("ann"), None), record(6, Some("bob"), None), record(7, Some("eve"), None)]);

    // The second rewrite is for a new column.
    let erasures = Erasures::default();
    for erasures in [Some(&erasures), None, Some(&erasures)] {
        let old = std::mem::replace(&mut last, last_records(TABLE));
        let mut keys = old.keys();
        while last.copy_keys(&old, &mut keys, erasures).unwrap().is_some() {}
        assert!(last.keys().all(|key| !key.unwrap().ends_with(b"ann")));
    }
    let found = last.find(&[Bytes::from_static(b"ann")], Wanted::Positions).unwrap().into_versions();
    assert_eq!(found[0][0].offset, Offset(5));

    // A transaction that was open since before the deletion, a new row, and an older record in another partition.
    apply(&mut last, &[row(4, "ann", 1), row(8, "bob", 2)]);
    let records = vec![Record { timestamp: TimestampMs(1000), ..row(0, "eve", 3) }];
    last.apply(DecodedRecords { records, ..DecodedRecords::default() }, partition(1).index).unwrap();
    assert_eq!(rows_left(last), ["2"]);
}

#[test]
fn the_spellings_of_a_key_have_one_identity() {
    let wrapped = r#"{"schema": {"type": "struct"}, "payload": {"id": 7}}"#;
    let cases: [(&str, &[&str], &[&str]); 5] = [
        (
            "(id INT PRIMARY KEY) FROM TOPIC x",
            &["7", r#"{"id":7}"#, r#"{"v": 2, "ID": "7"}"#, wrapped],
            &["8", r#"{"other":7}"#],
        ),
        ("(id TEXT PRIMARY KEY) FROM TOPIC x", &["a", r#"{"id": "\u0061"}"#], &["A", " a", r#""a""#]),
        ("(id TEXT PRIMARY KEY)", &[r#"{"id":"a"}"#], &["a", r#"{"id": "a"}"#]),
        (
            "(a INT, b NUMERIC, PRIMARY KEY (a, b))",
            &[r#"{"a":1,"b":2}"#, r#"{"b": 2.0, "a": 1}"#],
            &[r#"{"b":1,"a":2}"#],
        ),
        (
            "(n INT) FROM TOPIC x",
            &[r#"{"id":7}"#, r#"{"new": null, "id": 7.0}"#, wrapped],
            &["7", r#"{"id":70}"#, r#"{"id":"7"}"#],
        ),
    ];
    for (table, same, others) in cases {
        let keys = Vec::from_iter(same.iter().chain(others).map(|key| Bytes::copy_from_slice(key.as_bytes())));
        let identities =
            decoder(&format!("CREATE TABLE t {table} ENVELOPE UPSERT")).identities(&keys, partition(0)).unwrap();
        for (at, identity) in identities.iter().enumerate() {
            assert_eq!(*identity == identities[0], at < same.len(), "{table}: {:?}", keys[at]);
        }
    }
}

proptest! {
    /// Some keys are the primary keys of their rows, and others are not.
    #[test]
    fn a_primary_key_is_a_duplicate_while_several_live_records_have_it(
        writes in proptest::collection::vec((0..5_u8, proptest::option::weighted(0.7, 0..3_u8)), 0..30), size in 1..5_usize
    ) {
        let mut last = last_records("CREATE TABLE t (id INT PRIMARY KEY) FROM TOPIC x ENVELOPE UPSERT");
        let mut model = [None; 5];
        for chunk in Vec::from_iter((0..).zip(writes)).chunks(size) {
            let records = Vec::from_iter(chunk.iter().map(|&(offset, (key, id))| {
                model[usize::from(key)] = id;
                record(offset, Some(&key.to_string()), id.map(|id| format!("{{\"id\": {id}}}")).as_deref())
            }));
            apply(&mut last, &records);

            let duplicates = (0..3).filter(|id| model.iter().filter(|row| **row == Some(*id)).count() > 1).count();
            prop_assert_eq!(last.counts().rejected, duplicates as u64);
            prop_assert_eq!(last.unfit_rows().is_empty(), duplicates == 0);
        }
    }
}

#[test]
fn a_deletion_hides_no_other_row_after_its_key_has_got_another_type() {
    let table = |scale: u8| {
        last_records(&format!("CREATE TABLE t (id NUMERIC(9,{scale}) PRIMARY KEY) FROM TOPIC x ENVELOPE UPSERT"))
    };
    let mut old = table(2);
    apply(&mut old, &[record(0, Some("1"), Some(r#"{"id": 1}"#)), record(1, Some("100"), None)]);

    let mut new = table(4);
    let mut keys = old.keys();
    while new.copy_keys(&old, &mut keys, None).unwrap().is_some() {}
    assert_eq!(rows_left(new), ["1.0000"]);
}
