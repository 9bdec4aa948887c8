//! CSV and JSON: types, options, and invalid files.

use std::io::Write;

use daybook_session::{Answer, to_sql_error};
use flate2::write::GzEncoder;
use futures::TryStreamExt;

use super::Lake;

#[tokio::test]
async fn csv_gets_the_types_of_its_values_or_those_of_the_call() {
    let mut lake = Lake::start().await;
    lake.put("a.csv", "\u{feff}ID;Zip;Price;Day;Note\r\n1;01067;1.10;2026-01-31;\"a;\n\"\"b\"\r\n2;;NA;;");
    assert_eq!(lake.columns("read_csv('a.csv')").await, "id bigint, zip text, price text, day date, note text");
    let rows = lake.client.sorted("SELECT * FROM read_csv('a.csv', nullstr = 'NA', delim = ';')").await;
    assert_eq!(rows, ["1|01067|1.10|2026-01-31|a;\n\"b", "2|NULL|NULL|NULL|NULL"]);

    let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(b"1\t'x\\'y'\t{1,2}\n").unwrap();
    lake.put("b.tsv.gz", gzip.finish().unwrap());
    let call = r"read_csv('b.tsv.gz', header => false, delimiter => '\t', quote => '''', escape => '\')";
    assert_eq!(lake.columns(call).await, "column1 bigint, column2 text, column3 text");
    let typed = format!("SELECT b, c[2] + a FROM {call} AS t (a smallint, b text, c int[])");
    assert_eq!(lake.client.rows(&typed).await, ["x'y|3"]);
    assert_eq!(lake.client.rows(&format!("SELECT t.b FROM {call} AS t (a, b)")).await, ["x'y"]);

    lake.put("empty.csv", "note,n\n\"\",\"\"\n,\"1\"\n");
    assert_eq!(lake.client.sorted("SELECT length(note), n + 1 FROM read_csv('empty.csv')").await, ["0|NULL", "NULL|2"]);
    assert_eq!(lake.client.rows("SELECT count(note) FROM read_csv('empty.csv', nullstr => '')").await, ["0"]);

    lake.put("swapped.csv", "b,a\n2,1\n");
    assert_eq!(lake.client.rows("SELECT a FROM read_csv('swapped.csv') AS t (a int, b int)").await, ["1"]);
}

#[tokio::test]
async fn a_result_is_written_as_csv_in_the_time_zone_of_the_session() {
    let mut lake = Lake::start().await;
    lake.client.done("SET TIME ZONE 'Europe/Berlin'").await;
    let query = "SELECT 'a;\n\"b' AS note, NULL::int AS n, '2026-01-31 12:00Z'::timestamptz AS moment";
    lake.client.done(&format!("COPY ({query}) TO 'a.csv' (HEADER, DELIMITER ';')")).await;

    let rows = lake.client.rows("SELECT note, n, moment FROM read_csv('a.csv', all_varchar => true)").await;
    assert_eq!(rows, ["a;\n\"b|NULL|2026-01-31 13:00:00+01"]);
}

#[tokio::test]
async fn json_keeps_its_digits_and_its_nested_values() {
    let mut lake = Lake::start().await;
    let first = r#"{"id": 1, "Amount": 12345678901234567890.10, "more": {"a": [1, "x\"", {}], "b": null}}"#;
    lake.put("a.jsonl", format!("{first}\n{}\n", r#"{"more": "text", "id": 2, "at": "2026-01-01T10:00:00Z"}"#));

    assert_eq!(lake.columns("read_json('a.jsonl')").await, "id bigint, amount numeric, more jsonb, at timestamptz");
    let rows =
        lake.client.sorted("SELECT id, amount, more, extract(hour FROM at)::int FROM read_json('a.jsonl')").await;
    assert_eq!(rows, [r#"1|12345678901234567890.10|{"a": [1, "x\"", {}], "b": null}|NULL"#, r#"2|NULL|"text"|10"#]);
    let chosen = "SELECT * FROM read_json('a.jsonl') AS t (missing text, id text)";
    assert_eq!(lake.client.sorted(chosen).await, ["NULL|1", "NULL|2"]);
}

#[tokio::test]
async fn a_row_that_differs_from_the_sample_is_an_error() {
    let mut lake = Lake::start().await;
    lake.put("a.csv", format!("n\n{}1.5\n", "1\n".repeat(2000)));
    lake.put("a.json", format!(r#"{}{{"late": 1}}"#, r#"{"n": 1}"#.repeat(2000)));

    let error = lake.client.error("SELECT sum(n) FROM read_csv('a.csv', sample_size => 10)").await;
    assert_eq!((error.sqlstate, error.detail.as_deref()), ("22P02", Some("row 2001, column n")));
    assert_eq!(lake.client.rows("SELECT sum(n) FROM read_csv('a.csv', sample_size => -1)").await, ["2001.5"]);

    // A cast would accept these, and change them.
    for (usual, late) in [("1", "007"), ("2026-01-01", "2026-01-01 12:00"), ("2026-01-01 12:00", "2026-01-01 12:00+05")]
    {
        lake.put("b.csv", format!("v\n{}{late}\n", format!("{usual}\n").repeat(2000)));
        let error = lake.client.error("SELECT v FROM read_csv('b.csv', sample_size => 10)").await;
        assert_eq!((error.sqlstate, error.detail.as_deref()), ("42804", Some("row 2001, column v")), "{late}");
    }

    let error = lake.client.error("SELECT * FROM read_json('a.json', sample_size => 10)").await;
    assert!(error.message.contains("the column \"late\""), "{error:?}");
    assert_eq!(lake.client.rows("SELECT count(n), count(late) FROM read_json('a.json')").await, ["2000|1"]);
}

#[tokio::test]
async fn large_rows_end_a_batch_without_being_divided() {
    let mut lake = Lake::start().await;
    let long = "x".repeat(900_000);
    lake.put("a.csv", format!("\"{long}\n}}\",1\r\n").repeat(7));
    lake.put("a.json", format!(r#"{{"o": {{}}, "s": "{long}\n}}", "n": 1}}"#).repeat(7));

    for call in ["read_csv('a.csv', header => false)", "read_json('a.json')"] {
        let query = format!("SELECT count(n), min(octet_length(s)) FROM {call} AS t (s text, n int)");
        assert_eq!(lake.client.rows(&query).await, ["7|900002"], "{call}");
    }
}

#[tokio::test]
async fn an_invalid_file_is_an_error_that_names_it() {
    let mut lake = Lake::start().await;
    let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
    let deep_member = format!(r#"{{"a": {deep}}}"#);
    let cases: [(&str, &[u8]); 12] = [
        ("csv", b"a,b\n1,\"2\n3,4\n"),
        ("csv", b"a,b\n1\n"),
        ("csv", b"a,A\n1,2\n"),
        ("csv", b"a\n\xff\n"),
        ("csv", b"a\nx\0\n"),
        ("csv", b"\x1f\x8b\x08broken"),
        ("json", br#"[{"a": 1}"#),
        ("json", br#"{"a": 1"#),
        ("json", br#"{"a": 1, "A": 2}"#),
        ("json", deep.as_bytes()),
        ("json", deep_member.as_bytes()),
        ("parquet", b"a,b\n"),
    ];

    for (at, (format, contents)) in cases.into_iter().enumerate() {
        lake.put("invalid", contents);
        let error = lake.client.error(&format!("SELECT * FROM read_{format}('invalid')")).await;
        assert!(error.message.starts_with("could not read \"invalid\": "), "case {at}: {error:?}");
    }
}

#[tokio::test]
async fn a_scan_ends_if_it_is_cancelled_or_its_file_has_changed() {
    let mut lake = Lake::start().await;
    lake.put("in/1.csv", "1\n".repeat(50_000));
    lake.put("in/2.csv", "2\n");

    for (cancels, sqlstate) in [(true, "57014"), (false, "58030")] {
        let answer = lake.client.answer("SELECT * FROM read_csv('in', header => false) AS t (n int)", &[]).await;
        let Answer::Rows { mut rows, .. } = answer.unwrap() else { panic!("a query has rows") };
        rows.try_next().await.unwrap();

        // The scan is only a few batches ahead, so it has not opened the second file.
        if cancels {
            lake.client.session.backend().cancel();
        } else {
            lake.put("in/2.csv", "22\n");
        }
        assert_eq!(to_sql_error(rows.try_collect::<Vec<_>>().await.unwrap_err()).sqlstate, sqlstate);
    }
}
