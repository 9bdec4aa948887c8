//! Which records a rule names, what is left of them, and the encoding.

use bytes::Bytes;
use daybook_types::{Offset, PartitionId, PartitionIndex, TimestampMs, TopicId};
use proptest::prelude::{any, proptest};
use uuid::Uuid;

use crate::Record;
use crate::erasure_rule::*;

const PARTITION: PartitionId = PartitionId { topic: TopicId::from_bytes([7; 16]), index: PartitionIndex(0) };

fn record(offset: i64, key: &'static str, headers: &[(&'static str, &'static str)]) -> Record {
    let headers = headers.iter().map(|&(name, value)| (name.into(), Some(value.into()))).collect();
    Record {
        offset: Offset(offset),
        timestamp: TimestampMs(0),
        key: Some(key.into()),
        value: Some("v".into()),
        headers,
    }
}

fn erasure(letters_of: &str, selectors: &[Selector], end: i64) -> Erasure {
    let rule = match letters_of {
        "" => ErasureRule::new(PARTITION.topic, "t", selectors),
        origin => ErasureRule::new(TopicId::default(), origin, selectors).for_letters(PARTITION.topic, "t"),
    };
    Erasure { rules: vec![ErasureRule { ends: vec![Offset(end)], ..rule }], ..Erasure::default() }
}

fn nulled(value: &str, path: &str) -> Result<String, NotJson> {
    let steps: Vec<_> = path.split('.').map(str::to_owned).collect();
    let Some(changed) = with_null_fields(value.as_bytes(), &[&steps[..]])? else { return Ok(value.to_owned()) };
    assert_eq!(with_null_fields(&changed, &[&steps[..]]), Ok(None));
    Ok(String::from_utf8(changed.into()).unwrap())
}

#[test]
fn each_rule_ends_at_its_own_offset() {
    let later = [Selector::tag("x"), Selector::Offset(PARTITION.index, Offset(4))];
    let all = Erasures::from_iter([erasure("", &[Selector::Key("ada".into())], 3), erasure("", &later, 8)]);
    let mut records = vec![
        record(0, "ada", &[]),
        Record { value: None, ..record(1, "ada", &[]) },
        Record { value: None, ..record(2, "ada", &[("email", "a")]) },
        record(3, "ada", &[]),
        record(4, "bob", &[]),
        record(5, "bob", &[("daybook-tag", "y"), ("daybook-tag", "x")]),
        record(6, "x", &[("other", "x")]),
        record(8, "bob", &[("daybook-tag", "x")]),
    ];

    assert_eq!(all.effect(PartitionId { index: PartitionIndex(1), ..PARTITION }, &records[0]), RecordChange::Keep);
    all.apply_all(PARTITION, &mut records);
    assert_eq!(Vec::from_iter(records.iter().map(|record| record.offset.0)), [1, 3, 6, 8]);
}

#[test]
fn a_dead_letter_is_selected_by_its_origin() {
    let selectors = [Selector::Key("ada".into()), Selector::Offset(PartitionIndex(2), Offset(40))];
    let all = Erasures::from_iter([erasure("jobs", &selectors, 9)]);
    let stays = |key, topic, offset| {
        let headers = [("__dlq.errors.topic", topic), ("__dlq.errors.partition", "2"), ("__dlq.errors.offset", offset)];
        all.apply(PARTITION, record(0, key, &headers)).is_some()
    };

    assert!(!stays("ada", "jobs", "1") && !stays("bob", "jobs", "40"));
    assert!(stays("ada", "other", "40") && stays("bob", "jobs", "1"));
}

fn letter(topic: &'static str, offset: &'static str) -> Record {
    record(0, "ada", &[("__dlq.errors.topic", topic), ("__dlq.errors.partition", "0"), ("__dlq.errors.offset", offset)])
}

#[test]
fn a_letter_of_a_letter_is_selected_by_its_first_origin() {
    let second = |topic, offset| {
        let mut second = letter("retries", "40");
        second.headers.extend(earlier_origin_header(&letter(topic, offset)));
        second
    };

    let by_key = Erasures::from_iter([erasure("jobs", &[Selector::Key("ada".into())], 9)]);
    assert_eq!(by_key.effect(PARTITION, &second("jobs", "1")), RecordChange::Remove);
    assert_eq!(by_key.effect(PARTITION, &second("jobs2", "1")), RecordChange::Keep);

    let by_offset = Erasures::from_iter([erasure("jobs", &[Selector::Offset(PARTITION.index, Offset(40))], 9)]);
    assert_eq!(by_offset.effect(PARTITION, &second("jobs", "40")), RecordChange::Remove);
    assert_eq!(by_offset.effect(PARTITION, &second("jobs", "1")), RecordChange::Keep);
}

#[test]
fn the_letters_of_rows_that_a_changelog_wrote_again_stay() {
    let history =
        ErasureRule { ends: vec![Offset(5)], ..ErasureRule::new(TopicId::default(), "log", &[Selector::Values]) };
    let rule = ErasureRule { ends: vec![Offset(9)], ..history.for_letters(PARTITION.topic, "t") };
    let all = Erasures::from_iter([Erasure { rules: vec![rule], ..Erasure::default() }]);

    assert_eq!(all.effect(PARTITION, &letter("log", "4")), RecordChange::Remove);
    assert_eq!(all.effect(PARTITION, &letter("log", "5")), RecordChange::Keep);
    assert_eq!(all.effect(PARTITION, &letter("other", "4")), RecordChange::Keep);
}

#[test]
fn only_the_named_fields_change() {
    for (value, path, expected) in [
        (r#" { "n" : 1.10, "a": "}\"" ,"b":1e999}"#, "a", r#" { "n" : 1.10, "a": null ,"b":1e999}"#),
        (r#"{"a":1,"\u0061":{"x":[]},"b":{"a":2}}"#, "a", r#"{"a":null,"\u0061":null,"b":{"a":2}}"#),
        (r#"{"a":[{"b":1},3,[{"b":true}],{}]}"#, "a.b", r#"{"a":[{"b":null},3,[{"b":null}],{}]}"#),
        (r#"{"a":[1,2]}"#, "a.1", r#"{"a":[1,null]}"#),
        ("\0\0\0\0\x07{\"a\":1}", "a", "\0\0\0\0\x07{\"a\":null}"),
        ("null", "a", "null"),
    ] {
        assert_eq!(nulled(value, path).unwrap(), expected);
    }

    for value in ["name", "\"text\"", "{\"a\":1", "{}{}", "\0"] {
        assert_eq!(nulled(value, "a"), Err(NotJson));
    }
    assert!(nulled(&("[".repeat(50_000) + &"]".repeat(50_000)), "a").unwrap().contains("null"));
}

#[test]
fn every_spelling_of_a_field_becomes_null() {
    assert_eq!(nulled(r#"{"Öl":1,"öL":2,"ol":3}"#, "ÖL").unwrap(), r#"{"Öl":null,"öL":null,"ol":3}"#);
}

/// The expected value was computed with Python's hashlib, from the description of the format.
#[test]
fn the_hash_of_a_selector_never_changes() {
    let rule = ErasureRule::new(PARTITION.topic, "t", &[Selector::Key("ada".into())]);
    assert_eq!(u128::from_be_bytes(rule.hashes[0]), 0xc0672c25fa2bc2d21b05bef952c9b865);
}

proptest! {
    #[test]
    fn an_erasure_round_trips(text in ".*", end in any::<i64>(), parent in any::<Option<u128>>()) {
        let selectors = [Selector::tag(&text), Selector::All, Selector::Values, Selector::Tombstones];
        let mut erasure = Erasure { parent: parent.map(Uuid::from_u128), ..erasure(&text, &selectors, end) };
        erasure.rules[0].fields = vec![vec![text.clone()]];
        erasure.rules[0].origin_ends = vec![Offset(end)];
        erasure.rules[0].keeps_keys = parent.is_some();
        erasure.kept_views = vec![text];
        assert_eq!(Erasure::decode(erasure.encode()), Ok(erasure));
    }

    #[test]
    fn no_input_causes_a_panic(bytes in any::<Vec<u8>>(), text in r#"(\{"a":|[\[\]},1]){0,8}"#) {
        let _ = Erasure::decode(Bytes::from(bytes));
        let _ = nulled(&text, "a.a");
    }
}

#[test]
fn a_rule_for_causes_selects_only_events_with_that_key_in_that_topic() {
    let of_keys = ErasureRule::new(TopicId::default(), "order", &[Selector::Key("k".into())]);
    let rule = ErasureRule { ends: vec![Offset(9)], ..of_keys.for_caused_events(PARTITION.topic, "t").unwrap() };
    let erasure = Erasure { rules: vec![rule], ..Erasure::default() };
    assert_eq!(Erasure::decode(erasure.encode()).unwrap(), erasure);

    let erasures = Erasures::from_iter([erasure]);
    let stays = |cause| erasures.apply(PARTITION, record(0, "k", &[("daybook-cause", cause)])).is_some();
    assert_eq!(["order:k", "order:other", "orders:k"].map(stays), [false, true, true]);

    let of_fields = ErasureRule { fields: vec![vec!["name".to_owned()]], ..of_keys };
    assert_eq!(of_fields.for_caused_events(PARTITION.topic, "t"), None);
}
