//! The verbs that tables, views and sinks share.

use crate::harness::{Server, dir};

const STATEMENTS: &str = "CREATE SCHEMA shop; CREATE TABLE shop.t (id int PRIMARY KEY); \
    CREATE VIEW plain AS SELECT id FROM shop.t; CREATE MATERIALIZED VIEW shop.total AS SELECT count(*) FROM shop.t; \
    CREATE SINK feed FROM shop.total INTO TOPIC (topic = 'feed')";

fn names(server: &Server, kind: &str) -> Vec<String> {
    let rows = server.json(&[kind, "list"]);
    rows.as_array().expect("a list").iter().map(|row| row["name"].as_str().expect("a name").to_owned()).collect()
}

#[test]
fn objects_are_listed_described_and_deleted() {
    let data = dir();
    let server = Server::start(data.path());
    server.run(&["sql", "-c", STATEMENTS]);
    assert_eq!(names(&server, "table"), ["shop.t"]);

    // A sink with its own query has an internal view.
    server.run(&[
        "sql",
        "-c",
        "CREATE SINK own FROM (SELECT id, count(*) AS n FROM shop.t GROUP BY id) INTO TOPIC (topic = 'own')",
    ]);
    assert_eq!(names(&server, "view"), ["plain", "shop.total"]);
    server.run(&["sink", "delete", "own"]);

    assert_eq!(server.json(&["view", "describe", "SHOP.total"])["kind"], "materialized view");
    assert!(server.fail(&["view", "describe", "shop.t"]).contains("shop.t is not a view"));

    server.run(&["sink", "pause", "feed"]);
    assert_eq!(server.json(&["sink", "describe", "feed"])["state"], "paused");
    server.run(&["sink", "resume", "feed"]);
    server.run(&["sink", "wait", "feed"]);

    // None of these may delete anything.
    server.fail(&["table", "delete", "shop.t"]);
    server.fail(&["table", "delete", "shop.t CASCADE"]);
    server.fail(&["table", "delete", "plain"]);
    server.fail(&["view", "delete", "shop.t", "--cascade"]);
    server.fail(&["source", "delete", "feed"]);

    server.run(&["sink", "delete", "feed"]);
    assert_eq!(server.run(&["view", "delete", "shop.total"]), "deleted materialized view shop.total\n");
    server.run(&["table", "delete", "shop.t", "--cascade", "--accept-loss"]);
    for kind in ["table", "view", "sink"] {
        assert!(names(&server, kind).is_empty(), "{kind}");
    }
}
