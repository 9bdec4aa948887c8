//! Conditions on every type give the same rows with and without the column cache, and skip chunks.

use daybook_table::column_cache::CacheOptions;

use crate::changing_views::wait_for;
use crate::harness::{Client, Node};

const TABLE: &str = "CREATE TABLE t (id INT, big BIGINT, f FLOAT8, r REAL, n NUMERIC, m NUMERIC(10,2), d DATE, ts TIMESTAMP, \
    tz TIMESTAMPTZ, s TEXT, b BOOLEAN, i INTERVAL, j JSONB, a INT[], y BYTEA)";

/// Each two rows become a chunk.
const ROWS: [&str; 8] = [
    "1, -9223372036854775807, '-Infinity', '-0', '-Infinity', -1.25, '-infinity', '-infinity', '-infinity', '', false, '-1 day', '1.0', '{}', ''",
    "2, -5, '-0', 0.1, -2.50, 0, '2020-01-01', '2020-01-01 23:30', '2020-01-01 23:30Z', 'a', false, '24 hours', '1', '{1}', '\\x00'",
    "3, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL",
    "4, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL",
    "5, 7, 1.5, 2.5, 2.5, 2.50, '2020-01-02', '2020-01-02', '2020-01-02 00:00Z', repeat('é', 40) || 'a', true, '1 day', '[]', '{1,NULL}', '\\xff'",
    "6, 900, 2.5, 3, 2.500, 2.51, '2020-03-01', '2020-03-01', '2020-03-01 00:00Z', repeat('é', 40) || 'z', true, '1 mon', 'null', '{2}', '\\xffff'",
    "7, 901, 3, 4, 100, 99, '2021-01-01', '2021-01-01', '2021-01-01 00:00Z', 'z%', NULL, '1 year', '\"a\"', NULL, NULL",
    "8, 9223372036854775807, 'NaN', 'NaN', 'NaN', 100, 'infinity', 'infinity', 'infinity', 'zz', true, '2 years', '{}', '{3}', '\\x01'",
];

/// Each column with the values that it is compared with, in all ways.
const COMPARED: [(&str, &[&str]); 13] = [
    ("id", &["2.5", "5000000000"]),
    ("big", &["7", "9223372036854775807"]),
    ("f", &["0", "'NaN'", "100"]),
    ("r", &["0", "2.5"]),
    ("n", &["2.5", "'NaN'"]),
    ("m", &["2.505", "0"]),
    ("d", &["timestamp '2020-01-01 12:00'", "timestamptz '2020-01-01 15:00Z'", "timestamp 'infinity'"]),
    ("ts", &["timestamptz '2020-01-01 15:00Z'"]),
    ("ts::date", &["'2020-01-01'", "'infinity'"]),
    ("tz::date", &["'2020-01-02'", "'-infinity'"]),
    ("s", &["repeat('é', 40) || 'z'"]),
    ("i", &["'1 day'"]),
    ("j", &["'1'"]),
];

/// Conditions that must also skip a chunk with values.
const SKIPPING: [&str; 12] = [
    "id IN (1, 2, 20, 30, 40)",
    "id = ANY (ARRAY[5, NULL])",
    "id = 1 OR big = 7",
    "big = 8",
    "f < 0",
    "n BETWEEN 2 AND 3",
    "m > 2.505",
    "d >= date '2020-01-01' + interval '3 months' AND id > 0",
    "ts > timestamptz '2020-06-01 00:00Z'",
    "s LIKE 'a%'",
    "NOT b",
    "y = '\\x02'",
];

async fn filled(node: &Node) -> Client {
    let mut client = node.client();
    client.done(TABLE).await;
    for rows in ROWS.chunks(2) {
        client.done(&format!("INSERT INTO t VALUES ({})", rows.join("), ("))).await;
    }
    client.done("SET TimeZone = 'Asia/Tokyo'").await;
    client
}

async fn explained(client: &mut Client, condition: &str) -> String {
    client.rows(&format!("EXPLAIN ANALYZE SELECT id FROM t WHERE {condition}")).await.join("\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_are_skipped_only_if_no_row_matches() {
    let plain = Node::start().await;
    let cached = Node::with_cache(CacheOptions::immediate(2)).await;
    let mut plain = filled(&plain).await;
    let mut cached = filled(&cached).await;
    assert_eq!(cached.sorted("SELECT * FROM t").await, plain.sorted("SELECT * FROM t").await);

    let mut conditions = Vec::from_iter(SKIPPING.into_iter().chain(["s IS NULL", "a IS NOT NULL"]).map(str::to_owned));
    for (column, values) in COMPARED {
        conditions.extend(values.iter().flat_map(|value| ["<", "=", ">"].map(|op| format!("{column} {op} {value}"))));
    }
    for condition in conditions {
        let query = format!("SELECT id FROM t WHERE {condition}");
        assert_eq!(cached.sorted(&query).await, plain.sorted(&query).await, "{condition}");
    }

    for condition in SKIPPING {
        let plan = explained(&mut cached, condition).await;
        assert!((2..=4).any(|count| plan.contains(&format!("chunks_skipped={count}"))), "{condition}: {plan}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_size_of_the_cache_is_shown_and_a_drop_frees_it() {
    let node = Node::with_cache(CacheOptions::immediate(2)).await;
    let mut client = filled(&node).await;
    assert!(explained(&mut client, "id = 5").await.contains("chunks_read=1"));

    let usage = "SELECT cache_bytes > 0, cache_rows, cache_coverage > 0.5 FROM daybook.tables";
    wait_for(&mut client, usage, &["true|8|true"]).await;

    client.done("DROP TABLE t").await;
    while node.column_cache.sets().iter().any(|set| !set.chunks().is_empty()) {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}
