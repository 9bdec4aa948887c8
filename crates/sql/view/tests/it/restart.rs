//! What becomes of a view that ends in the middle of something.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use daybook_command::{Command, TrimPartition};
use daybook_types::Offset;
use daybook_view::{ViewOptions, ViewState};
use daybook_world::Clock;

use crate::harness::{Node, ORDERS, PATIENCE, SPEND, id, options, order};

/// A clock that stands still when a view asks the `at`th time, until it is let go on.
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
        let state = self.changed.wait_timeout_while(self.state.lock().unwrap(), PATIENCE, |(reached, _)| !*reached);
        assert!(state.unwrap().0.0, "nobody came to the gate");
    }

    fn open(&self) {
        self.state.lock().unwrap().1 = true;
        self.changed.notify_all();
    }
}

impl Clock for Gate {
    fn now_ms(&self) -> i64 {
        // Others ask too, to tell how old something is.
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
    // A checkpoint after each part, and each asks the clock.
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
    // It is told to stop before it may go on: it stops in between.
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
            // Its beginning is gone: whoever began there again would not have these any more.
            let trim = TrimPartition { partition: id(orders, 0), to: Some(Offset(300)) };
            node.propose(Command::TrimPartition(trim)).await;
        })
        .await;
    assert_eq!(node.rows("spend").await, expected);
    assert_ne!(node.batch("spend", node.shard.applied()).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_kill_it_goes_on_from_its_checkpoint() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 2).await;
    node.table(ORDERS).await;
    let view = node.view(SPEND).await;
    let mut open = node.transactional("open").await;
    node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    node.append_in(&mut open, orders, 1, &[("2", Some(&order("ada", 2)))]).await;
    node.rows("spend").await;
    view.checkpoint_and_wait().await;
    // After the checkpoint: once more of the same, and the end of what was open at it.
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
    // One that was dropped while nobody looked goes at the next start.
    let node = node.without_views(options(), async |node| node.drop_view("spend").await).await;
    assert_eq!(std::fs::read_dir(node.views_dir()).unwrap().count(), 0);
}
