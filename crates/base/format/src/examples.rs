//! Test data: one order, encoded by hand in Avro and in Protobuf, with its schemas. The tests of this crate decode it,
//! and the tests of tables include this file too.

pub mod avro {
    /// A number as Avro writes it.
    pub fn long(value: i64) -> Vec<u8> {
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
}

pub mod protobuf {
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
}
