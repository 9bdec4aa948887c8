//! Writes the tables and views of a fixture with the current program. `cargo xtask fixture` writes the same for a release,
//! and adds the state that needs other clients and servers.

use std::path::Path;
use std::process::Command;

use daybook_test_harness::{FIXTURE_TABLES, FIXTURE_VIEWS, Launch, Server, binary};
use tempfile::TempDir;

use super::{ADMIN, VIEWS, checked_results, launch_with_users, wait_for_rows};
use crate::tables::database::{Database, Line};

/// Of the topics that are trimmed, and of their complete copies.
const PREFIXES: [&str; 2] = ["", "all_"];

/// Writes the directories `crashed`, `recovered` and `backup`.
pub(super) async fn views() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let launch = launch_with_users(&root.join("crashed"));

    let server = launch.clone().set("security.admin_password", "fixture-password").start().unwrap();
    let database = Database::connect_as(&server, ADMIN).await;
    for prefix in PREFIXES {
        for pieces in 0..5 {
            run(root, &server, &format!(r#"stream append {prefix}cart-1 --type added --data {{"pieces":{pieces}}}"#));
        }
    }
    create_tables(&database).await;
    create_views(&database).await;
    checked_results(&database, VIEWS).await;
    server.terminate();

    let server = launch.start().unwrap();
    let database = Database::connect_as(&server, ADMIN).await;
    checked_results(&database, VIEWS).await;
    for (topic, offset) in [("clicks", 90), ("orders", 30), ("customers", 5), ("cart", 3)] {
        run(root, &server, &format!("topic trim {topic} --before {offset}"));
    }
    run(root, &server, "backup backup");
    write(&database, "orders", &[16], |id| format!(r#"{{"id":{id},"customer":1,"amount":16.5}}"#)).await;
    checked_results(&database, VIEWS).await;
    server.kill();

    assert!(Command::new("cp").args(["-a", "crashed", "recovered"]).current_dir(root).status().unwrap().success());
    let server = launch_with_users(&root.join("recovered")).start().unwrap();
    checked_results(&Database::connect_as(&server, ADMIN).await, VIEWS).await;
    server.terminate();
    dir
}

/// Writes the directory `sharded`.
pub(super) async fn sharded() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path();
    let launch = Launch::on(&root.join("sharded"));

    let server = launch.clone().set("checkpoint.interval_ms", "500").start().unwrap();
    run(root, &server, "cluster shards 1");
    run(root, &server, "topic create sales --partitions 1 --config daybook.spread=true");
    run(root, &server, "topic create sold --partitions 1");
    let database = Database::connect(&server).await;
    for statement in [
        "CREATE TABLE sales (item INT, buyer TEXT) FROM TOPIC sales",
        "CREATE TABLE prices (item INT PRIMARY KEY, amount INT) FORMAT AVRO",
        "CREATE FUNCTION doubled(n INT) RETURNS INT LANGUAGE SQL RETURN 2 * n",
        "CREATE MATERIALIZED VIEW revenue AS
            SELECT item, sum(doubled(amount)) AS amount FROM sales JOIN prices USING (item) GROUP BY item",
        "CREATE INDEX by_amount ON revenue (amount)",
        "CREATE SINK sold FROM (SELECT item FROM sales) INTO TOPIC (topic = 'sold')",
        "CREATE TABLE sold_items (item INT) FROM TOPIC sold",
    ] {
        database.rows(statement).await.unwrap();
    }
    sell_twice(&database, 1).await;
    run(root, &server, "erase --topic sales --key 1 --fields $.buyer --wait");
    server.terminate();

    let server = launch.start().unwrap();
    run(root, &server, "topic trim sales --before 1");
    sell_twice(&Database::connect(&server).await, 2).await;
    server.kill();
    dir
}

async fn create_tables(database: &Database) {
    for prefix in PREFIXES {
        for topic in ["orders", "customers", "clicks"] {
            database.create_topic(&format!("{prefix}{topic}"), 1).await;
        }
        for table in FIXTURE_TABLES.replace('@', prefix).lines() {
            database.rows(&format!("CREATE TABLE {table}")).await.unwrap();
        }
    }
    database.rows("CREATE TABLE pages (id BIGINT PRIMARY KEY, title TEXT)").await.unwrap();
    database.rows("INSERT INTO pages VALUES (0, 'home'), (1, 'search')").await.unwrap();

    let order = |id: u32| format!(r#"{{"id":{id},"customer":{},"amount":{id}.25}}"#, id % 6);
    let click = |id: u32| format!(r#"{{"page":{},"at":"2026-01-01T{:02}:{:02}:00Z"}}"#, id % 3, id / 60, id % 60);
    write(database, "orders", &Vec::from_iter(0..30), order).await;
    write(database, "customers", &[0, 1, 2, 3, 9], |id| format!(r#"{{"id":{id},"name":"customer {id}"}}"#)).await;
    write(database, "clicks", &Vec::from_iter(0..100), click).await;
}

async fn create_views(database: &Database) {
    for line in FIXTURE_VIEWS.lines() {
        let (name, query) = line.split_once(": ").unwrap();
        let [trimmed, complete] = PREFIXES.map(|prefix| query.replace('@', prefix));
        let options = if name == "spend" { "WITH (topic = 'spend_changes')" } else { "" };
        database.rows(&format!("CREATE MATERIALIZED VIEW {name} {options} AS {trimmed}")).await.unwrap();
        database.rows(&format!("CREATE VIEW expected_{name} AS {complete}")).await.unwrap();
    }

    let changelog =
        "CREATE TABLE spend_changes (customer BIGINT, amount DECIMAL(18,2)) FROM TOPIC spend_changes ENVELOPE UPSERT";
    database.rows(changelog).await.unwrap();
}

/// Writes one record for each id to a topic and its copy.
async fn write(database: &Database, topic: &str, ids: &[u32], value: impl Fn(u32) -> String) {
    for prefix in PREFIXES {
        let copy = format!("{prefix}{topic}");
        let line = |id: &u32| Line { key: Some(format!("{copy}-{id}")), value: Some(value(*id)), partition: None };
        database.produce(&copy, &Vec::from_iter(ids.iter().map(line))).await;
    }
}

async fn sell_twice(database: &Database, item: u32) {
    database.rows(&format!("INSERT INTO prices VALUES ({item}, {})", 10 * item)).await.unwrap();
    let value = format!(r#"{{"item":{item},"buyer":"buyer {item}"}}"#);
    let sale = || Line { key: Some(item.to_string()), value: Some(value.clone()), partition: None };
    database.produce("sales", &[sale(), sale()]).await;

    for (relation, count) in [("revenue", item), ("sold_items", 2 * item)] {
        let expected = vec![vec![Some(count.to_string())]];
        wait_for_rows(database, &format!("(SELECT count(*) FROM {relation}) result"), &expected).await;
    }
}

/// Runs the command line in `root`. Spaces separate the arguments.
fn run(root: &Path, server: &Server, arguments: &str) {
    let addresses =
        [("DAYBOOK_BOOTSTRAP", server.kafka()), ("DAYBOOK_HTTP", server.http()), ("DAYBOOK_SQL", server.sql())];
    let mut command = Command::new(binary());
    let output = command.env_clear().envs(addresses).args(arguments.split(' ')).current_dir(root).output().unwrap();
    assert!(output.status.success(), "{arguments}: {output:?}");
}
