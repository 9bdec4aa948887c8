use daybook_text::sqlstate;

use super::*;
use crate::options::{ConnectorOptions, ConnectorPolicy, secret_names};

fn of(options: &[(&str, &str)]) -> Result<PostgresConnection, SqlError> {
    PostgresConnection::of_options(ConnectorOptions::from_iter(options.iter().copied()).values())
}

#[test]
fn both_forms_are_read_as_in_libpq() {
    for (text, expected) in [
        ("postgresql://a@h/db", "dbname='db' host='h' user='a'"),
        ("postgres://a:p?%40@h:1?user=b@c", "host='h' password='p?@' port='1' user='b@c'"),
        ("postgres://h/db?application_name=a@b", "application_name='a@b' dbname='db' host='h'"),
        ("postgres://[::1]:1,[::2],h:3", "host='::1,::2,h' port='1,,3'"),
        (r" host = h password='it\'s a' user=a\ b ", "host='h' password='it's a' user='a b'"),
        ("password='' port=1 port=2", "password='' port='2'"),
    ] {
        assert_eq!(PostgresConnection::parse(text).unwrap().text(str::to_owned), expected);
    }
}

#[test]
fn errors_do_not_quote_the_text() {
    for text in [
        "password='sesame",
        "password=open sesame",
        "password=open sesame=1",
        "sslmode=sesame",
        "host=h,/sesame",
        "postgres://%2Fsesame",
        "postgres://h?sesame",
        "postgres://[sesame",
        "postgres://u:open@sesame@h/db",
        "postgres://u:sesame/open@h/db",
    ] {
        let error = of(&[("connection", text)]).err().unwrap();
        assert!(!error.message.contains("sesame"), "{error}");
    }
}

#[test]
fn a_known_parameter_that_is_not_supported_is_named() {
    let error = of(&[("connection", "host=h gssencmode=disable")]).err().unwrap();
    assert!(error.message.contains("the parameter gssencmode is not supported"), "{error}");
}

#[test]
fn a_server_beyond_loopback_is_verified_unless_the_user_says_otherwise() {
    let mode = |options: &[(&str, &str)]| of(options).unwrap().remove("sslmode").unwrap();

    for local in ["dbname=d", "postgres://localhost,[::1],127.0.0.2/d", "host=db hostaddr=127.0.0.1"] {
        assert_eq!(mode(&[("connection", local)]), "prefer", "{local}");
    }
    for remote in ["host=db", "host=localhost,db", "host=localhost hostaddr=10.0.0.1", "host=127.0.0.1.example"] {
        assert_eq!(mode(&[("connection", remote)]), "verify-full", "{remote}");
    }

    assert_eq!(mode(&[("connection", "host=db"), ("tls_verify", "false")]), "require");
    assert_eq!(mode(&[("connection", "sslmode=disable"), ("auth", "aws_iam")]), "verify-full");
    assert!(of(&[("connection", "host=db"), ("tls_verify", "false"), ("tls_ca", "x")]).is_err());
}

#[test]
fn a_named_ca_is_always_verified() {
    let mode = |options: &[(&str, &str)]| of(options).unwrap().remove("sslmode").unwrap();

    assert_eq!(mode(&[("connection", "sslmode=require")]), "require");
    assert_eq!(mode(&[("connection", "sslmode=disable"), ("tls_ca", "x")]), "verify-full");
    assert_eq!(mode(&[("connection", "sslmode=verify-ca"), ("tls_ca", "x")]), "verify-ca");
    assert_eq!(mode(&[("connection", "sslmode=verify-ca")]), "verify-full");
    assert_eq!(mode(&[("connection", "sslrootcert=system")]), "verify-full");
}

#[test]
fn files_in_a_connection_string_are_secrets() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("ca.pem"), "authority").unwrap();
    let policy = ConnectorPolicy { secrets_directory: Some(directory.path().into()), ..ConnectorPolicy::default() };
    let options = |text: &str| ConnectorOptions::from_iter([("connection", text)]);

    let resolved = options("postgres://h?sslrootcert=ca.pem").resolve(&policy).unwrap();
    assert_eq!(resolved.text("tls_ca"), Some("authority"));
    assert_eq!(PostgresConnection::of_options(resolved.values()).unwrap().get("sslrootcert"), None);

    let outside = options("sslkey=/etc/passwd").resolve(&policy).unwrap_err();
    assert_eq!(outside.sqlstate, sqlstate::INSUFFICIENT_PRIVILEGE);
    assert_eq!(secret_names(options("sslrootcert=system sslcert=a sslkey=b").values()), ["a", "b"]);
    assert!(secret_names(options("sslrootcert=''").values()).is_empty());
}
