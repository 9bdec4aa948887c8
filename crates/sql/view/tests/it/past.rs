//! Tests reads of a view at an earlier LSN. They succeed while the view retains its changes since that LSN, and
//! otherwise report which LSNs are available. Also tests views that do not fit in memory.

use daybook_command::TrimPartition;
use daybook_handle::{NearestCut, PastPosition};
use daybook_types::{Lsn, TimestampMs};
use daybook_view::{SnapshotError, ViewOptions};

use crate::batch::texts;
use crate::harness::{Node, ORDERS, SPEND, TEST_TIMEOUT, options, order};

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_lsn_reports_the_available_range() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    let view = node.view(&SPEND.replace(" AS SELECT", " WITH (retain = '2 changes') AS SELECT")).await;
    let mut lsns = Vec::new();
    for amount in 1..=4 {
        lsns.push(node.append(orders, 0, &[("1", Some(&order("ada", amount)))]).await);
    }
    view.wait(lsns[3], TEST_TIMEOUT).await.unwrap();
    assert_eq!(texts(&view.snapshot(lsns[3]).unwrap()), ["ada|1|4"]);
    assert_eq!(texts(&view.snapshot(lsns[1]).unwrap()), ["ada|1|2"]);
    let refused = view.snapshot(lsns[0]).unwrap_err();
    assert_eq!(refused, SnapshotError::TooOld { view: "spend".into(), wanted: lsns[0], oldest: lsns[1] });
    let ahead = Lsn(lsns[3].0 + 1);
    assert!(matches!(view.snapshot(ahead).unwrap_err(), SnapshotError::NotYet { wanted, .. } if wanted == ahead));
    assert_eq!(view.status().oldest, lsns[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_view_skips_to_the_latest_position() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view_of_topics(SPEND).await;
    let before = node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    assert_eq!(node.rows("spend").await, ["ada|1|1"]);
    let mut inside = Lsn(0);
    let few = ViewOptions { steps_behind_max: 2, ..options() };
    let node = node
        .without_views(few, async |node| {
            for amount in 2..=9 {
                inside = node.append(orders, 0, &[("1", Some(&order("ada", amount)))]).await;
            }
            inside = Lsn(inside.0 - 2);
        })
        .await;
    assert_eq!(node.rows("spend").await, ["ada|1|9"]);
    let view = node.views.view("spend").unwrap();
    let refused = view.snapshot(inside).unwrap_err();
    assert!(matches!(refused, SnapshotError::Skipped { wanted, .. } if wanted == inside), "{refused}");
    // The window was kept over the restart.
    assert_eq!(texts(&view.snapshot(before).unwrap()), ["ada|1|1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_result_that_does_not_fit_in_memory_is_read_from_disk_and_memory() {
    let node = Node::start(ViewOptions { memory_bytes_max: 1024, dirty_bytes_max: 4096, ..options() }).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    let view = node.view(SPEND).await;
    let from = node.shard.applied();
    for round in 0..3 {
        let values: Vec<(String, String)> =
            (0..200).map(|id| (id.to_string(), order(&format!("customer {}", id * (round + 1) % 150), id))).collect();
        let pairs: Vec<_> = values.iter().map(|(key, value)| (&key[..], Some(&value[..]))).collect();
        node.append(orders, 0, &pairs).await;
        node.append(orders, 0, &[("7", None), ("8", None)]).await;
    }
    assert_eq!(node.assert_equal("spend", from).await, 7);
    assert!(view.status().memory_bytes < 100_000, "{:?}", view.status());
    drop(view);
    let node = node.kill().await;
    assert_eq!(node.rows("spend").await, node.batch("spend", node.shard.applied()).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn cuts_and_removals_are_known_after_a_restart() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    let mut cuts = Vec::new();
    for _ in 0..3 {
        cuts.push(node.shard.cut_at(node.append(orders, 0, &[("1", None)]).await).unwrap());
    }
    let trimmed = node.propose(TrimPartition { partition: crate::harness::id(orders, 0), to: None }.into()).await.lsn;

    let node = node.kill().await;
    assert_eq!(node.shard.cuts_after(cuts[0].lsn, &[orders], 10).unwrap(), cuts[1..]);
    for cut in cuts {
        assert_eq!(node.shard.nearest_cut(PastPosition::Lsn(cut.lsn)), NearestCut::Exact(cut));
    }
    assert_eq!(node.shard.last_removal(orders, false), trimmed);
    assert!(matches!(node.shard.nearest_cut(PastPosition::Time(TimestampMs(5))), NearestCut::BeforeHistory { .. }));
}

#[tokio::test(flavor = "multi_thread")]
async fn views_that_each_fit_in_memory_share_one_limit() {
    let memory_bytes_max = 2 << 20;
    let node = Node::start(ViewOptions { memory_bytes_max, ..options() }).await;
    let notes = node.topic("notes", 1).await;
    node.table("CREATE TABLE notes (n BIGINT FROM OFFSET, note TEXT) FROM TOPIC notes FORMAT TEXT").await;
    node.append(notes, 0, &[("key", Some(&"x".repeat(10_000)[..])); 60]).await;

    let mut views = Vec::new();
    for name in ["a", "b", "c", "d", "e", "f"] {
        views.push(node.view(&format!("CREATE MATERIALIZED VIEW {name} AS SELECT * FROM notes")).await);
        node.rows(name).await;
    }

    for view in &views {
        view.checkpoint_and_wait().await;
        assert_eq!(node.rows(&view.name()).await, node.batch(&view.name(), node.shard.applied()).await);
    }
    assert!(views.iter().map(|view| view.status().memory_bytes as usize).sum::<usize>() <= memory_bytes_max);
}
