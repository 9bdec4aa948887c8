use daybook_types::TimestampMs;

use super::{TopicSelection, timestamp, unescaped};

#[test]
fn times_are_taken_in_both_forms() {
    assert_eq!(timestamp("1700000000123").expect("milliseconds"), TimestampMs(1_700_000_000_123));
    assert_eq!(timestamp("2023-11-14T22:13:20.123Z").expect("a date"), TimestampMs(1_700_000_000_123));
    assert_eq!(timestamp("2023-11-14T23:13:20+01:00").expect("a zone"), TimestampMs(1_700_000_000_000));
    for wrong in ["", "-1", "2023-11-14", "1969-12-31T00:00:00Z", "now"] {
        assert!(timestamp(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn escapes_are_decoded() {
    assert_eq!(&unescaped(r"a\t\n\r\0\\\x41é").expect("all known")[..], "a\t\n\r\0\\Aé".as_bytes());
    for wrong in [r"\", r"\q", r"\x", r"\x1", r"\xzz"] {
        assert!(unescaped(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn a_selection_is_a_topic_or_a_partition_of_it() {
    let whole: TopicSelection = "a".parse().expect("a topic");
    assert_eq!((whole.topic.as_str(), whole.partition), ("a", None));
    let one: TopicSelection = "a:3".parse().expect("a partition");
    assert_eq!((one.topic.as_str(), one.partition.map(|index| index.0)), ("a", Some(3)));
    for wrong in ["", ":1", "a:", "a:x", "a:-1", "a:1:2"] {
        assert!(wrong.parse::<TopicSelection>().is_err(), "{wrong}");
    }
}
