//! The extreme values of PostgreSQL's types either arrive exactly or are reported.

use crate::capture::harness::{Pair, rows, try_rows};

/// A type on each line, followed by its values.
const VALUES: &str = r#"boolean | t | f
smallint | -32768 | 32767
integer | -2147483648 | 2147483647
bigint | -9223372036854775808 | 9223372036854775807
oid | 0 | 4294967295
real | NaN | -Infinity | 3.4028235e38 | 1e-45 | -0 | 7.038531e-26
float8 | NaN | Infinity | 1.7976931348623157e308 | 5e-324 | -0 | 0.30000000000000004
numeric | NaN | -Infinity | 1e-100 | 1e100 | 1.50
numeric(38,0) | -99999999999999999999999999999999999999
numeric(76,38) | 99999999999999999999999999999999999999.99999999999999999999999999999999999999 | 1e-38
price | 12.34
money | -92233720368547758.08
date | infinity | -infinity | 4714-11-24 BC | 0001-02-29 BC | 5874897-12-31 | 0001-01-01
time | 24:00 | 00:00 | 23:59:59.999999
timetz | 24:00-15:59 | 00:00+15:59
timestamp | infinity | -infinity | 4714-11-24 00:00 BC | 294246-12-31 23:59:59.999999 | 1969-12-31 23:59:59.5
timestamptz | infinity | -infinity | 0044-03-15 12:00:00.5 BC | 294246-12-31 23:59:59.999999
interval | 0 | 178000000 years | -178000000 years -11 mons | -2147483648 days | -1 mon 3 days -00:00:00.000001 | 2562047:00:00
text |  | null | "\ é😀 | __debezium_unavailable_value
char(4) | ab
varchar(3) | abc
"char" | x
name | n
bytea | \x | \x00ff
uuid | ffffffff-ffff-ffff-ffff-ffffffffffff
json | "a" | null |  {"a" : 1, "a": 2} | 1e1000 | "\u0000"
jsonb | "a" | null | {"bb": [1.50, 1e-30], "a": "\u001f"} | 1e1500 | "[1]" | ""
jsonpath | $.a[*]
xml | <a>b</a>
bit(3) | 101
varbit |  | 1
inet | ::1/64
cidr | 10.0.0.0/8
macaddr | 08:00:2b:01:02:03
macaddr8 | 08:00:2b:01:02:03:04:05
point | (NaN,Infinity)
line | {1,2,3}
lseg | [(0,0),(1,1)]
path | [(0,0),(1,1)]
polygon | ((0,0),(1,1),(1,0))
circle | <(0,0),1>
tsvector | a:1 b
tsquery | a & !b
int4range | empty | (,)
numrange | [1e-50,1e50]
tstzrange | [-infinity,infinity]
datemultirange | {[2020-01-01,infinity)}
pg_lsn | FFFFFFFF/FFFFFFFF
pg_snapshot | 10:20:14
xid8 | 18446744073709551615
tid | (4294967295,65535)
regclass | pg_class
int2vector | 1 2
mood | sad
pair | (1,"a b")"#;

const REJECTED: &str = "SELECT rejected_rows FROM daybook.source_tables";

#[tokio::test(flavor = "multi_thread")]
async fn extreme_values_arrive_copied_and_changed_and_in_arrays() {
    check_extreme_values(VALUES, "json").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn registered_formats_keep_extreme_and_unchanged_values_and_follow_columns() {
    for format in ["avro", "protobuf", "json_schema"] {
        let pair = check_extreme_values(&VALUES.replace(" | __debezium_unavailable_value", ""), format).await;
        rows(&pair.here, "CREATE TABLE changes FROM TOPIC changes ENVELOPE UPSERT").await;
        pair.expect("SELECT count(*), min(id) FROM changes", &["7|11"]).await;

        rows(&pair.here, "DROP MATERIALIZED VIEW v").await;
        pair.change(
            r#"ALTER TABLE t DROP v0, ADD "a b" text, ADD b bytea, ADD c text[];
               ALTER TABLE t ALTER "a b" SET STORAGE EXTERNAL, ALTER b SET STORAGE EXTERNAL, ALTER c SET STORAGE EXTERNAL;
               UPDATE t SET "a b" = x, b = x::bytea, c = ARRAY[x] FROM repeat('x', 9000) x"#,
        )
        .await;
        for change in ["SELECT", "UPDATE t SET v1 = 5"] {
            pair.change(change).await;
            pair.agree(r#"SELECT id, v1, "a b", b, c FROM t"#).await;
        }
    }
}

async fn check_extreme_values(values: &str, format: &str) -> Pair {
    let types: Vec<Vec<&str>> = values.lines().map(|line| line.split(" | ").collect()).collect();
    let columns = types.iter().enumerate().map(|(at, line)| format!("v{at} {0}, a{at} {0}[]", line[0]));
    let row = |id: usize| {
        let values = types.iter().map(|line| match line.get(id) {
            Some(value) => format!("'{value}', '{{\"{}\",NULL}}'", value.replace('\\', "\\\\").replace('"', "\\\"")),
            None => "NULL, '{}'".to_owned(),
        });
        format!("({id}, {})", values.collect::<Vec<_>>().join(", "))
    };
    let setup = format!(
        "CREATE DOMAIN price AS numeric(6,2); CREATE TYPE mood AS ENUM ('sad'); CREATE TYPE pair AS (a int, b text);
         CREATE TABLE t (id int PRIMARY KEY, {}); INSERT INTO t VALUES {}",
        columns.collect::<Vec<_>>().join(", "),
        (1..=7).map(row).collect::<Vec<_>>().join(", ")
    );
    let pair = Pair::start(&setup, &format!(", format = '{format}'")).await;
    rows(&pair.here, "CREATE TABLE t FROM SOURCE shop TABLE t").await;
    rows(
        &pair.here,
        &format!("CREATE MATERIALIZED VIEW v WITH (topic = 'changes', format = '{format}') AS SELECT * FROM t"),
    )
    .await;
    for change in ["SELECT", "UPDATE t SET id = id + 10"] {
        pair.change(change).await;
        let expected = rows(&pair.there, "SELECT * FROM t ORDER BY id").await.join("|");
        for relation in ["t", "v"] {
            let found = rows(&pair.here, &format!("SELECT * FROM {relation} ORDER BY id")).await.join("|");
            let different: Vec<_> = found.split('|').zip(expected.split('|')).filter(|(a, b)| a != b).collect();
            assert!(found == expected, "{relation} after {change}: {different:?}");
        }
    }
    pair.expect(REJECTED, &["0"]).await;
    let times = types
        .iter()
        .enumerate()
        .filter(|(_, line)| ["time", "date", "interval"].iter().any(|name| line[0].starts_with(name)));
    let texts: Vec<_> = times.map(|(at, _)| format!("v{at}::text, a{at}::text")).collect();
    pair.agree(&format!("SELECT {} FROM t", texts.join(", "))).await;
    pair
}

#[tokio::test(flavor = "multi_thread")]
async fn infinite_times_are_never_treated_as_finite() {
    let setup = "CREATE TABLE t (d date PRIMARY KEY, s timestamp, z timestamptz);
        INSERT INTO t SELECT d, d, d FROM unnest('{infinity,-infinity,2020-01-01}'::date[]) d";
    let pair = Pair::start(setup, "").await;
    rows(&pair.here, "CREATE TABLE t FROM SOURCE shop TABLE t").await;
    let supported = "d = 'infinity'; z > '-infinity'; s < 'infinity'::timestamp; d > now(); s > now(); z > now(); d = s;\
        s = z; z > current_date; z::date; d::timestamptz; max(z); z BETWEEN '1000-01-01' AND '9999-12-31'; to_json(s)";
    let others = "d - 1; d - date '2020-01-01'; z - interval '1 day'; extract(year FROM d)::int; date_trunc('hour', s);\
        to_char(z, 'YYYY'); z AT TIME ZONE 'UTC'; date_bin('1 day', s, '2020-01-01')";
    let mut wrong = Vec::new();
    for (list, filter) in [(supported, ""), (others, "WHERE d > '2020-01-01'")] {
        for expression in list.split(';') {
            let sql = format!("SELECT {expression} FROM t {filter} GROUP BY d, s, z ORDER BY d");
            match (try_rows(&pair.here, &sql).await, try_rows(&pair.there, &sql).await) {
                (Ok(found), Ok(expected)) if found == expected => {}
                (Err(_), _) if list == others => {}
                (found, expected) => wrong.push(format!("{expression}: {found:?}, expected {expected:?}")),
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn types_grow_with_values_and_what_cannot_fit_is_reported() {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, n numeric, a text[], s timestamp, i interval, j jsonb, long text);
        ALTER TABLE t ALTER long SET STORAGE EXTERNAL; INSERT INTO t (id, n, long) VALUES (1, 1.5, repeat('x', 9000))";
    let pair = Pair::start(setup, "").await;
    rows(&pair.here, "CREATE TABLE t FROM SOURCE shop TABLE t").await;
    rows(&pair.here, "CREATE TABLE exact (n TEXT, a TEXT, s TEXT, i TEXT, j TEXT) FROM SOURCE shop TABLE t").await;
    rows(&pair.here, "CREATE MATERIALIZED VIEW total AS SELECT sum(n) FROM t").await;
    rows(&pair.here, "CREATE MATERIALIZED VIEW numbers WITH (topic = 'numbers') AS SELECT DISTINCT n FROM t").await;
    rows(&pair.here, "CREATE TABLE changelog (n TEXT) FROM TOPIC numbers ENVELOPE UPSERT").await;
    pair.expect("SELECT * FROM changelog", &["1.5"]).await;
    pair.change("INSERT INTO t VALUES (2, 0.000000000012, '{{a,b},{c,d}}'), (3, 1e40, '{}')").await;
    pair.expect("SELECT * FROM total", &["10000000000000000000000000000000000000001.500000000012"]).await;
    pair.agree("SELECT id, n, a FROM t").await;
    pair.expect("SELECT * FROM changelog", &rows(&pair.there, "SELECT n FROM t").await).await;

    let deep = "[".repeat(200) + &"]".repeat(200);
    let others = [("a", "[0:1]={a,b}"), ("a", "{{{a}}}"), ("s", "294276-12-31"), ("i", "3000000:00:00"), ("j", &deep)];
    for (column, value) in others {
        let reset = "UPDATE t SET n = 1, a = '{}', s = '2020-01-01', i = '0', j = '1' WHERE id = 1";
        pair.change(&format!("{reset}; UPDATE t SET {column} = '{value}' WHERE id = 1")).await;
        assert!(try_rows(&pair.here, &format!("SELECT {column} FROM t WHERE id = 1")).await.is_err(), "{value}");
        assert_eq!(rows(&pair.here, "SELECT length(long) FROM t WHERE id = 1").await, ["9000"], "{value}");
        let report =
            rows(&pair.here, "SELECT rejected_rows, rejected_reason FROM daybook.source_tables").await.remove(0);
        assert!(report.starts_with("1|") && report.contains(&format!("column \"{column}\"")), "{report}");
        pair.expect("SELECT id, n, i, j FROM exact", &rows(&pair.there, "SELECT id, n, i, j FROM t").await).await;
    }
    // PostgreSQL omits the large value, and there is no earlier row with the new key.
    pair.change("UPDATE t SET id = 4, j = NULL WHERE id = 1").await;
    pair.agree("SELECT id, length(long) FROM t").await;
    pair.expect(REJECTED, &["0"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_without_a_key_keep_equal_rows() {
    let setup = "CREATE TABLE t (a int, b text[]); ALTER TABLE t REPLICA IDENTITY FULL; CREATE TABLE inserts (a int);
        INSERT INTO t VALUES (1, '{x}'), (1, '{x}'), (1, '{x}'), (NULL, NULL); INSERT INTO inserts VALUES (1), (1)";
    let mut pair = Pair::start(setup, ", partitions = 2").await;
    rows(&pair.here, "CREATE TABLE t FROM SOURCE shop TABLE t; CREATE TABLE inserts FROM SOURCE shop TABLE inserts")
        .await;
    pair.on_both("CREATE MATERIALIZED VIEW v AS SELECT a, count(*) FROM t GROUP BY a").await;
    pair.agree("SELECT * FROM v").await;
    pair = pair.restart().await;
    for change in [
        "UPDATE t SET a = 2 WHERE ctid = '(0,1)'; INSERT INTO inserts VALUES (1)",
        "UPDATE t SET a = a; DELETE FROM t WHERE a IS NULL",
        "ALTER TABLE t ADD c int; DELETE FROM t WHERE a = 2",
        "ALTER TABLE t ADD d int DEFAULT 5; UPDATE t SET a = 3",
        "TRUNCATE t, inserts; INSERT INTO t VALUES (3, '{x}')",
        "ALTER TABLE t ADD PRIMARY KEY (a); UPDATE t SET c = 1",
    ] {
        pair.change(change).await;
        for relation in ["t", "v", "inserts"] {
            pair.agree(&format!("SELECT * FROM {relation}")).await;
        }
    }
}
