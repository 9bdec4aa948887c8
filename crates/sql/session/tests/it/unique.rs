//! Unique indexes and `UNIQUE` constraints.

use daybook_command::{
    AppendBatch, AppendRefusal, AppendToTransaction, EndTransaction, Erase, InitProducer, ReadOnlyTopic,
    TransactionalProducer,
};
use daybook_handle::{Erasure, ErasureRule, Selector};
use daybook_record::{BatchBuilder, Compression, join_transaction};
use daybook_types::{PartitionId, PartitionIndex, TransactionalId};

use crate::constraints::copy;
use crate::harness::Node;
use crate::writes::run;

const USERS: &str =
    "CREATE TABLE t (id int PRIMARY KEY, email text UNIQUE, n int); INSERT INTO t VALUES (1, 'a', 0), (2, 'b', 0)";

async fn with_users() -> Node {
    let node = Node::start().await;
    node.client().done(USERS).await;
    node
}

fn batch() -> bytes::Bytes {
    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(Default::default(), Some(b"9"), Some(br#"{"id": 9, "email": "a"}"#), &[]);
    batch.build().unwrap()
}

fn partition(node: &Node) -> PartitionId {
    PartitionId { topic: node.shard.catalog().topic("t").unwrap().id, index: PartitionIndex(0) }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_write_is_checked() {
    let script = "
        INSERT INTO t VALUES (3, 'a') => 23505
        INSERT INTO t VALUES (3, 'c'), (4, 'c') => 23505
        INSERT INTO t VALUES (3, NULL), (4, NULL) => INSERT 0 2
        UPDATE t SET email = 'a' WHERE id = 2 => 23505
        UPDATE t SET email = 'x' WHERE email IS NULL => 23505
        UPDATE t SET email = email, n = 1; UPDATE t SET id = 5 WHERE id = 1 => UPDATE 1
        INSERT INTO t VALUES (1, 'a') => 23505
        DELETE FROM t WHERE id > 2; INSERT INTO t VALUES (1, 'a', 0) => INSERT 0 1
        INSERT INTO t VALUES (3, 'a'), (1, 'c'), (3, 'c'), (4, 'c') ON CONFLICT DO NOTHING RETURNING id, email => 3|c
        INSERT INTO t VALUES (4, 'a') ON CONFLICT (id) DO NOTHING => 23505
        INSERT INTO t VALUES (1, 'd') ON CONFLICT (email) DO NOTHING => 23505
        INSERT INTO t VALUES (9, 'a', 7), (4, 'd', 8) ON CONFLICT (email) DO UPDATE SET n = excluded.n RETURNING * => 1|a|7; 4|d|8
        INSERT INTO t VALUES (8, 'a'), (9, 'a') ON CONFLICT ON CONSTRAINT t_email_key DO UPDATE SET n = 0 => 21000
        INSERT INTO t VALUES (1, 'b') ON CONFLICT (id) DO UPDATE SET email = excluded.email => 23505
        INSERT INTO t VALUES (1, 'b') ON CONFLICT (n) DO NOTHING => 42P10
        CREATE UNIQUE INDEX folded ON t (lower(email)); INSERT INTO t VALUES (5, 'A') => 23505
        INSERT INTO t VALUES (5, 'A') ON CONFLICT (LOWER(email)) DO UPDATE SET email = excluded.email RETURNING id, email => 1|A
        INSERT INTO t VALUES (5, repeat('l', 2000) || 'a'), (6, repeat('l', 2000) || 'b') => INSERT 0 2
        INSERT INTO t VALUES (7, repeat('l', 2000) || 'b') => 23505
        TRUNCATE t; INSERT INTO t VALUES (7, 'a') => INSERT 0 1
        CREATE TABLE u (id int PRIMARY KEY, n numeric UNIQUE, f float8 UNIQUE, j jsonb UNIQUE, a int, b int, UNIQUE (a, b)) => CREATE TABLE
        INSERT INTO u VALUES (1, 1.0, 0, '[1.0]', 1, NULL), (2, NULL, NULL, NULL, 1, NULL), (3, NULL, NULL, NULL, 1, 1) => INSERT 0 3
        INSERT INTO u (id, n) VALUES (4, 1.00) => 23505
        INSERT INTO u (id, f) VALUES (4, '-0') => 23505
        INSERT INTO u (id, j) VALUES (4, '[1]') => 23505
        INSERT INTO u (id, a, b) VALUES (4, 1, 1) ON CONFLICT (b, a) DO UPDATE SET b = 2 RETURNING id => 3";
    let node = with_users().await;
    run(&node, script).await;

    let mut client = node.client();
    let error = client.error("INSERT INTO t VALUES (8, 'A')").await;
    assert_eq!(error.message, "duplicate key value violates unique constraint \"folded\"");
    assert_eq!(error.detail.as_deref(), Some("Key (lower(email))=(a) already exists."));

    client.done("CREATE TABLE c (id serial PRIMARY KEY, s text UNIQUE)").await;
    assert_eq!(copy(&mut client, "COPY c (s) FROM STDIN", &["a", "b", "a"]).await.unwrap_err().sqlstate, "23505");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_sees_its_own_values() {
    let script = "
        BEGIN; UPDATE t SET email = 'c' WHERE id = 1; INSERT INTO t VALUES (3, 'a'); UPDATE t SET n = 1; SAVEPOINT s => SAVEPOINT
        INSERT INTO t VALUES (4, 'b') => 23505
        ROLLBACK TO s; DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (4, 'c') => INSERT 0 1
        ROLLBACK TO s; INSERT INTO t VALUES (5, 'c') => 23505
        ROLLBACK TO s; COMMIT; SELECT id, email FROM t => 1|c; 2|b; 3|a
        BEGIN; UPDATE t SET n = id; CREATE UNIQUE INDEX ON t (n); INSERT INTO t VALUES (4, 'd', 1) => 23505
        ROLLBACK; BEGIN; ALTER TABLE t ADD COLUMN m int UNIQUE; UPDATE t SET m = id; INSERT INTO t (id, m) VALUES (4, 1) => 23505
        ROLLBACK; BEGIN; CREATE TABLE u (id int PRIMARY KEY, n int); INSERT INTO u VALUES (1, 1); ALTER TABLE u ADD UNIQUE (n) => ALTER TABLE
        INSERT INTO u VALUES (2, 1) ON CONFLICT DO NOTHING; COMMIT; INSERT INTO u VALUES (2, 1) => 23505";
    run(&with_users().await, script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_transactions_cannot_both_commit_a_value() {
    let script = "
        BEGIN; INSERT INTO t VALUES (3, 'c') => INSERT 0 1
        B: INSERT INTO t VALUES (4, 'd') => INSERT 0 1
        COMMIT => COMMIT
        BEGIN; UPDATE t SET email = 'e' WHERE id = 1 => UPDATE 1
        B: INSERT INTO t VALUES (5, 'e') => INSERT 0 1
        COMMIT => 40001
        BEGIN; SELECT count(*) FROM t => 5
        B: INSERT INTO t VALUES (6, 'f') => INSERT 0 1
        -- This waits until the table has stored that row. Otherwise only the commit would find the conflict.
        B: SELECT count(*) FROM t => 6
        INSERT INTO t VALUES (7, 'f') ON CONFLICT (email) DO UPDATE SET n = 1 => 40001
        ROLLBACK; UPDATE t SET n = id; BEGIN; INSERT INTO t VALUES (7, 'g', 1) => INSERT 0 1
        B: CREATE UNIQUE INDEX by_n ON t (n) => CREATE INDEX
        COMMIT => 40001
        DROP INDEX by_n; BEGIN; CREATE UNIQUE INDEX by_n ON t (n) => CREATE INDEX
        B: INSERT INTO t VALUES (7, 'g', 1) => INSERT 0 1
        COMMIT => 40001
        CREATE UNIQUE INDEX by_n ON t (n) => 23505
        DELETE FROM t WHERE id = 7; BEGIN; CREATE UNIQUE INDEX by_n ON t (n) => CREATE INDEX
        B: INSERT INTO t VALUES (7, 'g', 7); UPDATE t SET email = 'z' WHERE id = 1 => UPDATE 1
        COMMIT => COMMIT";
    let node = with_users().await;
    run(&node, script).await;

    let insert = |id: usize| {
        let mut client = node.client();
        let statement = format!(
            "INSERT INTO t SELECT {id} * 100 + i, 'v' || i FROM generate_series(1, 3) g(i) ON CONFLICT DO NOTHING"
        );
        tokio::spawn(async move { client.done(&statement).await })
    };
    futures::future::try_join_all((1..=6).map(insert)).await.unwrap();
    assert_eq!(node.client().rows("SELECT count(*) FROM t WHERE email LIKE 'v%'").await, ["3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn definitions_follow_postgresql() {
    let script = "
        ALTER TABLE t ADD UNIQUE (n) => 23505
        ALTER TABLE t ADD CONSTRAINT pair UNIQUE (n, email); CREATE UNIQUE INDEX ON t (upper(email)) => CREATE INDEX
        CREATE UNIQUE INDEX IF NOT EXISTS pair ON t (id) => CREATE INDEX
        ALTER TABLE t RENAME TO r; INSERT INTO r VALUES (3, 'A') => 23505
        SELECT indexdef FROM pg_indexes WHERE indexname = 't_upper_idx' => CREATE UNIQUE INDEX t_upper_idx ON public.r USING btree (upper(email))
        SELECT indisunique, indisprimary, indkey FROM pg_index WHERE indrelid = 'r'::regclass AND indexprs IS NOT NULL => true|false|0
        SELECT conname, contype, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'r'::regclass => pair|u|UNIQUE (n, email); r_pkey|p|PRIMARY KEY (id); t_email_key|u|UNIQUE (email)
        SELECT column_name FROM information_schema.key_column_usage WHERE constraint_name = 'pair' => email; n
        CREATE TABLE l (LIKE r INCLUDING INDEXES); SELECT indexname FROM pg_indexes WHERE tablename = 'l' => l_email_key; l_n_email_key; l_pkey; l_upper_idx
        DROP INDEX pair => 2BP01
        ALTER TABLE r DROP CONSTRAINT t_upper_idx => 42704
        ALTER TABLE r DROP CONSTRAINT t_email_key, DROP COLUMN n; DROP INDEX t_upper_idx; INSERT INTO r VALUES (3, 'a') => INSERT 0 1
        CREATE TABLE bad (id int PRIMARY KEY, UNIQUE (missing)) => 42703
        CREATE TABLE bad (n int UNIQUE) => 0A000
        CREATE TEMP TABLE bad (id int PRIMARY KEY, n int UNIQUE) => 0A000
        CREATE TABLE bad (id int PRIMARY KEY, n int UNIQUE NULLS NOT DISTINCT) => 0A000
        CREATE TABLE bad (id int PRIMARY KEY, n int UNIQUE) FROM TOPIC t ENVELOPE UPSERT => 0A000
        CREATE TABLE other (id int PRIMARY KEY, email text) FROM TOPIC t ENVELOPE UPSERT; CREATE UNIQUE INDEX ON other (email) => 0A000
        CREATE MATERIALIZED VIEW v AS SELECT * FROM r; CREATE UNIQUE INDEX ON v (id) => 0A000
        CREATE MATERIALIZED VIEW w WITH (topic = 'l') AS SELECT * FROM r => 22023
        CREATE TABLE fed (id int PRIMARY KEY, email text); CREATE MATERIALIZED VIEW w WITH (topic = 'fed') AS SELECT * FROM r => CREATE MATERIALIZED VIEW
        ALTER TABLE fed ADD UNIQUE (email) => 0A000
        BEGIN; UPDATE other SET email = 'b' WHERE id = 1 => UPDATE 1
        B: BEGIN; DELETE FROM r WHERE id = 3; ALTER TABLE r ADD UNIQUE (email); COMMIT => COMMIT
        COMMIT => 40001
        UPDATE other SET email = 'b' WHERE id = 1 => 55000";
    run(&with_users().await, script).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_sql_writes_the_topic() {
    let node = with_users().await;
    let mut client = node.client();
    let partition = partition(&node);
    let refused = node.shard.propose(AppendBatch { partition, batch: batch() }).await.unwrap();
    assert!(matches!(refused, Err(AppendRefusal::ReadOnly(ReadOnlyTopic::SqlOnly { .. }))), "{refused:?}");

    // A large transaction writes its records as a producer does.
    client.done("CREATE TABLE large (id int PRIMARY KEY, n int UNIQUE, s text)").await;
    client.done("INSERT INTO large SELECT i, i, repeat('x', 1000000) FROM generate_series(1, 9) g(i)").await;

    client.done("ALTER TABLE t DROP CONSTRAINT t_email_key").await;
    let transactional_id = TransactionalId::new("producer");
    let init = InitProducer { transactional_id: transactional_id.clone(), timeout_ms: 600_000, expected: None };
    let allocated = node.shard.propose(init).await.unwrap().unwrap();
    let mut records = Vec::from(batch());
    join_transaction(&mut records, allocated.id, allocated.epoch, Default::default()).unwrap();
    let append = AppendToTransaction {
        transactional_id: transactional_id.clone(),
        partition,
        joins: true,
        batch: records.into(),
    };
    node.shard.propose(append).await.unwrap().unwrap();

    // The open transaction has a duplicate.
    client.done("BEGIN; ALTER TABLE t ADD UNIQUE (email)").await;
    assert_eq!(client.error("COMMIT").await.sqlstate, "40001");
    let producer = TransactionalProducer { transactional_id, id: allocated.id, epoch: allocated.epoch };
    let end = EndTransaction { producer, commits: true, bumps_epoch: false, seen: None };
    node.shard.propose(end).await.unwrap().unwrap();
    assert_eq!(client.error("ALTER TABLE t ADD UNIQUE (email)").await.sqlstate, "23505");
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicates_from_an_erasure_are_all_read_and_never_updated_together() {
    let node = with_users().await;
    node.client().done("CREATE UNIQUE INDEX filled ON t (coalesce(email, 'none'))").await;
    let keys = ["1", "2"].map(|key| Selector::Key(key.into()));
    let rule = ErasureRule::new(partition(&node).topic, "t", &keys);
    let rules = vec![ErasureRule { fields: vec![vec!["email".to_owned()]], ..rule }];
    node.propose(Erase(Erasure { id: uuid::Uuid::new_v4(), rules, ..Erasure::default() }).into()).await;

    let script = "
        SELECT id FROM t WHERE coalesce(email, 'none') = 'none' ORDER BY id => 1; 2
        INSERT INTO t VALUES (3, NULL) => 23505
        INSERT INTO t VALUES (3, NULL) ON CONFLICT DO NOTHING => INSERT 0 0
        INSERT INTO t VALUES (3, NULL) ON CONFLICT (coalesce(email, 'none')) DO UPDATE SET n = 7 => 23505
        UPDATE t SET email = 'none' WHERE id = 1 => 23505
        UPDATE t SET email = 'none' WHERE id = 2 => 23505
        UPDATE t SET n = 1 => UPDATE 2
        UPDATE t SET email = 'c' WHERE id = 1 => UPDATE 1
        INSERT INTO t VALUES (3, NULL) ON CONFLICT (coalesce(email, 'none')) DO UPDATE SET n = 7 RETURNING id => 2";
    run(&node, script).await;
}

#[tokio::test]
async fn an_upsert_locks_the_conflicting_row_even_if_it_does_not_update_it() {
    let node = Node::start().await;
    let mut first = node.client();
    let mut second = node.client();
    first
        .done("CREATE TABLE shows (id int PRIMARY KEY, name text UNIQUE); CREATE TABLE tickets (id serial PRIMARY KEY)")
        .await;
    first.done("INSERT INTO shows VALUES (1, 'a'), (2, 'b')").await;

    let by_key = "INSERT INTO shows VALUES (1, 'x') ON CONFLICT (id) DO UPDATE SET name = 'y' WHERE false";
    for (rival, conflicts) in [
        (by_key, true),
        ("INSERT INTO shows VALUES (9, 'a') ON CONFLICT (name) DO UPDATE SET name = 'y' WHERE false", true),
        ("SELECT FROM shows WHERE id = 1 FOR SHARE", true),
        ("INSERT INTO shows VALUES (2, 'x') ON CONFLICT (id) DO UPDATE SET name = 'y' WHERE false", false),
        ("INSERT INTO shows VALUES (1, 'x') ON CONFLICT DO NOTHING", false),
    ] {
        for (client, lock) in [(&mut first, by_key), (&mut second, rival)] {
            for statement in ["BEGIN", lock, "INSERT INTO tickets DEFAULT VALUES"] {
                client.rows_or_done(statement).await.unwrap();
            }
        }
        first.done("COMMIT").await;
        let failure = second.rows_or_done("COMMIT").await.err().map(|error| error.sqlstate);
        assert_eq!(failure, conflicts.then_some("40001"), "{rival}");
    }
}
