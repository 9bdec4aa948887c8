//! `COMMENT ON`, and where the catalogs show comments.

use crate::privileges::{secured, user};
use crate::requests::{run, run_in};

#[tokio::test(flavor = "multi_thread")]
async fn comments_stay_with_their_objects() {
    run("
        COMMENT ON TABLE t IS 'Stock'; COMMENT ON COLUMN daybook.public.t.n IS $$It's a count$$ => COMMENT
        COMMENT ON MATERIALIZED VIEW total IS 'Sum'; COMMENT ON COLUMN total.n IS 'All' => COMMENT
        CREATE SCHEMA s; COMMENT ON SCHEMA s IS 'Team'; COMMENT ON SCHEMA public IS 'Shared' => COMMENT
        CREATE FUNCTION f(n int) RETURNS int RETURN n; COMMENT ON FUNCTION f(int) IS 'Same' => COMMENT
        BEGIN; COMMENT ON TABLE t IS 'Other'; SELECT obj_description('t'::regclass) => Other
        ROLLBACK; ALTER TABLE t SET SCHEMA s => ALTER TABLE
        SELECT obj_description('s.t'::regclass, 'pg_class'), col_description('s.t'::regclass, 1), col_description('s.t'::regclass, 2) => Stock|NULL|It's a count
        SELECT obj_description(oid, 'pg_namespace') FROM pg_namespace WHERE nspname IN ('s', 'public') => Shared; Team
        SELECT objsubid, description FROM pg_description WHERE classoid = 'pg_class'::regclass AND objoid = 'total'::regclass => 0|Sum; 1|All
        SELECT comment FROM daybook.definitions => Same; Stock; Sum; Team
        SELECT altered_lsn = created_lsn FROM daybook.definitions WHERE name = 'total' => true
        COMMENT ON TABLE s.t IS NULL; COMMENT ON COLUMN s.t.n IS ''; SELECT count(*) FROM pg_description => 4

        CREATE INDEX i ON total (n); COMMENT ON INDEX i IS 'Lookup' => COMMENT
        SELECT comment FROM daybook.indexes => Lookup
        DROP INDEX i; CREATE INDEX i ON total (n) => CREATE INDEX
        SELECT comment FROM daybook.indexes => NULL

        CREATE TABLE u (LIKE total INCLUDING COMMENTS); SELECT col_description('u'::regclass, 1) => All
        CREATE POLICY p ON u USING (true); COMMENT ON POLICY p ON u IS 'Open' => COMMENT
        SELECT comment FROM daybook.definitions WHERE kind = 'policy' => Open

        COMMENT ON VIEW total IS 'x' => 42809
        COMMENT ON TABLE missing IS 'x' => 42P01
        COMMENT ON COLUMN total.missing IS 'x' => 42703
        COMMENT ON COLUMN n IS 'x' => 42601
        COMMENT ON SCHEMA missing IS 'x' => 3F000
        COMMENT ON SINK missing IS 'x' => 42704
        COMMENT ON POLICY missing ON s.t IS 'x' => 42704
        COMMENT ON DATABASE daybook IS 'x' => 0A000")
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_comment_needs_ownership_or_alter_and_is_hidden_with_its_object() {
    let (node, _, mut admin) = secured().await;
    admin
        .done("COMMENT ON TABLE orders IS 'Secret'; GRANT SELECT ON large TO ann; GRANT CREATE ON PREFIX own TO ann")
        .await;
    let mut ann = user(&node, "ann");
    run_in(
        &mut ann,
        "COMMENT ON VIEW large IS 'x' => 42501
         COMMENT ON COLUMN orders.id IS 'x' => 42501
         COMMENT ON TABLE missing IS 'x' => 42501
         COMMENT ON SCHEMA public IS 'x' => 42501
         CREATE VIEW own AS SELECT 1 AS n; COMMENT ON COLUMN own.n IS 'Mine' => COMMENT
         SELECT description FROM pg_description => Mine",
    )
    .await;

    admin.done("GRANT ALTER ON large TO ann").await;
    ann.done("COMMENT ON VIEW large IS 'x'").await;
}
