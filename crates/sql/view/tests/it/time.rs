//! Tests views that depend on time: time windows, watermarks and conditions on `now()`. The tests propose the
//! watermarks themselves, so that they decide which records are late.

use std::time::Duration;

use daybook_command::AdvanceWatermark;
use daybook_types::Lsn;
use daybook_view::ViewOptions;
use xxhash_rust::xxh3::xxh3_64;

use crate::harness::{Node, TEST_TIMEOUT, options};

const TABLES: [&str; 2] = [
    "CREATE TABLE t (k INT, n INT, at TIMESTAMP, WATERMARK FOR at AS at - INTERVAL '5' SECOND) FROM TOPIC t",
    "CREATE TABLE keyed (k INT, n INT, at TIMESTAMP) FROM TOPIC t ENVELOPE UPSERT",
];

/// None of these has state once its windows are closed.
const WINDOWS: [&str; 11] = [
    "SELECT window_start, k, count(DISTINCT n), max(n) FROM TUMBLE(t, at, '10 s') GROUP BY 1, 2",
    "SELECT array_agg(n ORDER BY n) FROM TUMBLE(t, at, '10 s', '3 s') GROUP BY window_start EMIT ON WINDOW CLOSE",
    "SELECT window_end, sum(n) FROM CUMULATE(t, at, '5 s', '20 s') GROUP BY window_start, window_end EMIT ON WINDOW CLOSE",
    "SELECT * FROM (SELECT *, row_number() OVER (PARTITION BY window_start ORDER BY c DESC, k) AS place FROM \
     (SELECT window_start, k, count(*) AS c FROM HOP(t, at, '4 s', '10 s') GROUP BY window_end, 1, 2) x) y \
     WHERE place = 1 EMIT ON WINDOW CLOSE",
    "SELECT n, sum(n) OVER (PARTITION BY window_end), rank() OVER (PARTITION BY window_end ORDER BY n) FROM TUMBLE(t, at, '10 s')",
    "SELECT a.n, b.k FROM TUMBLE(t, at, '5 s') a LEFT JOIN TUMBLE(t, at, '5 s') b ON a.window_end = b.window_end AND a.n = b.k",
    "SELECT k, window_start, window_end, count(*), sum(n) FROM SESSION(t PARTITION BY k, at, '4 s') GROUP BY 1, 2, 3",
    "SELECT window_start, count(*) FROM SESSION(t, at, '2 s') GROUP BY 1, window_end EMIT ON WINDOW CLOSE",
    "SELECT * FROM SESSION(t PARTITION BY k, at, '4 s') EMIT ON WINDOW CLOSE",
    "SELECT date_trunc('second', at), count(*) FROM t GROUP BY 1",
    "SELECT * FROM late_rows(t)",
];

async fn node() -> Node {
    let node = Node::start(ViewOptions { watermark_interval: Duration::MAX, chunk_records: 2, ..options() }).await;
    node.topic("t", 2).await;
    for table in TABLES {
        node.table(table).await;
    }
    node
}

async fn advance_watermark(node: &Node, seconds: i64) {
    let table = node.views.definitions().get("t").unwrap().table().unwrap().clone();
    let id = table.watermark_id(node.topic_id("t")).unwrap();
    let advance = AdvanceWatermark { table: table.name, id, time_us: seconds * 1_000_000, timely: Lsn(0)..Lsn(0) };
    assert!(node.shard.propose(advance).await.unwrap());
}

fn row(k: i64, n: i64, at_ms: i64) -> String {
    format!(r#"{{"k": {k}, "n": {n}, "at": {at_ms}}}"#)
}

/// Writes rows around the watermark, and then advances it.
async fn write_round(node: &Node, round: i64) {
    let random = |what: String, end: u64| (xxh3_64(format!("{round} {what}").as_bytes()) % end) as i64;
    let records = Vec::from_iter((0..8).map(|at| {
        let seconds = round * 6 + random(format!("at {at}"), 18) - 3;
        (random(format!("key {at}"), 12).to_string(), row(at % 2, random(format!("n {at}"), 3), seconds * 1000))
    }));

    let pairs = Vec::from_iter(records.iter().map(|(key, value)| (&key[..], Some(&value[..]))));
    node.append(node.topic_id("t"), round as i32 % 2, &pairs).await;
    advance_watermark(node, (round + 1) * 6).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn windows_equal_their_queries_and_keep_no_state_when_closed() {
    let node = node().await;
    // Retractions split these sessions.
    let selects = WINDOWS.into_iter().chain(["SELECT * FROM SESSION(keyed PARTITION BY k, at, '5 s')"]);
    let views = Vec::from_iter(selects.enumerate().map(|(at, select)| (format!("v{at}"), select)));
    for (name, select) in &views {
        node.view(&format!("CREATE MATERIALIZED VIEW {name} AS {select}")).await;
    }

    let from = node.shard.applied();
    for round in 0..6 {
        write_round(&node, round).await;
    }
    for (name, _) in &views {
        assert!(node.assert_equal(name, from).await > 2, "{name}");
    }

    let skipping = ViewOptions { steps_behind_max: 1, ..node.options.clone() };
    let write_more = async |node: &Node| {
        for round in 6..12 {
            write_round(node, round).await;
        }
    };
    let node = node.without_views(skipping, write_more).await;
    for (name, _) in &views {
        node.assert_equal(name, node.shard.applied()).await;
    }

    advance_watermark(&node, 1000).await;
    for (name, _) in &views[..WINDOWS.len()] {
        node.assert_equal(name, node.shard.applied()).await;
        let view = node.views.view(name).unwrap();
        until(name, async || view.status().operators.iter().all(|operator| operator.state_rows == 0)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_is_judged_at_its_commit_also_after_a_restart() {
    let node = node().await;
    let topic = node.topic_id("t");
    node.view("CREATE MATERIALIZED VIEW earlier AS SELECT n FROM t").await;

    let mut slow = node.transactional("slow").await;
    node.append_in(&mut slow, topic, 0, &[("", Some(&row(0, 1, 9999))), ("", Some(&row(0, 2, 10_000)))]).await;
    node.append(topic, 0, &[("", Some(&row(0, 3, 0)))]).await;
    advance_watermark(&node, 10).await;
    node.end(&slow, true).await;
    advance_watermark(&node, 20).await;
    assert_eq!(node.rows("earlier").await, ["2", "3"]);

    let node = node.kill().await;
    node.view("CREATE MATERIALIZED VIEW later AS SELECT n FROM t").await;
    assert_eq!(node.rows("later").await, ["2", "3"]);
    assert_eq!(node.batch("later", node.shard.applied()).await, ["2", "3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_enter_and_leave_at_the_lsn_that_moves_the_clock() {
    let node = node().await;
    let topic = node.topic_id("t");
    let other = node.topic("other", 1).await;
    node.view("CREATE MATERIALIZED VIEW stored AS SELECT * FROM keyed").await;
    let views = [
        ("recent", "SELECT n FROM t WHERE at BETWEEN now() - INTERVAL '20 ms' AND now()"),
        ("quiet", "SELECT k FROM keyed GROUP BY k HAVING max(at) + INTERVAL '10 ms' < now()"),
        ("pairs", "SELECT a.n FROM t a JOIN keyed b USING (k) WHERE greatest(a.at, b.at) > now()"),
        ("dependent", "SELECT n FROM stored WHERE now() <= at"),
        ("either", "SELECT n FROM t WHERE k = 1 OR at > date_bin(INTERVAL '50 ms', now())"),
    ];
    for (name, select) in views {
        node.view(&format!("CREATE MATERIALIZED VIEW {name} AS {select}")).await;
    }

    let from = node.shard.applied();
    for n in 0..8 {
        let at_ms = node.shard.cut().time.0 + n * n * 5;
        node.append(topic, 0, &[(&(n % 5).to_string(), Some(&row(n % 3, n, at_ms)))]).await;
        node.append(other, 0, &[("", None)]).await;
    }

    // One tick makes more rows due than a chunk has.
    let rows = Vec::from_iter((0..20).map(|n| row(0, 100 + n, node.shard.cut().time.0 + 200 + n)));
    node.append(topic, 0, &Vec::from_iter(rows.iter().map(|row| ("last", Some(row.as_str()))))).await;

    // Only ticks move the clock now.
    until("quiet", async || node.rows("quiet").await.len() == 3).await;
    for (name, _) in views {
        node.assert_equal(name, from).await;
    }
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let poll = async {
        while !holds().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, poll).await.expect(what);
}
