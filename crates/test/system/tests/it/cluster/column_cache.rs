//! Tables that are read from chunks must equal their records, through writes, compaction, trims, kills and an erasure.

use std::fs;
use std::path::Path;

use daybook_test_harness::{Server, eventually};

use crate::cluster::client::{WAIT_MAX, launch, number, produce, run_at, sql};
use crate::cluster::tables::{SECRET, erase};

const ROUNDS: u64 = 4;
const ROUND_RECORDS: u64 = 30;
const KEYS: u64 = 23;

const TABLES: &str = "CREATE TABLE trimmed (n BIGINT, note TEXT) FROM TOPIC trimmed ENVELOPE APPEND; \
    CREATE TABLE compacted (n BIGINT, note TEXT) FROM TOPIC compacted ENVELOPE APPEND; \
    CREATE TABLE latest (id BIGINT PRIMARY KEY FROM KEY, n BIGINT, note TEXT) FROM TOPIC compacted ENVELOPE UPSERT";

#[test]
fn chunks_give_the_rows_of_the_records_and_lose_what_is_erased() {
    let root = tempfile::tempdir().unwrap();
    let data = root.path().join("data");
    let cache = root.path().join("data/shard-0/column-cache");
    let launch = launch(&data)
        .set("sql.column_cache_test_rows", "8")
        .set("checkpoint.interval_ms", "200")
        .set("cleaner.compaction_interval_ms", "100");
    let mut server = launch.start().unwrap();
    run_at(&server, "topic create trimmed --partitions 1").unwrap();
    let compacts = "--config cleanup.policy=compact --config segment.ms=1 --config min.cleanable.dirty.ratio=0";
    run_at(&server, &format!("topic create compacted --partitions 1 {compacts}")).unwrap();
    sql(&server, TABLES).unwrap();

    for round in 0..ROUNDS {
        std::thread::scope(|scope| {
            scope.spawn(|| write(&server, round));
            compare(&server);
        });
        compare(&server);

        run_at(&server, &format!("topic trim trimmed --before {}", round * 11 + 3)).unwrap();
        if round == 1 {
            fs::remove_dir_all(&cache).unwrap();
        }
        server.kill();
        server = launch.start().unwrap();
    }

    eventually("a compaction", WAIT_MAX, || match number(&server, "SELECT count(*) FROM records('compacted')") {
        count if count < ROUNDS * ROUND_RECORDS => Ok(()),
        count => Err(format!("{count} records")),
    });
    for topic in ["trimmed", "compacted"] {
        produce(&server, &format!("{topic} --key-separator ="), &record(KEYS, 1000, SECRET)).unwrap();
    }
    write(&server, ROUNDS);
    compare(&server);
    assert!(has_secret(&cache));

    // The kill can come before or after the chunks are deleted.
    erase(&server, &format!("--topic trimmed --key {KEYS}")).unwrap();
    server.kill();
    let server = launch.start().unwrap();
    erase(&server, &format!("--topic compacted --key {KEYS} --wait")).unwrap();
    assert!(!has_secret(&cache));

    compare(&server);
    assert!(!has_secret(&cache));
}

fn write(server: &Server, round: u64) {
    let numbers = round * ROUND_RECORDS..(round + 1) * ROUND_RECORDS;
    let lines = Vec::from_iter(numbers.map(|n| record(n * n % KEYS, n, "a note")));
    for topic in ["trimmed", "compacted"] {
        produce(server, &format!("{topic} --key-separator ="), &lines.join("\n")).unwrap();
    }
}

fn record(key: u64, n: u64, note: &str) -> String {
    format!(r#"{key}={{"n":{n},"note":"{note}"}}"#)
}

/// `records` has no chunks. Both sides of a comparison are read at one LSN.
fn compare(server: &Server) {
    let values = "(value::jsonb ->> 'n')::bigint AS n";
    let last = r#"(SELECT DISTINCT ON (key) value FROM records('compacted') ORDER BY key, "offset" DESC) r"#;

    for (table, records) in [("trimmed", "records('trimmed')"), ("compacted", "records('compacted')"), ("latest", last)]
    {
        let own = format!("SELECT n FROM {table} WHERE n >= 20");
        let expected = format!("SELECT n FROM (SELECT {values} FROM {records}) v WHERE n >= 20");
        let query =
            format!("SELECT count(*) FROM (({own} EXCEPT ALL {expected}) UNION ALL ({expected} EXCEPT ALL {own})) d");

        // A compaction during the query can make it fail, and can remove a record between its scans.
        eventually(&query, WAIT_MAX, || {
            let answer =
                sql(server, &format!("SELECT CASE WHEN ({query}) = 0 THEN 'same' ELSE 'different' END AS outcome"))?;
            assert!(answer.contains("same") || table == "compacted", "{query}");
            if answer.contains("same") { Ok(()) } else { Err(answer) }
        });
    }
}

/// In tests, chunks are not compressed.
fn has_secret(cache: &Path) -> bool {
    let files = fs::read_dir(cache).into_iter().flatten().flatten().filter_map(|entry| fs::read(entry.path()).ok());
    files.into_iter().any(|bytes| bytes.windows(SECRET.len()).any(|part| part == SECRET.as_bytes()))
}
