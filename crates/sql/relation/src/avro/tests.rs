#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

use super::Avro;
use crate::extract::{Extractor, Target};

impl Avro {
    fn to_json(&self, value: &[u8]) -> Result<String, String> {
        let mut out = Extractor::new(&mut [], value.len());
        self.read(value, Target::Json, &mut out).map(|()| out.text)
    }
}

/// A number as Avro writes it.
fn long(value: i64) -> Vec<u8> {
    let mut rest = (value << 1 ^ value >> 63) as u64;
    let mut out = Vec::new();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
    out
}

fn text(value: &str) -> Vec<u8> {
    [long(value.len() as i64), value.as_bytes().to_vec()].concat()
}

pub const SCHEMA: &str = r#"{"type": "record", "name": "Order", "namespace": "shop", "fields": [
    {"name": "id", "type": "long"},
    {"name": "customer", "type": ["null", "string"]},
    {"name": "amount", "type": {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    {"name": "state", "type": {"type": "enum", "name": "State", "symbols": ["NEW", "PAID"]}},
    {"name": "tags", "type": {"type": "array", "items": "string"}},
    {"name": "counts", "type": {"type": "map", "values": "int"}},
    {"name": "rate", "type": "double"},
    {"name": "ok", "type": "boolean"},
    {"name": "hash", "type": {"type": "fixed", "name": "Hash", "size": 2}},
    {"name": "next", "type": ["null", "Order"]}
]}"#;

pub fn order() -> Vec<u8> {
    [
        long(-7),
        long(1),
        text("a\"b"),
        long(2),
        vec![0xff, 0x38],
        long(1500),
        long(1),
        long(1),
        // A block with its length, and one without.
        long(-1),
        long(2),
        text("x"),
        long(1),
        text("y"),
        long(0),
        long(1),
        text("k"),
        long(300),
        long(0),
        1.5_f64.to_le_bytes().to_vec(),
        vec![1],
        vec![0xab, 0xcd],
        long(0),
    ]
    .concat()
}

const JSON: &str = r#"{"id":-7,"customer":"a\"b","amount":"-2.00","at":"1970-01-01T00:00:01.500000Z","day":"1970-01-02","state":"PAID","tags":["x","y"],"counts":{"k":300},"rate":1.5,"ok":true,"hash":"\\xabcd","next":null}"#;

#[test]
fn every_type_is_written_as_json() {
    let avro = Avro::new(SCHEMA).unwrap();
    assert_eq!(avro.to_json(&order()).unwrap(), JSON);
    let registered = [vec![0, 0, 0, 0, 9], order()].concat();
    assert_eq!(avro.to_json(&registered).unwrap(), JSON);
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
