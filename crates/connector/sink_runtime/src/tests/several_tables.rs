//! Tests a sink with several tables. Every commit must have all of them at one LSN, and after a fault only the affected
//! tables are sent again.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::harness::{Node, until};
use super::memory_target::{Crash, Store, store};

/// The tables `t` and `u`, and the view `m` of `t`, with their stores.
async fn replicated() -> (Node, [Arc<Mutex<Store>>; 3]) {
    let mut node = Node::start().await;
    node.sql("CREATE TABLE u (id int PRIMARY KEY, v text)").await;
    node.sql("CREATE MATERIALIZED VIEW m AS SELECT id, max(v) AS v FROM t GROUP BY id").await;
    node.create_sink("(t, u, m)", "").await;
    node.delivered().await;

    let stores = ["t", "u", "m"].map(|table| store(&format!("{}{table}", node.log.dir().display())));
    (node, stores)
}

/// One transaction writes the same row to both tables.
async fn write_both(node: &mut Node, id: u32, value: u32) {
    node.sql("BEGIN").await;
    for table in ["t", "u"] {
        node.sql(&format!("INSERT INTO {table} VALUES ({id}, '{value}') ON CONFLICT (id) DO UPDATE SET v = '{value}'"))
            .await;
    }
    node.sql("COMMIT").await;
}

async fn assert_all_equal(node: &mut Node, stores: &[Arc<Mutex<Store>>; 3]) {
    for (table, store) in ["t", "u", "m"].into_iter().zip(stores) {
        node.store = Arc::clone(store);
        node.assert_equals(table).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_commit_has_all_tables_at_one_lsn() {
    let (mut node, stores) = replicated().await;
    for value in 0..25 {
        write_both(&mut node, value % 7, value).await;
    }
    assert_all_equal(&mut node, &stores).await;

    let [t, u, m] = stores.map(|store| {
        BTreeMap::from_iter(store.lock().commits.clone().into_iter().filter(|(_, rows)| !rows.is_empty()))
    });
    assert_eq!(t, u);
    assert_eq!(t, m);
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_continue_after_commits_that_reached_only_some_of_them() {
    let (mut node, stores) = replicated().await;
    let mut rng = StdRng::seed_from_u64(1);
    for value in 0..25 {
        write_both(&mut node, rng.random_range(0..8), value).await;
        node.sql(&format!("DELETE FROM t WHERE id = {}", rng.random_range(0..8))).await;

        let store = &stores[rng.random_range(0..3)];
        match rng.random_range(0..8) {
            0 => store.lock().crash = Some(Crash::BeforeCommit),
            1 => store.lock().crash = Some(Crash::AfterCommit),
            2 => node = node.crash(rng.random_range(1..20)).await,
            _ => stores.iter().for_each(|store| store.lock().is_down = false),
        }
    }

    for store in &stores {
        store.lock().crash = None;
        store.lock().is_down = false;
    }
    assert_all_equal(&mut node, &stores).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_changed_table_and_one_that_has_lost_a_commit_are_loaded_again() {
    let (mut node, stores) = replicated().await;
    let loads = || stores.each_ref().map(|store| store.lock().loads);
    let first_position = stores[0].lock().position.clone();
    write_both(&mut node, 1, 1).await;
    node.delivered().await;

    node.sql("ALTER TABLE u ADD COLUMN w int").await;
    node.sql("UPDATE u SET w = 2").await;
    assert_all_equal(&mut node, &stores).await;
    assert_eq!(loads(), [1, 2, 1]);

    stores[0].lock().position = first_position;
    stores[0].lock().rows.clear();
    node.sql("ALTER SINK s RESUME").await;
    assert_all_equal(&mut node, &stores).await;
    assert_eq!(loads(), [2, 2, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_that_the_target_publishes_commits_the_changes_of_other_tables() {
    let mut node = Node::start().await;
    node.sql("CREATE TABLE u (id int PRIMARY KEY, v text)").await;
    node.sql("INSERT INTO u SELECT n, 'a' FROM generate_series(1, 100) AS g(n)").await;
    node.create_sink("(t, u)", ", loads = 'published'").await;
    node.delivered().await;
    let [t, u] = ["t", "u"].map(|table| store(&format!("{}{table}", node.log.dir().display())));

    // The new column changes all rows of `u`. Its load compares them with the old rows, and stops at its first batch.
    u.lock().batches_left = Some(0);
    node.sql("ALTER TABLE u ADD COLUMN w int DEFAULT 1").await;
    until(|| u.lock().loads == 2).await;
    node.sql("INSERT INTO t VALUES (1, 'b')").await;
    node.wait_for_views().await;

    u.lock().batches_left = Some(5);
    until(|| t.lock().commits.last().is_some_and(|(_, rows)| rows.len() == 1)).await;
    until(|| u.lock().position.as_ref().is_some_and(|position| position.is_loading)).await;

    // The interrupted load begins again, and `t` continues after its change.
    let mut node = node.crash(usize::MAX / 2).await;
    u.lock().batches_left = None;
    node.delivered().await;
    assert_eq!(t.lock().written, 1);
    assert_eq!(u.lock().rows.values().filter(|row| row.contains(r#""w":"#)).count(), 100);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parked_row_belongs_to_its_table() {
    let (mut node, stores) = replicated().await;
    stores[0].lock().refuses = Some("7");
    write_both(&mut node, 1, 7).await;
    node.delivered().await;

    assert_eq!(node.sql("SELECT table_name FROM daybook.parked_rows").await, ["public.t"]);
    assert!(node.sql("VERIFY SINK s").await[0].contains("|3|1|0|0|0|t: "));
}
