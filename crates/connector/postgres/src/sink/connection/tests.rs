use daybook_connector_statements::options::{ConnectorOptions, ConnectorPolicy};
use daybook_test_harness::postgres::Postgres;

use super::*;

/// Connects as the runtime does, with the files of `certificates` as secrets.
async fn open(postgres: &Postgres, parameters: &str, certificates: &Postgres) -> Result<Connection, TargetError> {
    let secrets_directory = certificates.certificate().parent().map(Into::into);
    let policy = ConnectorPolicy { secrets_directory, ..ConnectorPolicy::default() };
    let options = ConnectorOptions::from_iter([("connection", format!("{} {parameters}", postgres.connection()))]);
    Connection::open(&TargetOptions(options.resolve(&policy).unwrap().values().clone()), false).await
}

#[tokio::test]
#[ignore = "long tier: needs PostgreSQL"]
async fn sslrootcert_names_the_trusted_ca() {
    let postgres = Postgres::start(&["ssl=on"]);
    let other = Postgres::start(&["ssl=on"]);
    let verified = "sslmode=verify-full sslrootcert=server.crt";

    let connection = open(&postgres, verified, &postgres).await.unwrap();
    let row = connection.one("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()", &[]).await.unwrap();
    assert_eq!(field::<bool>(&row, 0), Ok(true));

    for parameters in [verified, "sslmode=verify-full", "sslmode=verify-ca sslrootcert=server.crt"] {
        let refused = open(&postgres, parameters, &other).await.err().unwrap();
        assert!(refused.to_string().contains("certificate"), "{parameters}: {refused}");
    }
}

#[test]
fn the_library_gets_the_values_unchanged() {
    let connection = "postgresql://u@a:1,b/db?tcp_user_timeout=1500&keepalives_count=2";
    let config = config(&TargetOptions::from_iter([("connection", connection), ("password", r"it's \")])).unwrap();

    assert_eq!(config.get_password(), Some(&br"it's \"[..]));
    assert_eq!(config.get_ports(), [1, 5432]);
    assert_eq!(config.get_tcp_user_timeout(), Some(&Duration::from_millis(1500)));
    assert_eq!(config.get_keepalives_retries(), Some(2));
}
