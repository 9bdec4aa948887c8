//! Tests the changelog of a view, which is a topic with its changes, and sinks with the mode `changelog`. Every change
//! must become one record, also across crashes and rebuilds.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use daybook_auth::{Access, PutUser};
use daybook_command::{AlterTopicConfigs, AppendBatch, MemberInfo, PutMember, TrimPartition};
use daybook_handle::MemberReport;
use daybook_record::{BatchBuilder, Compression, Record};
use daybook_types::{NodeId, Offset, RulesVersion, TimestampMs};
use daybook_view::{LSN_HEADER, OtherMembers, ViewOptions};
use tokio::sync::mpsc;

use super::harness::{Node, until};
use super::topics::{records, stored_records};

const COUNTS: &str = "CREATE MATERIALIZED VIEW m WITH (topic = 'out') AS SELECT v, count(*) AS n FROM t GROUP BY v";

fn count(v: &str, n: usize) -> String {
    format!(r#"{{"v":"{v}"}}={{"v":"{v}","n":{n}}}"#)
}

/// Returns when the view is built, so that each later write is a change of its own.
async fn create_view(node: &mut Node, statement: &str) {
    node.sql(statement).await;
    node.wait_for_views().await;
}

/// Waits until the keys of the topic `out` have these `rows`, and returns all its records.
async fn written(node: &Node, rows: &[impl AsRef<str>]) -> Vec<String> {
    let has_rows = || {
        let all = records(node, "out");
        let last = BTreeMap::from_iter(all.iter().map(|record| (record.split_once('=').unwrap().0, record.as_str())));
        last.into_values().filter(|record| !record.ends_with('=')).eq(rows.iter().map(|row| row.as_ref()))
    };
    until(|| node.log.handle().catalog().topic("out").is_some() && has_rows()).await;
    records(node, "out")
}

fn last_header(node: &Node, name: &[u8]) -> Option<String> {
    let Record { headers, .. } = stored_records(node, "out").pop().unwrap();
    crate::records::header(&headers, name).map(|value| String::from_utf8_lossy(value).into_owned())
}

/// Appends records in the notation of [`records`].
async fn append(node: &Node, topic: &str, records: &[&str]) {
    let mut batch = BatchBuilder::new(Compression::None);
    for (key, value) in records.iter().map(|record| record.split_once('=').unwrap()) {
        batch.push(TimestampMs(1), Some(key.as_bytes()), (!value.is_empty()).then_some(value.as_bytes()), &[]);
    }
    let append = AppendBatch { partition: node.partition(topic), batch: batch.build().unwrap() };
    node.log.handle().propose(append).await.unwrap().unwrap();
}

async fn configure(node: &Node, name: &str, value: Option<&str>) {
    let changes = vec![(name.to_owned(), value.map(str::to_owned))];
    node.log.handle().propose(AlterTopicConfigs { id: node.partition("out").topic, changes }).await.unwrap().unwrap();
}

async fn stall_reason(node: &mut Node) -> String {
    until(|| node.views.view("m").unwrap().status().changelog_failure.is_some()).await;
    node.sql("SELECT reason FROM daybook.views WHERE state = 'stalled'").await.concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_change_becomes_a_record_with_its_lsn() {
    let mut node = Node::start().await;
    create_view(&mut node, COUNTS).await;
    assert!(node.log.handle().catalog().topic("out").unwrap().settings.is_compacted());
    for statement in ["INSERT INTO t VALUES (1, 'a'), (2, 'b')", "UPDATE t SET v = 'b'", "DELETE FROM t WHERE id = 1"] {
        node.sql(statement).await;
    }
    node.sql("INSERT INTO t VALUES (3, 'c')").await;

    let expected =
        [count("a", 1), count("b", 1), r#"{"v":"a"}="#.to_owned(), count("b", 2), count("b", 1), count("c", 1)];
    assert_eq!(written(&node, &[count("b", 1), count("c", 1)]).await, expected);

    let lsn: u64 = last_header(&node, LSN_HEADER).unwrap().parse().unwrap();
    for (lsn, rows) in [(lsn - 1, "1"), (lsn, "2")] {
        assert_eq!(node.sql(&format!("SELECT count(*) FROM m AS OF LSN {lsn}")).await, [rows]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_written_twice_across_crashes_and_terms() {
    let mut node = Node::start().await;
    create_view(&mut node, COUNTS).await;
    node.checkpoint_views().await;

    for n in 1..=6 {
        node.sql(&format!("INSERT INTO t VALUES ({n}, 'a')")).await;
        written(&node, &[count("a", n)]).await;
        match n {
            // The topic is ahead of the checkpoint. The second time, the view also skips the position of the topic.
            2 => node = node.crash(100).await,
            4 => node = node.crash(1).await,
            _ => {
                node.log.step_down().await;
                node.log.campaign().await;
            }
        }
    }
    node.sql("INSERT INTO t VALUES (7, 'a')").await;
    assert_eq!(written(&node, &[count("a", 7)]).await, Vec::from_iter((1..=7).map(|n| count("a", n))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rebuilt_view_writes_only_the_differences_and_keeps_earlier_records() {
    let mut node = Node::start().await;
    node.sql("CREATE TABLE other (id int) WITH (topic = 'out')").await;
    append(&node, "out", &["earlier=not from the view"]).await;
    node.sql("INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')").await;
    create_view(&mut node, COUNTS).await;
    let rows = ["earlier=not from the view".to_owned(), count("a", 1), count("b", 1), count("c", 1)];
    assert_eq!(written(&node, &rows).await, rows);

    let wrong = [r#"{"v":"a"}={}"#, r#"{"v":"b"}="#, r#"{"v":"x"}={}"#];
    let lose_state = async |node: &Node| {
        append(node, "out", &wrong).await;
        std::fs::remove_dir_all(node.log.dir().join("views")).unwrap();
    };
    let node = node.restart(ViewOptions::default(), lose_state).await;
    assert_eq!(written(&node, &rows).await.len(), rows.len() + 2 * wrong.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_topic_has_no_part_of_a_build_and_no_failing_state() {
    let mut node = Node::with_options(ViewOptions { chunk_records: 1, ..ViewOptions::default() }).await;
    node.sql("INSERT INTO t VALUES (1, '12'), (2, '12'), (3, '12')").await;
    create_view(&mut node, "CREATE MATERIALIZED VIEW m WITH (topic = 'out') AS SELECT sum(12 / v::int) FROM t").await;

    for (id, v) in [(1, 0), (2, 3), (1, 4)] {
        node.sql(&format!("UPDATE t SET v = '{v}' WHERE id = {id}")).await;
    }
    assert_eq!(written(&node, &[r#"{}={"sum":8}"#]).await, [r#"{}={"sum":3}"#, r#"{}={"sum":8}"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_view_replaces_the_rows_and_uses_its_natural_key() {
    let mut node = Node::start().await;
    node.sql("INSERT INTO t VALUES (1, 'a')").await;

    for (select, record) in [
        ("DISTINCT ON (v) v, id FROM t ORDER BY 1, id", r#"{"v":"a"}={"v":"a","id":1}"#),
        ("DISTINCT ON (upper(v)) upper(v) AS u, id FROM t", r#"{"u":"A"}={"u":"A","id":1}"#),
        ("a.id, b.v FROM t a LEFT JOIN t b ON b.id = a.id + 1", r#"{"id":1}={"id":1,"v":null}"#),
        ("* FROM (SELECT v, row_number() OVER (ORDER BY id) AS n FROM t) t WHERE n <= 3", r#"{"n":1}={"v":"a","n":1}"#),
    ] {
        create_view(&mut node, &format!("CREATE MATERIALIZED VIEW m WITH (topic = 'out') AS SELECT {select}")).await;
        written(&node, &[record]).await;
        node.sql("DROP MATERIALIZED VIEW m").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_key_the_whole_row_is_the_key() {
    let mut node = Node::start().await;
    // The copies of the row are in several batches of the load.
    node.sql("INSERT INTO e SELECT 1, 'a' FROM generate_series(1, 9000)").await;
    create_view(&mut node, "CREATE MATERIALIZED VIEW m WITH (topic = 'out') AS SELECT v FROM e").await;
    node.sql("INSERT INTO e VALUES (1, 'a')").await;

    until(|| records(&node, "out").len() == 2).await;
    assert_eq!(records(&node, "out"), [r#"{"v":"a"}={"v":"a"}"#; 2]);
    assert_eq!(last_header(&node, b"daybook-count").unwrap(), "9001");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_key_has_a_record_while_any_row_has_it() {
    let mut node = Node::start().await;
    create_view(&mut node, "CREATE MATERIALIZED VIEW m WITH (topic = 'out', key = 'v') AS SELECT id, v FROM t").await;
    node.sql("INSERT INTO t VALUES (1, 'a'), (2, 'a')").await;
    written(&node, &[r#"{"v":"a"}={"id":2,"v":"a"}"#]).await;
    node.sql("DELETE FROM t WHERE id = 2").await;
    written(&node, &[r#"{"v":"a"}={"id":1,"v":"a"}"#]).await;
    node.sql("DELETE FROM t").await;
    assert_eq!(written(&node, &[""; 0]).await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_primary_key_stays_until_its_last_row_is_deleted() {
    let mut node = Node::start().await;
    node.sql("CREATE TABLE items (id BIGINT, n BIGINT, PRIMARY KEY (id)) FROM TOPIC e ENVELOPE UPSERT").await;
    let select = "SELECT a.id, a.n, b.n AS m FROM items a LEFT JOIN items b ON a.n = b.id";
    create_view(&mut node, &format!("CREATE MATERIALIZED VIEW m WITH (topic = 'out') AS {select}")).await;

    append(&node, "e", &[r#"a={"id":1,"n":7}"#, r#"b={"id":1,"n":8}"#]).await;
    append(&node, "e", &["b="]).await;
    written(&node, &[r#"{"id":1}={"id":1,"n":7,"m":null}"#]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_step_is_written_in_small_batches() {
    let mut node = Node::start().await;
    create_view(&mut node, "CREATE MATERIALIZED VIEW m WITH (topic = 'out') AS SELECT id, repeat(v, 100000) FROM t")
        .await;
    node.sql("INSERT INTO t SELECT n, 'ada' FROM generate_series(1, 60) AS numbers (n)").await;

    let shard = node.log.handle();
    let partition = node.partition("out");
    until(|| shard.partition(partition).unwrap().end_offset == Offset(60)).await;
    for offset in (0..60).map(Offset) {
        assert!(shard.read(partition, offset, 1, true).unwrap().to_bytes().unwrap().len() <= 1_000_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_begins_to_validate_stops_the_changelog_but_not_the_view() {
    let mut node = Node::start().await;
    create_view(&mut node, COUNTS).await;
    node.sql("INSERT INTO t VALUES (1, 'a')").await;
    written(&node, &[count("a", 1)]).await;

    configure(&node, "daybook.constraint.validation", Some("true")).await;
    node.sql("INSERT INTO t VALUES (2, 'a')").await;
    assert!(stall_reason(&mut node).await.contains("validates constraints"));
    node.sql("INSERT INTO t VALUES (3, 'a')").await;
    assert_eq!(node.sql("SELECT n FROM m").await, ["3"]);
    assert_eq!(records(&node, "out").len(), 1);

    configure(&node, "daybook.constraint.validation", None).await;
    assert_eq!(written(&node, &[count("a", 3)]).await.len(), 3);
    until(|| node.views.view("m").unwrap().status().changelog_failure.is_none()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_of_a_changelog_does_not_name_the_fields_of_another_subject() {
    let mut node = Node::start().await;
    node.sql("INSERT INTO t VALUES (1, 'a')").await;
    node.sql("CREATE TABLE pay (bonus int) FORMAT AVRO").await;
    node.sql("CREATE TABLE other (id int) WITH (topic = 'out')").await;
    configure(&node, "daybook.value.schema.subject", Some("pay-value")).await;
    create_view(
        &mut node,
        "CREATE MATERIALIZED VIEW m WITH (topic = 'out', format = 'avro') AS SELECT id, v AS bonus FROM t",
    )
    .await;

    let reason = stall_reason(&mut node).await;
    assert!(reason.contains("daybook.value.schema.subject") && !reason.contains("bonus"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changelog_gets_no_row_while_its_owner_may_not_write() {
    let mut node = Node::start().await;
    let administrator = PutUser { administrator: Some(true), ..PutUser::new("admin") };
    Access::open(node.log.handle()).internal().put_user(administrator).await.unwrap();
    for statement in [
        COUNTS,
        "GRANT SELECT ON t TO bob",
        "GRANT WRITE, CREATE ON TOPIC 'out' TO bob",
        "ALTER MATERIALIZED VIEW m OWNER TO bob",
        "INSERT INTO t VALUES (1, 'a')",
    ] {
        node.sql(statement).await;
    }
    written(&node, &[count("a", 1)]).await;

    node.sql("REVOKE WRITE ON TOPIC 'out' FROM bob").await;
    node.sql("INSERT INTO t VALUES (2, 'a')").await;
    node.wait_for_views().await;
    let error = node.try_sql("SELECT * FROM m").await.unwrap_err();
    assert!(error.to_string().contains("WRITE on topic \"out\""), "{error}");
    assert_eq!(records(&node, "out").len(), 1);

    node.sql("GRANT WRITE ON TOPIC 'out' TO bob").await;
    assert_eq!(written(&node, &[count("a", 2)]).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_has_a_changelog_through_a_sink_without_a_view() {
    let mut node = Node::start().await;
    node.sql("INSERT INTO t VALUES (1, 'a')").await;
    node.sql("CREATE SINK s FROM t INTO TOPIC (topic = 'out', mode = 'changelog')").await;
    assert!(node.views.all().is_empty());
    for statement in ["WAIT FOR SINK s", "ALTER SINK s PAUSE", "UPDATE t SET v = 'b'", "DELETE FROM t"] {
        node.sql(statement).await;
    }

    node = node.crash(100).await;
    node.sql("ALTER SINK s RESUME").await;
    node.sql("WAIT FOR SINK s").await;
    let expected = [r#"{"id":1}={"id":1,"v":"a"}"#, r#"{"id":1}={"id":1,"v":"b"}"#, r#"{"id":1}="#];
    assert_eq!(records(&node, "out"), expected);
    assert!(last_header(&node, LSN_HEADER).is_some());

    for (statement, expected) in [
        (COUNTS, "already writes"),
        ("VERIFY SINK s", "cannot be verified"),
        ("CREATE SINK k FROM TOPIC e INTO TOPIC (mode = 'changelog')", "only be appended"),
    ] {
        assert!(node.try_sql(statement).await.unwrap_err().message.contains(expected), "{statement}");
    }
}

#[derive(Debug)]
struct Dumped(Vec<Result<Bytes, String>>);

impl OtherMembers for Dumped {
    fn fetch(&self, _: NodeId, _: String) -> mpsc::Receiver<Result<Bytes, String>> {
        let (sender, receiver) = mpsc::channel(self.0.len() + 1);
        self.0.iter().cloned().chain([Ok(Bytes::new())]).for_each(|page| sender.try_send(page).unwrap());
        receiver
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_that_copies_a_more_complete_state_corrects_its_topic() {
    const OTHER: NodeId = NodeId(9);
    let mut node = Node::start().await;
    let shard = node.log.handle();
    for node in [shard.node(), OTHER] {
        let version = String::new();
        let rules_max = RulesVersion::LATEST;
        let member = MemberInfo {
            node,
            incarnation: 0,
            listeners: None,
            profile: Default::default(),
            rack: None,
            version,
            rules_max,
        };
        shard.submit_all(vec![PutMember(member)]).await.unwrap().await.unwrap();
    }
    node.sql("INSERT INTO e VALUES (1, ''), (2, ''), (3, '')").await;
    create_view(&mut node, "CREATE MATERIALIZED VIEW m WITH (topic = 'out') AS SELECT count(*) AS n FROM e").await;
    let other: Arc<dyn OtherMembers> = Arc::new(Dumped(node.views.dump(None).await.unwrap().collect()));
    let report =
        MemberReport { views: node.views.locator().reports().into_iter().collect(), ..MemberReport::default() };

    // The view is built again from incomplete input, while the member with the complete state is down.
    shard.set_member_reports([(OTHER, report.clone())].into());
    shard.propose(TrimPartition { partition: node.partition("e"), to: Some(Offset(2)) }).await.unwrap().unwrap();
    let dir = node.log.dir().join("views").join(format!("m-{}", shard.definitions().get("m").unwrap().created));
    let interrupt_first_build = async |_: &Node| {
        std::fs::remove_dir_all(&dir).unwrap();
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(dir.join("first-build"), "").unwrap();
    };
    let node =
        node.restart(ViewOptions { other_members: Some(other), ..ViewOptions::default() }, interrupt_first_build).await;
    written(&node, &[r#"{}={"n":1}"#]).await;

    shard.set_member_reports([(OTHER, MemberReport { in_sync: true, ..report })].into());
    written(&node, &[r#"{}={"n":3}"#]).await;
}
