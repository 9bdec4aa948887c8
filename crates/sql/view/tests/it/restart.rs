//! Tests that a view which was killed continues from its checkpoint, also in the middle of its first build, and that it
//! is built again if its state is gone.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use daybook_command::{Command, TrimPartition};
use daybook_types::Offset;
use daybook_view::{ViewOptions, ViewState};
use daybook_world::Clock;

use crate::harness::{Node, ORDERS, SPEND, TEST_TIMEOUT, id, options, order};

/// A clock that blocks on call number `at` from a view until it is released.
#[derive(Debug)]
struct Gate {
    asked: AtomicU64,
    at: u64,
    state: Mutex<(bool, bool)>,
    changed: Condvar,
}

impl Gate {
    fn new(at: u64) -> Arc<Self> {
        Arc::new(Self { asked: AtomicU64::new(0), at, state: Mutex::default(), changed: Condvar::new() })
    }

    fn wait_reached(&self) {
        let state = self.changed.wait_timeout_while(self.state.lock().unwrap(), TEST_TIMEOUT, |(reached, _)| !*reached);
        assert!(state.unwrap().0.0, "no thread reached the gate");
    }

    fn open(&self) {
        self.state.lock().unwrap().1 = true;
        self.changed.notify_all();
    }
}

impl Clock for Gate {
    fn now_ms(&self) -> i64 {
        // Other threads also read the clock, to compute ages.
        let is_view = std::thread::current().name().is_some_and(|name| name.starts_with("view "));
        if is_view && self.asked.fetch_add(1, Ordering::SeqCst) + 1 == self.at {
            let mut state = self.state.lock().unwrap();
            state.0 = true;
            self.changed.notify_all();
            drop(self.changed.wait_while(state, |(_, open)| !*open).unwrap());
        }
        0
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn in_the_middle_of_a_backfill() {
    // A checkpoint follows each part, and each checkpoint reads the clock.
    let gate = Gate::new(3);
    let options = ViewOptions {
        checkpoint_interval: std::time::Duration::ZERO,
        chunk_records: 1,
        clock: Arc::clone(&gate) as Arc<dyn Clock>,
        ..options()
    };
    let node = Node::start(options).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    let filler = "x".repeat(1000);
    for batch in 0..40 {
        let values: Vec<(String, String)> = (0..100)
            .map(|id| {
                (
                    (batch * 90 + id).to_string(),
                    order(&format!("customer {}", id % 7), id).replace('}', &format!(r#", "filler": "{filler}"}}"#)),
                )
            })
            .collect();
        let pairs: Vec<_> = values.iter().map(|(key, value)| (&key[..], Some(&value[..]))).collect();
        node.append(orders, 0, &pairs).await;
    }
    let view = node.new_view(SPEND).await;
    let waiting = Arc::clone(&gate);
    tokio::task::spawn_blocking(move || waiting.wait_reached()).await.unwrap();
    assert!(matches!(view.snapshot(node.shard.applied()), Err(daybook_view::SnapshotError::NotYet { .. })));
    let ending = tokio::spawn(node.views.clone().abandon());
    // The stop request arrives before the view is released, so it stops in the middle of a step.
    while !ending.is_finished() {
        tokio::task::yield_now().await;
        if view.is_stopping() {
            gate.open();
        }
    }
    ending.await.unwrap();
    assert_eq!(view.status().state, ViewState::Closed);
    let mut expected = Vec::new();
    let node = node
        .kill_views(async |node| {
            let lsn = node.append(orders, 0, &[("5", None)]).await;
            expected = node.batch("spend", lsn).await;
            // Trim the first batch, which a rebuild from the beginning would miss. The gate can close before later ones.
            let trim = TrimPartition { partition: id(orders, 0), to: Some(Offset(100)) };
            node.propose(Command::TrimPartition(trim)).await;
        })
        .await;
    assert_eq!(node.rows("spend").await, expected);
    assert_ne!(node.batch("spend", node.shard.applied()).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_view_resumes_from_its_checkpoint() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 2).await;
    node.table(ORDERS).await;
    let view = node.view(SPEND).await;
    let mut open = node.transactional("open").await;
    node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    node.append_in(&mut open, orders, 1, &[("2", Some(&order("ada", 2)))]).await;
    node.rows("spend").await;
    view.checkpoint_and_wait().await;
    // After the checkpoint: write more records and end the transaction that was open at the checkpoint.
    node.append(orders, 0, &[("1", Some(&order("ada", 10))), ("3", Some(&order("bob", 3)))]).await;
    node.end(&open, true).await;
    assert_eq!(node.rows("spend").await, ["ada|2|12", "bob|1|3"]);
    drop(view);
    let node = node.kill().await;
    assert_eq!(node.rows("spend").await, ["ada|2|12", "bob|1|3"]);
    let from = node.shard.applied();
    node.append(orders, 0, &[("1", None)]).await;
    assert_eq!(node.assert_equal("spend", from).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_state_is_built_again() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view(SPEND).await;
    node.append(orders, 0, &[("1", Some(&order("ada", 1))), ("2", Some(&order("bob", 2)))]).await;
    node.rows("spend").await;
    let node = node.without_views(options(), async |node| std::fs::remove_dir_all(node.views_dir()).unwrap()).await;
    assert_eq!(node.rows("spend").await, ["ada|1|1", "bob|1|2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn state_that_cannot_be_read_is_built_again() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view(SPEND).await;
    node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    node.rows("spend").await;
    let node = node
        .without_views(options(), async |node| {
            let dir = std::fs::read_dir(node.views_dir()).unwrap().map(|entry| entry.unwrap().path());
            let dir = dir.into_iter().find(|path| path.to_string_lossy().contains("spend")).unwrap();
            for file in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file())
            {
                std::fs::write(file, b"nothing that was ever written").unwrap();
            }
        })
        .await;
    assert_eq!(node.rows("spend").await, ["ada|1|1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_view_leaves_nothing_and_its_name_is_free() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    let view = node.view(SPEND).await;
    node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    node.rows("spend").await;
    node.drop_view("spend").await;
    assert!(node.views.view("spend").is_none());
    assert!(matches!(view.snapshot(node.shard.applied()), Err(daybook_view::SnapshotError::Dropped { .. })));
    node.view("CREATE MATERIALIZED VIEW spend AS SELECT count(*) AS n FROM orders").await;
    assert_eq!(node.rows("spend").await, ["1"]);
    // A view dropped while views were not running is removed at the next start.
    let node = node.without_views(options(), async |node| node.drop_view("spend").await).await;
    let mut names = std::fs::read_dir(node.views_dir()).unwrap().map(|entry| entry.unwrap().file_name());
    assert!(names.all(|name| name.to_string_lossy().starts_with("table-")));
}
