//! Runs pgbench upstream, with a source, tables and a view in Daybook, and kills both sides at random. After each kill
//! the tables must be equal, and the view must never show a partial transaction.

use std::process::Stdio;
use std::time::Duration;

use daybook_test_harness::postgres::Postgres;
use daybook_test_harness::{Cluster, Launch, Server};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_postgres::Client;

use crate::capture::harness::{catch_up, create_source, daybook, rows, rows_from_records, upstream};

/// The default number of kills. Override with `DAYBOOK_CAPTURE_KILLS`.
const KILLS: u32 = 6;

/// Each with its columns, the key first.
const TABLES: [(&str, &[&str]); 3] = [
    ("pgbench_accounts", &["aid", "bid", "abalance", "filler"]),
    ("pgbench_tellers", &["tid", "bid", "tbalance", "filler"]),
    ("pgbench_branches", &["bid", "bbalance", "filler"]),
];

/// Each pgbench transaction adds the same amount to all three sums.
const BALANCE: &str = "CREATE MATERIALIZED VIEW balance AS SELECT a.s a, t.s t, b.s b
    FROM (SELECT sum(abalance) s FROM pgbench_accounts) a, (SELECT sum(tbalance) s FROM pgbench_tellers) t,
         (SELECT sum(bbalance) s FROM pgbench_branches) b";

async fn check_balance(here: &Client) {
    let row = rows(here, "SELECT a, t, b FROM balance").await.pop().expect("sums are one row");
    let sums: Vec<_> = row.split('|').collect();
    assert!(sums.iter().all(|sum| sum == &sums[0]), "half a transaction: {row}");
}

/// Asserts that Daybook's tables equal PostgreSQL's. With `by_records`, also checks the tables that a Kafka client
/// reconstructs from the topics.
async fn compare(server: &Server, postgres: &Postgres, by_records: bool) {
    let there = upstream(postgres).await;
    let here = daybook(server).await;
    catch_up(&there, &here).await;
    check_balance(&here).await;
    for (table, columns) in TABLES {
        let all = format!("SELECT {} FROM {table} ORDER BY {}", columns.join(", "), columns[0]);
        let kept = rows(&there, &all).await;
        assert_same(table, &rows(&here, &all).await, &kept);
        if by_records {
            let topic = format!("shop.public.{table}");
            let bootstrap = server.kafka().to_owned();
            let rows_from_records =
                tokio::task::spawn_blocking(move || rows_from_records(&bootstrap, &topic, columns)).await.unwrap();
            assert_same(&format!("records of {table}"), &rows_from_records, &kept);
        }
    }
}

fn assert_same(what: &str, found: &[String], kept: &[String]) {
    let differs = found.iter().zip(kept).find(|(found, kept)| found != kept);
    assert_eq!((found.len(), differs), (kept.len(), None), "{what}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn tables_match_after_either_side_is_killed() {
    let postgres = Postgres::start(&["max_connections=50"]);
    postgres.run("pgbench", &["--initialize", "--quiet", "--scale=1", "postgres"]);
    let data = tempfile::tempdir().unwrap();
    let mut server: Server = Launch::on(data.path()).reserve_ports().start().unwrap();
    let here = daybook(&server).await;
    here.batch_execute(&create_source(&postgres, "")).await.unwrap();
    for (table, _) in TABLES {
        here.batch_execute(&format!("CREATE TABLE {table} FROM SOURCE shop TABLE {table}")).await.unwrap();
    }
    catch_up(&upstream(&postgres).await, &here).await;
    here.batch_execute(BALANCE).await.unwrap();

    let kills = std::env::var("DAYBOOK_CAPTURE_KILLS").map_or(KILLS, |kills| kills.parse().unwrap());
    let mut random = StdRng::seed_from_u64(11);
    for _ in 0..kills {
        let mut pgbench = postgres.program("pgbench");
        pgbench.args(["--client=4", "--time=2", "--no-vacuum", "postgres"]);
        let mut pgbench = pgbench.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        tokio::time::sleep(Duration::from_millis(random.random_range(100..1800))).await;
        if random.random_bool(0.7) {
            let launch = Launch::on(data.path()).at(&server);
            server.kill();
            server = launch.start().unwrap();
        } else {
            postgres.crash();
        }
        let here = daybook(&server).await;
        // pgbench exits early if its database is killed.
        while pgbench.try_wait().unwrap().is_none() {
            check_balance(&here).await;
        }
        compare(&server, &postgres, false).await;
    }
    compare(&server, &postgres, true).await;
    let there = upstream(&postgres).await;
    let here = daybook(&server).await;
    let history = "SELECT count(*) FROM pgbench_history";
    let records = "SELECT records FROM daybook.topics WHERE name = 'shop.public.pgbench_history'";
    assert_eq!(rows(&here, records).await, rows(&there, history).await, "a table without a key has each row once");
}

/// With these settings of the database, the frozen leader would keep the slot permanently.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_gets_the_slot_of_a_frozen_one() {
    let postgres = Postgres::start(&["wal_sender_timeout=0"]);
    let data = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(Launch::on(data.path()).set("wal.segment_bytes", "1MiB"), 3);
    let there = upstream(&postgres).await;
    let here = daybook(cluster.member(cluster.leader())).await;
    rows(&there, "CREATE TABLE items (id int PRIMARY KEY); INSERT INTO items VALUES (1)").await;
    rows(&here, &create_source(&postgres, "")).await;
    catch_up(&there, &here).await;

    let frozen = cluster.take(cluster.leader());
    let frozen_at = std::time::Instant::now();
    frozen.signal(rustix::process::Signal::STOP);
    rows(&there, "INSERT INTO items VALUES (2)").await;
    let here = daybook(cluster.member(cluster.leader())).await;
    catch_up(&there, &here).await;
    println!("the source resumed after {:?}", frozen_at.elapsed());

    assert_eq!(rows(&here, "SELECT records FROM daybook.topics WHERE name = 'shop.public.items'").await, ["2"]);
}
