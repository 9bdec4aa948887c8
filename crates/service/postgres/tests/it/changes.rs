//! One test for each known difficulty of change capture.

use std::collections::BTreeSet;
use std::time::Duration;

use daybook_source::{Alteration, SourceState, TableName, TableSelection};
use daybook_test_postgres::Postgres;
use serde_json::{Value, json};

use crate::harness::{Taker, connect, version};

/// The changes of a topic from the `from`th record on: operation, before and after.
fn changes(taker: &Taker, topic: &str, from: usize) -> Vec<(String, Value, Value)> {
    let of_topic = taker.records[from..].iter().filter(|record| &*record.topic == topic);
    let changes = of_topic.filter_map(|record| serde_json::from_slice::<Value>(record.value.as_ref()?).ok());
    changes
        .map(|change| (change["op"].as_str().unwrap().to_owned(), change["before"].clone(), change["after"].clone()))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_was_not_told_is_absent_and_never_null() {
    let Some(postgres) = Postgres::start(&[]) else { return };
    let client = connect(&postgres).await;
    let long = "(SELECT string_agg(md5(i::text), '') FROM generate_series(1, 400) i)";
    client
        .batch_execute(&format!(
            "CREATE EXTENSION hstore; CREATE TABLE long (id int PRIMARY KEY, n int, t text, a text[], j jsonb, b bytea, h hstore);
             CREATE TABLE whole (LIKE long INCLUDING ALL); ALTER TABLE whole REPLICA IDENTITY FULL;
             INSERT INTO long SELECT 1, 0, v, ARRAY[v], to_jsonb(v), v::bytea, hstore('k', v) FROM {long} s(v);
             INSERT INTO whole SELECT * FROM long"
        ))
        .await
        .unwrap();
    let mut taker = Taker::new(&postgres, &[]);
    taker.catch_up(&client).await;
    let from = taker.records.len();
    client.batch_execute("UPDATE long SET n = 1; UPDATE whole SET n = 1").await.unwrap();
    taker.catch_up(&client).await;
    assert_eq!(changes(&taker, "shop.public.long", from), [("u".to_owned(), Value::Null, json!({ "id": 1, "n": 1 }))]);
    let (_, before, after) = changes(&taker, "shop.public.whole", from).remove(0);
    assert_eq!(before["t"], after["t"], "with its old row told, the new one is whole");
    assert_eq!(taker.rows("shop.public.long").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_changes_is_a_delete_and_an_insert() {
    let Some(postgres) = Postgres::start(&[]) else { return };
    let client = connect(&postgres).await;
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY, w text); INSERT INTO t VALUES (1, 'a')").await.unwrap();
    let mut taker = Taker::new(&postgres, &[]);
    taker.catch_up(&client).await;
    let from = taker.records.len();
    client.batch_execute("BEGIN; UPDATE t SET id = 2; UPDATE t SET w = 'b'; COMMIT; DELETE FROM t").await.unwrap();
    taker.catch_up(&client).await;
    let expected = [
        ("d", json!({ "id": 1 }), Value::Null),
        ("c", Value::Null, json!({ "id": 2, "w": "a" })),
        ("u", Value::Null, json!({ "id": 2, "w": "b" })),
        ("d", json!({ "id": 2 }), Value::Null),
    ];
    let expected = expected.map(|(op, before, after)| (op.to_owned(), before, after));
    assert_eq!(changes(&taker, "shop.public.t", from), expected);
    let change = |at: usize| serde_json::from_slice::<Value>(taker.records[from + at].value.as_ref().unwrap()).unwrap();
    assert_eq!(change(0)["transaction"]["total_order"], 1);
    // There is a tombstone between them.
    assert_eq!(
        (&change(2)["transaction"]["total_order"], &change(3)["transaction"]["total_order"]),
        (&json!(2), &json!(3))
    );
    assert_eq!(change(2)["transaction"]["id"], change(3)["transaction"]["id"]);
}

/// The number of rows in the large transaction; override it with `DAYBOOK_CAPTURE_ROWS`.
fn large() -> usize {
    std::env::var("DAYBOOK_CAPTURE_ROWS").map_or(60_000, |rows| rows.parse().expect("a number of rows"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_transaction_is_told_as_one_though_it_is_cut_off() {
    let rows = large();
    let Some(postgres) = Postgres::start(&[]) else { return };
    let client = connect(&postgres).await;
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY, w text)").await.unwrap();
    let mut taker = Taker::new(&postgres, &[]);
    taker.catch_up(&client).await;
    client
        .batch_execute(&format!("INSERT INTO t SELECT i, repeat('w', 50) FROM generate_series(1, {rows}) i"))
        .await
        .unwrap();
    let before = taker.records.len();
    for steps in [3, 7] {
        for _ in 0..steps {
            taker.step().await.unwrap();
        }
        assert_eq!(taker.records.len(), before, "nothing of it is to be seen before its end");
        taker.restart();
    }
    taker.catch_up(&client).await;
    assert_eq!(taker.rows("shop.public.t").len(), rows);
}

/// Rows inserted by one COPY statement share a WAL position.
#[tokio::test(flavor = "multi_thread")]
async fn changes_of_one_place_are_all_told_though_they_are_cut_off() {
    const ROWS: usize = 30_000;
    let Some(postgres) = Postgres::start(&[]) else { return };
    let client = connect(&postgres).await;
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY)").await.unwrap();
    let mut taker = Taker::new(&postgres, &[]);
    taker.catch_up(&client).await;
    client.batch_execute(&format!("COPY t FROM PROGRAM 'seq 1 {ROWS}'")).await.unwrap();
    taker.step().await.unwrap();
    taker.restart();
    taker.catch_up(&client).await;
    assert_eq!(taker.rows("shop.public.t").len(), ROWS);
    let lsn = |record: &daybook_postgres::Record| {
        serde_json::from_slice::<Value>(record.value.as_ref().unwrap()).unwrap()["source"]["lsn"].as_u64()
    };
    let places: BTreeSet<_> =
        taker.records.iter().filter(|record| &*record.topic == "shop.public.t").map(lsn).collect();
    assert!(places.len() < ROWS / 10, "else this tests nothing: {}", places.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_asked_for_is_not_told() {
    let Some(postgres) = Postgres::start(&[]) else { return };
    let client = connect(&postgres).await;
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY, w text); INSERT INTO t VALUES (1, 'old')").await.unwrap();
    let mut taker =
        Taker::new(&postgres, &[("snapshot", "never"), ("skip", "update, truncate"), ("tombstones", "false")]);
    taker.catch_up(&client).await;
    client
        .batch_execute(
            "INSERT INTO t VALUES (2, 'new'); UPDATE t SET w = 'newer'; DELETE FROM t WHERE id = 1; TRUNCATE t",
        )
        .await
        .unwrap();
    taker.catch_up(&client).await;
    let told: Vec<_> = changes(&taker, "shop.public.t", 0).into_iter().map(|(op, ..)| op).collect();
    assert_eq!(told, ["c", "d"]);
    assert!(taker.records.iter().all(|record| record.value.is_some()), "no tombstones");
}

#[tokio::test(flavor = "multi_thread")]
async fn columns_may_change_within_a_transaction() {
    let Some(postgres) = Postgres::start(&[]) else { return };
    let client = connect(&postgres).await;
    client
        .batch_execute("CREATE TABLE t (id int PRIMARY KEY, a int, b text); INSERT INTO t VALUES (1, 1, 'x')")
        .await
        .unwrap();
    let mut taker = Taker::new(&postgres, &[]);
    taker.catch_up(&client).await;
    let from = taker.records.len();
    client
        .batch_execute(
            "BEGIN; UPDATE t SET a = 2; ALTER TABLE t ADD c text DEFAULT 'new'; ALTER TABLE t DROP b; ALTER TABLE t RENAME a TO d;
             ALTER TABLE t ALTER d TYPE text; UPDATE t SET d = 'three'; COMMIT",
        )
        .await
        .unwrap();
    taker.catch_up(&client).await;
    let told: Vec<_> = changes(&taker, "shop.public.t", from).into_iter().map(|(_, _, after)| after).collect();
    assert_eq!(told.first(), Some(&json!({ "id": 1, "a": 2, "b": "x" })));
    assert_eq!(told.last(), Some(&json!({ "id": 1, "d": "three", "c": "new" })));
    let descriptions = taker.records.iter().filter(|record| &*record.topic == "shop-tables");
    let last: Value = serde_json::from_slice(descriptions.last().unwrap().value.as_ref().unwrap()).unwrap();
    let columns: Vec<_> = last["columns"].as_array().unwrap().iter().map(|column| column["name"].clone()).collect();
    assert_eq!(columns, ["id", "d", "c"]);
    // Unchanged columns are not described again after a reconnect.
    let descriptions = taker.records.iter().filter(|record| &*record.topic == "shop-tables").count();
    taker.restart();
    client.batch_execute("UPDATE t SET d = 'four'").await.unwrap();
    taker.catch_up(&client).await;
    assert_eq!(taker.records.iter().filter(|record| &*record.topic == "shop-tables").count(), descriptions);
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_come_go_and_come_again() {
    let Some(postgres) = Postgres::start(&[]) else { return };
    let client = connect(&postgres).await;
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY, w text); INSERT INTO t VALUES (1, 'old')").await.unwrap();
    let mut taker = Taker::new(&postgres, &[]);
    taker.catch_up(&client).await;
    client
        .batch_execute(
            "DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, w text); INSERT INTO t VALUES (2, 'new');
             CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1);
             CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE parted1 PARTITION OF parted FOR VALUES FROM (0) TO (10);
             INSERT INTO parted VALUES (1)",
        )
        .await
        .unwrap();
    // Wait until the tables have been checked.
    while taker.status.borrow().tables.len() < 3 {
        taker.step().await.unwrap();
    }
    client
        .batch_execute(
            "CREATE TABLE parted2 PARTITION OF parted FOR VALUES FROM (10) TO (20); INSERT INTO parted VALUES (2), (12);
             INSERT INTO later VALUES (2); UPDATE t SET w = 'newer'; TRUNCATE later, parted; INSERT INTO parted VALUES (15)",
        )
        .await
        .unwrap();
    taker.catch_up(&client).await;
    let made_again: Vec<_> = taker.rows("shop.public.t").into_values().collect();
    assert_eq!(made_again, [json!({ "id": 2, "w": "newer" })], "the rows of the table before it are gone");
    assert_eq!(taker.rows("shop.public.later").len(), 0);
    let parted = taker.rows("shop.public.parted");
    assert_eq!(parted.keys().collect::<Vec<_>>(), ["{\"id\":15}"], "a partitioned table is one table");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_database_does_not_keep_its_log_for_us() {
    let Some(postgres) = Postgres::start(&[]) else { return };
    let client = connect(&postgres).await;
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY); CREATE UNLOGGED TABLE other (id int)").await.unwrap();
    let mut taker = Taker::new(&postgres, &[("tables", "t")]);
    taker.catch_up(&client).await;
    let confirmed = "SELECT (confirmed_flush_lsn - '0/0'::pg_lsn)::text FROM pg_replication_slots";
    let lsn = async || client.query_one(confirmed, &[]).await.unwrap().get::<_, String>(0).parse::<u64>().unwrap();
    let before = lsn().await;
    // Activity on tables that are not captured.
    client.batch_execute("CREATE TABLE elsewhere AS SELECT i FROM generate_series(1, 1000) i").await.unwrap();
    taker.catch_up(&client).await;
    while lsn().await <= before {
        taker.step().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_without_a_key_are_copied_whole_and_tell_inserts() {
    let Some(postgres) = Postgres::start(&[]) else { return };
    let client = connect(&postgres).await;
    client
        .batch_execute("CREATE TABLE log (line text); INSERT INTO log SELECT 'l' || i FROM generate_series(1, 25000) i")
        .await
        .unwrap();
    let mut taker = Taker::new(&postgres, &[]);
    for _ in 0..5 {
        taker.step().await.unwrap();
    }
    taker.restart();
    taker.catch_up(&client).await;
    client
        .batch_execute("INSERT INTO log VALUES ('one more'); UPDATE log SET line = 'x' WHERE line = 'l1'")
        .await
        .unwrap();
    taker.catch_up(&client).await;
    let told = changes(&taker, "shop.public.log", 0);
    assert_eq!(told.iter().filter(|(op, ..)| op == "r").count(), 25_000);
    assert_eq!(told.iter().filter(|(op, ..)| op == "c").count(), 1);
    let warned = taker.status.borrow().warnings.join(" ");
    assert!(warned.contains("public.log") && warned.contains("REPLICA IDENTITY FULL"), "{warned}");
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_and_columns_are_chosen_and_masked() {
    let Some(postgres) = Postgres::start(&[]) else { return };
    let client = connect(&postgres).await;
    client
        .batch_execute(
            "CREATE TABLE t (id int PRIMARY KEY, region text, secret text, pin int); ALTER TABLE t REPLICA IDENTITY FULL;
             INSERT INTO t VALUES (1, 'eu', 's', 1), (2, 'us', 's', 2); CREATE TABLE u (id int PRIMARY KEY, region text)",
        )
        .await
        .unwrap();
    let tables = "t (region, secret, pin) WHERE (region = 'eu')";
    let mut taker = Taker::new(&postgres, &[("tables", tables), ("mask", "t.secret, t.pin")]);
    if version(&client).await < 15 {
        let refused = taker.failure().await;
        assert!(refused.what.contains("15") && refused.remedy.is_some(), "{refused:?}");
        return;
    }
    taker.catch_up(&client).await;
    client.batch_execute("INSERT INTO t VALUES (3, 'eu', 's', 3), (4, 'us', 's', 4)").await.unwrap();
    taker.catch_up(&client).await;
    let row = |id: u32| json!({ "id": id, "region": "eu", "secret": "****", "pin": null });
    let rows: Vec<_> = taker.rows("shop.public.t").into_values().collect();
    assert_eq!(rows, [row(1), row(3)]);

    let added = TableSelection { filter: Some("region = 'eu'".into()), ..TableSelection::of(name("u")) };
    let altered = taker.source().altered(&Alteration::AddTable(added)).unwrap();
    taker.alter(altered);
    let refused = taker.failure().await;
    assert!(
        refused.what.contains("region") && refused.remedy.as_ref().unwrap().contains("REPLICA IDENTITY"),
        "{refused:?}"
    );
    client
        .batch_execute("INSERT INTO u VALUES (1, 'eu'); UPDATE u SET region = 'us'")
        .await
        .expect("it isn't hindered");
}

fn name(table: &str) -> TableName {
    TableName { schema: "public".into(), table: table.into() }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_changes_stop_the_source_and_are_said() {
    let Some(postgres) = Postgres::start(&[]) else { return };
    let client = connect(&postgres).await;
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY)").await.unwrap();
    let mut taker = Taker::new(&postgres, &[]);
    taker.catch_up(&client).await;
    // The state changes once the capture sees that the last copied row is stored.
    while taker.status.borrow().state != SourceState::Streaming {
        client.batch_execute("INSERT INTO t SELECT coalesce(max(id), 0) + 1 FROM t").await.unwrap();
        taker.step().await.unwrap();
    }
    taker.restart();
    // The reader needs a moment to disconnect.
    while client.execute("SELECT pg_drop_replication_slot('daybook_shop')", &[]).await.is_err() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let error = taker.step().await.unwrap_err();
    assert!(error.stops && error.what.contains("daybook_shop no longer exists"), "{error:?}");
    assert_eq!(client.query("SELECT 1 FROM pg_replication_slots", &[]).await.unwrap().len(), 0, "it is not made again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_the_database_has_let_go_stops_the_source() {
    let Some(postgres) = Postgres::start(&["max_slot_wal_keep_size=1MB", "max_wal_size=32MB"]) else { return };
    let client = connect(&postgres).await;
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY)").await.unwrap();
    let mut taker = Taker::new(&postgres, &[("wal_retained_warning_bytes", "1")]);
    taker.catch_up(&client).await;
    while !taker.status.borrow().warnings.iter().any(|warning| warning.contains("of WAL for this source")) {
        client.batch_execute("INSERT INTO t SELECT coalesce(max(id), 0) + 1 FROM t").await.unwrap();
        taker.step().await.unwrap();
    }
    taker.restart();
    let is_lost = "SELECT 1 FROM pg_replication_slots WHERE wal_status = 'lost'";
    while client.query(is_lost, &[]).await.unwrap().is_empty() {
        client
            .batch_execute("SELECT pg_switch_wal(); INSERT INTO t SELECT coalesce(max(id), 0) + 1 FROM t; CHECKPOINT")
            .await
            .unwrap();
    }
    let error = taker.step().await.unwrap_err();
    assert!(error.stops && error.what.contains("invalidated"), "{error:?}");
    assert!(error.remedy.unwrap().contains("max_slot_wal_keep_size"));
}
