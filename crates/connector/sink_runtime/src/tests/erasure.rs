//! Erasures in views, changelogs and sinks. The test shard rewrites no segments, so reads apply the rules.

use daybook_command::{AlterTopicConfigs, Erase, TrimPartition};
use daybook_handle::{Erasure, ErasureRule, LocationState, Selector};
use daybook_types::{Lsn, Offset, PartitionIndex};
use daybook_view::ViewState;
use daybook_view::erasure::{ErasurePlan, ErasureRequest};

use super::harness::{Node, until};
use super::topics::records;

/// It fits into one block of Arrow's row format.
const SECRET: &str = "Ada-1815";

pub fn plan(node: &Node, topic: &str, rebuild: &[&str], keep: &[&str]) -> ErasurePlan {
    let [rebuild, keep] = [rebuild, keep].map(|names| Vec::from_iter(names.iter().map(ToString::to_string)));
    let topics = vec![node.partition(topic).topic];
    daybook_view::erasure::plan_erasure(&node.views, &ErasureRequest { topics, rebuild, keep, ..Default::default() })
        .unwrap()
}

pub async fn erase(node: &Node, topic: &str, offset: i64, choices: Erasure) -> Lsn {
    let selector = Selector::Offset(PartitionIndex(0), Offset(offset));
    let rules = vec![ErasureRule::new(node.partition(topic).topic, topic, &[selector])];
    let erase = Erase(Erasure { id: uuid::Uuid::new_v4(), rules, ..choices });

    let lsn = node.log.handle().propose(erase).await.unwrap();
    node.log.handle().wait_applied(lsn).await;
    lsn
}

/// The locations of views and sinks that have this state, sorted.
pub fn locations(node: &Node, lsn: Lsn, state: LocationState) -> Vec<String> {
    let is_sql = |name: &String| {
        ["view", "changelog", "earlier", "tombstones", "sink", "target", "topic", "table", "rows of"]
            .iter()
            .any(|s| name.starts_with(s))
    };
    let found = node.log.handle().erasure_locations(lsn).into_iter().filter(|location| location.state == state);
    let mut names = Vec::from_iter(found.map(|location| location.place).filter(is_sql));
    names.sort();
    names
}

pub async fn until_waiting(node: &Node, lsn: Lsn, expected: &[&str]) {
    until(|| locations(node, lsn, LocationState::Waiting) == expected).await;
}

async fn is_in_views(node: &Node) -> bool {
    node.checkpoint_views().await;
    !daybook_test_harness::files_with(SECRET, &node.log.dir().join("views")).is_empty()
}

#[tokio::test(flavor = "multi_thread")]
async fn views_and_their_dependents_are_built_again_across_a_crash() {
    let mut node = Node::start().await;
    node.sql(&format!("INSERT INTO e VALUES (1, '{SECRET}'), (1, 'Bob'), (2, 'Eve')")).await;
    node.sql("CREATE MATERIALIZED VIEW earliest AS SELECT id, min(v) AS v FROM e GROUP BY id").await;
    node.sql("CREATE MATERIALIZED VIEW overall AS SELECT min(v) AS v FROM earliest").await;
    node.sql("CREATE MATERIALIZED VIEW other AS SELECT count(*) AS n FROM t").await;
    node.create_sink("earliest", "").await;
    assert_eq!(node.delivered().await, [format!("1|{SECRET}").as_str(), "2|Eve"]);
    assert!(is_in_views(&node).await);

    let planned = Vec::from_iter(plan(&node, "e", &[], &[]).steps.into_iter().map(|(location, _)| location));
    assert_eq!(planned, ["view earliest", "view overall", "sink s"]);
    let before = node.log.handle().definitions();
    let lsn = erase(&node, "e", 0, Erasure::default()).await;
    until(|| node.log.handle().definitions() != before).await;
    node = node.crash(100).await;

    until_waiting(&node, lsn, &[]).await;
    assert!(!is_in_views(&node).await);
    assert_eq!(node.sql("SELECT * FROM overall").await, ["Bob"]);
    assert_eq!(node.delivered().await, ["1|Bob", "2|Eve"]);

    let after = node.log.handle().definitions();
    assert_eq!((after.get("other"), after.all().count()), (before.get("other"), before.all().count()));
    assert_eq!(node.sql("SELECT topic, state FROM daybook.erasures WHERE place = 'sink s'").await, ["e|done"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn written_topics_lose_their_history_and_later_their_tombstones() {
    let mut node = Node::start().await;
    node.sql(&format!("INSERT INTO e VALUES (1, '{SECRET}'), (2, 'Bob')")).await;
    node.sql("CREATE MATERIALIZED VIEW counts WITH (topic = 'a') AS SELECT v, count(*) AS n FROM e GROUP BY v").await;
    node.sql("CREATE SINK s FROM counts INTO TOPIC (topic = 'b')").await;
    node.sql("WAIT FOR SINK s").await;
    until(|| node.log.handle().catalog().topic("a").is_some() && records(&node, "a").len() == 2).await;
    node.sql("CREATE TABLE copied (v text, n bigint) FROM TOPIC a FORMAT JSON ENVELOPE UPSERT").await;
    node.sql("CREATE MATERIALIZED VIEW reader AS SELECT v FROM copied").await;
    assert_eq!(node.sql("SELECT min(v) FROM reader").await, [SECRET]);
    assert!(is_in_views(&node).await);

    let lsn = erase(&node, "e", 0, Erasure::default()).await;
    until_waiting(&node, lsn, &["tombstones of topic a", "tombstones of topic b"]).await;
    let tombstone = format!(r#"{{"v":"{SECRET}"}}="#);
    let row = r#"{"v":"Bob"}={"v":"Bob","n":1}"#;
    for topic in ["a", "b"] {
        assert_eq!(records(&node, topic), [tombstone.as_str(), row]);
        let changes = vec![("delete.retention.ms".to_owned(), Some("1".to_owned()))];
        node.log
            .handle()
            .propose(AlterTopicConfigs { id: node.partition(topic).topic, changes })
            .await
            .unwrap()
            .unwrap();
    }

    until_waiting(&node, lsn, &[]).await;
    assert_eq!([records(&node, "a"), records(&node, "b")].concat(), [row, row]);
    assert_eq!(node.sql("SELECT * FROM reader").await, ["Bob"]);
    assert!(!is_in_views(&node).await);

    assert_eq!(node.sql("SELECT v FROM copied").await, ["Bob"]);
    let past = node.try_sql(&format!("SELECT * FROM copied AS OF LSN {lsn}")).await.unwrap_err();
    assert!(past.message.contains("has removed the history"), "{past}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_whose_input_was_trimmed_is_rebuilt_only_on_request() {
    let mut node = Node::start().await;
    node.sql("INSERT INTO e VALUES (1, ''), (10, ''), (100, '')").await;
    for name in ["a", "b"] {
        node.sql(&format!("CREATE MATERIALIZED VIEW {name} AS SELECT sum(id) AS n FROM e")).await;
        assert_eq!(node.sql(&format!("SELECT * FROM {name}")).await, ["111"]);
    }
    let trim = TrimPartition { partition: node.partition("e"), to: Some(Offset(1)) };
    node.log.handle().propose(trim).await.unwrap().unwrap();
    assert_eq!(plan(&node, "e", &[], &[]).refusals.len(), 2);

    // A restore applies an erasure without that check.
    let unchecked = erase(&node, "e", 1, Erasure::default()).await;
    until_waiting(&node, unchecked, &["view a", "view b"]).await;
    assert_eq!(node.sql("SELECT count(*) FROM daybook.erasures WHERE reason LIKE '%--rebuild%'").await, ["2"]);
    assert!(node.views.view("a").unwrap().has_erased_rows());

    let ErasurePlan { refusals, kept_views, .. } = plan(&node, "e", &["a"], &["b"]);
    assert!(refusals.is_empty(), "{refusals:?}");
    erase(&node, "e", 1, Erasure { kept_views, rebuilt_views: vec!["a".to_owned()], ..Erasure::default() }).await;
    node.sql("ALTER MATERIALIZED VIEW b RENAME TO c").await;

    until_waiting(&node, unchecked, &[]).await;
    until(|| locations(&node, unchecked, LocationState::OutOfReach) == ["view c"]).await;
    assert_eq!(node.sql("SELECT a.n, c.n AS kept FROM a, c").await, ["100|111"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parked_append_loses_its_values_and_is_never_sent() {
    let mut node = Node::start().await;
    node.store.lock().refuses = Some("Ada");
    node.create_sink("e", "").await;
    node.sql(&format!("INSERT INTO e VALUES (1, '{SECRET}'), (2, 'Adam')")).await;
    node.sql("WAIT FOR SINK s").await;
    let count = format!("SELECT count(*) FROM daybook.parked_rows WHERE data LIKE '%{SECRET}%'");
    assert_eq!(node.sql(&count).await, ["1"]);

    let lsn = erase(&node, "e", 0, Erasure::default()).await;
    until_waiting(&node, lsn, &[]).await;
    assert_eq!(node.sql(&count).await, ["0"]);
    assert_eq!(locations(&node, lsn, LocationState::OutOfReach), ["target of sink s"]);

    node.store.lock().refuses = None;
    node.sql("ALTER SINK s RETRY").await;
    assert_eq!(node.delivered().await, ["2|Adam"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_key_leaves_the_key_index_temporary_views_and_a_resumed_sink() {
    let mut node = Node::start().await;
    node.sql(&format!("INSERT INTO t VALUES (1, '{SECRET}')")).await;
    node.sql("INSERT INTO t VALUES (2, 'Bob')").await;
    node.create_sink("t", "").await;
    node.assert_equals("t").await;
    node.sql("ALTER SINK s PAUSE").await;
    let temporary = node.views.temporary("SELECT * FROM t", false).unwrap();
    until(|| temporary.status().rows == 2).await;

    let lsn = erase(&node, "t", 0, Erasure::default()).await;
    until_waiting(&node, lsn, &["sink s"]).await;
    assert!(matches!(temporary.status().state, ViewState::Stalled { reason } if reason.contains("erased")));

    node.sql("ALTER SINK s RESUME").await;
    until_waiting(&node, lsn, &[]).await;
    assert_eq!(node.store.lock().rows.len(), 1);
    node.sql("INSERT INTO t VALUES (1, 'new')").await;
    assert_eq!(node.delivered().await, ["1|new", "2|Bob"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_field_that_a_table_requires_cannot_become_null() {
    let mut node = Node::start().await;
    node.sql("CREATE TABLE strict (city TEXT NOT NULL PATH '$.homes[1].city', note TEXT) FROM TOPIC e").await;
    node.sql("CREATE TABLE changes (id INT PRIMARY KEY) FROM TOPIC e ENVELOPE DEBEZIUM").await;

    let refusals = |path: &str| {
        let topics = vec![node.partition("e").topic];
        let fields = vec![path.split('.').map(str::to_owned).collect()];
        daybook_view::erasure::plan_erasure(&node.views, &ErasureRequest { topics, fields, ..Default::default() })
            .unwrap()
            .refusals
            .len()
    };
    assert_eq!(["homes", "Homes.city", "homes.1.city", "after.id"].map(refusals), [1; 4]);
    assert_eq!(["note", "homes.0.city", "homes.street", "homes.city.name", "after.note"].map(refusals), [0; 5]);
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_and_all_that_is_derived_from_them_are_named() {
    let mut node = Node::start().await;
    for statement in [
        format!("INSERT INTO t VALUES (1, '{SECRET}'), (2, 'Bob')").as_str(),
        "CREATE MATERIALIZED VIEW names WITH (topic = 'log') AS SELECT id, v FROM t",
        "CREATE TABLE first AS SELECT * FROM names",
        "CREATE TABLE second AS SELECT * FROM first",
        "DROP TABLE first",
        "ALTER TABLE second RENAME TO renamed",
        "CREATE MATERIALIZED VIEW reader AS SELECT min(v) AS v FROM renamed",
        "CREATE TABLE filled (id int PRIMARY KEY, v text)",
        "INSERT INTO filled VALUES (1, '')",
        "UPDATE filled SET v = (SELECT min(v) FROM t)",
        "CREATE TABLE updated (id int PRIMARY KEY, v text)",
        "INSERT INTO updated VALUES (1, ''), (2, '')",
        "DELETE FROM updated WHERE id IN (SELECT max(id) FROM t)",
        "UPDATE t SET v = v || '!' WHERE id = 2",
        "INSERT INTO t VALUES (2, '') ON CONFLICT (id) DO UPDATE SET v = t.v || '!'",
        "CREATE SINK s FROM TOPIC t INTO TOPIC (topic = 'appended')",
        "WAIT FOR SINK s",
    ] {
        node.sql(statement).await;
    }
    until(|| node.log.handle().catalog().topic("log").is_some() && !records(&node, "log").is_empty()).await;
    node.sql("DROP MATERIALIZED VIEW names").await;

    let expected = ["table renamed", "topic appended", "topic filled", "topic log", "topic second", "view reader"];
    let mut planned = Vec::from_iter(plan(&node, "t", &[], &[]).unreached.into_iter().map(|(location, _)| location));
    planned.sort();
    assert_eq!(planned, expected);

    let lsn = erase(&node, "t", 0, Erasure::default()).await;
    node.sql("CREATE TABLE afterwards AS SELECT * FROM t").await;
    until_waiting(&node, lsn, &[]).await;
    assert_eq!(locations(&node, lsn, LocationState::OutOfReach), expected);

    node = node.crash(100).await;
    until_waiting(&node, lsn, &[]).await;
    assert_eq!(locations(&node, lsn, LocationState::OutOfReach), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_within_a_table_is_named_but_a_changed_key_is_not() {
    let mut node = Node::start().await;
    node.sql(&format!("INSERT INTO t VALUES (1, '{SECRET}')")).await;
    node.sql("INSERT INTO t VALUES (2, 'Bob')").await;
    node.sql("CREATE MATERIALIZED VIEW reader AS SELECT * FROM t").await;
    node.create_sink("reader", "").await;
    node.sql("UPDATE t SET id = 20 WHERE id = 2").await;
    assert!(plan(&node, "t", &[], &[]).unreached.is_empty());
    node.sql("INSERT INTO t SELECT 30, v FROM t WHERE id = 20").await;
    let planned = Vec::from_iter(plan(&node, "t", &[], &[]).unreached.into_iter().map(|(location, _)| location));
    assert_eq!(planned[0], "topic t");

    let lsn = erase(&node, "t", 0, Erasure::default()).await;
    until_waiting(&node, lsn, &[]).await;
    let report = node.log.handle().erasure_locations(lsn);
    assert!(report.iter().any(|location| location.place == planned[0] && location.keeps_data()), "{report:?}");
    assert_eq!(node.delivered().await, ["20|Bob", "30|Bob"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_cannot_store_what_it_has_read_before_an_erasure() {
    let mut node = Node::start().await;
    let writes = [
        "UPDATE t SET v = v || '!'",
        "INSERT INTO t VALUES (1, '') ON CONFLICT (id) DO UPDATE SET v = t.v || '!'",
        "INSERT INTO e SELECT * FROM t",
        "CREATE TABLE copied AS SELECT * FROM t",
    ];
    for (offset, write) in (0..).zip(writes) {
        node.sql(&format!("INSERT INTO t VALUES (1, '{SECRET}')")).await;
        node.sql("BEGIN").await;
        node.sql(write).await;
        erase(&node, "t", offset, Erasure::default()).await;

        let error = node.try_sql("COMMIT").await.unwrap_err();
        assert!(error.sqlstate == "40001" && error.message.contains("erasure"), "{write}: {error}");
        assert_eq!(
            node.sql("SELECT count(*) FROM (SELECT v FROM t UNION ALL SELECT v FROM e) AS all_rows").await,
            ["0"]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_of_a_key_cannot_be_erased_below_a_table_with_keys() {
    let mut node = Node::start().await;
    let topic = node.partition("e").topic;
    let parts_of_keys = vec![(topic, PartitionIndex(0), Offset(4))];
    let request = ErasureRequest { topics: vec![topic], parts_of_keys, ..Default::default() };
    assert!(daybook_view::erasure::plan_erasure(&node.views, &request).unwrap().refusals.is_empty());

    node.sql("CREATE TABLE latest (v text) FROM TOPIC e ENVELOPE UPSERT").await;
    let refusals = daybook_view::erasure::plan_erasure(&node.views, &request).unwrap().refusals;
    assert!(matches!(&refusals[..], [only] if only.contains("0:4") && only.contains("latest")), "{refusals:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_row_is_erased_only_together_with_its_removal() {
    let mut node = Node::start().await;
    node.sql("INSERT INTO e VALUES (1, 'a'), (2, 'b')").await;
    node.sql("UPDATE e SET v = 'c' WHERE id = 1").await;

    let topic = node.partition("e").topic;
    let refusals = |offsets: &[i64]| {
        let selectors = Vec::from_iter(offsets.iter().map(|at| Selector::Offset(PartitionIndex(0), Offset(*at))));
        let erasure = Erasure { rules: vec![ErasureRule::new(topic, "e", &selectors)], ..Erasure::default() };
        let request =
            ErasureRequest { topics: vec![topic], erasure: Some(erasure.encode().to_vec()), ..Default::default() };
        daybook_view::erasure::plan_erasure(&node.views, &request).unwrap().refusals
    };
    assert!(matches!(&refusals(&[0])[..], [only] if only.ends_with("--offset 0:2")));
    assert!(matches!(&refusals(&[2])[..], [only] if only.ends_with("--offset 0:0")));
    assert!(refusals(&[0, 2, 3]).is_empty());

    erase(&node, "e", 3, Erasure::default()).await;
    assert_eq!(node.sql("SELECT v FROM e").await, ["b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn columns_and_targets_that_a_sink_has_abandoned_are_named() {
    const LOCATION: [&str; 1] = ["earlier data of sink s"];
    let mut node = Node::start().await;
    for id in 0..4 {
        node.sql(&format!("INSERT INTO t VALUES ({id}, '{SECRET}')")).await;
    }
    node.sql("CREATE MATERIALIZED VIEW people AS SELECT id, v FROM t").await;
    node.create_sink("people", "").await;
    let first = erase(&node, "t", 0, Erasure::default()).await;
    until_waiting(&node, first, &[]).await;

    node.sql("CREATE OR REPLACE MATERIALIZED VIEW people AS SELECT id FROM t").await;
    node.sql("WAIT FOR SINK s").await;
    let second = erase(&node, "t", 1, Erasure::default()).await;
    until_waiting(&node, second, &[]).await;
    assert_eq!(locations(&node, second, LocationState::OutOfReach), LOCATION);
    assert!(locations(&node, first, LocationState::OutOfReach).is_empty());
    let planned = plan(&node, "t", &[], &[]).unreached;
    assert!(matches!(&planned[..], [(_, reason)] if reason.contains(r#"column "v""#)), "{planned:?}");

    // The sink corrects a column that has returned. An option that does not locate the target changes nothing.
    node.sql("CREATE OR REPLACE MATERIALIZED VIEW people AS SELECT id, v FROM t").await;
    node.sql("ALTER SINK s SET (interval = '1 ms')").await;
    until(|| locations(&node, second, LocationState::OutOfReach).is_empty()).await;

    // The former target misses an erasure that is earlier than the change.
    node.sql("ALTER SINK s PAUSE").await;
    let third = erase(&node, "t", 2, Erasure::default()).await;
    node.sql("ALTER SINK s SET (table = 'other')").await;
    node.sql("ALTER SINK s RESUME").await;
    until_waiting(&node, third, &[]).await;
    assert_eq!(locations(&node, third, LocationState::OutOfReach), LOCATION);

    node = node.crash(100).await;
    let fourth = erase(&node, "t", 3, Erasure::default()).await;
    until_waiting(&node, fourth, &[]).await;
    assert_eq!(locations(&node, fourth, LocationState::OutOfReach), LOCATION);
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_errors_and_parked_rows_are_named() {
    let mut node = Node::start().await;
    node.store.lock().refuses = Some("Ada");
    node.create_sink("e", "").await;
    node.sql("CREATE TABLE numbers (v int) FROM TOPIC e").await;
    node.sql("CREATE MATERIALIZED VIEW total AS SELECT sum(v) AS n FROM numbers").await;
    node.sql("CREATE MATERIALIZED VIEW other AS SELECT count(*) AS n FROM t").await;
    node.sql(&format!("INSERT INTO e VALUES (1, '{SECRET}')")).await;
    node.sql("WAIT FOR SINK s").await;
    node.wait_for_views().await;

    node.sql("CREATE TABLE reasons AS SELECT reason FROM daybook.errors WHERE view = 'total'").await;
    node.sql("CREATE TABLE parked AS SELECT data FROM daybook.parked_rows").await;
    node.sql("CREATE TABLE names AS SELECT name FROM daybook.sinks").await;
    assert!(plan(&node, "t", &[], &[]).unreached.is_empty());

    let lsn = erase(&node, "e", 0, Erasure::default()).await;
    until_waiting(&node, lsn, &[]).await;
    assert_eq!(locations(&node, lsn, LocationState::OutOfReach), ["target of sink s", "topic parked", "topic reasons"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_is_erased_from_a_table_after_its_record_is_gone() {
    let mut node = Node::start().await;
    node.sql(&format!("INSERT INTO t VALUES (1, '{SECRET}'), (2, 'Bob')")).await;
    node.sql("CREATE INDEX ON t (v)").await;
    node.sql("CREATE MATERIALIZED VIEW earliest AS SELECT min(v) AS v FROM t").await;
    node.wait_for_views().await;
    let changes = vec![("cleanup.policy".to_owned(), Some("delete".to_owned()))];
    node.log.handle().propose(AlterTopicConfigs { id: node.partition("t").topic, changes }).await.unwrap().unwrap();
    node.log.handle().propose(TrimPartition { partition: node.partition("t"), to: None }).await.unwrap().unwrap();
    assert!(is_in_views(&node).await);
    assert_eq!(plan(&node, "t", &[], &[]).refusals, [""; 0]);

    let lsn = erase(&node, "t", 0, Erasure::default()).await;
    assert_eq!(node.sql("SELECT * FROM t").await, ["2|Bob"]);
    until(|| locations(&node, lsn, LocationState::Done).len() == 3).await;
    assert_eq!(node.sql("SELECT * FROM earliest").await, ["Bob"]);
    assert!(!is_in_views(&node).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_the_invalid_records_of_a_table_are_named() {
    let mut node = Node::start().await;
    node.sql(&format!("INSERT INTO t VALUES (1, '{SECRET}')")).await;
    node.sql("CREATE TABLE numbers (id int PRIMARY KEY, v int) FROM TOPIC t ENVELOPE UPSERT").await;
    node.sql("SELECT id FROM numbers").await;

    node.sql("CREATE TABLE reasons AS SELECT reason FROM daybook.table_errors").await;
    assert_eq!(node.sql("SELECT count(*) FROM reasons").await, ["1"]);
    assert!(plan(&node, "t", &[], &[]).unreached.iter().any(|(location, _)| location == "topic reasons"));
    assert!(plan(&node, "e", &[], &[]).unreached.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_stream_names_and_frequent_keys_are_named() {
    let mut node = Node::start().await;
    let changes = vec![("daybook.streams".to_owned(), Some("true".to_owned()))];
    node.log.handle().propose(AlterTopicConfigs { id: node.partition("e").topic, changes }).await.unwrap().unwrap();
    node.sql("CREATE TABLE names AS SELECT min(stream) AS name FROM daybook.streams").await;
    node.sql("CREATE TABLE hot AS SELECT min(key) AS name FROM daybook.frequent_keys").await;

    let is_named =
        |topic, copy: &str| plan(&node, topic, &[], &[]).unreached.iter().any(|(location, _)| location == copy);
    assert!(is_named("e", "topic names"));
    assert!(!is_named("t", "topic names"));
    assert!(is_named("t", "topic hot"));
}
