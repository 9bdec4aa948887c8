//! Roles, and the privileges that are stored on definitions.

use std::collections::BTreeMap;

use daybook_auth::{Operation, Origin, Resource};
use daybook_session::{Answer, to_sql_error};
use futures::StreamExt;

use crate::harness::{Client, Node};
use crate::hidden_data::deny;
use crate::privileges::{outcome, secured, user};

const FROM: Origin = Origin { protocol: "sql", address: std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST) };

/// Each line is `USER: STATEMENTS`, optionally with `=>` and the sorted rows or the SQLSTATE. A user keeps its session.
async fn run(node: &Node, script: &str) {
    let mut clients = BTreeMap::new();
    let mut wrong = Vec::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (name, rest) = line.split_once(": ").unwrap();
        let (text, expected) = rest.split_once(" =>").map_or((rest, None), |(text, rows)| (text, Some(rows.trim())));
        let client = clients.entry(name).or_insert_with(|| {
            let identity = node.sql.access().sign_in_certificate(FROM, name).unwrap();
            Client { session: node.sql.session(identity, name, "daybook", "tests") }
        });

        let mut found = client.rows_or_done(text).await;
        found.iter_mut().for_each(|rows| rows.sort());
        let is_right = match (&found, expected) {
            (Ok(rows), _) => expected.is_none_or(|expected| rows.join("; ") == expected),
            (Err(error), _) => expected == Some(error.sqlstate),
        };
        wrong.extend((!is_right).then(|| format!("{line}\n   but: {found:?}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_write_needs_the_privileges_of_postgresql() {
    let (node, _, mut admin) = secured().await;
    admin.done("CREATE TABLE t (id int PRIMARY KEY, a int); CREATE TABLE log (a int)").await;

    let needs: &[(&str, &[&str])] = &[
        ("INSERT INTO t VALUES (1) ON CONFLICT DO NOTHING", &["INSERT ON t"]),
        ("INSERT INTO t VALUES (2) RETURNING a", &["INSERT ON t", "SELECT ON t"]),
        ("COPY t FROM STDIN", &["INSERT ON t"]),
        (
            "INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET a = 1",
            &["INSERT ON t", "UPDATE ON t", "SELECT ON t"],
        ),
        ("UPDATE t SET a = 2", &["UPDATE ON t"]),
        ("UPDATE t SET a = a + 1", &["UPDATE ON t", "SELECT ON t"]),
        ("UPDATE t SET a = 2 RETURNING id", &["UPDATE ON t", "SELECT ON t"]),
        ("DELETE FROM t WHERE id = 1", &["DELETE ON t", "SELECT ON t"]),
        ("DELETE FROM t", &["DELETE ON t"]),
        ("TRUNCATE t", &["TRUNCATE ON t"]),
        ("TRUNCATE log", &["TRUNCATE ON log"]),
    ];
    for (number, (statement, privileges)) in needs.iter().enumerate() {
        let name = format!("user{number}");
        admin.done(&format!("GRANT ALL ON t, log TO {name}")).await;
        for privilege in *privileges {
            admin.done(&format!("REVOKE {privilege} FROM {name}")).await;
            assert_eq!(outcome(user(&node, &name), statement).await, "42501", "{statement} without {privilege}");
            admin.done(&format!("GRANT {privilege} TO {name}, only_{name}")).await;
        }
        assert_eq!(user(&node, &format!("only_{name}")).rows_or_done(statement).await.err(), None, "{statement}");
    }

    let with_all = node.sql.access().sign_in_certificate(FROM, "user0").unwrap();
    assert_eq!(with_all.authorized_operations(Resource::topic("t")), 0);
    assert_eq!(outcome(user(&node, "user0"), "DROP TABLE t").await, "42501");
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_are_part_of_their_transaction() {
    let (node, ..) = secured().await;
    run(
        &node,
        "admin: CREATE USER ann; BEGIN; CREATE TABLE t (id int PRIMARY KEY); GRANT SELECT, INSERT ON t TO ann
         admin: SAVEPOINT s; GRANT DELETE ON t TO ann; ROLLBACK TO s; INSERT INTO t VALUES (1)
         admin: SELECT has_table_privilege('ann', 't', 'insert'), has_table_privilege('ann', 't', 'delete') => true|false
         ann: SELECT * FROM t => 42501
         admin: SET LOCAL ROLE ann; SELECT current_user, id FROM t => ann|1
         admin: COMMIT; BEGIN; REVOKE ALL ON t FROM ann; ROLLBACK
         ann: SELECT * FROM t => 1

         ann: BEGIN; INSERT INTO t VALUES (2)
         admin: REVOKE INSERT ON t FROM ann
         ann: COMMIT => 42501
         admin: GRANT CREATE ON SCHEMA public TO ann
         ann: BEGIN; CREATE VIEW one AS SELECT 1
         admin: REVOKE SELECT ON t FROM ann; REVOKE CREATE ON SCHEMA public FROM ann
         ann: SAVEPOINT s; SELECT * FROM t => 42501
         ann: ROLLBACK TO s; COMMIT => 42501

         admin: BEGIN; GRANT READ ON TOPIC t TO ann => 25001
         admin: ROLLBACK; GRANT SELECT ON absent TO ann => 42P01
         admin: GRANT SELECT (id) ON t TO ann => 0A000
         admin: GRANT USAGE ON t TO ann => 0LP01
         admin: GRANT SELECT, INSERT, DELETE ON TOPIC t TO ann => 0LP01
         admin: GRANT SELECT ON 't' TO ann; REVOKE SELECT ON t FROM ann
         ann: SELECT * FROM t => 42501",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_works_in_its_schema_without_rights_on_topics() {
    let (node, ..) = secured().await;
    run(
        &node,
        "admin: CREATE SCHEMA team; CREATE ROLE writers ROLE ann; GRANT ALL ON SCHEMA team TO writers
         ann: ALTER DEFAULT PRIVILEGES IN SCHEMA team GRANT SELECT ON TABLES TO bob
         ann: DROP TABLE IF EXISTS team.t; CREATE TABLE team.t AS SELECT 1 AS id; ALTER TABLE team.t ADD COLUMN b int
         ann: CREATE FUNCTION team.f() RETURNS int RETURN 7; CREATE VIEW team.v AS SELECT id, team.f() FROM team.t
         bob: SELECT * FROM team.v => 42501
         ann: GRANT USAGE ON SCHEMA team TO bob => 42501
         admin: GRANT USAGE ON SCHEMA team TO bob
         bob: SELECT * FROM team.v => 1|7
         bob: SELECT team.f() => 42501
         bob: SELECT has_function_privilege('team.f()', 'execute'), has_schema_privilege('team', 'create') => false|false
         ann: GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA team TO PUBLIC
         bob: SELECT team.f() => 7
         bob: GRANT SELECT ON team.v TO eve => 42501
         bob: DROP VIEW team.v => 42501
         bob: ALTER DEFAULT PRIVILEGES FOR ROLE ann GRANT ALL ON TABLES TO bob => 42501

         ann: ALTER DEFAULT PRIVILEGES IN SCHEMA team REVOKE ALL ON TABLES FROM bob
         ann: BEGIN; CREATE VIEW team.new AS SELECT 2; ALTER VIEW team.v RENAME TO old; ALTER VIEW team.new RENAME TO v; COMMIT
         bob: SHOW VIEWS => team|old|view
         ann: SELECT name FROM daybook.topics =>
         ann: CREATE TABLE outside (a int) => 42501
         ann: CREATE TABLE team.u (a int) WITH (topic = 'payments') => 42501
         ann: CREATE TABLE team.u (id bigint) FROM TOPIC orders FORMAT JSON => 42501
         admin: SELECT count(*) FROM daybook.topics WHERE name LIKE 'team.t.%' => 1
         ann: DROP TABLE team.t CASCADE
         admin: SELECT count(*) FROM daybook.topics WHERE name LIKE 'team%' => 0

         admin: GRANT READ ON TOPIC orders TO ann
         ann: CREATE TABLE team.u (id bigint) FROM TOPIC orders FORMAT JSON; GRANT ALL ON team.u TO bob
         bob: SELECT count(*) FROM team.u => 3
         bob: INSERT INTO team.u VALUES (9) => 42501
         ann: TRUNCATE team.u => 42501
         admin: REVOKE READ ON TOPIC orders FROM ann
         bob: SELECT count(*) FROM team.u => 42501",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_has_the_rights_of_its_roles_or_of_the_one_that_it_sets() {
    let (node, ..) = secured().await;
    run(
        &node,
        "admin: CREATE ROLE readers; CREATE ROLE staff IN ROLE readers; CREATE USER ann IN ROLE staff
         admin: GRANT SELECT ON large TO readers; GRANT SELECT ON spend TO ann
         ann: SELECT pg_has_role('readers', 'member'), count(*) > 0 FROM large => true|true
         ann: PREPARE p AS SELECT count(*) FROM spend; EXECUTE p => 2
         ann: SET ROLE readers; RESET ALL; SELECT current_user, session_user => readers|ann
         ann: EXECUTE p => 42501
         ann: BEGIN; RESET ROLE; ROLLBACK; EXECUTE p => 42501
         ann: RESET ROLE; BEGIN; SELECT set_config('role', 'staff', true) => staff
         ann: SELECT current_role => staff
         ann: COMMIT; EXECUTE p => 2
         ann: SET ROLE admin => 42501
         ann: SET ROLE absent => 42501
         ann: SET SESSION AUTHORIZATION staff => 0A000
         ann: CREATE ROLE mine => 42501
         ann: GRANT staff TO bob => 42501
         ann: ALTER USER ann SUPERUSER => 42501

         ann: SET ROLE staff
         admin: REVOKE staff FROM ann
         ann: SELECT * FROM large => 42501
         ann: DISCARD ALL; EXECUTE p => 26000
         ann: SELECT count(*) FROM spend => 2

         admin: GRANT staff TO readers => 0LP01
         admin: GRANT ann TO bob => 0A000
         admin: CREATE ROLE ann => 42710
         admin: CREATE ROLE other PASSWORD 'x' => 0A000
         admin: BEGIN; DROP ROLE staff => 25001
         admin: ROLLBACK; DROP ROLE absent => 42704
         admin: SET ROLE absent => 42704
         admin: ALTER VIEW large OWNER TO readers; DROP ROLE readers => 2BP01
         admin: DROP ROLE IF EXISTS absent, staff, ann; SELECT rolname FROM pg_roles => admin; readers",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_catalogs_list_roles_and_grants() {
    let (node, ..) = secured().await;
    run(
        &node,
        "admin: CREATE ROLE staff; CREATE USER ann IN ROLE staff; CREATE USER hidden SUPERUSER; CREATE SCHEMA s
         admin: CREATE TABLE s.t (a int); GRANT SELECT, INSERT ON s.t TO staff; GRANT USAGE ON SCHEMA s TO PUBLIC
         admin: SELECT usename FROM pg_user WHERE usesuper => admin; hidden
         ann: SELECT rolname, rolcanlogin FROM pg_roles => admin|true; ann|true; pg_database_owner|false; staff|false
         ann: SELECT pg_get_userbyid(roleid), pg_get_userbyid(member) FROM pg_auth_members => staff|ann
         ann: SELECT array_to_string(relacl, ' ') FROM pg_class WHERE relname = 't' => admin=arwdDxt/admin staff=ar/admin
         ann: SELECT array_to_string(nspacl, ' ') FROM pg_namespace WHERE nspname = 's' => admin=UC/admin =U/admin
         ann: SELECT tableowner FROM pg_tables => admin
         ann: SELECT grantor, grantee, privilege_type FROM information_schema.role_table_grants => admin|staff|INSERT; admin|staff|SELECT
         ann: SELECT grantee, privilege, name FROM daybook.grants => PUBLIC|USAGE|s; staff|INSERT|s.t; staff|SELECT|s.t
         admin: ALTER DEFAULT PRIVILEGES FOR ROLE staff IN SCHEMA s GRANT SELECT ON TABLES TO hidden
         ann: SELECT pg_get_userbyid(d.defaclrole), n.nspname, d.defaclobjtype, array_to_string(d.defaclacl, ' ') FROM pg_catalog.pg_default_acl d LEFT JOIN pg_namespace n ON n.oid = d.defaclnamespace => staff|s|r|hidden=r/staff
         bob: SELECT count(*) FROM pg_default_acl => 0
         bob: SELECT count(*) FROM information_schema.table_privileges => 0",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_overrides_a_grant_and_rules_know_resolved_names() {
    let (node, _, mut admin) = secured().await;
    admin.done("CREATE TABLE t (a int); GRANT ALL ON t, large TO ann").await;
    deny(&node, "ann", Resource::view("large")).await;
    deny(&node, "ann", Resource::topic("t")).await;
    run(
        &node,
        "ann: SELECT * FROM large => 42501
         ann: SELECT * FROM t => 42501
         admin: GRANT SELECT ON 'public.orders', 'daybook.public.\"spend\"', 'LARGE' TO bob; GRANT DROP ON PREFIX 'public.x_' TO bob
         bob: SELECT name FROM daybook.acls => large; orders; spend; x_
         admin: GRANT SELECT ON PREFIX 'public.' TO bob => 0LP01
         admin: GRANT SELECT ON 'sales.*' TO bob => 0LP01",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_is_shown_nowhere() {
    let (node, _, mut admin) = secured().await;
    let access = node.sql.access();
    admin.done("CREATE USER ann PASSWORD 'first secret'").await;
    let identity = access.sign_in_password(FROM, "ann", "first secret").await.unwrap();
    assert!(!identity.allows(Operation::Alter, Resource::CLUSTER));

    let mut ann = Client { session: node.sql.session(identity, "ann", "daybook", "tests") };
    ann.done("ALTER USER CURRENT_USER PASSWORD 'second secret'").await;
    assert!(access.sign_in_password(FROM, "ann", "second secret").await.is_ok());
    assert!(!admin.rows("SELECT query FROM pg_stat_activity").await.concat().contains("secret"));
    assert!(!format!("{:?}", admin.error("ALTER USER ann PASSWORD secret").await).contains("secret"));

    // The verifier of "pencil" from RFC 7677.
    let keys = "WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU=";
    admin.done(&format!("ALTER USER ann PASSWORD 'SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==${keys}'")).await;
    assert!(access.sign_in_password(FROM, "ann", "pencil").await.is_ok());
    assert_eq!(access.state().user("ann").unwrap().verifiers.len(), 1);

    admin.done("ALTER USER ann PASSWORD NULL").await;
    assert!(access.sign_in_password(FROM, "ann", "pencil").await.is_err());
}

#[tokio::test]
async fn a_subscription_ends_with_the_membership_that_allowed_it() {
    let (node, _, mut admin) = secured().await;
    admin.done("CREATE ROLE readers ROLE ann; GRANT SELECT ON spend TO readers").await;
    let mut ann = user(&node, "ann");
    let Ok(Answer::Changes { mut rows, .. }) = ann.answer("SUBSCRIBE spend", &[]).await else { panic!() };
    rows.next().await.unwrap().unwrap();

    admin.done("REVOKE readers FROM ann").await;
    assert_eq!(to_sql_error(rows.next().await.unwrap().unwrap_err()).sqlstate, "42501");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_uses_the_words_of_sql() {
    let (node, ..) = secured().await;
    for (statement, expected) in [
        ("SELECT * FROM orders", r#"read table or view "orders""#),
        ("DROP VIEW large", r#"drop or rename table or view "large""#),
        ("CREATE SCHEMA s", r#"create schema "s""#),
        ("CREATE FUNCTION f() RETURNS int LANGUAGE sql AS 'SELECT 1'", r#"create function "f""#),
    ] {
        let error = user(&node, "ann").error(statement).await;
        assert_eq!(error.message, format!(r#"permission denied: "ann" may not {expected}"#));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_from_a_misspelled_name_gives_a_notice() {
    let (_node, _, mut admin) = secured().await;
    admin.done("CREATE ROLE staff; GRANT staff TO ann; GRANT SELECT ON large TO ann").await;
    for (statement, has_notice) in [
        ("REVOKE SELECT ON large FROM anne", true),
        ("REVOKE SELECT ON large FROM ann", false),
        ("REVOKE staff FROM anne", true),
        ("REVOKE staff FROM ann", false),
    ] {
        let Answer::Done { notice, .. } = admin.answer(statement, &[]).await.unwrap() else { panic!() };
        assert_eq!(notice.is_some(), has_notice, "{statement}");
    }
}
