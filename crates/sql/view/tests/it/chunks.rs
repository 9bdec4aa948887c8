//! Tests that a scan through the column cache returns the same rows as the key-value store of a table or view. The
//! cache's files (*chunks*) are tiny here, so that a few random changes and restarts exercise all cases.

use std::collections::BTreeMap;
use std::path::Path;

use datafusion::arrow::array::{Int64Array, RecordBatch};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::compute::kernels::cmp::gt_eq;
use datafusion::common::ScalarValue;
use datafusion::physical_plan::collect;
use datafusion::prelude::{SessionContext, col, lit};
use daybook_query::SqlError;
use daybook_table::column_cache::{CacheOptions, ChunkScan, ColumnCache};
use daybook_types::Lsn;
use daybook_view::{SnapshotError, ViewHandle, ViewOptions};
use tempfile::TempDir;

use crate::batch::texts;
use crate::harness::{Node, TEST_TIMEOUT, options};

const ITEMS: &str = "CREATE TABLE items (id BIGINT PRIMARY KEY FROM KEY, amount BIGINT, note TEXT) \
    FROM TOPIC items FORMAT JSON ENVELOPE DEBEZIUM";
/// It has no key, and several copies of most rows.
const COPIES: &str = "CREATE MATERIALIZED VIEW copies AS SELECT amount / 10 * 10 AS amount, note FROM items";
const PAIRS: &str =
    "CREATE MATERIALIZED VIEW pairs AS SELECT id / 2 AS pair, max(amount) AS amount FROM items GROUP BY 1";

const CHUNK_ROWS: usize = 30;
const IDS: u64 = 120;
const THREADS: usize = 3;

struct Scans {
    node: Node,
    cache_dir: TempDir,
    /// The sums of the metrics of all scans.
    counts: BTreeMap<&'static str, usize>,
}

struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }
}

impl Scans {
    /// A write of all ids is a step in pieces.
    async fn start() -> Self {
        let cache_dir = tempfile::tempdir().unwrap();
        let options =
            ViewOptions { column_cache: open(cache_dir.path()), chunk_records: 64, dirty_bytes_max: 1, ..options() };
        let node = Node::start(options).await;
        node.topic("items", 1).await;
        node.table(ITEMS).await;

        let scans = Self { node, cache_dir, counts: BTreeMap::new() };
        scans.write_all().await;
        scans
    }

    /// The amounts ascend with the key, so that a condition skips chunks.
    async fn write_all(&self) {
        self.write((0..IDS).map(|id| (id, item(id))).collect()).await;
    }

    async fn write(&self, changes: Vec<(u64, String)>) {
        let changes = Vec::from_iter(changes.into_iter().map(|(id, value)| (id.to_string(), value)));
        let pairs = Vec::from_iter(changes.iter().map(|(key, value)| (key.as_str(), Some(value.as_str()))));
        self.node.append(self.node.topic_id("items"), 0, &pairs).await;
    }

    async fn restart(mut self, is_killed: bool) -> Self {
        let views = self.node.views.clone();
        if is_killed {
            views.abandon().await
        } else {
            views.close().await
        }

        self.node.options.column_cache = open(self.cache_dir.path());
        Self { node: self.node.kill_views(async |_| {}).await, ..self }
    }

    /// After it has caught up.
    async fn relation(&self, name: &str) -> ViewHandle {
        let Some(view) = self.node.views.view(name) else { return self.node.stored(name).await.rows };
        view.wait(self.node.shard.applied(), TEST_TIMEOUT).await.unwrap();
        view
    }

    /// Compares the rows with at least this amount, or all. Returns how many rows the scan has read from the store.
    async fn compare(&mut self, name: &str, at: Lsn, amount_min: Option<i64>) -> usize {
        let relation = self.relation(name).await;
        let expected = relation.snapshot(at);
        let parts = relation.scan_parts(at, THREADS);
        assert_eq!(expected.is_ok(), parts.is_ok(), "{name} at {at}");
        let (Ok(expected), Ok(parts)) = (expected, parts) else { return 0 };

        let schema = relation.schema();
        let filters = Vec::from_iter(amount_min.map(|min| col("amount").gt_eq(lit(min))));
        let scan = ChunkScan {
            indexes: &[],
            name: name.to_owned(),
            parts: parts.into_parts(&schema, explain),
            schema,
            projection: None,
            filters: &filters,
            threads: THREADS,
            source_metric: "rows_from_store",
            shows_counts: true,
        };
        let plan = scan.plan().unwrap();
        let found = collect(plan.clone(), SessionContext::new().task_ctx()).await.unwrap();
        assert_eq!(passing(&found, amount_min), passing(&expected, amount_min), "{name} at {at}, {filters:?}");

        let count = |name| plan.metrics().unwrap().sum_by_name(name).map_or(0, |value| value.as_usize());
        for name in ["chunks_read", "chunks_skipped", "changed_rows", "rows_from_store"] {
            *self.counts.entry(name).or_default() += count(name);
        }
        count("rows_from_store")
    }

    async fn compare_now(&mut self, name: &str) -> usize {
        self.compare(name, self.node.shard.applied(), None).await
    }

    /// The LSN at which each chunk was written.
    fn chunk_lsns(&self) -> Vec<Lsn> {
        let sets = self.node.views.column_cache().sets();
        let mut lsns = Vec::from_iter(sets.iter().flat_map(|set| set.chunks().to_vec()).map(|chunk| chunk.lsn()));
        lsns.sort();
        lsns
    }
}

fn open(dir: &Path) -> ColumnCache {
    ColumnCache::open(dir.to_owned(), CacheOptions::immediate(CHUNK_ROWS)).unwrap()
}

fn explain(_: &str, error: SnapshotError) -> SqlError {
    SqlError::internal(error.to_string())
}

fn item(amount: u64) -> String {
    let note = ["null", "\"\"", "\"a note\""][amount as usize % 3];
    format!(r#"{{"op": "u", "after": {{"amount": {amount}, "note": {note}}}}}"#)
}

fn passing(batches: &[RecordBatch], amount_min: Option<i64>) -> Vec<String> {
    let min = Int64Array::new_scalar(amount_min.unwrap_or(0));
    let filtered = |rows: &RecordBatch| filter_record_batch(rows, &gt_eq(&rows["amount"], &min).unwrap()).unwrap();
    texts(&Vec::from_iter(batches.iter().map(filtered)))
}

fn delete_files(dir: &Path) {
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() { delete_files(&path) } else { _ = std::fs::remove_file(path) }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scans_equal_the_store_through_random_changes_and_restarts() {
    const RELATIONS: [&str; 3] = ["items", "copies", "pairs"];
    let mut scans = Scans::start().await;
    let mut random = Random(58);
    scans.node.view(COPIES).await;
    scans.node.view(PAIRS).await;

    let mut lsns = Vec::new();
    for round in 1..=90 {
        let change = |random: &mut Random| match random.below(4) {
            0 => (random.below(IDS), r#"{"op": "d"}"#.to_owned()),
            _ => (random.below(IDS + 20), item(random.below(2 * IDS))),
        };
        let count = 1 + random.below(if round % 7 == 0 { 40 } else { 3 });
        scans.write((0..count).map(|_| change(&mut random)).collect()).await;

        match round {
            20 | 70 => scans = scans.restart(false).await,
            30 | 75 => scans = scans.restart(true).await,
            40 => {
                scans.write(vec![(0, r#"{"op": "t"}"#.to_owned())]).await;
                assert_eq!(scans.relation("items").await.row_count(), 0);
            }
            44 | 60 => scans.write_all().await,
            50 => {
                delete_files(scans.cache_dir.path());
                for name in RELATIONS {
                    scans.compare_now(name).await;
                }
                scans = scans.restart(false).await;
            }
            _ => {}
        }

        let now = scans.node.shard.applied();
        lsns.push(now);
        for name in RELATIONS {
            let amount_min = (random.below(2) == 0).then(|| random.below(2 * IDS) as i64);
            assert_eq!(scans.compare(name, now, amount_min).await, 0, "{name} in round {round}");

            let earlier = lsns[lsns.len().saturating_sub(1 + random.below(8) as usize)];
            scans.compare(name, earlier, amount_min).await;
        }
    }
    assert!(scans.counts.values().all(|count| *count > 0), "{:?}", scans.counts);
}

#[tokio::test(flavor = "multi_thread")]
async fn chunks_survive_a_restart_only_if_a_checkpoint_names_them() {
    let mut scans = Scans::start().await;
    scans.compare_now("items").await;
    let written = scans.chunk_lsns();
    assert_eq!(written.len(), IDS as usize / CHUNK_ROWS);

    // Each restart comes after a change, so new chunks would have a later LSN.
    for (id, is_killed) in [(1, false), (100, true)] {
        scans.write(vec![(id, item(7))]).await;
        scans.relation("items").await.checkpoint_and_wait().await;
        scans = scans.restart(is_killed).await;
        assert_eq!(scans.compare_now("items").await, 0);
        assert_eq!(scans.chunk_lsns(), written);
    }

    // These chunks are newer than the checkpoint.
    scans.write((30..40).map(|id| (id, item(7))).collect()).await;
    scans.compare_now("items").await;
    scans = scans.restart(true).await;
    scans.write(vec![(35, item(8))]).await;
    assert_eq!(scans.compare_now("items").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_view_starts_from_chunks_and_their_changes() {
    let mut scans = Scans::start().await;
    scans.compare_now("items").await;
    scans.write(vec![(5, item(500)), (6, r#"{"op": "d"}"#.to_owned()), (IDS, item(1))]).await;

    let count = "CREATE MATERIALIZED VIEW counted AS SELECT count(*) AS n FROM items";
    for (name, text) in [("copies", COPIES), ("counted", count)] {
        scans.node.view(text).await;
        scans.node.assert_equal(name, scans.node.shard.applied()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_chunks_threads_divide_the_store_and_the_key_has_statistics() {
    let mut scans = Scans::start().await;
    scans.write(vec![(IDS, item(2))]).await;
    scans.relation("items").await;

    // No chunk fits into this cache.
    scans.node.views.clone().close().await;
    let full = CacheOptions { disk_bytes_max: 1, ..CacheOptions::immediate(CHUNK_ROWS) };
    scans.node.options.column_cache = ColumnCache::open(scans.cache_dir.path().to_owned(), full).unwrap();
    scans.node = scans.node.kill_views(async |_| {}).await;

    let before = scans.node.shard.applied();
    scans.write(vec![(60, item(3)), (61, r#"{"op": "d"}"#.to_owned())]).await;
    assert_eq!(scans.compare("items", before, None).await, IDS as usize + 1);
    assert_eq!(scans.compare_now("items").await, IDS as usize);

    let items = scans.relation("items").await;
    let parts = items.scan_parts(before, THREADS).unwrap().into_parts(&items.schema(), explain);
    assert!(parts.len() >= THREADS);
    assert_eq!(parts[0].estimate(0).max_value.get_value(), Some(&ScalarValue::from(IDS as i64)));
}
