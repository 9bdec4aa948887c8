//! Advisory locks on one node. `tests/clients/python/with_advisory_locks.py` has waiting sessions and failing members.

use crate::harness::{Client, Node};
use crate::privileges::{outcome, secured, user};
use crate::writes::run;

#[tokio::test]
async fn locks_are_counted_and_exclude_other_sessions() {
    let script = "
        SELECT pg_try_advisory_lock(1), pg_try_advisory_lock(1), pg_try_advisory_lock_shared(-1, 2) => true|true|true
        B: SELECT pg_try_advisory_lock(1), 5, pg_try_advisory_lock_shared(1), pg_try_advisory_lock(0, 1) => false|5|false|true
        B: SELECT pg_try_advisory_lock(-1, 2), pg_try_advisory_lock_shared(-1, 2), pg_advisory_unlock(1) => false|true|false
        SELECT classid, objid, objsubid, mode FROM pg_locks WHERE pid = pg_backend_pid() => 0|1|1|ExclusiveLock; 4294967295|2|2|ShareLock
        SELECT pg_advisory_unlock(1), pg_try_advisory_lock(NULL) => true|NULL
        B: SET lock_timeout = 1; SELECT pg_advisory_lock(1) => 55P03
        SELECT pg_advisory_unlock(1), pg_advisory_unlock(1) => true|false
        B: SELECT pg_try_advisory_lock(1) => true
        B: DISCARD ALL => DISCARD ALL
        SELECT pg_advisory_unlock_all() =>
        SELECT count(*) FROM pg_locks => 0";
    run(&Node::start().await, script).await;
}

#[tokio::test]
async fn a_lock_of_a_transaction_ends_with_it() {
    let script = "
        SELECT pg_try_advisory_xact_lock(1) => true
        B: BEGIN; SELECT pg_try_advisory_xact_lock(1), pg_advisory_unlock(1) => true|false
        B: SAVEPOINT s; SELECT pg_try_advisory_xact_lock(2), pg_try_advisory_lock(3); ROLLBACK TO s => ROLLBACK
        SELECT objid FROM pg_locks => 1; 3
        B: COMMIT AND CHAIN; SELECT pg_try_advisory_xact_lock(4); ROLLBACK => ROLLBACK
        SELECT objid FROM pg_locks => 3";
    run(&Node::start().await, script).await;
}

#[tokio::test]
async fn a_call_that_could_be_skipped_or_repeated_is_refused() {
    let script = "
        CREATE TABLE t (id int PRIMARY KEY, b bool) => CREATE TABLE
        SELECT pg_try_advisory_lock(id) FROM t => 0A000
        SELECT 1 WHERE pg_try_advisory_lock(1) => 0A000
        SELECT NOT pg_try_advisory_lock(1) => 0A000
        INSERT INTO t SELECT 1, pg_try_advisory_lock(1) => 0A000
        CREATE VIEW v AS SELECT pg_try_advisory_lock(1) => 0A000
        SELECT pg_try_advisory_lock(1.5) => 42883
        SELECT pg_try_advisory_lock(1, 5000000000) => 42883
        SELECT count(*) FROM pg_locks => 0";
    run(&Node::start().await, script).await;
}

#[tokio::test]
async fn a_lock_needs_the_right_to_create_something() {
    let (node, _, mut administrator) = secured().await;
    administrator.done("CREATE SCHEMA shop; GRANT SELECT ON orders TO ann").await;
    assert_eq!(outcome(user(&node, "ann"), "SELECT pg_try_advisory_lock(1)").await, "42501");

    administrator.done("GRANT CREATE ON SCHEMA shop TO ann").await;
    assert_eq!(user(&node, "ann").rows("SELECT pg_try_advisory_lock(1)").await, ["true"]);
}

#[tokio::test]
async fn end_users_and_read_only_requests_cannot_lock() {
    let (node, _, mut administrator) = secured().await;
    administrator.rows("GRANT CREATE ON SCHEMA public TO PUBLIC; SELECT pg_advisory_lock(2)").await;

    let signed_in = serde_json::json!({
        "origin": {"protocol": "sql", "address": "127.0.0.1"},
        "name": "web",
        "proof": {"Jwt": {"holder": "EndUser", "expires": 4_000_000_000_000_i64, "groups": [], "claims": "{}"}},
    });
    let identity = node.sql.access().import(serde_json::from_value(signed_in).unwrap());
    let mut web = Client { session: node.sql.session(identity, "web", "daybook", "tests") };
    assert_eq!(web.error("SELECT pg_try_advisory_lock(1)").await.sqlstate, "42501");
    assert_eq!(web.rows("SELECT count(*) FROM pg_locks").await, ["0"]);

    administrator.session.restrict_to_reading(&[]).unwrap();
    assert_eq!(administrator.error("SELECT pg_try_advisory_lock(1)").await.sqlstate, "25006");
}
