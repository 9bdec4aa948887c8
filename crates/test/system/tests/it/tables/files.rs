//! Files through the built server: those of a sink, those for a client, and those in S3.

use daybook_test_harness::{Launch, S3Server};
use futures::TryStreamExt;

use crate::tables::database::Database;

async fn text(database: &Database, sql: &str) -> String {
    let rows = database.rows(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    Vec::from_iter(rows.into_iter().flatten().map(Option::unwrap_or_default)).join("|")
}

async fn error(database: &Database, sql: &str) -> String {
    format!("{:?}", database.rows(sql).await.unwrap_err())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_files_of_a_sink_and_of_a_client_are_read_again() {
    let data = tempfile::tempdir().unwrap();
    let lake = tempfile::tempdir().unwrap();
    let server = Launch::on(data.path()).set("sinks.directory", lake.path().to_str().unwrap()).start().unwrap();
    let database = Database::connect(&server).await;
    for statement in [
        "CREATE TABLE clicks (at timestamptz, price numeric, more jsonb)",
        r#"INSERT INTO clicks VALUES ('2026-01-01Z', 1.5, '{"a": 1}'), ('2026-01-02Z', 2.25, '{"a": 2}')"#,
        "CREATE SINK s FROM clicks INTO FILES (path = 'clicks', partition_by = 'day(at)', commit_interval = '10 ms')",
        "SET daybook.wait_ms = 60000",
        "WAIT FOR SINK s",
    ] {
        text(&database, statement).await;
    }
    let archived = "SELECT price * 2, more ->> 'a' FROM read_parquet('clicks') WHERE at_day = '2026-01-02'";
    assert_eq!(text(&database, archived).await, "4.50|2");
    let refused = error(&database, "COPY clicks TO 'clicks/at_day=2026-01-02/more.parquet'").await;
    assert!(refused.contains("below the path of sink"), "{refused}");
    text(&database, "COPY clicks TO 'clicks_2/all.parquet'").await;

    let parts = database.client.copy_out("COPY clicks TO STDOUT (FORMAT parquet)").await.unwrap();
    std::fs::write(lake.path().join("copy.parquet"), parts.try_collect::<Vec<_>>().await.unwrap().concat()).unwrap();
    assert_eq!(text(&database, "SELECT sum(price) FROM read_parquet('copy.parquet')").await, "3.75");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_reads_and_writes_its_bucket() {
    let directory = tempfile::tempdir().unwrap();
    let s3 = S3Server::start(&directory.path().join("s3"));
    let server = s3.configure(Launch::on(&directory.path().join("data"))).start().unwrap();
    let database = Database::connect(&server).await;
    let [_, (_, endpoint), (_, key), (_, secret)] = s3.settings();
    let options = format!("endpoint = '{endpoint}', access_key_id = '{key}', secret_access_key = '{secret}'");
    text(&database, &format!("CREATE CONNECTION lake TO FILES ({options}, reads = '*', targets = '*')")).await;

    // The first file is uploaded in parts.
    for (day, rows) in [(1, 9000), (2, 1)] {
        let query = format!("SELECT i, repeat(md5(i::text), 32) AS padding FROM generate_series(1, {rows}) AS i");
        let file = format!("s3://data/lake/day={day}/a b.parquet");
        text(&database, &format!("COPY ({query}) TO '{file}' (CONNECTION lake, COMPRESSION uncompressed)")).await;
    }
    let read = |path: &str| {
        format!("SELECT count(padding), sum(day) FROM read_parquet('s3://data/{path}', connection => 'lake')")
    };
    assert_eq!(text(&database, &read("lake")).await, "9001|9002");
    assert_eq!(text(&database, &read("lake/*=2/*")).await, "1|2");
    assert_eq!(text(&database, &read("lake/day=2/a b.parquet")).await, "1|2");
    assert!(!text(&database, &format!("EXPLAIN VERBOSE {}", read("lake"))).await.contains(&secret));

    s3.overwrite("lake/a.csv");
    let csv = "SELECT * FROM read_csv('s3://data/lake/a.csv', connection => 'lake', header => false)";
    assert_eq!(text(&database, csv).await, "damaged");
    assert!(error(&database, &read("missing")).await.contains("no file matches"));
    assert!(error(&database, &read("daybook/*")).await.contains("its own data"));
    let into_tier = "COPY (SELECT 1 AS n) TO 's3://data/daybook/a.parquet' (CONNECTION lake)";
    assert!(error(&database, into_tier).await.contains("its own data"));

    // Only the metadata of an Iceberg or Delta Lake table makes its files unreadable.
    for (table, metadata) in [("iceberg", "metadata/1.metadata.json"), ("delta", "_delta_log/0.json")] {
        let file = format!("{table}/day=1/a.parquet");
        text(&database, &format!("COPY (SELECT 'x' AS padding) TO 's3://data/{file}' (CONNECTION lake)")).await;
        s3.overwrite(&format!("{table}/metadata/notes.json"));
        assert_eq!(text(&database, &read(&file)).await, "1|1");

        s3.overwrite(&format!("{table}/{metadata}"));
        for path in [table.to_owned(), format!("{table}/day=1"), format!("{table}/day=1/*"), file] {
            assert!(error(&database, &read(&path)).await.contains("deleted rows"), "{path}");
        }
    }

    text(&database, "ALTER CONNECTION lake SET (secret_access_key = 'wrong-secret')").await;
    let denied = error(&database, &read("lake/*/*")).await;
    assert!(denied.contains("could not read") && !denied.contains("wrong-secret"), "{denied}");
}
