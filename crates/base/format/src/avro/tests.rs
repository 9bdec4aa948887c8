#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

use super::Avro;
use super::schema::DEPTH_MAX;
use crate::Shape;
use crate::examples::avro::{SCHEMA, long, order};
use crate::extract::{Extractor, Target};

impl Avro {
    fn to_json(&self, value: &[u8]) -> Result<String, String> {
        let mut out = Extractor::new(&mut [], value.len());
        self.read(value, Target::Json, &mut out).map(|()| out.text)
    }
}

const JSON: &str = r#"{"id":-7,"customer":"a\"b","amount":"-2.00","at":"1970-01-01T00:00:01.500000Z","day":"1970-01-02","state":"PAID","tags":["x","y"],"counts":{"k":300},"rate":1.5,"ok":true,"hash":"\\xabcd","next":null}"#;

#[test]
fn every_type_is_written_as_json() {
    let avro = Avro::new(SCHEMA).unwrap();
    assert_eq!(avro.to_json(&order()).unwrap(), JSON);
    let nested = [&order()[..order().len() - 1], &long(1), &order()].concat();
    assert_eq!(avro.to_json(&nested).unwrap(), JSON.replace("null}", &format!("{JSON}}}")));
}

#[test]
fn schema_mismatches_are_refused() {
    let avro = Avro::new(SCHEMA).unwrap();
    for end in 0..order().len() {
        assert!(avro.to_json(&order()[..end]).is_err(), "cut at {end}");
    }
    let longer = [order(), vec![9]].concat();
    assert_eq!(avro.to_json(&longer).unwrap_err(), "the value does not match the Avro schema: 1 bytes are left over");
    // Many items of no bytes.
    let nulls = Avro::new(r#"{"type": "array", "items": "null"}"#).unwrap();
    assert!(nulls.to_json(&[long(i64::MAX), long(0)].concat()).is_err());
    for schema in ["{", "\"Unknown\"", r#"{"type": "record", "name": "A"}"#, "7", r#"{"type": "fixed", "name": "F"}"#] {
        assert!(Avro::new(schema).is_err(), "{schema}");
    }
}

#[test]
fn only_what_affects_decoding_is_checked() {
    let schema = r#"{"type": "error", "name": "A", "doc": 1, "aliases": ["any name"], "fields": [
        {"name": "a", "type": {"type": "fixed", "name": "F", "size": 1, "logicalType": "decimal", "scale": 2}},
        {"name": "b", "type": {"type": "record", "name": "x.B", "fields": [{"name": "f", "type": "F"}]}},
        {"name": "c", "type": {"type": "long", "logicalType": "date"}, "default": null},
        {"name": "d", "type": {"type": "array", "items": "A", "logicalType": "date"}}
    ]}"#;

    let json = Avro::new(schema).unwrap().to_json(&[1, 2, 2, 0]).unwrap();
    assert_eq!(json, r#"{"a":"0.01","b":{"f":"0.02"},"c":"1970-01-02","d":[]}"#);

    let uuid = "123e4567-e89b-12d3-a456-426614174000";
    let as_text = Avro::new(r#"{"type": "fixed", "name": "U", "size": 36, "logicalType": "uuid"}"#).unwrap();
    assert_eq!(as_text.to_json(uuid.as_bytes()), Ok(format!("{uuid:?}")));
}

#[test]
fn a_logical_type_applies_only_where_it_fits() {
    for (attributes, expected) in [
        (r#""type": "int", "logicalType": "timestamp-millis""#, Shape::TimestampTz),
        (r#""type": "long", "connect.name": "io.debezium.time.MicroTimestamp""#, Shape::Timestamp),
        (r#""type": "long", "connect.name": "io.debezium.time.Date", "logicalType": "other""#, Shape::Long),
        (r#""type": "bytes", "logicalType": "decimal", "scale": 2"#, Shape::Decimal { precision: 2, scale: 2 }),
        (r#""type": "string", "logicalType": "date""#, Shape::Text),
        (r#""type": "fixed", "name": "F", "size": 12, "logicalType": "duration""#, Shape::Interval),
        (r#""type": "fixed", "name": "F", "size": 8, "logicalType": "duration""#, Shape::Bytes),
    ] {
        assert_eq!(Avro::new(&format!("{{{attributes}}}")).unwrap().shape(), expected, "{attributes}");
    }
}

#[test]
fn no_schema_overflows_the_stack() {
    let nested = |depth, start: &str, end: &str| format!("{}\"int\"{}", start.repeat(depth), end.repeat(depth));
    let array = r#"{"type": "array", "items": "#;
    Avro::new(&nested(DEPTH_MAX, array, "}")).unwrap();
    // The JSON parser allows 127 levels, and a record takes three.
    let record = |inner: String, level: usize| {
        format!(r#"{{"type": "record", "name": "A{level}", "fields": [{{"name": "a", "type": {inner}}}]}}"#)
    };
    Avro::new(&(0..42).fold("\"int\"".to_owned(), record)).unwrap();
    for depth in [100, 100_000] {
        assert!(Avro::new(&nested(depth, array, "}")).is_err());
    }

    let endless_default = r#"{"type": "record", "name": "A", "fields": [{"name": "b", "default": {}, "type":
        {"type": "record", "name": "B", "fields": [{"name": "b", "type": ["B", {"type": "map", "values": "int"}], "default": {}}]}
    }]}"#;
    Avro::new(endless_default).unwrap();
}

proptest! {
    #[test]
    fn no_bytes_make_it_fail(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
        let avro = Avro::new(SCHEMA).unwrap();
        if let Ok(text) = avro.to_json(&bytes) {
            prop_assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok());
        }
    }

    #[test]
    fn integers_round_trip(number: i64) {
        prop_assert_eq!(Avro::new("\"long\"").unwrap().to_json(&long(number)), Ok(number.to_string()));
    }
}
