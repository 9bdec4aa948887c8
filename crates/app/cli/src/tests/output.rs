//! Tests how `daybook consume` prints a record, with a format string and as JSON.

use bytes::Bytes;
use daybook_kafka_client::TopicPartition;
use daybook_record::Record;
use daybook_types::{Offset, PartitionIndex, TimestampMs};

use crate::commands::consume::format::{self, write_json};

fn record() -> (TopicPartition, Record) {
    let header = |name: &'static str, value: Option<&'static [u8]>| {
        (Bytes::from_static(name.as_bytes()), value.map(Bytes::from_static))
    };
    let record = Record {
        offset: Offset(7),
        timestamp: TimestampMs(1234),
        key: None,
        value: Some(Bytes::from_static(b"v%s\xff")),
        headers: vec![header("a", Some(b"1")), header("a", None)],
    };
    (TopicPartition::new("orders", PartitionIndex(2)), record)
}

fn formatted(format: &str) -> Vec<u8> {
    let (partition, record) = record();
    let mut out = Vec::new();
    format::parse(format).expect(format).write(&mut out, &partition, &record).expect("memory takes it");
    out
}

#[test]
fn formats_print_what_they_name() {
    assert_eq!(formatted(r"%t/%p/%o/%T\n"), b"orders/2/7/1234\n");
    assert_eq!(formatted("%k|%K|%s|%S"), b"|-1|v%s\xff|4");
    assert_eq!(formatted("%h"), b"a=1,a=");
    assert_eq!(formatted(r"100%%%o%%\x41"), b"100%7%A");
    assert_eq!(formatted(""), b"");
    for wrong in ["%", "%x", "a%", r"\q", "%%%"] {
        assert!(format::parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn json_distinguishes_bytes_from_text() {
    let (partition, record) = record();
    let mut out = Vec::new();
    write_json(&mut out, &partition, &record).expect("memory takes it");
    let text = String::from_utf8(out).expect("JSON is text");
    assert_eq!(
        text,
        "{\"topic\":\"orders\",\"partition\":2,\"offset\":7,\"timestamp\":1234,\"key\":null,\
         \"value\":{\"hex\":\"762573ff\"},\"headers\":[{\"name\":\"a\",\"value\":\"1\"},{\"name\":\"a\",\"value\":null}]}\n"
    );
}
