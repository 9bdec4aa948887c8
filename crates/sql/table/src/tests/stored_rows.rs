//! A table that shares its rows with a result, and restores its records from them.

use std::collections::BTreeMap;

use bytes::Bytes;
use datafusion::arrow::array::RecordBatch;
use daybook_dataflow::{ZBatch, varint};
use daybook_kv::{Tables, TablesBatch, TablesOptions};
use daybook_record::{DecodedRecords, Record};
use daybook_types::TimestampMs;
use proptest::prelude::*;

use super::decoding::{partition, record, rows};
use super::log::Log;
use crate::{CommittedRows, Decoded, LastRecords, PrimaryKeyFormat, RowFormat, TableDefinition};

const UNREAD: &str = "keys with unread values";

/// Does the work of a stored table whose primary key is its first column.
struct Stored {
    statement: String,
    last: LastRecords,
    /// The copies of each row, by primary key.
    result: BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, i64>>,
    tables: Tables,
    _dir: tempfile::TempDir,
}

impl Stored {
    fn new(statement: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let tables = Tables::open(dir.path(), TablesOptions::default()).unwrap();
        let last = open(statement, &tables);
        Self { statement: statement.to_owned(), last, result: BTreeMap::new(), tables, _dir: dir }
    }

    fn apply(&mut self, index: i32, records: &[Record]) {
        let chunk = DecodedRecords { records: records.to_vec(), ..DecodedRecords::default() };
        let mut batch = self.last.decode(chunk, partition(index).index).unwrap();
        while let Some(change) = self.last.apply_part(&mut batch).unwrap() {
            self.change_result(&change);
        }
    }

    fn change_result(&mut self, change: &ZBatch) {
        let table = TableDefinition::parse(&self.statement).unwrap();
        let keys = PrimaryKeyFormat::of_table(&table).unwrap().encode(&change.rows.columns()[..1]).unwrap();
        let rows = RowFormat::of_table(&table).unwrap().encode(change.rows.columns(), change.len()).unwrap();
        for (at, weight) in change.weights.iter().enumerate() {
            let of_key = self.result.entry(keys.row(at).data().to_vec()).or_default();
            let copies = of_key.entry(rows.row(at).to_vec()).or_default();
            *copies += weight;
            assert!(*copies >= 0, "a row was removed that the result does not have");
            of_key.retain(|_, copies| *copies > 0);
        }
    }

    /// Commits, and forgets all that is only in memory.
    fn reopen(&mut self, statement: &str) {
        let mut batch = TablesBatch::default();
        let result = self.tables.table("result").unwrap();
        for (key, rows) in &self.result {
            let mut value = Vec::new();
            rows.keys().for_each(|row| varint::put_bytes(&mut value, row));
            batch.put(&result, key, value).unwrap();
        }
        self.last.commit_into(&mut batch).unwrap();
        self.tables.commit(batch, false).unwrap();

        statement.clone_into(&mut self.statement);
        self.last = open(statement, &self.tables);
    }

    fn rewritten(&self, statement: &str) -> Self {
        let mut new = Self::new(statement);
        let mut keys = self.last.keys();
        while let Some((changes, _)) = new.last.copy_keys(&self.last, &mut keys, None).unwrap() {
            changes.iter().for_each(|change| new.change_result(change));
        }
        new
    }

    fn rows(&self) -> Vec<String> {
        let table = TableDefinition::parse(&self.statement).unwrap();
        let encoded = self.result.values().flatten();
        let encoded = encoded.flat_map(|(row, copies)| std::iter::repeat_n(&row[..], *copies as usize));
        let columns = RowFormat::of_table(&table).unwrap().decode(encoded).unwrap();
        let batch = RecordBatch::try_new(table.schema(), columns).unwrap();

        let mut texts = rows(&Decoded { rows: batch, offsets: Vec::new(), changes: None, rejected: Vec::new() });
        texts.sort();
        texts
    }

    /// In the order of their offsets.
    fn records(&self) -> Vec<Record> {
        let mut keys = self.last.keys();
        let parts = std::iter::from_fn(|| self.last.next_records(&mut keys).unwrap());
        let mut records = Vec::from_iter(parts.flatten().map(|(_, record, _)| record));
        records.sort_by_key(|record| record.offset);
        records
    }

    fn values_of(&self, table: &str) -> Vec<Bytes> {
        self.tables.table(table).unwrap().scan(&[]).map(|entry| entry.unwrap().1).collect()
    }
}

fn open(statement: &str, tables: &Tables) -> LastRecords {
    let result = tables.table("result").unwrap();
    let committed: CommittedRows = Box::new(move |key, reader| {
        let value = reader.get(&result, key)?.unwrap_or_default();
        let mut rest = &value[..];
        Ok(std::iter::from_fn(|| varint::take_bytes(&mut rest)).map(Box::from).collect())
    });

    let table = TableDefinition::parse(statement).unwrap();
    let last = LastRecords::open(&table, partition(0).topic, &Log::new(&[]).shard, Some(tables)).unwrap();
    last.sharing_rows(statement, committed).unwrap()
}

fn event(offset: i64, op: &str, after: &str) -> Record {
    let value = format!(r#"{{"before":null,"after":{after},"source":{{"lsn":{offset}}},"op":"{op}"}}"#);
    Record { headers: Vec::new(), ..record(offset, Some(r#"{"id":1}"#), Some(&value)) }
}

/// Stored records depend on how values are printed. If this fails after such a change, the stored format has changed.
#[test]
fn no_value_in_a_usual_notation_is_stored_twice() {
    let values = [
        ("BOOLEAN", "true"),
        ("BIGINT", "-9223372036854775808"),
        ("TEXT", r#""é\n\"\u0001""#),
        ("TEXT", "null"),
        ("NUMERIC(12,2)", "1.50"),
        ("NUMERIC(12,2)", r#""1.50""#),
        ("NUMERIC", r#""0.100""#),
        ("REAL", "0.1"),
        ("DOUBLE PRECISION", "1e+100"),
        ("DOUBLE PRECISION", "2.0"),
        ("UUID", r#""0b7e1c52-9f3a-4c11-8d2e-5a6b7c8d9e0f""#),
        ("JSONB", r#"{"a": [1, 2]}"#),
        ("JSONB", r#""{\"a\": 1}""#),
        ("BYTEA", r#""AQID""#),
        ("BYTEA", r#""\\x010203""#),
        ("DATE", r#""2026-01-31""#),
        ("TIME", r#""12:00:00.5""#),
        ("TIMESTAMP", r#""2026-01-31T12:00:00""#),
        ("TIMESTAMP", "1769860800000"),
        ("TIMESTAMPTZ", r#""2026-01-31T12:00:00.5Z""#),
        ("TIMESTAMPTZ", r#""2026-01-31T12:00:00+00:00""#),
        ("INTERVAL", r#""1 day 02:00:00""#),
        ("INT[]", "[1,null]"),
    ];
    let columns = Vec::from_iter(values.iter().zip(0..).map(|((name, _), at)| format!("c{at} {name}"))).join(", ");
    let fields = Vec::from_iter(values.iter().zip(0..).map(|((_, json), at)| format!(r#""c{at}":{json}"#))).join(",");
    let statement = format!("CREATE TABLE t (id INT PRIMARY KEY, {columns}) FROM TOPIC x ENVELOPE DEBEZIUM");

    let entry_of = |after: &str| {
        let mut stored = Stored::new(&statement);
        stored.apply(0, &[event(0, "r", after)]);
        stored.reopen(&statement);
        assert_eq!(stored.records()[0].value, Some(format!(r#"{{"op":"c","after":{after}}}"#).into()));
        assert_eq!(stored.values_of(UNREAD).len(), 0);
        stored.values_of("last records").remove(0)
    };
    assert_eq!(entry_of(&format!(r#"{{"id":1,{fields}}}"#)), entry_of(r#"{"id":1}"#));
}

#[test]
fn a_record_is_restored_byte_for_byte() {
    const TABLE: &str = "CREATE TABLE t (id INT PRIMARY KEY FROM KEY, n NUMERIC(5,2), again TEXT PATH '$.n', j JSONB,
        nested INT PATH '$.j.b', second INT PATH '$.list[1]', at TIMESTAMPTZ, day DATE) FROM TOPIC x ENVELOPE UPSERT";
    let values = [
        r#" { "N" : 1.004 , "secret": 1, "j": {"b":1,"a":2} } "#,
        r#"{"n":"secret","n":1e1,"list":["secret",2]}"#,
        r#"{"n":"secret"}"#,
        r#"{"at":"infinity","day":"0001-01-01 BC","other":"secret"}"#,
        "{}",
        "secret",
        "",
    ];
    let records = Vec::from_iter((0..).zip(values).map(|(at, value)| record(at, Some(&at.to_string()), Some(value))));

    let mut stored = Stored::new(TABLE);
    stored.apply(0, &records);
    assert_eq!(stored.records(), records);
    stored.reopen(TABLE);
    assert_eq!(stored.records(), records);

    let templates = stored.values_of("record templates").concat();
    assert!(!String::from_utf8_lossy(&templates).contains("secret"), "an erasure would not remove it");
}

#[test]
fn a_key_with_a_uuid_keeps_its_spelling() {
    const TABLE: &str = "CREATE TABLE t (id TEXT PRIMARY KEY FROM KEY) FROM TOPIC x ENVELOPE UPSERT";
    let uuid = "0b7e1c52-9f3a-4c11-8d2e-5a6b7c8d9e0f";
    let keys =
        [uuid.to_owned(), uuid.to_uppercase(), format!("a/{uuid}/b"), uuid[1..].to_owned(), uuid[..35].to_owned()];
    let records = Vec::from_iter((0..).zip(&keys).map(|(at, key)| record(at, Some(key), Some("{}"))));

    let mut stored = Stored::new(TABLE);
    stored.apply(0, &records);
    stored.reopen(TABLE);
    assert_eq!(stored.records(), records);
}

#[test]
fn the_templates_have_a_limited_size() {
    const TABLE: &str = "CREATE TABLE t (id INT PRIMARY KEY) FROM TOPIC x ENVELOPE UPSERT";
    let with_spaces = |id: i64| {
        let value = format!(r#"{{"id":{}{id}}}"#, " ".repeat(100_000 + id as usize));
        record(id, Some(&id.to_string()), Some(&value))
    };
    let records = Vec::from_iter((0..4).map(with_spaces));

    let mut stored = Stored::new(TABLE);
    stored.apply(0, &records);
    stored.reopen(TABLE);
    assert_eq!(stored.values_of("record templates").len(), 2);
    assert!(stored.records() == records);
}

#[test]
fn a_new_column_has_the_value_that_later_updates_omit() {
    const TABLE: &str = "CREATE TABLE t (id INT PRIMARY KEY, likes INT) FROM TOPIC x ENVELOPE DEBEZIUM";
    let mut stored = Stored::new(TABLE);
    for record in [
        event(0, "c", r#"{"id":1,"likes":0,"body":"first","title":"old"}"#),
        event(1, "u", r#"{"id":1,"likes":1,"body":"__debezium_unavailable_value","title":"new"}"#),
        event(2, "u", r#"{"id":1,"likes":2}"#),
        event(3, "u", r#"{"id":1,"likes":3}"#),
    ] {
        stored.apply(0, &[record]);
        stored.reopen(TABLE);
    }
    assert_eq!(Vec::from_iter(stored.records().iter().map(|record| record.offset.0)), [0, 1, 3]);
    assert_eq!(stored.values_of(UNREAD).len(), 1);

    let wider = TABLE.replace("likes INT", "likes INT, body TEXT, title TEXT");
    assert_eq!(stored.rewritten(&wider).rows(), ["1|3|first|new"]);

    stored.apply(0, &[event(4, "c", r#"{"id":1,"likes":0}"#)]);
    stored.reopen(TABLE);
    assert_eq!(stored.values_of(UNREAD).len(), 0);
    assert_eq!(stored.rewritten(&wider).rows(), ["1|0|∅|∅"]);
}

#[test]
fn a_record_keeps_the_values_of_dropped_columns() {
    let table = |columns: &str| format!("CREATE TABLE t (id INT PRIMARY KEY{columns}) FROM TOPIC x ENVELOPE UPSERT");
    let records = [record(0, Some("1"), Some(r#"{"id":1,"day":"2026-01-31","email":"ann@example.com"}"#))];
    let mut stored = Stored::new(&table(", day DATE, email TEXT"));
    stored.apply(0, &records);

    for columns in [", day DATE", "", ""] {
        stored.reopen(&table(columns));
        assert_eq!(stored.records(), records);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Keys move between partitions, and some rows have the primary key of another record.
    #[test]
    fn each_key_finds_its_own_row(
        batches in proptest::collection::vec(
            (0..2_i32, any::<bool>(), proptest::collection::vec((0..3_u8, 0..12_u8, 0..4_i64), 1..4)),
            1..14,
        )
    ) {
        const TABLE: &str = "CREATE TABLE t (id INT PRIMARY KEY, n INT) FROM TOPIC x ENVELOPE UPSERT";
        let mut stored = Stored::new(TABLE);
        let mut last_of = BTreeMap::new();
        let mut offset = 0;

        for (index, reopens, changes) in batches {
            let mut records = Vec::new();
            for (key, choice, time_ms) in changes {
                offset += 1;
                let id = if choice < 3 { choice } else { key };
                let value = (choice < 10).then(|| format!(r#"{{"id":{id},"n":{offset}}}"#));
                let new = record(offset, Some(&key.to_string()), value.as_deref());
                let new = Record { timestamp: TimestampMs(time_ms), ..new };
                last_of.insert((key, index), new.clone());
                records.push(new);
            }
            stored.apply(index, &records);
            if reopens {
                stored.reopen(TABLE);
            }

            let mut expected = Vec::from_iter(last_of.values().filter(|last| last.value.is_some()).cloned());
            expected.sort_by_key(|record| record.offset);
            prop_assert_eq!(stored.records(), expected);
        }
        prop_assert_eq!(stored.rows(), stored.rewritten(TABLE).rows());
    }
}
