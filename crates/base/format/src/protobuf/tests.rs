#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

use super::Protobuf;
use crate::examples::protobuf::{SCHEMA, order};
use crate::extract::{Extractor, Target};
use crate::schema::standalone_protobuf;

impl Protobuf {
    fn to_json(&self, value: &[u8]) -> Result<String, String> {
        let mut out = Extractor::new(&mut [], value.len());
        self.read(value, Target::Json, &mut out).map(|()| out.text)
    }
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
    for schema in
        ["message A {", "message A { B b = 1; }", "message A { int32 a = 0; }", "message A { int32 a; }", "}", "/*"]
    {
        assert!(Protobuf::new(schema, "A").is_err(), "{schema}");
    }
}

#[test]
fn only_the_last_member_of_a_oneof_is_read() {
    let schema = "syntax = 'proto3'; message A { oneof x { int32 a = 1; B b = 2; } int32 c = 3; }
        message B { int32 d = 1; int32 e = 2; }";
    let protobuf = Protobuf::new(schema, "A").unwrap();
    assert_eq!(protobuf.to_json(&[0x18, 3, 0x12, 0, 8, 1]).as_deref(), Ok(r#"{"a":1,"b":null,"c":3}"#));
    // The parts of `b` are not merged across another member.
    let bytes = [0x12, 2, 8, 4, 8, 1, 0x12, 2, 0x10, 5];
    assert_eq!(protobuf.to_json(&bytes).as_deref(), Ok(r#"{"a":null,"b":{"d":0,"e":5},"c":0}"#));
}

#[test]
fn the_older_syntax_has_no_zeros() {
    let protobuf =
        Protobuf::new("message A { required int32 a = 1; optional string b = 2 [default = \"x\"]; }", "A").unwrap();
    assert_eq!(protobuf.to_json(&[]).as_deref(), Ok(r#"{"a":null,"b":null}"#));
}

#[test]
fn only_what_affects_decoding_is_checked() {
    for (schema, expected) in [
        ("edition = '2023'; message A { reserved c; int32 b = 2; int32 a = 1; }", r#"{"b":null,"a":1}"#),
        ("import 'x.proto'; message A { int32 a = 1 [(x.y) = { z: [']\\''] }]; extend X { } }", r#"{"a":1}"#),
        ("message A { optional int32 a_b = 1; optional int32 aB = 2; }", r#"{"a_b":1,"aB":null}"#),
        ("message A { optional int32 a = 1; optional int32 _a = 2; }", r#"{"a":1,"_a":null}"#),
        ("enum E { option allow_alias = true; required = 1; B = 1; } message A { E e = 1; }", r#"{"e":"required"}"#),
        ("message B { message A { int32 inner = 1; } } message C { message A {} }", r#"{"inner":1}"#),
        ("package google.protobuf; message Duration {} message A { Duration d = 2; }", r#"{"d":null}"#),
    ] {
        assert_eq!(Protobuf::new(schema, "A").expect(schema).to_json(&[8, 1]).as_deref(), Ok(expected));
    }
}

#[test]
fn errors_say_what_to_correct() {
    for (schema, expected) in [
        ("/*\n*/ option a =\n1;\nmessage A { int32 a; }", "line 4: "),
        ("import 'google/protobuf/any.proto'; message A { google.protobuf.Any a = 1; }", "include imported"),
        ("message A { optional group G = 1 {} }", "group"),
    ] {
        let error = Protobuf::new(schema, "A").unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn no_schema_overflows_the_stack() {
    let nested = |depth, start: &str| start.repeat(depth) + &"}".repeat(depth);
    let long = "é1".repeat(100_000);

    // The parser has the same limit as protoc.
    standalone_protobuf(&nested(31, "message A {")).unwrap();
    standalone_protobuf(&format!("//{long}\n/*{long}*/ option a = '{long}'; option b = {};", nested(100_000, "{a")))
        .unwrap();

    for start in ["message A {", "message A { // }\n", "message A { # }\n", "message A { option a = '}';"] {
        assert!(standalone_protobuf(&nested(10_000, start)).is_err(), "{start}");
    }
    for digits in [1024, 100_000] {
        assert!(standalone_protobuf(&format!("message A {{ int32 a = {}; }}", "1".repeat(digits))).is_err());
    }
    assert!(standalone_protobuf(&format!("package a{};", " .a".repeat(10_000))).is_err());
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
