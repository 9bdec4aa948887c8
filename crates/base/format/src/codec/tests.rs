#![allow(clippy::unwrap_used)]

use daybook_types::Schema;
use daybook_types::SchemaType::{Avro, Json, Protobuf};
use proptest::prelude::*;

use super::*;
use crate::examples::{avro, protobuf};
use crate::{NamedShape, derive_schema};

fn codec(schema_type: SchemaType, text: &str) -> Codec {
    Codec::new(SchemaId(7), &Schema::new(schema_type, text).into(), None).unwrap()
}

fn decode(codec: &Codec, value: &[u8]) -> Result<String, Mismatch> {
    let (id, body) = split_prefix(value).unwrap();
    assert_eq!(id, SchemaId(7));
    Ok(codec.payload().to_json(body)?.unwrap().into_owned())
}

fn round_trip(codec: &Codec, json: &str) -> String {
    decode(codec, &codec.encode(json.as_bytes()).unwrap()).unwrap()
}

fn named(fields: &[(&str, Shape)]) -> Vec<NamedShape> {
    fields.iter().map(|(name, shape)| ((*name).to_owned(), shape.clone())).collect()
}

fn derived(schema_type: SchemaType, fields: &[(&str, Shape)]) -> Codec {
    codec(schema_type, &derive_schema(schema_type, "1.shop-eu", &named(fields), None).text)
}

fn record(fields: &str) -> Codec {
    codec(Avro, &format!(r#"{{"type": "record", "name": "R", "fields": [{fields}]}}"#))
}

fn message(fields: &str) -> Codec {
    codec(Protobuf, &format!("syntax = \"proto3\"; message R {{ {fields} }}"))
}

fn columns(codec: &Codec) -> String {
    let Shape::Record(fields) = codec.shape() else { panic!("not a record") };
    Vec::from_iter(fields.iter().map(|(name, shape)| format!("{name} {}", shape.sql()))).join(", ")
}

#[test]
fn what_was_decoded_can_be_encoded() {
    let order = codec(Avro, avro::SCHEMA);
    let json = order.payload().to_json(&avro::order()).unwrap().unwrap().into_owned();
    assert_eq!(round_trip(&order, &json), json);

    let payload = Payload::protobuf(protobuf::SCHEMA, "Order", true).unwrap();
    let order = Codec { payload, ..order };
    let body = [vec![0], protobuf::order()].concat();
    let json = order.payload().to_json(&body).unwrap().unwrap();
    assert_eq!(order.encode(json.as_bytes()).unwrap()[5..], body);
    assert!(round_trip(&order, r#"{"took": "-1 days +25:00:00.5"}"#).contains("PT3600.500000000S"));
}

#[test]
fn derived_schemas_keep_extreme_values() {
    let cases: &[(Shape, &[&str])] = &[
        (Shape::Boolean, &["false"]),
        (Shape::Double, &["0", "\"NaN\"", "\"-Infinity\""]),
        (Shape::Text, &["\"\""]),
        (Shape::Bytes, &[r#""\\x00ff""#]),
        (Shape::Date, &["\"infinity\"", "\"0044-03-15 BC\""]),
        (Shape::Time, &["\"24:00:00.000000\""]),
        (Shape::TimestampTz, &["\"infinity\"", "\"-infinity\"", "\"1969-12-31T23:59:59.999999Z\""]),
        (Shape::Json, &["\"1\"", r#"{"a":[1.000000000000000000001]}"#]),
        (Shape::List(Box::new(Shape::Int)), &["[]", "[1,null]"]),
        (Shape::Record(named(&[("b", Shape::Int)])), &[r#"{"b":0}"#]),
    ];

    for (shape, values) in cases {
        for codec in SchemaType::ALL.map(|schema_type| derived(schema_type, &[("1 größe_U20_", shape.clone())])) {
            for json in values.iter().chain(&["null"]).map(|value| format!(r#"{{"1 größe_U20_":{value}}}"#)) {
                assert_eq!(round_trip(&codec, &json), json);
            }
        }
    }
}

#[test]
fn a_derived_field_keeps_its_number_and_none_is_used_again() {
    let mut previous: Option<SchemaSource> = None;
    for names in [&["a", "b", "c"][..], &["b"], &["d", "b"]] {
        let fields = Vec::from_iter(names.iter().map(|name| ((*name).to_owned(), Shape::Int)));
        previous = Some(derive_schema(Protobuf, "t", &fields, previous.as_ref()).into());
    }

    let text = &previous.unwrap().schema.text;
    assert!(text.contains("d = 4;") && text.contains("b = 2;"), "{text}");
}

#[test]
fn a_reader_supplies_names_and_defaults() {
    let mut writer = record(r#"{"name": "cost", "aliases": ["price"], "type": "int"}, {"name": "n", "type": "int"}"#);
    let value = writer.encode(br#"{"n": 2, "COST": 40}"#).unwrap();
    writer.resolve(&record(
        r#"{"name": "price", "type": "int"}, {"name": "units", "aliases": ["n"], "type": "long"},
           {"name": "day", "type": {"type": "int", "logicalType": "date"}, "default": 1},
           {"name": "raw", "type": "bytes", "default": "\u00ff"}"#,
    ));
    assert_eq!(decode(&writer, &value).unwrap(), r#"{"price":40,"units":2,"day":"1970-01-02","raw":"\\xff"}"#);

    let mut writer = message("int32 cost = 1;");
    let value = writer.encode(br#"{"cost": 40}"#).unwrap();
    writer.resolve(&message("int32 price = 1; enum E { NEW = 0; } E state = 2;"));
    assert_eq!(decode(&writer, &value).unwrap(), r#"{"price":40,"state":"NEW"}"#);
}

#[test]
fn a_renamed_record_is_found_by_an_alias_in_either_schema() {
    let old = || record(r#"{"name": "price", "type": "int"}"#);
    let new = || {
        let text = r#"{"type": "record", "name": "shop.Sale", "aliases": ["R"], "fields": [
            {"name": "cost", "aliases": ["price"], "type": "int"}]}"#;
        codec(Avro, text)
    };

    for (mut writer, reader, expected) in [(old(), new(), r#"{"cost":40}"#), (new(), old(), r#"{"price":40}"#)] {
        writer.resolve(&reader);
        assert_eq!(decode(&writer, &[0, 0, 0, 0, 7, 80]).unwrap(), expected);
    }
}

#[test]
fn a_union_prefers_a_double_to_a_float() {
    assert_eq!(round_trip(&codec(Avro, r#"["float", "double"]"#), "1234567.891"), "1234567.891");
    assert_eq!(round_trip(&codec(Avro, r#"["string", "float"]"#), "1.5"), "1.5");
}

#[test]
fn the_prefix_selects_the_message() {
    let text = "syntax = \"proto3\"; message A { int32 a = 1; } message B { message C { int32 c = 1; } }";
    let of = |name| Codec::new(SchemaId(7), &Schema::new(Protobuf, text).into(), name).unwrap();
    let value = of(Some("C")).encode(br#"{"c": 3}"#).unwrap();

    assert_eq!(value, [0, 0, 0, 0, 7, 4, 2, 0, 8, 3]);
    assert_eq!(decode(&of(None), &value).unwrap(), r#"{"c":3}"#);
    assert!(decode(&of(Some("A")), &value).unwrap_err().ends_with("it is a B.C"));
}

#[test]
fn a_value_that_does_not_fit_is_refused() {
    let required = codec(Json, r#"{"properties": {"a": {"type": "integer"}}, "required": ["a"]}"#);
    for (codec, json, expected) in [
        (derived(Avro, &[("a", Shape::Int)]), r#"{"a": 3000000000}"#, "field \"a\": 3000000000 is not an int"),
        (derived(Avro, &[("a", Shape::Decimal { precision: 4, scale: 1 })]), r#"{"a": 1.25}"#, "decimal(4,1)"),
        (derived(Json, &[("a", Shape::Int)]), r#"{"a": 1.5}"#, "not of type integer"),
        (record(r#"{"name": "a", "type": "int", "default": 1}"#), r#"{"a": null}"#, "null is not an int"),
        (record(r#"{"name": "a", "type": "int"}"#), "{}", "\"a\" needs a value"),
        (required, r#"{"a": null}"#, "\"a\" needs a value"),
        (message("oneof x { int32 a = 1; int32 b = 2; }"), r#"{"a": 1, "b": 2}"#, "oneof"),
        (message("int32 a = 1;"), r#"{"b": 2}"#, "no field \"b\""),
    ] {
        let error = codec.encode(json.as_bytes()).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_union_keeps_the_kind_of_a_value() {
    let union = codec(Avro, r#"["bytes", "double", "long", "string", "null"]"#);
    for json in ["9007199254740993", "1.5", "\"1234\"", "null"] {
        assert_eq!(round_trip(&union, json), json);
    }
}

#[test]
fn schemas_give_columns() {
    assert_eq!(
        columns(&codec(Avro, avro::SCHEMA)),
        "id BIGINT, customer TEXT, amount NUMERIC(9,2), at TIMESTAMPTZ, day DATE, state TEXT, tags TEXT[], \
         counts JSONB, rate DOUBLE PRECISION, ok BOOLEAN, hash BYTEA, next JSONB"
    );
    let captured = r#"{"name": "at", "type": {"type": "long", "connect.name": "io.debezium.time.MicroTimestamp"}}"#;
    assert_eq!(columns(&record(captured)), "at TIMESTAMP");
    assert_eq!(columns(&message("uint64 a = 1; repeated R b = 2;")), "a NUMERIC(20,0), b JSONB");

    let json = r##"{"$ref": "#/$defs/R", "$defs": {"R": {"properties": {"z": {"$ref": "#"}, "y": {"enum": ["a"]},
        "x": {"oneOf": [{"type": "null"}, {"type": "string", "format": "date-time"}]}}}}}"##;
    assert_eq!(columns(&codec(Json, json)), "z JSONB, y TEXT, x TIMESTAMPTZ");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn rows_round_trip(number: i64, text: String, digits: i128) {
        let json = serde_json::json!({"a": number, "b": text});
        for schema_type in SchemaType::ALL {
            let found = round_trip(&derived(schema_type, &[("a", Shape::Long), ("b", Shape::Text)]), &json.to_string());
            prop_assert_eq!(&serde_json::from_str::<serde_json::Value>(&found).unwrap(), &json);
        }

        let fixed = r#"{"type": "fixed", "name": "F", "size": 20, "logicalType": "decimal", "precision": 40, "scale": 2}"#;
        let decimal = format!("{:?}", crate::text::decimal_text(&digits.to_string(), 2));
        prop_assert_eq!(round_trip(&codec(Avro, fixed), &decimal), decimal);
    }
}
