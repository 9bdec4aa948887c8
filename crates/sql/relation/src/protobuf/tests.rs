#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

use super::Protobuf;
use crate::extract::{Extractor, Target};

impl Protobuf {
    fn to_json(&self, value: &[u8]) -> Result<String, String> {
        let mut out = Extractor::new(&mut [], value.len());
        self.read(value, Target::Json, &mut out).map(|()| out.text)
    }
}

pub const SCHEMA: &str = r#"
    // What the shop sends.
    syntax = "proto3";
    package shop.v1;
    import "google/protobuf/timestamp.proto";
    option java_package = "a;b";
    /* { */
    message Order {
        enum State { option allow_alias = true; NEW = 0; PAID = 1 [deprecated = true]; }
        message Line { string sku = 1; sint32 count = 2; }
        reserved 20, 30 to 40; reserved "old";
        int64 id = 1;
        optional string customer = 2;
        State state = 3;
        repeated Line lines = 4;
        map<string, int32> counts = 5;
        google.protobuf.Timestamp at = 6;
        repeated int32 numbers = 7 [packed = true];
        oneof paid { bool cash = 8; bytes card = 9; }
        double rate = 10;
        Order next = 11;
        google.protobuf.Int64Value maybe = 12;
        .shop.v1.Other other = 13;
        google.protobuf.Duration took = 14;
        fixed32 hash = 15;
    }
    message Other {}
    service Shop { rpc Get(Order) returns (Other) { option x = 1; } }
"#;

pub fn order() -> Vec<u8> {
    let mut out = Vec::new();
    out.extend([0x08, 0xf9, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]); // id: -7
    out.extend([0x12, 0x01, b'a']); // customer
    out.extend([0x18, 0x01]); // state: PAID
    out.extend([0x22, 0x05, 0x0a, 0x01, b'x', 0x10, 0x03]); // a line, count -2
    out.extend([0x22, 0x00]); // a line of nothing
    out.extend([0x2a, 0x05, 0x0a, 0x01, b'k', 0x10, 0x05]); // counts: k is 5
    out
}

#[test]
fn every_type_is_written_as_json() {
    let protobuf = Protobuf::new(SCHEMA, "Order").unwrap();
    let tail = [
        vec![0x32, 0x02, 0x08, 0x01],             // at: one second
        vec![0x3a, 0x02, 0x01, 0x02, 0x38, 0x03], // numbers, packed and not
        vec![0x4a, 0x02, 0x00, 0xff],             // card
        vec![0x51, 0, 0, 0, 0, 0, 0, 0xf8, 0x3f], // rate: 1.5
        vec![0x62, 0x00],                         // maybe: 0
        vec![0x6a, 0x00],                         // other
        vec![0x72, 0x02, 0x08, 0x03],             // took: 3 s
        vec![0x7d, 1, 0, 0, 0],                   // hash
        vec![0xf8, 0x3f, 0x01],                   // a field that isn't known
    ];
    let bytes = [order(), tail.concat()].concat();
    let expected = concat!(
        r#"{"id":-7,"customer":"a","state":"PAID","lines":[{"sku":"x","count":-2},{"sku":"","count":0}],"counts":{"k":5},"#,
        r#""at":"1970-01-01T00:00:01.000000Z","numbers":[1,2,3],"cash":null,"card":"\\x00ff","rate":1.5,"next":null,"#,
        r#""maybe":0,"other":{},"took":"PT3.000000000S","hash":1}"#
    );
    assert_eq!(protobuf.to_json(&bytes).as_deref(), Ok(expected));
    let registered = [&[0, 0, 0, 0, 9, 0][..], &bytes].concat();
    assert_eq!(protobuf.to_json(&registered).as_deref(), Ok(expected));
    let registered = [&[0, 0, 0, 0, 9, 4, 2, 4][..], &bytes].concat();
    assert_eq!(protobuf.to_json(&registered).as_deref(), Ok(expected));
    // An absent field is zero, or null if the field tracks presence.
    let nothing = concat!(
        r#"{"id":0,"customer":null,"state":"NEW","lines":[],"counts":{},"at":null,"numbers":[],"cash":null,"card":null,"#,
        r#""rate":0,"next":null,"maybe":null,"other":null,"took":null,"hash":0}"#
    );
    assert_eq!(protobuf.to_json(&[]).as_deref(), Ok(nothing));
}

#[test]
fn schema_mismatches_are_refused() {
    let protobuf = Protobuf::new(SCHEMA, "shop.v1.Order").unwrap();
    for bytes in [&[0x08][..], &[0x0a, 0x01, b'x'], &[0x12, 0x05, b'a'], &[0x12, 0x01, 0xff], &[0x0b], &[0x02, 0x00]] {
        assert!(protobuf.to_json(bytes).is_err(), "{bytes:?}");
    }
    // Deeply nested messages.
    let mut deep = Vec::new();
    for _ in 0..200 {
        let mut length = Vec::new();
        let mut rest = deep.len();
        while rest >= 0x80 {
            length.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        length.push(rest as u8);
        deep = [vec![0x5a], length, deep].concat();
    }
    assert!(protobuf.to_json(&deep).is_err());
    assert!(Protobuf::new(SCHEMA, "Nothing").unwrap_err().hint.unwrap().contains("shop.v1.Order.Line"));
    for schema in
        ["message A {", "message A { B b = 1; }", "message A { int32 a = 0; }", "message A { int32 a; }", "}", "/*"]
    {
        assert!(Protobuf::new(schema, "A").is_err(), "{schema}");
    }
}

#[test]
fn the_older_syntax_has_no_zeros() {
    let protobuf =
        Protobuf::new("message A { required int32 a = 1; optional string b = 2 [default = \"x\"]; }", "A").unwrap();
    assert_eq!(protobuf.to_json(&[]).as_deref(), Ok(r#"{"a":null,"b":null}"#));
}

proptest! {
    #[test]
    fn no_bytes_make_it_fail(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
        let protobuf = Protobuf::new(SCHEMA, "Order").unwrap();
        if let Ok(text) = protobuf.to_json(&bytes) {
            prop_assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok(), "{text}");
        }
    }

    #[test]
    fn no_text_makes_the_parser_fail(text in r#"[a-z{}=;<>0-9"/* \n.]{0,60}"#) {
        let _ = Protobuf::new(&text, "a");
        let _ = Protobuf::new(&format!("message a {{ {text} }}"), "a");
    }
}
