//! Tests views that read the stored rows of other views (their *dependents*), and indexes. Each view has its own
//! checkpoints, so a dependent must continue correctly whether it is behind or ahead of its input after a crash.

use datafusion::scalar::ScalarValue;
use daybook_command::{
    AlterDefinition, AlterTopicConfigs, ChangeDefinitions, CompactedTo, DefinitionKind, TrimPartition,
};
use daybook_connector_statements::source::{CapturedTable, SourceColumn, TableName, UpstreamTable};
use daybook_types::Offset;
use daybook_view::{Draft, ViewOptions};

use crate::batch::texts;
use daybook_sql_catalog::{IndexDefinition, IndexKind, IndexPart};
use daybook_view::{IndexKey, KeyRange};

use crate::harness::{CLICKS, Node, ORDERS, SPEND, TEST_TIMEOUT, id, options, order};

const REPORT: &str =
    "CREATE MATERIALIZED VIEW report AS SELECT page, sum(n) AS n FROM clicks JOIN spend USING (customer) GROUP BY page";

async fn with_tables(options: ViewOptions) -> Node {
    let node = Node::start(options).await;
    for (topic, table) in [("orders", ORDERS), ("clicks", CLICKS)] {
        node.topic(topic, 1).await;
        node.table(table).await;
    }
    node
}

async fn write(node: &Node, rounds: std::ops::Range<i64>) {
    for round in rounds {
        let customer = ["ann", "bob", "eve"][round as usize % 3];
        let value = (round % 4 != 3).then(|| order(customer, round));
        node.append(node.topic_id("orders"), 0, &[(&(round % 7).to_string(), value.as_deref())]).await;

        let click = format!(r#"{{"customer": "{customer}", "page": "{}"}}"#, round % 2);
        node.append(node.topic_id("clicks"), 0, &[("", Some(&click))]).await;
    }
}

async fn trim(node: &Node, topic: &str) {
    node.propose(TrimPartition { partition: id(node.topic_id(topic), 0), to: None }.into()).await;
}

async fn change(node: &Node, edit: impl FnOnce(&mut Draft)) {
    let mut draft = Draft::new(node.views.clone(), node.views.definitions());
    edit(&mut draft);
    draft.finish().unwrap();
    node.propose(ChangeDefinitions { expected: vec![], changes: draft.changes().cloned().collect() }.into()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dependent_equals_its_query_at_every_lsn() {
    let node = with_tables(options()).await;
    node.view(SPEND).await;
    node.view(REPORT).await;
    node.view("CREATE MATERIALIZED VIEW pairs AS SELECT count(*) FROM report JOIN spend ON report.n > spend.n").await;

    let from = node.shard.applied();
    write(&node, 0..10).await;
    assert!(node.assert_equal("pairs", from).await > 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn views_skip_the_cuts_that_were_compacted_after_their_checkpoints() {
    // `spend` reads the first topic, and its dependent reads the second.
    for topic in ["orders", "clicks"] {
        let node = with_tables(options()).await;
        node.view(SPEND).await;
        node.view(REPORT).await;
        write(&node, 0..6).await;
        let expected = node.rows("report").await;

        let topic = node.topic_id(topic);
        let compact = async |node: &Node| {
            let changes = vec![("cleanup.policy".to_owned(), Some("compact".to_owned()))];
            node.propose(AlterTopicConfigs { id: topic, changes }.into()).await;

            let compacted = CompactedTo { partition: id(topic, 0), to: Offset(5), done_to: Offset(0) };
            let applied = node.propose(compacted.into()).await;
            assert_eq!(node.shard.last_removal(topic, true), applied.lsn);
        };
        let node = node.kill_views(compact).await;
        assert_eq!(node.rows("report").await, expected);

        let from = node.shard.applied();
        node.append(node.topic_id("orders"), 0, &[("9", Some(&order("bob", 1)))]).await;
        assert_eq!(node.assert_equal("report", from).await, 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dependent_continues_from_any_pair_of_checkpoints() {
    for (retain, dirty_bytes_max) in [("0 changes", 1), ("1 hour", usize::MAX)] {
        let mut node = with_tables(ViewOptions { chunk_records: 1, dirty_bytes_max, ..options() }).await;
        node.view(&SPEND.replacen(" AS ", &format!(" WITH (retain = '{retain}') AS "), 1)).await;
        node.view(REPORT).await;

        for (start, ahead) in [(0, "spend"), (8, "report"), (16, "spend")] {
            write(&node, start..start + 5).await;
            node.rows("report").await;
            node.views.view(ahead).unwrap().checkpoint_and_wait().await;

            node = node.kill_views(async |node| write(node, start + 5..start + 8).await).await;
            assert_eq!(
                node.rows("report").await,
                node.batch("report", node.shard.applied()).await,
                "{retain}, {start}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dependent_stalls_with_its_input_and_follows_a_corrected_state() {
    let node = with_tables(options()).await;
    write(&node, 0..3).await;
    node.view_of_topics(SPEND).await;
    trim(&node, "orders").await;
    node.view("CREATE MATERIALIZED VIEW customers AS SELECT count(*) FROM spend").await;
    assert_eq!(node.rows("customers").await, ["3"]);

    let dir = node.state_dir("spend");
    let node = node.without_views(options(), async |_| std::fs::write(dir.join("journal"), "damaged").unwrap()).await;
    assert!(node.stalled("customers").await.contains("\"spend\""));

    let node = node.without_views(options(), async |_| crate::harness::reset_to_first_build(&dir)).await;
    node.topic("unrelated", 1).await;
    assert_eq!(node.rows("customers").await, ["0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_equals_a_scan_at_every_lsn_and_after_a_crash() {
    let node = with_tables(options()).await;
    write(&node, 0..5).await;
    let view = node.view("CREATE MATERIALIZED VIEW buyers AS SELECT customer, amount % 2 FROM orders").await;
    let from = node.shard.applied();
    let parts = vec![IndexPart::Expression { expression: "upper(customer)".to_owned() }];
    let index = IndexDefinition::new(parts, IndexKind::Plain);

    change(&node, |draft| draft.create_index("buyers", "by_customer", &index).unwrap()).await;
    write(&node, 5..10).await;
    let built = async {
        while view.index_status(&index.parts).coverage < 1.0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, built).await.unwrap();
    view.checkpoint_and_wait().await;

    let node = node.kill_views(async |node| write(node, 10..20).await).await;
    node.rows("buyers").await;
    let view = node.views.view("buyers").unwrap();
    for lsn in (from.0.max(view.status().oldest.0)..=view.latest().0).map(daybook_types::Lsn) {
        let mut scanned = texts(&view.snapshot(lsn).unwrap());
        scanned.retain(|row| row.starts_with("ann"));

        let key = &IndexKey::new(&view.schema(), &index.parts).unwrap();
        let equal = ScalarValue::from("ANN");
        let equal = vec![equal.to_array().unwrap()];
        let mut found = texts(&[view.range(lsn, KeyRange::of_values(key, equal), 100).unwrap().unwrap()]);
        found.retain(|row| row.starts_with("ann"));
        assert_eq!(found, scanned, "{lsn}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_changes_a_table_does_not_discard_removed_input() {
    let captured = |name: &str, sql_type: &str| {
        let columns = vec![SourceColumn {
            number: 1,
            name: "id".into(),
            sql_type: sql_type.into(),
            is_key: true,
            ..Default::default()
        }];
        let upstream = TableName { schema: "public".into(), table: "pages".into() };
        let table = UpstreamTable {
            oid: 1,
            name: upstream,
            topic: "pages".into(),
            columns,
            numbering: 1,
            missing_values: Vec::new(),
            is_ahead: false,
            lacks_columns: false,
            warning: None,
            lacks_identity: false,
            default_collation: None,
        };
        CapturedTable::new("shop", &table, &Default::default(), &[]).unwrap().text(name)
    };
    let node = with_tables(options()).await;
    node.topic("pages", 1).await;
    node.table(&captured("pages", "INT")).await;
    write(&node, 0..3).await;
    node.view("CREATE MATERIALIZED VIEW seen AS SELECT count(*) FROM clicks LEFT JOIN pages ON id::text = page").await;

    trim(&node, "clicks").await;
    change(&node, |draft| draft.rename("pages", "titles").unwrap()).await;
    assert_eq!(node.rows("seen").await, ["3"]);

    let name = "titles".to_owned();
    let text = captured("titles", "BIGINT");
    node.propose(AlterDefinition { kind: DefinitionKind::Table, name, text, uses: vec![] }.into()).await;
    write(&node, 3..4).await;
    assert_eq!(node.rows("seen").await, ["4"]);
}
