//! Random plans with `EMIT ON WINDOW CLOSE`, over inputs that are out of order and advance at different speeds.
//!
//! `FINALITY_SEED` chooses other plans and rows.

use std::collections::BTreeMap;
use std::time::Duration;

use arrow::util::display::array_value_to_string;
use daybook_command::{AdvanceWatermark, AppendBatch};
use daybook_record::{BatchBuilder, Compression};
use daybook_types::{Lsn, TimestampMs};
use daybook_view::ViewOptions;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::harness::Node;

/// Each table, and the number of rounds between two of its writes. The last one has keys.
const TABLES: [(&str, i64); 3] = [("fast", 1), ("slow", 2), ("versions", 4)];
const ROUND_SECONDS: i64 = 12;
/// The input repeats after this many rounds, so the sizes of the state can be compared.
const PERIOD_ROUNDS: i64 = 4;

/// Each operator reads and returns the columns `k`, `n` and `at`. `$a` and `$b` are its inputs.
const OPERATORS: [&str; 17] = [
    "SELECT k, n, at FROM $a a WHERE n <> 1 UNION ALL SELECT k, n, at - INTERVAL '2 s' FROM $b b",
    "SELECT a.k, b.n, b.at FROM $a a JOIN $b b ON $near",
    "SELECT a.k, b.n, a.at FROM $a a, $b b WHERE $near",
    "SELECT a.k, b.n, a.at FROM $a a LEFT JOIN $b b ON $near",
    "SELECT b.k, a.n, b.at FROM $a a RIGHT JOIN $b b ON $near EMIT ON WINDOW CLOSE",
    "SELECT k, n, at FROM $a a WHERE NOT EXISTS (SELECT 1 FROM $b b WHERE $near AND a.n = b.n)",
    "SELECT k, n, at FROM $a a WHERE EXISTS (SELECT 1 FROM $b b WHERE $near)",
    "SELECT a.k, b.n, a.at FROM $a a ASOF LEFT JOIN $b b ON a.k = b.k AND a.at >= b.at",
    "SELECT a.k, v.n, a.at FROM $a a LEFT JOIN versions FOR SYSTEM_TIME AS OF a.at v ON v.k = a.k",
    "SELECT a.k, max(v.n) AS n, window_end AS at FROM TUMBLE($a, at, '6 s') a \
     LEFT JOIN versions FOR SYSTEM_TIME AS OF a.at v ON v.k = a.k GROUP BY 1, 3",
    "SELECT k, count(*)::int % 5 AS n, window_start AS at FROM HOP($a, at, '3 s', '6 s') GROUP BY 1, 3",
    "SELECT k, min(n) AS n, window_end AS at FROM SESSION($a PARTITION BY k, at, '1 s') GROUP BY 1, 3",
    "SELECT a.k, b.n, a.window_end AS at FROM TUMBLE($a, at, '4 s') a \
     LEFT JOIN TUMBLE($b, at, '4 s') b ON a.k = b.k AND a.window_start = b.window_start",
    "SELECT k, n, window_start AS at FROM (SELECT *, row_number() OVER (PARTITION BY window_end ORDER BY n, k) AS place \
     FROM TUMBLE($a, at, '6 s')) ranked WHERE place <= 2",
    "SELECT DISTINCT k, n, at FROM $a a",
    "SELECT DISTINCT ON (k, n) k, n, at FROM (SELECT * FROM $a a EMIT ON WINDOW CLOSE) a ORDER BY k, n, at",
    "SELECT k, (sum(n) OVER (PARTITION BY k ORDER BY at) % 5)::int AS n, at FROM $a a",
];
const EMIT: &str = " EMIT ON WINDOW CLOSE";
const NEAR: &str = "a.k = b.k AND b.at BETWEEN a.at - INTERVAL '1 s' AND a.at + INTERVAL '3 s'";
/// No single column of its result has the time of every row, so no other operator reads it.
const FULL_JOIN: &str = "SELECT b.k, a.n, b.at FROM $a a FULL JOIN $b b ON $near";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: tries many random cases"]
async fn final_rows_never_change_and_equal_the_batch_with_level_state() {
    let seed = std::env::var("FINALITY_SEED").map_or(0, |seed| seed.parse().unwrap());
    let mut node = node().await;
    let mut plans = Plans { random: Random(seed), views: Vec::new() };
    let results = Vec::from_iter(OPERATORS.into_iter().chain([FULL_JOIN]).map(|operator| plans.result(operator)));
    for (name, select) in &plans.views {
        println!("{name}: {select}");
        node.sql(&format!("CREATE MATERIALIZED VIEW {name} AS {select}")).await;
    }
    for (name, select) in &results {
        node.sql(&format!("CREATE SINK {name}_sink FROM ({select}) INTO TOPIC (topic = '{name}', mode = 'append')"))
            .await;
        node.sql(&format!("CREATE TABLE {name}_sent (k INT, n INT, at TIMESTAMP) FROM TOPIC {name}")).await;
    }

    node.wait_for_views().await;
    let mut lsns = write_periods(&node, seed, 0..1).await;
    let early = state_rows(&node).await;
    lsns.extend(write_periods(&node, seed, 1..5).await);
    for (name, late) in state_rows(&node).await {
        let early = early[&name];
        assert!(late <= 2 * early + 10, "the state of {name} has grown from {early} to {late} rows");
    }

    for (name, select) in &plans.views {
        let lsn = lsns[plans.random.below(lsns.len() as u64) as usize];
        assert_eq!(rows_at(&node, name, lsn), sorted(&mut node, &format!("{select} AS OF LSN {lsn}")).await, "{name}");
    }
    let mut outputs = vec![Vec::new(); results.len()];
    for ((name, _), output) in results.iter().zip(&mut outputs) {
        lsns.iter().for_each(|lsn| append_new_rows(name, output, rows_at(&node, name, *lsn)));
    }
    assert!(outputs.iter().filter(|output| output.len() > 10).count() > outputs.len() / 2, "too few rows were final");

    // The views lose their latest steps, and then skip LSNs.
    write_periods(&node, seed, 5..6).await;
    let mut node = node.crash(1).await;
    write_periods(&node, seed, 6..7).await;
    for ((name, select), output) in results.iter().zip(&mut outputs) {
        append_new_rows(name, output, sorted(&mut node, &format!("SELECT * FROM {name}")).await);
        assert_eq!(*output, sorted(&mut node, select).await, "{name} after the restart");

        node.sql(&format!("WAIT FOR SINK {name}_sink")).await;
        assert_eq!(*output, sorted(&mut node, &format!("SELECT * FROM {name}_sent")).await, "the sink of {name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_window_over_a_view_closes_at_the_lsn_of_the_watermark() {
    let mut node = node().await;
    let merged = "(SELECT at FROM fast UNION ALL SELECT at FROM slow)";
    let counts = |input| format!("SELECT count(*) FROM TUMBLE({input}, at, '6 s') GROUP BY window_end{EMIT}");
    node.sql(&format!("CREATE MATERIALIZED VIEW merged AS {merged}")).await;
    node.sql(&format!("CREATE MATERIALIZED VIEW counts AS {}", counts("merged"))).await;

    node.wait_for_views().await;
    let lsns = write_periods(&node, 0, 0..1).await;
    assert!(node.sql("SELECT * FROM counts").await.len() > 2);
    for lsn in lsns {
        let expected = sorted(&mut node, &format!("{} AS OF LSN {lsn}", counts(merged))).await;
        assert_eq!(rows_at(&node, "counts", lsn), expected, "at LSN {lsn}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inner_join_directly_below_the_clause_keeps_its_interval() {
    let mut node = node().await;
    let select = format!("SELECT a.at FROM TUMBLE(fast, at, '6 s') a JOIN slow b ON {NEAR}{EMIT}");
    let plan = node.sql(&format!("EXPLAIN CREATE MATERIALIZED VIEW v AS {select}")).await.concat();

    assert!(plan.contains("append-only; at complete up to least(watermark(fast), watermark(slow) - 3 s)"), "{plan}");
    assert!(!plan.contains("grows"), "{plan}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interval_join_accepts_the_retraction_of_a_row_that_it_has_forgotten() {
    let mut node = node().await;
    let select = format!("SELECT a.n, b.at FROM fast a JOIN plans b ON {NEAR}");
    node.sql("CREATE TABLE plans (id INT PRIMARY KEY, k INT, at TIMESTAMP)").await;
    node.sql("INSERT INTO plans SELECT n, n % 2, to_timestamp(n) FROM generate_series(1, 40) AS g(n)").await;
    node.sql(&format!("CREATE MATERIALIZED VIEW v AS {select}")).await;
    write_periods(&node, 0, 0..1).await;
    state_rows(&node).await;

    let mut node = node.crash(1).await;
    node.sql("DELETE FROM plans WHERE id < 30").await;
    assert_eq!(sorted(&mut node, "SELECT * FROM v").await, sorted(&mut node, &select).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_that_keeps_every_lsn_passes_those_that_its_input_has_skipped() {
    let mut node = node().await;
    node.sql("CREATE MATERIALIZED VIEW copied AS SELECT at FROM fast").await;
    node.sql("CREATE MATERIALIZED VIEW kept WITH (retain = '1 hour') AS SELECT at FROM copied").await;
    state_rows(&node).await;

    // With this limit, the first view skips whenever it is behind.
    let mut node = node.crash(0).await;
    write_periods(&node, 0, 0..10).await;
    assert_eq!(sorted(&mut node, "SELECT at FROM kept").await, sorted(&mut node, "SELECT at FROM fast").await);
}

struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = xxh3_64_with_seed(b"next", self.0);
        self.0 % end
    }
}

struct Plans {
    random: Random,
    /// The name and the query of each view, after those that it reads.
    views: Vec<(String, String)>,
}

impl Plans {
    /// Adds a view with the final rows of `operator` over random inputs, and returns its name and its query.
    fn result(&mut self, operator: &str) -> (String, String) {
        let select = self.select(operator.trim_end_matches(EMIT), 2) + EMIT;
        (self.view(select.clone()), select)
    }

    fn select(&mut self, operator: &str, depth: u64) -> String {
        let mut select = operator.replace("$near", NEAR);
        for input in ["$a", "$b"].into_iter().filter(|input| operator.contains(input)) {
            select = select.replace(input, &self.input(depth));
        }
        select
    }

    /// Returns a table, a subquery or a materialized view.
    fn input(&mut self, depth: u64) -> String {
        if self.random.below(3) >= depth {
            return TABLES[self.random.below(2) as usize].0.to_owned();
        }

        let operator = OPERATORS[self.random.below(OPERATORS.len() as u64) as usize];
        let select = self.select(operator, depth - 1);
        if self.random.below(3) == 0 { self.view(select) } else { format!("({select})") }
    }

    fn view(&mut self, select: String) -> String {
        let name = format!("v{}", self.views.len());
        self.views.push((name.clone(), select));
        name
    }
}

async fn node() -> Node {
    let options = ViewOptions { watermark_interval: Duration::MAX, chunk_records: 8, ..ViewOptions::default() };
    let mut node = Node::with_options(options).await;
    let columns = "k INT, n INT, at TIMESTAMP, WATERMARK FOR at AS at";
    node.sql(&format!("CREATE TABLE fast ({columns})")).await;
    node.sql(&format!("CREATE TABLE slow ({columns})")).await;
    node.sql(&format!("CREATE TABLE versions ({columns}, PRIMARY KEY (k)) FROM TOPIC e ENVELOPE UPSERT")).await;
    node
}

/// Writes records and watermarks, and returns an LSN after each.
async fn write_periods(node: &Node, seed: u64, periods: std::ops::Range<i64>) -> Vec<Lsn> {
    let shard = node.log.handle();
    let mut lsns = Vec::new();
    for round in periods.start * PERIOD_ROUNDS + 1..=periods.end * PERIOD_ROUNDS {
        let mut random = Random(seed << 8 | (round % PERIOD_ROUNDS) as u64);
        for (name, rounds) in TABLES.into_iter().filter(|(_, rounds)| round % rounds == 0) {
            let table = node.views.definitions().get(name).unwrap().table().unwrap().clone();
            let partition = node.partition(&table.topic);

            // Some rows are late, some are after the next watermark, and some are deletions with an old timestamp.
            let mut batch = BatchBuilder::new(Compression::None);
            for _ in 0..5 * rounds {
                let [k, n, ago] = [2, 5, (rounds * ROUND_SECONDS + 6) as u64].map(|end| random.below(end) as i64);
                let row = format!(r#"{{"k": {k}, "n": {n}, "at": {}}}"#, (round * ROUND_SECONDS + 3 - ago) * 1000);
                let value = (!table.is_keyed() || n > 0).then_some(row.as_bytes());
                batch.push(TimestampMs(1), Some(k.to_string().as_bytes()), value, &[]);
            }
            shard.propose(AppendBatch { partition, batch: batch.build().unwrap() }).await.unwrap().unwrap();
            lsns.push(shard.applied());

            let id = table.watermark_id(partition.topic).unwrap();
            let time_us = round * ROUND_SECONDS * 1_000_000;
            let advance = AdvanceWatermark { table: table.name, id, time_us, timely: Lsn(0)..Lsn(0) };
            assert!(shard.propose(advance).await.unwrap());
            lsns.push(shard.applied());
        }
    }
    lsns
}

/// The number of rows in the operators of each view and sink. A checkpoint updates these figures.
async fn state_rows(node: &Node) -> BTreeMap<String, u64> {
    node.wait_for_views().await;
    node.checkpoint_views().await;

    let views = node.views.with_tables().into_iter();
    views.map(|view| (view.name(), view.status().operators.iter().map(|operator| operator.state_rows).sum())).collect()
}

async fn sorted(node: &mut Node, select: &str) -> Vec<String> {
    let mut rows = node.sql(select).await;
    rows.sort();
    rows
}

/// Like [`sorted`], for the stored rows of a view.
fn rows_at(node: &Node, view: &str, lsn: Lsn) -> Vec<String> {
    let mut rows = Vec::new();
    for batch in node.views.view(view).unwrap().snapshot(lsn).unwrap() {
        let values = |row| batch.columns().iter().map(move |column| array_value_to_string(column, row).unwrap());
        rows.extend((0..batch.num_rows()).map(|row| Vec::from_iter(values(row)).join("|")));
    }
    rows.sort();
    rows
}

/// Makes `output` equal to `rows`, and fails if that takes more than adding rows.
fn append_new_rows(view: &str, output: &mut Vec<String>, rows: Vec<String>) {
    let mut missing = BTreeMap::<&String, i64>::new();
    output.iter().for_each(|row| *missing.entry(row).or_default() += 1);
    rows.iter().for_each(|row| *missing.entry(row).or_default() -= 1);
    missing.retain(|_, count| *count > 0);

    assert!(missing.is_empty(), "{view} has lost the final rows {missing:?}");
    *output = rows;
}
