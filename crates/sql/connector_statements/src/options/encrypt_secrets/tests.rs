use std::fs;

use tempfile::TempDir;

use super::*;
use crate::options::{ConnectorOptions, ConnectorPolicy, secret_names, shown_option, written_options};

fn new_keys() -> (SecretKeys, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let keys = SecretKeys { configured_file: None, own_file: Some(directory.path().join("secrets.key")) };
    keys.create_first().unwrap();
    (keys, directory)
}

fn option(name: &str, value: &str) -> Options {
    Options::from([(name.to_owned(), value.to_owned())])
}

#[test]
fn a_stored_value_has_no_secret_and_is_shown_as_before() {
    let (keys, _directory) = new_keys();
    for (name, value) in [
        ("password", "sesame"),
        ("tls_key", "sesame"),
        ("connection", "postgresql://ann:sesame@db/shop?sslrootcert=ca.pem"),
        ("connection", r"host=db user='o\'neil' password=sesame sslkey='a\\b'"),
        ("connection", "postgresql://db?sslpassword=sesame"),
        ("connection", "mysql://ann:sesame@db/shop"),
        ("connection", "esdb://ann:1/sesame@a"),
        ("url", "redis://a, redis://:sesame@b"),
        ("url", "https://host/hooks/sesame"),
        ("url", "https://sesame@host"),
        ("registry_url", "https://host?key=sesame"),
        ("brokers", "ann:sesame@b"),
    ] {
        let given = option(name, value);
        let stored = keys.encrypt(&given).unwrap();

        assert!(!stored[name].contains("sesame"), "{stored:?}");
        assert_eq!(shown_option(name, &stored[name]), shown_option(name, value));
        assert_eq!(secret_names(&stored), secret_names(&given));
        assert_eq!(keys.decrypt(&stored).unwrap(), given);
        assert_eq!(keys.encrypt(&stored).unwrap(), stored);
        assert_ne!(keys.encrypt(&given).unwrap(), stored, "equal secrets must not be recognizable");
        assert!(SecretKeys::default().encrypt(&given).is_err());
    }
}

#[test]
fn options_without_a_secret_need_no_key() {
    for (name, value) in [
        ("password_file", "shop"),
        ("outbox_headers", "headers"),
        ("connection", "postgresql://ann@db/shop"),
        ("connection", "mysql://ann@db/shop"),
        ("connection", "esdb://ann@db?tls=false"),
        ("url", "https://search:9200/"),
        ("path", "abfss://lake@account.dfs.core.windows.net/orders"),
    ] {
        assert_eq!(SecretKeys::default().encrypt(&option(name, value)).unwrap(), option(name, value));
    }
}

#[test]
fn a_value_is_bound_to_its_key_its_option_and_its_address() {
    let (keys, _directory) = new_keys();
    let (other_keys, _other_directory) = new_keys();
    let stored = keys.encrypt(&option("url", "redis://:sesame@cache")).unwrap();

    assert!(other_keys.decrypt(&stored).unwrap_err().message.contains(&keys.all()[0].id()));
    assert!(keys.decrypt(&option("table", &stored["url"])).is_err());
    assert!(keys.decrypt(&option("url", &stored["url"].replace("//cache", "//other"))).is_err());
}

#[test]
fn only_the_options_of_a_definition_need_keys() {
    let (keys, _directory) = new_keys();
    let stored = keys.encrypt(&option("password", "sesame")).unwrap();
    let options = written_options([("password", stored["password"].clone())]);

    let text = format!("CREATE SINK s FROM (SELECT (a = '{PREFIX}1:2:3')) INTO REDIS {options} ID 'x' RELOADS 0");
    assert_eq!(needed_keys(&text), [("password".to_owned(), keys.all()[0].id())]);
}

#[test]
fn the_file_of_another_server_removes_no_key() {
    let (keys, directory) = new_keys();
    let (other_keys, other_directory) = new_keys();
    let expected = [keys.all(), other_keys.all()].concat();

    fs::copy(other_directory.path().join("secrets.key"), directory.path().join("secrets.key")).unwrap();
    keys.add(&[]).unwrap();
    fs::remove_file(directory.path().join("secrets.key.copy")).unwrap();
    assert!(expected.iter().all(|key| keys.all().contains(key)));
}

#[test]
fn keys_leave_a_node_only_for_a_member() {
    let (keys, directory) = new_keys();
    let exported = keys.export("of the cluster").unwrap();
    assert!(SecretKeys::import(&exported, "of the cluster") == Some(keys.all()));
    assert!(SecretKeys::import(&exported, "of another").is_none());

    let secrets_directory = Some(directory.path().to_owned());
    let policy = ConnectorPolicy { secrets_directory, keys, ..ConnectorPolicy::default() };
    for file in ["secrets.key", "secrets.key.copy"] {
        let refused = ConnectorOptions::from_iter([("password_file", file)]).resolve(&policy).unwrap_err();
        assert_eq!(refused.sqlstate, sqlstate::INSUFFICIENT_PRIVILEGE);
    }
}
