//! Tests tables with a key, and the views that read their stored rows. Such a view keeps no copy of the table. It
//! *holds* the table's changes after its own checkpoint instead, so it must be able to continue after any crash.

use daybook_command::{AlterTopicConfigs, ChangeDefinitions, CompactedTo, TrimPartition};
use daybook_handle::{PartitionCut, VisibleError};
use daybook_types::{Lsn, Offset, TopicId};
use daybook_view::{Copies, HeldOffsets, Retain, RetentionHolds, ViewOptions};

use crate::batch::texts;
use crate::harness::{CLICKS, Node, ORDERS, SPEND, id, options, order};

async fn with_spend(options: ViewOptions) -> (Node, TopicId) {
    let node = Node::start(options).await;
    let topic = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    node.append(topic, 0, &[("1", Some(&order("ann", 1))), ("2", Some(&order("bob", 2)))]).await;
    node.view(SPEND).await;
    (node, topic)
}

/// One change stays in the history of a table, so its view depends on the hold.
fn without_history() -> ViewOptions {
    ViewOptions { table_retain: Retain { changes: 1, ..Retain::default() }, ..options() }
}

async fn trim(node: &Node, topic: TopicId, to: i64) {
    node.propose(TrimPartition { partition: id(topic, 0), to: Some(Offset(to)) }.into()).await;
}

/// What retention keeps on a single node.
fn held(node: &Node) -> HeldOffsets {
    let holds = RetentionHolds::default();
    holds.set_own(daybook_view::stored_offsets(&node.views));
    let copies = Copies {
        this_node: node.shard.node(),
        members: Vec::new(),
        has_bucket: false,
        leader: None,
        catalog: node.shard.catalog(),
    };
    holds.held(&copies, &node.shard.definitions()).unwrap()
}

fn state_of(node: &Node, view: &str) -> std::path::PathBuf {
    let mut dirs = std::fs::read_dir(node.views_dir()).unwrap().map(|entry| entry.unwrap().path());
    dirs.find(|dir| dir.to_string_lossy().contains(&format!("/{view}-"))).unwrap()
}

async fn table_rows(node: &Node) -> Vec<String> {
    let lsn = node.shard.applied();
    texts(&node.stored("orders").await.rows.snapshot(lsn).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_stores_no_rows_of_its_table() {
    let (node, _) = with_spend(options()).await;
    let operators = node.views.view("spend").unwrap().status().operators;
    assert!(operators.iter().all(|operator| operator.name != "LastRows"), "{operators:?}");

    node.views.clone().close().await;
    let dir = state_of(&node, "spend");
    assert!(!daybook_kv::Tables::open(&dir, Default::default()).unwrap().has_table("consumed 0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_continues_after_a_crash_whether_it_is_behind_its_table_or_ahead() {
    for is_ahead in [false, true] {
        let (node, topic) = with_spend(ViewOptions { steps_behind_max: 2, ..without_history() }).await;
        node.views.view("spend").unwrap().checkpoint_and_wait().await;
        let from = node.views.view("spend").unwrap().latest();
        for amount in 10..20 {
            node.append(topic, 0, &[("1", Some(&order("ann", amount)))]).await;
            node.rows("spend").await;
        }

        let stored = if is_ahead { node.views.view("spend").unwrap() } else { node.stored("orders").await.rows };
        stored.checkpoint_and_wait().await;
        let node = node.kill_views(async |node| _ = node.append(topic, 0, &[("2", None)]).await).await;

        // A view that was built again would have no history.
        assert_eq!(node.rows("spend").await, ["ann|1|19"]);
        assert!(node.views.view("spend").unwrap().status().oldest <= from);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_that_has_lost_its_hold_is_built_from_the_stored_rows() {
    let (node, topic) = with_spend(ViewOptions { held_bytes_max: 0, ..without_history() }).await;
    for amount in 10..14 {
        node.append(topic, 0, &[("1", Some(&order("ann", amount)))]).await;
        node.stored("orders").await;
    }
    node.stored("orders").await.rows.checkpoint_and_wait().await;
    trim(&node, topic, 6).await;

    let node = node.kill_views(async |_| {}).await;
    node.append(topic, 0, &[("3", Some(&order("eve", 3)))]).await;
    assert_eq!(node.rows("spend").await, ["ann|1|13", "bob|1|2", "eve|1|3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_step_reaches_a_view_in_pieces() {
    let (node, topic) = with_spend(ViewOptions { chunk_records: 1, dirty_bytes_max: 1, ..options() }).await;
    let from = node.views.view("spend").unwrap().latest();
    let orders = [order("ann", 5), order("eve", 7)];
    node.append(topic, 0, &[("1", Some(&orders[0])), ("3", Some(&orders[1])), ("2", None)]).await;

    assert_eq!(node.rows("spend").await, ["ann|1|5", "eve|1|7"]);
    assert!(node.stored("orders").await.rows.status().oldest > from);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_reports_records_that_were_removed_before_it_had_stored_them() {
    let (node, topic) = with_spend(options()).await;
    let node = node
        .without_views(options(), async |node| {
            node.append(topic, 0, &[("3", Some(&order("eve", 3))), ("4", Some(&order("joe", 4)))]).await;
            trim(node, topic, 3).await;
        })
        .await;

    assert_eq!(table_rows(&node).await, ["1|ann|1", "2|bob|2", "4|joe|4"]);
    assert_eq!(node.rows("spend").await, ["ann|1|1", "bob|1|2", "joe|1|4"]);
    let (counts, _) = node.stored("orders").await.counts();
    assert_eq!((counts.rejected, counts.first_rejected.unwrap().offset), (1, Offset(2)));
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_is_told_which_records_a_table_has_not_stored() {
    let (node, topic) = with_spend(options()).await;
    let table = node.stored("orders").await.rows;
    table.checkpoint_and_wait().await;
    node.append(topic, 0, &[("1", None)]).await;
    node.stored("orders").await;
    assert_eq!(held(&node).for_tables[&id(topic, 0)], Offset(2));

    table.checkpoint_and_wait().await;
    assert_eq!(held(&node).for_tables[&id(topic, 0)], Offset(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_of_a_topic_holds_its_records_up_to_the_limits() {
    let node = Node::start(options()).await;
    let topic = node.topic("clicks", 1).await;
    node.table(CLICKS).await;
    let view = node.view("CREATE MATERIALIZED VIEW total AS SELECT count(*) FROM clicks").await;
    view.checkpoint_and_wait().await;
    node.append(topic, 0, &[("1", Some("{}"))]).await;
    node.rows("total").await;
    assert_eq!(held(&node), HeldOffsets { for_all: [(id(topic, 0), Offset(0))].into(), ..HeldOffsets::default() });

    view.checkpoint_and_wait().await;
    assert_eq!(held(&node).for_all[&id(topic, 0)], Offset(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_of_the_log_keeps_only_a_table_that_is_before_the_loss() {
    let (node, _) = with_spend(options()).await;
    node.views.clone().close().await;
    let after = node.shard.applied().next();

    let dirs = Vec::from_iter(std::fs::read_dir(node.views_dir()).unwrap().map(|entry| entry.unwrap().path()));
    let kept_before = |lsn| dirs.iter().filter(|dir| daybook_view::is_table_before(dir, lsn)).count();
    assert_eq!([after, Lsn(1)].map(kept_before), [1, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_table_is_known_to_have_a_checkpoint_before_it_is_opened() {
    let (node, _) = with_spend(options()).await;
    node.stored("orders").await.rows.checkpoint_and_wait().await;
    let copy = tempfile::tempdir().unwrap();
    let pages = node.views.dump(None).await.unwrap();
    // A migration also closes a table, and must not fail a running backup.
    node.views.clone().close().await;
    daybook_view::import_dump(daybook_kv::pages::entries_of(pages), copy.path()).unwrap();

    let dirs = std::fs::read_dir(copy.path()).unwrap().map(|entry| entry.unwrap().path());
    assert_eq!(dirs.filter(|dir| daybook_view::is_table_before(dir, node.shard.applied().next())).count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_between_the_renames_of_a_rewrite_keeps_the_rows() {
    let (node, topic) = with_spend(options()).await;
    trim(&node, topic, 2).await;
    let node = node
        .without_views(options(), async |node| {
            let dirs = std::fs::read_dir(node.views_dir()).unwrap().map(|entry| entry.unwrap().path());
            let dir = dirs.into_iter().find(|dir| dir.to_string_lossy().contains("/table-")).unwrap();
            std::fs::rename(&dir, dir.with_extension("replaced")).unwrap();
        })
        .await;
    assert_eq!(table_rows(&node).await, ["1|ann|1", "2|bob|2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_transaction_is_applied_in_parts_that_survive_a_crash() {
    let options =
        ViewOptions { chunk_records: 1, dirty_bytes_max: 100_000, live_dirty_bytes_max: usize::MAX, ..options() };
    let (node, topic) = with_spend(options).await;
    let from = node.views.view("spend").unwrap().latest();

    // Each batch is larger than a chunk of a read. The other transaction is open during the commit.
    let mut large = node.transactional("large").await;
    let mut other = node.transactional("other").await;
    node.append_in(&mut other, topic, 0, &[("9", Some(&order("joe", 9)))]).await;
    let padding = " ".repeat(600_000);
    for (key, amount) in [("1", 5), ("3", 6), ("1", 7)] {
        node.append_in(&mut large, topic, 0, &[(key, Some(&(order("ann", amount) + &padding)))]).await;
        node.append(topic, 0, &[("2", Some(&order("bob", amount)))]).await;
    }
    node.stored("orders").await;

    let committed = node.end(&large, true).await;
    assert_eq!(node.rows("spend").await, ["ann|2|13", "bob|1|7"]);
    assert_eq!(node.stored("orders").await.rows.status().oldest, committed);

    node.views.view("spend").unwrap().checkpoint_and_wait().await;
    let node = node.kill_views(async |node| _ = node.end(&other, true).await).await;
    assert_eq!(node.rows("spend").await, ["ann|2|13", "bob|1|7", "joe|1|9"]);
    assert!(node.views.view("spend").unwrap().status().oldest <= from);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_continues_a_large_step_after_a_crash() {
    let options = ViewOptions { chunk_records: 1, dirty_bytes_max: 1, live_dirty_bytes_max: usize::MAX, ..options() };
    let (node, topic) = with_spend(options).await;
    let mut large = node.transactional("large").await;
    let padding = " ".repeat(600_000);
    for key in ["1", "3", "4"] {
        node.append_in(&mut large, topic, 0, &[(key, Some(&(order("ann", 5) + &padding)))]).await;
    }
    node.end(&large, true).await;
    assert_eq!(node.rows("spend").await, ["ann|3|15", "bob|1|2"]);

    // The last checkpoint of the view is between the pieces, and its history would end with a new build.
    let history = |node: &Node| {
        let tables = daybook_kv::Tables::open(&state_of(node, "spend"), Default::default()).unwrap();
        tables.table("view").unwrap().get(b"history").unwrap().unwrap()
    };
    let mut before = None;
    let node = node.kill_views(async |node| before = Some(history(node))).await;
    assert_eq!(node.rows("spend").await, ["ann|3|15", "bob|1|2"]);

    node.views.clone().close().await;
    assert_eq!(Some(history(&node)), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_of_a_view_stores_no_rows_and_continues_after_a_crash_of_the_node() {
    for ahead in ["spend", "most"] {
        let (node, topic) = with_spend(ViewOptions { steps_behind_max: 2, ..without_history() }).await;
        let from = node.view("CREATE MATERIALIZED VIEW most AS SELECT max(total) FROM spend").await.latest();
        for amount in 10..20 {
            node.append(topic, 0, &[("1", Some(&order("ann", amount)))]).await;
            node.rows("most").await;
        }

        node.views.view(ahead).unwrap().checkpoint_and_wait().await;
        let node = node.kill().await;
        assert_eq!(node.rows("most").await, ["19"]);
        assert!(node.views.view("most").unwrap().status().oldest <= from, "{ahead}");

        node.views.clone().close().await;
        assert!(
            !daybook_kv::Tables::open(&state_of(&node, "most"), Default::default()).unwrap().has_table("consumed 0")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn history_leaves_the_memory_and_stays_readable() {
    let retain = Retain { changes: 6, ..Retain::default() };
    let (node, topic) = with_spend(ViewOptions { memory_bytes_max: 0, table_retain: retain, ..options() }).await;
    let table = node.stored("orders").await.rows;

    let mut expected = Vec::new();
    for amount in 0..10 {
        let lsn = node.append(topic, 0, &[("1", Some(&order(&"x".repeat(10_000), amount)))]).await;
        expected.push((lsn, table_rows(&node).await));
        table.checkpoint_and_wait().await;
    }
    assert!(table.status().memory_bytes < 10_000);
    for (lsn, rows) in &expected[4..] {
        assert_eq!(texts(&table.snapshot(*lsn).unwrap()), *rows);
    }

    // The view needs changes that were on disk when they left the history.
    let rows = node.rows("spend").await;
    let from = expected[0].0;
    let node = node.kill_views(async |_| {}).await;
    assert_eq!(node.rows("spend").await, rows);
    assert!(node.views.view("spend").unwrap().status().oldest <= from);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_with_retain_has_every_lsn_after_it_was_behind_and_after_a_crash() {
    let mut node = Node::start(ViewOptions { steps_behind_max: 2, ..options() }).await;
    let topic = node.topic("orders", 1).await;
    node.table(ORDERS).await;
    let changes = vec![daybook_sql_catalog::retain_change("orders", Some("1 day".to_owned()))];
    node.propose(ChangeDefinitions { expected: Vec::new(), changes }.into()).await;
    node.stored("orders").await.rows.checkpoint_and_wait().await;

    let mut lsns = Vec::new();
    let write = async |node: &Node| {
        for amount in 0..6 {
            lsns.push(node.append(topic, 0, &[("1", Some(&order("ann", amount)))]).await);
            node.topic(&format!("other-{amount}"), 1).await;
        }
    };
    node = node.kill_views(write).await;

    // The table repeats the steps: first those that the log knows, and then those before the checkpoint of the log.
    for _ in 0..2 {
        let table = node.stored("orders").await;
        for (amount, lsn) in lsns.iter().enumerate() {
            assert_eq!(texts(&table.rows.snapshot(*lsn).unwrap()), [format!("1|ann|{amount}")]);
        }
        drop(table);
        node = node.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_is_unreadable_after_a_compaction_of_its_open_transaction() {
    let node = Node::start(options()).await;
    let topic = node.topic("orders", 1).await;
    let changes = vec![("cleanup.policy".to_owned(), Some("compact".to_owned()))];
    node.propose(AlterTopicConfigs { id: topic, changes }.into()).await;

    node.append(topic, 0, &[("1", Some(&order("ann", 1)))]).await;
    let mut producer = node.transactional("producer").await;
    let open = node.append_in(&mut producer, topic, 0, &[("1", Some(&order("ann", 2)))]).await;
    node.end(&producer, true).await;
    node.propose(CompactedTo { partition: id(topic, 0), to: Offset(2), done_to: Offset(0) }.into()).await;

    let shard = daybook_handle::ShardClient::from(node.shard.clone());
    let cut = node.shard.cut_at(open).unwrap();
    let mut records = shard.visible(id(topic, 0), &PartitionCut::default(), cut.partition(id(topic, 0)).unwrap());
    assert!(matches!(records.next(), Some(Err(VisibleError::Compacted { .. }))));
}
