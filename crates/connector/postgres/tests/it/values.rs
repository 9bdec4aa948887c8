//! Tests against a real PostgreSQL that a value of each type gives the same JSON whether it is copied or arrives as a
//! change, and that nothing of it is lost.

use daybook_test_harness::postgres::Postgres;
use serde_json::{Value, json};

use crate::harness::{CaptureConsumer, connect};

const TYPES: &str = r#"
CREATE EXTENSION hstore;
CREATE EXTENSION citext;
CREATE TYPE mood AS ENUM ('sad', 'happy');
CREATE DOMAIN positive AS int CHECK (VALUE > 0);
CREATE TYPE point3 AS (x int, y text);
CREATE TABLE every (
    id serial PRIMARY KEY, b boolean, i2 smallint, i8 bigint, f4 real, f8 double precision, n numeric, d date, t time, tz timetz,
    ts timestamp, tstz timestamptz, iv interval, e mood, dom positive, comp point3, r int4range, mr text, ia int[], ta text[], ba bytea[],
    j json, jb jsonb, h hstore, ci citext, u uuid, by bytea, bi bit(3), vb varbit, m money, ip inet, net cidr, mac macaddr, x xml,
    tsv tsvector, pt point, bx box[], c char(4), nm name, o oid
);
"#;

/// A statement for each of some awkward rows.
const ROWS: [&str; 4] = [
    r#"INSERT INTO every (b, i2, i8, f4, f8, n, d, t, tz, ts, tstz, iv, e, dom, comp, r, ia, ta, ba, j, jb, h, ci, u, by, bi, vb, m, ip, net, mac, x,
       tsv, pt, bx, c, nm, o) VALUES (true, -32768, 9223372036854775807, 1.1, 0.1, 123456789012345678901234567890.123456789, '2026-01-31',
       '24:00', '12:00+05:30', '2026-01-31 12:00:00.123456', '2026-01-31 12:00+02', '1 year 2 mons -3 days 04:05:06.7', 'happy', 5,
       ROW(1, 'a "b", c'), '[1,5)', '{1,NULL,3}', '{"a,b","NULL",NULL,"q\"b\\s",""}', '{"\\x00ff"}', '{"a" : 1}', '{"b": [1, 2.50]}',
       'k=>v, n=>NULL', 'CaSe', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '\x00ff10', B'101', B'1', 1234.5, '::1/128', '10.0.0.0/8',
       '08:00:2b:01:02:03', '<a b="1">x</a>', 'a fat cat', '(1,2)', '{(1,1),(0,0);(3,3),(2,2)}', 'ab', 'n', 4294967295)"#,
    r#"INSERT INTO every (f4, f8, n, d, ts, tstz, ia, ta, t) VALUES ('NaN', '-Infinity', 'NaN', 'infinity', '-infinity', 'infinity',
       '{{1,2},{3,4}}', '{}', '00:00')"#,
    r#"INSERT INTO every (n, d, ts, tstz, ia, i8, f8) VALUES ('1e-20', '0044-03-15 BC', '0044-03-15 12:00 BC', '0044-03-15 12:00 BC',
       '[0:1]={7,8}', -9223372036854775808, 1e300)"#,
    "INSERT INTO every DEFAULT VALUES",
];

fn after(consumer: &CaptureConsumer, op: &str) -> Vec<Value> {
    let of_table = consumer.records.iter().filter(|record| &*record.topic == "shop.public.every");
    let changes = of_table.filter_map(|record| serde_json::from_slice::<Value>(record.value.as_ref()?).ok());
    changes.filter(|change| change["op"] == op).map(|change| change["after"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_is_the_same_copied_and_changed_and_is_all_there() {
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    client.batch_execute(TYPES).await.unwrap();
    client.batch_execute(&ROWS.join(";")).await.unwrap();
    let mut consumer = CaptureConsumer::new(&postgres, &[]);
    consumer.catch_up(&client).await;
    client.batch_execute(&ROWS.join(";")).await.unwrap();
    client.batch_execute("ALTER TYPE mood ADD VALUE 'puzzled'").await.unwrap();
    client.batch_execute("INSERT INTO every (e) VALUES ('puzzled')").await.unwrap();
    consumer.catch_up(&client).await;

    let copied = after(&consumer, "r");
    let mut created = after(&consumer, "c");
    assert_eq!(created.pop().unwrap()["e"], "puzzled", "a value that was added later");
    assert_eq!((copied.len(), created.len()), (ROWS.len(), ROWS.len()));
    for (mut copied, mut created) in copied.iter().cloned().zip(created) {
        copied["id"] = Value::Null;
        created["id"] = Value::Null;
        assert_eq!(copied, created);
    }
    let expected = json!({
        "b": true, "i2": -32768, "i8": 9_223_372_036_854_775_807_i64, "f4": 1.1, "f8": 0.1,
        "n": "123456789012345678901234567890.123456789", "d": "2026-01-31", "t": "24:00:00", "tz": "12:00:00+05:30",
        "ts": "2026-01-31T12:00:00.123456", "tstz": "2026-01-31T10:00:00Z", "iv": "1 year 2 mons -3 days +04:05:06.7",
        "e": "happy", "dom": 5, "comp": "(1,\"a \"\"b\"\", c\")", "r": "[1,5)", "mr": null, "ia": [1, null, 3],
        "ta": ["a,b", "NULL", null, "q\"b\\s", ""], "ba": ["AP8="], "j": "{\"a\" : 1}", "jb": "{\"b\": [1, 2.50]}",
        "h": "\"k\"=>\"v\", \"n\"=>NULL", "ci": "CaSe", "u": "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11", "by": "AP8Q",
        "bi": "101", "vb": "1", "m": "$1,234.50", "ip": "::1", "net": "10.0.0.0/8", "mac": "08:00:2b:01:02:03",
        "x": "<a b=\"1\">x</a>", "tsv": "'a' 'cat' 'fat'", "pt": "(1,2)", "bx": ["(1,1),(0,0)", "(3,3),(2,2)"],
        "c": "ab  ", "nm": "n", "o": 4_294_967_295_u64,
    });
    for (column, value) in expected.as_object().unwrap() {
        assert_eq!(copied[0][column], *value, "{column}");
    }
    let infinite = &copied[1];
    assert_eq!((&infinite["f4"], &infinite["f8"], &infinite["n"]), (&json!("NaN"), &json!("-Infinity"), &json!("NaN")));
    assert_eq!((&infinite["d"], &infinite["ts"]), (&json!("infinity"), &json!("-infinity")));
    assert_eq!((&infinite["ia"], &infinite["ta"]), (&json!([[1, 2], [3, 4]]), &json!([])));
    let ancient = &copied[2];
    assert_eq!((&ancient["n"], &ancient["d"]), (&json!("0.00000000000000000001"), &json!("0044-03-15 BC")));
    assert_eq!((&ancient["ts"], &ancient["ia"]), (&json!("0044-03-15 12:00:00 BC"), &json!("[0:1]={7,8}")));
    let nothing = copied[3].as_object().unwrap();
    assert!(nothing.iter().all(|(column, value)| column == "id" || value.is_null()), "{nothing:?}");
}
