//! The pages for operators on the HTTP port.

use std::io::read_to_string;

use crate::harness::{Server, dir};

#[test]
fn metrics_have_help_texts_and_end_with_their_objects() {
    let data = dir();
    let server = Server::start(data.path());
    let sql = |text| server.run(&["sql", "--sql", &server.sql, "-c", text]);
    server.run_with(&["produce", "brief"], b"{}\n{}\n{}\n");
    server.run(&["group", "reset", "brief", "--topic", "brief", "--to", "1"]);
    sql(
        "CREATE TABLE t (n INT) FROM TOPIC brief; CREATE MATERIALIZED VIEW brief AS SELECT n FROM t; SELECT * FROM brief",
    );
    let metrics = || read_to_string(server.request("/metrics")).unwrap();
    let text = metrics();
    let value = |series: &str| -> f64 {
        text.lines().find_map(|line| line.strip_prefix(series)).expect(series).trim().parse().unwrap()
    };
    assert_eq!(text.matches("# HELP ").count(), text.matches("# TYPE ").count(), "{text}");
    assert!(text.contains("# HELP daybook_sql_connections Open SQL connections.\n"), "{text}");
    assert_eq!(value(r#"daybook_reader_lag_records{kind="group",reader="brief"}"#), 2.0);
    assert_eq!(value(r#"daybook_view_rows{view="brief"}"#), 3.0);
    assert!(value(r#"daybook_topic_bytes{topic="brief"}"#) > 0.0);
    assert!((1.0..=value("daybook_disk_size_bytes")).contains(&value("daybook_disk_available_bytes")));

    server.run(&["group", "delete", "brief"]);
    assert!(!metrics().contains(r#"kind="group""#));
    sql("DROP TABLE t CASCADE");
    server.run(&["topic", "delete", "brief"]);
    assert!(!metrics().contains("\"brief\""));
}
