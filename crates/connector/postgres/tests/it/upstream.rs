//! Tests against a real PostgreSQL what `CREATE SOURCE` checks, how the source secures its connections, and that
//! `DROP SOURCE` leaves nothing in the database.

use daybook_connector_statements::source::{ConnectorPolicy, DatabaseSource};
use daybook_postgres::source::{drop_upstream, examine};
use daybook_test_harness::postgres::Postgres;

use crate::harness::{CaptureConsumer, connect, version};

fn source(postgres: &Postgres, options: &[(&str, &str)]) -> DatabaseSource {
    let options = options.iter().map(|(name, value)| (*name, (*value).to_owned()));
    DatabaseSource::from_options(
        "shop",
        [("connection", postgres.connection())].into_iter().chain(options),
        &[daybook_postgres::source::KIND.source],
    )
    .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_are_reported_before_anything_is_created() {
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    client
        .batch_execute(
            "CREATE TABLE t (id int PRIMARY KEY, w text); CREATE TABLE bare (w text); CREATE ROLE poor LOGIN",
        )
        .await
        .unwrap();
    let error = |options: &[(&str, &str)]| examine(&source(&postgres, options), true).unwrap_err();
    assert!(error(&[("tables", "missing")]).what.contains("public.missing does not exist"));
    assert!(error(&[("tables", "t (id, nope)")]).remedy.unwrap().contains("id, w"));
    assert!(error(&[("mask", "t.id")]).what.contains("key"));
    assert!(error(&[("outbox", "t")]).what.contains("aggregatetype"));
    assert!(error(&[("publication", "none")]).remedy.unwrap().contains("CREATE PUBLICATION"));
    if version(&client).await < 17 {
        assert!(error(&[("failover", "true")]).what.contains("17"));
    }
    let poor = format!("host=127.0.0.1 port={} user=poor dbname=postgres", postgres.port());
    assert!(error(&[("connection", &poor)]).remedy.unwrap().contains("ALTER ROLE poor REPLICATION"));
    assert!(error(&[("connection", "host=127.0.0.1 port=1")]).what.contains("refused"));
    let found = examine(&source(&postgres, &[]), true).unwrap();
    assert_eq!(found.tables, 2);
    assert!(found.warnings[0].contains("public.bare"), "{found:?}");
    assert_eq!(client.query("SELECT 1 FROM pg_publication", &[]).await.unwrap().len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slot_follows_a_failover_if_it_is_asked_to() {
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    if version(&client).await < 17 {
        return;
    }
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)").await.unwrap();
    let mut consumer = CaptureConsumer::new(&postgres, &[("failover", "true")]);
    consumer.catch_up(&client).await;
    let slots = client.query("SELECT failover FROM pg_replication_slots", &[]).await.unwrap();
    assert!(matches!(&slots[..], [slot] if slot.get(0)));

    consumer.alter(source(&postgres, &[("failover", "false")]));
    consumer.step().await.unwrap();
    assert!(client.query("SELECT 1 FROM pg_replication_slots WHERE failover", &[]).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn all_connections_present_the_client_certificate() {
    // The client uses the certificate of the server, which is also its own CA.
    let postgres = Postgres::start(&["ssl=on", "ssl_ca_file=server.crt"]);
    let file = |name: &str| postgres.certificate().with_file_name(name);
    let rules = "hostssl all holder all scram-sha-256 clientcert=verify-ca\nhost all postgres all trust\n";
    std::fs::write(file("pg_hba.conf"), rules).unwrap();
    postgres.crash();
    let client = connect(&postgres).await;
    let setup = "CREATE ROLE holder LOGIN SUPERUSER PASSWORD 'word'; CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1)";
    client.batch_execute(setup).await.unwrap();

    let [certificate, key] = ["server.crt", "server.key"].map(|name| std::fs::read_to_string(file(name)).unwrap());
    let address = |more: &str| format!("{} user=holder password=word {more}", postgres.connection());
    let by_address = address("");
    let by_name = address("host=localhost");
    let secure = [("tls_ca", &*certificate), ("tls_certificate", &*certificate), ("tls_key", &*key)];
    let look = |address: &str, tls: &[(&str, &str)]| {
        examine(&source(&postgres, &[&[("connection", address)], tls].concat()), true)
    };

    assert!(look(&by_address, &secure[..1]).unwrap_err().what.contains("client certificate"));
    assert!(look(&by_address, &secure[..2]).unwrap_err().what.contains("together"));
    assert!(look(&by_address, &secure[1..]).unwrap_err().what.contains("invalid peer certificate"));
    assert!(look(&by_name, &secure).unwrap_err().what.contains("not valid for name"));
    look(&address("host=localhost sslmode=verify-ca"), &secure).unwrap();

    let mut consumer = CaptureConsumer::new(&postgres, &[&[("connection", &*by_address)], &secure[..]].concat());
    consumer.catch_up(&client).await;
    client.batch_execute("INSERT INTO t VALUES (2)").await.unwrap();
    consumer.catch_up(&client).await;
    assert_eq!(consumer.rows("shop.public.t").len(), 2);
    assert!(!consumer.source().shown().contains("PRIVATE KEY"));
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_as_safe_as_they_are_asked_to_be() {
    let postgres = Postgres::start(&["ssl=on"]);
    let bare = Postgres::start(&[]);
    let secrets_directory = postgres.certificate().parent().map(Into::into);
    let policy = ConnectorPolicy { secrets_directory, ..ConnectorPolicy::default() };
    let look = |postgres: &Postgres, mode: &str| {
        let source = source(postgres, &[("connection", &format!("{} {mode}", postgres.connection()))]);
        examine(&DatabaseSource::of(&source.with_access(&policy, None)).unwrap(), true)
    };
    let root = format!("sslrootcert={}", postgres.certificate().display());
    for mode in ["sslmode=disable", "sslmode=prefer", "sslmode=require", &format!("sslmode=verify-full {root}")] {
        look(&postgres, mode).unwrap_or_else(|error| panic!("{mode}: {error:?}"));
    }
    let unknown = look(&postgres, "sslmode=verify-full").expect_err("the certificate is untrusted");
    assert!(unknown.what.contains("certificate"), "{unknown:?}");
    let outside = look(&postgres, "sslrootcert=/etc/passwd").expect_err("the file is not a secret");
    assert!(outside.what.contains("does not allow the file"), "{outside:?}");
    let by_address = look(&postgres, &format!("{root} host=other.example hostaddr=127.0.0.1")).unwrap_err();
    assert!(by_address.what.contains("not valid for name"), "{by_address:?}");
    look(&bare, "sslmode=prefer").expect("it goes without");
    let refused = look(&bare, "sslmode=require").expect_err("it has none");
    assert!(refused.what.to_lowercase().contains("ssl") || refused.what.contains("TLS"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_left_upstream() {
    let postgres = Postgres::start(&[]);
    let client = connect(&postgres).await;
    client.batch_execute("CREATE TABLE t (id int PRIMARY KEY)").await.unwrap();
    let mut consumer = CaptureConsumer::new(&postgres, &[]);
    consumer.catch_up(&client).await;
    let clash = examine(consumer.source(), true).unwrap_err();
    assert!(clash.what.contains("daybook_shop already"), "{clash:?}");
    consumer.restart();
    let done = drop_upstream(consumer.source()).unwrap();
    assert_eq!(done.len(), 3, "{done:?}");
    let left = "SELECT (SELECT count(*) FROM pg_replication_slots) + (SELECT count(*) FROM pg_publication)";
    assert_eq!(client.query_one(left, &[]).await.unwrap().get::<_, i64>(0), 0);
    assert_eq!(drop_upstream(consumer.source()).unwrap(), Vec::<String>::new());
}
