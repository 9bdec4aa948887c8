//! Statements and stored definitions.

use daybook_text::{SqlError, TokenCursor, quote_identifier, tokenize};
use proptest::prelude::*;

use crate::sink::{SinkAction, SinkDefinition, SinkInput, SinkStatement};

fn action(text: &str) -> Result<SinkAction, SqlError> {
    Ok(SinkStatement::read(TokenCursor::new(text, &tokenize(text)?))?.unwrap().action)
}

fn altered(sink: &SinkDefinition, change: &str) -> Result<SinkDefinition, SqlError> {
    let SinkAction::Alter(alteration) = action(&format!("ALTER SINK s {change}"))? else { panic!("{change}") };
    sink.altered(&alteration, &["compression"])
}

#[test]
fn an_alteration_keeps_the_id_and_replaces_every_form_of_an_option() {
    let sink = SinkDefinition::parse("CREATE SINK s FROM v INTO redis (key = 'A, \"B\"', password = 'sesame')");
    let sink = sink.unwrap().with_new_id();
    assert_eq!(format!("{sink:?}"), "CREATE SINK s FROM v INTO REDIS (key = 'a, \"B\"', password = '****')");

    let changes = ["RELOAD", "PAUSE", "SET (password_env = 'P', prefix = 'p')", "RESET (prefix)"];
    let changed = changes.iter().fold(sink.clone(), |sink, change| altered(&sink, change).unwrap());
    let options = [("password_env".to_owned(), "P".to_owned())].into();
    assert_eq!(changed, SinkDefinition { reloads: 1, paused: true, options, ..sink.clone() });

    for refused in ["SET (key = 'a')", "SET (mode = append)", "RESET (key)", "RESET (other)"] {
        assert!(altered(&sink, refused).is_err(), "{refused}");
    }
}

#[test]
fn another_address_or_target_needs_the_stored_secrets_again() {
    let text = "CREATE SINK s FROM v INTO kafka (brokers = 'a', tls = 'true', password = 'sesame', token_env = 'T')";
    let sink = SinkDefinition::parse(text).unwrap();

    for refused in [
        "SET (brokers = 'b')",
        "SET (brokers_env = 'B')",
        "SET (registry_url = 'b')",
        "RESET (tls)",
        "SET (topic = 't', overwrite = true)",
        "SET (user = 'root')",
        "SET (partitions = '3')",
    ] {
        assert!(altered(&sink, refused).unwrap_err().message.ends_with("again: password"), "{refused}");
    }
    for allowed in [
        "brokers = 'a', compression = 'lz4'",
        "check_interval = 'off', take_over = '1'",
        "token_env = 'U'",
        "topic = 't', password = 'sesame'",
        "brokers = 'b', password = 'sesame'",
        "brokers = 'b', password_env = 'P'",
    ] {
        altered(&sink, &format!("SET ({allowed})")).unwrap();
    }
}

#[test]
fn an_address_that_can_be_a_secret_is_needed_again_for_another_table() {
    for (address, is_needed) in [
        ("connection = 'postgresql://ann:sesame@db/shop'", true),
        ("connection = 'postgresql://ann@db/shop', password_env = 'P'", false),
        ("url = 'https://host/sesame'", true),
        ("url = 'https://host:8443'", false),
    ] {
        let sink = SinkDefinition::parse(&format!("CREATE SINK s FROM v INTO any ({address})")).unwrap();
        assert_eq!(altered(&sink, "SET (table = 'other')").is_err(), is_needed, "{address}");
        altered(&sink, &format!("SET (table = 'other', {address})")).unwrap();
    }
}

#[test]
fn invalid_statements_are_refused_without_quoting_a_secret() {
    let stored = SinkDefinition::parse("CREATE SINK s FROM v INTO redis ()").unwrap().text();
    for (text, expected) in [
        (stored.as_str(), "at or near \"ID\""),
        ("CREATE SINK s FROM v INTO redis (url = 'x' 'sesame')", "list of options"),
        ("CREATE SINK s FROM v INTO redis (password 'sesame', password 'x')", "given twice"),
        ("CREATE SINK s FROM v INTO redis (key = 'a, a')", "distinct columns"),
        ("CREATE SINK s FROM v INTO TOPIC (topic_env = 'T')", "uses no secrets"),
        ("CREATE SINK \"../s\" FROM v INTO redis ()", "not a valid name"),
        ("CREATE SINK s FROM (a, b) INTO redis (key = 'id')", "cannot have the option key"),
        ("CREATE SINK s FROM SCHEMA a INTO redis (mode = append)", "cannot append"),
        ("CREATE SINK s FROM SOURCE a INTO TOPIC", "cannot write INTO TOPIC"),
        ("CREATE SINK s FROM (a, b) INTO redis (exclude_tables = 'a')", "needs a sink FROM SOURCE"),
        ("CREATE SINK s FROM SOURCE a INTO redis (exclude_tables = 'a b')", "must list tables"),
        ("ALTER SINK s SKIP", "or ALL"),
        ("WAIT FOR SINK s TIMEOUT 99999999999999999", "milliseconds"),
    ] {
        let message = action(text).unwrap_err().to_string();
        assert!(message.contains(expected) && !message.contains("sesame"), "{text}: {message}");
    }
}

#[test]
fn the_list_of_options_is_optional() {
    assert_eq!(
        action("CREATE SINK s FROM v INTO TOPIC").unwrap(),
        action("CREATE SINK s FROM v INTO TOPIC ()").unwrap()
    );
}

#[test]
fn keywords_and_parentheses_after_from_keep_their_earlier_meanings() {
    for (from, expected) in [
        ("SOURCE Shop", SinkInput::Source("shop".to_owned())),
        ("SCHEMA source", SinkInput::Schema("source".to_owned())),
        ("(s.b, public.a)", SinkInput::Tables(["a".to_owned(), "s.b".to_owned()].into())),
        ("source", SinkInput::Relation("source".to_owned())),
        ("schema.t", SinkInput::Relation("schema.t".to_owned())),
        ("(TABLE t)", SinkInput::Query("TABLE t".to_owned())),
    ] {
        assert_eq!(SinkDefinition::parse(&format!("CREATE SINK s FROM {from} INTO redis")).unwrap().input, expected);
    }
}

proptest! {
    #[test]
    fn several_tables_are_read_back_from_the_text(word in "[a-zA-Z '\".,)é-]{1,8}|source|into|select") {
        let list = SinkInput::Tables([word.clone()].into());
        let sink = SinkDefinition::new("s".to_owned(), list, "redis", [].into()).unwrap();
        prop_assert_eq!(SinkDefinition::parse(&sink.text()), Ok(sink));

        for input in [SinkInput::Source(word.clone()), SinkInput::Schema(word.clone())] {
            let options = [("exclude_tables".to_owned(), format!("t1, s1.{}", quote_identifier(&word)))];
            let sink = SinkDefinition::new("s".to_owned(), input, "redis", options.into()).unwrap();
            prop_assert!(sink.options.is_empty());
            prop_assert!(sink.excludes("s2", "t1") && sink.excludes("s1", &word) && !sink.excludes("s2", &word));
            prop_assert_eq!(SinkDefinition::parse(&sink.text()), Ok(sink));
        }
    }

    #[test]
    fn a_definition_is_read_back_from_its_text(word in "[a-zA-Z '\"\\\\)é-]{1,8}|topic|into", form in 0..3_usize) {
        let query = SinkInput::Query(format!("SELECT ({}) -- )\n", quote_identifier(&word)));
        let input = [SinkInput::Relation(word.clone()), SinkInput::Topic(word.clone()), query][form].clone();
        let options = [(format!("x{word}"), word.clone()), ("key".to_owned(), quote_identifier(&word))];

        let sink = SinkDefinition::new("a-B".to_owned(), input, &word, options.into()).unwrap().with_new_id();
        prop_assert_eq!(SinkDefinition::parse(&sink.text()), Ok(sink));
    }
}
