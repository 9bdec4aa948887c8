//! A recursive schema of each type, a version with a renamed field, and a value.

use daybook_format::Codec;
use daybook_types::{Schema, SchemaId, SchemaType};

use super::Seed;

const AVRO: &str = r#"{"type":"record","name":"R","fields":[{"name":"price","aliases":["cost"],"type":"long"},
{"name":"tags","type":{"type":"array","items":"string"},"default":[]},{"name":"next","type":["null","R"],"default":null}]}"#;
const JSON: &str = r##"{"type":"object","required":["price"],
"properties":{"price":{"type":"integer","minimum":0},"tags":{"type":"array","items":{"type":"string"}},"next":{"$ref":"#"}}}"##;
const PROTOBUF: &str = r#"syntax = "proto3";
message R { sint64 price = 1; repeated string tags = 2; oneof o { R next = 3; E e = 4; } enum E { A = 0; } }"#;
const VALUE: &[u8] = br#"{"price":300,"tags":["tea","milk"],"next":{"price":1,"tags":["x"]}}"#;

pub fn seeds() -> Vec<Seed> {
    let mut seeds = Vec::new();
    for (schema_type, text) in [(SchemaType::Avro, AVRO), (SchemaType::Json, JSON), (SchemaType::Protobuf, PROTOBUF)] {
        let codec = Codec::new(SchemaId(1), &Schema::new(schema_type, text).into(), None).unwrap();
        let schemas =
            [schema_type.name(), text, &text.replace("cost", "fee").replace("price", "cost")].join("\0").into_bytes();
        let with_value = [&schemas[..], &[0], &codec.encode(VALUE).unwrap()[5..]].concat();

        let name = schema_type.name().to_lowercase();
        for (target, bytes) in [("registry_schema", schemas), ("registry_value", with_value)] {
            seeds.push(Seed::new(target, format!("bad-{name}-cut-short"), &bytes[..bytes.len() - 1]));
            seeds.push(Seed::new(target, format!("ok-{name}"), bytes));
        }
    }
    seeds
}
