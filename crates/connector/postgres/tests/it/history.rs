//! Random changes while tables are copied and the capture is repeatedly interrupted. The records must reproduce the
//! tables without missing or duplicate rows.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use daybook_test_harness::postgres::Postgres;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio_postgres::Client;

use crate::harness::{CaptureConsumer, connect, rows_of};

const SCHEMA: &str = r#"
CREATE TABLE numbered (id int PRIMARY KEY, word text, amount bigint);
CREATE TABLE named (name text COLLATE "en-x-icu" PRIMARY KEY, word text);
CREATE TABLE paired (a text, b int, word text, PRIMARY KEY (b, a));
CREATE TABLE "Größe und Zahl" ("Schlüssel" uuid PRIMARY KEY, word text);
ALTER TABLE "Größe und Zahl" REPLICA IDENTITY FULL;
INSERT INTO numbered SELECT i, 'word ' || i, i * 10 FROM generate_series(1, 3000) i;
INSERT INTO named SELECT (ARRAY['a','B','ä','Z','é','_'])[i % 6 + 1] || i, 'w' FROM generate_series(1, 1000) i;
INSERT INTO paired SELECT 'p' || i % 7, i, 'w' FROM generate_series(1, 1000) i;
INSERT INTO "Größe und Zahl" SELECT md5(i::text)::uuid, 'w' FROM generate_series(1, 1000) i;
"#;

const TABLES: [(&str, &str, &[&str]); 4] = [
    ("numbered", "shop.public.numbered", &["id"]),
    ("named", "shop.public.named", &["name"]),
    ("paired", "shop.public.paired", &["a", "b"]),
    ("\"Größe und Zahl\"", "shop.public.Gr__e_und_Zahl", &["Schlüssel"]),
];

/// One random change of a row, or of a few.
fn change(random: &mut StdRng) -> String {
    let n = random.random_range(1..4000);
    let word = random.random_range(0..1000);
    match random.random_range(0..16) {
        0..3 => format!("INSERT INTO numbered VALUES ({n}, 'new {word}', 0) ON CONFLICT DO NOTHING"),
        3..6 => {
            format!("UPDATE numbered SET word = 'changed {word}', amount = amount + 1 WHERE id BETWEEN {n} AND {n} + 3")
        }
        6 => format!("DELETE FROM numbered WHERE id = {n}"),
        7 => format!("UPDATE numbered SET id = id + 10000 WHERE id = {n}"),
        8 => format!("INSERT INTO named VALUES ('ö{n}', 'new') ON CONFLICT (name) DO UPDATE SET word = 'again {word}'"),
        9 => format!("DELETE FROM named WHERE word = 'w' AND name LIKE '%{}'", n % 1000),
        10 => format!("UPDATE named SET name = name || 'x' WHERE name LIKE '%{}'", n % 1000),
        11 => format!("UPDATE paired SET word = 'w{word}' WHERE b = {n}"),
        12 => format!("UPDATE paired SET a = 'q' || b WHERE b = {}", n % 1000),
        13 => format!("INSERT INTO paired VALUES ('n', {n}, 'new') ON CONFLICT DO NOTHING"),
        14 => format!("UPDATE \"Größe und Zahl\" SET word = 'w{word}' WHERE \"Schlüssel\" = md5('{}')::uuid", n % 1000),
        _ => format!("DELETE FROM \"Größe und Zahl\" WHERE \"Schlüssel\" = md5('{}')::uuid", n % 1000),
    }
}

/// Runs small transactions, some rolled back, until it is stopped.
async fn write(client: Client, seed: u64, ends: Arc<AtomicBool>) {
    let mut random = StdRng::seed_from_u64(seed);
    while !ends.load(Ordering::Relaxed) {
        let changes: Vec<_> = (0..random.random_range(1..5)).map(|_| change(&mut random)).collect();
        let end = if random.random_bool(0.1) { "ROLLBACK" } else { "COMMIT" };
        // Two writers may meet in a deadlock, and one of them is refused then.
        if client.batch_execute(&format!("BEGIN; {}; {end}", changes.join("; "))).await.is_err() {
            client.batch_execute("ROLLBACK").await.unwrap();
        }
        if random.random_range(0..600) == 0 {
            client.batch_execute("TRUNCATE numbered").await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn records_reproduce_the_tables_despite_interruptions() {
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    client.batch_execute(SCHEMA).await.unwrap();
    let ends = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = [connect(&postgres).await, connect(&postgres).await]
        .into_iter()
        .zip(1..)
        .map(|(client, seed)| tokio::spawn(write(client, seed, Arc::clone(&ends))))
        .collect();

    let mut consumer = CaptureConsumer::new(&postgres, &[("snapshot_chunk_rows", "170"), ("snapshot_workers", "3")]);
    let mut random = StdRng::seed_from_u64(7);
    for _ in 0..60 {
        for _ in 0..random.random_range(1..25) {
            consumer.step().await.unwrap();
        }
        consumer.restart();
    }
    ends.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.await.unwrap();
    }
    consumer.catch_up(&client).await;
    for (table, topic, key) in TABLES {
        let emitted = consumer.rows(topic);
        let there = rows_of(&client, table, key).await;
        let differs = emitted.iter().find(|(key, row)| there.get(*key) != Some(row));
        assert_eq!(differs, None, "{table}: {:?}", differs.map(|(key, _)| there.get(key)));
        assert_eq!(emitted.len(), there.len(), "{table}: rows are missing");
    }
    assert!(consumer.records.iter().any(|record| record.value.is_none()), "deletes leave tombstones");
}
