//! Parquet: types in both directions, skipped row groups, and damaged files.

use std::sync::Arc;

use datafusion::arrow::array::{
    ArrayRef, Date32Array, DictionaryArray, DurationMillisecondArray, Float64Array, Int32Array, Int64Array,
    LargeBinaryArray, ListArray, RecordBatch, StringArray, StructArray, TimestampMillisecondArray,
    TimestampNanosecondArray, UInt8Array, UInt32Array, UInt64Array,
};
use datafusion::arrow::datatypes::{Int32Type, Int64Type};
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, GzipLevel};
use parquet::file::properties::{WriterProperties, WriterPropertiesBuilder, WriterVersion};

use super::Lake;

/// A file with a row group for each batch.
fn file_of(batches: &[RecordBatch], properties: WriterPropertiesBuilder) -> Vec<u8> {
    let mut writer = ArrowWriter::try_new(Vec::new(), batches[0].schema(), Some(properties.build())).unwrap();
    for batch in batches {
        writer.write(batch).and_then(|()| writer.flush()).unwrap();
    }
    writer.into_inner().unwrap()
}

fn batch(columns: Vec<(&str, ArrayRef)>) -> RecordBatch {
    RecordBatch::try_from_iter(columns).unwrap()
}

fn lists(lengths: &[i64]) -> ArrayRef {
    Arc::new(ListArray::from_iter_primitive::<Int64Type, _, _>(
        lengths.iter().map(|length| Some((0..*length).map(Some))),
    ))
}

#[tokio::test]
async fn a_copied_table_has_the_same_values_and_types() {
    let mut lake = Lake::start().await;
    let columns = "id integer, flag boolean, ratio real, price numeric(9,2), total numeric, note text, bytes bytea, \
                   day date, at timestamptz, local_at timestamp, clock time, term interval, key uuid, doc jsonb, \
                   tags text[], keys uuid[]";
    let key = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    lake.client.done(&format!("CREATE TABLE t ({columns})")).await;
    let values = format!(
        r#"1, true, 'NaN', -1.5, 1e-50, '', '\x00ff', '0001-01-01', '9999-12-31 10:00:00.5Z', '1969-12-31 23:59:59.25',
           '10:00:01', '1 mon -2 days 00:00:03', '{key}', '{{"a": [1]}}', '{{"x\"",NULL}}', '{{{key}}}'"#
    );
    lake.client.done(&format!("INSERT INTO t VALUES ({values}); INSERT INTO t (id) VALUES (2)")).await;

    assert_eq!(lake.client.done("COPY t TO 't.parquet' (FORMAT parquet, COMPRESSION snappy)").await, "COPY 2");
    assert_eq!(lake.columns("read_parquet('t.parquet')").await, columns);
    lake.client.done("SET TimeZone = 'Asia/Tokyo'").await;
    let expected = lake.client.sorted("SELECT * FROM t").await;
    assert_eq!(lake.client.sorted("SELECT * FROM read_parquet('t.parquet')").await, expected);
}

#[tokio::test]
async fn the_files_of_an_iceberg_or_delta_lake_table_are_refused() {
    let mut lake = Lake::start().await;
    for table in ["iceberg", "delta", "plain"] {
        lake.client.done(&format!("COPY (SELECT 1 AS n) TO '{table}/data/a.parquet'")).await;
    }
    lake.put("iceberg/metadata/00001.metadata.json", "{}");
    lake.put("delta/_delta_log/00000.json", "{}");
    lake.put("plain/metadata/notes.json", "{}");

    for path in ["iceberg", "delta", "*/data/*.parquet", "iceberg/data", "iceberg/data/a.parquet", "delta/data/*"] {
        let error = lake.client.error(&format!("SELECT n FROM read_parquet('{path}')")).await;
        assert_eq!(error.sqlstate, "0A000", "{path}");
    }
    for path in ["plain", "plain/data", "plain/data/a.parquet"] {
        assert_eq!(lake.client.rows(&format!("SELECT n FROM read_parquet('{path}')")).await, ["1"], "{path}");
    }
}

#[tokio::test]
async fn a_failed_copy_leaves_the_earlier_file() {
    let mut lake = Lake::start().await;
    assert_eq!(lake.client.done("COPY (SELECT 1 AS n WHERE false) TO 'a.parquet'").await, "COPY 0");
    assert_eq!(lake.client.rows("SELECT count(n) FROM read_parquet('a.parquet')").await, ["0"]);
    lake.client.done("COPY (SELECT 7 AS n) TO 'a.parquet'").await;

    for query in [
        "SELECT 1 / (9000 - i) AS n FROM generate_series(1, 9000) AS i",
        "SELECT 'infinity'::timestamp AS n",
        "SELECT 1 AS n, 2 AS n",
    ] {
        lake.client.error(&format!("COPY ({query}) TO 'a.parquet'")).await;
        assert_eq!(std::fs::read_dir(lake.path("")).unwrap().count(), 1, "{query}");
    }
    lake.client.done("COPY (SELECT n + 1 AS n FROM read_parquet('a.parquet')) TO 'a.parquet'").await;
    assert_eq!(lake.client.rows("SELECT * FROM read_parquet('a.parquet')").await, ["8"]);
}

#[tokio::test]
async fn the_types_of_arrow_become_those_of_postgresql() {
    let mut lake = Lake::start().await;
    let nested = StructArray::from(batch(vec![("c0", Arc::new(Int32Array::from(vec![5]))), ("list", lists(&[2]))]));
    let rows = batch(vec![
        ("U8", Arc::new(UInt8Array::from(vec![u8::MAX]))),
        ("u32", Arc::new(UInt32Array::from(vec![u32::MAX]))),
        ("u64", Arc::new(UInt64Array::from(vec![u64::MAX]))),
        ("kind", Arc::new(DictionaryArray::<Int32Type>::from_iter(["new"]))),
        ("bytes", Arc::new(LargeBinaryArray::from_vec(vec![b"\x01"]))),
        ("ns", Arc::new(TimestampNanosecondArray::from(vec![1_000_001_999]))),
        ("ms", Arc::new(TimestampMillisecondArray::from(vec![1500]).with_timezone("+02:00"))),
        ("took", Arc::new(DurationMillisecondArray::from(vec![1500]))),
        ("list", lists(&[2])),
        ("nested", Arc::new(nested)),
    ]);
    lake.put("a.parquet", file_of(&[rows], WriterProperties::builder()));

    let columns = "u8 smallint, u32 bigint, u64 numeric, kind text, bytes bytea, ns timestamp, ms timestamptz, \
                   took interval, list bigint[], nested jsonb";
    assert_eq!(lake.columns("read_parquet('a.parquet')").await, columns);
    let query = "SELECT u8, u32, u64, kind, bytes::text, ns::text, ms::text, took::text, list[2], nested \
                 FROM read_parquet('a.parquet') WHERE u32 > 0 AND u8 > 200";
    let expected = "255|4294967295|18446744073709551615|new|\\x01|1970-01-01 00:00:01.000001|1970-01-01 00:00:01.5+00|\
                    00:00:01.5|1|{\"c0\": 5, \"list\": [0, 1]}";
    assert_eq!(lake.client.rows(query).await, [expected]);
}

#[tokio::test]
async fn the_infinite_dates_of_duckdb_are_infinite() {
    let mut lake = Lake::start().await;
    let rows = batch(vec![("d", Arc::new(Date32Array::from(vec![-i32::MAX, i32::MAX])))]);
    lake.put("a.parquet", file_of(&[rows], WriterProperties::builder()));
    assert_eq!(lake.client.sorted("SELECT d::text FROM read_parquet('a.parquet')").await, ["-infinity", "infinity"]);
}

#[tokio::test]
async fn files_with_different_columns_are_combined_by_name() {
    let mut lake = Lake::start().await;
    lake.client.done("COPY (SELECT 1::int AS id) TO 'all/1.parquet'").await;
    lake.client.done("COPY (SELECT 'x' AS added, 5000000000 AS id) TO 'all/2.parquet'").await;

    assert_eq!(lake.columns("read_parquet('all')").await, "id bigint, added text");
    assert_eq!(lake.client.sorted("SELECT * FROM read_parquet('all')").await, ["1|NULL", "5000000000|x"]);
    assert_eq!(lake.client.rows("SELECT id FROM read_parquet('all') WHERE added IS NULL").await, ["1"]);
    assert_eq!(lake.client.error("SELECT * FROM read_parquet('all') AS t (id int)").await.sqlstate, "22003");
}

#[tokio::test]
async fn a_file_outside_the_sample_is_not_rounded() {
    let mut lake = Lake::start().await;
    for number in 10..27 {
        let value = if number == 18 { "1.2345::numeric(9,4)" } else { "1::numeric(9,2)" };
        lake.client.done(&format!("COPY (SELECT {value} AS v) TO 'all/{number}.parquet'")).await;
    }

    assert_eq!(lake.client.error("SELECT max(v) FROM read_parquet('all')").await.sqlstate, "42804");
    assert_eq!(lake.client.rows("SELECT max(v) FROM read_parquet('all', union_by_name => true)").await, ["1.2345"]);
}

#[tokio::test]
async fn conditions_skip_row_groups_without_changing_the_result() {
    let mut lake = Lake::start().await;
    let group = |n: i64| {
        batch(vec![
            ("id", Arc::new(Int64Array::from(vec![2 * n, 2 * n + 1]))),
            ("name", Arc::new(StringArray::from(vec![format!("{n}a"), format!("{n}é")]))),
            ("at", Arc::new(TimestampNanosecondArray::from(vec![n * 1_000_000_000 + 999; 2]))),
            ("ratio", Arc::new(Float64Array::from(vec![0.0, if n == 0 { f64::NAN } else { 1.0 }]))),
        ])
    };
    lake.put("a.parquet", file_of(&[0, 1, 2].map(group), WriterProperties::builder()));

    for (condition, ids, skipped) in [
        ("id = 3", "3", 2),
        ("id < 1 OR id > 4", "05", 1),
        ("name > '2b'", "5", 2),
        ("at = '1970-01-01 00:00:01'", "23", 2),
        ("ratio > 5", "1", 0),
    ] {
        let query = format!("SELECT id FROM read_parquet('a.parquet') WHERE {condition}");
        assert_eq!(lake.client.sorted(&query).await.concat(), ids, "{condition}");
        let plan = lake.plan(&query).await;
        assert!(plan.contains(&format!("row_groups_skipped={skipped}")), "{plan}");
    }
    assert!(lake.plan("SELECT name FROM read_parquet('a.parquet')").await.contains("projection=[name]"));
}

#[tokio::test]
async fn threads_share_the_row_groups_of_a_file() {
    let mut lake = Lake::with_options(|options| options.query_threads = 2).await;
    let group = |n: i64| {
        let padding = StringArray::from(vec!["x".repeat(3 << 20)]);
        batch(vec![("id", Arc::new(Int64Array::from(vec![n]))), ("padding", Arc::new(padding))])
    };
    lake.put("a.parquet", file_of(&[1, 2, 3].map(group), WriterProperties::builder()));
    assert_eq!(lake.client.sorted("SELECT id FROM read_parquet('a.parquet')").await, ["1", "2", "3"]);
}

#[tokio::test]
async fn a_small_file_cannot_ask_for_much_memory() {
    let mut lake = Lake::with_options(|options| options.memory_bytes_max = 1 << 20).await;
    let put = |lake: &Lake, rows: RecordBatch| lake.put("a.parquet", file_of(&[rows], WriterProperties::builder()));
    let query = "SELECT count(a) FROM read_parquet('a.parquet')";

    put(&lake, batch(vec![("a", lists(&[10; 1000]))]));
    assert_eq!(lake.client.rows(query).await, ["1000"]);
    let long_row = ListArray::from_iter_primitive::<Int64Type, _, _>([Some(vec![None::<i64>; 50_000])]);
    put(&lake, batch(vec![("a", Arc::new(long_row))]));
    assert_eq!(lake.client.error(query).await.sqlstate, "53200");

    // Each group of the schema has an empty name and one child.
    let footer = [&b"\x15\x02\x19\xfc\xe8\x07"[..], &b"\x48\x00\x15\x02\x00".repeat(1000)].concat();
    lake.put("a.parquet", [&b"PAR1"[..], &footer, &(footer.len() as u32).to_le_bytes(), b"PAR1"].concat());
    assert!(lake.client.error(query).await.message.contains("levels"));
}

#[tokio::test]
async fn a_damaged_file_gives_rows_or_an_error_that_names_it() {
    let mut lake = Lake::start().await;
    let rows = [batch(vec![("name", Arc::new(StringArray::from(vec!["ab", "ac"]))), ("list", lists(&[3, 0]))])];
    let delta =
        WriterProperties::builder().set_writer_version(WriterVersion::PARQUET_2_0).set_dictionary_enabled(false);
    let gzip = WriterProperties::builder().set_compression(Compression::GZIP(GzipLevel::default()));
    let query = "SELECT * FROM read_parquet('a.parquet') AS t (name text, list bigint[])";

    for file in [file_of(&rows, delta), file_of(&rows, gzip)] {
        lake.put("a.parquet", &file);
        assert_eq!(lake.client.rows(query).await, ["ab|[0, 1, 2]", "ac|[]"]);

        // The pages and the fields of the footer are at the beginning.
        for at in (0..file.len().min(450)).step_by(3) {
            let mut damaged = file.clone();
            damaged[at] ^= if at & 1 == 0 { 0xff } else { 0x7a };
            lake.put("a.parquet", damaged);
            if let Err(error) = lake.client.rows_or_done(query).await {
                assert!(error.message.starts_with("could not read \"a.parquet\": "), "byte {at}: {error:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_page_with_a_wrong_checksum_is_refused() {
    let mut lake = Lake::start().await;
    // The parquet crate writes no checksums. PyArrow has written this file with `write_page_checksum=True`. Its only
    // value is the integer with the bytes `AAAA`.
    let file = |value: &[u8]| {
        let before =
            b"PAR1\x15\x06\x15\x0c\x15\x0c\x15\xea\xfb\x9f\xb2\x0fL\x15\x02\x15\x00\x15\x02\x15\x00\x15\x04\x15\x00\
            \x12\x1c\x00\x00\x00\x02\x01";
        let footer = b"\x15\x04\x19,5\x00\x18\x06schema\x15\x02\x00\x15\x02%\x02\x18\x01n\x00\x16\x02\x19\x1c\x19\x1c&\x00\
            \x1c\x15\x02\x19%\x06\x00\x19\x18\x01n\x15\x00\x16\x02\x16H\x16H&\x08I\x1c\x15\x00\x15\x00\x15\x02\x00<)\x06\
            \x19&\x00\x02\x00\x00\x00\x16H\x16\x02&\x08\x16H\x00( parquet-cpp-arrow version 27.0.0\x19\x1c\x1c\x00\x00\x00\
            z\x00\x00\x00PAR1";
        [&before[..], value, &footer[..]].concat()
    };
    let query = "SELECT n FROM read_parquet('a.parquet')";

    lake.put("a.parquet", file(b"AAAA"));
    assert_eq!(lake.client.rows(query).await, ["1094795585"]);

    lake.put("a.parquet", file(b"AABA"));
    let error = lake.client.error(query).await;
    assert!(error.message.contains("a.parquet") && error.message.contains("checksum"), "{error:?}");
}
