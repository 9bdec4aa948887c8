//! Layers and their errors.

use std::ffi::OsString;
use std::path::Path;

use crate::{Address, ByteSize, Layers, SettingValue, Settings, SettingsError, Source, WalSync};

fn with_file(text: &str) -> Layers {
    let mut layers = Layers::default();
    layers.set_file(Path::new("daybook.toml"), text.to_owned());
    layers
}

fn with_environment(variables: &[(&str, &str)]) -> Result<Settings, SettingsError> {
    let mut layers = Layers::default();
    let variables = variables.iter().map(|(name, value)| (OsString::from(name), OsString::from(value)));
    layers.take_environment(variables, &["DAYBOOK_BOOTSTRAP"])?;
    layers.resolve_settings()
}

fn message(result: Result<Settings, SettingsError>) -> String {
    result.expect_err("must be refused").to_string()
}

#[test]
fn the_section_of_a_source_or_a_sink_is_refused_with_its_replacement() {
    for (text, section, statement) in [
        ("[source.shop]\nconnection = 'password=secret'", "[source.shop] (daybook.toml:2)", "CREATE SOURCE"),
        ("sink.'a.b' = { token = 'secret' }", "[sink.a.b] (daybook.toml:1)", "CREATE SINK"),
    ] {
        let found = message(with_file(text).resolve_settings());
        assert!(found.contains(section) && found.contains(statement), "{found}");
        assert!(found.contains("daybook apply") && !found.contains("secret"), "{found}");
    }
}

#[test]
fn the_section_of_an_issuer_is_checked_and_flags_override_it() {
    let valid = "[issuer.shop]\njwks = 'keys'\nissuer = 'shop'\naudience = 'daybook'\nstored_users = true\n";
    let mut layers = with_file(valid);
    assert!(layers.resolve_settings().unwrap().issuers[0].stored_users);
    layers.set_flag("issuer.shop.stored_users", "false", "--set");
    assert!(!layers.resolve_settings().unwrap().issuers[0].stored_users);

    for (text, expected) in [
        (valid.replace("issuer.shop", "issuer.oidc"), "needs another name"),
        (valid.replace("issuer.shop", "issuer.'a::b'"), "needs another name"),
        (valid.replace("'daybook'", "''"), "lacks the key audience"),
        (format!("{valid}role = 'a'"), "unknown key \"role\" (daybook.toml:6)"),
        (format!("{valid}roles = ['a']"), "has a list in roles"),
        (format!("{valid}groups_claim = 'groups'"), "needs both"),
    ] {
        let found = message(with_file(&text).resolve_settings());
        assert!(found.contains(expected), "{found}");
    }
}

const DEFAULT_ISSUER: &str = "[security]\njwt_issuer = 'shop'\njwt_audience = 'daybook'\n";

#[test]
fn an_issuer_whose_groups_are_read_needs_a_list_of_roles() {
    let with_groups = format!("{DEFAULT_ISSUER}jwks = 'keys'\njwt_groups_claim = 'groups'\n");
    let found = message(with_file(&with_groups).resolve_settings());
    assert!(found.contains("needs security.jwt_roles"), "{found}");

    let listed = with_file(&format!("{with_groups}jwt_roles = 'customers'")).resolve_settings().unwrap();
    assert_eq!(listed.security.jwt_roles.as_deref(), Some("customers"));
}

#[test]
fn keys_are_read_over_http_only_from_loopback() {
    for start in [DEFAULT_ISSUER, "[issuer.shop]\nissuer = 'shop'\naudience = 'daybook'\n"] {
        let resolve = |jwks: &str| with_file(&format!("{start}jwks = '{jwks}'")).resolve_settings();
        for jwks in
            ["https://login.example", "http://localhost:80/a", "http://127.0.0.2", "http://[::1]", "http://[::1]:8/a"]
        {
            resolve(jwks).unwrap();
        }
        for jwks in [
            "http://login.example/keys",
            "http://192.0.2.1:8080",
            "http://localhost.example/",
            "http://localhost:80@login.example/",
            r"http://login.example\@localhost/",
            "http://login.example?@localhost",
        ] {
            assert!(message(resolve(jwks)).contains("http beyond loopback"), "{jwks}");
        }
    }
}

#[test]
fn every_default_is_accepted_by_its_own_key_in_its_normal_form() {
    for key in Settings::keys() {
        assert_eq!((key.normalise)(key.default).as_deref(), Some(key.default), "{}", key.name);
        assert!(!key.meaning.trim().is_empty());
    }
    let settings = Settings::defaults();
    assert_eq!(settings.kafka.listen, Address { host: "127.0.0.1".to_owned(), port: 9092 });
    assert_eq!(settings.kafka.request_bytes_max, ByteSize(100 << 20));
    assert_eq!(settings.wal.sync, WalSync::Always);
    assert_eq!(settings.kafka.advertised, None);
    assert!(settings.entries().iter().all(|entry| entry.source == Source::Default));
}

#[test]
fn a_key_for_tests_works_and_is_shown_only_if_it_is_set() {
    let is_shown = |settings: &Settings, key: &str| settings.entries_for_users().any(|entry| entry.key == key);
    assert!(is_shown(&Settings::defaults(), "wal.sync"));
    assert!(!is_shown(&Settings::defaults(), "wal.segment_bytes"));

    let mut layers = Layers::default();
    layers.set_flag("wal.segment_bytes", "1MiB", "--set");
    let settings = layers.resolve_settings().unwrap();
    assert_eq!(settings.wal.segment_bytes, ByteSize(1 << 20));
    assert!(is_shown(&settings, "wal.segment_bytes"));
}

#[test]
fn names_in_the_environment_are_unique() {
    let mut names: Vec<_> = Settings::keys().iter().map(|key| key.environment_name()).collect();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), Settings::keys().len());
}

#[test]
fn flags_win_over_environment_over_file_over_defaults() {
    let mut layers =
        with_file("data = \"/from/file\"\n[kafka]\nlisten = \"h:1\"\ndefault_partitions = 3\n[wal]\nsync = \"os\"\n");
    let variables = [("DAYBOOK_KAFKA_LISTEN", "h:2"), ("DAYBOOK_KAFKA_DEFAULT_PARTITIONS", "4"), ("HOME", "/root")];
    layers.take_environment(variables.map(|(k, v)| (k.into(), v.into())), &[]).expect("text");
    layers.set_flag("kafka.listen", "h:3", "--kafka");
    let settings = layers.resolve_settings().expect("all accepted");

    let source = |key: &str| settings.entry(key).expect("known").source.to_string();
    assert_eq!(settings.kafka.listen.port, 3);
    assert_eq!(source("kafka.listen"), "--kafka");
    assert_eq!(settings.kafka.default_partitions, 4);
    assert_eq!(source("kafka.default_partitions"), "DAYBOOK_KAFKA_DEFAULT_PARTITIONS");
    assert_eq!(settings.wal.sync, WalSync::Os);
    assert_eq!(source("wal.sync"), "daybook.toml:6");
    assert_eq!(settings.data, Path::new("/from/file"));
    assert_eq!(source("data"), "daybook.toml:1");
    assert_eq!(source("http.listen"), "default");
}

#[test]
fn values_are_shown_in_their_normal_form() {
    let settings =
        with_file("kafka.request_bytes_max = 1_048_576\nshard.in_flight_bytes_max = \"2048 KiB\"").resolve_settings();
    let settings = settings.expect("accepted");
    assert_eq!(settings.entry("kafka.request_bytes_max").expect("known").value, "1MiB");
    assert_eq!(settings.shard.in_flight_bytes_max, ByteSize(2 << 20));
}

#[test]
fn an_unknown_key_names_the_nearest() {
    let text = message(with_file("\n[kafka]\nlisen = \"h:1\"").resolve_settings());
    assert!(text.contains("\"kafka.lisen\" (daybook.toml:3)") && text.contains("\"kafka.listen\""), "{text}");
    let text = message(with_file("[wal]\nsegment_byte = 1").resolve_settings());
    assert!(text.contains("\"wal.segment_bytes\""), "{text}");
    let text = message(with_file("[wall]\nsync = \"os\"").resolve_settings());
    assert!(text.contains("\"wal.sync\""), "{text}");
    let text = message(with_environment(&[("DAYBOOK_KAFKA_LISTN", "h:1")]));
    assert!(text.contains("DAYBOOK_KAFKA_LISTN;") && text.contains("DAYBOOK_KAFKA_LISTEN,"), "{text}");
    let text = message(with_environment(&[("DAYBOOK_BOOTSTRP", "h:1")]));
    assert!(text.contains("DAYBOOK_BOOTSTRAP,"), "{text}");
}

#[test]
fn variables_of_others_are_left_alone() {
    let settings = with_environment(&[("DAYBOOK_BOOTSTRAP", "h:1"), ("PATH", "/bin"), ("DAYBOOKS", "x")]);
    assert!(settings.is_ok());
}

#[test]
fn a_bad_value_names_key_value_source_and_what_is_accepted() {
    let text = message(with_file("[wal]\nsync = \"never\"").resolve_settings());
    assert_eq!(text, "wal.sync = \"never\" (daybook.toml:2) is invalid; expected \"always\" or \"os\"");
    let text = message(with_environment(&[("DAYBOOK_KAFKA_DEFAULT_PARTITIONS", "0")]));
    assert!(text.contains("DAYBOOK_KAFKA_DEFAULT_PARTITIONS") && text.contains("from 1 to 10000"), "{text}");
    for document in [
        "kafka = 1",
        "data = [1]",
        "data = \"\"",
        "data = 1",
        "log.level = { a = 1 }",
        "kafka.listen = 9092",
        "kafka.listen = \"::1:9092\"",
        "kafka.listen = \"h:65536\"",
        "kafka.request_bytes_max = -1",
        "kafka.request_bytes_max = 1.5",
        "kafka.request_bytes_max = \"99999999999GiB\"",
        "kafka.auto_create_topics = \"yes\"",
        "log.level = \"loud\"",
        "node.id = 4294967296",
    ] {
        let error = with_file(document).resolve_settings().expect_err(document);
        assert!(
            matches!(error, SettingsError::BadValue { .. } | SettingsError::UnknownKey { .. }),
            "{document}: {error}"
        );
    }
}

#[test]
fn a_broken_file_names_the_line() {
    let text = message(with_file("data = \"x\"\nwal.sync =\n").resolve_settings());
    assert!(text.starts_with("daybook.toml:2: not valid TOML"), "{text}");
    let mut layers = Layers::default();
    let text = layers.read_file(Path::new("/nonexistent/daybook.toml")).expect_err("no such file").to_string();
    assert!(text.contains("/nonexistent/daybook.toml"), "{text}");
}

#[test]
fn extra_listeners_need_distinct_names_and_reachable_addresses() {
    let resolve = |value: &str| with_file(&format!("kafka.extra_listeners = \"{value}\"")).resolve_settings();
    let settings = resolve("host=0.0.0.0:1@localhost:2, v6=[::]:3").expect("valid");
    assert_eq!(settings.entry("kafka.extra_listeners").expect("a key").value, "host=0.0.0.0:1@localhost:2,v6=[::]:3");
    for value in ["a:1", "=a:1", "x=a", "x=a:1,x=a:2", "x=a:1@0.0.0.0:1"] {
        assert!(message(resolve(value)).contains("NAME=LISTEN@ADVERTISED"), "{value}");
    }
}

#[test]
fn keys_that_contradict_each_other_are_refused() {
    let text = message(with_file("cluster.listen = \"0.0.0.0:2114\"").resolve_settings());
    assert!(text.contains("cluster.advertised"), "{text}");
    let both = with_file("kafka.listen = \"[::]:9092\"\nkafka.advertised = \"log.example:9092\"").resolve_settings();
    assert_eq!(both.expect("advertised").kafka.advertised.expect("set").host, "log.example");
    let text =
        message(with_file("group.session_timeout_min_ms = 10\ngroup.session_timeout_max_ms = 9").resolve_settings());
    assert!(text.contains("group.session_timeout_max_ms = 9"), "{text}");
    let text = message(with_file("group.share_record_lock_duration_ms = 2000").resolve_settings());
    assert!(text.contains("group.share_record_lock_duration_min_ms = 15000"), "{text}");
}

#[test]
fn printed_values_are_read_back() {
    for text in ["[::1]:9092", "localhost:0", "a.b-c:1"] {
        assert_eq!(Address::read(text).expect(text).print(), text);
    }
    for bytes in [0, 1, 1023, 1024, 1536, 1 << 20, 3 << 30, u64::MAX] {
        assert_eq!(ByteSize::read(&ByteSize(bytes).print()), Some(ByteSize(bytes)));
    }
    assert_eq!(ByteSize(1536).print(), "1536");
    assert_eq!(ByteSize(5 << 20).print(), "5MiB");
}

#[test]
fn service_link_variables_of_kubernetes_are_ignored() {
    let settings = with_environment(&[
        ("DAYBOOK_SERVICE_HOST", "10.96.12.7"),
        ("DAYBOOK_SERVICE_PORT", "9092"),
        ("DAYBOOK_SERVICE_PORT_KAFKA", "9092"),
        ("DAYBOOK_PORT", "tcp://10.96.12.7:9092"),
        ("DAYBOOK_PORT_9092_TCP", "tcp://10.96.12.7:9092"),
        ("DAYBOOK_PORT_9092_TCP_PROTO", "tcp"),
        ("DAYBOOK_PORT_9092_TCP_PORT", "9092"),
        ("DAYBOOK_SQL_PORT", "tcp://10.96.12.8:5433"),
        ("DAYBOOK_SQL_PORT_5433_TCP_ADDR", "10.96.12.8"),
        ("DAYBOOK_WAL_SYNC", "os"),
    ]);
    assert_eq!(settings.expect("accepted").wal.sync, WalSync::Os);
    for mistake in ["DAYBOOK_PORT", "DAYBOOK_KAFKA_PORT", "DAYBOOK_PORT_KAFKA_TCP", "DAYBOOK_SERVICE"] {
        assert!(message(with_environment(&[(mistake, "9092")])).contains(mistake));
    }
}

#[test]
fn the_cluster_secret_is_used_but_never_shown() {
    const SECRET: &str = "0123456789@abcdef";
    let mut layers = Layers::default();
    layers.set_flag("cluster.previous_secret", SECRET, "--set");
    assert!(layers.resolve_settings().unwrap_err().to_string().contains("needs the new secret"));
    layers.set_flag("cluster.secret", SECRET, "--set");
    layers.set_flag("cluster.join", &format!("{SECRET}@a:1,[::1]:2"), "--join");
    let settings = layers.resolve_settings().unwrap();
    assert!(!format!("{settings:?}").contains(SECRET));
    let token = settings.cluster.join.unwrap();
    assert_eq!((token.secret.unwrap().0.as_str(), token.addresses.len()), (SECRET, 2));
    layers.set_flag("cluster.join", &format!("{SECRET}@no-port"), "--join");
    assert!(layers.resolve_settings().unwrap_err().to_string().contains("***@no-port"));
}

#[test]
fn the_sql_process_receives_the_marked_keys_and_no_secret() {
    let settings = Settings::defaults();
    let keys: Vec<_> = settings.entries_for_sql_process().map(|entry| entry.key).collect();

    assert!(["data", "node.run_views", "sql.idle_timeout_ms"].iter().all(|key| keys.contains(key)));
    assert!(!keys.contains(&"node.id"));
    for key in keys {
        assert_eq!(crate::secret::without_secret(key, "a@b"), "a@b", "{key}");
    }
}
