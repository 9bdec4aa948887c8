//! Tests `daybook topic` against a running server: creating, describing, changing and deleting topics.

use crate::harness::{Server, dir};

#[test]
fn topics_are_made_described_changed_and_deleted() {
    let data = dir();
    let server = Server::start(data.path());
    assert_eq!(
        server.run(&["topic", "create", "orders", "--partitions", "3", "--config", "retention.ms=1000"]),
        "orders: created\n"
    );
    assert!(server.fail(&["topic", "create", "orders"]).contains("topic orders already exists"));
    assert_eq!(server.run(&["topic", "create", "orders", "--if-not-exists"]), "orders: exists\n");

    let list = server.json(&["topic", "list"]);
    assert_eq!((&list[0]["topic"], &list[0]["partitions"]), (&"orders".into(), &3.into()));
    assert!(server.run(&["topic", "list"]).contains("orders           3            1\n"));

    let described = server.json(&["topic", "describe", "orders"]);
    assert_eq!(described["partitions"].as_array().expect("a list").len(), 3);
    assert_eq!(described["partitions"][2]["end_offset"], 0);
    let config = |described: &serde_json::Value, name: &str| {
        let configs = described["configs"].as_array().expect("a list").clone();
        let found = configs.into_iter().find(|config| config["name"] == name).expect(name);
        (found["value"].as_str().expect("text").to_owned(), found["source"].as_str().expect("text").to_owned())
    };
    assert_eq!(config(&described, "retention.ms"), ("1000".to_owned(), "topic".to_owned()));
    assert_eq!(config(&described, "cleanup.policy").1, "default");

    assert_eq!(
        server.run(&["topic", "delete", "orders", "gone", "--if-exists"]),
        "orders: deleted\ngone: does not exist\n"
    );
    assert!(server.fail(&["topic", "describe", "orders"]).contains("topic orders does not exist"));
    assert_eq!(server.json(&["topic", "list"]), serde_json::json!([]));
}

#[test]
fn illegal_topics_are_refused_with_the_servers_reason() {
    let data = dir();
    let server = Server::start(data.path());
    assert!(server.fail(&["topic", "create", "a b"]).contains("the name is invalid"));
    assert!(server.fail(&["topic", "create", "a", "--config", "no.such=1"]).contains("a config is invalid"));
    assert!(server.fail(&["topic", "delete", "a"]).contains("daybook topic list"));
}

#[test]
fn a_description_names_the_tables_that_keep_rows_and_status_reports_a_stalled_one() {
    let data = dir();
    let server = Server::start_with(data.path(), &["--without-views"]);
    server.run(&["topic", "create", "orders", "other"]);
    server.run(&["sql", "-c", "CREATE TABLE latest (id int PRIMARY KEY) FROM TOPIC orders ENVELOPE UPSERT"]);
    server.run(&["sql", "-c", "CREATE TABLE appended (id int) FROM TOPIC orders"]);

    assert_eq!(server.json(&["topic", "describe", "orders"])["stored_tables"], serde_json::json!(["latest"]));
    assert!(!server.run(&["topic", "describe", "other"]).contains("these tables"));
    for command in [&["topic", "describe", "orders"][..], &["topic", "trim", "orders", "--all"]] {
        assert!(server.run(command).contains("a trim removes its record: latest\n"));
    }

    // A sample is reused for a short time.
    let stuck = daybook_test_harness::wait_until(std::time::Duration::from_secs(60), || {
        server.json(&["status"])["stuck"]["items"].get(0).cloned()
    });
    let stuck = stuck.expect("a table that is not run is stuck");
    assert_eq!((&stuck["reader_kind"], &stuck["name"]), (&"table".into(), &"latest".into()));

    let query = stuck["command"].as_str().and_then(|command| command.split('"').nth(1)).expect("a quoted query");
    assert!(server.run(&["sql", "-c", query]).contains("--without-views"));
}

#[test]
fn a_producer_cannot_write_a_row_that_its_table_would_refuse() {
    let data = dir();
    let server = Server::start(data.path());
    server.run(&["sql", "-c", "CREATE TABLE items (id int PRIMARY KEY, price int CHECK (price > 0))"]);
    let produce = |line: &str| server.output(&["produce", "items", "--key-separator", "|"], line.as_bytes());

    for (line, reason) in [(r#"1|{"id":1,"price":-5}"#, "items_price_check"), (r#"item-1|{"id":1}"#, "primary key")] {
        let output = produce(line);
        assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason), "{output:?}");
    }
    assert!(produce(r#"{"id":1}|{"id":1,"price":5}"#).status.success());
    server.run(&["sql", "-c", "UPDATE items SET price = 6"]);

    server.run(&["topic", "alter", "items", "--config", "daybook.constraint.validation=false"]);
    assert!(produce(r#"2|{"id":2,"price":-5}"#).status.success());
}

#[test]
fn deleting_a_topic_first_names_the_views_and_sinks_that_read_it() {
    let data = dir();
    let server = Server::start(data.path());
    for statement in [
        "CREATE TABLE clicks (n int)",
        "CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM clicks",
        "CREATE SINK copy FROM TOPIC clicks INTO TOPIC",
    ] {
        server.run(&["sql", "-c", statement]);
    }

    let error = server.fail(&["topic", "delete", "copy", "clicks"]);
    assert!(error.contains(r#"is read by materialized view "total", sink "copy""#), "{error}");
    let error = server.fail(&["sql", "-c", "DROP TABLE clicks CASCADE"]);
    assert!(error.contains(r#"topic "clicks", which is read by sink "copy""#), "{error}");

    assert_eq!(server.run(&["topic", "delete", "copy", "clicks", "--force"]), "copy: deleted\nclicks: deleted\n");
}
