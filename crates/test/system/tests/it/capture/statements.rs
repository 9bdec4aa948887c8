//! The lifecycle of a source, from creation to removal.

use daybook_test_harness::Launch;
use daybook_test_harness::postgres::Postgres;

use crate::capture::harness::{catch_up, create_source, daybook, rows, upstream};

#[tokio::test(flavor = "multi_thread")]
async fn a_source_lives_from_create_to_drop() {
    let postgres = Postgres::start(&[]);
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).start().unwrap();
    let there = upstream(&postgres).await;
    let here = daybook(&server).await;
    there
        .batch_execute(
            "CREATE TABLE orders (id int PRIMARY KEY, total numeric(10, 2), note text, tags text[], doc jsonb, at timestamptz);
             INSERT INTO orders SELECT i, i * 1.5, repeat(md5(i::text), 200), ARRAY['a', NULL], '{\"i\": 1}', '2026-01-31 12:00+01'
             FROM generate_series(1, 500) i;
             CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text, aggregateid text, type text, payload jsonb)",
        )
        .await
        .unwrap();
    here.batch_execute(&create_source(&postgres, ", tables = 'orders', outbox = 'outbox'")).await.unwrap();
    here.batch_execute("CREATE TABLE orders FROM SOURCE shop TABLE orders").await.unwrap();
    here.batch_execute(
        "CREATE MATERIALIZED VIEW sums AS SELECT count(*) n, sum(total) total, max(length(note)) longest FROM orders",
    )
    .await
    .unwrap();
    there
        .batch_execute(
            "UPDATE orders SET total = 0 WHERE id <= 10; DELETE FROM orders WHERE id > 490;
             BEGIN; INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', '7', 'OrderPaid', '{\"by\": \"card\"}');
             DELETE FROM outbox; COMMIT",
        )
        .await
        .unwrap();
    catch_up(&there, &here).await;
    let all = "SELECT id, total, length(note), tags, doc, at FROM orders ORDER BY id";
    there.batch_execute("SET timezone = 'UTC'").await.unwrap();
    assert_eq!(rows(&here, all).await, rows(&there, all).await);
    let sums = "SELECT count(*), sum(total), max(length(note)) FROM orders";
    assert_eq!(
        rows(&here, "SELECT * FROM sums").await,
        rows(&there, sums).await,
        "an update keeps the values that it omits"
    );
    let events = "SELECT stream, version, type, data->>'by' FROM events('order')";
    assert_eq!(rows(&here, events).await, ["order-7|0|OrderPaid|card"]);
    let shown = rows(&here, "SELECT schema, \"table\", topic FROM daybook.source_tables ORDER BY 2").await;
    assert_eq!(shown, ["public|orders|shop.public.orders", "public|outbox|shop.public.outbox"]);

    there.batch_execute("CREATE TABLE later (id int PRIMARY KEY); INSERT INTO later VALUES (1)").await.unwrap();
    here.batch_execute("ALTER SOURCE shop ADD TABLE later; CREATE TABLE later FROM SOURCE shop TABLE later")
        .await
        .unwrap();
    here.batch_execute("ALTER SOURCE shop PAUSE").await.unwrap();
    while rows(&here, "SELECT state FROM daybook.sources").await != ["paused"] {}
    there.batch_execute("INSERT INTO later VALUES (2)").await.unwrap();
    here.batch_execute("ALTER SOURCE shop RESUME").await.unwrap();
    catch_up(&there, &here).await;
    assert_eq!(rows(&here, "SELECT id FROM later ORDER BY id").await, ["1", "2"]);

    here.batch_execute("DROP SOURCE shop").await.unwrap();
    let left = "SELECT (SELECT count(*) FROM pg_replication_slots) + (SELECT count(*) FROM pg_publication)";
    assert_eq!(rows(&there, left).await, ["0"]);
    assert_eq!(rows(&here, "SELECT count(*) FROM orders").await, ["490"], "what it has written stays");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_copy_of_an_outbox_repeats_no_event_of_a_long_stream() {
    let postgres = Postgres::start(&[]);
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).start().unwrap();
    let there = upstream(&postgres).await;
    let here = daybook(&server).await;
    let create = "CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text DEFAULT 'order',
                  aggregateid text DEFAULT '7', type text DEFAULT 'Noted', payload text)";
    there.batch_execute(create).await.unwrap();

    for total in [700, 1400] {
        there.batch_execute("INSERT INTO outbox (payload) SELECT generate_series(1, 700)").await.unwrap();
        here.batch_execute(&create_source(&postgres, ", outbox = 'outbox'")).await.unwrap();
        catch_up(&there, &here).await;

        assert_eq!(rows(&here, "SELECT count(*) FROM events('order')").await, [total.to_string()]);
        here.batch_execute("DROP SOURCE shop").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_say_what_to_do() {
    let postgres = Postgres::start(&[]);
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).start().unwrap();
    let here = daybook(&server).await;
    let refused = async |sql: &str| {
        let error = here.batch_execute(sql).await.expect_err(sql);
        let error = error.as_db_error().unwrap().clone();
        format!("{} / {}", error.message(), error.hint().unwrap_or_default())
    };
    assert!(refused(&create_source(&postgres, ", tables = 'nope'")).await.contains("public.nope does not exist"));
    assert!(refused("CREATE SOURCE s FROM POSTGRES (conection = 'x')").await.contains("connection"));
    assert!(refused("ALTER SOURCE s PAUSE").await.contains("does not exist"));
    here.batch_execute(&create_source(&postgres, "")).await.unwrap();
    assert!(refused("SELECT * FROM shop").await.contains("FROM SOURCE shop TABLE"));
    assert!(refused("CREATE TABLE t FROM SOURCE shop TABLE nope").await.contains("nope does not exist"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_sources_does_not_use_or_drop_the_slot() {
    let postgres = Postgres::start(&[]);
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).start().unwrap();
    let there = upstream(&postgres).await;
    let here = daybook(&server).await;
    there.batch_execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await.unwrap();
    here.batch_execute(&create_source(&postgres, "")).await.unwrap();
    here.batch_execute("CREATE TABLE t FROM SOURCE shop TABLE t").await.unwrap();
    catch_up(&there, &here).await;
    server.terminate();
    there.batch_execute("INSERT INTO t VALUES (2)").await.unwrap();

    let process = Launch::on(data.path()).spawn_with(|command| {
        command.arg("--without-sources");
    });
    let server = process.unwrap().wait_ready().unwrap();
    let here = daybook(&server).await;
    let status = rows(&here, "SELECT state, reason FROM daybook.sources").await;
    assert_eq!(status, ["stopped|this node was started without sources"]);
    here.batch_execute("CREATE TABLE u FROM SOURCE shop TABLE t").await.unwrap_err();
    here.batch_execute("DROP SOURCE shop").await.unwrap();
    assert_eq!(rows(&here, "SELECT id FROM t").await, ["1"]);
    assert_eq!(rows(&there, "SELECT slot_name FROM pg_replication_slots").await, ["daybook_shop"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_statement_creates_the_source_and_all_tables_or_nothing() {
    let postgres = Postgres::start(&[]);
    let data = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).start().unwrap();
    let there = upstream(&postgres).await;
    let here = daybook(&server).await;
    let table =
        |name: &str, id: u32| format!("CREATE TABLE {name} (id int PRIMARY KEY); INSERT INTO {name} VALUES ({id});");
    let tables = table("t", 1) + &table("\"My Sales\".t", 2) + &table("other.t", 3);
    rows(&there, &format!("CREATE SCHEMA \"My Sales\"; CREATE SCHEMA other; {tables}")).await;

    let create = create_source(&postgres, "") + " FOR SCHEMAS (public, \"My Sales\")";
    rows(&here, "CREATE VIEW t AS SELECT 1").await;
    let error = format!("{:?}", here.batch_execute(&create).await.unwrap_err());
    assert!(error.contains("cannot create a table for public.t"), "{error}");
    assert_eq!(rows(&here, "SELECT name FROM daybook.definitions").await, ["t"]);

    rows(&here, "DROP VIEW t").await;
    rows(&here, &create).await;
    catch_up(&there, &here).await;
    assert_eq!(rows(&here, "SELECT * FROM t a, \"My Sales\".t b").await, ["1|2"]);

    rows(&there, &table("later", 4)).await;
    rows(&here, "ALTER SOURCE shop CREATE TABLES").await;
    assert_eq!(rows(&here, "SHOW TABLES").await.len(), 3);

    // The remedy for a stopped source keeps its tables.
    rows(&here, "DROP SOURCE shop").await;
    rows(&here, &(create_source(&postgres, "") + " FOR ALL TABLES")).await;
    catch_up(&there, &here).await;
    assert_eq!(rows(&here, "SELECT * FROM t a, other.t b, later").await, ["1|3|4"]);
}
