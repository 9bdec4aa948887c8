//! Secrets are read only where the configuration allows, and are not shown.

use std::fs;
use std::os::unix::fs::symlink;

use daybook_text::{SqlError, sqlstate};

use crate::options::hide_secrets::WITHHELD;
use crate::options::{ConnectorOptions, ConnectorPolicy, has_stored_secret, shown_option, without_credentials};

fn resolve(policy: &ConnectorPolicy, options: &[(&str, &str)]) -> Result<ConnectorOptions, SqlError> {
    ConnectorOptions::from_iter(options.iter().copied()).resolve(policy)
}

#[test]
fn only_allowed_variables_are_read() {
    let read = |allowed: &str, name| {
        let policy = ConnectorPolicy { secret_variables: vec![allowed.to_owned()], ..ConnectorPolicy::default() };
        resolve(&policy, &[("password_env", name)]).map(|options| options.text_or("password", ""))
    };

    assert_eq!(read("PATH", "PATH").unwrap(), std::env::var("PATH").unwrap());
    assert_eq!(read("PA*", "PATH").unwrap(), std::env::var("PATH").unwrap());
    assert_eq!(read("PA", "PATH").unwrap_err().sqlstate, sqlstate::INSUFFICIENT_PRIVILEGE);
    assert_eq!(read("*", "DAYBOOK_CLUSTER_SECRET").unwrap_err().sqlstate, sqlstate::INSUFFICIENT_PRIVILEGE);
    assert!(read("*", "A=\0").unwrap_err().message.contains("is not set"));
}

#[test]
fn no_path_leaves_its_directory() {
    let root = tempfile::tempdir().unwrap();
    let allowed = root.path().join("allowed");
    let outside = root.path().join("outside");
    fs::create_dir_all(allowed.join("..data")).unwrap();
    fs::write(allowed.join("..data/key"), "sesame\n").unwrap();
    fs::write(&outside, "private").unwrap();
    symlink("..data/key", allowed.join("key")).unwrap();
    symlink(root.path(), allowed.join("up")).unwrap();

    let policy = ConnectorPolicy { secrets_directory: Some(allowed), ..ConnectorPolicy::default() };
    let options = resolve(&policy, &[("user_file", "key")]).unwrap();
    assert_eq!(options.text("user"), Some("sesame"));

    for path in ["../outside", outside.to_str().unwrap(), "up/outside", "./key", "..data/key"] {
        assert_eq!(resolve(&policy, &[("user_file", path)]).unwrap_err().sqlstate, sqlstate::INSUFFICIENT_PRIVILEGE);
    }
    assert!(resolve(&ConnectorPolicy::default(), &[("user_file", "key")]).is_err());
    assert!(resolve(&policy, &[("user_file", "key"), ("user", "other")]).is_err());

    let messages = format!("{options:?} {} {}", options.flag("user", true).unwrap_err(), options.redact("a sesame"));
    assert!(!messages.contains("sesame"), "{messages}");
}

#[test]
fn an_address_is_shown_as_its_scheme_and_host() {
    for (name, value, shown) in [
        ("secret_access_key", "sesame", "****"),
        ("password_file", "shop", "shop"),
        ("path", "s3://lake/orders", "s3://lake/orders"),
        ("path", "s3://key:sesame@lake/orders", "s3://lake/****"),
        ("brokers", "a:9092, [::1]:9092,ann:sesame@b", "a:9092, [::1]:9092,****"),
        ("url", "https://host:8443/", "https://host:8443"),
        ("url", "https://sesame@host/", "https://host/****"),
        ("url", "https://host/services/a@sesame,b", "https://host/****"),
        ("url", "https://host:8443?sesame", "https://host:8443/****"),
        ("url", "https://ann:sesame/@host", "https://****/****"),
        ("url", "redis://:ses,ame@a:6379, redis://b", "redis://a:6379/****,redis://b"),
        ("url", "sesame", "****"),
        ("connection", "host=db", "postgresql://db"),
        ("connection", r"host=a,b port=5 password = 'it\'s sesame'", "postgresql://a:5,b:5/****"),
        ("connection", "postgresql://ann:ses?ame@db:5432/shop", "postgresql://db:5432/****"),
        ("connection", "host=db sslpassword=sesame", "****"),
        ("connection", "esdb://ann:sesame@a:2113,b:2113?tls=false", "esdb://a:2113,b:2113/****"),
        ("connection", "esdb://ann:1/sesame@a", "****"),
        // An unusual spelling does not hide the server that is used.
        ("url", " HT\tTP:\\used\\@other/", "HTTP://used/****"),
        ("url", "http://other,@used", "http://used/****"),
        ("connection", "postgresql://other?hostaddr=::1", "postgresql://[::1]"),
    ] {
        assert_eq!(shown_option(name, value), shown, "{value}");
    }
}

#[test]
fn messages_have_no_hidden_part_of_an_address() {
    let url = "https://ann:a%20b@host/hooks/sesame?key=1";
    let options = resolve(&ConnectorPolicy::default(), &[("url", url), ("connection", "host=h password=pw")]).unwrap();
    assert_eq!(
        options.redact(&format!("{url}: 404 for /hooks/sesame/x?key=1")),
        "https://host/****: 404 for /****/x?****"
    );
    for password in ["a%20b", "a b", "pw"] {
        assert_eq!(options.redact(&format!("database \"{password}\" does not exist")), WITHHELD);
    }
}

#[test]
fn a_message_does_not_show_where_it_has_a_password() {
    let redact = |password: &str, message: &str| {
        resolve(&ConnectorPolicy::default(), &[("password", password)]).unwrap().redact(message)
    };
    for (password, message) in [
        ("r", "public.orders_04: 'r' is wrong"),
        ("shop", "database \"shop\" does not exist"),
        ("shop", "ann%3Ashop%40db"),
        ("shop", r"AUTH\nshop"),
        ("a-b", "xa-by"),
        ("0123456789abcdef", "bot0123456789abcdef.json"),
    ] {
        assert_eq!(redact(password, message), WITHHELD, "{message}");
    }

    let withheld_before = format!("host 1: {}", WITHHELD);
    for (password, message) in [("shop", "shop.public.orders, app.shop, shop_2"), ("secret", &withheld_before)] {
        assert_eq!(redact(password, message), message);
    }
}

#[test]
fn only_the_credentials_of_an_address_do_not_locate_a_target() {
    for (name, value) in [("connection", "host=h dbname=one password=old"), ("url", "redis://ann:old@h/one")] {
        assert!(has_stored_secret(&[(name.to_owned(), value.to_owned())].into()));
        assert_eq!(without_credentials(name, value), without_credentials(name, &value.replace("old", "new")));
        assert_ne!(without_credentials(name, value), without_credentials(name, &value.replace("one", "two")));
    }
    assert!(!has_stored_secret(&[("connection".to_owned(), "postgresql://ann@db/shop".to_owned())].into()));
}
