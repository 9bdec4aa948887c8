//! Temporary tables and views: their lifetime, who can see them, and their limits.

use daybook_auth::PutUser;
use daybook_command::Erase;
use daybook_handle::{Erasure, ErasureRule, Selector};
use daybook_session::SqlOptions;

use crate::harness::{Node, ORDERS};
use crate::privileges::{secured, user};
use crate::requests::{run, run_in};

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_table_accepts_the_writes_of_a_table() {
    run("
        CREATE TEMP TABLE t (id int PRIMARY KEY, n int NOT NULL DEFAULT 7) => CREATE TABLE
        INSERT INTO t (id) VALUES (1), (2), (3) => INSERT 0 3
        INSERT INTO t VALUES (1, 0) => 23505
        INSERT INTO t VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET n = t.n + excluded.n RETURNING * => 1|8
        UPDATE t SET id = 4 WHERE id = 2 => UPDATE 1
        DELETE FROM t WHERE id = 3 => DELETE 1
        SELECT * FROM t => 1|8; 4|7
        SELECT n FROM pg_temp.t WHERE id = 4 => 7
        SELECT * FROM public.t => 1|10; 2|20
        UPDATE public.t p SET n = t.n FROM t WHERE p.id = t.id => UPDATE 1
        SELECT n FROM total => 28
        SET LOCAL search_path = public, pg_temp; SELECT id FROM t => 1; 2
        SELECT * FROM t AS OF LSN 1 => 0A000
        BEGIN READ ONLY; INSERT INTO t VALUES (5); COMMIT => COMMIT

        ALTER TABLE t ADD COLUMN note text => ALTER TABLE
        ALTER TABLE t RENAME TO u => ALTER TABLE
        SELECT * FROM u WHERE id = 5 => 5|7|NULL
        TRUNCATE u; INSERT INTO u VALUES (1); SELECT id FROM u => 1
        CREATE TEMPORARY TABLE copied (a) AS (SELECT id FROM t) => SELECT 2
        CREATE TEMP TABLE IF NOT EXISTS copied (b int); SELECT a FROM copied => 1; 2
        CREATE TABLE pg_temp.same (LIKE u INCLUDING ALL, more varchar(2)) => CREATE TABLE
        INSERT INTO same (id) VALUES (1), (1) ON CONFLICT DO NOTHING RETURNING * => 1|7|NULL|NULL
        CREATE TEMP TABLE plain (LIKE same); INSERT INTO plain (id) VALUES (1) => 23502
        CREATE TEMP TABLE plain (LIKE same); INSERT INTO plain VALUES (1, 1, '', 'abc') => 22001

        CREATE TEMP TABLE counted (id serial, n int CHECK (n > 0)); INSERT INTO counted (n) VALUES (1) => INSERT 0 1
        INSERT INTO counted (n) VALUES (2) RETURNING id => 2
        INSERT INTO counted (n) VALUES (0) => 23514
        ALTER TABLE counted DROP COLUMN n; SELECT * FROM counted => 1; 2
        DROP TABLE counted => DROP TABLE

        SELECT relname, relpersistence FROM pg_class WHERE relnamespace = pg_my_temp_schema() AND relkind = 'r' => copied|t; same|t; u|t
        SELECT table_type FROM information_schema.tables WHERE table_name = 'u' => LOCAL TEMPORARY
        SELECT 1; SELECT name FROM daybook.definitions => t; total
        DROP TABLE u, copied; SELECT * FROM u => 42P01
        DISCARD ALL => DISCARD ALL
        SELECT * FROM same => 42P01")
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_objects_follow_their_transaction() {
    run("
        BEGIN; CREATE VIEW v AS SELECT 1; SAVEPOINT s; CREATE TEMP TABLE a (n int); ROLLBACK TO s => ROLLBACK
        CREATE TEMP TABLE a (n int PRIMARY KEY); INSERT INTO a VALUES (1); COMMIT => COMMIT
        INSERT INTO a VALUES (2); INSERT INTO t VALUES (1) => 23505
        BEGIN; INSERT INTO a VALUES (3); SAVEPOINT s; DELETE FROM a; TRUNCATE a; DROP TABLE a; ROLLBACK TO s; COMMIT => COMMIT
        BEGIN; TRUNCATE a; DROP TABLE a; CREATE TEMP TABLE a (other text); ROLLBACK => ROLLBACK
        BEGIN; DISCARD TEMP; SELECT * FROM a => 42P01
        ROLLBACK; SELECT * FROM a => 1; 3

        CREATE TEMP TABLE emptied (n int) ON COMMIT DELETE ROWS => CREATE TABLE
        BEGIN; INSERT INTO emptied VALUES (1); SELECT * FROM emptied => 1
        COMMIT; SELECT count(*) FROM emptied => 0
        BEGIN; CREATE TEMP TABLE gone ON COMMIT DROP AS SELECT 1 AS n; CREATE TEMP VIEW above AS SELECT * FROM gone; SELECT * FROM above => 1
        COMMIT; SELECT * FROM gone => 42P01
        SELECT * FROM above => 42P01
        BEGIN; DISCARD TEMP; CREATE TEMP TABLE b (n int) ON COMMIT PRESERVE ROWS; INSERT INTO b VALUES (1); COMMIT; SELECT * FROM b => 1
        SELECT * FROM a => 42P01")
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_permanent_depends_on_a_temporary_object() {
    run("
        CREATE TEMP TABLE a (n int); CREATE OR REPLACE TEMP VIEW v (x) AS SELECT id FROM t UNION SELECT n FROM a => CREATE VIEW
        CREATE VIEW w AS SELECT * FROM a => 42P16
        CREATE MATERIALIZED VIEW w AS SELECT * FROM pg_temp.v => 42P16
        CREATE OR REPLACE MATERIALIZED VIEW total AS SELECT sum(n) AS n FROM a => 42P16
        SUBSCRIBE v => 0A000
        ALTER TABLE a SET SCHEMA public => 0A000
        ALTER TABLE t SET SCHEMA pg_temp => 0A000
        CREATE TEMP TABLE public.b (n int) => 42P16
        CREATE TABLE b (n int) ON COMMIT DROP => 42P16
        CREATE TEMP TABLE b (n int) FROM TOPIC t => 42P16
        CREATE TEMP TABLE b (n int) WITH (topic = 't') => 42P16
        CREATE MATERIALIZED VIEW pg_temp.m AS SELECT 1 => 42939
        DROP SCHEMA pg_temp CASCADE => 2BP01
        ALTER SCHEMA pg_temp RENAME TO kept => 42939

        DROP TABLE a => 2BP01
        ALTER TABLE t RENAME TO u => ALTER TABLE
        ALTER TABLE a RENAME TO b => ALTER TABLE
        SELECT x FROM v => 1; 2
        DROP TABLE u CASCADE => DROP TABLE
        SELECT x FROM v => 42P01")
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn they_belong_to_one_session_and_never_reach_the_log() {
    let node = Node::start().await;
    let mut first = node.client();
    let mut second = node.client();
    run_in(
        &mut first,
        "CREATE TEMP TABLE a AS SELECT 1 AS n; CREATE TEMP VIEW v AS SELECT n FROM a; SELECT * FROM v => 1",
    )
    .await;
    run_in(
        &mut second,
        "SELECT * FROM pg_temp.a => 42P01
         SELECT count(*) FROM pg_class WHERE relname IN ('a', 'v') => 0
         CREATE TEMP TABLE a AS SELECT 2 AS n; SELECT * FROM a => 2",
    )
    .await;

    assert_eq!(first.rows("SELECT * FROM v").await, ["1"]);
    assert_eq!(node.shard.definitions().all().count(), 0);
    assert!(node.shard.catalog().topics().all(|topic| !topic.name.as_str().contains("pg_temp")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_that_the_log_refuses_also_undoes_the_temporary_changes() {
    let node = Node::start().await;
    let mut first = node.client();
    let mut second = node.client();
    first.done("CREATE TABLE t (id int PRIMARY KEY); CREATE TEMP TABLE a (n int)").await;
    first.done("BEGIN; INSERT INTO a VALUES (1); CREATE TEMP TABLE b (n int); INSERT INTO t VALUES (1)").await;
    second.done("INSERT INTO t VALUES (1)").await;

    run_in(&mut first, "COMMIT => 40001\n SELECT count(*) FROM a => 0\n SELECT * FROM b => 42P01").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_view_reads_with_the_current_rights_of_its_session() {
    let (node, _, mut admin) = secured().await;
    let mut ann = user(&node, "ann");
    run_in(
        &mut ann,
        "CREATE TEMP TABLE a (n int PRIMARY KEY); INSERT INTO a VALUES (1); UPDATE a SET n = 2; SELECT * FROM a => 2
         ALTER TABLE a RENAME TO b; ALTER TABLE b ADD c int; COMMENT ON TABLE b IS 'mine'; TRUNCATE b; DROP TABLE b => DROP TABLE
         CREATE TEMP VIEW v AS SELECT id FROM orders => 42501
         CREATE TEMP TABLE b AS SELECT id FROM orders => 42501
         CREATE TEMP TABLE b (LIKE orders) => 42P01",
    )
    .await;

    admin.done("GRANT SELECT ON orders TO ann").await;
    ann.done("CREATE TEMP VIEW v AS SELECT id FROM orders; CREATE TEMP VIEW w AS SELECT count(*) FROM v").await;
    admin.done("ALTER TABLE orders RENAME TO sold").await;
    run_in(&mut ann, "PREPARE p AS SELECT * FROM w; EXECUTE p => 3").await;

    admin.done("ALTER TABLE sold ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON sold USING (id = 1)").await;
    run_in(&mut ann, "EXECUTE p => 1").await;

    admin.done("REVOKE SELECT ON sold FROM ann").await;
    run_in(&mut ann, "SELECT * FROM w => 42501\n EXECUTE p => 42501").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sessions_of_a_user_share_one_limit_and_free_their_space() {
    let options = SqlOptions { temporary_bytes_per_user_max: 3_000_000, ..Node::options() };
    let node = Node::with_options(options).await;
    let administrator = PutUser { administrator: Some(true), ..PutUser::new("admin") };
    node.sql.access().internal().put_user(administrator).await.unwrap();

    let fill = "CREATE TEMP TABLE a AS SELECT repeat('x', 100000) AS x FROM generate_series(1, 20)";
    let mut first = user(&node, "ann");
    let mut second = user(&node, "ann");
    first.done(fill).await;
    assert_eq!(first.rows("SELECT sum(length(x)) FROM a").await, ["2000000"]);
    assert_eq!(second.error(fill).await.sqlstate, "53400");
    user(&node, "bob").done(fill).await;

    // The updates write more than the limit, but replace what they have written.
    drop(first);
    second
        .done("CREATE TEMP TABLE k (id int PRIMARY KEY, x text); INSERT INTO k VALUES (0, ''), (1, ''), (2, '')")
        .await;
    second.done("DELETE FROM k WHERE id = 0").await;
    for letter in 'a'..='h' {
        second.done(&format!("UPDATE k SET x = repeat('{letter}', 500000) WHERE id = 1")).await;
    }
    assert_eq!(second.sorted("SELECT id, left(x, 1) FROM k").await, ["1|h", "2|"]);
    assert_eq!(second.error("INSERT INTO k VALUES (2, '')").await.sqlstate, "23505");
    second.done("DISCARD TEMP").await;
    second.done(fill).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_follows_rows_through_a_temporary_table() {
    let (node, topic, mut client) = Node::with_orders().await;
    client.done("CREATE TEMP TABLE a AS SELECT id FROM orders; CREATE TEMP TABLE b AS SELECT id FROM a").await;
    client.done("CREATE TABLE kept AS SELECT id FROM b").await;

    let kept = node.shard.catalog().topic("kept").cloned().unwrap();
    assert_eq!(Vec::from_iter(kept.derived_from.iter().map(|(name, ..)| name)), ["orders"]);

    let rules = vec![ErasureRule::new(topic, "orders", &[Selector::Key("1".into())])];
    node.propose(Erase(Erasure { id: uuid::Uuid::new_v4(), rules, ..Erasure::default() }).into()).await;
    run_in(&mut client, "SELECT * FROM b => 55000\n TRUNCATE b; SELECT count(*) FROM b => 0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_frees_the_rows_of_an_idle_session_before_it_is_reported() {
    let options = SqlOptions { temporary_bytes_per_user_max: 3_000_000, ..Node::options() };
    let node = Node::with_options(options).await;
    let topic = node.topic("orders").await;
    node.order(topic, 1, "ann", "1").await;
    let administrator = PutUser { administrator: Some(true), ..PutUser::new("admin") };
    node.sql.access().internal().put_user(administrator).await.unwrap();
    node.client().done(&format!("{ORDERS}; GRANT SELECT ON orders TO ann")).await;

    let copy = "CREATE TEMP TABLE a AS SELECT repeat(customer, 30000) AS x FROM orders, generate_series(1, 20)";
    let fill = "CREATE TEMP TABLE a AS SELECT repeat('x', 100000) AS x FROM generate_series(1, 20)";
    let mut idle = user(&node, "ann");
    let mut other = user(&node, "ann");
    idle.done(copy).await;
    idle.done("BEGIN; INSERT INTO a VALUES (''); TRUNCATE a").await;
    assert_eq!(other.error(fill).await.sqlstate, "53400");

    let rules = vec![ErasureRule::new(topic, "orders", &[Selector::Key("1".into())])];
    let (lsn, _) = node.propose(Erase(Erasure { id: uuid::Uuid::new_v4(), rules, ..Erasure::default() }).into()).await;
    while !node.shard.own_locations().iter().any(|report| report.place == "views" && report.done >= lsn) {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    other.done(fill).await;
    run_in(&mut idle, "ROLLBACK; SELECT * FROM a => 55000\n TRUNCATE a; SELECT count(*) FROM a => 0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_table_is_shown_without_a_topic() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("CREATE TEMP TABLE t (a int)").await;
    assert_eq!(client.rows("SHOW TABLES").await, ["pg_temp|t|"]);
    assert_eq!(client.rows("SHOW CREATE TABLE t").await, [r#"pg_temp.t|CREATE TEMP TABLE "pg_temp".t (a int)"#]);
}
