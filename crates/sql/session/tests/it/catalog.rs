//! The catalog's relations, and the queries by which clients look at them.

use crate::harness::Node;

#[tokio::test]
async fn topics_partitions_and_views_are_listed() {
    let (node, topic, mut client) = Node::with_orders().await;
    client.sorted("SELECT * FROM spend").await;
    node.append(topic, "x", Some("no json")).await;
    client.sorted("SELECT * FROM spend").await;
    assert_eq!(
        client.rows("SELECT name, partitions, streams, records FROM daybook.topics").await,
        ["orders|1|false|4"]
    );
    assert_eq!(
        client.rows("SELECT topic, partition, start_offset, end_offset FROM daybook.partitions").await,
        ["orders|0|0|4"]
    );
    assert_eq!(client.rows("SELECT name, state, rows, rejected FROM daybook.views").await, ["spend|live|2|1"]);
    assert_eq!(
        client.rows("SELECT view, relation, topic, \"offset\" FROM daybook.errors").await,
        ["spend|orders|orders|3"]
    );
    assert_eq!(
        client.rows("SELECT name, kind FROM daybook.definitions ORDER BY name").await,
        ["orders|table", "spend|materialized view"]
    );
    for empty in ["streams", "consumer_groups"] {
        assert_eq!(client.rows(&format!("SELECT * FROM daybook.{empty}")).await, Vec::<String>::new());
    }
}

#[tokio::test]
async fn information_schema_lists_relations_and_columns() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    let tables =
        "SELECT table_name, table_type FROM information_schema.tables WHERE table_schema = 'public' ORDER BY 1";
    assert_eq!(client.rows(tables).await, ["orders|BASE TABLE", "spend|VIEW"]);
    let columns = "SELECT column_name, data_type, is_nullable FROM information_schema.columns \
                   WHERE table_name = 'orders' ORDER BY ordinal_position";
    assert_eq!(client.rows(columns).await, ["id|bigint|NO", "customer|text|YES", "amount|numeric|YES"]);
    let keys = "SELECT table_name, column_name FROM information_schema.key_column_usage ORDER BY 1";
    assert_eq!(client.rows(keys).await, ["orders|id", "spend|customer"]);
}

#[tokio::test]
async fn defaults_and_lengths_are_listed() {
    let node = Node::start().await;
    let mut client = node.client();
    client
        .done("CREATE TABLE t (n int DEFAULT 1 + 1, v varchar(5) DEFAULT 'a', at timestamp(3), l varchar(2)[])")
        .await;

    let standard = "SELECT udt_name, column_default, character_maximum_length, datetime_precision \
                    FROM information_schema.columns WHERE table_name = 't' ORDER BY ordinal_position";
    let expected = ["int4|1 + 1|NULL|NULL", "varchar|'a'|5|NULL", "timestamp|NULL|NULL|3", "_varchar|NULL|NULL|NULL"];
    assert_eq!(client.rows(standard).await, expected);

    let own = "SELECT format_type(atttypid, atttypmod), \
               (SELECT pg_get_expr(adbin, adrelid) FROM pg_attrdef WHERE adrelid = attrelid AND adnum = attnum AND atthasdef) \
               FROM pg_attribute WHERE attrelid = 't'::regclass ORDER BY attnum";
    let expected = [
        "integer|1 + 1",
        "character varying(5)|'a'",
        "timestamp(3) without time zone|NULL",
        "character varying(2)[]|NULL",
    ];
    assert_eq!(client.rows(own).await, expected);
}

/// The queries that psql 16 sends for `\d`, `\dt`, `\l`, `\dn` and `\d orders`.
#[tokio::test]
async fn psql_describe_commands_work() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    let list = |kinds: &str| {
        format!(
            "SELECT n.nspname as \"Schema\", c.relname as \"Name\", \
         CASE c.relkind WHEN 'r' THEN 'table' WHEN 'v' THEN 'view' WHEN 'm' THEN 'materialized view' END as \"Type\", \
         pg_catalog.pg_get_userbyid(c.relowner) as \"Owner\" \
         FROM pg_catalog.pg_class c LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
         LEFT JOIN pg_catalog.pg_am am ON am.oid = c.relam \
         WHERE c.relkind IN ({kinds}) AND n.nspname <> 'pg_catalog' AND n.nspname !~ '^pg_toast' \
         AND n.nspname <> 'information_schema' AND pg_catalog.pg_table_is_visible(c.oid) AND n.nspname = 'public' ORDER BY 1,2"
        )
    };
    assert_eq!(
        client.rows(&list("'r','p','v','m','S','f',''")).await,
        ["public|orders|table|tester", "public|spend|materialized view|tester"]
    );
    assert_eq!(client.rows(&list("'m',''")).await, ["public|spend|materialized view|tester"]);
    let named = "SELECT c.oid, n.nspname, c.relname FROM pg_catalog.pg_class c \
                 LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
                 WHERE c.relname OPERATOR(pg_catalog.~) '^(orders)$' COLLATE pg_catalog.default \
                 AND pg_catalog.pg_table_is_visible(c.oid) ORDER BY 2, 3";
    let found = client.rows(named).await;
    assert_eq!(found.len(), 1);
    let oid = found[0].split('|').next().unwrap().to_owned();
    let columns = format!(
        "SELECT a.attname, pg_catalog.format_type(a.atttypid, a.atttypmod), \
         (SELECT pg_catalog.pg_get_expr(d.adbin, d.adrelid, true) FROM pg_catalog.pg_attrdef d \
          WHERE d.adrelid = a.attrelid AND d.adnum = a.attnum AND a.atthasdef), a.attnotnull, \
         (SELECT c.collname FROM pg_catalog.pg_collation c, pg_catalog.pg_type t \
          WHERE c.oid = a.attcollation AND t.oid = a.atttypid AND a.attcollation <> t.typcollation) AS attcollation, \
         a.attidentity, a.attgenerated FROM pg_catalog.pg_attribute a \
         WHERE a.attrelid = '{oid}' AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum"
    );
    let names: Vec<_> =
        client.rows(&columns).await.iter().map(|row| row.split('|').take(2).collect::<Vec<_>>().join("|")).collect();
    assert_eq!(names, ["id|bigint", "customer|text", "amount|numeric(18,2)"]);
    let about = format!(
        "SELECT c.relchecks, c.relkind, c.relhasindex, c.relhasrules, c.relhastriggers, c.relrowsecurity, \
         c.relforcerowsecurity, false AS relhasoids, c.relispartition, '', c.reltablespace, \
         CASE WHEN c.reloftype = 0 THEN '' ELSE c.reloftype::pg_catalog.regtype::pg_catalog.text END, \
         c.relpersistence, c.relreplident, am.amname FROM pg_catalog.pg_class c \
         LEFT JOIN pg_catalog.pg_class tc ON (c.reltoastrelid = tc.oid) \
         LEFT JOIN pg_catalog.pg_am am ON (c.relam = am.oid) WHERE c.oid = '{oid}'"
    );
    assert_eq!(client.rows(&about).await.len(), 1);
    let databases = "SELECT d.datname as \"Name\", pg_catalog.pg_get_userbyid(d.datdba) as \"Owner\", \
                     pg_catalog.pg_encoding_to_char(d.encoding) as \"Encoding\" FROM pg_catalog.pg_database d ORDER BY 1";
    assert_eq!(client.rows(databases).await, ["daybook|tester|UTF8"]);
    let schemas = "SELECT n.nspname AS \"Name\" FROM pg_catalog.pg_namespace n \
                   WHERE n.nspname !~ '^pg_' AND n.nspname <> 'information_schema' ORDER BY 1";
    assert_eq!(client.rows(schemas).await, ["daybook", "public"]);
    assert_eq!(
        client.rows("SELECT 'orders'::regclass = c.oid FROM pg_class c WHERE relname = 'orders'").await,
        ["true"]
    );
    assert_eq!(client.rows("SELECT c.oid::regclass FROM pg_class c WHERE relname = 'spend'").await, ["spend"]);
    assert_eq!(client.error("SELECT 'nothing'::regclass").await.sqlstate, "42P01");
    assert_eq!(client.rows("SELECT typname FROM pg_type WHERE oid = 'numeric'::regtype").await, ["numeric"]);
}

/// A query like the one Grafana uses to list tables: those on the search path come first, with unqualified names.
#[tokio::test]
async fn tables_are_listed_by_the_search_path() {
    let (_node, _topic, mut client) = Node::with_orders().await;
    let on_path = "quote_ident(table_schema) IN (SELECT trim(s[i]) \
        FROM generate_series(1, array_upper(string_to_array(current_setting('search_path'), ','), 1)) AS i, \
        string_to_array(current_setting('search_path'), ',') s)";
    let listed = format!(
        "SELECT CASE WHEN {on_path} THEN table_name ELSE table_schema || '.' || table_name END AS \"table\" \
         FROM information_schema.tables WHERE table_schema NOT IN ('information_schema', 'pg_catalog') \
         ORDER BY CASE WHEN {on_path} THEN 0 ELSE 1 END, 1"
    );
    let tables = client.rows(&listed).await;
    assert_eq!(tables[..2], ["orders", "spend"]);
    assert!(tables.contains(&"daybook.topics".to_owned()), "{tables:?}");
}
