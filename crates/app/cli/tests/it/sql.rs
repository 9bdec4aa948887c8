//! `daybook sql`: arguments, files and standard input, tables and JSON, errors with their position.

use crate::harness::{Server, dir};

/// Events of a topic, and a table over it.
fn orders(server: &Server) {
    let lines = b"{\"id\": 1, \"customer\": \"ann\", \"amount\": \"1.50\"}\n{\"id\": 2, \"customer\": \"bob\", \"amount\": \"20.00\"}\n";
    server.run_with(&["stream", "append", "orders-1", "--type", "placed", "--http", &server.http], lines);
    let table = "CREATE TABLE orders (id BIGINT, customer TEXT, amount DECIMAL(18,2)) FROM TOPIC orders FORMAT JSON ENVELOPE NONE";
    server.run(&["sql", "--sql", &server.sql, "-c", table]);
}

#[test]
fn rows_are_a_table_or_objects() {
    let data = dir();
    let server = Server::start(data.path());
    orders(&server);
    let query = "SELECT id, customer, amount FROM orders ORDER BY id";
    assert_eq!(
        server.run(&["sql", "--sql", &server.sql, "-c", query]),
        " id | customer | amount \n----+----------+--------\n  1 | ann      |   1.50\n  2 | bob      |  20.00\n(2 rows)\n\n"
    );
    assert_eq!(
        server.run(&["sql", "--sql", &server.sql, "--json", "-c", query]),
        "{\"id\":1,\"customer\":\"ann\",\"amount\":1.50}\n{\"id\":2,\"customer\":\"bob\",\"amount\":20.00}\n"
    );
    let file = data.path().join("script.sql");
    std::fs::write(&file, "-- two; statements\nSELECT 'a;b' AS text;\nSELECT 2 AS n").unwrap();
    let file = file.to_str().unwrap();
    let expected = "{\"text\":\"a;b\"}\n{\"n\":2}\n";
    assert_eq!(server.run(&["sql", "--sql", &server.sql, "--json", "-f", file]), expected);
    let script = std::fs::read(file).unwrap();
    assert_eq!(server.run_with(&["sql", "--sql", &server.sql, "--json"], &script), expected);
    let listed = server.run_with(&["sql", "--sql", &server.sql], b"\\d\n\\d orders\n");
    assert!(listed.contains("orders") && listed.contains("customer"), "{listed}");
}

#[test]
fn an_error_has_its_position_and_ends_a_script() {
    let data = dir();
    let server = Server::start(data.path());
    let output = server.output(&["sql", "--sql", &server.sql], b"SELECT 1;\nSELECT nothing;\nSELECT 3;\n");
    assert_eq!(output.status.code(), Some(1));
    let out = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(out.contains("(1 row)") && !out.contains('3'), "{out}");
    assert!(errors.contains("ERROR:  ") && errors.contains("SELECT nothing\n") && errors.contains("^\n"), "{errors}");
    let no_server = server.output(&["sql", "--sql", "127.0.0.1:1", "-c", "SELECT 1"], b"");
    let errors = String::from_utf8_lossy(&no_server.stderr);
    assert!(errors.contains("127.0.0.1:1") && errors.contains("--sql HOST:PORT"), "{errors}");
}

#[test]
fn a_token_is_waited_for_and_the_past_can_be_read() {
    let data = dir();
    let server = Server::start(data.path());
    orders(&server);
    let count = |more: &[&str]| {
        let query = ["sql", "--sql", &server.sql, "--json", "-c", "SELECT count(*) AS n FROM orders"];
        server.run(&[&query[..], more].concat())
    };
    let lsn = server.run(&[
        "sql",
        "--sql",
        &server.sql,
        "--json",
        "-c",
        "SELECT count(*) FROM orders",
        "-c",
        "SHOW daybook.lsn",
    ]);
    let lsn: String = lsn.lines().last().unwrap().chars().filter(char::is_ascii_digit).collect();
    let append = ["stream", "append", "orders-1", "--type", "placed", "--http", &server.http, "--json"];
    let appended = server.run_with(&append, b"{\"id\": 3}\n");
    let token = appended.split("token").nth(1).and_then(|rest| rest.split('"').nth(2)).expect("a token").to_owned();
    assert_eq!(count(&["--token", &token]), "{\"n\":3}\n");
    assert_eq!(count(&["--as-of", &lsn]), "{\"n\":2}\n");
}
