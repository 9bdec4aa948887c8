//! Secrets are read only where the configuration allows, and are not shown.

use std::fs;
use std::os::unix::fs::symlink;

use daybook_text::{SqlError, sqlstate};

use crate::{ConnectorOptions, ConnectorPolicy, shown_option};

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
    let (allowed, outside) = (root.path().join("allowed"), root.path().join("outside"));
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
fn secrets_inside_values_are_hidden() {
    for (name, value, shown) in [
        ("secret_access_key", "sesame", "****"),
        ("url", "redis://:sesame@host:6379", "redis://:****@host:6379"),
        ("url", "https://host:8443/hook?sesame", "https://host:8443/hook?****"),
        ("connection", "host=h password=sesame user=u", "host=h password=**** user=u"),
    ] {
        assert_eq!(shown_option(name, value), shown);
        assert_eq!(resolve(&ConnectorPolicy::default(), &[(name, value)]).unwrap().redact("bad: sesame"), "bad: ****");
    }
    assert_eq!(shown_option("password_file", "shop"), "shop");
}
