//! Limits, join keys and conditions on time read few rows from the column cache, and never change an answer.

use daybook_table::column_cache::CacheOptions;

use crate::changing_views::wait_for;
use crate::harness::{Client, Node};

/// More than a batch, because a smaller scan reads all its rows before it returns any.
const ROWS: usize = 9000;
const CHUNK_ROWS: usize = 1000;

/// `log` has its rows in the order of their times, and `keyed` in the order of random keys.
const TABLES: [(&str, &str); 2] = [("log", "id uuid"), ("keyed", "id uuid PRIMARY KEY")];
const PERSONS: &str =
    "CREATE TABLE persons AS SELECT i::bigint AS id, 'person ' || i AS name FROM generate_series(0, 999) i";

/// Each of these reads less than a quarter of the rows of `{}`.
const CHEAP: [&str; 12] = [
    "SELECT n, at FROM {} ORDER BY at DESC LIMIT 3",
    "SELECT n FROM {} ORDER BY at LIMIT 3 OFFSET 2",
    "SELECT n FROM {} WHERE kind = 'kind 1' ORDER BY at DESC LIMIT 3",
    "SELECT n FROM {} ORDER BY person DESC, n LIMIT 12",
    "SELECT n FROM {} ORDER BY score DESC NULLS LAST, n LIMIT 3",
    "SELECT n FROM {} WHERE score IS NOT NULL ORDER BY score DESC, n LIMIT 3",
    "SELECT id::text, n FROM {} e ORDER BY e.id LIMIT 3",
    "SELECT count(*), sum(n), max(tags[1]) FROM {} WHERE at >= '2026-01-07 00:00Z'",
    "SELECT count(*), sum(n) FROM {} WHERE page = 'page 0'",
    "SELECT count(*), sum(n) FROM {} WHERE page IN ('page 3', 'page 17') AND at >= '2026-01-03 00:00Z'",
    "SELECT n FROM {} e JOIN persons p ON p.id = e.person WHERE p.name = 'person 7' ORDER BY n + 0",
    "SELECT c FROM (SELECT person, count(*) AS c FROM {} GROUP BY 1) e JOIN persons p ON p.id = e.person WHERE p.name = 'person 7'",
];

/// In these, a hint that reaches too far or omits too much would change the answer.
const DELICATE: [&str; 12] = [
    "SELECT n FROM {} ORDER BY score DESC, n DESC LIMIT 3",
    "SELECT n FROM {} ORDER BY score NULLS FIRST, n LIMIT 3",
    "SELECT n FROM {} ORDER BY kind, n DESC LIMIT 3",
    "SELECT n FROM {} WHERE n % 1000 = 1 ORDER BY at DESC LIMIT 5",
    "SELECT n, rank FROM (SELECT n, at, rank() OVER (ORDER BY n) FROM {}) e ORDER BY at DESC LIMIT 3",
    "SELECT person, count(*) FROM {} GROUP BY 1 ORDER BY 1 DESC LIMIT 3",
    "SELECT n FROM (SELECT * FROM {} ORDER BY at LIMIT 20) e JOIN persons p ON p.id = e.person WHERE p.name = 'person 7' ORDER BY 1",
    "SELECT n, name FROM {} e JOIN persons p ON p.id = e.score ORDER BY at DESC LIMIT 3",
    "SELECT p.id, n FROM persons p LEFT JOIN {} e ON p.id = e.n - 8500 ORDER BY at DESC, p.id LIMIT 3",
    "SELECT count(*) FROM {} e LEFT JOIN (SELECT * FROM persons WHERE name = 'person 7') p ON p.id = e.person",
    "SELECT count(*) FROM (VALUES (7), (NULL)) v(s) JOIN {} e ON s IS NOT DISTINCT FROM score",
    "SELECT count(*) FROM persons WHERE name = 'person 7' AND id + 100000 NOT IN (SELECT score FROM {})",
];

async fn filled(node: &Node) -> Client {
    let mut client = node.client();
    client.done(PERSONS).await;
    for (table, id) in TABLES {
        let columns = "n int, at timestamptz, person int, kind text, score int, tags int[], page text";
        let values = "md5(i::text)::uuid, i, timestamptz '2026-01-01 00:00Z' + i * interval '1 minute', i % 1000, \
            'kind ' || i % 3, CASE WHEN i % 5 > 0 THEN i * 7919 % 9001 END, ARRAY[i, NULL], 'page ' || nullif(i % 30, 1)";
        client.done(&format!("CREATE TABLE {table} ({id}, {columns})")).await;
        client.done(&format!("INSERT INTO {table} SELECT {values} FROM generate_series(1, {ROWS}) i")).await;
    }
    client
}

/// The most rows that a scan of the query has taken from chunks.
async fn rows_from_chunks(client: &mut Client, query: &str) -> f64 {
    let plan = client.rows(&format!("EXPLAIN ANALYZE {query}")).await.join("\n");
    let counts = plan.split("rows_from_chunks=").skip(1).map(|rest| {
        let count = rest.split([',', ']']).next().unwrap();
        count.strip_suffix(" K").map_or_else(|| count.parse().unwrap(), |count| count.parse::<f64>().unwrap() * 1000.0)
    });
    let is_index_scan = plan.contains("Key scan on keyed");
    counts.reduce(f64::max).or(is_index_scan.then_some(0.0)).expect(&plan)
}

#[tokio::test(flavor = "multi_thread")]
async fn few_rows_are_read_and_no_answer_changes() {
    let plain = Node::with_cache(CacheOptions { disk_bytes_max: 0, ..CacheOptions::default() }).await;
    let cached = Node::with_cache(CacheOptions::immediate(CHUNK_ROWS)).await;
    let (mut plain, mut cached) = tokio::join!(filled(&plain), filled(&cached));

    for (table, _) in TABLES {
        for query in CHEAP.iter().chain(&DELICATE).map(|query| query.replace("{}", table)) {
            assert_eq!(cached.rows(&query).await, plain.rows(&query).await, "{query}");
        }
        for query in CHEAP.map(|query| query.replace("{}", table)) {
            let rows = rows_from_chunks(&mut cached, &query).await;
            assert!(rows < ROWS as f64 / 4.0, "{query} has read {rows} rows");
        }
    }

    // The chunks now begin with removed rows, and lack the newest one.
    let changes = "DELETE FROM keyed WHERE n > 8900; UPDATE keyed SET at = '2027-01-01 00:00Z', person = 7 WHERE n = 1";
    plain.done(changes).await;
    cached.done(changes).await;
    for query in CHEAP.map(|query| query.replace("{}", "keyed")) {
        assert_eq!(cached.rows(&query).await, plain.rows(&query).await, "{query}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_select_list_is_computed_only_for_the_first_rows() {
    let node = Node::start().await;
    let mut client = node.client();
    client.done("CREATE TABLE t AS SELECT i AS n FROM generate_series(0, 9) i").await;

    // The row with 0 would fail.
    for query in [
        "SELECT n, 72 / n FROM t ORDER BY n DESC LIMIT 2",
        "SELECT n, 72 / n FROM t ORDER BY -n LIMIT 2",
        "SELECT m - 1, q FROM (SELECT n + 1 AS m, 72 / n AS q FROM t) s ORDER BY m DESC LIMIT 2",
    ] {
        assert_eq!(client.rows(query).await, ["9|8", "8|9"], "{query}");
    }

    // A volatile key is computed once for each row, so the result has the values by which the rows were chosen.
    let largest = "SELECT random() AS r, i * 2 FROM generate_series(1, 1000) i ORDER BY r DESC LIMIT 20";
    assert_eq!(client.rows(&format!("SELECT min(r) > 0.8 FROM ({largest}) s")).await, ["true"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loaded_table_gets_its_chunks_without_a_query() {
    let node = Node::with_cache(CacheOptions { is_immediate: false, ..CacheOptions::immediate(100) }).await;
    let mut client = node.client();
    for (table, rows) in [("small", 40), ("large", 300)] {
        client.done(&format!("CREATE TABLE {table} (id int PRIMARY KEY)")).await;
        client.done(&format!("INSERT INTO {table} SELECT generate_series(1, {rows})")).await;
    }

    let cached = "SELECT name, cache_rows FROM daybook.tables WHERE cache_rows > 0";
    wait_for(&mut client, cached, &["large|300"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_with_ascending_keys_gets_chunks_while_it_runs() {
    let node = Node::with_cache(CacheOptions { is_immediate: false, ..CacheOptions::immediate(100) }).await;
    let mut client = node.client();
    client.done("CREATE TABLE t (id int PRIMARY KEY)").await;

    let mut rows = 0;
    while client.rows("SELECT name FROM daybook.tables WHERE cache_rows > 0").await.is_empty() {
        assert!(rows < 100_000, "the load has no chunk yet");
        client.done(&format!("INSERT INTO t SELECT generate_series({rows} + 1, {rows} + 50)")).await;
        rows += 50;
    }

    client.done("DELETE FROM t WHERE id = 7").await;
    let expected = format!("{}|{}", rows - 1, rows * (rows + 1) / 2 - 7_i64);
    assert_eq!(client.rows("SELECT count(*), sum(id) FROM t").await, [expected]);
}
