//! Tests views whose input is lost or wrong, as after a trim, a deleted topic or a row that cannot be computed. A view
//! that cannot stay correct must report the reason and refuse reads, without stopping other views.

use std::time::Duration;

use daybook_command::{AppendBatch, Command, DeleteTopic, Outcome, TrimPartition};
use daybook_query::CreateView;
use daybook_record::{BatchBuilder, Compression, HEADER_BYTES, with_max_timestamp};
use daybook_types::{Offset, TimestampMs};
use daybook_view::{SnapshotError, ViewOptions, ViewState};

use crate::harness::{CLICKS, Node, ORDERS, SPEND, TEST_TIMEOUT, id, options, order};

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_trimmed_below_what_the_view_has_read() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view_of_topics(SPEND).await;
    node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    node.rows("spend").await;
    let node = node
        .without_views(options(), async |node| {
            node.append(orders, 0, &[("2", Some(&order("bob", 1)))]).await;
            node.append(orders, 0, &[("3", Some(&order("cyd", 1)))]).await;
            let trim = TrimPartition { partition: id(orders, 0), to: Some(Offset(2)) };
            let applied = node.propose(Command::TrimPartition(trim)).await;
            assert_eq!(applied.answer, [Outcome::TrimPartition(Ok(Offset(2)))]);
        })
        .await;
    let reason = node.stalled("spend").await;
    assert!(reason.contains("topic \"orders\" was trimmed past the view's position"), "{reason}");
    assert!(reason.contains("create it again"), "{reason}");
    let view = node.views.view("spend").unwrap();
    let refused = view.snapshot(node.shard.applied()).unwrap_err();
    assert_eq!(refused, SnapshotError::Stalled { view: "spend".into(), reason });
    // A new view reads the remaining records.
    node.drop_view("spend").await;
    node.view_of_topics(SPEND).await;
    assert_eq!(node.rows("spend").await, ["cyd|1|1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_deleted_and_recreated() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view(SPEND).await;
    node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    node.rows("spend").await;
    node.propose(Command::DeleteTopic(DeleteTopic { id: orders })).await;
    node.topic("orders", 1).await;
    let reason = node.stalled("spend").await;
    assert!(reason.contains("orders"), "{reason}");
    assert!(reason.contains("create it again"), "{reason}");
    let view = node.views.view("spend").unwrap();
    assert!(matches!(view.wait(node.shard.applied(), Duration::ZERO).await, Err(SnapshotError::Stalled { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_that_the_query_cannot_compute() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(&ORDERS.replace("amount BIGINT", "amount BIGINT, PRIMARY KEY (id)")).await;
    let view = node.view("CREATE MATERIALIZED VIEW share AS SELECT id, 100 / amount AS share FROM orders").await;
    node.append(orders, 0, &[("1", Some(&order("ada", 4)))]).await;
    assert_eq!(node.rows("share").await, ["1|25"]);
    let mut subscription = view.subscribe(view.latest());
    let wrong = node.append(orders, 0, &[("2", Some(&order("bob", 0)))]).await;
    let error = loop {
        if let Err(error) = subscription.next().await {
            break error.to_string();
        }
    };
    assert!(error.contains(r#"division by zero (for the values {"id":2,"amount":0})"#), "{error}");

    let node = node.without_views(options(), async |_| {}).await;
    node.append(orders, 0, &[("2", Some(&order("bob", 5)))]).await;
    assert_eq!(node.rows("share").await, ["1|25", "2|20"]);

    let view = node.views.view("share").unwrap();
    assert!(matches!(view.snapshot(wrong), Err(SnapshotError::Failing { .. })));
    assert!(matches!(view.lookup(wrong, &[1_i64.into()]), Err(SnapshotError::Failing { .. })));
    assert_eq!(view.failing_rows().unwrap(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_latest_rows_that_cannot_be_corrected_are_listed() {
    let node = Node::start(options()).await;
    let clicks = node.topic("clicks", 1).await;
    node.table(CLICKS).await;
    let view = node.view("CREATE MATERIALIZED VIEW v WITH (on_error = 'skip') AS SELECT page::int FROM clicks").await;

    node.append(clicks, 0, &vec![("", Some(r#"{"page": "home"}"#)); 1100]).await;
    assert_eq!(node.rows("v").await, [""; 0]);

    let offsets = view.failing_rows().unwrap().into_iter().map(|row| row.record.unwrap().offset.0);
    assert_eq!((view.failing_count(), offsets.len(), offsets.min()), (1100, 1000, Some(100)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_resumes_once_the_fault_is_fixed() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view(SPEND).await;
    node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    node.rows("spend").await;
    let state = node.state_dir("spend");
    let options = ViewOptions { retry_pause: Duration::from_millis(10), ..options() };
    let node = node
        .without_views(options, async |_| {
            std::fs::remove_dir_all(&state).unwrap();
            std::fs::write(&state, "in the way").unwrap();
        })
        .await;
    let reason = node.stalled("spend").await;
    assert!(reason.contains("can't create") && reason.contains("once this is fixed"), "{reason}");
    std::fs::remove_file(&state).unwrap();
    let view = node.views.view("spend").unwrap();
    let is_live = async {
        while view.status().state != ViewState::Live {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, is_live).await.unwrap();
    assert_eq!(node.rows("spend").await, ["ada|1|1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_that_do_not_fit_are_counted_and_kept() {
    let node = Node::start(options()).await;
    let clicks = node.topic("clicks", 1).await;
    node.table(CLICKS).await;
    node.view("CREATE MATERIALIZED VIEW seen AS SELECT customer FROM clicks").await;
    node.append(clicks, 0, &[("", Some("no JSON")), ("", Some(r#"{"customer": "ada"}"#)), ("", Some("{"))]).await;
    assert_eq!(node.rows("seen").await, ["ada"]);
    let node = node.without_views(options(), async |_| {}).await;
    assert_eq!(node.rows("seen").await, ["ada"]);
    let view = node.views.view("seen").unwrap();
    let rejected = view.rejected();
    let positions: Vec<_> =
        rejected.iter().map(|record| (&record.table[..], record.partition, record.offset)).collect();
    assert_eq!(positions, [("clicks", id(clicks, 0), Offset(0)), ("clicks", id(clicks, 0), Offset(2))]);
    assert_eq!(rejected[0].value.as_deref(), Some(&b"no JSON"[..]));
    assert_eq!(view.status().rejected, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_views_are_refused_with_the_cause() {
    let node = Node::start(options()).await;
    node.topic("orders", 1).await;
    node.table(ORDERS).await;
    let refused = |text: &str| node.views.checker().check(&CreateView::parse(text).unwrap()).unwrap_err().to_string();
    let view = |select: &str| format!("CREATE MATERIALIZED VIEW v AS {select}");
    assert!(refused(&view("SELECT now() AS t FROM orders")).contains("now"));
    assert!(refused(&view("SELECT nothing FROM orders")).contains("nothing"));
    assert!(refused(&view("SELECT * FROM nowhere")).contains("nowhere"));
    assert!(refused("CREATE MATERIALIZED VIEW v WITH (colour = 'red') AS SELECT 1").contains("colour"));
    assert!(refused("CREATE MATERIALIZED VIEW v WITH (topic = 'orders') AS SELECT id FROM orders").contains("itself"));
    assert!(refused("CREATE MATERIALIZED VIEW v WITH (retain = 'long') AS SELECT 1").contains("10 minutes"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_in_another_partition_is_not_reported() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 3).await;
    node.table(ORDERS).await;
    let view = node.view(SPEND).await;
    node.rows("spend").await;
    for (partition, amount) in [(1, 1), (2, 2), (0, 2), (0, 3)] {
        node.append(orders, partition, &[("1", Some(&order("ada", amount)))]).await;
    }
    node.rows("spend").await;
    assert!(view.rejected_summary().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_records_of_a_partition_are_not_skipped_silently() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.view_of_topics(SPEND).await;
    let node = node
        .without_views(options(), async |node| {
            node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
            node.propose(TrimPartition { partition: id(orders, 0), to: None }.into()).await;
        })
        .await;
    assert!(node.stalled("spend").await.contains("the view needs offset 0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_that_cannot_be_decoded_is_counted_and_stops_no_table_or_view() {
    let node = Node::start(options()).await;
    let orders = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    let view = node.view(SPEND).await;

    let mut batch = BatchBuilder::new(Compression::Gzip);
    batch.push(TimestampMs(1), None, None, &[]).push(TimestampMs(1), None, None, &[]);
    let mut not_gzip = batch.build().unwrap().to_vec();
    not_gzip[HEADER_BYTES] = 0;
    // This also corrects the checksum.
    let batch = with_max_timestamp(&not_gzip.into(), TimestampMs(2));

    node.append(orders, 0, &[("1", Some(&order("ada", 1)))]).await;
    node.propose(Command::AppendBatch(AppendBatch { partition: id(orders, 0), batch })).await;
    let lsn = node.append(orders, 0, &[("2", Some(&order("ada", 1)))]).await;

    assert_eq!(node.rows("spend").await, ["ada|2|2"]);
    assert_eq!(node.batch("spend", lsn).await, ["ada|2|2"]);
    let rejected = view.rejected_summary().unwrap();
    assert_eq!((rejected.total, rejected.oldest.offset), (2, Offset(1)));
    assert!(rejected.oldest.reason.contains("gzip"), "{rejected:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overflow_stalls_only_its_view_and_is_not_stored() {
    let node = Node::start(options()).await;
    let clicks = node.topic("clicks", 1).await;
    node.table(CLICKS).await;
    node.view("CREATE MATERIALIZED VIEW seen AS SELECT count(*) FROM clicks").await;
    let product = "clicks a, clicks b, clicks c, clicks d, clicks e, clicks f, clicks g, clicks h";
    let view = node.view(&format!("CREATE MATERIALIZED VIEW product AS SELECT count(*) FROM {product}")).await;
    view.checkpoint_and_wait().await;

    // The product has 300^8 rows, and a weight has 63 bits.
    let appended = node.append(clicks, 0, &[("", Some("{}")); 300]).await;
    let reason = node.stalled("product").await;
    assert!(reason.contains("overflow"), "{reason}");
    assert!(view.status().checkpoint.unwrap().0 < appended);
    assert_eq!(node.rows("seen").await, ["300"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_of_all_event_topics_notices_removed_events_of_a_new_topic() {
    for deletes_topic in [false, true] {
        let node = Node::start(options()).await;
        node.view("CREATE MATERIALIZED VIEW every AS SELECT count(*) FROM events()").await;

        let remove = async |node: &Node| {
            let carts = node.event_topic("cart").await;
            node.append(carts, 0, &[("cart-1", Some("{}")), ("cart-2", Some("{}"))]).await;
            let trim = TrimPartition { partition: id(carts, 0), to: Some(Offset(1)) };
            node.propose(if deletes_topic { DeleteTopic { id: carts }.into() } else { trim.into() }).await;
        };
        let node = node.without_views(options(), remove).await;

        let reason = node.stalled("every").await;
        let expected = if deletes_topic { "an event topic was deleted" } else { "topic \"cart\" was trimmed" };
        assert!(reason.contains(expected), "{reason}");
    }
}
