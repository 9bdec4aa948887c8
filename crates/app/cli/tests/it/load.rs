//! `daybook load` and `daybook sql --format`: values survive each format, and no row is loaded twice.

use std::process::Output;

use crate::harness::{Server, dir};

fn load(server: &Server, arguments: &[&str], input: &[u8]) -> Result<String, String> {
    let Output { status, stdout, stderr } =
        server.output(&[&["load", "--sql", &server.sql], arguments].concat(), input);
    let text = String::from_utf8_lossy(&[stderr, stdout].concat()).into_owned();
    if status.success() { Ok(text) } else { Err(text) }
}

fn csv(server: &Server, text: &str) -> String {
    server.run(&["sql", "--sql", &server.sql, "--format", "csv", "-c", text])
}

#[test]
fn a_result_is_loaded_again_from_each_format() {
    let data = dir();
    let server = Server::start(data.path());
    let select = r#"SELECT * FROM (VALUES
        (1, true, 12345678901234567890.25, E'a,"b"\n\\N', DATE '1950-01-31', TIMESTAMPTZ '2026-01-01 10:00:00.5Z', ARRAY['x"', NULL, 'NULL'], '\x00ff'::bytea),
        (2, false, -0.01, '', NULL, NULL, NULL, NULL),
        (3, NULL, NULL, NULL, NULL, NULL, NULL, NULL)) AS t (id, flag, amount, note, day, at, tags, bytes)"#;
    let expected = csv(&server, select);
    assert!(expected.ends_with("\n2,false,-0.01,\"\",,,,\n3,,,,,,,\n"), "{expected}");

    for format in ["csv", "json", "parquet"] {
        let file = server.output(&["sql", "--sql", &server.sql, "--format", format, "-c", select], b"").stdout;
        let shown = load(&server, &["--topic", &format!("from-{format}")], &file).unwrap();

        for part in ["\"flag\" BOOLEAN", "\"amount\" NUMERIC", "\"day\" DATE", "\"at\" TIMESTAMPTZ", "Loaded 3 rows"] {
            assert!(shown.contains(part), "{shown}");
        }
        assert_eq!(shown.contains("TEXT[]") && shown.contains("BYTEA"), format == "parquet");

        // A JSON array is loaded as `jsonb`.
        let array = r#"{""x\"""",NULL,""NULL""}"#;
        let json = r#"[""x\"""", null, ""NULL""]"#;
        let expected = expected.replace(array, if format == "json" { json } else { array });
        assert_eq!(csv(&server, &format!("SELECT * FROM from_{format} ORDER BY id")), expected, "{format}");
    }

    load(&server, &["--table", "from_parquet"], br#"{"ID": 4, "tags": ["a b", null]}"#).unwrap();
    assert_eq!(csv(&server, "SELECT tags[1] AS tag FROM from_parquet WHERE id = 4"), "tag\na b\n");
    assert!(load(&server, &["--table", "from_csv"], b"other\n1").unwrap_err().contains("has no column \"other\""));

    csv(&server, "CREATE SCHEMA shop");
    load(&server, &["--table", "shop.stock", "--key", "Item"], b"Item,n\na,1\nb,2\na,3").unwrap();
    assert_eq!(csv(&server, "SELECT * FROM shop.stock ORDER BY 1"), "item,n\na,3\nb,2\n");
}

#[test]
fn a_load_continues_without_duplicates() {
    let data = dir();
    let files = dir();
    let server = Server::start(data.path());
    let path = files.path().join("notes.csv");
    let run = |text: &str, flags: &[&str]| {
        std::fs::write(&path, text).unwrap();
        load(&server, &[&[path.to_str().unwrap()], flags].concat(), b"")
    };
    let counts = || csv(&server, "SELECT count(*) AS n, count(DISTINCT id) AS ids FROM notes").replace("n,ids\n", "");

    // Three chunks. Each row has two lines.
    let rows: String = (1..=70).map(|id| format!("{id},\"\n{}\"\n", "x".repeat(100_000))).collect();
    let valid = format!("id,note\n{rows}71,\n");
    let invalid = format!("id,note\n{rows}wrong,\n");
    csv(&server, "CREATE TABLE notes (id INT, note TEXT)");

    run(&invalid, &["--atomic"]).unwrap_err();
    assert_eq!(counts(), "0,0\n");
    let error = run(&invalid, &[]).unwrap_err();
    assert!(error.contains("notes.csv: line 142, column id") && error.contains("Stopped after 64 rows"), "{error}");
    assert!(run(&valid.replace("\n2,", "\n0,"), &[]).unwrap_err().contains("have changed since"));

    std::fs::write(&path, &valid).unwrap();
    std::thread::scope(|scope| [(); 3].map(|()| drop(scope.spawn(|| load(&server, &[path.to_str().unwrap()], b"")))));
    assert_eq!(counts(), "71,71\n");

    // Another first row makes it another file.
    assert!(run("id\n72", &[]).unwrap().contains("Loaded 1 row "));
    assert!(run("id\n72\n73\n", &[]).unwrap().contains("Loaded 1 row "));
    assert!(run("id\n72\n73\n", &[]).unwrap().contains("Loaded 0 rows"));
    run("id\n72\n73\n", &["--again"]).unwrap();
    assert_eq!(counts(), "75,73\n");

    csv(&server, "DROP TABLE notes");
    assert!(run("id\n72\n73\n", &[]).unwrap().contains("Loaded 2 rows"));
}

#[test]
fn an_emptied_table_is_loaded_again() {
    let data = dir();
    let server = Server::start(data.path());
    csv(&server, "CREATE TABLE plain (id INT); CREATE TABLE keyed (id INT PRIMARY KEY)");

    for (table, statement) in [("plain", "TRUNCATE"), ("keyed", "DELETE FROM")] {
        for _ in 0..2 {
            for (file, rows) in [("id\n1\n2", 2), ("id\n3\n4", 2), ("id\n1\n2", 0)] {
                let shown = load(&server, &["--table", table], file.as_bytes()).unwrap();
                assert!(shown.contains(&format!("Loaded {rows} rows")), "{shown}");
            }
            csv(&server, &format!("{statement} {table}"));
        }
    }
}
