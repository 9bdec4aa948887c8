//! Queries that need more than `sql.memory_bytes_max`.

use daybook_session::SqlOptions;

use crate::harness::Node;

/// About 24 MB.
const WIDE: &str = "(SELECT g, repeat('x', 1000) || g AS w FROM generate_series(1, 24000) g OFFSET 0)";

#[tokio::test(flavor = "multi_thread")]
async fn joins_sorts_and_groupings_continue_on_disk() {
    let options = SqlOptions { memory_bytes_max: 16 << 20, query_threads: 2, ..Node::options() };
    let node = Node::with_options(options).await;
    let mut client = node.client();
    client.done("SET daybook.batch_rows = 200").await;

    for (query, expected) in [
        (format!("SELECT count(*), sum(a.g) FROM {WIDE} a JOIN {WIDE} b ON a.w = b.w"), "24000|288012000"),
        (format!("SELECT g FROM {WIDE} a ORDER BY w OFFSET 23999"), "9999"),
        (format!("SELECT count(*), sum(n) FROM (SELECT count(*) AS n FROM {WIDE} a GROUP BY w) b"), "24000|24000"),
    ] {
        assert_eq!(client.rows(&query).await, [expected], "{query}");
    }
}
