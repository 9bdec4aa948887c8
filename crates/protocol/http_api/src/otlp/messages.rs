//! The messages in which OpenTelemetry's protocol (OTLP 1) sends traces and logs. They are declared by hand, and
//! decoded from Protobuf or JSON within a limit on their memory.
//!
//! Strings are decoded as bytes. This avoids a copy, and one string with invalid UTF-8 does not fail a whole request.

mod json;

use bytes::Bytes;
use daybook_listen::CountedMessage;
use prost::{Message, Oneof};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use self::json::{hex, number, plain};
use crate::otlp::ExportError;

/// These limit the memory of a decoded request, because an empty message has two or three bytes in a request, and up to
/// 300 in memory. A *token* is one key, length or value in Protobuf, an *item* is a span or a log record, and a
/// *container* is a JSON object or array. Each limit admits a collector's default batch of 8,192 spans with 40
/// attributes each.
const PROTOBUF_TOKENS_MAX: usize = 4_000_000;
const PROTOBUF_ITEMS_MAX: usize = 200_000;
const JSON_CONTAINERS_MAX: usize = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Protobuf,
    Json,
}

impl Encoding {
    pub(crate) fn decode<T: Message + Default + DeserializeOwned>(self, message: Bytes) -> Result<T, ExportError> {
        if self == Self::Json {
            if message.iter().filter(|byte| matches!(byte, b'{' | b'[')).count() > JSON_CONTAINERS_MAX {
                return Err(ExportError::TooLarge { max: JSON_CONTAINERS_MAX, unit: "objects and arrays" });
            }
            return serde_json::from_slice(&message).map_err(ExportError::malformed);
        }

        let scopes = decode_protobuf::<Outline>(message.clone())?.resources.into_iter().flat_map(|each| each.scopes);
        if scopes.map(|scope| scope.items.len()).sum::<usize>() > PROTOBUF_ITEMS_MAX {
            return Err(ExportError::TooLarge { max: PROTOBUF_ITEMS_MAX, unit: "spans or log records" });
        }
        decode_protobuf(message)
    }
}

fn decode_protobuf<T: Message + Default>(message: Bytes) -> Result<T, ExportError> {
    let mut counted = CountedMessage { message, tokens_left: PROTOBUF_TOKENS_MAX };
    let decoded = T::decode(&mut counted);

    if counted.tokens_left == 0 {
        return Err(ExportError::TooLarge { max: PROTOBUF_TOKENS_MAX / 2, unit: "fields" });
    }
    decoded.map_err(ExportError::malformed)
}

/// Each field has its number, name and type, its Protobuf type, and the function that reads it from JSON.
macro_rules! messages {
    ($($name:ident { $($tag:tt $field:ident: $type:ty, ($($protobuf:tt)*), $json:tt;)* })*) => {$(
        #[derive(Message, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(crate) struct $name {$(
            #[prost($($protobuf)*, tag = $tag)]
            #[serde(deserialize_with = $json)]
            pub $field: $type,
        )*}
    )*};
}

messages! {
    // The structure that requests with traces and with logs share. It is decoded first, to count the items without
    // using memory for them.
    Outline { 1 resources: Vec<ResourceOutline>, (message, repeated), "plain"; }
    ResourceOutline { 2 scopes: Vec<ScopeOutline>, (message, repeated), "plain"; }
    ScopeOutline { 2 items: Vec<()>, (message, repeated), "plain"; }

    TracesRequest { 1 resource_spans: Vec<ResourceSpans>, (message, repeated), "plain"; }
    ResourceSpans {
        1 resource: Resource, (message, required), "plain";
        2 scope_spans: Vec<ScopeSpans>, (message, repeated), "plain";
        3 schema_url: Bytes, (bytes = "bytes"), "plain";
    }
    ScopeSpans {
        1 scope: Scope, (message, required), "plain";
        2 spans: Vec<Span>, (message, repeated), "plain";
        3 schema_url: Bytes, (bytes = "bytes"), "plain";
    }
    Span {
        1 trace_id: Bytes, (bytes = "bytes"), "hex";
        2 span_id: Bytes, (bytes = "bytes"), "hex";
        3 trace_state: Bytes, (bytes = "bytes"), "plain";
        4 parent_span_id: Bytes, (bytes = "bytes"), "hex";
        5 name: Bytes, (bytes = "bytes"), "plain";
        6 kind: i32, (int32), "number";
        7 start_time_unix_nano: u64, (fixed64), "number";
        8 end_time_unix_nano: u64, (fixed64), "number";
        9 attributes: Vec<KeyValue>, (message, repeated), "plain";
        10 dropped_attributes_count: u32, (uint32), "number";
        11 events: Vec<SpanEvent>, (message, repeated), "plain";
        12 dropped_events_count: u32, (uint32), "number";
        13 links: Vec<SpanLink>, (message, repeated), "plain";
        14 dropped_links_count: u32, (uint32), "number";
        15 status: SpanStatus, (message, required), "plain";
        16 flags: u32, (fixed32), "number";
    }
    SpanEvent {
        1 time_unix_nano: u64, (fixed64), "number";
        2 name: Bytes, (bytes = "bytes"), "plain";
        3 attributes: Vec<KeyValue>, (message, repeated), "plain";
        4 dropped_attributes_count: u32, (uint32), "number";
    }
    SpanLink {
        1 trace_id: Bytes, (bytes = "bytes"), "hex";
        2 span_id: Bytes, (bytes = "bytes"), "hex";
        3 trace_state: Bytes, (bytes = "bytes"), "plain";
        4 attributes: Vec<KeyValue>, (message, repeated), "plain";
        5 dropped_attributes_count: u32, (uint32), "number";
        6 flags: u32, (fixed32), "number";
    }
    SpanStatus {
        2 message: Bytes, (bytes = "bytes"), "plain";
        3 code: i32, (int32), "number";
    }

    LogsRequest { 1 resource_logs: Vec<ResourceLogs>, (message, repeated), "plain"; }
    ResourceLogs {
        1 resource: Resource, (message, required), "plain";
        2 scope_logs: Vec<ScopeLogs>, (message, repeated), "plain";
        3 schema_url: Bytes, (bytes = "bytes"), "plain";
    }
    ScopeLogs {
        1 scope: Scope, (message, required), "plain";
        2 log_records: Vec<LogRecord>, (message, repeated), "plain";
        3 schema_url: Bytes, (bytes = "bytes"), "plain";
    }
    LogRecord {
        1 time_unix_nano: u64, (fixed64), "number";
        2 severity_number: i32, (int32), "number";
        3 severity_text: Bytes, (bytes = "bytes"), "plain";
        5 body: AnyValue, (message, required), "plain";
        6 attributes: Vec<KeyValue>, (message, repeated), "plain";
        7 dropped_attributes_count: u32, (uint32), "number";
        8 flags: u32, (fixed32), "number";
        9 trace_id: Bytes, (bytes = "bytes"), "hex";
        10 span_id: Bytes, (bytes = "bytes"), "hex";
        11 observed_time_unix_nano: u64, (fixed64), "number";
        12 event_name: Bytes, (bytes = "bytes"), "plain";
    }

    Resource {
        1 attributes: Vec<KeyValue>, (message, repeated), "plain";
        2 dropped_attributes_count: u32, (uint32), "number";
    }
    Scope {
        1 name: Bytes, (bytes = "bytes"), "plain";
        2 version: Bytes, (bytes = "bytes"), "plain";
        3 attributes: Vec<KeyValue>, (message, repeated), "plain";
        4 dropped_attributes_count: u32, (uint32), "number";
    }
    KeyValue {
        1 key: Bytes, (bytes = "bytes"), "plain";
        2 value: AnyValue, (message, required), "plain";
    }
    ArrayValue { 1 values: Vec<AnyValue>, (message, repeated), "plain"; }
    KeyValueList { 1 values: Vec<KeyValue>, (message, repeated), "plain"; }
}

#[derive(Message, Deserialize)]
#[serde(try_from = "json::ValueFields")]
pub(crate) struct AnyValue {
    #[prost(oneof = "TypedValue", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub typed: Option<TypedValue>,
}

#[derive(Oneof)]
pub(crate) enum TypedValue {
    #[prost(bytes = "bytes", tag = 1)]
    Text(Bytes),
    #[prost(bool, tag = 2)]
    Bool(bool),
    #[prost(int64, tag = 3)]
    Int(i64),
    #[prost(double, tag = 4)]
    Double(f64),
    #[prost(message, tag = 5)]
    Array(ArrayValue),
    #[prost(message, tag = 6)]
    Map(KeyValueList),
    #[prost(bytes = "bytes", tag = 7)]
    Binary(Bytes),
}
