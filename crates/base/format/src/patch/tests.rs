#![allow(clippy::unwrap_used)]

use daybook_types::{Schema, SchemaId, SchemaType};
use proptest::prelude::*;

use crate::examples::{avro, protobuf};
use crate::{Codec, JsonPath, Mismatch, Payload};

fn patched(payload: &Payload, value: &[u8], path: &str, new: &str) -> Result<Vec<u8>, Mismatch> {
    payload.patch(value, &JsonPath::parse(path).unwrap(), Some(new))
}

/// `bytes` with `new` instead of the only occurrence of `old`.
fn replaced(bytes: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let starts = Vec::from_iter((0..bytes.len()).filter(|at| bytes[*at..].starts_with(old)));
    assert_eq!(starts.len(), 1, "{old:?} in {bytes:?}");
    [&bytes[..starts[0]], new, &bytes[starts[0] + old.len()..]].concat()
}

fn order_message() -> Payload {
    Payload::protobuf(protobuf::SCHEMA, "Order", false).unwrap()
}

#[test]
fn json_keeps_its_names_order_spaces_and_digits() {
    for (text, path, new, expected) in [
        (r#" {"B": 1.50e0, "aB" : "x" } "#, "$.ab", Some("2"), r#" {"B": 1.50e0, "aB" : 2 } "#),
        (r#"{"a":1,"a":2,"A":3}"#, "$.a", Some("4"), r#"{"a":1,"a":4,"A":3}"#),
        (r#"{"a": [0, {"b": "\n"}]}"#, "$.a[1].b", Some("null"), r#"{"a": [0, {"b": null}]}"#),
        (r#"{"a": "x" }"#, "$.b.c", Some("1"), r#"{"a": "x","b":{"c":1} }"#),
        (r#"{"a": null}"#, "$.a.b", Some("1"), r#"{"a": {"b":1}}"#),
        (r#"{"a": "x" , "b": 2}"#, "$.a", None, r#"{ "b": 2}"#),
        (r#"{"a": "x", "b": "y", "c": 3}"#, "$.b", None, r#"{"a": "x", "c": 3}"#),
        (r#"{"a": 1}"#, "$.a", None, "{}"),
        (r#"{"a": 1}"#, "$.b.c", None, r#"{"a": 1}"#),
    ] {
        assert_eq!(super::json(text, &JsonPath::parse(path).unwrap().steps, new).as_deref(), Ok(expected));
    }

    for (path, expected) in [("$.a.b", "1 is not an object"), ("$.c[1]", "the value has no element 1")] {
        assert_eq!(patched(&Payload::Json, br#"{"a":1,"c":[0]}"#, path, "2").unwrap_err(), expected);
    }
}

#[test]
fn a_json_schema_supplies_names_and_limits() {
    let text = r#"{"properties": {"iD": {"type": "integer"}, "noTe": {"type": "string"}}, "required": ["iD"],
        "additionalProperties": false}"#;
    let codec = Codec::new(SchemaId(1), &Schema::new(SchemaType::Json, text).into(), None).unwrap();
    let set = |value: &str, name, new| {
        codec.patch(value.as_bytes(), &JsonPath::field(name), Some(new)).map(|value| String::from_utf8(value).unwrap())
    };

    assert_eq!(set(r#"{"iD": 1}"#, "note", r#""a""#).unwrap(), r#"{"iD": 1,"noTe":"a"}"#);
    assert_eq!(set(r#"{"iD": 1, "noTe": "a"}"#, "note", "null").unwrap(), r#"{"iD": 1}"#);
    for (name, new, expected) in [("id", "null", "needs a value"), ("id", "1.5", "integer"), ("x", "1", "no field")] {
        let error = set(r#"{"iD": 1}"#, name, new).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn avro_keeps_the_bytes_of_other_fields() {
    let payload = Payload::avro(avro::SCHEMA).unwrap();
    let order = avro::order();
    let set = |value: &[u8], path, new| patched(&payload, value, path, new);

    assert_eq!(set(&order, "$.CUSTOMER", "null").unwrap(), replaced(&order, b"\x02\x06a\"b", &[0]));
    assert_eq!(set(&order, "$.counts.k", "1").unwrap(), replaced(&order, &avro::long(300), &[2]));

    let outer = [&order[..order.len() - 1], &[2]].concat();
    let inner = replaced(&order, &[0xab, 0xcd], &[1, 2]);
    let nested = set(&[&outer[..], &order].concat(), "$.next.hash", r#""\\x0102""#);
    assert_eq!(nested.unwrap(), [outer, inner].concat());

    // The tags are in two blocks.
    assert!(set(&order, "$.tags[0]", r#""z""#).unwrap_err().contains("same bytes"));
    assert!(set(&order, "$.other", "1").unwrap_err().contains("no field \"other\""));
}

#[test]
fn protobuf_keeps_unknown_fields() {
    const UNKNOWN: [u8; 3] = [0xf8, 0x06, 9];
    let payload = order_message();
    let order = [&protobuf::order()[..], &[0x40, 1, 0x5a, 3], &UNKNOWN, &[0xf0, 0x06, 8]].concat();
    let set = |path, new| patched(&payload, &order, path, new);

    assert_eq!(set("$.customer", r#""bc""#).unwrap(), replaced(&order, b"\x12\x01a", b"\x12\x02bc"));
    assert_eq!(set("$.state", r#""NEW""#).unwrap(), replaced(&order, &[0x18, 1], &[]));
    assert_eq!(set("$.next.id", "4").unwrap(), replaced(&order, &[0x5a, 3], &[0x5a, 5, 8, 4]));
    assert_eq!(set("$.counts.k", "6").unwrap(), replaced(&order, b"k\x10\x05", b"k\x10\x06"));
    assert!(set("$.card", r#""\\x00""#).unwrap_err().contains("oneof"));
}

#[test]
fn a_replaced_member_of_a_oneof_does_not_return() {
    let id_card_cash = [8, 1, 0x4a, 0, 0x40, 1];
    assert_eq!(patched(&order_message(), &id_card_cash, "$.cash", "null").unwrap(), [8, 1]);
}

proptest! {
    #[test]
    fn any_value_is_patched_or_refused(
        value in prop::collection::vec(0..24_u8, 0..40),
        text in r#"[\[\]{}",:a1 ]{0,12}"#,
        path in r"\$(\.(a|id|next|tags|counts|lines|ok)|\[[01]\]){0,3}",
    ) {
        for payload in [Payload::avro(avro::SCHEMA).unwrap(), order_message()] {
            let _ = patched(&payload, &value, &path, "1");
        }
        for new in [None, Some("1")] {
            if let Ok(text) = super::json(&text, &JsonPath::parse(&path).unwrap().steps, new) {
                prop_assert!(crate::json::whole(&text).is_some(), "{text}");
            }
        }
    }
}
