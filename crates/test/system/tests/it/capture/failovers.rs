//! The tables equal the database after it has failed over, was restored, or has lost the slot.

use daybook_test_harness::postgres::Postgres;
use tokio_postgres::Client;

use crate::capture::harness::{Pair, TEST_TIMEOUT, catch_up, rows, upstream};

const SETUP: &str = "CREATE TABLE t (id int PRIMARY KEY, origin text); INSERT INTO t VALUES (0, 'common')";
const TOTALS: &str = "SELECT origin, count(*) FROM t GROUP BY origin";

async fn start() -> Pair {
    let pair = Pair::start(SETUP, "").await;
    rows(&pair.here, "CREATE TABLE t FROM SOURCE shop TABLE t").await;
    pair
}

async fn insert(database: &Client, first: u32, count: u32, origin: &str) {
    rows(database, &format!("INSERT INTO t SELECT generate_series({first}, {first} + {count} - 1), '{origin}'")).await;
}

async fn connect_to(pair: &Pair, servers: &[&Postgres]) {
    let hosts = Vec::from_iter(servers.iter().map(|server| format!("127.0.0.1:{}", server.port()))).join(",");
    rows(&pair.here, &format!("ALTER SOURCE shop SET (connection = 'postgresql://postgres@{hosts}/postgres')")).await;
}

async fn expect_warning(pair: &Pair, words: &str) {
    pair.expect(&format!("SELECT state FROM daybook.sources WHERE warnings LIKE '%{words}%'"), &["streaming"]).await;
}

async fn wait_until(database: &Client, condition: &str) {
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
    while rows(database, &format!("SELECT {condition} FROM pg_sleep(0.02)")).await != ["t"] {
        assert!(tokio::time::Instant::now() < deadline, "{condition}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_failover_that_loses_transactions_causes_a_comparison() {
    let mut pair = start().await;
    let second = pair.postgres.standby();
    connect_to(&pair, &[&second, &pair.postgres]).await;
    insert(&upstream(&pair.postgres).await, 1, 10, "first").await;
    pair.expect(TOTALS, &["common|1", "first|10"]).await;

    pair.there = upstream(&second).await;
    wait_until(&pair.there, "(SELECT count(*) FROM t) = 11").await;
    pair.postgres.stop();
    rows(&pair.there, "SELECT pg_promote()").await;
    insert(&pair.there, 100, 10, "second").await;
    pair.agree(TOTALS).await;
    catch_up(&pair.there, &pair.here).await;
    pair.expect("SELECT warnings FROM daybook.sources", &["NULL"]).await;

    let third = second.standby();
    pair.there = upstream(&third).await;
    rows(&pair.there, "SELECT pg_promote()").await;
    insert(&upstream(&second).await, 200, 10, "lost").await;
    pair.expect("SELECT count(*) FROM t WHERE origin = 'lost'", &["10"]).await;
    insert(&pair.there, 205, 1000, "third").await;
    connect_to(&pair, &[&third]).await;
    pair.agree(TOTALS).await;
    expect_warning(&pair, "timeline 3 lacks transactions").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_disk_and_a_lost_slot_are_repaired_but_another_database_needs_consent() {
    let mut pair = start().await;
    let restored = pair.postgres.copy();
    insert(&upstream(&pair.postgres).await, 1, 10, "lost").await;
    pair.expect(TOTALS, &["common|1", "lost|10"]).await;

    // The copy has the same identifier, timeline and slot, and its WAL is longer than the original's.
    pair.there = upstream(&restored).await;
    insert(&pair.there, 5, 3, "restored").await;
    rows(&pair.there, "SELECT pg_switch_wal()").await;
    insert(&pair.there, 20, 3, "restored").await;
    connect_to(&pair, &[&restored]).await;
    pair.agree(TOTALS).await;
    expect_warning(&pair, "differs from what the source has read").await;

    rows(&pair.here, "ALTER SOURCE shop PAUSE").await;
    pair.expect("SELECT state FROM daybook.sources", &["paused"]).await;
    wait_until(&pair.there, "(SELECT NOT active FROM pg_replication_slots)").await;
    rows(&pair.there, "SELECT pg_drop_replication_slot('daybook_shop'); DELETE FROM t WHERE id = 20").await;
    rows(&pair.here, "ALTER SOURCE shop RESUME").await;
    pair.agree(TOTALS).await;
    expect_warning(&pair, "daybook_shop no longer exists").await;
    expect_warning(&pair, "has compared its tables").await;

    rows(&pair.there, "CREATE DATABASE other").await;
    restored.run("psql", &["--dbname=other", "--command", &SETUP.replace("common", "other")]);
    rows(&pair.here, &format!("ALTER SOURCE shop SET (connection = '{} dbname=other')", restored.connection())).await;
    pair.expect("SELECT state FROM daybook.sources WHERE reason LIKE '%another database%'", &["stopped"]).await;
    pair.agree(TOTALS).await;

    let remedy = rows(&pair.here, "SELECT remedy FROM daybook.sources").await.remove(0);
    rows(&pair.here, remedy.split_once(" run ").unwrap().1).await;
    pair.expect(TOTALS, &["other|1"]).await;
}
